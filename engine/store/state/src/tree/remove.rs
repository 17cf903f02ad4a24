//! Removes a row from the tree and merges underfull nodes.
//!
//! A node that is less than a quarter full merges with a neighbour if both fit into one node with room
//! to spare; otherwise it stays as it is. Rows are never moved between neighbours, which would gain
//! little and cost a copy of both. An empty node is removed and its neighbour inherits its key range,
//! which may shorten the known common prefix of the neighbour's keys ([`widen`]).

use std::rc::Rc;

use super::{
    Keyed, Tree,
    node::{Fence, Inner, Link, NODE_FILL_MIN, NODE_MERGED_MAX, fences, shared_length},
    summary::Summary,
};

impl<T: Keyed> Tree<T> {
    /// Removes the row with this key.
    pub fn remove(&mut self, key: &[u8]) -> Option<T> {
        // Looked up first, so that a miss copies no node.
        self.get(key)?;
        Some(self.remove_present(key))
    }

    /// [`Self::remove`] for a row that must exist.
    #[inline(never)]
    pub(crate) fn remove_present(&mut self, key: &[u8]) -> T {
        self.begin_write();
        let removed = take(self.root.as_mut().expect("the row exists"), key, None, None);
        self.versions
            .count_write(removed.heap_bytes() as u64, removed.stamp());
        self.len -= 1;
        self.trim_root();
        removed
    }

    /// Removes empty and single-child nodes at the top.
    pub(super) fn trim_root(&mut self) {
        while let Some(root) = &self.root {
            match root {
                _ if root.fill() == 0 => self.root = None,
                Link::Inner(inner) if inner.children.len() == 1 => {
                    self.root = Some(inner.children[0].clone())
                }
                _ => return,
            }
        }
    }
}

/// Removes a row that must exist.
fn take<T: Keyed>(link: &mut Link<T>, key: &[u8], low: Fence<'_>, high: Fence<'_>) -> T {
    match link {
        Link::Leaf(leaf) => {
            let leaf = Rc::make_mut(leaf);
            let at = leaf.find(key).expect("the row exists");
            leaf.remove(at)
        }
        Link::Inner(inner) => {
            let inner = Rc::make_mut(inner);
            let at = inner.route(key);
            let (child_low, child_high) = fences(&inner.separators, at, low, high);
            let removed = take(&mut inner.children[at], key, child_low, child_high);
            inner.amend(at, Summary::NONE, Summary::of(&removed));
            rebalance(inner, at, low, high);
            removed
        }
    }
}

/// Restores the shape of a node whose child `at` lost rows. The node may end up without children.
pub(super) fn rebalance<T: Keyed>(
    inner: &mut Inner<T>,
    at: usize,
    low: Fence<'_>,
    high: Fence<'_>,
) {
    if !remove_if_empty(inner, at, low, high) {
        merge_if_thin(inner, at, low, high);
    }
}

/// Removes child `at` if it is empty.
pub(super) fn remove_if_empty<T: Keyed>(
    inner: &mut Inner<T>,
    at: usize,
    low: Fence<'_>,
    high: Fence<'_>,
) -> bool {
    if inner.children[at].fill() > 0 {
        return false;
    }
    if inner.children.len() == 1 {
        inner.children.clear();
        inner.summaries.clear();
    } else if at == 0 {
        inner.remove(0, 0);
        widen(inner, 0, Edge::Left, low, high);
    } else {
        inner.remove(at, at - 1);
        widen(inner, at - 1, Edge::Right, low, high);
    }
    true
}

/// Merges child `at` with a neighbour if it is underfull and both fit in one node. Neither may be empty.
pub(super) fn merge_if_thin<T: Keyed>(
    inner: &mut Inner<T>,
    at: usize,
    low: Fence<'_>,
    high: Fence<'_>,
) {
    if inner
        .children
        .get(at)
        .is_none_or(|child| child.fill() >= NODE_FILL_MIN)
    {
        return;
    }
    let fits = |left: usize| {
        let both = inner.children.get(left)?.fill() + inner.children.get(left + 1)?.fill();
        (both <= NODE_MERGED_MAX).then_some(left)
    };
    if let Some(left) = fits(at).or_else(|| fits(at.checked_sub(1)?)) {
        merge(inner, left, low, high);
    }
}

/// Appends child `left + 1` to child `left`.
#[inline(never)]
fn merge<T: Keyed>(inner: &mut Inner<T>, left: usize, low: Fence<'_>, high: Fence<'_>) {
    let between = inner.separators[left].clone();
    let (right, summary) = inner.remove(left + 1, left);
    inner.summaries[left] = inner.summaries[left].join(summary);
    let (low, high) = fences(&inner.separators, left, low, high);
    let skip = shared_length(low, high);
    match (&mut inner.children[left], right) {
        (Link::Leaf(left), Link::Leaf(right)) => {
            Rc::make_mut(left).append(Rc::unwrap_or_clone(right), skip)
        }
        (Link::Inner(left), Link::Inner(right)) => {
            Rc::make_mut(left).append(between, Rc::unwrap_or_clone(right), skip);
        }
        _ => unreachable!("all leaves are at one depth"),
    }
}

/// Which fence of a node moved outwards.
#[derive(Clone, Copy)]
pub(super) enum Edge {
    Left,
    Right,
}

/// Reduces the `skip` of child `at`, and of its descendants along `edge`, after that fence moved outwards.
#[inline(never)]
pub(super) fn widen<T: Keyed>(
    inner: &mut Inner<T>,
    at: usize,
    edge: Edge,
    low: Fence<'_>,
    high: Fence<'_>,
) {
    let (low, high) = fences(&inner.separators, at, low, high);
    let shared = shared_length(low, high);
    match &mut inner.children[at] {
        Link::Leaf(leaf) => {
            if leaf.skip() > shared {
                Rc::make_mut(leaf).set_skip(shared);
            }
        }
        Link::Inner(child) => {
            let child = Rc::make_mut(child);
            if child.skip() > shared {
                child.set_skip(shared);
            }
            match (edge, child.children.len()) {
                (_, 0) => {}
                (Edge::Left, _) => widen(child, 0, edge, low, high),
                (Edge::Right, count) => widen(child, count - 1, edge, low, high),
            }
        }
    }
}
