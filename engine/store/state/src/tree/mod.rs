//! A copy-on-write B+tree that can be read at one point in time while it is written.
//!
//! [`Tree`] is a persistent ordered map whose nodes are shared by reference count. A [`View`] is one
//! more reference to the root, so opening one costs the same for ten rows and for ten million. From
//! then on a write copies the nodes on its path that a view still needs, and changes all others in
//! place. `std`'s `BTreeMap` would have to be cloned (80 ms at a million rows). `imbl`'s map opens
//! views as cheaply, but closing one frees at once everything that only it held (39 ms after 100,000
//! writes). Here freeing is deferred: the nodes of a dropped view go to a [`Graveyard`], from which
//! the owner frees them in slices ([`Tree::release_some`]). Writes free enough to bound it without
//! the owner ([`RELEASED_PER_WRITE`]).
//!
//! Two things keep operations cheap although each row is behind a pointer. Nodes store the first eight
//! bytes in which their keys can differ, so a search reads one row and not twenty (`node`). Inner nodes
//! store a summary of each subtree (`summary`), so the `X-Consul-Index` of a listing is known before
//! its first row is read ([`View::max_stamp`]), and removing a prefix takes no longer for a million
//! rows than for ten.
//!
//! The tree is compiled for each table. Its large functions are never inlined, so that other crates call this crate's
//! instances, and what does not depend on the rows is not generic.
//!
//! Invariants ([`Tree::check`] verifies them in tests): keys ascend strictly; every key of a subtree
//! lies between the separators around it; every node's `skip` is at most the common prefix of those two
//! separators; summaries are exact; only the root may be empty.

mod amend;
mod build;
mod cut;
mod drain;
mod graveyard;
mod greatest;
mod insert;
mod node;
mod position;
mod remove;
mod reverse;
mod summary;
mod versions;
mod view;

#[cfg(test)]
mod tests;

use arrayvec::ArrayVec;
pub use build::TreeBuilder;
pub(crate) use drain::Drain;
pub use graveyard::Graveyard;
use node::Link;
pub(crate) use position::Position;
pub use reverse::ReverseCursor;
pub(crate) use versions::NODE_BYTES_PER_ROW;
use versions::Versions;
pub use view::{Cursor, View};

/// Rows that a write frees from the graveyard while a view is open, so that writes free faster than
/// they copy. Other writes copy nothing, and only one in sixteen frees as much.
pub const RELEASED_PER_WRITE: usize = 96;

/// Rows from which a tree's leaves no longer fit a core's cache, so that prefetching repays a second descent.
const PREFETCH_ROWS_MIN: usize = if cfg!(test) { 2 } else { 32 * 1024 };
/// Keys whose cache misses [`Tree::prefetch_rows`] overlaps.
const PREFETCHED_TOGETHER: usize = 16;

/// A row of a tree: a cheap handle on a value that contains its own key.
pub trait Keyed: Clone {
    /// Whether a full leaf passes rows to a neighbour before it splits. That pays where leaves are all the memory of rows.
    const IS_DENSE: bool = false;

    /// The key, the same for as long as the row exists.
    fn key(&self) -> &[u8];
    /// A number of which the tree keeps the maximum over any prefix; a row's modify index.
    fn stamp(&self) -> u64 {
        0
    }
    /// A number of which the tree keeps the sum (modulo 2⁶⁴): a hash of the whole row.
    fn digest(&self) -> u64 {
        0
    }
    /// The memory behind the handle, bytes.
    fn heap_bytes(&self) -> usize {
        0
    }
    /// Prefetches that memory.
    fn prefetch_heap(&self) {}
    /// Prefetches what that memory points to, as far as a listing reads it.
    fn prefetch_fields(&self) {}
}

/// The persistent ordered map, see the [module](self).
#[derive(Debug)]
pub struct Tree<T: Keyed> {
    root: Option<Link<T>>,
    len: usize,
    graveyard: Graveyard<T>,
    versions: Versions<T>,
}

impl<T: Keyed> Default for Tree<T> {
    fn default() -> Self {
        Self::new()
    }
}

impl<T: Keyed> Tree<T> {
    /// An empty tree.
    #[inline(never)]
    pub fn new() -> Self {
        Self {
            root: None,
            len: 0,
            graveyard: Graveyard::new(),
            versions: Versions::new(),
        }
    }

    /// Number of rows.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether the tree is empty.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The row of this key.
    pub fn get(&self, key: &[u8]) -> Option<&T> {
        self.root.as_ref()?.get(key)
    }

    /// Calls `each` with the rows whose keys start with `prefix`, until it returns false. Unlike a cursor, this
    /// allocates nothing.
    #[inline(never)]
    pub(crate) fn each_within(&self, prefix: &[u8], each: &mut dyn FnMut(&T) -> bool) {
        if let Some(root) = &self.root {
            root.each_from(Some(prefix), &mut |row| {
                row.key().starts_with(prefix) && each(row)
            });
        }
    }

    /// As [`Self::each_within`], in descending order, for the rows whose keys are less than `end`.
    pub(crate) fn each_below(&self, end: &[u8], each: &mut dyn FnMut(&T) -> bool) {
        if let Some(root) = &self.root {
            root.each_below(Some(end), each);
        }
    }

    /// Prefetches the leaves of these keys.
    pub(crate) fn prefetch<'k>(&self, keys: impl Iterator<Item = &'k [u8]>) {
        if let Some(root) = self.root.as_ref().filter(|_| self.len >= PREFETCH_ROWS_MIN) {
            keys.for_each(|key| _ = root.prefetch(key));
        }
    }

    /// Prefetches the rows of these keys. Each step is taken for many keys, so that their cache misses overlap.
    pub(crate) fn prefetch_rows(&self, keys: &[&[u8]]) {
        let Some(root) = &self.root else { return };
        for keys in keys.chunks(PREFETCHED_TOGETHER) {
            let leaves: ArrayVec<_, PREFETCHED_TOGETHER> =
                keys.iter().map(|key| root.prefetch(key)).collect();
            let rows = leaves
                .iter()
                .zip(keys)
                .filter_map(|(leaf, key)| leaf.likely_row(key));
            let rows: ArrayVec<_, PREFETCHED_TOGETHER> = rows.collect();
            rows.iter().for_each(|row| row.prefetch_heap());
            rows.iter().for_each(|row| row.prefetch_fields());
        }
    }

    /// Sum of the rows' digests, modulo 2⁶⁴.
    pub fn digest(&self) -> u64 {
        self.root.as_ref().map_or(0, |root| root.summary().digest)
    }

    /// The tree as it is now, for as long as the view is kept. O(1).
    pub fn view(&self) -> View<T> {
        View::new(self.root.clone(), self.len, self.graveyard.clone())
    }

    /// A read-only copy of the current tree, for callers that need a tree and not a view. O(1).
    pub(crate) fn frozen(&self) -> Self {
        Self {
            root: self.root.clone(),
            len: self.len,
            graveyard: self.graveyard.clone(),
            versions: Versions::new(),
        }
    }

    /// Removes all rows in O(1); they are freed in slices.
    pub fn clear(&mut self) {
        self.len = 0;
        if let Some(root) = self.root.take() {
            self.graveyard.bury(root);
        }
    }

    /// Resets the tree to its state when `view` was taken, in O(1).
    ///
    /// Views taken since then are unaffected.
    pub(crate) fn restore(&mut self, view: &View<T>) {
        let (root, len) = view.parts();
        if let Some(old) = std::mem::replace(&mut self.root, root) {
            self.graveyard.bury(old);
        }
        self.len = len;
        self.forget_current_version();
    }

    /// Frees about `rows` rows of what views and removals left behind; true while there is more.
    pub fn release_some(&self, rows: usize) -> bool {
        self.graveyard.release_some(rows)
    }

    /// The graveyard that this tree shares with its views; outlives the tree.
    pub(crate) fn graveyard(&self) -> &Graveyard<T> {
        &self.graveyard
    }

    #[inline]
    fn begin_write(&mut self) {
        self.note_version();
        if self.versions.write_releases(&self.graveyard) {
            self.graveyard.release_some(RELEASED_PER_WRITE);
        }
    }

    /// Panics unless every invariant of the module text holds. For tests.
    pub fn check(&self) {
        let count = self.root.as_ref().map_or(0, |root| root.check(None, None));
        assert_eq!(count, self.len, "rows counted and rows claimed");
    }
}

impl<T: Keyed> Drop for Tree<T> {
    /// Moves the rows to the graveyard, whose other holders (views, or the code that replaced the
    /// state) free them in slices. Without another holder the process or a test is ending, and
    /// everything is freed at once.
    #[inline(never)]
    fn drop(&mut self) {
        self.clear();
    }
}

/// Number of leading bytes that two keys share.
#[inline]
pub(crate) fn common_prefix(a: &[u8], b: &[u8]) -> usize {
    a.iter().zip(b).take_while(|(a, b)| a == b).count()
}

/// The least key that is greater than every key starting with `prefix`; `None` where no key is.
pub fn prefix_successor(prefix: &[u8]) -> Option<Box<[u8]>> {
    let last = prefix.iter().rposition(|&byte| byte != u8::MAX)?;
    let mut successor = prefix[..=last].to_vec();
    successor[last] += 1;
    Some(successor.into_boxed_slice())
}
