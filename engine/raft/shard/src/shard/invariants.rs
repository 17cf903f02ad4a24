//! The invariants of a shard, which builds with assertions check after each turn.
//!
//! They hold between turns, not within one. A broken one panics with the shard and the values, in the turn that broke
//! it or, for a large recount, soon after. A shard under repair has no turns until its log is whole.
//!
//! The checks change nothing and make no random choice, so a simulator seed runs the same without them.

use wire::{Index, Term};

use super::{Shard, old_entries::ENTRY_READS_IN_FLIGHT_MAX, operations::OPERATIONS_QUEUED_MAX};

/// A recount visits less than twice this many items per turn, on average.
const RECOUNT_ITEMS_PER_TURN: usize = 8;

/// Panics unless the condition holds. The message names the shard, the rule, and each listed variable with its value.
macro_rules! invariant {
    ($shard:expr, $rule:literal, $holds:expr, [$($value:ident),+]) => {
        assert!(
            $holds,
            concat!("shard {}: broken invariant: ", $rule $(, "; ", stringify!($value), " = {:?}")+),
            $shard.shard $(, $value)+
        )
    };
}

/// What the previous check saw.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct LastCheck {
    turn: u64,
    term: Term,
    vote: u64,
    commit: Index,
    applied: Index,
    snapshot: Index,
}

impl Shard {
    /// Checks all invariants, at the end of the turn of `now_ns`.
    pub(crate) fn check_invariants(&mut self, now_ns: u64) {
        self.check_order_of_indexes();
        self.check_nothing_goes_back();
        self.check_pending_entries();
        self.check_role(now_ns);
        self.check_queues();
        self.check_entry_cache();
        self.check_blocking_queries();
        self.check_history();
    }

    fn check_order_of_indexes(&self) {
        let replica = &self.replica;
        let (applied, raft_applied) = (self.fsm.applied().0, replica.applied_index());
        let (commit, persisted) = (replica.commit(), replica.persisted_index());
        let (snapshot, last) = (self.newest_snapshot_index(), replica.last_index());
        invariant!(
            self,
            "snapshot <= applied <= commit <= last",
            snapshot <= applied && applied <= commit && commit <= last,
            [snapshot, applied, commit, last]
        );
        let (settled, unwritten_bytes) = (replica.settled_index(), replica.unwritten_bytes());
        invariant!(
            self,
            "settled <= raft_applied, and settled <= persisted <= last",
            settled <= raft_applied && settled <= persisted && persisted <= last,
            [settled, raft_applied, persisted, last]
        );
        invariant!(
            self,
            "applied entries that are not settled are counted",
            settled == raft_applied || unwritten_bytes > 0 || raft_applied < applied,
            [settled, raft_applied, unwritten_bytes]
        );
        invariant!(
            self,
            "Raft knows the applied index, unless an installed snapshot is not durable yet",
            raft_applied == applied || persisted < applied && applied == snapshot,
            [raft_applied, applied, persisted, snapshot]
        );
        let (offered, written) = (replica.snapshot_entry().0, self.snapshots.written());
        invariant!(
            self,
            "followers are offered the newest snapshot",
            offered == snapshot,
            [offered, snapshot]
        );
        invariant!(
            self,
            "snapshot <= the snapshot being written <= settled, or an installed snapshot",
            written.is_none_or(|written| snapshot <= written && written <= settled.max(snapshot)),
            [snapshot, written, settled]
        );
    }

    fn check_nothing_goes_back(&mut self) {
        let (before, state) = (self.last_check, self.replica.hard_state());
        let now = LastCheck {
            turn: before.turn + 1,
            term: state.term,
            vote: state.vote,
            commit: state.commit,
            applied: self.fsm.applied().0,
            snapshot: self.newest_snapshot_index(),
        };
        invariant!(
            self,
            "the term and the commit, applied and snapshot indexes never fall",
            now.term >= before.term
                && now.commit >= before.commit
                && now.applied >= before.applied
                && now.snapshot >= before.snapshot,
            [before, now]
        );
        invariant!(
            self,
            "a vote stands for its whole term",
            now.term > before.term || before.vote == raft::INVALID_ID || now.vote == before.vote,
            [before, now]
        );
        self.last_check = now;
    }

    fn check_pending_entries(&self) {
        let (applied, commit) = (self.fsm.applied().0, self.replica.commit());
        let (proposed, last) = (self.proposals.first_and_last(), self.replica.last_index());
        invariant!(
            self,
            "proposals are in the log and not applied",
            proposed.is_none_or(|(oldest, newest)| applied < oldest && newest <= last),
            [proposed, applied, last]
        );
        let run = &self.output.committed;
        let run = (run.first().map(|it| it.index)).zip(run.last().map(|it| it.index));
        invariant!(
            self,
            "the next run follows the applied index and is committed",
            run.is_none_or(|(first, end)| first == applied.0 + 1 && end <= commit.0),
            [run, applied, commit]
        );
        let (commands, proposers) = (self.commands.len(), self.proposers.len());
        invariant!(
            self,
            "a turn proposes or refuses all commands that it has admitted",
            commands == 0 && proposers == 0,
            [commands, proposers]
        );
    }

    fn check_role(&self, now_ns: u64) {
        let leads = self.replica.is_leader();
        // A leader that applies its own removal steps down, and may see that only in the next turn's `Ready`.
        let may_lead = || leads || self.replica.has_ready();
        let (proposals, health) = (self.proposals.len(), self.health());
        let has_tasks = self.leader_tasks.is_any_under_way();
        invariant!(
            self,
            "only a leader has proposals, leader tasks and a verdict on health",
            proposals == 0 && !has_tasks && health.is_none() || may_lead(),
            [proposals, has_tasks, health]
        );
        let (leader_reads, follower_reads) =
            (self.reads.awaiting_quorum(), self.follower_reads.len());
        invariant!(
            self,
            "only a leader's reads wait for a quorum, and only a follower's for a leader",
            if leads {
                follower_reads == 0
            } else {
                leader_reads == 0
            },
            [leads, leader_reads, follower_reads]
        );
        let lease_ns = (self.replica.lease_until_ns(now_ns)).map(|until_ns| until_ns - now_ns);
        let election_ns = self.membership.election_ns;
        invariant!(
            self,
            "only a leader has a lease, and it ends within an election timeout",
            lease_ns.is_none_or(|lease_ns| leads && lease_ns < election_ns),
            [leads, lease_ns, election_ns]
        );
        let blocked = self.blocking_queries.len();
        invariant!(
            self,
            "a stopping shard holds no blocking query and no read of a follower",
            !self.stopping || blocked == 0 && follower_reads == 0,
            [blocked, follower_reads]
        );
    }

    fn check_queues(&self) {
        let (ready, recount) = (self.reads.ready.len(), self.reads.ready.recount());
        invariant!(
            self,
            "the number of ready reads equals its recount",
            ready == recount,
            [ready, recount]
        );
        let (in_flight, recount) = self.snapshots.operations_in_flight();
        invariant!(
            self,
            "the number of snapshot operations in flight equals its recount",
            in_flight == recount,
            [in_flight, recount]
        );
        let (entry_reads, operations) = (self.fetching.len(), self.membership.queue.len());
        invariant!(
            self,
            "reads of old entries and operations on the peer set keep their limits",
            entry_reads <= ENTRY_READS_IN_FLIGHT_MAX && operations <= OPERATIONS_QUEUED_MAX,
            [entry_reads, operations]
        );
    }

    fn check_entry_cache(&self) {
        let store = self.replica.store();
        // An installed snapshot is settled only once its checkpoint is durable.
        let applied = (self.replica.settled_index()).max(self.newest_snapshot_index());
        let (cached, last) = (store.cached_indexes(), store.last());
        invariant!(
            self,
            "the entry cache holds all entries that are not both applied and written",
            cached.start <= applied.0 + 1 && cached.end == last.0 + 1,
            [cached, applied, last]
        );
        let (bytes, bytes_max) = (store.cache_bytes(), store.cache_bytes_max());
        invariant!(
            self,
            "the entry cache keeps its limit once all entries are applied and written",
            bytes <= bytes_max || applied < last,
            [bytes, bytes_max]
        );
        if self.is_recount_due((cached.end - cached.start) as usize) {
            let recount = store.recount_cache_bytes();
            invariant!(
                self,
                "the entry cache's bytes equal their recount",
                bytes == recount,
                [bytes, recount]
            );
        }
    }

    fn check_blocking_queries(&self) {
        if !self.is_recount_due(self.blocking_queries.recount_items()) {
            return;
        }
        let (blocked, recount) = (self.blocking_queries.len(), self.blocking_queries.recount());
        invariant!(
            self,
            "each blocking query has one deadline, and is parked or woken",
            recount.deadlines == blocked
                && (recount.parked..=recount.parked + recount.woken).contains(&blocked)
                && recount.orphans == 0,
            [blocked, recount]
        );
        let places = recount.places;
        invariant!(
            self,
            "the indexes of the blocking queries have the same keys",
            places == [places[0]; 3],
            [places]
        );
    }

    fn check_history(&self) {
        let history = &self.history;
        let (bytes, bytes_max) = (history.bytes(), history.bytes_max());
        invariant!(
            self,
            "the history keeps its limit",
            bytes <= bytes_max,
            [bytes, bytes_max]
        );
        let applied = self.fsm.client_index(self.fsm.applied().0);
        let (begin, newest) = (history.cursors().next(), history.cursors().next_back());
        invariant!(
            self,
            "the history holds only applied changes",
            newest.is_none_or(|newest| newest.index <= applied),
            [newest, applied]
        );
        if self.is_recount_due(history.len()) {
            let recount = history.recount_bytes();
            invariant!(
                self,
                "the history's bytes equal their recount",
                bytes == recount,
                [bytes, recount]
            );
            invariant!(
                self,
                "the history is in log order",
                history
                    .cursors()
                    .is_sorted_by(|earlier, later| earlier < later),
                [begin, newest]
            );
        }
    }

    fn newest_snapshot_index(&self) -> Index {
        self.snapshots.newest().map_or(Index(0), |name| name.index)
    }

    /// Whether this turn recounts a structure of so many items. Periods are powers of two, so a structure that changes
    /// its size misses no turn of its longest period.
    fn is_recount_due(&self, items: usize) -> bool {
        let period = (items / RECOUNT_ITEMS_PER_TURN).next_power_of_two();
        self.last_check.turn.is_multiple_of(period as u64)
    }
}

#[cfg(test)]
mod tests;
