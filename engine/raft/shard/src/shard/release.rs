//! Frees the rows that nothing refers to any longer, a slice in each turn.

use super::Shard;
use crate::{event::Effects, work::WorkKind};

/// Turns between checks for rows to free; a check visits dozens of lists.
pub(super) const TURNS_WITHOUT_RELEASE: u8 = 32;
/// Most rows of dropped views that one turn frees.
const RELEASE_ROWS_PER_TURN: usize = 1024;
/// The cost of freeing [`RELEASE_ROWS_PER_TURN`] rows, in units of the turn's budget.
const RELEASE_UNITS: u64 = 256;
/// Most rows of a replaced state that one turn frees. Even an idle server, with few turns, must finish within seconds.
const RELEASE_REPLACED_ROWS_PER_TURN: usize = 4096;

impl Shard {
    /// Frees a slice of the rows that nothing refers to any longer, if the turn's budget allows.
    pub(super) fn release_rows(&mut self, effects: &mut Effects) {
        self.turns += 1;
        if !self.releases && self.turns < TURNS_WITHOUT_RELEASE {
            return;
        }
        self.turns = 0;
        if self.fsm.store().has_leftovers() {
            // A state that a snapshot or a restore has replaced cannot be freed while a view still reads it. So it is
            // not charged to the budget, and asks for no further turns.
            self.releases = self.fsm.release_some(RELEASE_REPLACED_ROWS_PER_TURN);
            effects.again |= self.releases && !self.fsm.store().has_leftovers();
            return;
        }
        let is_granted = match self.releases {
            true => effects.work.grants(WorkKind::Release),
            false => effects.work.room(WorkKind::Release) > 0,
        };
        if is_granted {
            let more = self.fsm.release_some(RELEASE_ROWS_PER_TURN);
            if std::mem::replace(&mut self.releases, more) || more {
                effects.work.spend(WorkKind::Release, RELEASE_UNITS);
            }
            effects.again |= more;
        }
    }
}
