//! KV reads with Consul's semantics, and their `X-Consul-Index`.
//!
//! A blocking query waits on the index, so the index must never be lower than the modify index of a row
//! in the result, and every later change to the result must raise it:
//!
//! | read | index |
//! |---|---|
//! | one key that exists | its modify index |
//! | one key that does not | greatest of the tables `kvs` and `tombstones` |
//! | a prefix | greatest of the matching rows, the tombstones under it, the last restore and the last early reap; if there are none, of the tables |
//! | the empty prefix | greatest of the tables |
//!
//! An index of 0 is reported as 1. The index is known before the first row of a listing is read,
//! because the trees keep the maxima of their subtrees. Bounds and a limit change the rows, not the index.

use bytes::Bytes;
use wire::Index;

use crate::{
    Store, Tables, TtlView,
    kv_query::{KeyCursor, KvQuery},
    row::KvRow,
    schema::{Kvs, Tombstones},
    system::ListingFloor,
    table::TableDef,
};

/// Consul never returns index 0: a client would treat it as "no index" and poll without blocking.
const INDEX_MIN: Index = Index(1);

impl Store {
    /// One key: its `X-Consul-Index`, and the row if there is one.
    #[inline]
    pub fn kv_get(&self, key: &[u8]) -> (Index, Option<KvRow>) {
        match self.tables.kvs.get(key) {
            Some(row) => (row.modify_index().max(INDEX_MIN), Some(row.clone())),
            None => (kv_tables_index(&self.tables), None),
        }
    }

    /// The current rows whose keys start with `prefix` and are greater than `start_after` (empty: all), at
    /// most `limit` (0: no limit).
    pub fn kv_list(&self, prefix: &[u8], start_after: &[u8], limit: u64) -> KvList {
        self.kv_rows(&KvQuery::rows(prefix, start_after, limit))
    }

    /// The current keys that start with `prefix`, each truncated after the first `separator` past the prefix
    /// (empty: no truncation), without duplicates. Lists the names greater than `start_after` (empty: all),
    /// at most `limit` (0: no limit).
    pub fn kv_keys(
        &self,
        prefix: &[u8],
        separator: &[u8],
        start_after: &[u8],
        limit: u64,
    ) -> KvKeys {
        self.kv_names(&KvQuery::names(prefix, separator, start_after, limit))
    }

    /// The current rows that `query` asks for.
    pub fn kv_rows(&self, query: &KvQuery<'_>) -> KvList {
        KvList {
            index: self.kv_prefix_index(query.prefix),
            cursor: query.cursor(&self.tables),
            ttls: self.tables.ttl_view(query.prefix),
            left: query.most(),
        }
    }

    /// The current names that `query` asks for.
    pub fn kv_names(&self, query: &KvQuery<'_>) -> KvKeys {
        KvKeys {
            index: self.kv_prefix_index(query.prefix),
            cursor: query.cursor(&self.tables),
            prefix_length: query.prefix.len(),
            separator: query.separator.into(),
            left: query.most(),
        }
    }

    /// The number of keys within the bounds of `query`, whatever its limit; a walk from the root.
    pub fn kv_count(&self, query: &KvQuery<'_>) -> u64 {
        let (from, end) = query.bounds();
        self.tables.kvs.view().count_range(&from, end.as_deref()) as u64
    }

    /// Number of keys.
    pub fn kv_len(&self) -> u64 {
        self.tables.kvs.len() as u64
    }

    /// `X-Consul-Index` of a listing.
    pub fn kv_prefix_index(&self, prefix: &[u8]) -> Index {
        if !prefix.is_empty() {
            let rows = self.tables.kvs.view().max_stamp(prefix);
            let tombstones = self.tables.tombstones.view().max_stamp(prefix);
            if rows.max(tombstones) > 0 {
                // A restore removes keys without leaving tombstones, and an early reap removes those.
                let reaped = self.tables.system_index(ListingFloor).unwrap_or_default();
                return Index(rows.max(tombstones)).max(self.switch_index().max(reaped));
            }
        }
        kv_tables_index(&self.tables)
    }
}

fn kv_tables_index(tables: &Tables) -> Index {
    tables
        .max_index(&[Kvs::NAME, Tombstones::NAME])
        .max(INDEX_MIN)
}

fn at_most(left: u64, count: usize) -> usize {
    left.min(count as u64) as usize
}

/// Rows at one point in time; may be held across awaits while writes continue.
#[derive(Debug)]
pub struct KvList {
    index: Index,
    cursor: KeyCursor,
    /// `None` if no key under the prefix has a TTL.
    ttls: Option<Box<TtlView>>,
    left: u64,
}

impl KvList {
    /// `X-Consul-Index`.
    pub fn index(&self) -> Index {
        self.index
    }

    /// The remaining time to live that each of its `rows` had at that point, ms; 0 for none. Empty if no key under the
    /// prefix had a TTL.
    #[inline]
    pub fn ttls_ms(&self, rows: &[KvRow]) -> Vec<u64> {
        match &self.ttls {
            None => Vec::new(),
            Some(ttls) => rows
                .iter()
                .map(|row| ttls.ttl_ms(row.key()).map_or(0, u64::from))
                .collect(),
        }
    }

    /// Appends the next rows to `out`: at most `rows_max`, and none after those that bring the
    /// rows appended by this call to `bytes_max` bytes. False once there are no more.
    pub fn next_rows(&mut self, rows_max: usize, bytes_max: usize, out: &mut Vec<KvRow>) -> bool {
        let (mut rows, mut bytes) = (0, 0);
        while self.left > 0 {
            if rows == rows_max || bytes >= bytes_max {
                return true;
            }
            self.cursor.prefetch(at_most(self.left, rows_max - rows));
            let left = &mut self.left;
            let more = self.cursor.scan(|row| {
                out.push(row.clone());
                rows += 1;
                bytes += row.bytes();
                *left -= 1;
                *left > 0 && rows < rows_max && bytes < bytes_max
            });
            if !more {
                self.left = 0;
            }
        }
        false
    }
}

/// Key names at one point in time; may be held across awaits while writes continue.
#[derive(Debug)]
pub struct KvKeys {
    index: Index,
    cursor: KeyCursor,
    prefix_length: usize,
    separator: Box<[u8]>,
    left: u64,
}

impl KvKeys {
    /// `X-Consul-Index`.
    pub fn index(&self) -> Index {
        self.index
    }

    /// Appends the next at most `keys_max` names to `out`. False once there are no more.
    ///
    /// A group of keys that share a name costs one search, however many they are.
    pub fn next_keys(&mut self, keys_max: usize, out: &mut Vec<Bytes>) -> bool {
        if self.separator.is_empty() {
            return self.next_whole_keys(keys_max, out);
        }
        for _ in 0..keys_max {
            if self.left == 0 {
                break;
            }
            let mut is_folder = false;
            let count = self.cursor.take_names(1, out, |row| {
                let key = row.key();
                let end = name_end(key, self.prefix_length, &self.separator);
                is_folder = end.is_some();
                Bytes::copy_from_slice(&key[..end.unwrap_or(key.len())])
            });
            let folder = out.last().filter(|_| is_folder);
            if count > 0 && folder.is_none_or(|name| self.cursor.skip_folder(name)) {
                self.left -= 1;
            } else {
                self.left = 0;
            }
        }
        self.left > 0
    }

    /// As [`Self::next_keys`] without a separator, a leaf at a time.
    fn next_whole_keys(&mut self, mut keys_max: usize, out: &mut Vec<Bytes>) -> bool {
        while self.left > 0 && keys_max > 0 {
            let wanted = at_most(self.left, keys_max);
            let whole = |row: &KvRow| Bytes::copy_from_slice(row.key());
            let count = self.cursor.take_names(wanted, out, whole);
            keys_max -= count;
            self.left = match count {
                0 => 0,
                count => self.left - count as u64,
            };
        }
        self.left > 0
    }
}

/// Length of the name that `key` is listed under; `None` if that is the complete key.
pub fn name_end(key: &[u8], prefix_length: usize, separator: &[u8]) -> Option<usize> {
    if separator.is_empty() {
        return None;
    }
    let rest = &key[prefix_length..];
    let at = rest
        .windows(separator.len())
        .position(|window| window == separator)?;
    Some(prefix_length + at + separator.len())
}
