//! Collects into ordered maps and sets by insertion.
//!
//! Their `collect`, `from_iter` and `from` sort the items first, and so compile another copy of the sort.

use std::collections::{BTreeMap, BTreeSet};

/// Replaces `collect` for ordered maps and sets.
pub trait Collect: Iterator + Sized {
    /// The pairs as a map. The last value of a key wins.
    fn collect_map<K: Ord, V>(self) -> BTreeMap<K, V>
    where
        Self: Iterator<Item = (K, V)>,
    {
        self.collect_by_extend()
    }

    /// The items as a set.
    fn collect_set(self) -> BTreeSet<Self::Item>
    where
        Self::Item: Ord,
    {
        self.collect_by_extend()
    }

    /// The same for a collection that contains such a map, as a JSON object does.
    fn collect_by_extend<C: Default + Extend<Self::Item>>(self) -> C {
        let mut collection = C::default();
        collection.extend(self);
        collection
    }
}

impl<I: Iterator> Collect for I {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_results_are_those_of_collect() {
        let pairs = [(2, 'a'), (1, 'b'), (2, 'c')];
        assert_eq!(pairs.into_iter().collect_map(), BTreeMap::from(pairs));
        let items = [2, 1, 2];
        assert_eq!(items.into_iter().collect_set(), BTreeSet::from(items));
    }
}
