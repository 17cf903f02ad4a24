//! Writes to a cluster whose servers come and go, and takes the time until it acknowledges a write.

use std::time::{Duration, Instant};

use crate::{
    Result,
    measure::{
        load::{Flow, Outcome, Prober, Rung, Watch},
        subject::Subject,
    },
};

/// Notes the first acknowledgement, and stops after enough of them.
pub struct FirstCommit {
    started: Instant,
    writes: u64,
    within: Duration,
    first: Option<Duration>,
    acknowledged: u64,
    prober: Prober,
}

impl FirstCommit {
    /// Wants so many `writes` acknowledged `within` this time of `started`.
    pub fn new(started: Instant, writes: u64, within: Duration) -> Self {
        Self {
            started,
            writes,
            within,
            first: None,
            acknowledged: 0,
            prober: Prober::new(),
        }
    }

    /// Repeats `attempt`, and returns the time from the start to the first acknowledgement. An error begins with `when`.
    pub fn measure(
        mut self,
        subject: &mut Subject,
        attempt: &Rung,
        when: &str,
    ) -> Result<Duration> {
        let mut all = Outcome::default();
        while !self.is_over() {
            subject.cluster().check_alive()?;
            match subject.drive(attempt, &mut self) {
                Ok(outcome) => all.merge(&outcome),
                // No server may be listening yet, which is part of the time.
                Err(error) => all.failure(&error.to_string()),
            }
        }
        match self.first {
            Some(first) if self.acknowledged >= self.writes => Ok(first),
            _ => Err(subject.cluster().failure(&format!(
                "{when}: {} writes acknowledged within {:?}, {} wanted; failures {:?}",
                self.acknowledged, self.within, self.writes, all.errors
            ))),
        }
    }

    fn is_over(&self) -> bool {
        self.acknowledged >= self.writes || self.started.elapsed() > self.within
    }
}

impl Watch for FirstCommit {
    fn reserve(&self) -> usize {
        self.prober.reserve()
    }

    fn tick(&mut self, _: u64) -> Flow {
        match (self.is_over(), self.first) {
            (true, _) => Flow::Stop,
            (false, None) => self.prober.tick(),
            (false, Some(_)) => Flow::Continue,
        }
    }

    fn acknowledged(&mut self, _: Instant, now: Instant) {
        self.acknowledged += 1;
        self.first.get_or_insert(now - self.started);
    }
}
