//! Caches the rendered results of catalog and health queries.
//!
//! The cache replaces only the rendering. The shard checks the read mode and computes the index for each
//! request, and ACLs filter the result afterwards, so an entry does not depend on who asks.
//!
//! A write only appends its node to a [log](changes); it does no work per entry. A read applies the changes since
//! the entry was last used ([`rendered`]). Consul's index of a result plays no part in this.
//!
//! Invariant: a result from the cache has the same bytes as one rendered from the current state. For this, every
//! applied change must reach [`CatalogCache::changed`], and a replaced state [`CatalogCache::replaced`].

mod changes;
mod entries;
mod names;
mod rendered;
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
use names::Names;
use rendered::{Rendered, recording};
use rendering::{Progress, Reader, Rendering};
use wire::limits::REPLY_BYTES_MAX;

use super::{About, CatalogQuery};
use crate::{Document, TooLong, list::Made};

/// Most long lists that are rendered for the cache at once. Each has a buffer of up to [`entries::RESULT_BYTES_MAX`].
const RENDERINGS_MAX: usize = 8;

/// The cached results of one shard.
#[derive(Debug)]
pub struct CatalogCache {
    entries: Rc<RefCell<Entries>>,
    changes: ChangeLog,
    /// Whether a restore has replaced the state in the current run.
    is_replaced: bool,
    names: RefCell<Names>,
    stats: Cell<CacheStats>,
    /// Each rendering in progress holds a clone.
    permits: Rc<()>,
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
    /// An empty cache for this state. Visits each service instance once.
    pub fn new(tables: &Tables) -> Self {
        Self {
            entries: Rc::default(),
            changes: ChangeLog::default(),
            is_replaced: false,
            names: RefCell::new(Names::new(tables)),
            stats: Cell::default(),
            permits: Rc::default(),
        }
    }

    /// Forgets all results, because `tables` has replaced the state.
    pub fn replaced(&mut self, tables: &Tables) {
        let stats = self.stats.clone();
        *self = Self {
            stats,
            ..Self::new(tables)
        };
    }

    /// Notes applied changes.
    pub fn changed(&mut self, changes: &[Change]) {
        for change in changes {
            self.changes.add(change);
            match change {
                Change::Services(change) if !self.is_replaced => {
                    self.names.get_mut().changed(change);
                }
                change if curia_state::is_switch(change) => self.is_replaced = true,
                _ => {}
            }
        }
    }

    /// Ends a run of [`Self::changed`]; `tables` is the state after it.
    #[inline]
    pub fn applied(&mut self, tables: &Tables) {
        if self.is_replaced {
            self.replaced(tables);
        }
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

    /// As [`RecordQuery::begin`](crate::RecordQuery::begin). `encoded` is the query as it was received.
    pub fn begin(
        &self,
        encoded: &[u8],
        question: CatalogQuery,
        tables: &Tables,
    ) -> Result<Document, TooLong> {
        let cached = self.names(&question);
        let cached = cached.or_else(|| self.cached(encoded, &question, tables));
        let mut stats = self.stats.get();
        match cached {
            Some((_, Outcome::Hit)) => stats.hits += 1,
            Some((_, Outcome::Update)) => stats.updates += 1,
            Some((_, Outcome::Miss)) | None => stats.misses += 1,
        }
        self.stats.set(stats);
        match cached {
            Some((document, _)) => Ok(document),
            // A copy, because `encoded` may be part of a much longer frame.
            None => self.render(Bytes::copy_from_slice(encoded), question, tables),
        }
    }

    /// The result of a query for the names of all services.
    fn names(&self, question: &CatalogQuery) -> Option<(Document, Outcome)> {
        let CatalogQuery { about, narrow } = question;
        if *about != About::Services || !narrow.filter.is_empty() || !narrow.node_meta.is_empty() {
            return None;
        }
        let mut names = self.names.borrow_mut();
        let outcome = match names.is_rendered() {
            true => Outcome::Hit,
            false => Outcome::Update,
        };
        Some((Reader::document(names.text()?), outcome))
    }

    /// The result from an entry. An entry that cannot give it is dropped.
    fn cached(
        &self,
        encoded: &[u8],
        question: &CatalogQuery,
        tables: &Tables,
    ) -> Option<(Document, Outcome)> {
        let mut entries = self.entries.borrow_mut();
        let (key, mut entry) = entries.take(encoded)?;
        let found = match &mut entry {
            Entry::Complete(result) => {
                let outcome = result.update(question, tables, &self.changes)?;
                (Reader::document(result.text.clone()), outcome)
            }
            Entry::InProgress(rendering) => {
                let rendering = rendering.upgrade()?;
                if rendering.borrow().seen != self.changes.count() {
                    return None;
                }
                (Reader::join(rendering), Outcome::Hit)
            }
            // It may have become shorter by the time that the log has forgotten its state.
            Entry::TooLong(seen) if self.changes.since(*seen).is_none() => return None,
            Entry::TooLong(_) => {
                let document = question.clone().made(tables).begin(tables).ok()?;
                (document, Outcome::Miss)
            }
        };
        entries.put(key, entry);
        Some(found)
    }

    /// Renders the first slice of a result, and makes an entry for it.
    fn render(
        &self,
        key: Bytes,
        question: CatalogQuery,
        tables: &Tables,
    ) -> Result<Document, TooLong> {
        let has_room = Rc::strong_count(&self.permits) <= RENDERINGS_MAX;
        let Some(narrowed) = recording(&question, question.narrow.clone()).filter(|_| has_room)
        else {
            return question.made(tables).begin(tables);
        };
        let seen = self.changes.count();
        let (text, unfinished) = match question.about.made(tables, Rc::clone(&narrowed), &[]) {
            // Only a list may be cut into pieces.
            Made::Whole(text) if text.len() > REPLY_BYTES_MAX => {
                return Made::Whole(text).begin(tables);
            }
            Made::Whole(text) => (text, None),
            Made::Listed(mut list) => {
                let mut text = Vec::new();
                let goes_on = list.next(tables, &mut text);
                (text, goes_on.then_some(list))
            }
        };
        let mut entries = self.entries.borrow_mut();
        // Otherwise the results for names that have come and gone would fill the cache.
        entries.evict_outdated(&self.changes);
        let Some(list) = unfinished else {
            let result = Rendered::new(text, &narrowed, seen);
            let document = Reader::document(result.text.clone());
            entries.put(key, Entry::Complete(result));
            return Ok(document);
        };
        let rendering = Rc::new(RefCell::new(Rendering {
            question,
            key: key.clone(),
            narrowed,
            tables: Rc::new(tables.frozen()),
            seen,
            entries: Rc::downgrade(&self.entries),
            progress: Progress::Running(list, text),
            _permit: Rc::clone(&self.permits),
        }));
        entries.put(key, Entry::InProgress(Rc::downgrade(&rendering)));
        Ok(Reader::join(rendering))
    }
}
