//! Bounds the memory that views keep alive after the tree has changed.
//!
//! The first write after a view was opened notes the root as a version. Beyond the next version, a version holds
//! at most the rows that it had and that left the tree between the two, a leaf for each write, and never more than its own size.
//! So a write costs two additions, and opening or dropping a view costs nothing.

use std::rc::{Rc, Weak};

use curia_collections::Outlined;

use super::{
    Graveyard, Keyed, Tree,
    node::{Inner, Leaf, Link},
};
use crate::memory::StateMemory;

/// Memory of the nodes for each row, bytes, with leaves that are a little over half full.
pub(crate) const NODE_BYTES_PER_ROW: u64 = 48;

/// While no view is open, one in this many writes frees rows. That still frees more rows than writes add.
const WRITES_PER_RELEASE: u64 = 16;

/// Totals since the tree was made. They wrap around.
#[derive(Clone, Copy, Debug, Default)]
struct Written {
    writes: u64,
    removed_bytes: u64,
}

/// Identifies a version without holding its rows.
#[derive(Debug)]
pub(super) enum Root<T> {
    Leaf(Weak<Leaf<T>>),
    Inner(Weak<Inner<T>>),
}

impl<T> Root<T> {
    pub(super) fn of(link: &Link<T>) -> Self {
        match link {
            Link::Leaf(leaf) => Self::Leaf(Rc::downgrade(leaf)),
            Link::Inner(inner) => Self::Inner(Rc::downgrade(inner)),
        }
    }

    pub(super) fn address(&self) -> usize {
        match self {
            Self::Leaf(root) => root.as_ptr().addr(),
            Self::Inner(root) => root.as_ptr().addr(),
        }
    }
}

#[derive(Debug)]
struct Version<T> {
    root: Root<T>,
    rows: u64,
    bytes: u64,
    /// The greatest stamp of its rows. It has no row with a greater one.
    stamp: u64,
    before: Written,
}

impl<T: Keyed> Version<T> {
    fn is_held(&self, graveyard: &Graveyard<T>) -> bool {
        let holders = match &self.root {
            Root::Leaf(root) => root.strong_count(),
            Root::Inner(root) => root.strong_count(),
        };
        holders > 0 || graveyard.draining().contains(&self.root.address())
    }
}

/// The former versions of a tree that views may hold, oldest first.
#[derive(Debug)]
pub(super) struct Versions<T> {
    noted: Outlined<Vec<Version<T>>>,
    written: Written,
}

impl<T: Keyed> Versions<T> {
    pub(super) fn new() -> Self {
        Self {
            noted: Outlined::default(),
            written: Written::default(),
        }
    }

    /// Counts a write that replaced or removed rows of this size, none of which had a stamp below `stamp`.
    #[inline]
    pub(super) fn count_write(&mut self, removed_bytes: u64, stamp: u64) {
        let written = &mut self.written;
        written.writes = written.writes.wrapping_add(1);
        if self.noted.last().is_some_and(|it| stamp <= it.stamp) {
            written.removed_bytes = written.removed_bytes.wrapping_add(removed_bytes);
        }
    }

    /// Whether the next write frees rows from the graveyard.
    #[inline]
    pub(super) fn write_releases(&mut self, graveyard: &Graveyard<T>) -> bool {
        while self.noted.pop_if(|it| !it.is_held(graveyard)).is_some() {}
        !self.noted.is_empty() || self.written.writes.is_multiple_of(WRITES_PER_RELEASE)
    }

    fn held_bytes(&self, graveyard: &Graveyard<T>) -> u64 {
        let (mut held, mut next) = (0, self.written);
        for version in self.noted.iter().rev().filter(|it| it.is_held(graveyard)) {
            let writes = next.writes.wrapping_sub(version.before.writes);
            let leaves = writes.saturating_mul(size_of::<Leaf<T>>() as u64);
            let rows = next
                .removed_bytes
                .wrapping_sub(version.before.removed_bytes);
            held += (rows + leaves.min(version.rows * NODE_BYTES_PER_ROW)).min(version.bytes);
            next = version.before;
        }
        held
    }
}

impl<T: Keyed> Tree<T> {
    /// The estimated memory of the tree, and of what only its views hold.
    pub(crate) fn memory(&self) -> StateMemory {
        StateMemory {
            live: self.live_bytes(),
            held: self.versions.held_bytes(&self.graveyard),
        }
    }

    pub(super) fn live_bytes(&self) -> u64 {
        let rows = match &self.root {
            None => 0,
            Some(Link::Leaf(leaf)) => leaf.rows.iter().map(|it| it.heap_bytes() as u64).sum(),
            Some(Link::Inner(inner)) => inner.summaries.iter().map(|it| it.bytes).sum(),
        };
        rows + self.len as u64 * NODE_BYTES_PER_ROW
    }

    /// Before a write: notes the current version if a view holds it.
    #[inline]
    pub(super) fn note_version(&mut self) {
        if self.root.as_ref().is_some_and(|root| !root.is_last()) {
            self.push_version();
        }
    }

    #[cold]
    #[inline(never)]
    fn push_version(&mut self) {
        let Some(root) = &self.root else { return };
        let version = Version {
            root: Root::of(root),
            rows: self.len as u64,
            bytes: self.live_bytes(),
            // Never below that of an earlier version, so that the last one decides for all.
            stamp: (self.root.iter().map(|root| root.summary().stamp))
                .chain(self.versions.noted.last().map(|it| it.stamp))
                .fold(0, u64::max),
            before: self.versions.written,
        };
        let noted = &mut *self.versions.noted;
        if noted.len() == noted.capacity() {
            noted.retain(|it| it.is_held(&self.graveyard));
            noted.reserve(noted.len());
        }
        noted.push(version);
    }

    /// After a rollback: the current version is no former one, and nothing has left it.
    pub(super) fn forget_current_version(&mut self) {
        let is_current = |version: &Version<T>| match (&version.root, &self.root) {
            (Root::Leaf(old), Some(Link::Leaf(root))) => old.as_ptr() == Rc::as_ptr(root),
            (Root::Inner(old), Some(Link::Inner(root))) => old.as_ptr() == Rc::as_ptr(root),
            _ => false,
        };
        if let Some(at) = self.versions.noted.iter().rposition(is_current) {
            self.versions.written = self.versions.noted[at].before;
            self.versions.noted.truncate(at);
        }
    }
}
