//! Reads a view once, in key order, and gives up the nodes that it has passed.
//!
//! Rows that are overwritten during a Raft snapshot are therefore held only until the snapshot has them.

use super::{Graveyard, Keyed, PREFETCH_ROWS_MIN, node::Link, versions::Root};

/// The rows of a view that are still to be read.
#[derive(Debug)]
pub(crate) struct Drain<T: Keyed> {
    /// Kept while the tree shares it, so that the next write notes its version.
    root: Option<Link<T>>,
    /// Takes its place then, so that the version's memory still counts.
    released_root: Option<Root<T>>,
    /// The subtrees to read, the next one last.
    unread: Vec<Link<T>>,
    /// Rows of the next leaf that have been read.
    rows_read: usize,
    /// The rows of a large tree are scattered in memory, and their cache misses overlap if a leaf's are prefetched together.
    prefetches: bool,
    graveyard: Graveyard<T>,
}

impl<T: Keyed> Drain<T> {
    pub(super) fn new(root: Option<Link<T>>, rows: usize, graveyard: Graveyard<T>) -> Self {
        Self {
            unread: Vec::from_iter(root.clone()),
            root,
            released_root: None,
            rows_read: 0,
            prefetches: rows >= PREFETCH_ROWS_MIN,
            graveyard,
        }
    }

    /// As [`Cursor::scan`](super::Cursor::scan).
    pub(crate) fn scan(&mut self, mut each: impl FnMut(&T) -> bool) -> bool {
        let leaf = loop {
            match self.unread.pop() {
                None => return false,
                Some(Link::Leaf(leaf)) => break leaf,
                Some(Link::Inner(inner)) => {
                    self.unread.extend(inner.children.iter().rev().cloned())
                }
            }
        };
        if let Some(root) = self.root.take_if(|root| root.is_last()) {
            let released = self.released_root.insert(Root::of(&root));
            self.graveyard.draining().push(released.address());
            self.graveyard.bury(root);
        }
        let rows = &leaf.rows[self.rows_read..];
        if self.prefetches {
            rows.iter().for_each(T::prefetch_heap);
        }
        let shown = rows
            .iter()
            .position(|row| !each(row))
            .map_or(rows.len(), |last| last + 1);
        if shown < rows.len() {
            self.rows_read += shown;
            self.unread.push(Link::Leaf(leaf));
        } else {
            self.rows_read = 0;
        }
        shown > 0
    }
}

impl<T: Keyed> Drop for Drain<T> {
    fn drop(&mut self) {
        if let Some(root) = &self.released_root {
            self.graveyard.draining().retain(|it| *it != root.address());
        }
        for link in self.unread.drain(..).chain(self.root.take()) {
            self.graveyard.bury(link);
        }
    }
}
