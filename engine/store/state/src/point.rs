//! A hash index beside the tree, for lookups of single keys.
//!
//! A lookup is one probe and one comparison, where the tree visits four nodes. The index is split by
//! bits of the hash into about a thousand small tables, so growth moves a thousandth of the rows at a
//! time. It stores half of each row's hash, so moving a row does not read it, and the row's position in the
//! tree, so replacing it needs no search there. The tables get unequal shares of
//! the rows, the first twice as many as the last: equal tables would all double within a few percent of
//! growth, and then all be half empty.
//!
//! The index holds only the current state (views read the tree), is never iterated (its order differs
//! between servers), and always holds every row of its tree. For a while after a prefix is removed it
//! also holds removed rows (see [`crate::table`]).

use ahash::RandomState;
use arrayvec::ArrayVec;
use hashbrown::{HashTable, hash_table::Entry};

use crate::{
    prefetch::prefetch,
    tree::{Keyed, Position},
};

/// Number of tables. At 10,000,000 rows the growth of one moves 10,000 rows (about 100 µs).
const PARTS: usize = 1024;
/// Keys whose cache misses [`PointIndex::probe`] overlaps.
pub(crate) const PROBED_TOGETHER: usize = 32;

/// Mean memory of the index for each row, bytes.
pub(crate) const POINT_BYTES_PER_ROW: u64 = 40;
/// A part with room for fewer rows never shrinks.
const SHRINKING_ROWS_MIN: usize = 64;

#[derive(Debug)]
struct Slot<T> {
    hash: u32,
    position: Position,
    row: T,
}

/// The hash within a part. `hashbrown` places by the lowest bits and tags by the highest.
#[inline]
fn wide(hash: u32) -> u64 {
    u64::from(hash) << 32 | u64::from(hash)
}

/// Finds rows by their exact key.
#[derive(Debug)]
pub struct PointIndex<T> {
    hasher: RandomState,
    parts: Vec<HashTable<Slot<T>>>,
}

impl<T: Keyed> Default for PointIndex<T> {
    fn default() -> Self {
        Self::new()
    }
}

impl<T: Keyed> PointIndex<T> {
    /// An empty index.
    pub fn new() -> Self {
        Self {
            hasher: RandomState::new(),
            parts: (0..PARTS).map(|_| HashTable::new()).collect(),
        }
    }

    /// The number of a key's part, and its hash there.
    #[inline]
    fn locate(&self, key: &[u8]) -> (usize, u32) {
        let hash = self.hasher.hash_one(key);
        (Self::part(hash), hash as u32)
    }

    /// The part is chosen by bits that are not used within it.
    fn part(hash: u64) -> usize {
        // u(2 + u)/3 for a uniform u from 0 to 1 has a density that falls from 3/2 to 3/4.
        let uniform = (hash >> 32) & 0xffff;
        let skewed = uniform * ((2 << 16) + uniform) / 3;
        ((skewed * PARTS as u64) >> 32) as usize
    }

    /// The row of this key.
    pub fn get(&self, key: &[u8]) -> Option<&T> {
        let (part, hash) = self.locate(key);
        let same = |slot: &Slot<T>| slot.hash == hash && slot.row.key() == key;
        Some(&self.parts[part].find(wide(hash), same)?.row)
    }

    /// For each of at most [`PROBED_TOGETHER`] keys, the row that probably has it. Reads no row.
    pub(crate) fn probe(
        &self,
        keys: &[&[u8]],
    ) -> ArrayVec<Option<(&T, Position)>, PROBED_TOGETHER> {
        // Short loops, so that the processor has the loads of several keys in flight.
        let locate = |key: &&[u8]| {
            let (part, hash) = self.locate(key);
            let part = &self.parts[part];
            prefetch(std::ptr::from_ref(part).cast(), size_of_val(part));
            (part, wide(hash))
        };
        let parts: ArrayVec<_, PROBED_TOGETHER> = keys.iter().map(locate).collect();
        let slots: ArrayVec<_, PROBED_TOGETHER> = (parts.iter())
            .map(|(part, hash)| {
                let slot = part.iter_hash(*hash).next()?;
                prefetch(std::ptr::from_ref(slot).cast(), size_of::<Slot<T>>());
                Some(slot)
            })
            .collect();
        let found = slots
            .iter()
            .map(|slot| slot.map(|it| (&it.row, it.position)));
        found.collect()
    }

    /// Inserts a row; returns the row it replaced.
    pub fn insert(&mut self, row: T) -> Option<T> {
        self.insert_with(row, |_| Position::default())
    }

    /// [`Self::insert`]. `place` gets the row that is replaced with its position, and returns that of `row`.
    #[inline]
    pub(crate) fn insert_with(
        &mut self,
        row: T,
        place: impl FnOnce(Option<(&T, Position)>) -> Position,
    ) -> Option<T> {
        let (part, hash) = self.locate(row.key());
        let same = |slot: &Slot<T>| slot.hash == hash && slot.row.key() == row.key();
        match self.parts[part].entry(wide(hash), same, |slot| wide(slot.hash)) {
            Entry::Occupied(slot) => {
                let slot = slot.into_mut();
                slot.position = place(Some((&slot.row, slot.position)));
                Some(std::mem::replace(&mut slot.row, row))
            }
            Entry::Vacant(vacant) => {
                let position = place(None);
                vacant.insert(Slot {
                    hash,
                    position,
                    row,
                });
                None
            }
        }
    }

    /// Removes the row with this key.
    pub fn remove(&mut self, key: &[u8]) -> Option<T> {
        let (part, hash) = self.locate(key);
        let same = |slot: &Slot<T>| slot.hash == hash && slot.row.key() == key;
        let slot = self.parts[part].find_entry(wide(hash), same).ok()?;
        let row = slot.remove().0.row;
        self.shrink(part);
        Some(row)
    }

    /// Frees the room of a part that has lost most of its rows.
    fn shrink(&mut self, part: usize) {
        let part = &mut self.parts[part];
        if part.capacity() > SHRINKING_ROWS_MIN + 8 * part.len() {
            part.shrink_to(2 * part.len(), |slot| wide(slot.hash));
        }
    }

    /// Removes the row with this key if `unwanted` returns true for it.
    pub fn remove_if(&mut self, key: &[u8], unwanted: impl FnOnce(&T) -> bool) {
        let (part, hash) = self.locate(key);
        let same = |slot: &Slot<T>| slot.hash == hash && slot.row.key() == key;
        if let Ok(slot) = self.parts[part].find_entry(wide(hash), same)
            && unwanted(&slot.get().row)
        {
            slot.remove();
            self.shrink(part);
        }
    }

    /// Empties the index and returns its parts, each small enough to be dropped in one step.
    pub fn take_parts(&mut self) -> Vec<DiscardedPart<T>> {
        self.parts
            .iter_mut()
            .filter(|part| !part.is_empty())
            .map(|part| DiscardedPart(std::mem::take(part)))
            .collect()
    }

    /// Number of rows.
    pub fn len(&self) -> usize {
        self.parts.iter().map(HashTable::len).sum()
    }

    /// Whether the index is empty.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

/// A piece of a discarded index; dropping it drops its rows' references.
#[derive(Debug)]
pub struct DiscardedPart<T>(HashTable<Slot<T>>);

impl<T> DiscardedPart<T> {
    /// Number of rows.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether the part is empty.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::row::IndexRow;

    #[test]
    fn the_first_part_gets_twice_as_many_rows_as_the_last() {
        let mut shares = vec![0u32; PARTS];
        for high in 0..=u64::from(u16::MAX) {
            shares[PointIndex::<IndexRow>::part(high << 32 | 0xabc)] += 1;
        }
        assert_eq!(shares.iter().sum::<u32>(), 1 << 16);
        let (first, last) = (shares[0], shares[PARTS - 1]);
        assert!(
            (94..=98).contains(&first) && (46..=50).contains(&last),
            "{first} and {last}"
        );
    }

    #[test]
    fn rows_are_found_replaced_and_removed_by_their_whole_key() {
        let mut index = PointIndex::new();
        for n in 0..20_000u64 {
            assert!(
                index
                    .insert(IndexRow::new(&n.to_be_bytes(), wire::Index(n)))
                    .is_none()
            );
        }
        assert_eq!(index.len(), 20_000);
        let new = IndexRow::new(&7u64.to_be_bytes(), wire::Index(0));
        assert_eq!(
            index.insert(new).map(|old| old.index()),
            Some(wire::Index(7))
        );
        assert!(index.get(&20_000u64.to_be_bytes()).is_none());
        index.remove_if(&7u64.to_be_bytes(), |row| row.index() == wire::Index(7));
        assert_eq!(
            index.get(&7u64.to_be_bytes()).map(|row| row.index()),
            Some(wire::Index(0))
        );
        assert!(
            index.remove(&7u64.to_be_bytes()).is_some()
                && index.remove(&7u64.to_be_bytes()).is_none()
        );
        assert_eq!(
            index
                .take_parts()
                .iter()
                .map(DiscardedPart::len)
                .sum::<usize>(),
            19_999
        );
        assert!(index.is_empty());
    }
}
