//! Aborts the attempt of a `curia migrate` that has died, so that the standbys release their requests.

use std::mem;

use curia_fsm::migration::{MigrationStep, Phase, attempt};
use curia_state::Tables;

/// Interval between checks of the attempt, ns.
const CHECK_INTERVAL_NS: u64 = 100_000_000;

/// The timeout of the open attempt. A new leader cannot know how much of it has passed, and aborts at once.
#[derive(Debug, Default)]
pub struct AttemptTimeout {
    next_check_ns: u64,
    /// The attempt's number, and when it is due, ns.
    open: Option<(u64, u64)>,
}

impl AttemptTimeout {
    /// The abort that a leader should propose now, if any. It is due again until it is applied.
    pub fn due(&mut self, now_ns: u64, tables: &Tables) -> Option<MigrationStep> {
        if now_ns < self.next_check_ns {
            return None;
        }
        let is_first_check = mem::replace(&mut self.next_check_ns, now_ns + CHECK_INTERVAL_NS) == 0;
        let last = Some(attempt(tables)).filter(|it| it.phase == Phase::Open)?;
        let timeout_ms = if is_first_check { 0 } else { last.timeout_ms };
        let first_due_ns = now_ns.saturating_add(timeout_ms.saturating_mul(1_000_000));
        let seen = self.open.filter(|(number, _)| *number == last.number);
        let (number, due_ns) = *self
            .open
            .insert(seen.unwrap_or((last.number, first_due_ns)));
        (now_ns >= due_ns).then_some(MigrationStep::Abort(number))
    }
}
