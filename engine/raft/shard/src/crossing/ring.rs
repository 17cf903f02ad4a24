//! A table of requests under way, by ids that it gives out in rising order.
//!
//! Most requests end in the order of their arrival, so they lie in a ring: no hashing, and consecutive requests share
//! cache lines. One that outlasts its neighbours moves to a hash map, or the ring would grow behind it.
//!
//! Invariant: after an insertion the ring has at most [`GAPS_MAX`] more gaps than values.

use std::collections::VecDeque;

use ahash::AHashMap;

/// Places of ended requests that the ring keeps, beyond one for each request in it.
const GAPS_MAX: usize = 1024;

/// Values by id. The first id is 1, and none is used twice.
#[derive(Debug)]
pub(super) struct IdRing<T> {
    /// The id of the ring's front.
    first: u64,
    ring: VecDeque<Option<T>>,
    /// The values in the ring.
    values: usize,
    lasting: AHashMap<u64, T>,
}

impl<T> Default for IdRing<T> {
    fn default() -> Self {
        Self {
            first: 1,
            ring: VecDeque::new(),
            values: 0,
            lasting: AHashMap::new(),
        }
    }
}

impl<T> IdRing<T> {
    /// Stores a value, and returns its id. One that `lasts`, such as a blocking query, never enters the ring.
    #[inline]
    pub(super) fn insert(&mut self, value: T, lasts: bool) -> u64 {
        let id = self.first + self.ring.len() as u64;
        if lasts {
            self.lasting.insert(id, value);
            self.ring.push_back(None);
        } else {
            self.ring.push_back(Some(value));
            self.values += 1;
        }
        while self.ring.len() > 2 * self.values + GAPS_MAX {
            self.shorten();
        }
        id
    }

    #[cold]
    fn shorten(&mut self) {
        if let Some(Some(value)) = self.ring.pop_front() {
            self.values -= 1;
            self.lasting.insert(self.first, value);
        }
        self.first += 1;
    }

    #[inline]
    pub(super) fn remove(&mut self, id: u64) -> Option<T> {
        let place = (id.checked_sub(self.first)).and_then(|at| self.ring.get_mut(at as usize));
        let Some(value) = place.and_then(Option::take) else {
            return self.lasting.remove(&id);
        };
        self.values -= 1;
        while self.ring.front().is_some_and(Option::is_none) {
            self.ring.pop_front();
            self.first += 1;
        }
        Some(value)
    }

    pub(super) fn len(&self) -> usize {
        self.values + self.lasting.len()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use curia_fault::Rng;

    use super::*;

    #[test]
    fn a_request_that_does_not_end_keeps_at_most_gaps_max_places() {
        let mut ring = IdRing::default();
        let (slow, parked) = (ring.insert("slow", false), ring.insert("parked", true));
        for _ in 0..3 * GAPS_MAX {
            let id = ring.insert("fast", false);
            assert!(ring.ring.len() <= GAPS_MAX + 4);
            assert_eq!(ring.remove(id), Some("fast"));
        }
        assert!(ring.ring.is_empty());
        let removed = [slow, parked, slow].map(|id| ring.remove(id));
        assert_eq!(removed, [Some("slow"), Some("parked"), None]);
    }

    #[test]
    fn it_behaves_like_a_map_with_rising_ids() {
        let (mut ring, mut map, mut draw) = (IdRing::default(), BTreeMap::new(), Rng(1));
        for id in 1..20_000 {
            assert_eq!(ring.insert(id, draw.below(10) == 0), id);
            map.insert(id, id);
            for back in [4, 4, 4, 40, id] {
                let gone = (id + 1).saturating_sub(draw.below(back));
                assert_eq!(ring.remove(gone), map.remove(&gone));
            }
            assert_eq!(ring.len(), map.len());
        }
    }
}
