//! The map for caches: it evicts the least recently used entries while its kind has no room, and drops idle ones.
//!
//! The functions that change the maps are never inlined, so that only the crate that owns a cache compiles them.

use std::{borrow::Borrow, collections::BTreeMap, time::Duration};

use crate::{Budget, Charge, Kind};

/// The nodes of both maps for one entry, beside its key and value, bytes.
const ENTRY_BYTES: usize = 80;

/// Most entries of a map that is [bounded](Lru::bounded).
pub const RECENT_ENTRIES_MAX: usize = 4096;

/// The time between two [sweeps](Lru::sweep). Idle time is counted in sweeps, so a use reads no clock.
pub const SWEEP_INTERVAL: Duration = Duration::from_secs(10);
/// How long an unused entry stays. The longest blocking query takes less.
pub const IDLE_MAX: Duration = Duration::from_secs(15 * 60);
/// The same for an entry that is kept for an outage of the servers.
pub const OUTAGE_IDLE_MAX: Duration = Duration::from_secs(72 * 3600);

/// A map whose entries draw on a [`Budget`].
#[derive(Debug)]
pub struct Lru<K, V> {
    entries: BTreeMap<K, Entry<V>>,
    /// The keys, by the number of their last use.
    by_use: BTreeMap<u64, K>,
    uses: u64,
    /// `None` if its owner decides on evictions.
    len_max: Option<usize>,
    charge: Charge,
}

#[derive(Debug)]
struct Entry<V> {
    value: V,
    last_use: u64,
    idle_sweeps: u32,
    bytes: usize,
}

impl<K: Ord + Clone, V> Lru<K, V> {
    /// An empty map.
    pub fn new(budget: &Budget, kind: Kind) -> Self {
        Self {
            entries: BTreeMap::new(),
            by_use: BTreeMap::new(),
            uses: 0,
            len_max: Some(usize::MAX),
            charge: budget.charge(kind, 0),
        }
    }

    /// An empty map for entries that become useless without notice, such as those of former versions. They would fill
    /// the budget, so it has at most [`RECENT_ENTRIES_MAX`].
    pub fn bounded(budget: &Budget, kind: Kind) -> Self {
        Self {
            len_max: Some(RECENT_ENTRIES_MAX),
            ..Self::new(budget, kind)
        }
    }

    /// An empty map that is never [trimmed](Self::trim). Its owner evicts, by [`Self::pop`].
    pub fn untrimmed(budget: &Budget, kind: Kind) -> Self {
        Self {
            len_max: None,
            ..Self::new(budget, kind)
        }
    }

    /// The budget that it draws on.
    pub fn budget(&self) -> &Budget {
        self.charge.budget()
    }

    /// The number of entries.
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Whether it has no entries.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// The entries, in the order of their keys.
    pub fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
        self.entries.iter().map(|(key, entry)| (key, &entry.value))
    }

    /// The entries, in the order in which they are evicted.
    pub fn oldest_first(&self) -> impl Iterator<Item = (&K, &V)> {
        (self.by_use.values()).map(|key| (key, &self.entries[key].value))
    }

    /// The entry that is evicted next.
    pub fn oldest(&self) -> Option<(&K, &V)> {
        self.oldest_first().next()
    }

    /// A value, which becomes the most recently used.
    #[inline(never)]
    pub fn get<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<&mut V>
    where
        K: Borrow<Q>,
    {
        let entry = self.entries.get_mut(key)?;
        entry.idle_sweeps = 0;
        if entry.last_use != self.uses {
            let key = self.by_use.remove(&entry.last_use);
            self.uses += 1;
            entry.last_use = self.uses;
            self.by_use.extend(key.map(|key| (self.uses, key)));
        }
        Some(&mut entry.value)
    }

    /// Inserts or replaces an entry, and [trims](Self::trim) the map. `heap_bytes` is what key and value hold that
    /// has no charge of its own.
    #[inline(never)]
    pub fn insert(&mut self, key: K, value: V, heap_bytes: usize) {
        self.remove(&key);
        let bytes = heap_bytes + ENTRY_BYTES + 2 * (2 * size_of::<K>() + size_of::<V>());
        self.charge.set(self.charge.bytes() + bytes);
        self.uses += 1;
        self.by_use.insert(self.uses, key.clone());
        let entry = Entry {
            value,
            last_use: self.uses,
            idle_sweeps: 0,
            bytes,
        };
        self.entries.insert(key, entry);
        self.trim();
    }

    /// Removes an entry, and returns it with its key.
    #[inline(never)]
    pub fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<(K, V)>
    where
        K: Borrow<Q>,
    {
        let (key, entry) = self.entries.remove_entry(key)?;
        self.by_use.remove(&entry.last_use);
        self.charge.set(self.charge.bytes() - entry.bytes);
        Some((key, entry.value))
    }

    /// Removes the least recently used entry.
    pub fn pop(&mut self) -> Option<(K, V)> {
        let key = self.by_use.values().next()?.clone();
        self.remove(&key)
    }

    /// Evicts entries until its kind has room. Call it at intervals too: other kinds may have grown.
    pub fn trim(&mut self) {
        let Some(len_max) = self.len_max else { return };
        while (self.len() > len_max || !self.charge.has_room()) && self.pop().is_some() {}
    }

    /// At each [`SWEEP_INTERVAL`]: drops the entries that have been idle for [`IDLE_MAX`], and trims the map.
    pub fn sweep(&mut self) {
        self.sweep_by(|_, _, idle| idle <= IDLE_MAX);
    }

    /// As [`Self::sweep`]. `keeps` decides on each entry, by the time since its last use.
    pub fn sweep_by(&mut self, mut keeps: impl FnMut(&K, &V, Duration) -> bool) {
        let mut unwanted = Vec::new();
        for (key, entry) in &mut self.entries {
            entry.idle_sweeps += 1;
            if !keeps(key, &entry.value, SWEEP_INTERVAL * entry.idle_sweeps) {
                unwanted.push(key.clone());
            }
        }
        for key in unwanted {
            self.remove(&key);
        }
        self.trim();
    }

    /// Removes all entries.
    pub fn clear(&mut self) {
        self.entries.clear();
        self.by_use.clear();
        self.charge.set(0);
    }
}
