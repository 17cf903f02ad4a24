//! The layout of tree nodes, and the search for a key within a node.
//!
//! ```text
//! inner   skip  heads h0 h1 … (×2)  separators s0 s1 …      children c0 c1 c2 …   summaries m0 m1 m2 …
//! leaf    skip  heads h0 h1 h2 …    rows r0 r1 r2 …
//! ```
//!
//! Keys under child `i` are ≥ `s(i-1)` and < `s(i)`; at the edges of a node the separators of its
//! ancestors bound them (its *fences*). All keys between two fences start with the fences' common
//! prefix; `skip` is at most its length. A *head* is the eight bytes after `skip` as a big-endian
//! number, padded with zeros. Heads are contiguous in the node, so a search is a binary search over
//! numbers in a few cache lines, and follows a pointer only where heads are equal. Inner nodes also
//! store the next eight bytes. Configuration keys share long prefixes, so without `skip` all heads
//! would be equal.
//!
//! Separators are the shortest byte strings that separate their neighbours, so they are small. Copies
//! of a node share them.

use std::{
    cmp::Ordering,
    mem::offset_of,
    ops::{Deref, Range},
    rc::Rc,
};

use arrayvec::ArrayVec;

use super::{Keyed, common_prefix, summary::Summary};
use crate::prefetch::{RC_HEADER_BYTES, prefetch};

/// Most rows of a leaf. Tests use small nodes: trees of many levels with few rows.
pub(super) const LEAF_ROWS_MAX: usize = if cfg!(test) { 8 } else { 64 };
/// Most children of an inner node.
pub(super) const CHILDREN_MAX: usize = LEAF_ROWS_MAX;
/// A node with fewer rows or children than this tries to merge with a neighbour.
pub(super) const NODE_FILL_MIN: usize = LEAF_ROWS_MAX / 4;
/// Most rows or children of a merged node, so that the next insert does not split it again.
pub(super) const NODE_MERGED_MAX: usize = LEAF_ROWS_MAX * 3 / 4;

/// A boundary inherited from an ancestor; `None` at the outer edges of the tree.
pub(super) type Fence<'a> = Option<&'a [u8]>;

/// Rows, in key order.
#[derive(Clone, Debug)]
#[repr(C)] // A search reads the fields before `rows`, which are prefetched together.
pub(super) struct Leaf<T> {
    skip: usize,
    heads: ArrayVec<u64, LEAF_ROWS_MAX>,
    pub(super) rows: ArrayVec<T, LEAF_ROWS_MAX>,
}

/// The separators of an inner node, with their heads.
#[derive(Clone, Debug)]
pub(super) struct Separators {
    skip: usize,
    heads: ArrayVec<u64, CHILDREN_MAX>,
    /// The eight bytes after each head.
    second_heads: ArrayVec<u64, CHILDREN_MAX>,
    keys: ArrayVec<Rc<[u8]>, CHILDREN_MAX>,
}

/// Subtrees, in key order.
#[derive(Clone, Debug)]
pub(super) struct Inner<T> {
    pub(super) separators: Separators,
    pub(super) children: ArrayVec<Link<T>, CHILDREN_MAX>,
    pub(super) summaries: ArrayVec<Summary, CHILDREN_MAX>,
}

/// A shared reference to a node. Two kinds of allocation, because inner nodes are larger.
#[derive(Clone, Debug)]
pub(super) enum Link<T> {
    Leaf(Rc<Leaf<T>>),
    Inner(Rc<Inner<T>>),
}

/// Length that every key between two fences shares.
#[inline]
pub(super) fn shared_length(low: Fence<'_>, high: Fence<'_>) -> usize {
    match (low, high) {
        (Some(low), Some(high)) => common_prefix(low, high),
        _ => 0,
    }
}

/// The fences of child `at` of a node with these separators and fences.
#[inline]
pub(super) fn fences<'a>(
    separators: &'a [Rc<[u8]>],
    at: usize,
    low: Fence<'a>,
    high: Fence<'a>,
) -> (Fence<'a>, Fence<'a>) {
    let left = if at == 0 {
        low
    } else {
        Some(&*separators[at - 1])
    };
    (
        left,
        separators.get(at).map(|separator| &**separator).or(high),
    )
}

/// The shortest string `s` with `left < s ≤ right`.
pub(super) fn separator(left: &[u8], right: &[u8]) -> Rc<[u8]> {
    debug_assert!(left < right);
    right[..common_prefix(left, right) + 1].into()
}

#[inline]
fn head(key: &[u8], skip: usize) -> u64 {
    let rest = key.get(skip..).unwrap_or_default();
    match rest.first_chunk::<8>() {
        Some(bytes) => u64::from_be_bytes(*bytes),
        None => {
            let mut padded = [0; 8];
            padded[..rest.len()].copy_from_slice(rest);
            u64::from_be_bytes(padded)
        }
    }
}

/// Heads in a cache line.
const LINE_HEADS: usize = 8;
/// Most cache lines of the heads of a node.
const LINES_MAX: usize = 8;
const _: () = assert!(LEAF_ROWS_MAX <= LINES_MAX * LINE_HEADS);

/// The number of leading heads for which `before` is true.
///
/// Reads one head of each cache line, then one line. The loads of each step are independent and arrive
/// sooner than the dependent loads of a binary search.
#[inline]
fn rank(heads: &[u64], before: impl Fn(u64) -> bool) -> usize {
    let Some(last) = heads.len().checked_sub(LINE_HEADS) else {
        return heads.partition_point(|head| before(*head));
    };
    let (lines, _) = heads.as_chunks::<LINE_HEADS>();
    // Both loops have a constant length, so that the compiler unrolls them.
    let is_passed = |at: &usize| {
        lines
            .get(*at)
            .is_some_and(|line| before(line[LINE_HEADS - 1]))
    };
    let passed = (0..LINES_MAX).filter(is_passed).count();
    let first = last.min(passed * LINE_HEADS);
    let line = &heads[first..][..LINE_HEADS];
    first + line.iter().filter(|head| before(**head)).count()
}

/// The heads equal to `head`.
#[inline]
fn ties(heads: &[u64], head: u64) -> Range<usize> {
    let low = rank(heads, |other| other < head);
    let same = match heads[low..] {
        [.., last] if last == head => heads.len() - low,
        [_, second, ..] if second == head => rank(&heads[low..], |other| other <= head),
        [first, ..] => usize::from(first == head),
        [] => 0,
    };
    low..low + same
}

/// The first position in `range` for which `before` is false; the range must be partitioned by `before`.
fn first_not(range: Range<usize>, mut before: impl FnMut(usize) -> bool) -> usize {
    let Range {
        start: mut low,
        end: mut high,
    } = range;
    while low < high {
        let middle = low + (high - low) / 2;
        if before(middle) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    low
}

/// Removes and returns the items from `at` on.
#[inline(never)]
fn split_off<T, const N: usize>(items: &mut ArrayVec<T, N>, at: usize) -> ArrayVec<T, N> {
    items.drain(at..).collect()
}

impl<T: Keyed> Leaf<T> {
    /// A leaf of rows in key order whose keys all share `skip` bytes.
    pub(super) fn new(rows: ArrayVec<T, LEAF_ROWS_MAX>, skip: usize) -> Self {
        let heads = rows.iter().map(|row| head(row.key(), skip)).collect();
        Self { skip, heads, rows }
    }

    /// Number of rows with keys less than `key`, which lies between the leaf's fences.
    #[inline(never)]
    pub(super) fn lower_bound(&self, key: &[u8]) -> usize {
        let ties = ties(&self.heads, head(key, self.skip));
        first_not(ties, |at| self.rows[at].key() < key)
    }

    /// Where `key` is, or where it belongs.
    pub(super) fn find(&self, key: &[u8]) -> Result<usize, usize> {
        let ties = ties(&self.heads, head(key, self.skip));
        match ties.len() {
            0 => Err(ties.start),
            // The usual case: one row has this head, and one comparison decides.
            1 => match self.rows[ties.start].key().cmp(key) {
                Ordering::Less => Err(ties.end),
                Ordering::Equal => Ok(ties.start),
                Ordering::Greater => Err(ties.start),
            },
            _ => {
                let first = ties.start;
                let place = self.rows[ties].binary_search_by(|row| row.key().cmp(key));
                place.map(|at| first + at).map_err(|at| first + at)
            }
        }
    }

    /// The row that has `key` if any has, unless several share its head. Reads no row.
    pub(super) fn likely_row(&self, key: &[u8]) -> Option<&T> {
        let wanted = head(key, self.skip);
        self.rows.get(rank(&self.heads, |other| other < wanted))
    }

    /// Inserts a row at the position that [`Self::find`] returned. The leaf must not be full.
    pub(super) fn insert(&mut self, at: usize, row: T) {
        self.heads.insert(at, head(row.key(), self.skip));
        self.rows.insert(at, row);
    }

    pub(super) fn remove(&mut self, at: usize) -> T {
        self.heads.remove(at);
        self.rows.remove(at)
    }

    pub(super) fn drain(&mut self, range: Range<usize>) {
        self.heads.drain(range.clone());
        self.rows.drain(range);
    }

    /// Moves the rows from `at` on into a new leaf.
    pub(super) fn split_off(&mut self, at: usize) -> Self {
        Self {
            skip: self.skip,
            heads: split_off(&mut self.heads, at),
            rows: split_off(&mut self.rows, at),
        }
    }

    /// Appends the rows of the leaf to the right; both then share only `skip` bytes.
    pub(super) fn append(&mut self, right: Self, skip: usize) {
        self.rows.extend(right.rows);
        self.rehead(skip);
    }

    /// Recomputes the heads to start after `skip` bytes.
    pub(super) fn set_skip(&mut self, skip: usize) {
        if skip != self.skip {
            self.rehead(skip);
        }
    }

    #[inline(never)]
    fn rehead(&mut self, skip: usize) {
        self.skip = skip;
        self.heads = self.rows.iter().map(|row| head(row.key(), skip)).collect();
    }

    pub(super) fn skip(&self) -> usize {
        self.skip
    }

    /// The greatest stamp; reads the header of every row.
    fn max_stamp(&self) -> u64 {
        self.rows.iter().map(T::stamp).max().unwrap_or(0)
    }

    /// Summarizes the leaf; visits every row.
    pub(super) fn summary(&self) -> Summary {
        Summary::of_all(&self.rows)
    }
}

impl Deref for Separators {
    type Target = [Rc<[u8]>];

    #[inline]
    fn deref(&self) -> &Self::Target {
        &self.keys
    }
}

impl Separators {
    fn new(keys: ArrayVec<Rc<[u8]>, CHILDREN_MAX>, skip: usize) -> Self {
        let mut separators = Self {
            skip,
            heads: ArrayVec::new(),
            second_heads: ArrayVec::new(),
            keys,
        };
        separators.rehead(skip);
        separators
    }

    /// The number of separators that are at most `key`.
    fn route(&self, key: &[u8]) -> usize {
        let same = ties(&self.heads, head(key, self.skip));
        if same.is_empty() {
            return same.start;
        }
        // Separators of one node may well agree in eight bytes more ("/config/"), but not in sixteen.
        let first = same.start;
        let same = ties(&self.second_heads[same], head(key, self.skip + 8));
        first_not(first + same.start..first + same.end, |at| {
            *self.keys[at] <= *key
        })
    }

    fn insert(&mut self, at: usize, key: Rc<[u8]>) {
        self.heads.insert(at, head(&key, self.skip));
        self.second_heads.insert(at, head(&key, self.skip + 8));
        self.keys.insert(at, key);
    }

    /// Replaces separator `at`.
    pub(super) fn set(&mut self, at: usize, key: Rc<[u8]>) {
        self.heads[at] = head(&key, self.skip);
        self.second_heads[at] = head(&key, self.skip + 8);
        self.keys[at] = key;
    }

    fn drain(&mut self, range: Range<usize>) {
        self.heads.drain(range.clone());
        self.second_heads.drain(range.clone());
        self.keys.drain(range);
    }

    /// Removes and returns separator `at - 1`, and those after it.
    fn split_off(&mut self, at: usize) -> (Rc<[u8]>, Self) {
        let right = Self {
            skip: self.skip,
            heads: split_off(&mut self.heads, at),
            second_heads: split_off(&mut self.second_heads, at),
            keys: split_off(&mut self.keys, at),
        };
        self.heads.pop();
        self.second_heads.pop();
        let between = self.keys.pop().expect("a split node had two children");
        (between, right)
    }

    fn append(&mut self, between: Rc<[u8]>, right: Self, skip: usize) {
        self.keys.push(between);
        self.keys.extend(right.keys);
        self.rehead(skip);
    }

    fn rehead(&mut self, skip: usize) {
        let heads = |skip| self.keys.iter().map(move |key| head(key, skip)).collect();
        (self.heads, self.second_heads) = (heads(skip), heads(skip + 8));
        self.skip = skip;
    }
}

impl<T: Keyed> Inner<T> {
    /// A node over these children; `separators` lie between them and all share `skip` bytes.
    pub(super) fn new(
        separators: ArrayVec<Rc<[u8]>, CHILDREN_MAX>,
        children: ArrayVec<Link<T>, CHILDREN_MAX>,
        summaries: ArrayVec<Summary, CHILDREN_MAX>,
        skip: usize,
    ) -> Self {
        Self {
            separators: Separators::new(separators, skip),
            children,
            summaries,
        }
    }

    /// Which child `key`, which lies between the node's fences, belongs under.
    pub(super) fn route(&self, key: &[u8]) -> usize {
        self.separators.route(key)
    }

    /// Updates the summary of child `at` after adding `came` and removing `gone` (either may be empty).
    pub(super) fn amend(&mut self, at: usize, came: Summary, gone: Summary) {
        let with = self.summaries[at].join(came);
        let stamp = if gone.rows > 0 && gone.stamp == with.stamp && came.stamp < gone.stamp {
            self.children[at].max_stamp()
        } else {
            with.stamp
        };
        self.summaries[at] = with.without(gone, stamp);
    }

    /// Takes the rows of `right`, until now part of child `at`, out of its summary.
    pub(super) fn part(&mut self, at: usize, right: Summary) {
        let stamp = self.children[at].max_stamp();
        self.summaries[at] = self.summaries[at].without(right, stamp);
    }

    /// Inserts `right` after child `at`, with `separator` between them. The node must not be full.
    #[inline(never)]
    pub(super) fn insert_after(
        &mut self,
        at: usize,
        separator: Rc<[u8]>,
        right: Link<T>,
        summary: Summary,
    ) {
        self.separators.insert(at, separator);
        self.children.insert(at + 1, right);
        self.summaries.insert(at + 1, summary);
    }

    /// Removes child `at` and separator `parted`, which is on its left or its right.
    pub(super) fn remove(&mut self, at: usize, parted: usize) -> (Link<T>, Summary) {
        self.separators.drain(parted..parted + 1);
        (self.children.remove(at), self.summaries.remove(at))
    }

    /// Removes children `from..to` and the separators on their left.
    pub(super) fn drain(&mut self, from: usize, to: usize) {
        self.separators.drain(from - 1..to - 1);
        self.children.drain(from..to);
        self.summaries.drain(from..to);
    }

    /// Moves the children from `at ≥ 1` on into a new node; the separator between the two is returned.
    pub(super) fn split_off(&mut self, at: usize) -> (Rc<[u8]>, Self) {
        let (between, separators) = self.separators.split_off(at);
        let right = Self {
            separators,
            children: split_off(&mut self.children, at),
            summaries: split_off(&mut self.summaries, at),
        };
        (between, right)
    }

    /// Appends the children of the right neighbour, with `between` as their separator.
    pub(super) fn append(&mut self, between: Rc<[u8]>, right: Self, skip: usize) {
        self.separators.append(between, right.separators, skip);
        self.children.extend(right.children);
        self.summaries.extend(right.summaries);
    }

    /// Recomputes the heads to start after `skip` bytes.
    pub(super) fn set_skip(&mut self, skip: usize) {
        if skip != self.skip() {
            self.separators.rehead(skip);
        }
    }

    pub(super) fn skip(&self) -> usize {
        self.separators.skip
    }

    pub(super) fn summary(&self) -> Summary {
        self.summaries
            .iter()
            .fold(Summary::NONE, |sum, below| sum.join(*below))
    }
}

impl<T: Keyed> Link<T> {
    pub(super) fn leaf(leaf: Leaf<T>) -> Self {
        Self::Leaf(Rc::new(leaf))
    }

    pub(super) fn inner(inner: Inner<T>) -> Self {
        Self::Inner(Rc::new(inner))
    }

    /// Number of rows or children.
    pub(super) fn fill(&self) -> usize {
        match self {
            Self::Leaf(leaf) => leaf.rows.len(),
            Self::Inner(inner) => inner.children.len(),
        }
    }

    /// Summary of all rows in the subtree.
    #[inline(never)]
    pub(super) fn summary(&self) -> Summary {
        match self {
            Self::Leaf(leaf) => leaf.summary(),
            Self::Inner(inner) => inner.summary(),
        }
    }

    /// The greatest stamp below.
    pub(super) fn max_stamp(&self) -> u64 {
        match self {
            Self::Leaf(leaf) => leaf.max_stamp(),
            Self::Inner(inner) => inner.summary().stamp,
        }
    }

    /// Whether dropping this reference would free the node.
    pub(super) fn is_last(&self) -> bool {
        match self {
            Self::Leaf(leaf) => Rc::strong_count(leaf) == 1,
            Self::Inner(inner) => Rc::strong_count(inner) == 1,
        }
    }

    #[inline(never)]
    pub(super) fn get(&self, key: &[u8]) -> Option<&T> {
        let mut link = self;
        loop {
            match link {
                Self::Inner(inner) => link = &inner.children[inner.route(key)],
                Self::Leaf(leaf) => return leaf.find(key).ok().map(|at| &leaf.rows[at]),
            }
        }
    }

    /// Calls `each` with the rows from the key `from` on, or with all, until it returns false. Returns whether it
    /// never has.
    pub(super) fn each_from(&self, from: Option<&[u8]>, each: &mut impl FnMut(&T) -> bool) -> bool {
        match self {
            Self::Leaf(leaf) => {
                let first = from.map_or(0, |key| leaf.lower_bound(key));
                leaf.rows[first..].iter().all(each)
            }
            Self::Inner(inner) => {
                let first = from.map_or(0, |key| inner.route(key));
                inner.children[first].each_from(from, each)
                    && (inner.children[first + 1..].iter()).all(|it| it.each_from(None, each))
            }
        }
    }

    /// As [`Self::each_from`], in descending order, for the rows below the key `end`.
    pub(super) fn each_below(&self, end: Option<&[u8]>, each: &mut dyn FnMut(&T) -> bool) -> bool {
        match self {
            Self::Leaf(leaf) => {
                let count = end.map_or(leaf.rows.len(), |key| leaf.lower_bound(key));
                leaf.rows[..count].iter().rev().all(each)
            }
            Self::Inner(inner) => {
                let last = end.map_or(inner.children.len() - 1, |key| inner.route(key));
                let mut others = inner.children[..last].iter().rev();
                inner.children[last].each_below(end, each)
                    && others.all(|child| child.each_below(None, each))
            }
        }
    }

    /// Prefetches the heads of the leaf that `key` belongs in, and the summaries on the way. Returns that leaf.
    pub(super) fn prefetch(&self, key: &[u8]) -> &Leaf<T> {
        let mut link = self;
        loop {
            match link {
                Self::Inner(inner) => {
                    let at = inner.route(key);
                    prefetch(
                        inner.summaries.as_ptr().wrapping_add(at).cast(),
                        size_of::<Summary>(),
                    );
                    link = &inner.children[at];
                }
                Self::Leaf(leaf) => {
                    let start = Rc::as_ptr(leaf).cast::<u8>().wrapping_sub(RC_HEADER_BYTES);
                    prefetch(start, RC_HEADER_BYTES + offset_of!(Leaf<T>, rows) + 8);
                    return leaf;
                }
            }
        }
    }

    /// Counts the rows below, and panics unless the module's invariants hold between these fences.
    pub(super) fn check(&self, low: Fence<'_>, high: Fence<'_>) -> usize {
        let within =
            |key: &[u8]| low.is_none_or(|low| low <= key) && high.is_none_or(|high| key < high);
        let shared = shared_length(low, high);
        match self {
            Self::Leaf(leaf) => {
                assert!(leaf.skip <= shared && !leaf.rows.is_empty());
                assert!(leaf.rows.iter().all(|row| within(row.key())));
                assert!(
                    leaf.rows
                        .windows(2)
                        .all(|pair| pair[0].key() < pair[1].key())
                );
                let heads: Vec<u64> = leaf
                    .rows
                    .iter()
                    .map(|row| head(row.key(), leaf.skip))
                    .collect();
                assert_eq!(heads, leaf.heads[..]);
                leaf.rows.len()
            }
            Self::Inner(inner) => {
                assert!(inner.skip() <= shared && !inner.children.is_empty());
                assert_eq!(inner.children.len(), inner.separators.len() + 1);
                assert!(inner.separators.iter().all(|separator| within(separator)));
                let heads =
                    |skip| -> Vec<u64> { inner.separators.iter().map(|s| head(s, skip)).collect() };
                assert_eq!(heads(inner.skip()), inner.separators.heads[..]);
                assert_eq!(heads(inner.skip() + 8), inner.separators.second_heads[..]);
                let summaries: Vec<Summary> = inner.children.iter().map(Link::summary).collect();
                assert_eq!(summaries, inner.summaries[..]);
                let leafs = inner
                    .children
                    .iter()
                    .filter(|child| matches!(child, Self::Leaf(_)))
                    .count();
                assert!(
                    leafs == 0 || leafs == inner.children.len(),
                    "children of one level"
                );
                (0..inner.children.len())
                    .map(|at| {
                        let (low, high) = fences(&inner.separators, at, low, high);
                        inner.children[at].check(low, high)
                    })
                    .sum()
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The nodes of other tests fit into one cache line.
    #[test]
    fn equal_heads_are_found_in_a_node_of_any_fill() {
        for fill in 0..=(LINES_MAX * LINE_HEADS) as u64 {
            for repeats in [1, 2, 3, 20] {
                let heads = Vec::from_iter((0..fill).map(|at| at / repeats * 2 + 1));
                let below = |head| heads.partition_point(|other| *other < head);
                for head in 0..=2 * fill {
                    assert_eq!(ties(&heads, head), below(head)..below(head + 1));
                }
            }
        }
    }
}
