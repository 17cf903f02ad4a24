//! Reports long rounds, in a gauge and in the log. Operators know a round as a *turn*.

use std::{
    cell::{Cell, RefCell},
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::{Duration, Instant},
};

use super::Work;
use crate::{
    clock::{boottime_ns, thread_cpu_ns},
    log_throttle::{LogThrottle, left_out},
};

/// Shortest round that is logged.
const LOGGED_NS_MIN: u64 = 100_000_000;
/// Between two such lines of an executor.
const LOG_PAUSE: Duration = Duration::from_secs(10);
/// Between two readings of the CPU clock, which take a system call.
const CPU_SAMPLE_INTERVAL_NS: u64 = 20_000_000;
/// The gauge covers the current window and the one before.
const WINDOW_NS: u64 = 60_000_000_000;

static LONGEST: Longest = Longest::new();

thread_local! {
    static LINES: LogThrottle = LogThrottle::new(LOG_PAUSE);
    /// When the CPU clock was last read, and its value.
    static CPU_SAMPLE_NS: Cell<(u64, u64)> = const { Cell::new((0, 0)) };
    static SHARD_WORK: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// For even and odd windows: the window's number in the upper half, and its longest round, µs.
struct Longest([AtomicU64; 2]);

impl Longest {
    const fn new() -> Self {
        Self([const { AtomicU64::new(0) }; 2])
    }

    fn record(&self, now_ns: u64, took_ns: u64) {
        let window = now_ns / WINDOW_NS;
        let entry = window << 32 | (took_ns / 1000).min(u32::MAX.into());
        let cell = &self.0[window as usize % 2];
        // Executors share the cache line, so it is written only for a new maximum.
        if entry > cell.load(Relaxed) {
            cell.fetch_max(entry, Relaxed);
        }
    }

    fn read(&self, now_ns: u64) -> Duration {
        let entries = self.0.iter().map(|cell| cell.load(Relaxed));
        let recent = entries.filter(|entry| (entry >> 32) + 1 >= now_ns / WINDOW_NS);
        Duration::from_micros(recent.map(|entry| entry as u32).max().unwrap_or(0).into())
    }
}

/// The longest round of any executor in the last one to two minutes.
pub fn longest_round() -> Duration {
    LONGEST.read(boottime_ns())
}

/// Says what the shards have mostly done in a turn of `took_ns`, in case that this round is logged.
pub fn describe_shard_work(took_ns: u64, describe: impl FnOnce() -> Option<String>) {
    if took_ns >= LOGGED_NS_MIN / 2 {
        SHARD_WORK.set(describe());
    }
}

/// Records a round that has ended, and the kind that has used most of it.
pub(super) fn record(now_ns: u64, took_ns: u64, work: Work) {
    LONGEST.record(now_ns, took_ns);
    let (sampled_at_ns, cpu_before_ns) = CPU_SAMPLE_NS.get();
    if now_ns - sampled_at_ns < CPU_SAMPLE_INTERVAL_NS {
        return;
    }
    let (cpu_ns, shard_work) = (thread_cpu_ns(), SHARD_WORK.take());
    CPU_SAMPLE_NS.set((now_ns, cpu_ns));
    // The work is not to blame for a time in which its thread did not run.
    if took_ns.min(cpu_ns - cpu_before_ns) >= LOGGED_NS_MIN
        && let Some(others) = LINES.with(|lines| lines.admit(Instant::now()))
    {
        let detail = shard_work.as_deref().filter(|_| work == Work::Shard);
        log::warn!(
            target: "agent",
            "a long turn has delayed all other work of its executor: duration={}ms work={:?}{}",
            took_ns / 1_000_000,
            detail.unwrap_or(work.name()),
            left_out(others)
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_gauge_covers_two_windows() {
        let longest = Longest::new();
        let read_us = |window| longest.read(window * WINDOW_NS).as_micros();
        for (window, took_us, longest_us) in [(5, 9, 9), (5, 3, 9), (6, 4, 9), (7, 1, 4)] {
            longest.record(window * WINDOW_NS, took_us * 1000);
            assert_eq!(read_us(window), longest_us);
        }
        assert_eq!((read_us(8), read_us(9)), (1, 0));
    }
}
