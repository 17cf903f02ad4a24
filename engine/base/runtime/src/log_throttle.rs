//! Rate-limits repeated log messages and reports how many were suppressed.
//!
//! An event that any host on the network can cause any number of times is logged at intervals, each time
//! with the number of occurrences that were not logged.

use std::{
    cell::Cell,
    time::{Duration, Instant},
};

/// Limits how often one kind of event is logged.
#[derive(Debug)]
pub struct LogThrottle {
    pause: Duration,
    logged_at: Cell<Option<Instant>>,
    suppressed: Cell<u64>,
}

impl LogThrottle {
    /// At most one line in `pause`.
    pub fn new(pause: Duration) -> Self {
        Self {
            pause,
            logged_at: Cell::new(None),
            suppressed: Cell::new(0),
        }
    }

    /// Records an event at `now`. If it is to be logged, returns how many were suppressed since the last line.
    pub fn admit(&self, now: Instant) -> Option<u64> {
        let logged_at = self.logged_at.get();
        if logged_at.is_some_and(|at| now.saturating_duration_since(at) < self.pause) {
            self.suppressed.set(self.suppressed.get() + 1);
            return None;
        }
        self.logged_at.set(Some(now));
        Some(self.suppressed.take())
    }
}

/// Most lines that a [`BurstThrottle`] admits within [`BURST_PERIOD`].
pub const BURST_LINES_MAX: u64 = 20;
/// See [`BURST_LINES_MAX`].
pub const BURST_PERIOD: Duration = Duration::from_secs(10);

/// Limits the lines about events that each concern another object, so that a few at once are all logged.
#[derive(Debug, Default)]
pub struct BurstThrottle {
    period_began: Cell<Option<Instant>>,
    events: Cell<u64>,
}

impl BurstThrottle {
    /// Records an event at `now`. If it is to be logged, returns the suffix of its line.
    pub fn admit(&self, now: Instant) -> Option<String> {
        let is_over = |began| now.saturating_duration_since(began) >= BURST_PERIOD;
        if self.period_began.get().is_none_or(is_over) {
            self.period_began.set(Some(now));
            return Some(left_out(
                self.events.replace(1).saturating_sub(BURST_LINES_MAX),
            ));
        }
        self.events.update(|events| events + 1);
        match self.events.get() {
            ..BURST_LINES_MAX => Some(String::new()),
            BURST_LINES_MAX => Some(format!(
                " (more like it are not logged for up to {BURST_PERIOD:?})"
            )),
            _ => None,
        }
    }
}

/// The suffix of a line before which `suppressed` others were left out.
pub fn left_out(suppressed: u64) -> String {
    match suppressed {
        0 => String::new(),
        others => format!(" ({others} more like it were not logged)"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_in_a_while_and_the_next_counts_the_others() {
        let throttle = LogThrottle::new(Duration::from_secs(1));
        let begin = Instant::now();
        let at = |ms| begin + Duration::from_millis(ms);
        assert_eq!(throttle.admit(at(0)), Some(0));
        for ms in 0..999 {
            assert_eq!(throttle.admit(at(ms)), None);
        }
        assert_eq!(throttle.admit(at(1000)), Some(999));
        assert_eq!(throttle.admit(at(1999)), None);
        assert_eq!(throttle.admit(at(5000)), Some(1));
        assert_eq!(throttle.admit(at(7000)), Some(0));
    }

    #[test]
    fn a_burst_has_burst_lines_max_and_the_next_counts_the_others() {
        let throttle = BurstThrottle::default();
        let now = Instant::now();
        let lines = Vec::from_iter((0..100).filter_map(|_| throttle.admit(now)));
        assert_eq!(lines.len() as u64, BURST_LINES_MAX);
        assert_eq!(
            lines.concat(),
            " (more like it are not logged for up to 10s)"
        );
        assert_eq!(throttle.admit(now + BURST_PERIOD), Some(left_out(80)));
    }

    #[test]
    fn no_suppressed_lines_are_mentioned_if_there_are_none() {
        assert_eq!(left_out(0), "");
        assert!(left_out(25_999).contains("25999 more"));
    }
}
