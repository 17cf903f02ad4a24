//! Measures how busy a thread is, and how much processor time is left idle beside it.

use std::{fs, time::Duration};

use crate::{
    affinity,
    clock::{boottime_ns, thread_cpu_ns},
};

/// The unit of `/proc/stat` on every architecture that curia runs on.
const TICK_MS: u64 = 10;

/// Cumulative times at one moment.
#[derive(Clone, Copy, Debug)]
pub struct Sample {
    at: Duration,
    thread: Duration,
    idle: Option<Duration>,
}

/// Processor use between two samples, in processors.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Usage {
    /// What the thread used.
    pub thread: f64,
    /// The idle capacity of the processors that the process may run on; `None` if it was not measured.
    pub idle: Option<f64>,
}

impl Sample {
    /// The times of the calling thread. Idle time is read only `with_idle`, because that takes far longer.
    pub fn take(with_idle: bool) -> Self {
        let thread = Duration::from_nanos(thread_cpu_ns());
        let stat = with_idle.then(|| fs::read_to_string("/proc/stat").ok());
        Self {
            at: Duration::from_nanos(boottime_ns()),
            thread,
            idle: stat
                .flatten()
                .map(|stat| idle_time(&stat, affinity::given())),
        }
    }

    /// The use since an `earlier` sample of the same thread.
    pub fn since(&self, earlier: &Self) -> Usage {
        let passed = (self.at - earlier.at).max(Duration::from_nanos(1));
        let share = |now: Duration, then| now.saturating_sub(then).div_duration_f64(passed);
        Usage {
            thread: share(self.thread, earlier.thread),
            idle: self
                .idle
                .zip(earlier.idle)
                .map(|(now, then)| share(now, then)),
        }
    }
}

/// The time that `processors` were idle or waited for I/O, according to the text of `/proc/stat`.
fn idle_time(stat: &str, processors: &[usize]) -> Duration {
    let ticks = |line: &str| {
        let (processor, columns) = line.strip_prefix("cpu")?.split_once(' ')?;
        let is_given = processors.contains(&processor.parse().ok()?);
        let idle = columns.split(' ').skip(3).take(2);
        is_given.then(|| {
            idle.filter_map(|ticks| ticks.parse::<u64>().ok())
                .sum::<u64>()
        })
    };
    Duration::from_millis(TICK_MS * stat.lines().filter_map(ticks).sum::<u64>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_given_processors_count_as_idle() {
        let stat = "cpu  9 9 9 900 90 9\ncpu0 1 1 1 100 10 1\ncpu1 2 2 2 300 30 2\ncpu2 3 3 3 500 50 3\nctxt 7\n";
        assert_eq!(idle_time(stat, &[0, 2]).as_millis(), 6600);
    }

    #[test]
    fn usage_is_a_share_of_the_time_between_two_samples() {
        let sample = |at, thread, idle: Option<u64>| Sample {
            at: Duration::from_secs(at),
            thread: Duration::from_secs(thread),
            idle: idle.map(Duration::from_secs),
        };
        let usage = sample(14, 4, Some(9)).since(&sample(10, 1, Some(3)));
        assert_eq!((usage.thread, usage.idle), (0.75, Some(1.5)));
        assert_eq!(
            sample(14, 4, Some(9)).since(&sample(10, 1, None)).idle,
            None
        );
    }
}
