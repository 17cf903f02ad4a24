//! Measures the pauses of a machine: times in which it runs nothing, as when a hypervisor throttles it.
//!
//! A thread sleeps briefly again and again, and notes how late it wakes. Its wait for a processor is subtracted,
//! because that is caused by the load and not by the machine.

use std::{
    fs,
    sync::mpsc::{self, RecvTimeoutError},
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use serde::{Deserialize, Serialize};

use crate::harness::report::row::Percentiles;

/// The length of one sleep. A pause is seen as up to so much shorter than it was.
const SLEEP: Duration = Duration::from_millis(2);
/// The shortest delay that counts as a pause.
pub const PAUSE_MIN: Duration = Duration::from_millis(2);

/// The pauses of one machine, by its own clock.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Pauses {
    /// For how long the machine was observed.
    pub observed: Duration,
    /// The length of each pause.
    pub lengths: Vec<Duration>,
}

impl Pauses {
    /// Adds another observation of the same machine.
    pub fn merge(&mut self, other: &Self) {
        self.observed += other.observed;
        self.lengths.extend(&other.lengths);
    }

    /// The percentiles of the tail that these pauses explain, if every request needs this machine.
    ///
    /// A pause delays all requests in flight. Pauses explain a percentile if they hit as many requests as lie above
    /// it, and each lasts at least half of that percentile's distance from the median.
    pub fn explain(&self, latency: &Percentiles, in_flight: usize) -> Vec<&'static str> {
        let tail = [
            ("p99", latency.p99_ns, 100),
            ("p99.9", latency.p999_ns, 1000),
        ];
        let explained = tail.into_iter().filter(|&(_, ns, one_in)| {
            let excess = Duration::from_nanos(ns.saturating_sub(latency.p50_ns));
            let long = self.lengths.iter().filter(|length| **length >= excess / 2);
            excess >= PAUSE_MIN && (long.count() * in_flight * one_in) as u64 >= latency.count
        });
        explained.map(|(name, ..)| name).collect()
    }
}

/// The thread that observes this machine.
pub struct PauseProbe {
    running: mpsc::Sender<()>,
    thread: JoinHandle<Pauses>,
}

impl PauseProbe {
    /// Starts to observe.
    pub fn start() -> Self {
        let (running, stopped) = mpsc::channel();
        let thread = thread::spawn(move || {
            let began = Instant::now();
            let mut lengths = Vec::new();
            let mut is_running = true;
            let mut earlier = unqueued_seconds(began);
            while is_running {
                is_running = stopped.recv_timeout(SLEEP) == Err(RecvTimeoutError::Timeout);
                let now = unqueued_seconds(began);
                let late = Duration::from_secs_f64((now - earlier).max(0.0)).saturating_sub(SLEEP);
                if late >= PAUSE_MIN {
                    lengths.push(late);
                }
                earlier = now;
            }
            let observed = began.elapsed();
            Pauses { observed, lengths }
        });
        Self { running, thread }
    }

    /// The pauses since the start.
    pub fn stop(self) -> Pauses {
        drop(self.running);
        self.thread.join().expect("the probe does not panic")
    }
}

/// A clock that stands still while the calling thread waits for a processor. Only its differences have a meaning.
fn unqueued_seconds(began: Instant) -> f64 {
    loop {
        let queued = queued_time();
        let elapsed = began.elapsed();
        // A wait between the two readings would count in only one of them.
        if queued_time() == queued {
            return elapsed.as_secs_f64() - queued.as_secs_f64();
        }
    }
}

/// How long the calling thread has waited for a processor since it began; zero if the kernel does not say.
pub fn queued_time() -> Duration {
    let schedstat = fs::read_to_string("/proc/thread-self/schedstat").unwrap_or_default();
    let ns = schedstat.split(' ').nth(1).and_then(|ns| ns.parse().ok());
    Duration::from_nanos(ns.unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The explanation of 10,000 requests with a median of 1 ms, a p99 of 13 ms and a p99.9 of 15 ms.
    fn explained(pauses: usize, length_ms: u64, in_flight: usize) -> Vec<&'static str> {
        let latency = Percentiles {
            count: 10_000,
            p50_ns: 1_000_000,
            p90_ns: 1_000_000,
            p99_ns: 13_000_000,
            p999_ns: 15_000_000,
            max_ns: 15_000_000,
        };
        let pauses = Pauses {
            observed: Duration::from_secs(1),
            lengths: vec![Duration::from_millis(length_ms); pauses],
        };
        pauses.explain(&latency, in_flight)
    }

    #[test]
    fn pauses_explain_a_tail_only_if_they_are_long_and_frequent_enough() {
        assert_eq!(explained(10, 14, 10), ["p99", "p99.9"]);
        assert_eq!(explained(10, 14, 9), ["p99.9"]);
        assert_eq!(explained(10, 6, 10), ["p99"]);
        assert!(explained(9, 14, 1).is_empty());
        assert!(explained(1000, 5, 10).is_empty());
    }
}
