//! The in-memory state store: tables, indexes and transactions.
//!
//! Modelled on Consul's memdb-based state store: [tables](schema) with [indexes](index) are declared in
//! one place, changed by [transactions](txn), and read at one point in time. memdb keeps an immutable
//! radix tree per index and gives every node a channel. Here a table is a [copy-on-write tree](tree) by
//! primary key, a [hash index](point) for single keys, and a tree of entries for each other index. One
//! thread owns all of it, so there are no locks.
//!
//! From the bottom: `tree` and `point` hold rows; `row` and `records` define them; `index` and
//! `secondary` find them by other keys; `table` keeps one table's parts consistent; `schema` lists the
//! tables; `txn` changes them; `switch` replaces them after a restore; `kv` reads them as Consul's KV
//! endpoints do; `ttl` keeps the deadlines of keys.
//!
//! Internal to curia: this API may change in any release.

mod acl_mode;
pub mod canonical;
pub mod ends;
mod feature;
pub mod index;
mod kv;
mod kv_query;
pub mod locality;
mod memory;
pub mod metadata;
pub mod msgpack;
pub mod point;
pub mod prefetch;
pub mod records;
pub mod row;
pub mod schema;
mod secondary;
mod switch;
pub mod system;
pub mod table;
pub mod tree;
pub mod ttl;
pub mod txn;
pub mod work;

#[cfg(test)]
mod conformance;
#[cfg(test)]
mod samples;
#[cfg(test)]
mod tests;

pub use acl_mode::AclMode;
pub use feature::Feature;
pub use kv::{KvKeys, KvList, name_end};
pub use kv_query::KvQuery;
pub use memory::{StateMemory, StatePart};
pub use records::RecordRow;
pub use row::{IndexRow, KvRow};
use schema::Change;
pub use schema::{TableViews, Tables};
use switch::Offset;
pub use switch::is_switch;
use table::Release;
pub use ttl::TtlView;
pub use txn::Txn;

/// Estimated memory of a key in the tree and the point index, beside that of its row, bytes.
pub const KEY_OVERHEAD_BYTES: u64 = tree::NODE_BYTES_PER_ROW + point::POINT_BYTES_PER_ROW;

/// Default size of a shard's history of changes, bytes.
pub const HISTORY_BYTES_DEFAULT: usize = 16 << 20;

/// All tables of one shard.
#[derive(Debug)]
pub struct Store {
    tables: Tables,
    /// Selects the rules by which commands are applied; 1 at the start of every log.
    feature_level: u32,
    offset: Offset,
    /// Undo log of the transaction under way; empty between transactions.
    changes: Vec<Change>,
    ends: ends::Ends,
    /// Tables of replaced states, to be freed incrementally.
    leftovers: Vec<Box<dyn Release>>,
}

impl Default for Store {
    fn default() -> Self {
        Self::with_tables(Tables::default())
    }
}

impl Store {
    /// An empty store.
    pub fn new() -> Self {
        Self::default()
    }

    /// A store that holds `tables`, as loaded from a snapshot.
    pub fn with_tables(tables: Tables) -> Self {
        Self {
            offset: Offset::of(&tables),
            tables,
            feature_level: 1,
            changes: Vec::new(),
            ends: ends::Ends::default(),
            leftovers: Vec::new(),
        }
    }

    /// The feature level of this state.
    pub fn feature_level(&self) -> u32 {
        self.feature_level
    }

    /// Sets the feature level, as loaded from a snapshot.
    pub fn set_feature_level(&mut self, level: u32) {
        self.feature_level = level;
    }

    /// The tables, for reads.
    pub fn tables(&self) -> &Tables {
        &self.tables
    }

    /// Begins a transaction.
    #[inline]
    pub fn begin(&mut self) -> Txn<'_> {
        Txn::new(self)
    }

    /// The state as it is now, for as long as the views are kept. O(1).
    pub fn views(&self) -> TableViews {
        self.tables.views()
    }

    /// Digest of all rows of all tables.
    pub fn digest(&self) -> u64 {
        self.tables.digest()
    }

    /// The estimated memory. Replaced states count as held until they are freed.
    pub fn memory(&self) -> StateMemory {
        let held = self.leftovers.iter().map(|it| it.bytes()).sum();
        self.tables.memory() + StateMemory { live: 0, held }
    }

    /// The part of [`Self::memory`] that tombstones take, bytes.
    pub fn tombstone_bytes(&self) -> u64 {
        self.tables.tombstones.memory().live
    }

    /// Replaces the state with `new`. Views of the old state stay valid; [`Self::release_some`] frees it.
    pub fn replace(&mut self, new: Self) {
        let old = std::mem::replace(&mut self.tables, new.tables);
        self.feature_level = new.feature_level;
        self.offset = new.offset;
        self.leftovers.extend(old.discard());
        self.leftovers.extend(new.leftovers);
    }

    /// Frees about `rows` rows left by dropped views, removed prefixes and replaced states; true while more
    /// remain. The shard calls this in its turns: writes free a few rows too, but never a replaced state.
    pub fn release_some(&mut self, rows: usize) -> bool {
        let more = self.tables.release_some(rows);
        // All of them, since a view may keep one for long.
        let each = rows.div_ceil(self.leftovers.len().max(1));
        self.leftovers.retain_mut(|it| it.release_some(each));
        more || !self.leftovers.is_empty()
    }
}
