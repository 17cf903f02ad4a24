//! Reads the CPU time of a whole cluster, and waits until the cluster is idle.
//!
//! Idleness is judged by CPU time and not by a product's metrics, so the rule is the same for curia and
//! its peers.

use std::time::{Duration, Instant};

use super::Cluster;
use crate::{Result, harness::process};

/// The interval over which CPU time is observed.
const IDLE_WINDOW: Duration = Duration::from_millis(100);
/// CPU time per server and interval below which a cluster is idle. Heartbeats take less.
const IDLE_CPU: Duration = Duration::from_millis(5);
/// How long background work, such as a snapshot, may go on.
const BUSY_MAX: Duration = Duration::from_secs(300);

impl Cluster {
    /// CPU time of all running servers since their start, nanoseconds.
    pub fn cpu_ns(&self) -> Result<u64> {
        self.pids().into_iter().map(process::cpu_ns).sum()
    }

    /// Waits until the servers use almost no CPU time.
    pub fn wait_idle(&mut self) -> Result<()> {
        let deadline = Instant::now() + BUSY_MAX;
        let idle = IDLE_CPU * self.pids().len() as u32;
        while Instant::now() < deadline {
            self.check_alive()?;
            let before = self.cpu_ns()?;
            std::thread::sleep(IDLE_WINDOW);
            if Duration::from_nanos(self.cpu_ns()? - before) <= idle {
                return Ok(());
            }
        }
        Err(self.failure(&format!("still busy {BUSY_MAX:?} after the last request")))
    }
}
