//! Answers reads according to their consistency mode.
//!
//! | mode | answered |
//! |---|---|
//! | stale | at once, from what this server has, with its [age](crate::age); before the first leader, as [`crate::Replayed`] decides |
//! | default | under a valid lease, once the commit index of its arrival is applied, which is usually at once; without a lease like `consistent` |
//! | consistent | once a quorum has echoed a stamp not older than the read, and the commit index of its arrival is applied |
//!
//! Waiting reads share heartbeat [`rounds`]: the reads that arrive during one round share the next. No read is answered
//! before an entry of the leader's own term is applied (Consul #2644).
//!
//! An idle leader's lease lapses between heartbeats. A read in the second half of the lease starts a round, so
//! that steady reads never wait for one.
//!
//! A blocking query is a read that could be answered, but whose index the caller has already seen. It is
//! parked in [`BlockingQueries`], and returns here when it is woken: on a leader under the same rules.
//!
//! A read that may be answered still waits for the budget of a turn ([`ready`]).
//!
//! A follower answers most other `default` and `consistent` reads too, with the leader's help ([`follower`]).

mod cluster_status;
mod cost;
mod evaluate;
mod follower;
mod index;
mod min_index;
mod overlap;
mod ready;
mod round_trip;
mod rounds;
mod settle;

use std::collections::{BTreeSet, VecDeque};

pub use cluster_status::status;
use cost::PARK_UNITS;
#[cfg(test)]
pub(crate) use cost::SHORT_RESULT_ROWS_MAX;
use curia_budget::ClientId;
use curia_consensus::Replica;
use curia_fault::{buggify, mutant};
use curia_fsm::{Fsm, prefix_part};
use curia_query::{CatalogCache, ShardQuery, spanning};
use curia_state::Store;
#[cfg(test)]
pub(crate) use follower::GROUP_WAIT_NS_MAX;
pub use follower::{FollowerReadStats, FollowerReads, follower_may_answer};
use index::IndexRequests;
pub use index::{FLAG_READ_INDEX, ReadIndex, ReadIndexId};
use min_index::EarlyReads;
#[cfg(test)]
pub(crate) use min_index::MIN_INDEX_TIMEOUT_NS;
#[cfg(test)]
pub(crate) use overlap::EXCHANGES_IN_FLIGHT_MAX;
#[cfg(test)]
pub(crate) use ready::LONG_READS_QUEUED_MAX;
pub(crate) use ready::ReadyReads;
use rounds::HeartbeatRounds;
use settle::has_news;
use wire::{
    Failure, FailureKind, Index, Query, QueryBody, ReadMode, ServerId, ShardId, Wait, WireError,
};

use crate::{
    age::StateAge,
    blocking::{BlockingQueries, Waiter},
    event::{Effects, Proof, Ticket},
    history::History,
    work::WorkKind,
};

/// A read that arrived.
#[derive(Debug)]
pub struct Asked {
    ticket: Ticket,
    client: ClientId,
    query: Query,
    /// The end of its wait for a change, ns.
    deadline_ns: u64,
    /// The body of a record query, decoded once.
    record: Option<Box<ShardQuery>>,
    kind: WorkKind,
    /// Whether it has waited for a change on this server.
    was_parked: bool,
}

impl Asked {
    /// A read that arrived at `now_ns`, with the result of [`decode_record`].
    #[inline(always)]
    pub fn new(
        now_ns: u64,
        ticket: Ticket,
        client: ClientId,
        query: Query,
        record: Option<Box<ShardQuery>>,
    ) -> Self {
        Self {
            kind: cost::kind_of(&query, record.as_deref(), query.waits()),
            record,
            ticket,
            client,
            deadline_ns: now_ns + u64::from(query.wait.ms) * 1_000_000,
            query,
            was_parked: false,
        }
    }

    /// Refuses it because this server does not lead.
    fn refuse(&self, replica: &Replica, effects: &mut Effects) {
        effects.release(self.ticket, not_leader(replica), self.was_parked);
    }

    /// Parks it, or gives it back if no change can wake it.
    fn park(self, blocking_queries: &mut BlockingQueries) -> Option<Self> {
        let waiter = Waiter {
            ticket: self.ticket,
            client: self.client,
            query: self.query,
            deadline_ns: self.deadline_ns,
        };
        blocking_queries.park(waiter).err().map(Self::from)
    }
}

impl From<Waiter> for Asked {
    fn from(waiter: Waiter) -> Self {
        let record = decode_record(&waiter.query).expect("it was read when the request arrived");
        Self {
            kind: cost::kind_of(&waiter.query, record.as_deref(), true),
            record,
            ticket: waiter.ticket,
            client: waiter.client,
            query: waiter.query,
            deadline_ns: waiter.deadline_ns,
            was_parked: true,
        }
    }
}

/// The body of a record query. Fails for one that this build does not know.
pub fn decode_record(query: &Query) -> Result<Option<Box<ShardQuery>>, WireError> {
    match &query.body {
        QueryBody::Record(question) => Ok(Some(Box::new(ShardQuery::decode(question)?))),
        _ => Ok(None),
    }
}

/// The state that decides whether a read may be answered, and that answers it.
#[derive(Clone, Copy)]
pub struct ReadContext<'a> {
    now_ns: u64,
    replica: &'a Replica,
    store: &'a Store,
    /// The state's applied index, as clients see it. After a snapshot is installed, the replica reports a lower index until the
    /// checkpoint is durable.
    applied: Index,
    age: &'a StateAge,
    history: &'a History,
    catalog_cache: &'a CatalogCache,
}

impl<'a> ReadContext<'a> {
    /// The state of a shard at this moment.
    pub fn new(
        now_ns: u64,
        replica: &'a Replica,
        fsm: &'a Fsm,
        age: &'a StateAge,
        history: &'a History,
        catalog_cache: &'a CatalogCache,
    ) -> Self {
        Self {
            now_ns,
            replica,
            store: fsm.store(),
            applied: Index(fsm.applied().0.0 + fsm.store().index_offset()),
            age,
            history,
            catalog_cache,
        }
    }

    /// This shard's part of the index, if the query lists a prefix that spans shards.
    #[inline]
    fn prefix_part(&self, body: &QueryBody) -> Option<Index> {
        let prefix = spanning::prefix_of(body, &self.placement_of_several()?)?;
        Some(prefix_part::index(self.store, prefix))
    }

    /// `None` with one shard, so that its reads pay for one comparison only.
    #[inline]
    fn placement_of_several(&self) -> Option<wire::Placement> {
        let peers = self.replica.peer_set();
        (peers.shards > 1).then(|| peers.placement())
    }

    /// A log index as clients see it now.
    fn client_index(&self, log_index: Index) -> Index {
        Index(log_index.0 + self.store.index_offset())
    }
}

/// A leader's evidence that it still leads.
#[derive(Clone, Copy)]
struct Confirmation {
    /// The newest stamp that a quorum has echoed, ns.
    stamp_ns: Option<u64>,
    lease_until_ns: Option<u64>,
}

impl Confirmation {
    fn of(replica: &Replica, now_ns: u64) -> Self {
        Self {
            stamp_ns: replica.quorum_stamp_ns(now_ns),
            lease_until_ns: replica.lease_until_ns(now_ns),
        }
    }

    fn is_echoed(self, arrived_ns: u64) -> bool {
        self.stamp_ns.is_some_and(|stamp| stamp >= arrived_ns)
    }

    fn lease_for(self, mode: ReadMode) -> Option<u64> {
        let by_lease = mode == ReadMode::Default || mutant!(ConsistentUnderLease);
        self.lease_until_ns.filter(|_| by_lease)
    }

    /// Whether it suffices for a read in this mode that arrived then.
    fn covers(self, mode: ReadMode, arrived_ns: u64) -> bool {
        self.is_echoed(arrived_ns) || self.lease_for(mode).is_some() || mutant!(ReadWithoutRound)
    }
}

#[derive(Debug)]
struct Waiting {
    asked: Asked,
    arrived_ns: u64,
    /// Commit index at arrival; `None` until this leader is ready for reads.
    read_index: Option<Index>,
}

/// Reads of one shard that cannot be answered yet.
#[derive(Debug, Default)]
pub struct Reads {
    /// `default` and `consistent` reads, each in order of arrival. No read is ready before an earlier one of its
    /// mode, so a turn looks only at the ends.
    waiting: [VecDeque<Waiting>; 2],
    early: EarlyReads,
    pub ready: ReadyReads,
    /// Parked queries that need a leader, and are still to be refused.
    released: VecDeque<Ticket>,
    /// Whether a query that has timed out is next. They alternate with woken ones, so that neither starves.
    prefers_late: bool,
    index_requests: IndexRequests,
    /// Reads cancelled since the last turn.
    gone: BTreeSet<Ticket>,
    rounds: HeartbeatRounds,
    /// Stamp of the last heartbeat, of a round or of a tick.
    heartbeat_ns: u64,
    /// A read has used the lease since the last [`Self::before_drain`].
    has_used_lease: bool,
}

impl Reads {
    /// Handles a read: answers it now if allowed, refuses it if its mode needs a leader and this server is
    /// not the leader, queues it until it may be answered, or parks it until its result changes.
    // It has one caller, on the path of every read.
    #[inline(always)]
    pub fn take(
        &mut self,
        asked: Asked,
        read_context: ReadContext<'_>,
        blocking_queries: &mut BlockingQueries,
        effects: &mut Effects,
    ) {
        let replica = read_context.replica;
        let fresh_enough =
            read_context.client_index(replica.applied_index()) >= asked.query.min_index;
        let is_stale = asked.query.mode == ReadMode::Stale;
        let may_answer = replica.is_leader()
            || is_stale
                && (replica.last_contact_ns() != 0 || read_context.age.replayed.answers(replica));
        let proof = match asked.query.mode {
            ReadMode::Default if mutant!(FollowerAnswersDefault) && !replica.is_leader() => {
                Proof::None
            }
            _ if !may_answer => return asked.refuse(replica, effects),
            _ if !fresh_enough => return self.early.hold(read_context.now_ns, asked),
            ReadMode::Stale => Proof::None,
            // Committed entries may already be visible elsewhere: a follower may have applied them first.
            ReadMode::Default if replica.applied_index() >= replica.commit() => {
                match replica.lease_until_ns(read_context.now_ns) {
                    Some(until_ns) if !buggify!(LeaseUnused) => {
                        self.has_used_lease = true;
                        Proof::Lease {
                            term: replica.term(),
                            until_ns,
                        }
                    }
                    _ => return self.keep(read_context.now_ns, asked),
                }
            }
            _ => return self.keep(read_context.now_ns, asked),
        };
        (self.ready).take(asked, proof, read_context, blocking_queries, effects);
    }

    /// The next turns refuse the parked queries that need a leader: the leadership has ended, or this follower is
    /// not current.
    pub fn release(&mut self, blocking_queries: &BlockingQueries) {
        self.released = blocking_queries.needing_leader().into();
    }

    /// The next turns refuse all parked queries, also the `stale` ones.
    pub fn release_all(&mut self, blocking_queries: &BlockingQueries) {
        self.released = blocking_queries.tickets(|_| true).into();
    }

    /// Whether parked queries are still to be refused.
    pub fn is_releasing(&self) -> bool {
        !self.released.is_empty()
    }

    /// Takes the parked queries that are woken, have timed out or have lost their leader, as far as the budget allows.
    fn wake_up(
        &mut self,
        read_context: ReadContext<'_>,
        blocking_queries: &mut BlockingQueries,
        effects: &mut Effects,
    ) {
        let (now_ns, history) = (read_context.now_ns, read_context.history);
        let waiting = self.unconfirmed();
        while (!self.released.is_empty() || blocking_queries.is_any_due(now_ns))
            && effects.work.grants(WorkKind::WakeUp)
        {
            effects.work.spend(WorkKind::WakeUp, PARK_UNITS);
            self.prefers_late = !self.prefers_late;
            let has_woken = blocking_queries.has_woken();
            if let Some(ticket) = self.released.pop_front() {
                if blocking_queries.take(ticket).is_some() {
                    effects.release(ticket, not_leader(read_context.replica), true);
                }
            } else if (self.prefers_late || !has_woken)
                && let Some(mut late) = blocking_queries.next_late(now_ns)
            {
                late.query.wait = Wait::default();
                match has_woken {
                    // It may be among the woken ones.
                    true => history.skip_to_wake(&mut late.query),
                    false => history.skip_to_end(&mut late.query, read_context.applied),
                }
                self.take_again(late.into(), read_context, blocking_queries, effects);
            } else if let Some(waiter) = blocking_queries.next_woken() {
                self.resume(waiter, read_context, blocking_queries, effects);
            }
        }
        // Some need a heartbeat round, which only the next turn can start.
        effects.again |= self.unconfirmed() > waiting;
    }

    /// Takes a blocking query that a change has woken. With an index from the future it may still
    /// have to wait, as in Consul.
    fn resume(
        &mut self,
        mut waiter: Waiter,
        read_context: ReadContext<'_>,
        blocking_queries: &mut BlockingQueries,
        effects: &mut Effects,
    ) {
        read_context.history.skip_to_wake(&mut waiter.query);
        let asked = Asked::from(waiter);
        if has_news(&asked, read_context) {
            self.take_again(asked, read_context, blocking_queries, effects);
        } else if let Some(asked) = ready::park_again(asked, read_context, blocking_queries) {
            self.take_again(asked, read_context, blocking_queries, effects);
        }
    }

    /// Takes a query that was parked. On a follower the proof of its first read still holds.
    fn take_again(
        &mut self,
        asked: Asked,
        read_context: ReadContext<'_>,
        blocking_queries: &mut BlockingQueries,
        effects: &mut Effects,
    ) {
        if !read_context.replica.is_leader() && follower_may_answer(&asked.query) {
            (self.ready).take(
                asked,
                Proof::ReadIndex,
                read_context,
                blocking_queries,
                effects,
            );
        } else {
            self.take(asked, read_context, blocking_queries, effects);
        }
    }

    fn keep(&mut self, arrived_ns: u64, asked: Asked) {
        let waiting = &mut self.waiting[asked.query.mode as usize];
        assert!(
            waiting
                .back()
                .is_none_or(|last| last.arrived_ns <= arrived_ns),
            "reads wait in the order of their arrival"
        );
        waiting.push_back(Waiting {
            asked,
            arrived_ns,
            read_index: None,
        });
    }

    /// Takes a follower's request for a read index.
    pub fn take_index_request(
        &mut self,
        now_ns: u64,
        from: ServerId,
        id: ReadIndexId,
        mode: ReadMode,
    ) {
        self.index_requests.take(now_ns, from, id, mode);
    }

    /// Records that this leader sends a heartbeat.
    pub fn note_heartbeat(&mut self, now_ns: u64) {
        self.heartbeat_ns = now_ns;
    }

    /// Marks these reads as cancelled.
    pub fn cancel(&mut self, tickets: &[Ticket]) {
        if self.len() > 0 {
            self.gone.extend(tickets);
        }
    }

    /// Drops all reads cancelled in a turn in one pass: a disconnecting client cancels each query separately.
    fn forget_gone(&mut self) {
        if !self.gone.is_empty() {
            let gone = std::mem::take(&mut self.gone);
            for waiting in &mut self.waiting {
                waiting.retain(|waiting| !gone.contains(&waiting.asked.ticket));
            }
            self.early.forget(&gone);
            self.ready.forget(&gone);
        }
    }

    /// Once a turn, after messages were taken: answers followers, and starts a round if one is needed.
    pub fn before_drain(
        &mut self,
        now_ns: u64,
        shard: ShardId,
        replica: &mut Replica,
        effects: &mut Effects,
    ) {
        self.forget_gone();
        self.rounds.next_ns = None;
        let has_reads = std::mem::take(&mut self.has_used_lease)
            || self.awaiting_quorum() > 0
            || !self.index_requests.is_empty();
        if !has_reads {
            return;
        }
        let confirmation = Confirmation::of(replica, now_ns);
        (self.index_requests).answer(shard, confirmation, replica, effects);
        if !replica.reads_ready() {
            return;
        }
        let ends_soon = |until_ns| replica.lease_ends_soon(now_ns, until_ns);
        let needs_lease =
            !self.index_requests.is_empty() || confirmation.lease_until_ns.is_some_and(ends_soon);
        // A follower's request arrives with its response to a heartbeat, often before that of a quorum.
        let renews_lease = needs_lease && rounds::is_over(self.heartbeat_ns, now_ns, confirmation);
        // The newest arrival that a round must confirm. Any round renews the lease.
        let mut needed_for_ns = renews_lease
            .then_some(0)
            .max(self.index_requests.newest_consistent_ns());
        for waiting in &mut self.waiting {
            let newest = waiting.iter_mut().rev();
            for new in newest.take_while(|it| it.read_index.is_none()) {
                new.read_index = Some(replica.commit());
            }
            if let Some(last) = waiting.back()
                && !confirmation.covers(last.asked.query.mode, last.arrived_ns)
            {
                needed_for_ns = needed_for_ns.max(Some(last.arrived_ns));
            }
        }
        let Some(needed_for_ns) = needed_for_ns else {
            return;
        };
        let round_trip_ns = replica.quorum_round_trip_ns();
        let rounds = &mut self.rounds;
        if rounds.begin(now_ns, needed_for_ns, confirmation, round_trip_ns) {
            replica.confirm_leadership();
        }
    }

    /// When this leader begins its next heartbeat round unless an echo arrives first, ns.
    pub fn next_round_ns(&self) -> Option<u64> {
        self.rounds.next_ns
    }

    /// Once a turn, after the apply step: answers what may be answered.
    pub fn after_apply(
        &mut self,
        read_context: ReadContext<'_>,
        blocking_queries: &mut BlockingQueries,
        effects: &mut Effects,
    ) {
        if self.unconfirmed() > 0 {
            self.confirm(read_context, blocking_queries, effects);
        }
        match blocking_queries.is_empty() {
            true => self.released.clear(),
            false => self.wake_up(read_context, blocking_queries, effects),
        }
        if self.ready.len() > 0 {
            self.ready.serve(read_context, blocking_queries, effects);
        }
    }

    /// Passes on the reads that have got their index and their proof.
    fn confirm(
        &mut self,
        read_context: ReadContext<'_>,
        blocking_queries: &mut BlockingQueries,
        effects: &mut Effects,
    ) {
        let replica = read_context.replica;
        let applied = replica.applied_index();
        while let Some(asked) = self.early.release(read_context.client_index(applied)) {
            // It may need a heartbeat round, which only the next turn can start.
            effects.again |= asked.query.mode != ReadMode::Stale;
            self.take(asked, read_context, blocking_queries, effects);
        }
        self.early.sweep(read_context, effects);
        let confirmation = Confirmation::of(replica, read_context.now_ns);
        let is_ready = |it: &mut Waiting| {
            confirmation.covers(it.asked.query.mode, it.arrived_ns)
                && it.read_index.is_some_and(|index| applied >= index)
        };
        for waiting in &mut self.waiting {
            if !replica.is_leader() {
                for deposed in waiting.drain(..) {
                    self.ready.queue(deposed.asked, None, read_context, effects);
                }
            }
            while let Some(ready) = waiting.pop_front_if(is_ready) {
                // A read confirmed by an echoed round needs no lease.
                let lease = confirmation.lease_for(ready.asked.query.mode);
                let until = lease.filter(|_| !confirmation.is_echoed(ready.arrived_ns));
                let term = replica.term();
                let proof = until.map_or(Proof::Quorum(term), |until_ns| Proof::Lease {
                    term,
                    until_ns,
                });
                (self.ready).take(ready.asked, proof, read_context, blocking_queries, effects);
            }
        }
    }

    /// Refuses all pending reads.
    pub fn refuse_all(&mut self, failure: &wire::Failure, effects: &mut Effects) {
        let waiting = self.waiting.iter_mut().flat_map(|it| it.drain(..));
        let others = self.early.take_all().chain(self.ready.take_all());
        for ticket in waiting.map(|it| it.asked.ticket).chain(others) {
            effects.fail(ticket, failure.clone());
        }
    }

    /// Number of pending reads.
    pub fn len(&self) -> usize {
        self.unconfirmed() + self.ready.len()
    }

    /// Number of reads that wait for a quorum's confirmation, or for their read index.
    pub fn awaiting_quorum(&self) -> usize {
        self.waiting[0].len() + self.waiting[1].len()
    }

    fn unconfirmed(&self) -> usize {
        self.awaiting_quorum() + self.early.len()
    }
}

/// Refusal of a server that does not lead, with the leader's address where it knows it.
pub fn not_leader(replica: &Replica) -> wire::Failure {
    let leader = replica
        .leader()
        .and_then(|id| replica.configuration().member(id));
    let mut failure = Failure::new(FailureKind::NotLeader, "this server is not the leader");
    failure.leader = leader
        .map(|member| member.address.clone())
        .unwrap_or_default();
    failure
}
