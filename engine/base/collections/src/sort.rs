//! One stable sort for all lists that no frequent request sorts.
//!
//! It sorts the positions of the items, and compares through a trait object. So a caller compiles only its
//! comparison and a swap, and pays with an allocation and an indirect call for each comparison.

use std::cmp::Ordering;

/// The stable sorts of slices, with the same results.
pub trait ColdSort<T> {
    /// As [`slice::sort`].
    fn cold_sort(&mut self)
    where
        T: Ord,
    {
        self.cold_sort_by(T::cmp);
    }

    /// As [`slice::sort_by_key`].
    fn cold_sort_by_key<K: Ord>(&mut self, mut key: impl FnMut(&T) -> K) {
        self.cold_sort_by(|a, b| key(a).cmp(&key(b)));
    }

    /// As [`slice::sort_by`].
    fn cold_sort_by(&mut self, compare: impl FnMut(&T, &T) -> Ordering);

    /// As [`slice::sort_by_cached_key`].
    fn cold_sort_by_cached_key<K: Ord>(&mut self, key: impl FnMut(&T) -> K);
}

impl<T> ColdSort<T> for [T] {
    fn cold_sort_by(&mut self, mut compare: impl FnMut(&T, &T) -> Ordering) {
        let swaps = sorting_swaps(self.len(), &mut |a, b| compare(&self[a], &self[b]));
        apply(self, &swaps);
    }

    fn cold_sort_by_cached_key<K: Ord>(&mut self, key: impl FnMut(&T) -> K) {
        let keys = Vec::from_iter(self.iter().map(key));
        let swaps = sorting_swaps(keys.len(), &mut |a, b| keys[a].cmp(&keys[b]));
        apply(self, &swaps);
    }
}

/// For each position in turn, the position to swap it with, so that the items end up sorted.
#[inline(never)]
fn sorting_swaps(len: usize, compare: &mut dyn FnMut(usize, usize) -> Ordering) -> Vec<usize> {
    let mut positions = Vec::from_iter(0..len);
    positions.sort_by(|a, b| compare(*a, *b));
    for at in 0..len {
        // An earlier swap may have moved the item, to the position that it recorded.
        while positions[at] < at {
            positions[at] = positions[positions[at]];
        }
    }
    positions
}

fn apply<T>(items: &mut [T], swaps: &[usize]) {
    for (at, other) in swaps.iter().enumerate() {
        items.swap(at, *other);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// All lists of up to six keys out of six, so every permutation and every pattern of equal keys.
    #[test]
    fn the_order_is_that_of_the_stable_sort() {
        for len in 0..=6 {
            for digits in 0..6u32.pow(len) {
                let items = Vec::from_iter((0..len).map(|at| (digits / 6u32.pow(at) % 6, at)));
                let mut expected = items.clone();
                expected.sort_by_key(|item| item.0);
                let sorted_by = |sort: fn(&mut [(u32, u32)])| {
                    let mut sorted = items.clone();
                    sort(&mut sorted);
                    sorted
                };
                assert_eq!(sorted_by(|list| list.cold_sort()), expected);
                assert_eq!(
                    sorted_by(|list| list.cold_sort_by_key(|item| item.0)),
                    expected
                );
                assert_eq!(
                    sorted_by(|list| list.cold_sort_by_cached_key(|item| item.0)),
                    expected
                );
            }
        }
    }
}
