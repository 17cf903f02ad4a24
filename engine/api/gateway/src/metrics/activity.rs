//! The last minutes of a server's Raft activity, one point per second.
//!
//! A point is the difference between two readings of the commit index and of the timers that the server keeps
//! anyway, so the write path does no work for it. A second without writes reads no histogram.

use std::{
    collections::VecDeque,
    sync::{Arc, PoisonError, atomic::Ordering::Relaxed},
    time::{Duration, Instant},
};

use curia_runtime::{clock::unix_time, timer::sleep};
use serde_json::{Value, json};

use super::{
    Meters, Timed,
    histogram::{BUCKETS, quantile},
};

/// Most points that a server keeps.
const POINTS_MAX: usize = 300;

/// The 50th and 99th percentile of a second's durations, µs; `None` if there were none.
type Percentiles = Option<(u64, u64)>;

/// One second of activity.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Point {
    /// The end of the second, as Unix time.
    time_s: u64,
    commits_per_s: u64,
    /// In all shards that this server leads.
    led_commits_per_s: u64,
    commit: Percentiles,
    flush: Percentiles,
}

/// The points in ascending order of time.
#[derive(Debug, Default)]
pub(super) struct Points(VecDeque<Point>);

impl Points {
    fn push(&mut self, point: Point) {
        // The wall clock may have been set back.
        while self.0.back().is_some_and(|it| it.time_s >= point.time_s) {
            self.0.pop_back();
        }
        if self.0.len() == POINTS_MAX {
            self.0.pop_front();
        }
        self.0.push_back(point);
    }
}

/// The previous reading of some timers, summed over all executors.
struct Reading {
    timers: &'static [Timed],
    count: u64,
    spread: [u32; BUCKETS],
}

impl Reading {
    fn new(timers: &'static [Timed]) -> Self {
        Self {
            timers,
            count: 0,
            spread: [0; BUCKETS],
        }
    }

    /// Reads the timers again, and returns the percentiles of what they have recorded since.
    fn advance(&mut self, meters: &Meters) -> Percentiles {
        let timers = self.timers;
        let all = meters.blocks.iter();
        let all = all.flat_map(|block| timers.iter().map(|timer| &block.times[*timer as usize]));
        let count = all.clone().map(|cells| cells.count.load(Relaxed)).sum();
        if std::mem::replace(&mut self.count, count) == count {
            return None;
        }
        let mut added = self.spread.map(u32::wrapping_neg);
        for cells in all {
            for (added, cell) in added.iter_mut().zip(&cells.spread) {
                *added = added.wrapping_add(cell.load(Relaxed));
            }
        }
        for (total, added) in self.spread.iter_mut().zip(added) {
            *total = total.wrapping_add(added);
        }
        quantile(&added, 0.5).zip(quantile(&added, 0.99))
    }
}

/// Turns consecutive readings into points.
struct Sampler {
    commit_index: u64,
    commit: Reading,
    flush: Reading,
}

impl Sampler {
    fn new() -> Self {
        Self {
            commit_index: 0,
            commit: Reading::new(&[Timed::Commit]),
            flush: Reading::new(&[Timed::LeaderWrite, Timed::FollowerWrite]),
        }
    }

    fn sample(&mut self, meters: &Meters, time_s: u64, elapsed: Duration, commit_index: u64) {
        let commits = match std::mem::replace(&mut self.commit_index, commit_index) {
            // The log was not open before, and what it holds is older than this second.
            0 => 0,
            before => commit_index.saturating_sub(before),
        };
        let per_s = |count: u64| (count as f64 / elapsed.as_secs_f64()).round() as u64;
        // The timer counts each entry that this server has committed as a leader.
        let (timed_before, commit) = (self.commit.count, self.commit.advance(meters));
        let point = Point {
            time_s,
            commits_per_s: per_s(commits),
            led_commits_per_s: per_s(self.commit.count.saturating_sub(timed_before)),
            commit,
            flush: self.flush.advance(meters),
        };
        let points = meters.activity.lock();
        points.unwrap_or_else(PoisonError::into_inner).push(point);
    }
}

/// The current Unix time, rounded to the nearest second, and the time from now to the second after that.
fn nearest_second() -> (u64, Duration) {
    let now = unix_time();
    let time_s = (now + Duration::from_millis(500)).as_secs();
    (time_s, Duration::from_secs(time_s + 1) - now)
}

impl Meters {
    /// Records a point at each full second, for ever.
    pub async fn record_activity(self: Arc<Self>, commit_index: impl Fn() -> u64) {
        let mut sampler = Sampler::new();
        loop {
            let begun = Instant::now();
            sleep(nearest_second().1).await;
            sampler.sample(&self, nearest_second().0, begun.elapsed(), commit_index());
        }
    }

    /// The points later than the Unix time `after_s`, as the fields `MeasuredOn` and `Points` of
    /// `/v1/operator/raft/activity`. `node` is this server's name.
    pub fn activity(&self, node: &str, after_s: u64) -> Value {
        let points = self.activity.lock().unwrap_or_else(PoisonError::into_inner);
        let later = points.0.iter().filter(|point| point.time_s > after_s);
        let ms = |us: u64| us as f64 / 1e3;
        let render = |point: &Point| {
            json!({
                "Time": point.time_s,
                "Commits": point.commits_per_s,
                "LedCommits": point.led_commits_per_s,
                "CommitP50": point.commit.map(|(p50, _)| ms(p50)),
                "CommitP99": point.commit.map(|(_, p99)| ms(p99)),
                "FlushP50": point.flush.map(|(p50, _)| ms(p50)),
                "FlushP99": point.flush.map(|(_, p99)| ms(p99)),
            })
        };
        json!({ "MeasuredOn": node, "Points": later.map(render).collect::<Value>() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn times(meters: &Meters, after_s: u64) -> Vec<u64> {
        let document = meters.activity("s1", after_s);
        let points = document["Points"].as_array().unwrap().iter();
        points.map(|it| it["Time"].as_u64().unwrap()).collect()
    }

    #[test]
    fn a_point_holds_only_its_own_second_from_all_executors() {
        let meters = Meters::new(2);
        let (first, second) = (meters.of(0), meters.of(1));
        let mut sampler = Sampler::new();
        first.took(Timed::Commit, SECOND, 1000);
        sampler.sample(&meters, 1, SECOND, 5000);
        first.took(Timed::Commit, Duration::from_micros(2), 90);
        second.took(Timed::Commit, Duration::from_micros(7), 10);
        first.took(Timed::LeaderWrite, Duration::from_micros(3), 1);
        second.took(Timed::FollowerWrite, Duration::from_micros(5), 1);
        sampler.sample(&meters, 3, 2 * SECOND, 5100);
        sampler.sample(&meters, 4, SECOND, 5100);

        let points = &meters.activity("s1", 0)["Points"];
        assert_eq!(points[0]["Commits"], 0, "the recovered log is not counted");
        let busy = json!({"Time": 3, "Commits": 50, "LedCommits": 50, "CommitP50": 0.002,
            "CommitP99": 0.007, "FlushP50": 0.003, "FlushP99": 0.005});
        let idle = json!({"Time": 4, "Commits": 0, "LedCommits": 0, "CommitP50": null,
            "CommitP99": null, "FlushP50": null, "FlushP99": null});
        assert_eq!((&points[1], &points[2]), (&busy, &idle));
        assert_eq!(times(&meters, 3), [4]);
    }

    #[test]
    fn at_most_points_max_are_kept_in_order_of_time() {
        let meters = Meters::new(1);
        let mut sampler = Sampler::new();
        let last = POINTS_MAX as u64 + 10;
        for time_s in 1..=last {
            sampler.sample(&meters, time_s, SECOND, 1);
        }
        assert_eq!(times(&meters, 0), (11..=last).collect::<Vec<_>>());
        sampler.sample(&meters, 13, SECOND, 1);
        assert_eq!(times(&meters, 0), [11, 12, 13]);
    }
}
