//! Records where the rows of each node are in a rendered list.

use std::ops::Range;

use curia_state::index::Key;

/// The primary key of a node, which is also the prefix of the keys of its services and checks.
pub(super) fn node_key(name: &str) -> Key {
    let mut key = Key::default();
    key.lower(name);
    key
}

/// The rows of one node in a rendered list, without the brackets or commas around them.
#[derive(Debug)]
pub(super) struct Span {
    pub(super) node: Key,
    pub(super) text: Range<usize>,
}

/// The spans of a list, and the work that it took.
#[derive(Debug, Default)]
pub(super) struct Layout {
    /// One for each node that has rows in the list, in the order of the list.
    pub(super) spans: Vec<Span>,
    /// Rows that were visited, including those that are not shown.
    pub(super) rows: usize,
    /// Records that a filter looked at, bytes.
    pub(super) looked_at: usize,
}

impl Layout {
    /// Adds a visited row; `text` is empty if it is not shown. The rows of a node must be consecutive.
    pub(super) fn add(&mut self, node: &str, text: Range<usize>, looked_at: usize) {
        self.rows += 1;
        self.looked_at += looked_at;
        if text.is_empty() {
            return;
        }
        let node = node_key(node);
        match self.spans.last_mut() {
            Some(last) if last.node == node => last.text.end = text.end,
            _ => self.spans.push(Span { node, text }),
        }
    }
}
