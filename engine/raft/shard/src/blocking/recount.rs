//! Counts the blocked queries again from each structure that holds them, for the invariants of a shard.
//!
//! It walks the ordered sets and not the hash tables, whose capacity may be far above their length.

use super::BlockingQueries;

/// The content of the structures of [`BlockingQueries`].
#[derive(Debug, Default)]
pub(crate) struct Recount {
    /// Deadlines that belong to a blocked query.
    pub deadlines: usize,
    /// Queries that are in the list of a key or prefix, at the position that they record.
    pub parked: usize,
    /// Woken queries, including those that have been removed since.
    pub woken: usize,
    /// Deadlines and list items without such a query, and places without any.
    pub orphans: usize,
    /// The keys and prefixes: by hash, in order and by length.
    pub places: [usize; 3],
}

impl BlockingQueries {
    /// The number of items that [`Self::recount`] visits, within a small factor.
    pub(crate) fn recount_items(&self) -> usize {
        self.len() + self.woken.len()
    }

    pub(crate) fn recount(&self) -> Recount {
        let mut count = Recount {
            woken: self.woken.iter().map(ExactSizeIterator::len).sum(),
            ..Recount::default()
        };
        for (deadline_ns, ticket) in &self.deadlines {
            match self.waiters.get(ticket) {
                Some(parked) if parked.deadline_ns == *deadline_ns => count.deadlines += 1,
                _ => count.orphans += 1,
            }
        }
        for places in [&self.keys, &self.prefixes, &self.folders, &self.subjects] {
            count.places[0] += places.by_key.len();
            count.places[1] += places.order.len();
            count.places[2] += places.lengths.values().sum::<usize>();
            for key in &places.order {
                let Some(place) = places.by_key.get(key).filter(|it| !it.is_empty()) else {
                    count.orphans += 1;
                    continue;
                };
                for (at, ticket) in (0..).zip(&place.rows).chain((0..).zip(&place.names)) {
                    match self.waiters.get(ticket) {
                        Some(parked) if parked.at == at => count.parked += 1,
                        _ => count.orphans += 1,
                    }
                }
            }
        }
        count
    }

    /// Drops all places, so that no change wakes their queries.
    #[cfg(test)]
    pub(crate) fn lose_places(&mut self) {
        self.keys = Default::default();
    }
}
