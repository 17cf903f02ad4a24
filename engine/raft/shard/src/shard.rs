//! One shard on one server: its replica, its state machine and its pending requests.

mod admission;
mod apply;
mod cluster_events;
mod compaction;
mod copied;
mod ends;
mod entries;
mod first_election;
#[cfg(debug_assertions)]
mod invariants;
mod level;
mod membership;
mod memory;
mod messages;
mod old_entries;
mod operations;
mod outage;
mod progress;
mod propose;
mod reads;
mod release;
mod replicate;
mod requests;
mod transfer;
mod wait;

use admission::Admission;
pub(crate) use admission::Share;
pub use apply::Applied;
use bytes::Bytes;
pub(crate) use compaction::descriptor;
use curia_consensus::{Output, Replica, WantedEntries};
use curia_fsm::{Fsm, Outcome};
use curia_query::CatalogCache;
pub(crate) use entries::{ENTRY_LOG_OVERHEAD_BYTES, commands, peer_sets, raft_entry};
use entries::{command_in, may_apply_unwritten};
pub(crate) use membership::Membership;
#[cfg(test)]
pub(crate) use operations::OPERATIONS_QUEUED_MAX;
#[cfg(test)]
pub(crate) use progress::COMMIT_WAIT_NS_MAX;
use progress::CommitWait;
use release::TURNS_WITHOUT_RELEASE;
pub(crate) use requests::busy;
use wire::{Index, ShardId};

use crate::{
    acl_changes::{AclChanges, ChangedTokens},
    age::StateAge,
    blocking::BlockingQueries,
    digests::Digests,
    event::{CompactionBounds, Ticket},
    history::History,
    leader_tasks::LeaderTasks,
    proposals::Proposals,
    reads::{FollowerReadStats, FollowerReads, Reads},
    reconcile::Reconciler,
    repair_source::Repairs,
    snapshots::Snapshots,
};

/// This server's copy of one shard: a Raft [`Replica`], the state machine that applies its entries, and the requests
/// that wait for either.
///
/// A `Shard` also owns its Raft snapshots, the history for watches, and the tasks of a leader. It does not own the
/// [`Log`](curia_wal::Log), which the [`Core`](crate::Core) lends to each call that needs it. It performs no I/O: answers,
/// messages and disk operations go into [`Effects`](crate::Effects).
///
/// # The order of calls
///
/// In each turn, the core calls:
///
/// 1. [`tick`](Self::tick), if ticks are due.
/// 2. The methods for the turn's events, such as [`request`](Self::request) and [`messages`](Self::messages). A read
///    may be answered at once. A write is refused, deferred, or added to the turn's batch.
/// 3. [`propose`](Self::propose), which gives that batch to Raft.
/// 4. [`replicate`](Self::replicate), which moves new entries into the log and into messages.
/// 5. [`advance`](Self::advance), which applies committed entries, and answers the writes and reads that waited for
///    them. Nothing else may change the shard between `replicate` and `advance`.
///
/// # Between turns
///
/// - The indexes are in order: snapshot ≤ applied ≤ commit ≤ last. The first three never fall, nor does the term.
/// - The batch is empty. An unanswered write is either deferred, until there is room for it or a transfer of
///   leadership has ended, or it is in the log and not yet applied.
/// - A write succeeds only when the entry that was proposed for it is applied. If the shard stops waiting for that,
///   as when it loses leadership, the write fails with [`wire::FailureKind::OutcomeUnknown`], because the entry may
///   still be committed. A write that fails before it is proposed has no effect.
///
/// Builds with assertions check the list in `shard/invariants.rs` after each turn.
pub struct Shard {
    shard: ShardId,
    replica: Replica,
    fsm: Fsm,
    age: StateAge,
    proposals: Proposals,
    reads: Reads,
    follower_reads: FollowerReads,
    blocking_queries: BlockingQueries,
    history: History,
    catalog_cache: CatalogCache,
    acl_changes: AclChanges,
    stopping: bool,
    /// Whether the server refuses all requests. A parked query would be answered from the old state at its timeout.
    is_refusing: bool,
    snapshots: Snapshots,
    /// A snapshot is due, and begins once the local log has all applied entries.
    snapshot_awaits_log: bool,
    repairs: Repairs,
    /// The batch that this turn will propose.
    commands: Vec<Bytes>,
    /// For each of `commands`, the request that waits for it; `None` for a command of the leader itself.
    proposers: Vec<Option<Ticket>>,
    /// What the replica has handed out. Between turns, it has only the committed entries that are not applied yet.
    output: Output,
    outcomes: Vec<Outcome>,
    digests: Digests,
    /// Turns since the last check for rows to free. A tick makes the next one due.
    turns: u8,
    /// Whether rows remained to be freed at the last such check.
    releases: bool,
    leader_tasks: LeaderTasks,
    /// The next batch of tombstones is reaped only once this entry is applied, so that no write queues behind many.
    reap_index: Index,
    reconciler: Reconciler,
    membership: Membership,
    observer: cluster_events::Observer,
    /// The last index of the log at the first apply. An earlier process may have applied the entries up to it.
    replayed: Option<Index>,
    admission: Admission,
    commit_wait: CommitWait,
    /// Reads of old entries under way for lagging followers, by log token.
    fetching: Vec<(u64, WantedEntries)>,
    #[cfg(debug_assertions)]
    last_check: invariants::LastCheck,
}

/// The age of a quiet shard's state is below so many ticks: two heartbeats. An election timeout is far longer.
pub(crate) const QUIET_TICKS: u64 = 4;

impl Shard {
    /// A shard on its recovered log and state. `process` is random at each start, so that the leader's answers to the
    /// reads of an earlier process are not taken for answers to this one.
    pub(crate) fn new(
        shard: ShardId,
        mut replica: Replica,
        fsm: Fsm,
        history: History,
        snapshots: Snapshots,
        membership: Membership,
        process: u64,
    ) -> Self {
        replica.apply_unwritten(Some(may_apply_unwritten));
        Self {
            shard,
            age: StateAge::new(replica.tick_ns()),
            replica,
            catalog_cache: CatalogCache::default(),
            acl_changes: AclChanges::default(),
            fsm,
            proposals: Proposals::default(),
            reads: Reads::default(),
            follower_reads: FollowerReads::new(process),
            blocking_queries: BlockingQueries::default(),
            history,
            stopping: false,
            is_refusing: false,
            snapshots,
            snapshot_awaits_log: false,
            repairs: Repairs::default(),
            commands: Vec::new(),
            proposers: Vec::new(),
            output: Output::default(),
            outcomes: Vec::new(),
            digests: Digests::default(),
            turns: 0,
            releases: false,
            leader_tasks: LeaderTasks::default(),
            reap_index: Index(0),
            reconciler: Reconciler::default(),
            membership,
            replayed: None,
            observer: Default::default(),
            admission: Admission::default(),
            commit_wait: CommitWait::default(),
            fetching: Vec::new(),
            #[cfg(debug_assertions)]
            last_check: Default::default(),
        }
    }

    /// As the leader, keeps the peer set in the catalog as nodes of this datacenter.
    pub fn keep_servers(&mut self, datacenter: &str) {
        self.reconciler = Reconciler::new(datacenter);
    }

    /// This server's replica of the shard's Raft group.
    pub fn replica(&self) -> &Replica {
        &self.replica
    }

    /// The state machine.
    pub fn fsm(&self) -> &Fsm {
        &self.fsm
    }

    /// How long ago the state was last known to be current.
    pub fn state_age(&self) -> &StateAge {
        &self.age
    }

    /// Number of pending requests, excluding parked blocking queries.
    pub fn waiting(&self) -> usize {
        let reads = self.reads.len() + self.follower_reads.len();
        self.proposals.len() + reads + self.proposers.len() + self.admission.deferred.len()
    }

    /// Whether its state is current, and no request, snapshot transfer or replaced state waits for ticks.
    pub(crate) fn is_quiet(&self, now_ns: u64) -> bool {
        self.age.age_ns(now_ns) < QUIET_TICKS * self.replica.tick_ns()
            && self.waiting() == 0
            && !self.snapshots.keeps_log()
            && !self.fsm.store().has_leftovers()
    }

    /// Counters of the `default` and `consistent` reads that this server has received as a follower.
    pub fn follower_read_stats(&self) -> FollowerReadStats {
        self.follower_reads.stats()
    }

    /// When waiting reads next need a turn, ns: to be given up, or to be confirmed.
    pub fn read_deadline_ns(&self) -> Option<u64> {
        let next_round_ns = self.reads.next_round_ns();
        next_round_ns.or_else(|| self.follower_reads.deadline_ns())
    }

    /// Blocking queries that wait here for a change.
    pub fn blocking_queries(&self) -> &BlockingQueries {
        &self.blocking_queries
    }

    pub(crate) fn ready_reads(&mut self) -> &mut crate::reads::ReadyReads {
        &mut self.reads.ready
    }

    /// The recent changes, for watches.
    pub fn history(&self) -> &History {
        &self.history
    }

    /// The tokens that have changed since the last call.
    pub fn take_changed_tokens(&self) -> ChangedTokens {
        self.acl_changes.take(self.fsm.store())
    }

    /// The rendered results of catalog queries.
    pub fn catalog_cache(&self) -> &CatalogCache {
        &self.catalog_cache
    }

    /// Advances Raft's timers by `ticks`. Call it before the turn's messages: see [`Replica::tick`], also for
    /// `disk_stalled`.
    pub fn tick(&mut self, now_ns: u64, ticks: u64, disk_stalled: bool) {
        for _ in 0..ticks {
            self.replica.tick(disk_stalled);
        }
        let receives_snapshot = self.snapshots.is_receiving_any() && !disk_stalled;
        self.age.tick(now_ns, &self.replica, receives_snapshot);
        self.membership.count_ticks(ticks);
        self.turns = TURNS_WITHOUT_RELEASE;
    }

    /// Tells the followers of a new commit index. Call it when the executor is idle, so that no append would carry it.
    pub fn idle(&mut self) {
        self.replica.broadcast_commit();
    }

    /// Sets new compaction limits.
    pub fn set_compaction(&mut self, bounds: CompactionBounds) {
        self.snapshots
            .set_bounds(bounds.threshold_entries, bounds.interval_ns);
        self.replica
            .set_trailing_entries_max(bounds.trailing_entries_max);
    }

    /// Records whether the server refuses all requests. While it does, no blocking query stays parked.
    pub fn set_refusing(&mut self, is_refusing: bool) {
        self.is_refusing = is_refusing;
    }

    /// Stops the server with a fork, because its log lacks the cluster's change of the peer set at `index`.
    pub(crate) fn stop_as_old_copy(&mut self, index: Index) {
        self.replica.stop_as_old_copy(index);
    }
}
