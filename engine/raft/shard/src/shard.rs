//! One shard on one server: its replica, its state machine and its pending requests.

mod admission;
mod apply;
mod cluster_events;
mod compaction;
mod copied;
mod ends;
mod first_election;
#[cfg(debug_assertions)]
mod invariants;
mod level;
mod membership;
mod memory;
mod operations;
mod outage;
mod progress;
mod transfer;
mod wait;

use admission::Admission;
pub(crate) use admission::Share;
pub use apply::Applied;
use arrayvec::ArrayVec;
use bytes::Bytes;
pub(crate) use compaction::descriptor;
use curia_budget::ClientId;
use curia_consensus::{Output, ProposeError, Replica, RoleChange, WantedEntries};
use curia_fault::{buggify, mutant};
use curia_fsm::{Fsm, Outcome};
use curia_query::CatalogCache;
use curia_wal::{Log, LogError};
pub use level::needs_level;
pub(crate) use membership::Membership;
#[cfg(test)]
pub(crate) use operations::OPERATIONS_QUEUED_MAX;
#[cfg(test)]
pub(crate) use progress::COMMIT_WAIT_NS_MAX;
use progress::CommitWait;
use raft::eraftpb::{Entry, EntryType, MessageType};
use wire::{
    Command, EntriesFetch, Failure, FailureKind, Index, PeerSet, PeerSetChange, RaftEnvelope,
    ReadMode, ServerId, ShardId, Term, WireError,
};

use crate::{
    acl_changes::{AclChanges, ChangedTokens},
    age::StateAge,
    blocking::BlockingQueries,
    digests::Digests,
    event::{CompactionBounds, Effects, Notice, Proof, Request, Ticket, Transfer},
    history::History,
    leader_tasks::{LeaderTasks, REAPED_AT_ONCE_MAX},
    proposals::Proposals,
    reads::{
        Asked, FollowerReadStats, FollowerReads, ReadContext, ReadIndex, Reads, decode_record,
        follower_may_answer, not_leader,
    },
    reconcile::Reconciler,
    repair_source::Repairs,
    snapshots::Snapshots,
    space::LogRoom,
    work::WorkKind,
};

/// This server's copy of one shard: a Raft [`Replica`], the state machine that applies its entries, and the requests
/// that wait for either.
///
/// A `Shard` also owns its Raft snapshots, the history for watches, and the tasks of a leader. It does not own the
/// [`Log`], which the [`Core`](crate::Core) lends to each call that needs it. It performs no I/O: answers, messages and
/// disk operations go into [`Effects`].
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
///   as when it loses leadership, the write fails with [`FailureKind::OutcomeUnknown`], because the entry may still be
///   committed. A write that fails before it is proposed has no effect.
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

/// Most reads of old entries under way for lagging followers of one shard.
pub const ENTRY_READS_IN_FLIGHT_MAX: usize = 8;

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

    /// Handles a request. Its answer appears in the effects of this turn or a later one, under `ticket`.
    pub fn request(
        &mut self,
        now_ns: u64,
        (ticket, client): (Ticket, ClientId),
        request: Request,
        room: &mut LogRoom,
        effects: &mut Effects,
    ) {
        if let Some(deferred) = self.transfer_queue(&request) {
            return deferred.push((ticket, request));
        }
        match request {
            Request::Operator(_) if self.stopping => effects.fail(ticket, stopping()),
            Request::Operator(operation) => self.operate(now_ns, ticket, *operation, effects),
            Request::Read(query) if self.stopping && query.waits() => {
                effects.fail(ticket, stopping());
            }
            // Until a new server has applied the entry that added it, its state may be empty or far too old.
            Request::Read(query) if query.mode == ReadMode::Stale && self.is_catching_up() => {
                effects.fail(ticket, not_leader(&self.replica));
            }
            Request::Read(query) if self.awaits_level() && !level::is_for_operators(&query) => {
                effects.fail(ticket, self.not_serving());
            }
            Request::Read(query) => {
                let as_follower = !self.replica.is_leader()
                    && !self.stopping
                    && follower_may_answer(&query)
                    && !mutant!(FollowerAnswersDefault);
                let asked = match decode_record(&query) {
                    Ok(record) => Asked::new(now_ns, ticket, client, query, record),
                    Err(why) => {
                        let why = Failure::new(FailureKind::Invalid, why.to_string());
                        return effects.fail(ticket, why);
                    }
                };
                let read_context = ReadContext::new(
                    now_ns,
                    &self.replica,
                    &self.fsm,
                    &self.age,
                    &self.history,
                    &self.catalog_cache,
                );
                match as_follower {
                    true => self.follower_reads.take(asked, read_context, effects),
                    false => {
                        (self.reads).take(asked, read_context, &mut self.blocking_queries, effects)
                    }
                }
            }
            Request::Write(_) if !self.replica.is_leader() || self.awaits_gap() => {
                effects.fail(ticket, not_leader(&self.replica));
            }
            Request::Write(command) => {
                if let Some(failure) = self.above_level(&command) {
                    return effects.fail(ticket, failure);
                }
                let admission = &mut self.admission;
                if !admission.deferred.is_empty()
                    || !admission.admits_any(&command, &self.fsm, room)
                {
                    return admission
                        .deferred
                        .push_back((now_ns, ticket, client, command));
                }
                self.commands.push(command.into_bytes());
                self.proposers.push(Some(ticket));
            }
        }
    }

    /// Drops reads whose callers have stopped waiting.
    pub fn cancel(&mut self, tickets: &[Ticket]) {
        for ticket in tickets {
            self.blocking_queries.take(*ticket);
        }
        self.reads.cancel(tickets);
        self.follower_reads.cancel(tickets);
        self.cancel_deferred(tickets);
    }

    /// Handles a follower's request for a read index, or the leader's answer.
    pub fn read_index(
        &mut self,
        now_ns: u64,
        from: ServerId,
        message: ReadIndex,
        effects: &mut Effects,
    ) {
        match message {
            ReadIndex::Request(id, mode) => self.reads.take_index_request(now_ns, from, id, mode),
            ReadIndex::Answer(id, index) => {
                self.follower_reads.time_answer(now_ns, id);
                let age = &mut self.age;
                (self.follower_reads).take_answer(from, id, index, &mut self.replica, age, effects);
            }
        }
    }

    /// Handles Raft messages. Appended entries beyond `room` or the replica's window are dropped, which the leader
    /// treats as loss.
    pub fn messages(
        &mut self,
        now_ns: u64,
        from: ServerId,
        messages: Vec<RaftEnvelope>,
        room: &mut LogRoom,
        effects: &mut Effects,
    ) {
        self.membership.roster.record_contact(from);
        for mut envelope in messages {
            if envelope.message.get_msg_type() == MessageType::MsgHeartbeatResponse {
                self.digests.take_digest(from, &mut envelope.message);
            }
            if envelope.message.get_msg_type() == MessageType::MsgAppend
                && !self.confirms_recovery(&envelope.message.entries)
            {
                // Even a full log accepts the empty entry that begins a leader's term, for which reads wait, and
                // changes of the peer set, by which a full server is replaced.
                let (entries, has_memory) =
                    (&mut envelope.message.entries, !self.replica.is_congested());
                let fits = |entry: &&Entry| {
                    has_memory && room.take(entry.data.len()) || command_in(entry).is_empty()
                };
                let taken = entries.iter().take_while(fits).count();
                if taken == 0 && !entries.is_empty() {
                    continue;
                }
                entries.truncate(taken);
            }
            match envelope.message.get_msg_type() {
                // A snapshot is being installed in this turn; the leader will offer another.
                MessageType::MsgSnapshot if self.replica.has_pending_snapshot() => {}
                MessageType::MsgSnapshot if self.needs_snapshot(&envelope) => {
                    self.snapshots.receive(now_ns, from, envelope, effects);
                }
                MessageType::MsgHeartbeat => self.take_heartbeat(now_ns, from, envelope, effects),
                MessageType::MsgTimeoutNow => {
                    self.note_takeover(from, Term(envelope.message.term));
                    self.replica.step(now_ns, from, envelope);
                }
                _ => self.replica.step(now_ns, from, envelope),
            }
        }
    }

    /// Whether an offered snapshot must be fetched: its sender's term is not outdated, and it is ahead of the
    /// commit index.
    fn needs_snapshot(&self, envelope: &RaftEnvelope) -> bool {
        let message = &envelope.message;
        Term(message.term) >= self.replica.term()
            && message.get_snapshot().get_metadata().index > self.replica.commit().0
    }

    /// Proposes this turn's writes, the deferred writes that now fit, and the due leader tasks, as one batch.
    ///
    /// With a full log, leader tasks are skipped. The remaining space is reserved for terms, votes and compaction, and
    /// even an idle cluster would use it up at one entry per second.
    pub fn propose(&mut self, now_ns: u64, room: &mut LogRoom, effects: &mut Effects) {
        self.measure_memory_if_due();
        self.end_transfer(now_ns, room, effects);
        self.step_membership(now_ns, room.full.is_some(), effects);
        if !self.admission.deferred.is_empty() {
            self.admit_deferred(now_ns, room, effects);
        }
        if room.full.is_none() {
            self.queue_leader_tasks(now_ns, effects);
        }
        if self.commands.is_empty() {
            return;
        }
        self.append_digest_check();
        let term = self.replica.term();
        match self.replica.propose(&mut self.commands) {
            Ok(indexes) => {
                for (index, proposer) in indexes.zip(self.proposers.drain(..)) {
                    if let (Some(trace), Some(ticket)) = (&mut effects.trace, proposer) {
                        trace
                            .proposed
                            .push((self.shard, ticket, Index(index), term));
                    }
                    self.proposals.push(Index(index), term, proposer);
                }
            }
            Err(why) => {
                self.commands.clear();
                self.leader_tasks.refused(now_ns);
                let refusal = self.refusal(why);
                for proposer in self.proposers.drain(..).flatten() {
                    effects.fail(proposer, refusal.clone());
                }
            }
        }
        self.admission.memory.proposed(self.replica.last_index());
    }

    fn refusal(&self, why: ProposeError) -> Failure {
        match why {
            ProposeError::NotLeader | ProposeError::Transferring => not_leader(&self.replica),
            ProposeError::Backlog => busy("too many writes are proposed and not yet committed"),
        }
    }

    /// Queues the commands of due leader tasks. A new leader first applies everything that its predecessor
    /// committed.
    fn queue_leader_tasks(&mut self, now_ns: u64, effects: &mut Effects) {
        if !self.runs_leader_tasks() {
            return;
        }
        let may_reap = || {
            let may = self.replica.applied_index() >= self.reap_index
                && effects.work.grants(WorkKind::LeaderTask);
            if may {
                (effects.work).spend(WorkKind::LeaderTask, REAPED_AT_ONCE_MAX as u64 / 8);
                self.reap_index = self.replica.last_index();
            }
            may
        };
        let mut due = (self.leader_tasks).due(now_ns, self.fsm.store().tables(), may_reap);
        due.extend(self.reconcile_servers(now_ns));
        // Validate like a client's command: an undecodable command would stop every server that applies it.
        due.retain(|command| Command::decode(command).is_ok());
        self.proposers.extend(due.iter().map(|_| None));
        self.commands.extend(due);
    }

    /// See [`LeaderTasks::keep_restore`].
    pub(crate) fn keep_restore(&mut self) {
        self.leader_tasks.keep_restore();
    }

    /// Not below the serving level, where sessions would expire while their renewals are refused.
    pub(crate) fn runs_leader_tasks(&self) -> bool {
        self.replica.reads_ready()
            && !self.stopping
            && !self.is_transferring()
            && !self.awaits_gap()
            && !self.awaits_level()
    }

    /// When the next leader task is due, ns.
    pub fn next_leader_task_ns(&self) -> Option<u64> {
        let next = self.leader_tasks.next_ns();
        next.into_iter()
            .chain(self.reconciler.next_ns())
            .min()
            .filter(|_| self.runs_leader_tasks())
    }

    /// Adds a check of the state's digest to the batch, if most voters have reported the same one. A server with another
    /// digest stops when it applies the check.
    fn append_digest_check(&mut self) {
        let voters = self.replica.configuration().voters();
        let voters: ArrayVec<ServerId, { wire::limits::MEMBERS_MAX }> =
            voters.map(|member| member.raft_id).collect();
        let agreed = self.digests.agreed(&self.fsm, self.replica.id(), &voters);
        if let Some((index, digest)) = agreed {
            self.commands
                .push(Command::DigestCheck { index, digest }.encode());
            self.proposers.push(None);
        }
    }

    /// Puts new entries into the log and into messages. [`Self::advance`] must follow before any other call.
    pub fn replicate(&mut self, now_ns: u64, log: &mut Log, effects: &mut Effects) {
        self.replica.campaign_if_due(now_ns);
        self.reads
            .before_drain(now_ns, self.shard, &mut self.replica, effects);
        self.drain(now_ns, log, effects);
    }

    fn drain(&mut self, now_ns: u64, log: &mut Log, effects: &mut Effects) {
        let mut output = std::mem::take(&mut self.output);
        self.replica.drain(now_ns, log, &mut output);
        self.perform(now_ns, &mut output, log, effects);
        self.output = output;
    }

    /// Whether [`Self::advance`] has entries to apply.
    pub fn has_committed(&self) -> bool {
        !self.output.committed.is_empty()
    }

    /// Applies committed entries and answers the requests that are ready, within the turn's budget.
    ///
    /// Entries come in runs of bounded size. Unless the shard is far behind, it applies one run and asks for another
    /// turn, so that answers leave and disk completions arrive between the runs.
    pub fn advance(&mut self, now_ns: u64, log: &mut Log, effects: &mut Effects) {
        if let Some(fork) = self.replica.fork() {
            effects.fatal = Some(self.describe_fork(fork));
        }
        loop {
            let has_run = self.has_committed();
            if has_run {
                self.apply_committed(now_ns, effects);
            }
            self.advance_transfer(now_ns);
            if self.has_committed() {
                effects.again = true;
                break;
            }
            if !self.replica.has_ready() || effects.fatal.is_some() {
                break;
            }
            if has_run && self.replica.unapplied() > 0 && !self.replica.is_far_behind() {
                effects.again = true;
                break;
            }
            self.drain(now_ns, log, effects);
        }
        self.announce_peer_set(effects);
        effects.again |= self.membership_is_due(now_ns);
        self.answer_reads(now_ns, effects);
        if let Some(index) = self.digests.undecided(&self.fsm) {
            effects.notices.push(Notice::Warn(format!(
                "shard {}: the states of two servers differ at index {index}; the next write tells which is wrong \
                 if most servers agree, otherwise start the others",
                self.shard
            )));
        }
        self.fetch_entries(log, effects);
        self.release_rows(effects);
    }

    /// Frees a slice of the rows that nothing refers to any longer, if the turn's budget allows.
    fn release_rows(&mut self, effects: &mut Effects) {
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

    /// Answers the reads that are ready, and the woken and timed-out queries.
    fn answer_reads(&mut self, now_ns: u64, effects: &mut Effects) {
        let needs_sample = self.age.update(now_ns, &self.replica);
        if needs_sample || !self.follower_reads.is_idle() {
            self.answer_as_follower(now_ns, needs_sample, effects);
        }
        let read_context = ReadContext::new(
            now_ns,
            &self.replica,
            &self.fsm,
            &self.age,
            &self.history,
            &self.catalog_cache,
        );
        let reads = &mut self.reads;
        let parked = &mut self.blocking_queries;
        let has_parked = parked.is_leader_needed() && !self.replica.is_leader();
        if self.is_refusing && !reads.is_releasing() {
            reads.release_all(parked);
        } else if has_parked && !self.age.keeps_queries() && !reads.is_releasing() {
            reads.release(parked);
        }
        reads.after_apply(read_context, parked, effects);
    }

    /// Answers the reads whose read index is applied, and asks for the next indexes.
    fn answer_as_follower(&mut self, now_ns: u64, needs_sample: bool, effects: &mut Effects) {
        let replica = &self.replica;
        let follower_reads = &mut self.follower_reads;
        let Some(leader) = replica.leader().filter(|_| !replica.is_leader()) else {
            return follower_reads.refuse_all(replica, effects);
        };
        let read_context = ReadContext::new(
            now_ns,
            replica,
            &self.fsm,
            &self.age,
            &self.history,
            &self.catalog_cache,
        );
        let parked = &mut self.blocking_queries;
        let mut answer = |asked, effects: &mut Effects| {
            (self.reads.ready).take(asked, Proof::ReadIndex, read_context, parked, effects);
        };
        if let Some(asked_ns) = follower_reads.after_apply(read_context, effects, &mut answer) {
            self.age.note_current(now_ns, asked_ns);
        }
        follower_reads.ask(now_ns, leader, needs_sample, |id, mode| {
            self.age.note_request(now_ns, id.number, replica.term());
            let request = Transfer::ReadIndex(ReadIndex::Request(id, mode));
            effects.transfers.push((leader, self.shard, request));
        });
    }

    /// Acts on the role changes, messages and snapshot in `output`. Its committed entries stay for [`Self::advance`].
    fn perform(&mut self, now_ns: u64, output: &mut Output, log: &mut Log, effects: &mut Effects) {
        for role in output.roles.drain(..) {
            let leads = matches!(role, RoleChange::Elected(_));
            match leads {
                true => self.leader_tasks.elected(now_ns),
                false => self.leader_tasks.role_changed(),
            }
            self.reap_index = Index(0);
            self.reconciler.role_changed();
            self.admission.memory.role_changed();
            self.membership.role_changed(now_ns, &self.replica);
            if !leads {
                self.proposals.deposed(effects);
                self.reads.release(&self.blocking_queries);
            }
            effects.notices.push(Notice::Leader {
                shard: self.shard,
                leads,
            });
            if leads {
                self.report_election(effects);
            }
        }
        for mut outgoing in output.send.drain(..) {
            let message = &mut outgoing.envelope.message;
            match message.get_msg_type() {
                MessageType::MsgSnapshot => self.snapshots.offered(now_ns, outgoing.to),
                MessageType::MsgHeartbeat => {
                    self.reads.note_heartbeat(now_ns);
                    self.digests.ask(&self.fsm, message);
                }
                MessageType::MsgHeartbeatResponse => Digests::answer(&self.fsm, message),
                _ => {}
            }
            effects.send(self.shard, outgoing, log.durable_lsn());
        }
        if std::mem::take(&mut output.install) {
            self.install(log, effects);
        }
    }

    /// Starts the disk reads that lagging followers wait for.
    fn fetch_entries(&mut self, log: &mut Log, effects: &mut Effects) {
        for wanted in self.replica.take_wanted_entries() {
            let underway = self
                .fetching
                .iter()
                .any(|(_, other)| other.first == wanted.first);
            if underway
                || self.fetching.len() >= ENTRY_READS_IN_FLIGHT_MAX
                || buggify!(EntryReadPutOff)
            {
                // raft-rs asks again with the next heartbeat's answer.
                continue;
            }
            let bytes_max = wire::limits::APPEND_BYTES_MAX;
            match log.start_read(
                self.shard,
                wanted.first,
                wanted.last,
                bytes_max,
                &mut effects.log,
            ) {
                Ok(token) => self.fetching.push((token, wanted)),
                Err(error) => self.unreadable(&wanted, &error, effects),
            }
        }
    }

    /// Requests a snapshot, because entries that a follower needs cannot be read.
    fn unreadable(&self, wanted: &WantedEntries, error: &LogError, effects: &mut Effects) {
        self.replica.store().want_snapshot();
        effects.notices.push(unreadable(self.shard, wanted, error));
    }

    /// Handles the completion of the log read with this token. Returns whether this shard had started that read.
    pub fn entries_read(&mut self, token: u64, log: &mut Log, effects: &mut Effects) -> bool {
        let Some(at) = self.fetching.iter().position(|(mine, _)| *mine == token) else {
            return self
                .repairs
                .read(self.shard, token, &self.replica, log, effects);
        };
        let (_, wanted) = self.fetching.swap_remove(at);
        match log.finish_read(token) {
            Ok(entries) => {
                let entries = entries.into_iter().map(raft_entry).collect();
                self.replica.entries_fetched(wanted, entries);
            }
            Err(error) => self.unreadable(&wanted, &error, effects),
        }
        true
    }

    /// Answers a peer that repairs its damaged log, and asks for entries or a snapshot.
    pub fn serve_entries(
        &mut self,
        now_ns: u64,
        from: ServerId,
        fetch: &EntriesFetch,
        log: &mut Log,
        effects: &mut Effects,
    ) {
        self.membership.roster.record_contact(from);
        let store = self.replica.store();
        let snapshot = self.snapshots.newest().filter(|snapshot| {
            // Only the snapshot can satisfy the request.
            fetch.first <= snapshot.index && (fetch.image || fetch.first < store.first())
        });
        if snapshot.is_some() {
            self.snapshots.offered(now_ns, from);
        } else if fetch.image && fetch.first <= self.fsm.applied().0 {
            store.want_snapshot();
        }
        let replica = &self.replica;
        self.repairs
            .serve(self.shard, from, fetch, replica, snapshot, log, effects);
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

    /// Records that the connection to a peer has broken.
    pub fn peer_down(&mut self, server: ServerId) {
        self.replica.report_unreachable(server);
        self.membership.roster.disconnected(server);
    }

    /// Records that a peer has closed its connection, and has not answered a new one. If that peer was the leader, this
    /// server may campaign without waiting for the election timeout.
    pub fn peer_lost(&mut self, now_ns: u64, server: ServerId) {
        // A stopping server must not campaign: its election would only cause another.
        if !self.stopping {
            self.replica.report_lost(now_ns, server);
        }
        self.membership.roster.disconnected(server);
    }

    /// Fails the pending requests, because the server is stopping.
    pub fn shut_down(&mut self, effects: &mut Effects) {
        self.stopping = true;
        self.abandon_operations(&stopping(), effects);
        self.proposals.deposed(effects);
        self.reads.refuse_all(&stopping(), effects);
        self.follower_reads.refuse_all(&self.replica, effects);
        for ticket in self.blocking_queries.take_all() {
            effects.fail(ticket, stopping());
        }
        let deferred = self
            .admission
            .deferred
            .drain(..)
            .map(|(_, ticket, ..)| ticket);
        for proposer in self.proposers.drain(..).flatten().chain(deferred) {
            effects.fail(proposer, stopping());
        }
        self.commands.clear();
    }
}

/// Whether a leader may apply a command before its own disk has it. A restart must not find the data directory at an
/// earlier feature level or state than the server has acted on.
fn may_apply_unwritten(command: &[u8]) -> bool {
    !curia_fsm::command::is_cluster_step(command)
}

/// The command in an entry; empty for a change of the peer set, which the state machine skips.
fn command_in(entry: &Entry) -> &[u8] {
    match entry.get_entry_type() {
        EntryType::EntryNormal => &entry.data,
        EntryType::EntryConfChange | EntryType::EntryConfChangeV2 => &[],
    }
}

/// The index, term and command of each entry, which is the input of the state machine.
pub(crate) fn commands(entries: &[Entry]) -> Vec<(Index, Term, &[u8])> {
    let command = |entry| {
        (
            Index(Entry::get_index(entry)),
            Term(entry.term),
            command_in(entry),
        )
    };
    entries.iter().map(command).collect()
}

/// The new peer set of each change among these entries, with the entry's index.
pub(crate) fn peer_sets(entries: &[Entry]) -> Result<Vec<(Index, PeerSet)>, WireError> {
    let changes = entries.iter();
    let changes = changes.filter(|entry| entry.get_entry_type() != EntryType::EntryNormal);
    let decode = |entry: &Entry| Ok((Index(entry.index), PeerSetChange::decode(&entry.data)?.next));
    changes.map(decode).collect()
}

fn stopping() -> wire::Failure {
    Failure::new(FailureKind::ShuttingDown, "this server is shutting down")
}

fn unreadable(shard: ShardId, wanted: &WantedEntries, error: &LogError) -> Notice {
    let (first, last) = (wanted.first, wanted.last);
    Notice::Warn(format!(
        "shard {shard}: entries {first} to {last} cannot be read for a follower: {error}"
    ))
}

/// Turns between checks for rows to free; a check visits dozens of lists.
const TURNS_WITHOUT_RELEASE: u8 = 32;
/// Most rows of dropped views that one turn frees.
const RELEASE_ROWS_PER_TURN: usize = 1024;
/// The cost of freeing [`RELEASE_ROWS_PER_TURN`] rows, in units of the turn's budget.
const RELEASE_UNITS: u64 = 256;
/// Most rows of a replaced state that one turn frees. Even an idle server, with few turns, must finish within seconds.
const RELEASE_REPLACED_ROWS_PER_TURN: usize = 4096;
/// What an entry costs in the log beside its payload, bytes.
pub const ENTRY_LOG_OVERHEAD_BYTES: u64 = 32;

/// When a refused client should try again, ms.
const RETRY_AFTER_MS: u32 = 100;

pub(crate) fn busy(why: &str) -> wire::Failure {
    let mut failure = Failure::new(FailureKind::Busy, why);
    failure.retry_after_ms = RETRY_AFTER_MS;
    failure
}

/// Converts a log entry to raft-rs's type.
pub fn raft_entry(entry: curia_wal::Entry) -> Entry {
    let mut out = Entry::default();
    out.index = entry.index.0;
    out.term = entry.term.0;
    out.set_entry_type(match entry.kind {
        1 => EntryType::EntryConfChange,
        2 => EntryType::EntryConfChangeV2,
        _ => EntryType::EntryNormal,
    });
    out.data = entry.data;
    out
}
