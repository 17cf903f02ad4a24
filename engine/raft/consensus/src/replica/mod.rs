//! One server's replica of one Raft group.
//!
//! A wrapper around raft-rs's `RawNode` that adds what raft-rs leaves to its user. The [`Lease`], the [`Election`]
//! and the [`PendingWrites`] each keep their own state and rules, and know neither the node nor each other. The
//! files of this module connect them to the node.

mod awaited;
mod copied;
mod fork;
mod gather;
mod invariants;
mod peers;
mod ready;
mod rollback;
pub(crate) mod sole_voter;
mod transfer;
mod unwritten;
mod vacancy;
mod window;

use bytes::Bytes;
use copied::CopyWait;
use curia_fault::{buggify, mutant};
use curia_wal::HardState;
use fork::Conflict;
pub use fork::Fork;
use gather::Gathered;
use raft::{
    Config, RawNode, StateRole,
    eraftpb::{Entry, EntryType, HardState as RaftHardState, Message, MessageType},
};
pub use unwritten::UNWRITTEN_BYTES_MAX;
use unwritten::Unwritten;
use vacancy::Claim;
use wire::{Index, Lsn, PeerSet, RaftEnvelope, ServerId, ShardId, Term, limits};

use crate::{
    Configuration, EntryStore, LEASE_TICK_NS_MAX, WantedEntries, contact::Contact,
    election::Election, lease::Lease, pending_writes::PendingWrites, promise::named_promise_ns,
};

/// Payload of the committed entries that one drain hands out, bytes; a longer entry comes alone. Their answers
/// leave together. Shorter runs would cut a batch's answers into pieces, which return as small batches.
pub const RUN_BYTES_MAX: usize = 256 * 1024;

/// Timing and limits of a replica. Ticks are fed by the caller.
#[derive(Clone, Debug)]
pub struct ReplicaConfig {
    /// This server's raft id.
    pub id: ServerId,
    /// The raft group.
    pub shard: ShardId,
    /// Length of a tick, ns.
    pub tick_ns: u64,
    /// Ticks between heartbeats.
    pub heartbeat_ticks: usize,
    /// A follower waits between once and twice this many ticks for its leader.
    pub election_ticks: usize,
    /// Seed of the election timeouts. Random at each start, so it also distinguishes this process from the
    /// server's earlier ones.
    pub seed: u64,
    /// Proposed but uncommitted payload bytes, beyond which proposals are refused.
    pub uncommitted_bytes_max: u64,
    /// Whether this server held raft state before it started: if so it may have promised a lease,
    /// and grants no vote for one election timeout.
    pub restarted: bool,
}

impl ReplicaConfig {
    /// The shortest election timeout, ns.
    pub(crate) fn election_ns(&self) -> u64 {
        self.election_ticks as u64 * self.tick_ns
    }
}

/// A message that may be sent now.
#[derive(Debug)]
pub struct Outgoing {
    /// The recipient.
    pub to: ServerId,
    /// The message with its stamps.
    pub envelope: RaftEnvelope,
    /// The batch that must be durable before the message is sent; asserted again at sending.
    pub requires: Lsn,
}

/// A change of role seen while draining.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RoleChange {
    /// This server was elected at this term.
    Elected(Term),
    /// This server lost leadership.
    Deposed,
}

/// What a drain produced.
#[derive(Debug, Default)]
pub struct Output {
    /// Messages that may be sent now.
    pub send: Vec<Outgoing>,
    /// Committed entries, in order, to be applied now.
    pub committed: Vec<Entry>,
    /// Raft accepted a snapshot: replace the state, then call [`Replica::applied`].
    pub install: bool,
    /// Role changes in order.
    pub roles: Vec<RoleChange>,
}

/// Why a proposal was rejected. It had no effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProposeError {
    /// This server is not the leader.
    NotLeader,
    /// Leadership is being handed over.
    Transferring,
    /// Too much is proposed and not yet committed.
    Backlog,
}

/// One server's replica of one Raft group: raft-rs, with the rules for durability, leases and elections that raft-rs
/// leaves to its user.
///
/// A `Replica` owns the Raft node with its recent entries ([`EntryStore`]), the peer set, the lease, and the messages
/// that wait for the disk. It owns neither the write-ahead log nor the state machine. It performs no I/O, reads no
/// clock, and draws its election timeouts from [`ReplicaConfig::seed`].
///
/// # The order of calls
///
/// 1. [`tick`](Self::tick), once for each tick that is due, before any message that has arrived meanwhile.
/// 2. The other inputs, such as [`step`](Self::step) and [`propose`](Self::propose). They change only memory.
/// 3. [`drain`](Self::drain), which appends new entries, terms and votes to the log's open batch, and fills an
///    [`Output`]. It is also due whenever another batch of the log has become durable.
/// 4. The caller sends [`Output::send`], installs a snapshot if [`Output::install`] says so, applies
///    [`Output::committed`] in order, and reports its progress with [`applied`](Self::applied).
///
/// A drain hands out entries in runs of bounded size, so steps 3 and 4 repeat while [`has_ready`](Self::has_ready).
///
/// # Between calls
///
/// - No message is handed out before the term, vote and entries that it reports as stored are durable here. A leader's
///   appends report no entry as stored, so they travel while the leader writes the same entries.
/// - Each committed entry is handed out at most once, in order, and is then durable on a quorum. A successful
///   `propose` promises no commit: another leader may replace the entries.
/// - [`term`](Self::term), [`last_index`](Self::last_index) and [`hard_state`](Self::hard_state) show memory, which
///   may be ahead of the disk.
/// - [`is_leader`](Self::is_leader) is only this server's belief. Before it answers a read as the leader, the caller
///   needs [a lease](Self::lease_until_ns) or [a quorum's confirmation](Self::quorum_stamp_ns).
pub struct Replica {
    config: ReplicaConfig,
    node: RawNode<EntryStore>,
    lease: Lease,
    election: Election,
    pending: PendingWrites,
    contact: Contact,
    configuration: Configuration,
    /// This server's address, which `configuration` shows even while `peers` has an earlier one.
    own_address: Option<String>,
    peers: PeerSet,
    /// `peers` has changed since it was last put into the log's checkpoint.
    peers_unsaved: bool,
    /// Index and term of the newest change of the peer set that was seen; it may have been truncated since.
    last_change: (u64, u64),
    voters: Vec<u64>,
    /// For each message in `node.raft.msgs`, the stamp it echoes.
    echoes: Vec<u64>,
    /// The state machine's applied index, without a snapshot whose checkpoint is not durable.
    applied: Index,
    unwritten: Unwritten,
    /// Entries in the last run that was handed out.
    run_entries: u64,
    /// Appends that leave when the batch with their entries is written.
    gathered: Gathered,
    window: window::Window,
    /// The commit index last broadcast to the followers.
    commit_broadcast: Index,
    /// Term and index of the last entry of the most complete log that a voter reports: see [`awaited`].
    awaited_log: Option<(u64, u64)>,
    /// After a start on a copy of the server's files: see [`copied`].
    copy_wait: Option<CopyWait>,
    conflict: Option<Conflict>,
    fork: Option<Fork>,
    /// On an old copy of a sole voter: the leader has yet to repeat the entries after this index. See [`sole_voter`].
    uncompared_after: Option<u64>,
    lost_index: Option<Index>,
}

impl Replica {
    /// Opens a replica on the recovered log. `applied` is the state machine's applied index.
    pub fn new(
        config: ReplicaConfig,
        configuration: Configuration,
        store: EntryStore,
        applied: Index,
        now_ns: u64,
    ) -> Self {
        let peers = configuration.initial_peer_set();
        Self::with_peer_set(config, peers, None, store, applied, now_ns)
    }

    /// [`Self::new`] with a versioned peer set, which must include every change up to `applied`. `reported` is the
    /// newest committed set that the server has heard of, which may keep a sole voter from electing itself.
    pub fn with_peer_set(
        config: ReplicaConfig,
        mut peers: PeerSet,
        reported: Option<&PeerSet>,
        mut store: EntryStore,
        applied: Index,
        now_ns: u64,
    ) -> Self {
        let mut last_change = (0, 0);
        for entry in store.unapplied(applied) {
            if let Some(change) = peers::change_in(entry, &peers) {
                last_change = (entry.index, entry.term);
                if change.previous.is_newer_than(&peers) {
                    peers = change.previous;
                }
            }
        }
        let configuration = Configuration::of(&peers);
        store.set_conf_state(configuration.conf_state());
        let raft_config = Config {
            id: config.id.0,
            election_tick: config.election_ticks,
            heartbeat_tick: config.heartbeat_ticks,
            applied: applied.0,
            max_size_per_msg: limits::APPEND_BYTES_MAX as u64,
            max_inflight_msgs: limits::APPENDS_IN_FLIGHT_MAX,
            check_quorum: !mutant!(NoCheckQuorum),
            pre_vote: !mutant!(NoPreVote),
            batch_append: true,
            // Followers learn the commit index with the next append, or once the leader is idle
            // ([`Self::broadcast_commit`]): a separate message per commit would cost each follower a wake-up, and
            // the leader another for the response.
            skip_bcast_commit: true,
            max_uncommitted_size: config.uncommitted_bytes_max,
            ..Config::default()
        };
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        let node =
            RawNode::new(&raft_config, store, &logger).expect("the raft configuration is valid");
        let voters: Vec<u64> = configuration
            .voters()
            .map(|member| member.raft_id.0)
            .collect();
        // A voter that became the only one may still be bound by the lease of the leader before it. That
        // leader had its vote.
        let owes_no_lease = peers.index.0 == 0 || node.raft.vote == config.id.0;
        let may_campaign = !peers.is_recovering() || peers.members.len() == 1;
        let newer = reported.filter(|reported| reported.is_newer_than(&peers));
        let sole = voters == [config.id.0] && owes_no_lease && may_campaign && newer.is_none();
        let mut lease = Lease::new(&config);
        if config.restarted && !sole && !mutant!(VoteInSilence) {
            lease.assume_promise(now_ns + config.election_ns());
        }
        let term = Term(node.raft.term);
        let mut election = Election::new(&config, term, lease.shortest_promise_ns());
        election.set_allowed(may_campaign);
        let mut replica = Self {
            lease,
            election,
            pending: PendingWrites::new(term, node.raft.vote),
            contact: Contact::default(),
            config,
            node,
            configuration,
            own_address: None,
            peers,
            peers_unsaved: false,
            last_change,
            voters,
            echoes: Vec::new(),
            applied,
            unwritten: Unwritten::new(applied.0),
            run_entries: 1,
            gathered: Gathered::default(),
            window: window::Window::default(),
            commit_broadcast: Index(0),
            awaited_log: None,
            copy_wait: None,
            conflict: None,
            fork: None,
            uncompared_after: None,
            lost_index: None,
        };
        if sole {
            replica.campaign();
        }
        replica.after_input(0);
        if let Some(newer) = newer {
            replica.learn(newer);
        }
        replica
    }

    fn campaign(&mut self) {
        self.node
            .campaign()
            .expect("a campaign is always a legal step");
    }

    /// To be called after every call into raft-rs: aligns echoes with the messages it made, and
    /// overwrites the election timeout it may have drawn.
    fn after_input(&mut self, echo: u64) {
        self.echoes.resize(self.node.raft.msgs.len(), echo);
        let term = self.term();
        if term != self.election.term() {
            self.election.begin_term(term);
            self.lease.forget_echoes();
        }
        let drawn = self.election.timeout_ticks();
        let ticks = buggify!(ElectionsCollide, self.config.election_ticks, drawn);
        self.node.raft.set_randomized_election_timeout(ticks);
    }

    /// Advances the replica by one tick. Due ticks are fed *before* the messages of a turn: fed after, they
    /// would count time from before a heartbeat against the promise that the heartbeat renews. `disk_stalled`
    /// means that another server should lead because of this one's disk: a leader then steps down, and a
    /// follower does not campaign.
    pub fn tick(&mut self, disk_stalled: bool) {
        self.broadcast_commit();
        self.gathered.hurry();
        self.election.note_disk(disk_stalled, self.is_sole_voter());
        let is_disk_stalled = self.election.is_disk_stalled();
        let raft = &mut self.node.raft;
        if is_disk_stalled && raft.state == StateRole::Leader {
            raft.become_follower(raft.term, raft::INVALID_ID);
        } else if is_disk_stalled {
            // It does not campaign, and would report a dead leader for ever.
            raft.election_elapsed += 1;
            if raft.election_elapsed >= 2 * self.config.election_ticks {
                raft.leader_id = raft::INVALID_ID;
            }
        } else if !self.is_leader() && !self.can_campaign() {
            // The time still counts: it ends raft-rs's refusal to vote while it knows a leader.
            self.node.raft.election_elapsed += 1;
        } else if !self.pending.has_deferred_snapshot() {
            // Until the checkpoint of a snapshot is durable raft-rs does not know that it was applied,
            // and would stop the server if it campaigned: entries before the snapshot are not there.
            let elapsed = self.node.raft.election_elapsed;
            self.node.tick();
            let has_campaigned = !self.is_leader() && self.node.raft.election_elapsed <= elapsed;
            if has_campaigned {
                self.election.draw_timeout();
            }
            // A non-voter never campaigns, and would report a dead leader for ever.
            let raft = &mut self.node.raft;
            if !raft.promotable() && raft.election_elapsed >= 2 * self.config.election_ticks {
                raft.become_follower(raft.term, raft::INVALID_ID);
            }
        }
        self.after_input(0);
    }

    /// Whether a campaign may begin. A sole voter wins within the same call, and raft-rs aborts unless its
    /// log is durable by then.
    fn can_campaign(&self) -> bool {
        let log = &self.node.raft.raft_log;
        self.election.is_allowed()
            && self.awaited_log().is_none()
            && (!self.is_sole_voter() || log.persisted == log.last_index())
    }

    fn is_sole_voter(&self) -> bool {
        self.voters == [self.config.id.0]
    }

    /// Whether this leader's commit index has advanced since it was last broadcast.
    pub fn has_commit_to_broadcast(&self) -> bool {
        self.is_leader() && self.commit() > self.commit_broadcast
    }

    /// Broadcasts the commit index if it has advanced. Call this when nothing else is being sent (Consul's
    /// `CommitTimeout`), and at each tick.
    pub fn broadcast_commit(&mut self) {
        if self.has_commit_to_broadcast() && !buggify!(CommitNotBroadcast) {
            self.commit_broadcast = self.commit();
            self.node.raft.bcast_append();
            self.after_input(0);
        }
    }

    /// Takes a message from a peer. Messages that no correct peer of this group sends are dropped
    /// here, because raft-rs aborts on them.
    pub fn step(&mut self, now_ns: u64, from: ServerId, envelope: RaftEnvelope) {
        let RaftEnvelope {
            mut message,
            sent_at,
            echo,
        } = envelope;
        let kind = message.get_msg_type();
        if message.to != self.config.id.0 || message.from != from.0 || !acceptable(kind) {
            return;
        }
        if self.awaits_voters() {
            return;
        }
        let vote = matches!(
            kind,
            MessageType::MsgRequestVote | MessageType::MsgRequestPreVote
        );
        if vote && !self.may_vote_for(now_ns, &message) {
            return;
        }
        if kind == MessageType::MsgTimeoutNow && !self.can_take_over() {
            return;
        }
        if kind == MessageType::MsgSnapshot {
            // The snapshot may be older than this server's membership, and raft-rs would refuse it.
            let metadata = message.mut_snapshot().mut_metadata();
            metadata.set_conf_state(self.configuration.conf_state());
        }
        if self.is_from_forked_follower(&message) {
            return self.expose_fork();
        }
        if !self.is_plausible(&message) || !self.fits_history(&message) {
            return;
        }
        // In the same `Ready` as the snapshot, the entries would be written before the log is reset to it.
        if kind == MessageType::MsgAppend && self.has_pending_snapshot() {
            return;
        }
        // A vote counts only for the process that requested it. After log damage, a candidate may have
        // forgotten that it campaigned in this term, and a voter that it voted (see
        // `curia_shard::repair::votes`).
        if kind == MessageType::MsgRequestVoteResponse
            && !message.reject
            && echo != self.config.seed
        {
            return;
        }
        // raft-rs would abort on a commit index beyond the log: see [`rollback`].
        let lost_index = (kind == MessageType::MsgHeartbeat
            && message.commit > self.last_index().0)
            .then(|| Index(std::mem::take(&mut message.commit)));
        let term = message.term;
        if kind == MessageType::MsgHeartbeatResponse
            && message.reject
            && term == self.node.raft.term
            && self.is_leader()
        {
            self.forget_progress(from);
        }
        let answers = matches!(
            kind,
            MessageType::MsgHeartbeatResponse | MessageType::MsgAppendResponse
        );
        let changes = self.changes_in(&message);
        // Unacknowledged, an invalid change is never committed.
        if !(changes.iter()).all(|((index, _), change)| peers::is_valid_change(*index, change)) {
            return;
        }
        let named_ns = named_promise_ns(&message);
        let claim = Claim::of(&message);
        if claim.is_some_and(|claim| self.outranks(claim)) {
            // The sender may have dropped this server's request during its promise, which has now ended.
            return self.election.hasten_campaign(now_ns);
        }
        let deferred = self.defer_until_compared(&mut message);
        let compared = deferred.or_else(|| self.compared_before_commit(&message));
        // An error means that the message is of no use to raft, not that something is wrong.
        let _ = self.node.step(message);
        // An old copy asks once: a leader that has compacted those entries cannot repeat them.
        if compared.is_some_and(|index| self.acknowledge_only(from, index)) && deferred.is_some() {
            self.uncompared_after = None;
        }
        self.note_changes(changes);
        if claim.is_some() {
            self.yield_if_granted(now_ns);
        }
        let current = term == self.node.raft.term;
        if current && self.node.raft.leader_id == from.0 {
            self.contact.note_message(now_ns, from);
            self.election.end_vacancy();
            if let Some(index) = lost_index {
                self.reject_heartbeat(index);
            }
            // The response grants a lease. raft-rs keeps that promise only while it knows the leader, and
            // forgets it on any message of a later term.
            if sent_at != 0 && !mutant!(PromiseForgotten) {
                self.lease.give_promise(now_ns, named_ns);
            }
        }
        self.after_input(if current { sent_at } else { 0 });
        let current = current || mutant!(EchoOfOlderTerm);
        if answers && current && self.is_leader() {
            self.lease.take_echo(now_ns, from, echo, kind, &self.voters);
        }
        if mutant!(CommitOfOlderTerm) && self.is_leader() {
            let (replicated, _) = self.node.raft.mut_prs().maximal_committed_index();
            self.node.raft.raft_log.commit_to(replicated);
        }
    }

    /// Whether a vote request is considered.
    fn may_vote_for(&self, now_ns: u64, request: &Message) -> bool {
        let is_member = self.peers.member(ServerId(request.from)).is_some();
        is_member && !self.awaits_better_than(request) && self.lease.allows_vote(now_ns, request)
    }

    /// Whether raft-rs may see a message: false for invalid ones that it would abort on or trust.
    fn is_plausible(&self, message: &Message) -> bool {
        let last = self.last_index().0;
        match message.get_msg_type() {
            // The leader would count acknowledged entries beyond its log as replicated.
            MessageType::MsgAppendResponse => message.reject || message.index <= last,
            MessageType::MsgAppend => {
                let mut next = message.index;
                message.log_term != 0
                    && message.entries.iter().all(|entry| {
                        next += 1;
                        entry.index == next
                    })
            }
            _ => true,
        }
    }

    /// Proposes a batch; on success it is taken, and the entries have the returned consecutive indexes.
    pub fn propose(
        &mut self,
        commands: &mut Vec<Bytes>,
    ) -> Result<std::ops::Range<u64>, ProposeError> {
        if !self.is_leader() {
            return Err(ProposeError::NotLeader);
        }
        // raft-rs's own rule, which it applies only after it has taken the commands.
        let bytes: usize = commands.iter().map(Bytes::len).sum();
        let backlog = self.node.raft.uncommitted_size();
        let fits = (bytes + backlog) as u64 <= self.config.uncommitted_bytes_max;
        if (!fits && bytes > 0 && backlog > 0) || buggify!(BacklogFull) {
            return Err(ProposeError::Backlog);
        }
        let mut message = Message::default();
        message.set_msg_type(MessageType::MsgPropose);
        message.from = self.config.id.0;
        let entries: Vec<Entry> = commands
            .drain(..)
            .map(|data| {
                let mut entry = Entry::default();
                entry.set_entry_type(EntryType::EntryNormal);
                entry.data = data;
                entry
            })
            .collect();
        message.set_entries(entries.into());
        let first = self.last_index().0 + 1;
        let result = self.node.step(message);
        self.after_input(0);
        result.map_err(|_| ProposeError::Backlog)?;
        Ok(first..self.last_index().0 + 1)
    }

    /// Sends a heartbeat to all peers now, to confirm leadership for pending reads.
    pub fn confirm_leadership(&mut self) {
        self.node.ping();
        self.after_input(0);
    }

    /// A planted fault: commits this server's own entries up to `index`.
    pub fn plant_commit(&mut self, index: Index) {
        let index = index.min(self.last_index());
        self.node.raft.raft_log.commit_to(index.0);
    }

    /// Whether a drain would find anything.
    pub fn has_ready(&self) -> bool {
        self.node.has_ready() || self.peers_unsaved || self.next_unwritten().is_some()
    }

    /// Number of committed entries that are not applied, without those that wait for this server's disk.
    pub fn unapplied(&self) -> u64 {
        let log = &self.node.raft.raft_log;
        let last = match self.next_unwritten() {
            Some(_) => log.committed,
            None => log.committed.min(log.persisted),
        };
        last.saturating_sub(self.applied.0)
    }

    /// Whether more than about [`APPLY_BYTES_MAX`](wire::limits::APPLY_BYTES_MAX) wait to be applied.
    pub fn is_far_behind(&self) -> bool {
        self.unapplied() > self.run_entries * (wire::limits::APPLY_BYTES_MAX / RUN_BYTES_MAX) as u64
    }

    /// Records that the state machine has applied up to `index`. For an installed snapshot, raft-rs is
    /// notified once the checkpoint is durable: it aborts on an applied index beyond the persisted one.
    pub fn applied(&mut self, index: Index) {
        if self.is_undurable_snapshot(index) {
            self.pending.defer_snapshot(index);
            return;
        }
        self.applied = index;
        self.settle();
    }

    /// Reports a broken connection, so that raft-rs probes `peer` instead of pipelining appends.
    pub fn report_unreachable(&mut self, peer: ServerId) {
        self.node.report_unreachable(peer.0);
        self.after_input(0);
    }

    /// Reports whether a follower installed the snapshot that it was offered.
    pub fn report_snapshot(&mut self, peer: ServerId, installed: bool) {
        let status = if installed {
            raft::SnapshotStatus::Finish
        } else {
            raft::SnapshotStatus::Failure
        };
        self.node.report_snapshot(peer.0, status);
        self.after_input(0);
    }

    /// Entries that a lagging follower needs and that are only on disk.
    pub fn take_wanted_entries(&self) -> Vec<WantedEntries> {
        self.node.store().take_wanted()
    }

    /// Passes the entries read for `wanted` to raft-rs.
    pub fn entries_fetched(&mut self, wanted: WantedEntries, entries: Vec<Entry>) {
        self.node.mut_store().put_fetched(entries);
        for context in wanted.into_contexts() {
            self.node.on_entries_fetched(context);
            self.after_input(0);
        }
    }

    /// The storage that raft-rs reads.
    pub fn store(&self) -> &EntryStore {
        self.node.store()
    }

    /// The storage that raft-rs reads, to compact it or to offer a snapshot.
    pub fn store_mut(&mut self) -> &mut EntryStore {
        self.node.mut_store()
    }

    /// The end of the lease, on the caller's clock: until then a read may be answered from the applied state.
    /// `None` when this server is not the leader, has no recent confirmation from a quorum, has begun a
    /// leadership transfer in this term, or has not yet applied an entry of its own term.
    pub fn lease_until_ns(&self, now_ns: u64) -> Option<u64> {
        if !self.reads_ready() {
            return None;
        }
        self.lease.until_ns(now_ns, self.term(), &self.voters)
    }

    /// Whether a lease that ends at `until_ns` is in its second half, where reads renew it.
    #[inline]
    pub fn lease_ends_soon(&self, now_ns: u64, until_ns: u64) -> bool {
        self.lease.ends_soon(now_ns, until_ns)
    }

    /// The mean time in which a quorum has answered this server's heartbeats, ns.
    pub fn quorum_round_trip_ns(&self) -> u64 {
        self.lease.round_trip_ns()
    }

    /// The newest send stamp that a quorum has echoed in this term.
    pub fn quorum_stamp_ns(&self, now_ns: u64) -> Option<u64> {
        if !self.is_leader() {
            return None;
        }
        self.lease.quorum_stamp_ns(now_ns, &self.voters)
    }

    /// Whether this server leads and has applied an entry of its own term.
    #[inline]
    pub fn reads_ready(&self) -> bool {
        let has_applied = matches!(self.election.term_start(), Some(it) if self.applied >= it);
        self.is_leader() && (has_applied || mutant!(ReadBeforeOwnTerm))
    }

    /// Sets the limit on entries kept from before a snapshot (`raft_trailing_logs`).
    pub fn set_trailing_entries_max(&mut self, trailing_entries_max: u64) {
        self.node
            .mut_store()
            .set_trailing_entries_max(trailing_entries_max);
    }

    /// Whether this server leads.
    pub fn is_leader(&self) -> bool {
        self.node.raft.state == StateRole::Leader
    }

    /// The leader this server knows of.
    pub fn leader(&self) -> Option<ServerId> {
        let id = self.node.raft.leader_id;
        (id != raft::INVALID_ID).then_some(ServerId(id))
    }

    /// Current term.
    pub fn term(&self) -> Term {
        Term(self.node.raft.term)
    }

    /// raft-rs's replication progress of each follower, as text for debugging.
    pub fn followers_in_words(&self) -> String {
        let progress = self.node.raft.prs().iter();
        let progress = progress.map(|(id, progress)| {
            format!(
                "{id}: {} matched {} next {} pending snapshot {}",
                progress.state, progress.matched, progress.next_idx, progress.pending_snapshot
            )
        });
        progress.collect::<Vec<_>>().join(", ")
    }

    /// Commit index.
    pub fn commit(&self) -> Index {
        Index(self.node.raft.raft_log.committed)
    }

    /// Applied index.
    pub fn applied_index(&self) -> Index {
        self.applied
    }

    /// Last index that is durable here.
    #[inline]
    pub fn persisted_index(&self) -> Index {
        Index(self.node.raft.raft_log.persisted)
    }

    /// Last index of the log, durable or not.
    pub fn last_index(&self) -> Index {
        Index(self.node.raft.raft_log.last_index())
    }

    /// The last entry of the log, durable or not.
    pub fn last_entry(&self) -> (Index, Term) {
        (self.last_index(), Term(self.node.raft.raft_log.last_term()))
    }

    /// The last entry that the newest snapshot holds; zeros where there is none.
    pub fn snapshot_entry(&self) -> (Index, Term) {
        self.node.store().snapshot_entry()
    }

    /// Term, vote and commit index as raft-rs has them; not necessarily durable.
    pub fn hard_state(&self) -> HardState {
        hard_state(&self.node.raft.hard_state())
    }

    /// Whether raft-rs accepted a snapshot that the next drain will hand out.
    pub fn has_pending_snapshot(&self) -> bool {
        self.node
            .snap()
            .is_some_and(|snapshot| !snapshot.is_empty())
    }

    /// The peer set.
    pub fn configuration(&self) -> &Configuration {
        &self.configuration
    }

    /// How often this server was elected since it started.
    pub fn elections(&self) -> u64 {
        self.election.wins()
    }

    /// The leader that this server last heard from, and when, ns; `None` for never since its start.
    pub fn last_heard(&self) -> Option<(ServerId, u64)> {
        self.contact.last()
    }

    /// As the leader: newest stamp of this clock that a server has echoed in this term, ns.
    pub fn echoed_ns(&self, server: ServerId) -> Option<u64> {
        self.lease.echoed_ns(server)
    }

    /// On the leader: how long `server` has not responded, ns; `None` if it has not in this term. Excludes
    /// the time that `raft_multiplier` adds between heartbeats, when there is nothing to respond to.
    pub fn silent_ns(&self, server: ServerId, now_ns: u64) -> Option<u64> {
        let added_ns = self.config.tick_ns.saturating_sub(LEASE_TICK_NS_MAX);
        let unasked_ns = self.config.heartbeat_ticks as u64 * added_ns;
        let echoed_ns = self.echoed_ns(server)?;
        Some(now_ns.saturating_sub(echoed_ns + unasked_ns))
    }

    /// As the leader: the last entry that a server is known to have.
    pub fn matched(&self, server: ServerId) -> Index {
        let progress = self.node.raft.prs().get(server.0);
        Index(progress.map_or(0, |progress| progress.matched))
    }

    /// When this server last heard from its leader; 0 for never.
    pub fn last_contact_ns(&self) -> u64 {
        self.contact.last_ns()
    }

    /// Length of a tick, ns.
    pub fn tick_ns(&self) -> u64 {
        self.config.tick_ns
    }

    /// This server's raft id.
    pub fn id(&self) -> ServerId {
        self.config.id
    }

    /// Payload bytes proposed and not yet committed.
    pub fn uncommitted_bytes(&self) -> usize {
        self.node.raft.uncommitted_size()
    }
}

/// Message types a peer may send. Excludes local messages and forwarded proposals and reads: `curia-server`
/// does the forwarding, because it can track the outcome of a request.
fn acceptable(kind: MessageType) -> bool {
    use MessageType::*;
    matches!(
        kind,
        MsgAppend
            | MsgAppendResponse
            | MsgRequestVote
            | MsgRequestVoteResponse
            | MsgSnapshot
            | MsgHeartbeat
            | MsgHeartbeatResponse
            | MsgRequestPreVote
            | MsgRequestPreVoteResponse
            | MsgTimeoutNow
    )
}

/// raft-rs's hard state as the log keeps it.
fn hard_state(state: &RaftHardState) -> HardState {
    HardState {
        term: Term(state.term),
        vote: state.vote,
        commit: Index(state.commit),
    }
}
