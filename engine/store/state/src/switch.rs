//! Replaces the state with a restored one, and keeps the index offset that this raises.
//!
//! The index that clients see is the log index plus the offset. The offset is a row of the system metadata, so
//! Raft snapshots and digests include it. The row's modify index is the index of the last switch.

use wire::Index;

use crate::{
    Store, Tables, Txn,
    schema::Change,
    system::{Codec, Decimal, IndexOffset, SystemRow},
};

/// A copy of the row [`IndexOffset`], which every write and most reads need.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct LastSwitch {
    offset: u64,
    index: Index,
}

impl LastSwitch {
    pub(crate) fn of(tables: &Tables) -> Self {
        let row = tables.system_metadata.get(&IndexOffset.primary_key());
        row.map_or_else(Self::default, |row| Self {
            // Loading a snapshot must not panic, whatever it holds.
            offset: Decimal::decode(&row.value).unwrap_or(0),
            index: Index(row.modify_index),
        })
    }
}

/// Whether a change marks a switch. The rows that the switch replaced are not reported as changes.
pub fn is_switch(change: &Change) -> bool {
    IndexOffset.is_set_by(change)
}

impl Store {
    /// The index that clients see, minus the log index. It is 0 until a restore raises it.
    #[inline]
    pub fn index_offset(&self) -> u64 {
        self.last_switch.offset
    }

    /// Index of the last switch to a restored state; 0 for none. Only a single key has a lower `X-Consul-Index`.
    #[inline]
    pub fn switch_index(&self) -> Index {
        self.last_switch.index
    }

    /// Takes over a state that is no longer needed, for [`Self::release_some`] to free.
    #[doc(hidden)]
    pub fn discard(&mut self, other: Self) {
        self.leftovers.extend(other.tables.discard());
        self.leftovers.extend(other.leftovers);
    }

    /// Whether a replaced or discarded state is not freed yet.
    #[doc(hidden)]
    pub fn has_leftovers(&self) -> bool {
        !self.leftovers.is_empty()
    }
}

#[doc(hidden)]
impl Txn<'_> {
    /// See [`Store::index_offset`].
    #[inline]
    pub fn index_offset(&self) -> u64 {
        self.store.index_offset()
    }

    /// See [`Store::switch_index`].
    pub fn switch_index(&self) -> Index {
        self.store.switch_index()
    }

    /// See [`Store::discard`].
    pub fn discard(&mut self, other: Store) {
        self.store.discard(other);
    }

    /// Replaces the state with `new` in O(1), except for the feature level, the system metadata and the
    /// lock-delays. The entry that is being applied gets the index `to` instead of `from`.
    ///
    /// No rollback undoes this, and [`Self::changes`] starts again.
    pub fn switch_to(&mut self, mut new: Store, from: Index, to: Index) {
        assert!(from <= to, "indexes never fall");
        self.settle();
        let offset = self.index_offset() + (to.0 - from.0);
        let old = &mut *self.store;
        old.changes.clear();
        std::mem::swap(
            &mut old.tables.system_metadata,
            &mut new.tables.system_metadata,
        );
        std::mem::swap(&mut old.tables.lock_delays, &mut new.tables.lock_delays);
        new.feature_level = old.feature_level;
        old.replace(new);
        self.set_system(IndexOffset, &offset, to);
        self.store.last_switch = LastSwitch::of(self.tables());
    }
}
