//! Remembers what was derived from recent response bodies.
//!
//! Many clients ask for the same catalog result, and compressing it or filtering it by ACLs costs far more than
//! comparing it. An entry is found by the body's content, so it needs no invalidation, and it also serves a
//! body that the leader sent.

use std::{
    cell::{Cell, RefCell},
    collections::VecDeque,
};

/// Most entries of one memo; the oldest is evicted first.
const MEMO_ENTRIES_MAX: usize = 256;
/// Most memory of one memo's bodies and values, bytes.
const MEMO_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Values that are a function of a body and a key.
pub(crate) struct Memo<K, V> {
    entries: RefCell<VecDeque<Entry<K, V>>>,
    bytes: Cell<usize>,
}

struct Entry<K, V> {
    /// A copy, because the body may be part of a much larger buffer.
    body: Box<[u8]>,
    key: K,
    value: V,
    bytes: usize,
}

impl<K, V> Default for Memo<K, V> {
    fn default() -> Self {
        Self {
            entries: RefCell::default(),
            bytes: Cell::new(0),
        }
    }
}

impl<K, V: Clone> Memo<K, V> {
    /// The value for this body under a key that `is_key` accepts.
    pub(crate) fn get(&self, body: &[u8], is_key: impl Fn(&K) -> bool) -> Option<V> {
        let entries = self.entries.borrow();
        let mut newest_first = entries.iter().rev();
        let found = newest_first.find(|entry| is_key(&entry.key) && *entry.body == *body)?;
        Some(found.value.clone())
    }

    /// Remembers a value that holds `value_bytes` of memory.
    pub(crate) fn put(&self, body: &[u8], key: K, value: V, value_bytes: usize) {
        let bytes = body.len() + value_bytes;
        if bytes > MEMO_BYTES_MAX {
            return;
        }
        let mut entries = self.entries.borrow_mut();
        let mut total = self.bytes.get() + bytes;
        while entries.len() >= MEMO_ENTRIES_MAX || total > MEMO_BYTES_MAX {
            total -= entries.pop_front().expect("the new entry fits").bytes;
        }
        self.bytes.set(total);
        entries.push_back(Entry {
            body: body.into(),
            key,
            value,
            bytes,
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_needs_its_body_and_its_key() {
        let memo = Memo::default();
        memo.put(b"body", 1, 'a', 0);
        assert_eq!(memo.get(b"body", |key| *key == 1), Some('a'));
        assert_eq!(memo.get(b"body", |key| *key == 2), None);
        assert_eq!(memo.get(b"bodx", |key| *key == 1), None);
    }

    #[test]
    fn the_oldest_entries_are_evicted_at_both_limits() {
        for (fitting, value_bytes) in [(MEMO_ENTRIES_MAX, 0), (4, MEMO_BYTES_MAX / 4 - 1)] {
            let memo = Memo::default();
            let has = |number| memo.get(b"x", |key| *key == number).is_some();
            (0..fitting).for_each(|number| memo.put(b"x", number, (), value_bytes));
            assert!(has(0));
            memo.put(b"x", fitting, (), value_bytes);
            assert!(!has(0) && has(1) && has(fitting));
            memo.put(b"x", 0, (), MEMO_BYTES_MAX);
            assert!(!has(0) && has(1));
        }
    }
}
