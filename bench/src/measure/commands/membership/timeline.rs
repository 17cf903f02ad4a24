//! Computes gaps and rates from the times at which writes were acknowledged.

use std::{
    collections::BTreeMap,
    ops::Range,
    time::{Duration, Instant},
};

/// The interval over which a recovered rate is measured.
const WINDOW: Duration = Duration::from_secs(1);
/// The resolution of a recovery time.
const STEP: Duration = Duration::from_millis(100);

/// The number of failed requests, by reason.
pub type Failures = BTreeMap<String, u64>;

/// The results of a group of clients.
#[derive(Debug, Default)]
pub struct Timeline {
    /// The times of the acknowledgements, in order.
    pub acknowledged: Vec<Instant>,
    pub failures: Failures,
}

impl Timeline {
    /// Adds the results of other clients, or of a later round.
    pub fn merge(&mut self, other: Self) {
        self.acknowledged.extend(other.acknowledged);
        self.acknowledged.sort();
        for (reason, count) in other.failures {
            *self.failures.entry(reason).or_default() += count;
        }
    }

    fn within(&self, interval: &Range<Instant>) -> &[Instant] {
        let before = |limit| self.acknowledged.partition_point(|at| *at < limit);
        &self.acknowledged[before(interval.start)..before(interval.end)]
    }

    /// The longest part of the interval without an acknowledgement.
    pub fn longest_gap(&self, interval: &Range<Instant>) -> Duration {
        let times = self.within(interval);
        let starts = [&interval.start].into_iter().chain(times);
        let ends = times.iter().chain([&interval.end]);
        let gaps = starts.zip(ends).map(|(start, end)| *end - *start);
        gaps.max().unwrap_or_default()
    }

    /// Acknowledgements per second.
    pub fn rate(&self, interval: &Range<Instant>) -> f64 {
        self.within(interval).len() as f64 / (interval.end - interval.start).as_secs_f64()
    }

    /// The time from the start of the interval to the end of the first second with at least `rate`. The
    /// next second must have that rate too, so that a burst does not count.
    pub fn time_to_reach(&self, rate: f64, interval: &Range<Instant>) -> Option<Duration> {
        let reached = |start: Instant| self.rate(&(start..start + WINDOW)) >= rate;
        (0..)
            .map(|step| interval.start + STEP * step)
            .take_while(|start| *start + 2 * WINDOW <= interval.end)
            .find(|start| reached(*start) && reached(*start + WINDOW))
            .map(|start| start + WINDOW - interval.start)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    fn timeline(zero: Instant, times_ms: impl IntoIterator<Item = u64>) -> Timeline {
        Timeline {
            acknowledged: times_ms.into_iter().map(|at| zero + ms(at)).collect(),
            failures: Failures::new(),
        }
    }

    #[test]
    fn a_gap_may_lie_at_either_end_of_the_interval() {
        let zero = Instant::now();
        let mut both = timeline(zero, [30, 100]);
        both.merge(timeline(zero, [40, 110]));
        for (start, end, gap) in [(0, 120, 60), (0, 45, 30), (95, 400, 290), (50, 70, 20)] {
            assert_eq!(
                both.longest_gap(&(zero + ms(start)..zero + ms(end))),
                ms(gap)
            );
        }
    }

    #[test]
    fn a_burst_is_not_a_recovery() {
        let zero = Instant::now();
        let timeline = timeline(zero, (0..1000).chain(4000..8000));
        let time = |end| timeline.time_to_reach(800.0, &(zero..zero + ms(end)));
        assert_eq!(time(8000), Some(ms(4800)));
        assert_eq!(time(5000), None);
    }
}
