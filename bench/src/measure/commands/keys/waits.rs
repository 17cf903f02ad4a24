//! Measures how long a request waits for the leader's executor, in that thread's CPU time.
//!
//! Unlike a latency, that leaves out the time for which the servers of one machine keep each other from running.

use std::{
    fs,
    sync::atomic::{AtomicBool, Ordering},
    time::Instant,
};

use super::{
    requests::{Numbered, Verb},
    servers::{EXPIRY_MAX, Servers},
};
use crate::{
    Result,
    harness::process,
    measure::load::{Flow, Load, Until, Watch, rung},
};

/// Requests of each kind in a second. The time between two of them counts as a wait too.
const PER_SECOND: u32 = 1000;

struct Probe<'a> {
    schedstat: &'a str,
    is_over: &'a AtomicBool,
    /// The thread's CPU time at the last answer, ns.
    last_ns: Option<u64>,
    longest_ns: Option<u64>,
}

impl Watch for Probe<'_> {
    fn tick(&mut self, _: u64) -> Flow {
        if self.is_over.load(Ordering::Relaxed) {
            return Flow::Stop;
        }
        Flow::Continue
    }

    fn acknowledged(&mut self, _: Instant, _: Instant) {
        let text = fs::read_to_string(self.schedstat).unwrap_or_default();
        let now_ns: Option<u64> = text.split(' ').next().and_then(|ns| ns.parse().ok());
        let wait_ns = now_ns.zip(self.last_ns).map(|(now, last)| now - last);
        self.longest_ns = self.longest_ns.max(wait_ns);
        self.last_ns = now_ns;
    }
}

/// The longest wait of a get and of a put while `during` runs, ms.
pub fn longest_ms(
    servers: &mut Servers,
    during: impl FnOnce(&Servers) -> Result<()>,
) -> Result<[Option<f64>; 2]> {
    let key = || Numbered::among(1, "probe/", 16);
    servers.measure(Verb::Put, key(), 1)?;
    let pid = servers.cluster.pids()[servers.leader];
    let threads = process::threads(pid)?;
    let busiest = threads.iter().max_by_key(|(_, (_, ns))| *ns);
    let (executor, _) = busiest.expect("a process has a thread");
    let schedstat = format!("/proc/{pid}/task/{executor}/schedstat");
    let is_over = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let start = |verb: Verb| -> Result<_> {
            let mut load = servers.connect(verb, 1)?;
            let mut probe = Probe {
                schedstat: &schedstat,
                is_over: &is_over,
                last_ns: None,
                longest_ns: None,
            };
            let until = Until::OpenLoop {
                per_second: PER_SECOND,
                time: EXPIRY_MAX,
            };
            let rung = rung(verb.op(), 1, until);
            Ok(scope.spawn(move || {
                let outcome = load.run(&rung, &mut key(), &mut probe);
                outcome.map(|outcome| (outcome, probe.longest_ns))
            }))
        };
        let probes = [Verb::Get, Verb::Put].map(start);
        let result = during(servers);
        is_over.store(true, Ordering::Relaxed);
        let [get, put] = probes.map(|probe| -> Result<_> {
            let (outcome, longest_ns) = probe?.join().expect("a probe does not panic")?;
            servers.check(&outcome)?;
            Ok(longest_ns.map(|ns| ns as f64 / 1e6))
        });
        result.and(Ok([get?, put?]))
    })
}
