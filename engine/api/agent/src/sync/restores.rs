//! Decides when a server's client agents sync after a snapshot restore.
//!
//! A restore replaces every node's part of the catalog. Each sync reads from the leader and may write, so a server
//! asks only some of its clients at a time.

use std::collections::VecDeque;

use wire::Index;

/// Most clients that one server asks in one tick of 500 ms.
pub const SYNCS_PER_TICK_MAX: usize = 100;

/// The clients that have yet to be asked to sync.
#[derive(Debug)]
pub struct RestoreSyncs<C> {
    restore: Index,
    waiting: VecDeque<C>,
}

impl<C> Default for RestoreSyncs<C> {
    fn default() -> Self {
        Self {
            restore: Index(0),
            waiting: VecDeque::new(),
        }
    }
}

impl<C> RestoreSyncs<C> {
    /// Takes the index of the last restore. If it is new, queues all `clients` and returns true. A client that
    /// attaches later syncs when it is admitted.
    pub fn observe(&mut self, restore: Index, clients: impl FnOnce() -> Vec<C>) -> bool {
        let is_new = std::mem::replace(&mut self.restore, restore) != restore;
        if is_new {
            self.waiting = clients().into();
        }
        is_new
    }

    /// The clients to ask in this tick.
    pub fn tick(&mut self) -> impl Iterator<Item = C> {
        let count = self.waiting.len().min(SYNCS_PER_TICK_MAX);
        self.waiting.drain(..count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_restore_has_every_client_sync_once_and_a_large_fleet_in_turns() {
        let fleet = || Vec::from_iter(0..2 * SYNCS_PER_TICK_MAX + 1);
        let mut syncs = RestoreSyncs::default();
        assert!(!syncs.observe(Index(0), fleet));
        assert_eq!(syncs.tick().count(), 0);
        assert!(syncs.observe(Index(7), fleet));
        assert_eq!(syncs.tick().count(), SYNCS_PER_TICK_MAX);

        assert!(syncs.observe(Index(9), fleet));
        let ticks = [(); 4].map(|()| {
            assert!(!syncs.observe(Index(9), fleet));
            Vec::from_iter(syncs.tick())
        });
        let counts = [SYNCS_PER_TICK_MAX, SYNCS_PER_TICK_MAX, 1, 0];
        assert_eq!(ticks.each_ref().map(Vec::len), counts);
        assert_eq!(ticks.concat(), fleet());
    }
}
