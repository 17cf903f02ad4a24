//! Observes the host during a slice, so that its stalls can be told from those of the servers.
//!
//! A thread makes one plain durable write at a time on the servers' disk, and sleeps in between. The kernel counts the
//! time in which the hypervisor ran something else.

use std::{
    fs,
    path::Path,
    sync::mpsc::{self, RecvTimeoutError},
    thread,
    time::{Duration, Instant},
};

use tempfile::TempPath;

use crate::{Context, Result, measure::floor::device::Device};

/// The pause between two writes. A stall is seen as up to so much shorter than it was.
pub const PROBE_INTERVAL: Duration = Duration::from_millis(10);
/// The unit of `/proc/stat`, milliseconds.
const TICK_MS: u64 = 10;

/// What the host did during a slice; milliseconds.
#[derive(Clone, Copy, Debug)]
pub struct Stalls {
    /// Stolen time, summed over the cores.
    pub stolen_ms: Option<u64>,
    /// The longest plain flush.
    pub flush_max_ms: f64,
    /// The longest delay of a wake-up.
    pub wake_up_max_ms: f64,
}

/// The file that is written.
pub struct Probe {
    device: Device,
    _path: TempPath,
}

impl Probe {
    /// Creates its file in `dir`.
    pub fn new(dir: &Path) -> Result<Self> {
        let file = tempfile::NamedTempFile::new_in(dir);
        let path = file
            .context(|| format!("create a file in {}", dir.display()))?
            .into_temp_path();
        let device = Device::create(&path, 4096)?;
        Ok(Self {
            device,
            _path: path,
        })
    }

    /// Observes the host while `load` runs.
    pub fn during<T>(&mut self, load: impl FnOnce() -> Result<T>) -> Result<(T, Stalls)> {
        let stolen_before = stolen_ms();
        let (running, ended) = mpsc::channel();
        let (result, stalls) = thread::scope(|scope| {
            let probing = scope.spawn(move || self.probe_until(&ended));
            let result = load();
            drop(running);
            (result, probing.join().expect("the probe does not panic"))
        });
        let stolen_ms = stolen_ms()
            .zip(stolen_before)
            .map(|(now, before)| now - before);
        Ok((
            result?,
            Stalls {
                stolen_ms,
                ..stalls?
            },
        ))
    }

    fn probe_until(&mut self, ended: &mpsc::Receiver<()>) -> Result<Stalls> {
        let (mut flush_max, mut wake_up_max) = (Duration::ZERO, Duration::ZERO);
        loop {
            let began = Instant::now();
            self.device.write(1)?;
            let flushed = Instant::now();
            flush_max = flush_max.max(flushed - began);
            let woken = ended.recv_timeout(PROBE_INTERVAL);
            wake_up_max = wake_up_max.max(flushed.elapsed().saturating_sub(PROBE_INTERVAL));
            if woken != Err(RecvTimeoutError::Timeout) {
                return Ok(Stalls {
                    stolen_ms: None,
                    flush_max_ms: flush_max.as_secs_f64() * 1e3,
                    wake_up_max_ms: wake_up_max.as_secs_f64() * 1e3,
                });
            }
        }
    }
}

fn stolen_ms() -> Option<u64> {
    stolen_ms_in(&fs::read_to_string("/proc/stat").ok()?)
}

/// The eighth number of the first line (proc_stat(5)).
fn stolen_ms_in(stat: &str) -> Option<u64> {
    let ticks: u64 = stat
        .lines()
        .next()?
        .split_whitespace()
        .nth(8)?
        .parse()
        .ok()?;
    Some(ticks * TICK_MS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stolen_time_is_the_eighth_counter() {
        assert_eq!(stolen_ms_in("cpu  1 2 3 4 5 6 7 8 9 10\ncpu0 0"), Some(80));
        assert_eq!(stolen_ms_in("cpu  1 2 3 4\ncpu0 1 2 3 4"), None);
    }
}
