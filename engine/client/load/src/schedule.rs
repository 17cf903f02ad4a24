//! The times at which the requests of an open loop are due.

use std::time::{Duration, Instant};

/// Numbered requests at even intervals, the first at the start.
#[derive(Clone, Copy, Debug)]
pub struct Schedule {
    start: Instant,
    count: u64,
    period: Duration,
}

impl Schedule {
    /// `count` requests in each `period`. Neither is zero.
    pub fn new(start: Instant, count: u64, period: Duration) -> Self {
        assert!(count > 0 && !period.is_zero(), "a schedule has a rate");
        Self {
            start,
            count,
            period,
        }
    }

    /// When the request with this number is due.
    pub fn due(&self, number: u64) -> Instant {
        let ns = self.period.as_nanos() * u128::from(number) / u128::from(self.count);
        self.start + Duration::from_nanos(ns as u64)
    }

    /// How many requests are due before `time` has passed.
    pub fn due_within(&self, time: Duration) -> u64 {
        (time.as_nanos() * u128::from(self.count)).div_ceil(self.period.as_nanos()) as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_interval_of_no_whole_nanoseconds_does_not_drift() {
        let (start, second) = (Instant::now(), Duration::from_secs(1));
        let schedule = Schedule::new(start, 3, second);
        assert_eq!(schedule.due(0), start);
        assert_eq!(schedule.due(3000), start + 1000 * second);
        let counts = [0, 1, 334, 1000].map(|ms| schedule.due_within(Duration::from_millis(ms)));
        assert_eq!(counts, [0, 1, 2, 3]);
    }
}
