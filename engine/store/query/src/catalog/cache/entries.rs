//! Stores cached results by query, and evicts the least recently used beyond the limits.

use std::{cell::RefCell, collections::BTreeMap, rc::Weak};

use bytes::Bytes;

use super::{changes::ChangeLog, job::Rendered, rendering::Rendering};
use crate::shared::RESULT_BYTES_MAX;

/// Most cached results.
pub(super) const CACHE_ENTRIES_MAX: usize = 16 * 1024;
/// Most memory of all cached results with their queries, bytes, unless the server has enough for more.
pub(super) const CACHE_BYTES_MAX: usize = 64 * 1024 * 1024;

/// What the cache has for a query.
#[derive(Debug)]
pub(super) enum Entry {
    /// The result after so many changes.
    Complete(Rendered, u64),
    /// Owned by its readers, so that it releases its view of the state when they have all gone.
    InProgress(Weak<RefCell<Rendering>>),
    /// The result was over [`RESULT_BYTES_MAX`] after so many changes. Its readers stream it without buffering.
    TooLong(u64),
}

/// The entries, by encoded query.
#[derive(Debug, Default)]
pub(super) struct Entries {
    /// Each with its key in `by_use`.
    by_query: BTreeMap<Bytes, (u64, Entry)>,
    by_use: BTreeMap<u64, Bytes>,
    uses: u64,
    bytes: usize,
    /// What it may take beyond [`CACHE_BYTES_MAX`].
    extra_bytes: usize,
}

impl Entries {
    /// No entries, with room for `bytes_max` or [`CACHE_BYTES_MAX`], whichever is more.
    pub(super) fn new(bytes_max: usize) -> Self {
        Self {
            extra_bytes: bytes_max.saturating_sub(CACHE_BYTES_MAX),
            ..Self::default()
        }
    }

    pub(super) fn bytes_max(&self) -> usize {
        CACHE_BYTES_MAX + self.extra_bytes
    }

    /// Most memory of the rows in the cache, in jobs and with slow readers, beyond which no job goes on; bytes.
    pub(super) fn rows_bytes_max(&self) -> usize {
        2 * self.bytes_max()
    }

    pub(super) fn len(&self) -> usize {
        self.by_query.len()
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    #[inline]
    pub(super) fn recount_bytes(&self) -> usize {
        let entries = self.by_query.iter();
        entries.map(|(query, (_, it))| bytes_of(query, it)).sum()
    }

    /// Removes an entry and returns it with its key.
    pub(super) fn take(&mut self, query: &[u8]) -> Option<(Bytes, Entry)> {
        let (query, (used, entry)) = self.by_query.remove_entry(query)?;
        self.by_use.remove(&used);
        self.bytes -= bytes_of(&query, &entry);
        Some((query, entry))
    }

    /// Removes the least recently used entry if no read can use it any more.
    pub(super) fn evict_outdated(&mut self, changes: &ChangeLog) {
        let Some(oldest) = self.by_use.values().next().cloned() else {
            return;
        };
        let is_outdated = match &self.by_query[&oldest].1 {
            Entry::Complete(_, seen) | Entry::TooLong(seen) => changes.has_passed(*seen),
            Entry::InProgress(rendering) => rendering.strong_count() == 0,
        };
        if is_outdated {
            self.take(&oldest);
        }
    }

    /// Inserts or replaces an entry, as the most recently used.
    pub(super) fn put(&mut self, query: Bytes, entry: Entry) {
        self.take(&query);
        let entry = match entry {
            Entry::Complete(it, seen) if it.rows.bytes() > RESULT_BYTES_MAX => Entry::TooLong(seen),
            entry => entry,
        };
        self.uses += 1;
        self.bytes += bytes_of(&query, &entry);
        self.by_use.insert(self.uses, query.clone());
        self.by_query.insert(query, (self.uses, entry));
        while self.len() > CACHE_ENTRIES_MAX || self.bytes > self.bytes_max() {
            let (_, oldest) = self.by_use.pop_first().expect("there are entries");
            self.take(&oldest);
        }
    }
}

fn bytes_of(query: &[u8], entry: &Entry) -> usize {
    match entry {
        Entry::Complete(result, _) => query.len() + result.rows.bytes(),
        Entry::InProgress(_) | Entry::TooLong(_) => query.len(),
    }
}
