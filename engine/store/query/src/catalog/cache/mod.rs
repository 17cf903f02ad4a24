//! Caches the rendered rows of catalog queries, health queries and prepared queries.
//!
//! The cache replaces only the rendering. The shard checks the read mode and computes the index for each
//! request, and ACLs filter the rows afterwards, so an entry does not depend on who asks.
//!
//! A write only appends to a [log](changes); it does no work per entry. A read applies the changes since the entry
//! was last used ([`job`]). Consul's index of a result plays no part in this.
//!
//! Invariant: a result from the cache has the same rows as one rendered from the current state. For this, every
//! applied change must reach [`CatalogCache::changed`], and a replaced state [`CatalogCache::replaced`].

mod changes;
mod entries;
mod job;
mod reader;
mod rendering;
#[cfg(test)]
mod tests;

use std::{
    cell::{Cell, RefCell},
    rc::Rc,
};

use bytes::Bytes;
use changes::ChangeLog;
use curia_state::{Tables, schema::Change};
use entries::{Entries, Entry};
use job::{Job, Rendered};
use reader::Found;
pub(crate) use reader::Reader;
use rendering::{Rendering, Slot};

use super::{InventoryQuery, plan::Plan};
use crate::{
    Document, PreparedQueryRead, RecordQuery, ShardQuery, TooLong, list::Made, prepared,
    shared::Memory, wan::WanQuery,
};

/// Most changed owners for which a short list is updated; rendering it again costs less. For a longer list the
/// limit is its number of rows.
const UPDATE_OWNERS_MAX: usize = 64;
/// The cache may take this fraction of the server's memory limit.
const MEMORY_DIVISOR: u64 = 32;

/// The cached results of one shard.
#[derive(Debug, Default)]
pub struct CatalogCache {
    entries: Rc<RefCell<Entries>>,
    changes: ChangeLog,
    stats: Cell<CacheStats>,
    memory: Memory,
}

/// Counters and gauges of a [`CatalogCache`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CacheStats {
    /// Reads that shared an existing result, or a rendering in progress.
    pub hits: u64,
    /// Reads that rendered only what had changed.
    pub updates: u64,
    /// Reads that rendered the whole result.
    pub misses: u64,
    /// Cached results.
    pub entries: usize,
    /// Their memory, bytes.
    pub bytes: usize,
}

/// Which counter of [`CacheStats`] a read belongs to.
#[derive(Clone, Copy, Debug)]
enum Outcome {
    Hit,
    Update,
    Miss,
}

impl CatalogCache {
    /// Forgets all results, because the state was replaced.
    pub fn replaced(&mut self) {
        let bytes_max = self.entries.borrow().bytes_max();
        self.entries = Rc::new(Entries::new(bytes_max).into());
    }

    /// Forgets all results, and takes its size from the server's memory limit.
    pub fn size_for(&mut self, limit_bytes: u64) {
        self.entries = Rc::new(Entries::new((limit_bytes / MEMORY_DIVISOR) as usize).into());
    }

    /// Notes applied changes.
    pub fn changed(&mut self, changes: &[Change]) {
        for change in changes {
            self.changes.add(change);
            if curia_state::is_switch(change) {
                self.replaced();
            }
        }
    }

    /// [`CacheStats::bytes`], counted again from the results.
    #[inline]
    pub fn recount_bytes(&self) -> usize {
        self.entries.borrow().recount_bytes()
    }

    /// The counters since the start, and the current size.
    pub fn stats(&self) -> CacheStats {
        let entries = self.entries.borrow();
        CacheStats {
            entries: entries.len(),
            bytes: entries.bytes(),
            ..self.stats.get()
        }
    }

    /// As [`ShardQuery::begin`], with shared rows where a query has them. `encoded` is the query as it was received.
    pub fn begin(
        &self,
        encoded: &[u8],
        query: ShardQuery,
        tables: &Tables,
    ) -> Result<Document, TooLong> {
        let planned = match query {
            ShardQuery::Record(RecordQuery::Catalog(query)) => Plan::of(query, tables),
            ShardQuery::Record(RecordQuery::Queries(PreparedQueryRead::Execute(how))) => {
                prepared::execution(tables, &how)
            }
            ShardQuery::Wan(WanQuery::Execute(asked)) => {
                Ok(prepared::outcome(tables, asked.0, &asked.1))
            }
            ShardQuery::Inventory(query @ InventoryQuery::Brief) => Ok(query.plan()),
            other => return other.begin(tables),
        };
        let plan = match planned {
            Ok(plan) => plan,
            Err(text) => return Made::Whole(text).begin(tables),
        };
        let found = match plan.head.is_empty() && plan.order.near.is_empty() {
            true => self.rows(encoded, &plan, tables),
            false => self.rows(&plan.key(), &plan, tables),
        };
        let mut stats = self.stats.get();
        match found {
            Some((_, Outcome::Hit)) => stats.hits += 1,
            Some((_, Outcome::Update)) => stats.updates += 1,
            Some((_, Outcome::Miss)) | None => stats.misses += 1,
        }
        self.stats.set(stats);
        match found {
            Some((found, _)) => Ok(Reader::begin(plan, found, tables)),
            None => plan.made(tables).begin(tables),
        }
    }

    /// The rows of a plan; `None` if they are to be streamed.
    fn rows(&self, key: &[u8], plan: &Plan, tables: &Tables) -> Option<(Found, Outcome)> {
        let Some((key, entry)) = self.entries.borrow_mut().take(key) else {
            // A copy, because the key may be part of a much longer frame.
            return self.start(Bytes::copy_from_slice(key), plan, None, tables);
        };
        let owners = |seen, rows_max| self.changes.owners(plan, seen, rows_max, tables);
        let (entry, found) = match entry {
            Entry::Complete(old, seen) => match owners(seen, old.visited.max(UPDATE_OWNERS_MAX)) {
                Some(owners) if owners.is_empty() => {
                    let found = (Found::Complete(old.rows.clone()), Outcome::Hit);
                    (Entry::Complete(old, self.changes.count()), Some(found))
                }
                owners => return self.start(key, plan, owners.map(|it| (old, it)), tables),
            },
            Entry::InProgress(ref rendering) => {
                match rendering
                    .upgrade()
                    .and_then(|it| self.join(it, plan, tables))
                {
                    None => return self.start(key, plan, None, tables),
                    joined => (entry, joined),
                }
            }
            // It may have become shorter by now.
            Entry::TooLong(seen) if self.changes.has_passed(seen) => {
                return self.start(key, plan, None, tables);
            }
            Entry::TooLong(_) => (entry, None),
        };
        self.entries.borrow_mut().put(key, entry);
        found
    }

    /// Takes the first step of a job that renders a result, or updates the rows of some owners in an old version.
    fn start(
        &self,
        key: Bytes,
        plan: &Plan,
        update: Option<(Rendered, Vec<Rc<str>>)>,
        tables: &Tables,
    ) -> Option<(Found, Outcome)> {
        let (old, owners) = update.unzip();
        let mut job = Job::new(plan, owners, tables, &self.memory)?;
        let (mut entries, seen) = (self.entries.borrow_mut(), self.changes.count());
        let result = job.step(tables, old.as_ref());
        let outcome = match (&old, &result) {
            (Some(old), Some(new)) if old.rows.is(&new.rows) => Outcome::Hit,
            (Some(_), _) => Outcome::Update,
            (None, _) => {
                // Otherwise the results for names that have come and gone would fill the cache.
                entries.evict_outdated(&self.changes);
                Outcome::Miss
            }
        };
        if let Some(result) = result {
            let found = Found::Complete(result.rows.clone());
            entries.put(key, Entry::Complete(result, seen));
            return Some((found, outcome));
        }
        job.count_bytes();
        if self.memory.bytes() > entries.rows_bytes_max() {
            return None;
        }
        let slot = Slot::default();
        let rendering = Rc::new(RefCell::new(Rendering {
            key: key.clone(),
            old,
            jobs: [(job, tables.frozen(), Rc::clone(&slot))].into(),
            seen,
            entries: Rc::downgrade(&self.entries),
            memory: self.memory.clone(),
            rows_bytes_max: entries.rows_bytes_max(),
        }));
        entries.put(key, Entry::InProgress(Rc::downgrade(&rendering)));
        Some((Found::InProgress(rendering, slot), outcome))
    }

    /// Waits for the last job of a rendering, after adding one if the result may have changed since.
    fn join(
        &self,
        shared: Rc<RefCell<Rendering>>,
        plan: &Plan,
        tables: &Tables,
    ) -> Option<(Found, Outcome)> {
        let mut rendering = shared.borrow_mut();
        let owners = (self.changes).owners(plan, rendering.seen, usize::MAX, tables)?;
        let (mut slot, mut outcome) = (Rc::clone(&rendering.jobs.back()?.2), Outcome::Hit);
        if !owners.is_empty() {
            let job = Job::new(plan, Some(owners), tables, &self.memory)?;
            (slot, outcome) = (Slot::default(), Outcome::Update);
            (rendering.jobs).push_back((job, tables.frozen(), Rc::clone(&slot)));
        }
        rendering.seen = self.changes.count();
        drop(rendering);
        Some((Found::InProgress(shared, slot), outcome))
    }
}
