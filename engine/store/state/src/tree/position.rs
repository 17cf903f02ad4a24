//! Reaches a row by its position in the tree, without comparing keys.
//!
//! Most writes replace a row. The point index remembers where each row was last written, so a replacement reads
//! three cache lines of its leaf and searches no node. Inserts and removals move rows without telling the index.
//!
//! Invariant: a position is only a hint. The caller checks the row that it leads to.

use std::{mem::offset_of, rc::Rc};

use super::{
    Keyed, Tree,
    node::{CHILDREN_MAX, Leaf, Link},
    summary::Summary,
};
use crate::prefetch::{RC_HEADER_BYTES, prefetch};

const LEVEL_BITS: u32 = CHILDREN_MAX.ilog2();

/// The child numbers from the root to a row, the root's in the lowest bits. Levels that do not fit are lost.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Position(u32);

impl Position {
    /// The same position, seen from the node that has it under child `at`.
    #[inline]
    pub(super) fn under(self, at: usize) -> Self {
        Self(self.0 << LEVEL_BITS | at as u32)
    }

    /// The number in the topmost node, and the position below it.
    #[inline]
    fn descend(self) -> (usize, Self) {
        (self.0 as usize % CHILDREN_MAX, Self(self.0 >> LEVEL_BITS))
    }
}

impl<T: Keyed> Tree<T> {
    /// The leaf that a position leads to and the number in it. `passed` gets the summaries on the way.
    #[inline]
    fn leaf_at(
        &self,
        mut position: Position,
        mut passed: impl FnMut(*const Summary),
    ) -> Option<(&Rc<Leaf<T>>, usize)> {
        let mut link = self.root.as_ref()?;
        loop {
            let at;
            (at, position) = position.descend();
            match link {
                Link::Leaf(leaf) => return Some((leaf, at)),
                Link::Inner(inner) => {
                    passed(inner.summaries.as_ptr().wrapping_add(at));
                    link = inner.children.get(at)?;
                }
            }
        }
    }

    /// The row that is now at `position`.
    #[inline]
    pub(crate) fn at(&self, position: Position) -> Option<&T> {
        let (leaf, at) = self.leaf_at(position, |_| {})?;
        leaf.rows.get(at)
    }

    /// Prefetches what [`Self::replace_at`] reads.
    #[inline]
    pub(crate) fn prefetch_at(&self, position: Position) {
        let passed = |summary: *const Summary| prefetch(summary.cast(), size_of::<Summary>());
        if let Some((leaf, at)) = self.leaf_at(position, passed) {
            let start = Rc::as_ptr(leaf).cast::<u8>();
            prefetch(start.wrapping_sub(RC_HEADER_BYTES), RC_HEADER_BYTES);
            prefetch(start.wrapping_add(offset_of!(Leaf<T>, rows)), 1);
            prefetch(leaf.rows.as_ptr().wrapping_add(at).cast(), size_of::<T>());
        }
    }

    /// Replaces the row at `position`, which must have the key of `row`.
    #[inline]
    pub(crate) fn replace_at(&mut self, position: Position, row: T) {
        debug_assert!(self.at(position).is_some_and(|it| it.key() == row.key()));
        self.begin_write();
        let root = self.root.as_mut().expect("a row is there");
        let gone = replace(root, position, Summary::of(&row), row);
        self.versions.count_write(gone.bytes, gone.stamp);
    }
}

/// Returns the summary of the replaced row.
fn replace<T: Keyed>(link: &mut Link<T>, position: Position, came: Summary, row: T) -> Summary {
    let (at, below) = position.descend();
    match link {
        Link::Leaf(leaf) => Summary::of(&std::mem::replace(&mut Rc::make_mut(leaf).rows[at], row)),
        Link::Inner(inner) => {
            let inner = Rc::make_mut(inner);
            let gone = replace(&mut inner.children[at], below, came, row);
            inner.amend(at, came, gone);
            gone
        }
    }
}

#[cfg(test)]
mod tests {
    use wire::Index;

    use super::*;
    use crate::row::{IndexRow, Row};

    fn row(key: u32, index: u64) -> IndexRow {
        IndexRow::new(&key.to_be_bytes(), Index(index))
    }

    #[test]
    fn a_row_is_replaced_at_the_position_of_its_last_write_and_views_keep_theirs() {
        let mut tree = Tree::new();
        for key in 0..1000 {
            tree.insert(row(key * 7 % 1000, 1));
        }
        let positions: Vec<_> = (0..1000).map(|key| tree.put(row(key, 2)).1).collect();
        let before = tree.frozen();
        for (key, position) in (0..).zip(positions) {
            assert_eq!(tree.at(position), Some(&row(key, 2)));
            let new = row(key, 3 + u64::from(key % 5));
            tree.replace_at(position, new.clone());
            assert!(tree.get(new.key()).is_some_and(|it| it.is(&new)));
            assert_eq!(before.get(new.key()), Some(&row(key, 2)));
        }
        tree.check();
        before.check();
    }

    #[test]
    fn any_position_may_be_looked_up() {
        let mut tree = Tree::new();
        assert_eq!(tree.at(Position::default()), None);
        for key in 0..20 {
            tree.insert(row(key, 1));
        }
        let positions = (0..CHILDREN_MAX.pow(2) as u32).map(Position);
        let found = positions.inspect(|it| tree.prefetch_at(*it));
        assert_eq!(found.filter_map(|it| tree.at(it)).count(), 20);
    }
}
