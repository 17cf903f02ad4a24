//! Parks blocking queries and wakes those whose result a change affects.
//!
//! A blocking query is parked here until a change touches its own rows, its wait time ends, or it is
//! cancelled. Consul gives every node of its trees a channel and wakes all queries near a change. Here
//! the applied changes are looked up among the parked queries, so a query wakes only if a row of its own
//! result was added, removed or changed. That also holds for a query on a missing key or an empty prefix.
//! Two kinds of query also return, later, for changes near their result (the module `signals`).
//!
//! ```text
//!            change of key k ──► keys      { k }            one lookup
//!                           └──► prefixes  { k[..n] }       one for each prefix length n in use
//!  removal of all under p ─────► keys      { p… }           those that had a row
//!                           ├──► prefixes  { p… }           those that had rows
//!                           └──► prefixes  { p[..n] }       above it: they all lost rows
//! ```
//!
//! In a list of folders (`?keys&separator=/`), a key that is added to an existing folder changes nothing,
//! nor does the removal of a key that leaves others behind. Whether a folder appeared or disappeared
//! follows from the number of its keys before and after: the changes of a run are summed by folder, and
//! compared with the state once the run is applied ([`BlockingQueries::applied`]).
//!
//! Waking is cheap: the whole list of a key or prefix moves to the `woken` queue in one step, and its
//! queries are evaluated again within each turn's budget. While no query is parked, the state machine
//! does not report its changes here.
//!
//! Invariants: each query is in `waiters` and `deadlines` until it is removed, and either in the list of
//! its key or prefix or in one batch of `woken`. A batch may hold the id of a removed query; it is
//! skipped.

#[cfg(debug_assertions)]
mod recount;
mod signals;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    vec::IntoIter,
};

use ahash::AHashMap;
use bytes::Bytes;
use curia_budget::ClientId;
use curia_fault::mutant;
use curia_fsm::restore;
use curia_query::{ShardQuery, catalog::Elsewhere, subjects::touched};
use curia_state::{
    KvRow, Tables, name_end,
    schema::{Change, RowChange},
    tree::View,
};
pub(crate) use signals::Topic;
#[cfg(test)]
pub(crate) use signals::{PAUSE_NS, SPREAD_NS};
use signals::{RecentChanges, Signals};
use wire::{Index, Query, QueryBody, ReadMode, Select, Wait};

use crate::event::Ticket;

/// A blocking query and the deadline at which it is answered regardless of its index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Waiter {
    /// The pending request's id.
    pub ticket: Ticket,
    /// Who has sent it.
    pub client: ClientId,
    /// The query.
    pub query: Query,
    /// The deadline, ns of the turn's clock.
    pub deadline_ns: u64,
}

/// Which changes can change a result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Interest {
    /// Changes of one row.
    Row,
    /// Changes of rows with a prefix.
    Rows,
    /// Creation and removal of rows with a prefix, regardless of their values.
    Names,
    /// Creation and removal of folders with a prefix, and of rows at the same level.
    Folders,
    /// Changes that touch a subject of the records.
    Subject,
}

fn interest(body: &QueryBody) -> Option<(Interest, Bytes)> {
    match body {
        QueryBody::KvGet { key } => Some((Interest::Row, key.clone())),
        QueryBody::KvList { prefix, .. } => Some((Interest::Rows, prefix.clone())),
        QueryBody::KvWatch {
            prefix,
            exact: true,
            ..
        } => Some((Interest::Row, prefix.clone())),
        QueryBody::KvWatch { prefix, .. } => Some((Interest::Rows, prefix.clone())),
        QueryBody::KvKeys {
            prefix,
            separator,
            limit,
            ..
        } => Some((interest_in_names(separator, *limit), prefix.clone())),
        // As its index is that of the whole prefix, changes outside its bounds wake a range too.
        QueryBody::KvRange(range) => {
            let interest = match range.select {
                Select::Rows => Interest::Rows,
                Select::Names => interest_in_names(&range.separator, range.limit),
                Select::Count => Interest::Names,
            };
            Some((interest, range.prefix.clone()))
        }
        QueryBody::Record(question) => {
            let question = ShardQuery::decode(question).ok()?;
            Some((Interest::Subject, question.subject().into_bytes()))
        }
        QueryBody::Status | QueryBody::Txn(_) => None,
    }
}

fn interest_in_names(separator: &[u8], limit: u64) -> Interest {
    // If some keys are hidden from the caller, any new key may make its folder visible.
    if separator == FOLDER && limit == QueryBody::ALL_NAMES {
        Interest::Folders
    } else {
        Interest::Names
    }
}

/// The separator that ends a folder's name. Other separators are rare, so their queries wake whenever a name
/// is added or removed.
const FOLDER: &[u8] = b"/";

#[derive(Debug)]
struct Parked {
    client: ClientId,
    query: Query,
    deadline_ns: u64,
    /// Position in its `Place` list, until the query is woken.
    at: usize,
}

/// The queries parked on one key or prefix.
#[derive(Debug, Default)]
struct Place {
    rows: Vec<Ticket>,
    names: Vec<Ticket>,
}

/// Places by key: found by hash for a change of one row, in order for the removal of many.
#[derive(Debug, Default)]
struct Places {
    by_key: AHashMap<Bytes, Place>,
    order: BTreeSet<Bytes>,
    /// How many places have a key of this length.
    lengths: BTreeMap<usize, usize>,
}

/// The net change in a folder's key count during the run being applied.
#[derive(Debug, Default)]
struct Moved {
    by: i64,
    /// The minimum of `by` so far.
    least: i64,
}

/// The blocked queries of one shard.
#[derive(Debug, Default)]
pub struct BlockingQueries {
    waiters: AHashMap<Ticket, Parked>,
    keys: Places,
    prefixes: Places,
    /// Prefixes of the queries that list folders.
    folders: Places,
    subjects: Places,
    /// Changes of the current run that affect the results of other subjects.
    elsewhere: Elsewhere,
    /// Watched folders that gained or lost keys in the current run.
    moved: BTreeMap<Box<[u8]>, Moved>,
    deadlines: BTreeSet<(u64, Ticket)>,
    woken: VecDeque<IntoIter<Ticket>>,
    woken_total: u64,
    signals: Signals,
    recent: RecentChanges,
    /// Number of the `waiters` whose mode is not `stale`.
    exact: usize,
}

impl BlockingQueries {
    /// Number of blocked queries, including woken ones that are not yet re-evaluated.
    pub fn len(&self) -> usize {
        self.waiters.len()
    }

    /// Whether no query is blocked.
    pub fn is_empty(&self) -> bool {
        self.waiters.is_empty()
    }

    /// The blocked queries, in no particular order.
    pub fn waiting(&self) -> impl Iterator<Item = (Ticket, &Query)> {
        let waiters = self.waiters.iter();
        waiters.map(|(ticket, parked)| (*ticket, &parked.query))
    }

    /// Number of queries taken from the `woken` queue since the start.
    pub fn woken_total(&self) -> u64 {
        self.woken_total
    }

    /// Whether a woken query may still await re-evaluation.
    pub fn has_woken(&self) -> bool {
        !self.woken.is_empty()
    }

    /// Whether a query is woken or signalled, or its deadline has passed at `now_ns`.
    pub fn is_any_due(&self, now_ns: u64) -> bool {
        self.has_woken()
            || self.signals.has_work(now_ns)
            || self
                .deadlines
                .first()
                .is_some_and(|first| first.0 <= now_ns)
    }

    /// The most lookups that [`Self::changed`] makes for this change.
    pub fn lookups_for(&self, change: &Change) -> usize {
        let by_length = self.prefixes.lengths.len() + self.folders.lengths.len();
        match change {
            Change::Kvs(RowChange::PrefixRemoved { .. }) => {
                let places = [&self.keys, &self.prefixes, &self.folders];
                let places: usize = places.iter().map(|kind| kind.order.len()).sum();
                by_length + places + self.signals.segments()
            }
            Change::Kvs(_) => 1 + by_length,
            _ => 1,
        }
    }

    /// Parks a query until its result changes. A query that cannot be watched is returned as the error.
    #[allow(clippy::result_large_err, reason = "the waiter itself is given back")]
    pub fn park(&mut self, waiter: Waiter) -> Result<(), Waiter> {
        let Waiter {
            ticket,
            client,
            query,
            deadline_ns,
        } = waiter;
        // A frame may be thousands of times longer than the query that came in it.
        let query = query.detached();
        let Some((interest, key)) = interest(&query.body) else {
            return Err(Waiter {
                ticket,
                client,
                query,
                deadline_ns,
            });
        };
        let list = self.places(interest).enter(&key).list(interest);
        list.push(ticket);
        let at = list.len() - 1;
        self.deadlines.insert((deadline_ns, ticket));
        self.exact += usize::from(query.mode != ReadMode::Stale);
        let parked = Parked {
            client,
            query,
            deadline_ns,
            at,
        };
        let before = self.waiters.insert(ticket, parked);
        assert!(before.is_none(), "a ticket waits once");
        Ok(())
    }

    /// Lets a parked query also return for the changes of `topic`.
    pub(crate) fn subscribe(&mut self, ticket: Ticket, topic: Topic, now_ns: u64) {
        let seen = self.waiters[&ticket].query.wait.index;
        self.signals.subscribe(ticket, topic, seen, now_ns);
    }

    /// Lets a subscriber return as if its topic had just changed.
    pub(crate) fn signal(&mut self, ticket: Ticket, now_ns: u64) {
        self.signals.schedule(ticket, now_ns);
    }

    /// Signals the subscribers that the entry at `index` affects. Call it also while no query is parked, for
    /// [`Self::is_unchanged`].
    #[inline]
    pub(crate) fn record(&mut self, now_ns: u64, index: Index, changes: &[Change]) {
        self.recent.record(now_ns, index, changes);
        if !self.signals.is_empty() {
            for change in changes {
                self.signals.changed(index, change);
            }
        }
    }

    /// Whether a query with `topic` would have the result that its client got a moment ago, at `seen`.
    pub(crate) fn is_unchanged(&self, topic: &Topic, seen: Index, now_ns: u64) -> bool {
        self.recent.is_unchanged(topic, seen, now_ns)
    }

    /// Wakes the queries that `changes` affect. Call [`Self::applied`] after the run.
    pub fn changed(&mut self, changes: &[Change]) {
        for change in changes {
            match change {
                Change::Kvs(RowChange::Put { old: None, .. }) if mutant!(ComingWakesNobody) => {}
                Change::Kvs(RowChange::Put { old, new }) => {
                    self.row_changed(new.key(), i64::from(old.is_none()));
                }
                Change::Kvs(RowChange::Removed { .. }) if mutant!(ForgottenWatch) => {}
                Change::Kvs(RowChange::Removed { old }) => self.row_changed(old.key(), -1),
                Change::Kvs(RowChange::PrefixRemoved { prefix, before }) => {
                    self.rows_removed(prefix, before);
                }
                // Tombstones follow from key changes, and no query reads them directly.
                Change::Tombstones(_) => {}
                // As in Consul, a restore wakes all blocked queries.
                done if restore::is_done(done) => self.wake_all(),
                // Their clients may have seen writes that an outage recovery has lost.
                gap if curia_fsm::index_gap::is_gap(gap) => self.wake_all(),
                record => self.record_changed(record),
            }
        }
    }

    /// Wakes the queries whose results include other rows that the run changed, and those that list folders
    /// that appeared or disappeared. `tables` is the state after the run.
    pub fn applied(&mut self, tables: &Tables) {
        let Self {
            folders,
            subjects,
            elsewhere,
            moved,
            woken,
            ..
        } = self;
        elsewhere.touched(tables, &mut |subject| {
            subjects.wake(subject.as_bytes(), true, woken);
        });
        if moved.is_empty() {
            return;
        }
        let keys = tables.kvs.view();
        for (folder, moved) in std::mem::take(moved) {
            let before = keys.count_prefix(&folder) as i64 - moved.by;
            // The folder was never empty, so it existed throughout the run.
            if before + moved.least > 0 {
                continue;
            }
            let mut length = folders.length_from(0);
            while let Some(n) = length.filter(|n| *n < folder.len()) {
                if name_end(&folder, n, FOLDER) == Some(folder.len()) {
                    folders.wake(&folder[..n], true, woken);
                }
                length = folders.length_from(n + 1);
            }
        }
    }

    fn record_changed(&mut self, change: &Change) {
        let Self {
            subjects,
            elsewhere,
            woken,
            ..
        } = self;
        if !subjects.by_key.is_empty() {
            elsewhere.note(change);
            touched(change, &mut |subject| {
                subjects.wake(subject.as_bytes(), true, woken);
            });
        }
    }

    /// Handles a changed row; `more` is 1 if it was created, -1 if removed, 0 if updated.
    fn row_changed(&mut self, key: &[u8], more: i64) {
        let came_or_went = more != 0;
        self.keys.wake(key, came_or_went, &mut self.woken);
        if mutant!(PrefixWakesNobody) {
            return;
        }
        let mut length = self.prefixes.length_from(0);
        while let Some(n) = length.filter(|n| *n <= key.len()) {
            self.prefixes.wake(&key[..n], came_or_went, &mut self.woken);
            length = self.prefixes.length_from(n + 1);
        }
        if came_or_went {
            self.folders_changed(key, more);
        }
    }

    /// Handles the creation or removal of `key`, or of all keys under it; `more` is the change in key count.
    /// Listings that show the key itself, and not an enclosing folder, are woken immediately.
    fn folders_changed(&mut self, key: &[u8], more: i64) {
        // Consecutive prefixes may yield the same folder; count it once.
        let mut noted = 0;
        let mut length = self.folders.length_from(0);
        while let Some(n) = length.filter(|n| *n <= key.len()) {
            match name_end(key, n, FOLDER) {
                None => self.folders.wake(&key[..n], true, &mut self.woken),
                Some(end) if end > noted && self.folders.by_key.contains_key(&key[..n]) => {
                    noted = end;
                    let moved = self.moved.entry(Box::from(&key[..end])).or_default();
                    moved.by += more;
                    moved.least = moved.least.min(moved.by);
                }
                Some(_) => {}
            }
            length = self.folders.length_from(n + 1);
        }
    }

    /// `before` had rows under `prefix`, or nothing would have been removed.
    fn rows_removed(&mut self, prefix: &[u8], before: &View<KvRow>) {
        for key in self.keys.under(prefix, |key| before.get(key).is_some()) {
            self.keys.wake(&key, true, &mut self.woken);
        }
        let had_rows = |key: &[u8]| !before.prefix(key).take(1).is_empty();
        for key in self.prefixes.under(prefix, had_rows) {
            self.prefixes.wake(&key, true, &mut self.woken);
        }
        let mut length = self.prefixes.length_from(0);
        while let Some(n) = length.filter(|n| *n < prefix.len()) {
            self.prefixes.wake(&prefix[..n], true, &mut self.woken);
            length = self.prefixes.length_from(n + 1);
        }
        if self.folders.by_key.is_empty() {
            return;
        }
        for key in self.folders.under(prefix, had_rows) {
            self.folders.wake(&key, true, &mut self.woken);
        }
        self.folders_changed(prefix, -(before.count_prefix(prefix) as i64));
    }

    /// Removes and returns the next query that a change has woken.
    pub fn next_woken(&mut self) -> Option<Waiter> {
        while let Some(batch) = self.woken.front_mut() {
            let Some(ticket) = batch.next() else {
                self.woken.pop_front();
                continue;
            };
            if let Some(parked) = self.forget(ticket) {
                self.woken_total += 1;
                // Batches take turns, so that the watcher of one key does not wait for a crowd on another.
                self.woken.rotate_left(1);
                return Some(parked.waiter(ticket));
            }
        }
        None
    }

    /// Removes and returns the next query whose deadline has passed at `now_ns`. Each call also does one step of the
    /// work on signalled queries, which may wake one.
    pub fn next_late(&mut self, now_ns: u64) -> Option<Waiter> {
        if let Some(ticket) = self.signals.step(now_ns)
            && self.unlist(ticket)
        {
            self.woken.push_back(vec![ticket].into_iter());
        }
        let &(deadline_ns, ticket) = self.deadlines.first()?;
        if deadline_ns > now_ns {
            return None;
        }
        self.take(ticket)
    }

    /// Removes a blocked query, whether it is parked or woken.
    pub fn take(&mut self, ticket: Ticket) -> Option<Waiter> {
        self.unlist(ticket);
        Some(self.forget(ticket)?.waiter(ticket))
    }

    /// Removes a query from the list of its key or prefix. Returns false if it is woken or unknown.
    fn unlist(&mut self, ticket: Ticket) -> bool {
        let Some(parked) = self.waiters.get(&ticket) else {
            return false;
        };
        let at = parked.at;
        let (interest, key) = interest(&parked.query.body).expect("it was parked");
        let places = self.places(interest);
        let Some(place) = places.by_key.get_mut(&key[..]) else {
            return false;
        };
        let list = place.list(interest);
        // The query may have been woken, and another may hold its position by now.
        if list.get(at) != Some(&ticket) {
            return false;
        }
        list.swap_remove(at);
        let moved = list.get(at).copied();
        if place.is_empty() {
            places.leave(&key);
        }
        if let Some(moved) = moved {
            self.waiters.get_mut(&moved).expect("it is in its place").at = at;
        }
        true
    }

    /// Whether [`Self::needing_leader`] has any.
    pub fn is_leader_needed(&self) -> bool {
        self.exact > 0
    }

    /// The queries that need a leader (all but `stale`), in arrival order.
    pub fn needing_leader(&self) -> Vec<Ticket> {
        self.tickets(|query| query.mode != ReadMode::Stale)
    }

    /// Removes all queries, in arrival order.
    pub fn take_all(&mut self) -> Vec<Ticket> {
        let tickets = self.tickets(|_| true);
        for ticket in &tickets {
            self.take(*ticket);
        }
        tickets
    }

    /// The `wanted` queries, in arrival order.
    pub(crate) fn tickets(&self, wanted: impl Fn(&Query) -> bool) -> Vec<Ticket> {
        let mut tickets: Vec<Ticket> = self
            .waiters
            .iter()
            .filter(|(_, parked)| wanted(&parked.query))
            .map(|(ticket, _)| *ticket)
            .collect();
        tickets.sort_unstable();
        tickets
    }

    /// Wakes all queries, to be answered regardless of their index: the state was replaced or restored.
    pub fn wake_all(&mut self) {
        let mut tickets: Vec<Ticket> = self.waiters.keys().copied().collect();
        tickets.sort_unstable();
        for parked in self.waiters.values_mut() {
            parked.query.wait = Wait::default();
        }
        self.keys = Places::default();
        self.prefixes = Places::default();
        self.folders = Places::default();
        self.subjects = Places::default();
        self.recent = RecentChanges::default();
        self.woken.clear();
        self.woken.push_back(tickets.into_iter());
    }

    /// Removes a blocked query from everything but the list of its key or prefix.
    fn forget(&mut self, ticket: Ticket) -> Option<Parked> {
        let parked = self.waiters.remove(&ticket)?;
        self.deadlines.remove(&(parked.deadline_ns, ticket));
        self.signals.unsubscribe(ticket);
        self.exact -= usize::from(parked.query.mode != ReadMode::Stale);
        give_back(&mut self.waiters);
        Some(parked)
    }

    fn places(&mut self, interest: Interest) -> &mut Places {
        match interest {
            Interest::Row => &mut self.keys,
            Interest::Rows | Interest::Names => &mut self.prefixes,
            Interest::Folders => &mut self.folders,
            Interest::Subject => &mut self.subjects,
        }
    }
}

/// Frees the memory of a large table that has become empty.
pub(crate) fn give_back<K, V>(table: &mut AHashMap<K, V>) {
    if table.is_empty() && table.capacity() > EMPTY_TABLE_KEPT_MAX {
        *table = AHashMap::new();
    }
}

/// An empty table with a greater capacity is freed.
const EMPTY_TABLE_KEPT_MAX: usize = 1024;

impl Parked {
    fn waiter(self, ticket: Ticket) -> Waiter {
        Waiter {
            ticket,
            client: self.client,
            query: self.query,
            deadline_ns: self.deadline_ns,
        }
    }
}

impl Places {
    /// The place of `key`, created if missing.
    fn enter(&mut self, key: &Bytes) -> &mut Place {
        if !self.by_key.contains_key(key) {
            self.order.insert(key.clone());
            *self.lengths.entry(key.len()).or_default() += 1;
        }
        self.by_key.entry(key.clone()).or_default()
    }

    /// Removes the place of `key`, which is empty.
    fn leave(&mut self, key: &[u8]) {
        self.by_key.remove(key);
        give_back(&mut self.by_key);
        self.order.remove(key);
        let count = self.lengths.get_mut(&key.len()).expect("it was counted");
        *count -= 1;
        if *count == 0 {
            self.lengths.remove(&key.len());
        }
    }

    /// The least length in use that is not less than `least`.
    fn length_from(&self, least: usize) -> Option<usize> {
        self.lengths
            .range(least..)
            .next()
            .map(|(length, _)| *length)
    }

    /// Moves the queries parked on `key` to `woken`.
    fn wake(&mut self, key: &[u8], came_or_went: bool, woken: &mut VecDeque<IntoIter<Ticket>>) {
        let Some(place) = self.by_key.get_mut(key) else {
            return;
        };
        let names = match came_or_went {
            true => std::mem::take(&mut place.names),
            false => Vec::new(),
        };
        let batches = [std::mem::take(&mut place.rows), names];
        woken.extend(
            batches
                .into_iter()
                .filter(|batch| !batch.is_empty())
                .map(Vec::into_iter),
        );
        if place.is_empty() {
            self.leave(key);
        }
    }

    /// Keys of the places under `prefix` for which `had` is true, in order.
    fn under(&self, prefix: &[u8], had: impl Fn(&[u8]) -> bool) -> Vec<Bytes> {
        use std::ops::Bound::{Included, Unbounded};
        self.order
            .range::<[u8], _>((Included(prefix), Unbounded))
            .take_while(|key| key.starts_with(prefix))
            .filter(|key| had(key))
            .cloned()
            .collect()
    }
}

impl Place {
    fn list(&mut self, interest: Interest) -> &mut Vec<Ticket> {
        match interest {
            Interest::Row | Interest::Rows | Interest::Folders | Interest::Subject => {
                &mut self.rows
            }
            Interest::Names => &mut self.names,
        }
    }

    fn is_empty(&self) -> bool {
        self.rows.is_empty() && self.names.is_empty()
    }
}

#[cfg(test)]
mod tests;
