//! Decides for which entries a shard notes the [ends of sessions](curia_state::ends).
//!
//! Only a leader takes notes. They include the entries that it has inherited, since its predecessor may not have applied
//! them, but not those that it replays after a restart, whose time has passed.

use raft::eraftpb::Entry;
use wire::Index;

use super::Shard;
use crate::event::Effects;

impl Shard {
    /// Before a run is applied.
    #[inline]
    pub(super) fn begin_noting_ends(&mut self, run: &[Entry]) {
        let replica = &self.replica;
        let replayed = *self.replayed.get_or_insert_with(|| replica.last_index());
        let is_new = |entry: &&Entry| entry.index > replayed.0 || entry.term == replica.term().0;
        let first = run.iter().find(is_new).filter(|_| replica.is_leader());
        self.fsm.ends().note_from(first.map(|it| Index(it.index)));
    }

    /// After it was applied.
    #[inline]
    pub(super) fn report_ends(&mut self, effects: &mut Effects) {
        if !self.fsm.ends().noted.is_empty() {
            effects.ends.push(std::mem::take(self.fsm.ends()));
        }
    }
}
