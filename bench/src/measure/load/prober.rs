//! Probes that show when a cluster serves again.

use std::time::{Duration, Instant};

use super::Flow;

/// Brings in one new request every so often, to see when service resumes.
#[derive(Debug)]
pub struct Prober {
    added: Option<Instant>,
}

/// Pause between two probes.
const PROBE_EVERY: Duration = Duration::from_millis(20);
/// Most probes of one rung: 8 seconds of them, longer than any product here holds a request.
const PROBES_MAX: usize = 400;

impl Prober {
    /// Starts with the next tick.
    pub fn new() -> Self {
        Self { added: None }
    }

    /// Slots to hold in reserve.
    pub fn reserve(&self) -> usize {
        PROBES_MAX
    }

    /// A probe if one is due.
    pub fn tick(&mut self) -> Flow {
        let now = Instant::now();
        if self.added.is_some_and(|at| now - at < PROBE_EVERY) {
            return Flow::Continue;
        }
        self.added = Some(now);
        Flow::AddSlot
    }
}

impl Default for Prober {
    fn default() -> Self {
        Self::new()
    }
}
