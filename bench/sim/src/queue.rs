//! The simulator's event queue, ordered by virtual time.
//!
//! Time jumps from one event to the next. Events at the same time are delivered in the order in which
//! they were scheduled, so the order is deterministic.

use std::{cmp::Reverse, collections::BinaryHeap};

/// Bits of a key that give an event's position in `whats`: 16 million at a time.
const PLACE_BITS: u32 = 24;
/// What is due within so long is due soon, ns.
const SOON_NS: u64 = 4_000_000;

/// Time, order and place in `whats` as one number: a heap moves and compares what it holds all the time.
type Key = Reverse<u128>;

/// Scheduled events.
pub struct Queue<T> {
    /// Nearly everything passes through here, and so not by the many time limits that lie in `later`.
    soon: BinaryHeap<Key>,
    later: BinaryHeap<Key>,
    now_ns: u64,
    whats: Vec<Option<T>>,
    free: Vec<usize>,
    order: u64,
}

impl<T> Default for Queue<T> {
    fn default() -> Self {
        Self {
            soon: BinaryHeap::new(),
            later: BinaryHeap::new(),
            now_ns: 0,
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
        assert!(place < 1 << PLACE_BITS, "too many pending events");
        let low = self.order << PLACE_BITS | place as u64;
        let heap = match at_ns < self.now_ns + SOON_NS {
            true => &mut self.soon,
            false => &mut self.later,
        };
        heap.push(Reverse(u128::from(at_ns) << 64 | u128::from(low)));
    }

    /// The next event and its time.
    pub fn next(&mut self) -> Option<(u64, T)> {
        let Reverse(key) = match self.soon.peek() > self.later.peek() {
            true => self.soon.pop(),
            false => self.later.pop(),
        }?;
        let (at_ns, place) = ((key >> 64) as u64, key as usize % (1 << PLACE_BITS));
        self.now_ns = at_ns;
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

    #[test]
    fn what_was_far_off_is_not_overtaken_by_what_is_asked_for_later() {
        let mut queue = Queue::default();
        queue.at(SOON_NS + 1, 'b');
        queue.at(SOON_NS - 1, 'a');
        assert_eq!(queue.next(), Some((SOON_NS - 1, 'a')));
        queue.at(SOON_NS + 2, 'd');
        queue.at(SOON_NS + 1, 'c');
        let order: String = std::iter::from_fn(|| queue.next()).map(|it| it.1).collect();
        assert_eq!(order, "bcd");
    }
}
