//! Answers reads according to their consistency mode.
//!
//! | mode | answered |
//! |---|---|
//! | stale | at once, from what this server has |
//! | default | under a valid lease, once the commit index of its arrival is applied, which is at once but while the leader's own disk is behind a quorum's; without a lease like `consistent` |
//! | consistent | once a quorum has echoed a stamp not older than the read, and the commit index of its arrival is applied |
//!
//! Waiting reads share heartbeat rounds: one round is in flight at a time, and the reads that arrive
//! meanwhile share the next. No read is answered before an entry of the leader's own term is applied
//! (Consul #2644).
//!
//! A blocking query is a read that could be answered, but whose index the caller has already seen. It is
//! parked in [`BlockingQueries`], and returns here, under the same rules, when it is woken.

use std::{
    cmp::Ordering,
    collections::{BTreeSet, VecDeque},
};

use curia_consensus::Replica;
use curia_fault::{buggify, mutant};
use curia_fsm::{
    Fsm, prefix_part, read_only,
    restore::{piecewise::replaced_index, restored_index},
};
use curia_query::{CatalogCache, RecordQuery, TooLong, spanning, wan::ShardQuery};
use curia_state::Store;
use wire::{Command, Failure, FailureKind, Index, Query, QueryBody, ReadMode, WatchFrom};

use crate::{
    blocking::{BlockingQueries, Waiter},
    event::{Effects, ReadAnswer, ReadBody, Ticket},
    history::{Changes, History},
};

/// A read that arrived; one that waits for a change has a deadline.
pub type Asked = Waiter;

impl Asked {
    /// A read that arrived at `now_ns`.
    pub fn new(now_ns: u64, ticket: Ticket, query: Query) -> Self {
        let deadline_ns = now_ns + u64::from(query.wait.ms) * 1_000_000;
        Self {
            ticket,
            query,
            deadline_ns,
        }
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
    history: &'a History,
    catalog_cache: &'a CatalogCache,
}

impl<'a> ReadContext<'a> {
    /// The state of a shard at this moment.
    pub fn new(
        now_ns: u64,
        replica: &'a Replica,
        fsm: &'a Fsm,
        history: &'a History,
        catalog_cache: &'a CatalogCache,
    ) -> Self {
        Self {
            now_ns,
            replica,
            store: fsm.store(),
            applied: Index(fsm.applied().0.0 + fsm.store().index_offset()),
            history,
            catalog_cache,
        }
    }

    /// This shard's part of the index, if the query lists a prefix that spans shards.
    #[inline]
    fn prefix_part(&self, body: &QueryBody) -> Option<Index> {
        let prefix = spanning::prefix_of(body, self.replica.peer_set().shards)?;
        Some(prefix_part::index(self.store, prefix))
    }

    /// A log index as clients see it now.
    fn client_index(&self, log_index: Index) -> Index {
        Index(log_index.0 + self.store.index_offset())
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
    waiting: VecDeque<Waiting>,
    /// Reads cancelled since the last turn.
    gone: BTreeSet<Ticket>,
    /// Stamp of the heartbeat round under way.
    round_ns: Option<u64>,
}

/// Minimum time that a read waits for its `min_index` to be applied, ns: as long as a request waits for a
/// leader. A read whose index is never reached is then refused, which frees its slot.
pub(crate) const INDEX_PATIENCE_NS: u64 = 7_000_000_000;

/// How long a round may stay unconfirmed before another is sent, ns.
const ROUND_RETRY_NS: u64 = 50_000_000;

impl Reads {
    /// Handles a read: answers it now if allowed, refuses it if its mode needs a leader and this server is
    /// not the leader, queues it until it may be answered, or parks it until its result changes.
    pub fn take(
        &mut self,
        asked: Asked,
        read_context: ReadContext<'_>,
        watches: &mut BlockingQueries,
        effects: &mut Effects,
    ) {
        let replica = read_context.replica;
        let fresh_enough =
            read_context.client_index(replica.applied_index()) >= asked.query.min_index;
        match asked.query.mode {
            ReadMode::Stale if replica.is_leader() || replica.last_contact_ns() != 0 => {
                if fresh_enough {
                    settle(asked, read_context, None, watches, effects);
                } else {
                    self.keep(read_context.now_ns, asked);
                }
            }
            ReadMode::Default if mutant!(FollowerAnswersDefault) && !replica.is_leader() => {
                settle(asked, read_context, None, watches, effects);
            }
            _ if !replica.is_leader() => effects.fail(asked.ticket, not_leader(replica)),
            // Committed entries may already be visible elsewhere: a follower with a faster disk than the
            // leader's may have applied them.
            ReadMode::Default if fresh_enough && replica.applied_index() >= replica.commit() => {
                match replica.lease_until_ns(read_context.now_ns) {
                    Some(until) if !buggify!(LeaseUnused) => {
                        settle(asked, read_context, Some(until), watches, effects)
                    }
                    _ => self.keep(read_context.now_ns, asked),
                }
            }
            _ => self.keep(read_context.now_ns, asked),
        }
    }

    /// Takes a blocking query that a change has woken. With an index from the future it may still
    /// have to wait, as in Consul.
    pub fn resume(
        &mut self,
        mut waiter: Waiter,
        read_context: ReadContext<'_>,
        watches: &mut BlockingQueries,
        effects: &mut Effects,
    ) {
        read_context.history.skip_to_wake(&mut waiter.query);
        if has_news(&waiter, read_context) {
            self.take(waiter, read_context, watches, effects);
        } else if let Err(waiter) = watches.park(waiter) {
            self.take(waiter, read_context, watches, effects);
        }
    }

    fn keep(&mut self, arrived_ns: u64, asked: Asked) {
        self.waiting.push_back(Waiting {
            asked,
            arrived_ns,
            read_index: None,
        });
    }

    /// Marks these reads as cancelled.
    pub fn cancel(&mut self, tickets: &[Ticket]) {
        if !self.waiting.is_empty() {
            self.gone.extend(tickets);
        }
    }

    /// Drops all reads cancelled in a turn in one pass: a disconnecting client cancels each query separately.
    fn forget_gone(&mut self) {
        if !self.gone.is_empty() {
            let gone = std::mem::take(&mut self.gone);
            self.waiting
                .retain(|waiting| !gone.contains(&waiting.asked.ticket));
        }
    }

    /// Once a turn, after messages were taken: starts a round if one is needed.
    pub fn before_drain(&mut self, now_ns: u64, replica: &mut Replica) {
        self.forget_gone();
        if self.waiting.is_empty() || !replica.reads_ready() {
            return;
        }
        let commit = replica.commit();
        let mut needed = false;
        for waiting in &mut self.waiting {
            if waiting.asked.query.mode != ReadMode::Stale {
                waiting.read_index.get_or_insert(commit);
                needed = true;
            }
        }
        let stamp = replica.quorum_stamp_ns(now_ns).unwrap_or(0);
        if self
            .round_ns
            .is_some_and(|round| stamp >= round || now_ns > round + ROUND_RETRY_NS)
        {
            self.round_ns = None;
        }
        let leased = replica.lease_until_ns(now_ns).is_some();
        let unconfirmed = self.waiting.iter().any(|waiting| {
            let by_lease = leased && waiting.asked.query.mode == ReadMode::Default;
            waiting.arrived_ns > stamp && !by_lease
        });
        if needed && unconfirmed && self.round_ns.is_none() {
            self.round_ns = Some(now_ns);
            replica.confirm_leadership();
        }
    }

    /// Once a turn, after the apply step: answers what may be answered.
    pub fn after_apply(
        &mut self,
        read_context: ReadContext<'_>,
        watches: &mut BlockingQueries,
        effects: &mut Effects,
    ) {
        if self.waiting.is_empty() {
            return;
        }
        let replica = read_context.replica;
        let applied = replica.applied_index();
        let stamp = replica.quorum_stamp_ns(read_context.now_ns);
        let leads = replica.is_leader();
        let lease = replica.lease_until_ns(read_context.now_ns);
        for _ in 0..self.waiting.len() {
            let waiting = self.waiting.pop_front().expect("it was counted");
            let query = &waiting.asked.query;
            let stale = query.mode == ReadMode::Stale;
            if !stale && !leads {
                effects.fail(waiting.asked.ticket, not_leader(replica));
                continue;
            }
            let by_lease = query.mode == ReadMode::Default || mutant!(ConsistentUnderLease);
            let lease = lease.filter(|_| by_lease);
            let echoed = stamp.is_some_and(|stamp| stamp >= waiting.arrived_ns);
            let confirmed = stale
                || (echoed || lease.is_some() || mutant!(ReadWithoutRound))
                    && waiting.read_index.is_some_and(|index| applied >= index);
            let behind = read_context.client_index(applied) < query.min_index;
            let patience_ns = waiting.arrived_ns.saturating_add(INDEX_PATIENCE_NS);
            if behind && read_context.now_ns > patience_ns.max(waiting.asked.deadline_ns) {
                effects.fail(waiting.asked.ticket, not_applied(query.min_index));
                continue;
            }
            if !confirmed || behind {
                self.waiting.push_back(waiting);
                continue;
            }
            // A read confirmed by an echoed round needs no lease, and no later clock check.
            let until = lease.filter(|_| !echoed);
            settle(waiting.asked, read_context, until, watches, effects);
        }
    }

    /// Refuses all pending reads.
    pub fn refuse_all(&mut self, failure: &wire::Failure, effects: &mut Effects) {
        for waiting in self.waiting.drain(..) {
            effects.fail(waiting.asked.ticket, failure.clone());
        }
    }

    /// Number of pending reads.
    pub fn len(&self) -> usize {
        self.waiting.len()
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

/// Refusal of a read whose `min_index` this server has not applied.
fn not_applied(wanted: Index) -> wire::Failure {
    let why =
        format!("this server has not applied index {wanted} yet; try again, or at the leader");
    Failure::new(FailureKind::Busy, why)
}

/// Whether a read need not wait for a change, or no longer. Always true for a watch: [`changes`] decides
/// there.
fn has_news(asked: &Asked, read_context: ReadContext<'_>) -> bool {
    !asked.query.waits()
        || asked.deadline_ns <= read_context.now_ns
        || matches!(asked.query.body, QueryBody::KvWatch { .. })
        || is_outdated(asked.query.wait.index, &asked.query.body, read_context)
        || mutant!(WokenForNothing)
}

/// Whether the result has changed since the client got the index `seen`. After a restore that may show as a lower
/// index, from which the client starts over, as Consul's documentation requires.
fn is_outdated(seen: Index, body: &QueryBody, read_context: ReadContext<'_>) -> bool {
    let tables = read_context.store.tables();
    match index_of(body, read_context).cmp(&seen) {
        Ordering::Greater => true,
        Ordering::Equal => false,
        // It is an index of the archive's cluster, and the restore did not raise the index offset.
        Ordering::Less if seen > read_context.applied => seen <= restored_index(tables),
        Ordering::Less => seen <= replaced_index(tables),
    }
}

/// The `X-Consul-Index` of a record query. A restore does not raise the index of each service and node.
fn record_index(query: &ShardQuery, store: &Store) -> Index {
    query.index(store.tables()).max(store.switch_index())
}

/// The record query in a request that was accepted.
fn asked_of(question: &[u8]) -> ShardQuery {
    ShardQuery::decode(question).expect("it was read when the request arrived")
}

/// Answers a read that may be answered, or parks it if it waits for a change.
fn settle(
    mut asked: Asked,
    read_context: ReadContext<'_>,
    lease_until_ns: Option<u64>,
    watches: &mut BlockingQueries,
    effects: &mut Effects,
) {
    if read_context.store.feature_level() < prefix_part::LEVEL
        && read_context.prefix_part(&asked.query.body).is_some()
    {
        return effects.fail(asked.ticket, spanning::below_level());
    }
    let changes = match changes(&asked.query, read_context) {
        Ok(changes) => changes,
        Err(failure) => return effects.fail(asked.ticket, failure),
    };
    // A watch without a cursor is answered even if there are no changes.
    let from_cursor = matches!(
        asked.query.body,
        QueryBody::KvWatch {
            from: WatchFrom::Cursor(_),
            ..
        }
    );
    let told_all = from_cursor && !changes.as_ref().is_some_and(Changes::is_news);
    let waits = asked.query.waits() && asked.deadline_ns > read_context.now_ns;
    if !has_news(&asked, read_context) || waits && told_all {
        match watches.park(asked) {
            Ok(()) => return,
            Err(back) => asked = back,
        }
    }
    let answer = match changes {
        Some(changes) => answer(
            read_context,
            read_context.applied,
            ReadBody::Changes(changes),
        ),
        None => match evaluate(&asked.query, read_context) {
            Ok(answer) => answer,
            Err(why) => {
                let why = Failure::new(FailureKind::TooLarge, why.to_string());
                return effects.fail(asked.ticket, why);
            }
        },
    };
    effects.read(asked.ticket, answer, lease_until_ns);
}

/// The changes for a watch; `None` if the query does not request changes.
fn changes(query: &Query, read_context: ReadContext<'_>) -> Result<Option<Changes>, wire::Failure> {
    let QueryBody::KvWatch { prefix, from } = &query.body else {
        return Ok(None);
    };
    if !read_context.history.is_on() {
        return Err(Failure::new(FailureKind::Invalid, WATCHES_ARE_OFF));
    }
    let applied = read_context.applied;
    Ok(match from {
        WatchFrom::Now => Some(read_context.history.now(applied)),
        WatchFrom::Cursor(after) => Some(read_context.history.since(prefix, *after, applied)),
        WatchFrom::Rows => None,
    })
}

/// The error message for watches on a server whose history is disabled.
const WATCHES_ARE_OFF: &str =
    "watches are switched off on this server (limits.watch_history_bytes is 0)";

/// The `X-Consul-Index` that a query would return now.
fn index_of(body: &QueryBody, read_context: ReadContext<'_>) -> Index {
    match body {
        QueryBody::KvGet { key } => read_context.store.kv_get(key).0,
        QueryBody::KvList { prefix, .. } | QueryBody::KvKeys { prefix, .. } => {
            let part = read_context.prefix_part(body);
            part.unwrap_or_else(|| read_context.store.kv_prefix_index(prefix))
        }
        QueryBody::Status => read_context.client_index(read_context.replica.commit()),
        // These queries do not block on an index.
        QueryBody::Txn(_) | QueryBody::KvWatch { .. } => read_context.applied,
        QueryBody::Record(question) => record_index(&asked_of(question), read_context.store),
    }
}

fn evaluate(query: &Query, read_context: ReadContext<'_>) -> Result<ReadAnswer, TooLong> {
    let ReadContext { replica, store, .. } = read_context;
    let (index, body) = match &query.body {
        QueryBody::KvGet { key } => {
            let (index, row) = store.kv_get(key);
            (index, ReadBody::Row(row))
        }
        QueryBody::KvList {
            prefix,
            start_after,
            limit,
        } => {
            let list = store.kv_list(prefix, start_after, *limit);
            let part = read_context.prefix_part(&query.body);
            (part.unwrap_or(list.index()), ReadBody::List(list))
        }
        QueryBody::KvKeys {
            prefix,
            separator,
            start_after,
            limit,
        } => {
            let keys = store.kv_keys(prefix, separator, start_after, *limit);
            let part = read_context.prefix_part(&query.body);
            (part.unwrap_or(keys.index()), ReadBody::Keys(keys))
        }
        QueryBody::Status => (
            read_context.client_index(replica.commit()),
            ReadBody::Status(status(replica, read_context.now_ns)),
        ),
        QueryBody::Txn(command) => {
            let outcome = match Command::decode(command) {
                Ok(Command::Txn(ops)) => read_only(store.tables(), &ops),
                _ => unreachable!("the query was checked when it was decoded"),
            };
            (read_context.applied, ReadBody::Txn(outcome))
        }
        QueryBody::Record(encoded) => {
            let (question, tables) = (asked_of(encoded), store.tables());
            let index = record_index(&question, store);
            let document = match question {
                ShardQuery::Record(RecordQuery::Catalog(question)) => {
                    read_context.catalog_cache.begin(encoded, question, tables)
                }
                ShardQuery::Record(question) => question.begin(tables),
                ShardQuery::Wan(question) => question.begin(tables),
            };
            (index, ReadBody::Document(document?))
        }
        // Watches for changes were answered earlier: this watch starts with the current rows.
        QueryBody::KvWatch { prefix, .. } => {
            let list = store.kv_list(prefix, b"", 0);
            (read_context.applied, ReadBody::List(list))
        }
    };
    Ok(answer(read_context, index, body))
}

fn answer(read_context: ReadContext<'_>, index: Index, body: ReadBody) -> ReadAnswer {
    let ReadContext {
        now_ns, replica, ..
    } = read_context;
    let last_contact_ms = if replica.is_leader() {
        0
    } else {
        now_ns.saturating_sub(replica.last_contact_ns()) / 1_000_000
    };
    ReadAnswer {
        index: Index(index.0.max(1)),
        known_leader: replica.leader().is_some(),
        last_contact_ms,
        applied: read_context.applied,
        body,
    }
}

fn peers(replica: &Replica, now_ns: u64) -> Vec<wire::PeerStatus> {
    let others = replica.configuration().members.iter();
    let others = others.filter(|member| member.raft_id != replica.id());
    let seen = others.map(|member| {
        let silent_ns = replica.silent_ns(member.raft_id, now_ns);
        wire::PeerStatus {
            raft_id: member.raft_id,
            silent_ms: silent_ns.map_or(u64::MAX, |ns| ns / 1_000_000),
            last_index: replica.matched(member.raft_id),
        }
    });
    seen.collect()
}

/// The cluster as this replica sees it.
pub fn status(replica: &Replica, now_ns: u64) -> wire::ClusterStatus {
    let leader = replica.leader();
    let mut members = replica.configuration().members.clone();
    for member in &mut members {
        member.leader = Some(member.raft_id) == leader;
    }
    wire::ClusterStatus {
        leader: leader
            .and_then(|id| replica.configuration().member(id))
            .map(|member| member.address.clone())
            .unwrap_or_default(),
        term: replica.term(),
        commit: replica.commit(),
        applied: replica.applied_index(),
        members,
        last: replica.last_entry(),
        image: replica.image_entry(),
        peers: match replica.is_leader() {
            true => peers(replica, now_ns),
            false => Vec::new(),
        },
    }
}
