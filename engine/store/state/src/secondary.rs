//! Secondary indexes, which find rows by something other than the primary key.
//!
//! An index is a tree of entries {index key, primary key}, ordered by both. Entries hold no row, so a
//! write that leaves the index key unchanged does not touch the index. For KV rows without a session
//! that is every write.
//!
//! ```text
//! +-----------+-------------+------------+
//! | index key | primary key | length u32 |     length: of the index key, big-endian
//! +-----------+-------------+------------+
//! ```
//!
//! The length also distinguishes entries whose two keys concatenate to the same bytes.

use std::rc::Rc;

use arrayvec::ArrayVec;

use crate::{
    index::{IndexDef, IndexError, Key, Keys},
    memory::{StateMemory, block_bytes},
    prefetch::{RC_HEADER_BYTES, prefetch},
    tree::{Cursor, Graveyard, Keyed, Tree},
};

/// Entries whose rows are prefetched together. Those rows must fit the first-level cache.
const LOOKAHEAD_ENTRIES: usize = if cfg!(test) { 3 } else { 16 };

/// One entry, see the [module](self).
#[derive(Clone, Debug)]
pub struct IndexEntry(Rc<[u8]>);

impl IndexEntry {
    /// The bytes of an entry, in `buffer`.
    fn encode<'b>(key: &[u8], primary: &[u8], buffer: &'b mut Key) -> &'b [u8] {
        let length =
            u32::try_from(key.len()).expect("index keys are made of rows, which are far smaller");
        buffer.clear();
        buffer
            .raw(key)
            .raw(primary)
            .raw(&length.to_be_bytes())
            .as_bytes()
    }

    fn split(&self) -> (&[u8], &[u8]) {
        let (keys, length) = self
            .0
            .split_last_chunk::<4>()
            .expect("an entry ends in a length");
        keys.split_at(u32::from_be_bytes(*length) as usize)
    }
}

impl Keyed for IndexEntry {
    fn key(&self) -> &[u8] {
        &self.0
    }
    #[inline]
    fn heap_bytes(&self) -> usize {
        block_bytes(RC_HEADER_BYTES + self.0.len())
    }
    #[inline]
    fn prefetch_heap(&self) {
        prefetch(self.0.as_ptr(), self.0.len());
    }
}

/// A cursor over the primary keys under one index key, at one point in time.
#[derive(Debug)]
pub(crate) struct Entries {
    entries: Cursor<IndexEntry>,
    key_bytes: usize,
    /// Entries that [`Self::look_ahead`] has returned and no scan has passed.
    ahead: usize,
}

impl Entries {
    /// Moves before the first entry that is at least this index key and primary key.
    pub(crate) fn seek(&mut self, keys: &[u8]) {
        self.entries.seek(keys);
        self.ahead = 0;
    }

    /// The next few primary keys, or none while some of the last call's are left. A scan then ends after them.
    pub(crate) fn look_ahead(&mut self) -> ArrayVec<&[u8], LOOKAHEAD_ENTRIES> {
        if self.ahead > 0 {
            return ArrayVec::new();
        }
        let next = self.entries.peek(LOOKAHEAD_ENTRIES);
        self.ahead = next.len();
        next.iter().for_each(IndexEntry::prefetch_heap);
        next.iter().map(|entry| entry.split().1).collect()
    }

    /// Calls `each` with some of the next primary keys, until it returns false. Returns false at the end.
    pub(crate) fn scan(&mut self, mut each: impl FnMut(&[u8]) -> bool) -> bool {
        self.entries.scan(|entry| {
            let (index_key, primary) = entry.split();
            let is_last_ahead = self.ahead == 1;
            self.ahead = self.ahead.saturating_sub(1);
            // A longer index key that starts like this one is another key.
            (index_key.len() != self.key_bytes || each(primary)) && !is_last_ahead
        })
    }
}

/// One index of a table.
#[derive(Debug)]
pub(crate) struct Secondary<R: 'static> {
    def: IndexDef<R>,
    entries: Tree<IndexEntry>,
    /// Index keys of the old and the new row, between `prepare` and `apply`.
    going: Keys,
    coming: Keys,
    /// Scratch space for an entry.
    buffer: Key,
}

impl<R> Secondary<R> {
    pub(crate) fn new(def: IndexDef<R>) -> Self {
        Self {
            def,
            entries: Tree::new(),
            going: Keys::default(),
            coming: Keys::default(),
            buffer: Key::default(),
        }
    }

    pub(crate) fn name(&self) -> &'static str {
        self.def.name
    }

    pub(crate) fn def(&self) -> &IndexDef<R> {
        &self.def
    }

    /// Computes the keys for replacing `old` by `new` and checks the constraints. Changes no entry.
    #[inline(never)]
    pub(crate) fn prepare(&mut self, old: Option<&R>, new: Option<&R>) -> Result<(), IndexError> {
        self.going.clear();
        self.coming.clear();
        if let (Some(old), Some(new)) = (old, new)
            && self.def.has_same_keys(old, new)
        {
            return Ok(());
        }
        if let Some(old) = old {
            self.def.keys_of(old, &mut self.going)?;
        }
        if let Some(new) = new {
            self.def.keys_of(new, &mut self.coming)?;
        }
        if self.def.attributes.unique {
            // A key that the old row already has is not a conflict.
            let taken = |key: &[u8]| !self.going.contains(key) && self.has(key);
            if self.coming.iter().any(taken) {
                return Err(IndexError::NotUnique {
                    index: self.def.name,
                });
            }
        }
        Ok(())
    }

    /// Calls `change` with a row, and follows it if that returns true. The index must not be unique.
    pub(crate) fn amend(&mut self, row: &mut R, change: impl FnOnce(&mut R) -> bool)
    where
        R: Keyed,
    {
        debug_assert!(!self.def.attributes.unique);
        (self.def.keys_of(row, &mut self.going)).expect("a stored row fits its indexes");
        if !change(row) {
            return;
        }
        (self.def.keys_of(row, &mut self.coming)).expect("an amended row fits its index");
        match (self.going.only(), self.coming.only()) {
            // The entry keeps its memory, unless a view has it too.
            (Some(old), Some(new)) if old.len() == new.len() => {
                let old = IndexEntry::encode(old, row.key(), &mut self.buffer);
                let mut entry = self.entries.remove_present(old);
                Rc::make_mut(&mut entry.0)[..new.len()].copy_from_slice(new);
                self.entries.insert(entry);
            }
            _ => self.apply(row.key()),
        }
    }

    /// Applies the prepared change to the row with this primary key.
    pub(crate) fn apply(&mut self, primary: &[u8]) {
        let Self {
            going,
            coming,
            entries,
            buffer,
            ..
        } = self;
        if going.is_empty() && coming.is_empty() {
            return;
        }
        for key in going.iter().filter(|key| !coming.contains(key)) {
            entries.remove_present(IndexEntry::encode(key, primary, buffer));
        }
        for key in coming.iter().filter(|key| !going.contains(key)) {
            entries.insert(IndexEntry(IndexEntry::encode(key, primary, buffer).into()));
        }
    }

    pub(crate) fn memory(&self) -> StateMemory {
        self.entries.memory()
    }

    /// Number of entries.
    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    /// Removes the entries of all rows whose primary keys start with `prefix`; looks at every entry.
    pub(crate) fn remove_primary_prefix(&mut self, prefix: &[u8]) {
        let mut gone = Vec::new();
        self.scan(&[], |entry| {
            if entry.split().1.starts_with(prefix) {
                gone.push(entry.clone());
            }
            true
        });
        for entry in gone {
            self.entries.remove(entry.key());
        }
    }

    fn has(&self, key: &[u8]) -> bool {
        let mut found = false;
        self.find(key, |_| {
            found = true;
            false
        });
        found
    }

    /// A read-only copy of the index. O(1).
    pub(crate) fn frozen(&self) -> Self {
        Self {
            def: self.def,
            entries: self.entries.frozen(),
            going: Keys::default(),
            coming: Keys::default(),
            buffer: Key::default(),
        }
    }

    /// The primary keys under an index key. `prefix` is that key, `key_bytes` long, and then their prefix.
    pub(crate) fn found(&self, prefix: &[u8], key_bytes: usize) -> Entries {
        Entries {
            entries: self.entries.view().prefix(prefix),
            key_bytes,
            ahead: 0,
        }
    }

    /// Calls `each` with the primary keys under this index key until it returns false.
    pub(crate) fn find(&self, key: &[u8], mut each: impl FnMut(&[u8]) -> bool) {
        self.scan(key, |entry| {
            let (index_key, primary) = entry.split();
            // A longer index key that starts like this one is another key.
            index_key.len() != key.len() || each(primary)
        });
    }

    /// Calls `each` with the index keys that have this prefix, and their primary keys, until it returns false.
    pub(crate) fn find_prefix(&self, prefix: &[u8], mut each: impl FnMut(&[u8], &[u8]) -> bool) {
        self.scan(prefix, |entry| {
            let (index_key, primary) = entry.split();
            // An entry with a shorter index key matches the prefix only through its primary key.
            index_key.len() < prefix.len() || each(index_key, primary)
        });
    }

    fn scan(&self, prefix: &[u8], mut each: impl FnMut(&IndexEntry) -> bool) {
        self.entries.each_within(prefix, &mut each);
    }

    pub(crate) fn release_some(&self, rows: usize) -> bool {
        self.entries.release_some(rows)
    }

    pub(crate) fn graveyard(&self) -> Graveyard<IndexEntry> {
        self.entries.graveyard().clone()
    }

    /// All entries, for checks.
    pub(crate) fn entries(&self) -> Vec<(Vec<u8>, Vec<u8>)> {
        self.entries.check();
        let mut all = Vec::new();
        self.scan(&[], |entry| {
            let (key, primary) = entry.split();
            all.push((key.to_vec(), primary.to_vec()));
            true
        });
        all
    }
}
