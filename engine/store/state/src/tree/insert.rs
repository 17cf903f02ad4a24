//! Inserts a row into the tree.
//!
//! Insertion descends along the key's path and copies the nodes that a view still needs; a full leaf
//! splits on the way back up. A leaf at the right edge of the tree that overflows at its end keeps all
//! its rows, so keys that arrive in order fill leaves completely.

use std::rc::Rc;

use super::{
    Keyed, Position, Tree,
    node::{
        CHILDREN_MAX, Fence, Inner, LEAF_ROWS_MAX, Leaf, Link, fences, separator, shared_length,
    },
    summary::Summary,
};

/// The result of inserting a row into a subtree.
struct Placed<T> {
    /// The row that had this key before.
    replaced: Option<T>,
    /// Summary of the replaced row.
    gone: Summary,
    /// Where the row is, unless there was a split.
    position: Position,
    /// The upper half, if there was not enough room.
    split: Option<Split<T>>,
}

struct Split<T> {
    separator: Rc<[u8]>,
    right: Link<T>,
}

impl<T: Keyed> Tree<T> {
    /// Inserts a row; returns the row it replaced.
    pub fn insert(&mut self, row: T) -> Option<T> {
        self.put(row).0
    }

    /// [`Self::insert`], which also returns where the row probably is.
    #[inline(never)]
    pub(crate) fn put(&mut self, row: T) -> (Option<T>, Position) {
        self.begin_write();
        let Some(root) = &mut self.root else {
            let rows = std::iter::once(row).collect();
            self.root = Some(Link::leaf(Leaf::new(rows, 0)));
            self.len = 1;
            return (None, Position::default());
        };
        let came = Summary::of(&row);
        let placed = place(root, row, came, None, None);
        self.versions
            .count_write(placed.gone.bytes, placed.gone.stamp);
        if let Some(split) = placed.split {
            let left = root.clone();
            let summaries = [left.summary(), split.right.summary()];
            let separators = std::iter::once(split.separator).collect();
            let children = [left, split.right].into_iter().collect();
            *root = Link::inner(Inner::new(
                separators,
                children,
                summaries.into_iter().collect(),
                0,
            ));
        }
        self.len += usize::from(placed.replaced.is_none());
        (placed.replaced, placed.position)
    }
}

fn place<T: Keyed>(
    link: &mut Link<T>,
    row: T,
    came: Summary,
    low: Fence<'_>,
    high: Fence<'_>,
) -> Placed<T> {
    match link {
        Link::Leaf(leaf) => place_in_leaf(Rc::make_mut(leaf), row, low, high),
        Link::Inner(inner) => place_below(Rc::make_mut(inner), row, came, low, high),
    }
}

/// Whether `key` follows the `last` one of a node at the tree's right edge. Such a node skips no common prefix, so a
/// search there may compare many keys, and a restore inserts all its keys there.
#[inline]
fn is_appended(key: &[u8], last: Option<&[u8]>, high: Fence<'_>) -> bool {
    high.is_none() && last.is_some_and(|last| last < key)
}

fn place_below<T: Keyed>(
    inner: &mut Inner<T>,
    row: T,
    came: Summary,
    low: Fence<'_>,
    high: Fence<'_>,
) -> Placed<T> {
    let mut at = match is_appended(
        row.key(),
        inner.separators.last().map(|separator| &**separator),
        high,
    ) {
        true => inner.separators.len(),
        false => inner.route(row.key()),
    };
    if T::IS_DENSE && pass_on(inner, at, low, high) {
        at = inner.route(row.key());
    }
    let (child_low, child_high) = fences(&inner.separators, at, low, high);
    let Placed {
        replaced,
        gone,
        position,
        split,
    } = place(&mut inner.children[at], row, came, child_low, child_high);
    let position = position.under(at);
    inner.amend(at, came, gone);
    let Some(split) = split else {
        return Placed {
            replaced,
            gone,
            position,
            split: None,
        };
    };
    let summary = split.right.summary();
    inner.part(at, summary);
    if inner.children.len() < CHILDREN_MAX {
        inner.insert_after(at, split.separator, split.right, summary);
        return Placed {
            replaced,
            gone,
            position,
            split: None,
        };
    }
    let at_end = high.is_none() && at + 1 == CHILDREN_MAX;
    let middle = if at_end {
        CHILDREN_MAX - 1
    } else {
        CHILDREN_MAX / 2
    };
    let (between, mut right) = inner.split_off(middle);
    if at < middle {
        inner.insert_after(at, split.separator, split.right, summary);
    } else {
        right.insert_after(at - middle, split.separator, split.right, summary);
    }
    inner.set_skip(shared_length(low, Some(&between)));
    right.set_skip(shared_length(Some(&between), high));
    Placed {
        replaced,
        gone,
        position,
        split: Some(Split {
            separator: between,
            right: Link::inner(right),
        }),
    }
}

/// If child `at` is a full leaf, moves some of its rows to a neighbour that has room. Returns whether it has.
fn pass_on<T: Keyed>(inner: &mut Inner<T>, at: usize, low: Fence<'_>, high: Fence<'_>) -> bool {
    let Link::Leaf(full) = &inner.children[at] else {
        return false;
    };
    if !full.rows.is_full() {
        return false;
    }
    let room_of = |at: usize| Some(LEAF_ROWS_MAX - inner.children.get(at)?.fill());
    let on_left = at.checked_sub(1).and_then(room_of).unwrap_or(0);
    let on_right = room_of(at + 1).unwrap_or(0);
    let count = on_left.max(on_right) / 2;
    if count < LEAF_ROWS_MAX.div_ceil(16) {
        return false;
    }
    let (to, cut, moved) = if on_left >= on_right {
        (at - 1, count, 0..count)
    } else {
        let cut = LEAF_ROWS_MAX - count;
        (at + 1, cut, cut..LEAF_ROWS_MAX)
    };
    let summary = Summary::of_all(&full.rows[moved.clone()]);
    let between = separator(full.rows[cut - 1].key(), full.rows[cut].key());
    inner.separators.set(at.min(to), between);
    let (low, high) = fences(&inner.separators, to, low, high);
    let Ok([Link::Leaf(full), Link::Leaf(other)]) = inner.children.get_disjoint_mut([at, to])
    else {
        unreachable!("all leaves are at one depth");
    };
    let full = Rc::make_mut(full);
    let other = Rc::make_mut(other);
    other.set_skip(other.skip().min(shared_length(low, high)));
    let place = if to < at { other.rows.len() } else { 0 };
    for at in moved.rev() {
        other.insert(place, full.remove(at));
    }
    inner.amend(to, summary, Summary::NONE);
    inner.amend(at, Summary::NONE, summary);
    true
}

fn place_in_leaf<T: Keyed>(
    leaf: &mut Leaf<T>,
    row: T,
    low: Fence<'_>,
    high: Fence<'_>,
) -> Placed<T> {
    let found = match is_appended(row.key(), leaf.rows.last().map(T::key), high) {
        true => Err(leaf.rows.len()),
        false => leaf.find(row.key()),
    };
    let at = match found {
        Ok(at) => {
            let replaced = std::mem::replace(&mut leaf.rows[at], row);
            return Placed {
                gone: Summary::of(&replaced),
                replaced: Some(replaced),
                position: Position::default().under(at),
                split: None,
            };
        }
        Err(at) => at,
    };
    if leaf.rows.len() < LEAF_ROWS_MAX {
        leaf.insert(at, row);
        return Placed {
            replaced: None,
            gone: Summary::NONE,
            position: Position::default().under(at),
            split: None,
        };
    }
    let at_end = high.is_none() && at == LEAF_ROWS_MAX;
    let middle = if at_end {
        LEAF_ROWS_MAX
    } else {
        LEAF_ROWS_MAX / 2
    };
    let mut right = leaf.split_off(middle);
    if at < middle {
        leaf.insert(at, row);
    } else {
        right.insert(at - middle, row);
    }
    let last = leaf.rows.last().expect("half of a full leaf");
    let separator = separator(last.key(), right.rows[0].key());
    leaf.set_skip(shared_length(low, Some(&separator)));
    right.set_skip(shared_length(Some(&separator), high));
    Placed {
        replaced: None,
        gone: Summary::NONE,
        position: Position::default(),
        split: Some(Split {
            separator,
            right: Link::leaf(right),
        }),
    }
}
