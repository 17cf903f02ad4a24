//! Returns a blocking query whose result is unchanged, where Consul's clients take that return as a signal.
//!
//! Spring Cloud Consul waits on several prefixes in turn, and reaches the one that has changed only when an empty one
//! before it returns. Gateways read all instances again when the list of service names returns. Such a query is parked
//! as usual, and also subscribes to a [`Topic`].
//!
//! A topic may change thousands of times a second, and have thousands of subscribers. So a change only moves them to a
//! queue, in one step. Within the budget of a turn, each then gets a time of its own in the next [`SPREAD_NS`]. A client
//! that asks again at once has, on average, one return in that time.
//!
//! Invariant: a subscriber is parked or woken in [`BlockingQueries`](super::BlockingQueries). It is in its topic's set,
//! in `signalled` or in `due`. `signalled` may hold the id of a removed query; it is skipped.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque, btree_set::IntoIter},
    ops::Bound::{Included, Unbounded},
};

use ahash::AHashMap;
use bytes::Bytes;
use curia_fsm::{index_gap, restore};
use curia_query::{
    RecordQuery, ShardQuery,
    catalog::{About, keeps_names},
};
use curia_state::{
    Tables,
    schema::{Change, RowChange},
};
use wire::{Index, QueryBody};

use crate::event::Ticket;

/// The time over which the subscribers of a topic return, ns.
pub const SPREAD_NS: u64 = 1_000_000_000;
/// The least time between a subscription and its return, ns.
pub const PAUSE_NS: u64 = SPREAD_NS / 2;

/// The changes for which a query returns although they leave its result as it is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Topic {
    /// Changes of the keys below a first path segment, which ends with its `/`.
    Segment(Bytes),
    /// Changes of service instances, but not of their checks or nodes.
    Services,
}

impl Topic {
    /// The topic of a query, if it has one. `record` is its decoded body.
    pub fn of(body: &QueryBody, record: Option<&ShardQuery>, tables: &Tables) -> Option<Self> {
        match (body, record) {
            (QueryBody::KvList { prefix, .. }, _) => {
                let segment = top_folder(prefix).filter(|segment| segment.len() < prefix.len())?;
                // With a row or a tombstone, the listing has an index of its own, which other keys do not raise.
                let is_empty = tables.kvs.view().max_stamp(prefix) == 0
                    && tables.tombstones.view().max_stamp(prefix) == 0;
                is_empty.then(|| Self::Segment(Bytes::copy_from_slice(segment)))
            }
            _ => Self::of_record(record?),
        }
    }

    /// The topic of a query about records, if it has one.
    pub fn of_record(record: &ShardQuery) -> Option<Self> {
        let ShardQuery::Record(RecordQuery::Catalog(query)) = record else {
            return None;
        };
        // A narrowed list depends on any field of an instance, so it wakes at once.
        let is_whole = query.narrow.filter.is_empty() && query.narrow.node_meta.is_empty();
        (is_whole && query.about == About::Services).then_some(Self::Services)
    }
}

/// The start of `key` up to the `/` after its first segment. A prefix without one may span shards.
fn top_folder(key: &[u8]) -> Option<&[u8]> {
    let start = key.iter().position(|byte| *byte != b'/')?;
    let length = key[start..].iter().position(|byte| *byte == b'/')?;
    Some(&key[..=start + length])
}

#[derive(Debug)]
struct Subscription {
    topic: Topic,
    /// The index that its client has. On a follower, it may be ahead of the state.
    seen: Index,
    /// The end of its [`PAUSE_NS`].
    earliest_ns: u64,
    /// When it returns; `None` until it is taken from `signalled`.
    due_ns: Option<u64>,
}

/// The subscribers of one shard.
#[derive(Debug, Default)]
pub(super) struct Signals {
    subscriptions: AHashMap<Ticket, Subscription>,
    segments: BTreeMap<Bytes, BTreeSet<Ticket>>,
    services: BTreeSet<Ticket>,
    /// Subscribers whose topic has changed, and that have no time yet.
    signalled: VecDeque<IntoIter<Ticket>>,
    /// The index of the last change of any key or service, while there were subscribers.
    changed_index: Index,
    due: BTreeSet<(u64, Ticket)>,
}

impl Signals {
    /// Subscribes a query that was just parked to the changes after `seen`.
    pub fn subscribe(&mut self, ticket: Ticket, topic: Topic, seen: Index, now_ns: u64) {
        self.enter(ticket, topic.clone());
        let subscription = Subscription {
            topic,
            seen,
            earliest_ns: now_ns + PAUSE_NS,
            due_ns: None,
        };
        let before = self.subscriptions.insert(ticket, subscription);
        assert!(before.is_none(), "a query subscribes once");
    }

    fn enter(&mut self, ticket: Ticket, topic: Topic) {
        let subscribers = match topic {
            Topic::Segment(segment) => self.segments.entry(segment).or_default(),
            Topic::Services => &mut self.services,
        };
        subscribers.insert(ticket);
    }

    /// Ends the subscription of a query, if it has one.
    pub fn unsubscribe(&mut self, ticket: Ticket) {
        if self.is_empty() {
            return;
        }
        let Some(subscription) = self.subscriptions.remove(&ticket) else {
            return;
        };
        if let Some(due_ns) = subscription.due_ns {
            self.due.remove(&(due_ns, ticket));
        }
        match subscription.topic {
            Topic::Segment(segment) => {
                if let Some(subscribers) = self.segments.get_mut(&segment)
                    && subscribers.remove(&ticket)
                    && subscribers.is_empty()
                {
                    self.segments.remove(&segment);
                }
            }
            Topic::Services => {
                self.services.remove(&ticket);
            }
        }
        super::give_back(&mut self.subscriptions);
    }

    /// The number of segments that have subscribers.
    pub fn segments(&self) -> usize {
        self.segments.len()
    }

    /// Whether no query is subscribed.
    pub fn is_empty(&self) -> bool {
        self.subscriptions.is_empty()
    }

    /// Signals the subscribers of the topics that `change`, at `index`, touches.
    pub fn changed(&mut self, index: Index, change: &Change) {
        if matches!(change, Change::Kvs(_) | Change::Services(_)) {
            self.changed_index = index;
        }
        match change {
            Change::Services(_) if !self.services.is_empty() => {
                let subscribers = std::mem::take(&mut self.services);
                self.signalled.push_back(subscribers.into_iter());
            }
            Change::Kvs(change) if !self.segments.is_empty() => match change {
                RowChange::Put { new: row, .. } | RowChange::Removed { old: row } => {
                    self.key_changed(row.key());
                }
                RowChange::PrefixRemoved { prefix, before } => {
                    self.key_changed(prefix);
                    let range = (Included(&prefix[..]), Unbounded);
                    let emptied: Vec<Bytes> = self
                        .segments
                        .range::<[u8], _>(range)
                        .map(|(segment, _)| segment)
                        .take_while(|segment| segment.starts_with(prefix))
                        .filter(|segment| before.count_prefix(segment) > 0)
                        .cloned()
                        .collect();
                    for segment in emptied {
                        self.key_changed(&segment);
                    }
                }
            },
            _ => {}
        }
    }

    fn key_changed(&mut self, key: &[u8]) {
        if let Some(subscribers) = top_folder(key).and_then(|segment| self.segments.remove(segment))
        {
            self.signalled.push_back(subscribers.into_iter());
        }
    }

    /// Whether [`Self::step`] has work at `now_ns`.
    pub fn has_work(&self, now_ns: u64) -> bool {
        !self.signalled.is_empty() || self.next_due(now_ns).is_some()
    }

    /// Removes and returns a subscriber whose time has come, or else gives one signalled subscriber its time.
    pub fn step(&mut self, now_ns: u64) -> Option<Ticket> {
        if let Some(ticket) = self.next_due(now_ns) {
            self.unsubscribe(ticket);
            return Some(ticket);
        }
        let Some(ticket) = self.signalled.front_mut()?.next() else {
            self.signalled.pop_front();
            return None;
        };
        let subscription = self.subscriptions.get(&ticket)?;
        if self.changed_index > subscription.seen {
            self.schedule(ticket, now_ns);
        } else {
            self.enter(ticket, subscription.topic.clone());
        }
        None
    }

    fn next_due(&self, now_ns: u64) -> Option<Ticket> {
        let &(due_ns, ticket) = self.due.first()?;
        (due_ns <= now_ns).then_some(ticket)
    }

    /// Gives a subscriber its time, unless it has one.
    pub fn schedule(&mut self, ticket: Ticket, now_ns: u64) {
        if let Some(subscription) = self.subscriptions.get_mut(&ticket)
            && subscription.due_ns.is_none()
        {
            // Fibonacci hashing spreads consecutive tickets evenly, and needs no random source.
            let fraction = ticket.0.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32;
            let due_ns = subscription.earliest_ns.max(now_ns) + ((fraction * SPREAD_NS) >> 32);
            subscription.due_ns = Some(due_ns);
            self.due.insert((due_ns, ticket));
        }
    }
}

/// What a shard has applied in the last one or two [`SPREAD_NS`].
///
/// Under steady writes, the index of a topic's query has risen again before its client asks again. Answered at once,
/// that client would never wait. This shows that its result is both recent and unchanged, so that it can.
#[derive(Debug, Default)]
pub(super) struct RecentChanges {
    period: Option<Period>,
    /// The last change of the names or tags of services.
    names_index: Index,
    /// The last change that may have emptied a prefix without leaving a tombstone below it.
    removal_index: Index,
}

#[derive(Clone, Copy, Debug)]
struct Period {
    begin_ns: u64,
    first_index: Index,
    /// The first index of the period just before, or else of this one.
    recent_index: Index,
}

impl RecentChanges {
    /// Records the changes of the entry at `index`, which is applied at `now_ns`.
    #[inline]
    pub fn record(&mut self, now_ns: u64, index: Index, changes: &[Change]) {
        if self
            .period
            .is_none_or(|period| now_ns >= period.begin_ns + SPREAD_NS)
        {
            let previous = self.current(now_ns);
            self.period = Some(Period {
                begin_ns: now_ns,
                first_index: index,
                recent_index: previous.map_or(index, |period| period.first_index),
            });
        }
        for change in changes {
            match change {
                Change::Kvs(RowChange::Put { .. }) => {}
                Change::Kvs(RowChange::PrefixRemoved { .. })
                | Change::Tombstones(RowChange::Removed { .. } | RowChange::PrefixRemoved { .. }) =>
                {
                    self.removal_index = index;
                }
                Change::Services(change) if !keeps_names(change) => self.names_index = index,
                other if restore::is_done(other) || index_gap::is_gap(other) => self.period = None,
                _ => {}
            }
        }
    }

    /// Whether a query that has `topic` now would have the result that its client got a moment ago, at `seen`.
    pub fn is_unchanged(&self, topic: &Topic, seen: Index, now_ns: u64) -> bool {
        let changed = match topic {
            Topic::Segment(_) => self.removal_index,
            Topic::Services => self.names_index,
        };
        self.current(now_ns)
            .is_some_and(|period| seen >= period.recent_index.max(changed))
    }

    fn current(&self, now_ns: u64) -> Option<Period> {
        self.period
            .filter(|period| now_ns < period.begin_ns + 2 * SPREAD_NS)
    }
}
