//! Keeps the *cached results* of the catalog: the rendered rows of a query, with the log of its subject's changes.
//!
//! A cached result replaces only the rendering. The shard checks the read mode and computes the index for each request, and
//! ACLs filter the rows afterwards, so a cached result does not depend on who asks.
//!
//! A write only appends to the [logs](changes) of the subjects that it touches. A read renders the rows that have
//! changed since the result was last used ([`job`]). Consul's index of a result plays no part in this. Results draw on the
//! memory budget, which is their only limit.
//!
//! Invariant: a cached result has the same rows as one rendered from the current state. For this, every applied
//! change must reach [`CatalogCache::changed`], the end of its run [`CatalogCache::applied`], and a replaced state
//! [`CatalogCache::replaced`].

mod changed_nodes;
mod changes;
mod job;
mod reader;
mod rendering;
#[cfg(test)]
mod tests;

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    rc::{Rc, Weak},
};

use bytes::Bytes;
use changed_nodes::ChangedNodes;
use changes::{Changed, Log, Logs, Owner};
use curia_budget::{Budget, Kind, Lru};
use curia_state::{Tables, schema::Change};
use job::{Job, Rendered};
use reader::Found;
pub(crate) use reader::Reader;
use rendering::{Rendering, Slot};

use super::plan::Plan;
use crate::{
    Document, PreparedQueryRead, RecordQuery, ShardQuery, TooLong, list::Made, prepared,
    wan::WanQuery,
};

/// A cached result that nobody has read for this long is dropped, ns. The longest blocking query is shorter.
const IDLE_NS_MAX: u64 = 15 * 60 * 1_000_000_000;
/// A result that has not fitted into the budget is rendered again after this long, ns. Each attempt evicts others.
const UNFIT_NS_MAX: u64 = 60 * 1_000_000_000;
/// The memory of a cached result beside its rows, its query and its changes, bytes.
const CACHED_RESULT_BYTES: usize = 256;

/// The cached results of one shard.
#[derive(Debug)]
pub struct CatalogCache {
    results: Rc<RefCell<CachedResults>>,
    logs: RefCell<Logs>,
    stats: Cell<CacheStats>,
    first_trim_ns: Option<u64>,
    changed_nodes: RefCell<ChangedNodes>,
}

/// The cached results, by encoded query. No query is in both maps.
#[derive(Debug)]
struct CachedResults {
    complete: Lru<Bytes, CachedResult>,
    /// Owned by their readers, so that they release the state when those have all gone.
    in_progress: BTreeMap<Bytes, Weak<RefCell<Rendering>>>,
    /// The time from the first [`CatalogCache::trim`] to the last, ns.
    now_ns: u64,
}

#[derive(Debug)]
struct CachedResult {
    /// `None` if they did not fit into the budget. Readers then stream the result, until the log has passed or
    /// [`UNFIT_NS_MAX`] is over.
    rows: Option<Rendered>,
    log: Rc<Log>,
    /// The number of the log's changes that the rows include.
    seen: u64,
    used_ns: u64,
}

impl CachedResults {
    fn insert(&mut self, key: Bytes, rows: Option<Rendered>, log: Rc<Log>, seen: u64) {
        log.widen(rows.as_ref().map_or(0, |it| it.visited));
        let (used_ns, bytes) = (self.now_ns, CACHED_RESULT_BYTES + key.len());
        let cached = CachedResult {
            rows,
            log,
            seen,
            used_ns,
        };
        self.complete.insert(key, cached, bytes);
    }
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
    /// Complete results.
    pub entries: usize,
    /// The memory of all cached results, with the former versions that readers hold; bytes.
    pub bytes: usize,
}

/// Which counter of [`CacheStats`] a read belongs to.
#[derive(Clone, Copy, Debug)]
enum Outcome {
    Hit,
    Update,
    Miss,
}

impl Default for CatalogCache {
    fn default() -> Self {
        Self::new(&Budget::default())
    }
}

impl CatalogCache {
    /// An empty cache, which draws on `budget`.
    pub fn new(budget: &Budget) -> Self {
        Self {
            results: Rc::new(RefCell::new(CachedResults {
                complete: Lru::new(budget, Kind::Views),
                in_progress: BTreeMap::new(),
                now_ns: 0,
            })),
            logs: RefCell::default(),
            stats: Cell::default(),
            first_trim_ns: None,
            changed_nodes: RefCell::default(),
        }
    }

    fn budget(&self) -> Budget {
        self.results.borrow().complete.budget().clone()
    }

    /// Forgets all cached results, because the state was replaced.
    pub fn replaced(&mut self) {
        let stats = self.stats.get();
        *self = Self::new(&self.budget());
        self.stats.set(stats);
    }

    /// Notes applied changes.
    pub fn changed(&mut self, changes: &[Change]) {
        for change in changes {
            if matches!(
                change,
                Change::Nodes(_) | Change::Services(_) | Change::Checks(_)
            ) {
                self.logs.get_mut().changed(change);
                self.changed_nodes.get_mut().record(change);
            } else if curia_state::is_switch(change) {
                self.replaced();
            }
        }
    }

    /// The names of the nodes that have changed since the last call, or whose checks and services
    /// [of agents](curia_fsm::catalog::agents::concerns_agents) have. `None` if any may have.
    pub fn take_changed_nodes(&self) -> Option<BTreeSet<String>> {
        self.changed_nodes.borrow_mut().take()
    }

    /// Ends a run of changes. `tables` is the state after it.
    pub fn applied(&mut self, tables: &Tables) {
        // One change of a node adds to the log of each of its services, so this cannot wait for the next `trim`.
        if self.logs.get_mut().applied(tables) {
            self.results.borrow_mut().complete.trim();
        }
    }

    /// At intervals: drops the results that are idle, and those for which the budget no longer has room.
    pub fn trim(&mut self, now_ns: u64) {
        let results = &mut *self.results.borrow_mut();
        // Results from before the first call count as used at that call.
        let now_ns = now_ns - *self.first_trim_ns.get_or_insert(now_ns);
        results.now_ns = now_ns;
        let is_idle = |(_, cached): (&Bytes, &CachedResult)| cached.used_ns + IDLE_NS_MAX <= now_ns;
        while results.complete.oldest().is_some_and(is_idle) {
            results.complete.pop();
        }
        results.complete.trim();
        self.logs
            .get_mut()
            .sweep(results.complete.len() + results.in_progress.len());
    }

    /// The counters since the start, and the current size.
    pub fn stats(&self) -> CacheStats {
        let complete = &self.results.borrow().complete;
        CacheStats {
            entries: complete.len(),
            bytes: complete.budget().used_bytes(Kind::Views),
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
            ShardQuery::Inventory(query) => Ok(query.plan()),
            ShardQuery::Endpoints(query) => Ok(query.plan()),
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
        let mut results = self.results.borrow_mut();
        let now_ns = results.now_ns;
        if let Some(cached) = results.complete.get(key) {
            match &cached.rows {
                Some(it) if cached.seen == cached.log.count() => {
                    cached.used_ns = now_ns;
                    return Some((Found::Complete(it.rows.clone()), Outcome::Hit));
                }
                None if !cached.log.has_passed(cached.seen)
                    && now_ns < cached.used_ns + UNFIT_NS_MAX =>
                {
                    return None;
                }
                _ => {}
            }
        }
        let outdated = results.complete.remove(key);
        let in_progress = results.in_progress.get(key).and_then(Weak::upgrade);
        drop(results);
        if let Some((key, cached)) = outdated {
            let owners = cached.log.owners(cached.seen, Owner::of(plan));
            return self.start(key, plan, cached.rows.zip(owners), tables);
        }
        let joined = in_progress.and_then(|it| self.join(it, plan, tables));
        // A copy, because the key may be part of a much longer frame.
        joined.or_else(|| self.start(Bytes::copy_from_slice(key), plan, None, tables))
    }

    /// Takes the first step of a job that renders a result, or updates the rows of some owners in an old version.
    fn start(
        &self,
        key: Bytes,
        plan: &Plan,
        update: Option<(Rendered, Vec<Changed>)>,
        tables: &Tables,
    ) -> Option<(Found, Outcome)> {
        let ((old, owners), budget) = (update.unzip(), self.budget());
        let mut job = Job::new(plan, owners, tables, &budget)?;
        let result = job.step(tables, old.as_ref());
        let outcome = match (&old, &result) {
            (Some(old), Some(new)) if old.rows.is(&new.rows) => Outcome::Hit,
            (Some(_), _) => Outcome::Update,
            (None, _) => Outcome::Miss,
        };
        let log = || self.logs.borrow_mut().of(plan, tables, &budget);
        if let Some(result) = result {
            let (found, mut results) = (
                Found::Complete(result.rows.clone()),
                self.results.borrow_mut(),
            );
            // Any rendering of this query is of an earlier state.
            results.in_progress.remove(&key);
            // Anyone can ask for countless names that do not exist, and each costs only a lookup.
            if result.visited > 0 || Owner::of(plan) == Owner::Name {
                let log = log();
                let seen = log.count();
                results.insert(key, Some(result), log, seen);
            }
            return Some((found, outcome));
        }
        let (slot, log) = (Slot::default(), log());
        job.count_bytes();
        let rendering = Rc::new(RefCell::new(Rendering {
            key: key.clone(),
            old,
            jobs: [(job, tables.frozen(), Rc::clone(&slot))].into(),
            seen: log.count(),
            log,
            results: Rc::downgrade(&self.results),
            budget,
        }));
        (self.results.borrow_mut().in_progress).insert(key, Rc::downgrade(&rendering));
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
        let owners = rendering.log.owners(rendering.seen, Owner::of(plan))?;
        let (mut slot, mut outcome) = (Rc::clone(&rendering.jobs.back()?.2), Outcome::Hit);
        if !owners.is_empty() {
            let job = Job::new(plan, Some(owners), tables, &rendering.budget)?;
            (slot, outcome) = (Slot::default(), Outcome::Update);
            (rendering.jobs).push_back((job, tables.frozen(), Rc::clone(&slot)));
        }
        rendering.seen = rendering.log.count();
        drop(rendering);
        Some((Found::InProgress(shared, slot), outcome))
    }
}
