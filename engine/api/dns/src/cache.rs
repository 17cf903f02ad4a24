//! Caches answers, so that an unchanged catalog result is parsed and encoded only once.
//!
//! Invariant: an entry is used only with the token that it was read with, and not after the agent has seen that token
//! deleted or its rules changed. Unless `use_cache` is set, the catalog is
//! still read for each lookup, and the entry is used only for the same bytes and the same compiled permissions.

use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    time::Instant,
};

use ahash::AHashMap;
use curia_gateway::auth::Principal;
use hickory_proto::rr::{Name, RecordType};

use crate::{answer::Answer, catalog::Document};

/// Most cached answers. Beyond this or [`CACHE_BYTES_MAX`], the cache starts empty again.
pub(crate) const CACHE_ENTRIES_MAX: usize = 8192;
/// Memory of the answers and of the results that they were made from, bytes.
pub(crate) const CACHE_BYTES_MAX: usize = 64 << 20;

/// A question's name, which compares without case, and its type.
pub(crate) type Key = (Name, RecordType);

/// An answer and what it was made from.
pub(crate) struct Entry {
    pub(crate) answer: Rc<Answer>,
    pub(crate) document: Document,
    pub(crate) token: String,
    /// With `use_cache`: the permissions of `token` before the last read, if they were resolved.
    pub(crate) principal: RefCell<Option<Principal>>,
    /// When the last read with this result started.
    pub(crate) read_at: Cell<Instant>,
}

impl Entry {
    /// Whether its token still has the permissions that it was read with, as far as this agent has seen.
    pub(crate) fn is_permitted(&self) -> bool {
        (self.principal.borrow().as_ref()).is_some_and(Principal::is_current)
    }

    fn bytes(&self) -> usize {
        self.document.json.len() + self.answer.bytes()
    }
}

/// The answers under one configuration.
#[derive(Default)]
pub(crate) struct Cache {
    entries: RefCell<AHashMap<Key, Rc<Entry>>>,
    bytes: Cell<usize>,
}

impl Cache {
    pub(crate) fn get(&self, key: &Key, token: &str) -> Option<Rc<Entry>> {
        let entries = self.entries.borrow();
        entries.get(key).filter(|it| it.token == token).cloned()
    }

    pub(crate) fn remove(&self, key: &Key) {
        if let Some(old) = self.entries.borrow_mut().remove(key) {
            self.bytes.set(self.bytes.get() - old.bytes());
        }
    }

    pub(crate) fn clear(&self) {
        self.entries.borrow_mut().clear();
        self.bytes.set(0);
    }

    /// Replaces the entry of `key`. An empty result is not kept: it is cheap, and anyone can ask for countless names.
    pub(crate) fn put(&self, key: Key, entry: Entry) {
        self.remove(&key);
        let bytes = entry.bytes();
        if matches!(entry.document.json.trim_ascii(), b"[]" | b"null") || bytes > CACHE_BYTES_MAX {
            return;
        }
        let count = self.entries.borrow().len();
        if count >= CACHE_ENTRIES_MAX || self.bytes.get() + bytes > CACHE_BYTES_MAX {
            self.clear();
        }
        self.entries.borrow_mut().insert(key, Rc::new(entry));
        self.bytes.set(self.bytes.get() + bytes);
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    #[test]
    fn cache_entries_max_and_cache_bytes_max_are_reached() {
        let key = |number: usize| (Name::root(), RecordType::Unknown(number as u16));
        for (json, fitting) in [
            (Bytes::from_static(b"[{}]"), CACHE_ENTRIES_MAX),
            (Bytes::from(vec![0; CACHE_BYTES_MAX / 8]), 8),
        ] {
            let cache = Cache::default();
            let put = |number| {
                let entry = Entry {
                    answer: Rc::new(Answer::of(Vec::new())),
                    document: Document {
                        json: json.clone(),
                        acl: None,
                        last_contact: Default::default(),
                    },
                    token: "t".into(),
                    principal: RefCell::default(),
                    read_at: Cell::new(Instant::now()),
                };
                cache.put(key(number), entry);
            };
            (0..fitting).chain(0..fitting).for_each(put);
            assert!(cache.get(&key(0), "t").is_some());
            assert!(cache.get(&key(0), "other").is_none());
            put(fitting);
            assert_eq!(cache.entries.borrow().len(), 1);
            assert_eq!(cache.bytes.get(), json.len());
        }
    }
}
