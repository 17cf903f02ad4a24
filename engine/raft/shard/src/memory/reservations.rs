//! Keeps the [expansion](curia_fsm::command::expansion) of each admitted command until it is applied.

use std::collections::VecDeque;

use curia_fsm::command::expansion::Expansion;
use wire::Index;

/// The expansions of a leader's pending commands.
#[derive(Debug, Default)]
pub(crate) struct Reservations {
    /// The sum of each proposed batch with its last index, oldest first.
    proposed: VecDeque<(Index, Expansion)>,
    /// The sum of the commands that this turn has admitted.
    gathered: Expansion,
    total: Expansion,
}

fn sum(a: Expansion, b: Expansion) -> Expansion {
    Expansion {
        bytes: a.bytes + b.bytes,
        reads_services: a.reads_services || b.reads_services,
        written: a.written.max(b.written),
        replaces_services: a.replaces_services || b.replaces_services,
    }
}

impl Reservations {
    /// The sum of all commands that are not released.
    pub fn total(&self) -> Expansion {
        self.total
    }

    /// Adds a command to this turn's batch.
    pub fn add(&mut self, expansion: Expansion) {
        self.gathered = sum(self.gathered, expansion);
        self.total = sum(self.total, expansion);
    }

    /// Ends this turn's batch, none of whose entries is after `last`.
    pub fn close_batch(&mut self, last: Index) {
        if self.gathered != Expansion::default() {
            self.proposed
                .push_back((last, std::mem::take(&mut self.gathered)));
        }
    }

    /// Releases the batches that a measure of the state at `applied` includes.
    pub fn release(&mut self, applied: Index) {
        self.proposed.retain(|(last, _)| *last > applied);
        let batches = self.proposed.iter().map(|(_, batch)| *batch);
        self.total = batches.fold(self.gathered, sum);
    }
}
