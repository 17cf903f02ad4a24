//! What happens next?
//!
//! Virtual time goes from one happening to the next. Two at the same moment come in the order they
//! were asked for, so that nothing is left to the queue's whim.

use std::{cmp::Reverse, collections::BinaryHeap};

/// Bits of a key that say where in `whats` a happening lies: 16 million at a time.
const PLACE_BITS: u32 = 24;

/// Happenings to come.
pub struct Queue<T> {
    /// Time, order and place in `whats` as one number: a heap moves and compares what it holds all the time.
    heap: BinaryHeap<Reverse<u128>>,
    whats: Vec<Option<T>>,
    free: Vec<usize>,
    order: u64,
}

impl<T> Default for Queue<T> {
    fn default() -> Self {
        Self {
            heap: BinaryHeap::new(),
            whats: Vec::new(),
            free: Vec::new(),
            order: 0,
        }
    }
}

impl<T> Queue<T> {
    /// Lets something happen at this time, ns.
    pub fn at(&mut self, at_ns: u64, what: T) {
        self.order += 1;
        let place = match self.free.pop() {
            Some(place) => {
                self.whats[place] = Some(what);
                place
            }
            None => {
                self.whats.push(Some(what));
                self.whats.len() - 1
            }
        };
        assert!(place < 1 << PLACE_BITS, "happenings breed without end");
        let low = self.order << PLACE_BITS | place as u64;
        self.heap
            .push(Reverse(u128::from(at_ns) << 64 | u128::from(low)));
    }

    /// The next happening and its time.
    pub fn next(&mut self) -> Option<(u64, T)> {
        let Reverse(key) = self.heap.pop()?;
        let (at_ns, place) = ((key >> 64) as u64, key as usize % (1 << PLACE_BITS));
        self.free.push(place);
        self.whats[place].take().map(|what| (at_ns, what))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_due_first_comes_first_and_equals_in_the_order_asked_for() {
        let mut queue = Queue::default();
        for (at, what) in [(5, 'd'), (1, 'a'), (3, 'b'), (3, 'c')] {
            queue.at(at, what);
        }
        let order: Vec<_> = std::iter::from_fn(|| queue.next()).collect();
        assert_eq!(order, [(1, 'a'), (3, 'b'), (3, 'c'), (5, 'd')]);
        queue.at(9, 'e');
        assert_eq!((queue.next(), queue.next()), (Some((9, 'e')), None));
        assert_eq!(queue.whats.len(), 4, "places are used again");
    }
}
