//! Caches answers, so that an unchanged catalog result is parsed and encoded only once.
//!
//! Invariant: an entry is used only with the token that it was read with, and not after the agent has seen that token
//! deleted or its rules changed. Unless `use_cache` is set, the catalog is
//! still read for each lookup, and the entry is used only if the token sees the same result.

use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    time::Instant,
};

use ahash::AHashMap;
use curia_gateway::auth::Principal;
use curia_runtime::latch::Latch;
use hickory_proto::{
    op::ResponseCode,
    rr::{Name, RecordType},
};

use crate::{
    answer::Answer,
    instances::{Member, Members},
};

/// Most cached answers. Beyond this or [`CACHE_BYTES_MAX`], the cache starts empty again.
pub(crate) const CACHE_ENTRIES_MAX: usize = 8192;
/// Memory of the answers, bytes.
pub(crate) const CACHE_BYTES_MAX: usize = 64 << 20;

/// A question's name, which compares without case, and its type.
pub(crate) type Key = (Name, RecordType);

/// An answer and what it was made from.
pub(crate) struct Entry {
    pub(crate) answer: Rc<Answer>,
    /// That of the catalog result.
    pub(crate) digest: Option<u128>,
    pub(crate) members: Members,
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
        self.members
            .values()
            .map(Member::bytes)
            .sum::<usize>()
            .max(self.answer.bytes())
    }
}

/// The answers under one configuration.
#[derive(Default)]
pub(crate) struct Cache {
    entries: RefCell<AHashMap<Key, (Rc<Entry>, usize)>>,
    bytes: Cell<usize>,
    building: RefCell<AHashMap<Key, Latch>>,
}

/// The right to build the answer to a question, until it is dropped.
pub(crate) struct Building<'a>(&'a Cache, &'a Key);

impl Drop for Building<'_> {
    fn drop(&mut self) {
        let done = self.0.building.borrow_mut().remove(self.1);
        done.iter().for_each(Latch::set);
    }
}

impl Cache {
    pub(crate) fn get(&self, key: &Key, token: &str) -> Option<Rc<Entry>> {
        let entries = self.entries.borrow();
        let (entry, _) = entries.get(key)?;
        (entry.token == token).then(|| Rc::clone(entry))
    }

    /// Waits until no other lookup builds this answer, so that a crowd parses each row once.
    pub(crate) async fn build<'a>(&'a self, key: &'a Key) -> Building<'a> {
        let other = || self.building.borrow().get(key).cloned();
        while let Some(done) = other() {
            done.wait().await;
        }
        (self.building.borrow_mut()).insert(key.clone(), Latch::default());
        Building(self, key)
    }

    pub(crate) fn remove(&self, key: &Key) {
        if let Some((_, bytes)) = self.entries.borrow_mut().remove(key) {
            self.bytes.set(self.bytes.get() - bytes);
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
        let is_empty = entry.answer.code == ResponseCode::NXDomain && entry.members.is_empty();
        if is_empty || bytes > CACHE_BYTES_MAX {
            return;
        }
        let count = self.entries.borrow().len();
        if count >= CACHE_ENTRIES_MAX || self.bytes.get() + bytes > CACHE_BYTES_MAX {
            self.clear();
        }
        self.entries
            .borrow_mut()
            .insert(key, (Rc::new(entry), bytes));
        self.bytes.set(self.bytes.get() + bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::answer::{Encoded, Group};

    #[test]
    fn cache_entries_max_and_cache_bytes_max_are_reached() {
        let key = |number: usize| (Name::root(), RecordType::Unknown(number as u16));
        for (bytes, fitting) in [(1, CACHE_ENTRIES_MAX), (CACHE_BYTES_MAX / 8 - 1024, 8)] {
            let answer = Rc::new(Answer::of(vec![Group::of(Encoded {
                wire: vec![0; bytes].into(),
                owner_bytes: 0,
                kind: RecordType::A,
            })]));
            let cache = Cache::default();
            let put = |number| {
                let entry = Entry {
                    answer: Rc::clone(&answer),
                    digest: None,
                    members: Members::default(),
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
            assert_eq!(cache.bytes.get(), answer.bytes());
        }
    }
}
