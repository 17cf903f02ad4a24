//! Computes gaps from the times at which writes were acknowledged.

use std::{
    collections::BTreeMap,
    ops::Range,
    time::{Duration, Instant},
};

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
    /// Adds the results of other clients.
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
}
