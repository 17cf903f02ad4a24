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
use curia_budget::{Budget, Kind, Lru};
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

/// The memory of an entry without records, bytes.
const ENTRY_BYTES: usize = 384;

/// A question's type and its name in lower case.
pub(crate) type Key = Rc<[u8]>;

pub(crate) fn key(name: &Name, kind: RecordType) -> Key {
    let mut key = Vec::with_capacity(name.len() + 3);
    key.extend(u16::from(kind).to_be_bytes());
    for label in name {
        key.push(label.len() as u8);
        key.extend(label.iter().map(u8::to_ascii_lowercase));
    }
    key.into()
}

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
pub(crate) struct Cache {
    entries: RefCell<Lru<Key, Rc<Entry>>>,
    building: RefCell<AHashMap<Key, Latch>>,
}

impl Default for Cache {
    fn default() -> Self {
        Self::new(Budget::process())
    }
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
    fn new(budget: &Budget) -> Self {
        Self {
            entries: Lru::new(budget, Kind::Dns).into(),
            building: RefCell::default(),
        }
    }

    pub(crate) fn get(&self, key: &Key, token: &str) -> Option<Rc<Entry>> {
        let mut entries = self.entries.borrow_mut();
        entries.trim();
        let entry = entries.get(key)?;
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
        self.entries.borrow_mut().remove(key);
    }

    pub(crate) fn clear(&self) {
        self.entries.borrow_mut().clear();
    }

    /// Replaces the entry of `key`. An empty result is not kept: it is cheap, and anyone can ask for countless names.
    pub(crate) fn put(&self, key: Key, entry: Entry) {
        if entry.answer.code == ResponseCode::NXDomain && entry.members.is_empty() {
            return self.remove(&key);
        }
        let bytes = ENTRY_BYTES + key.len() + entry.bytes();
        self.entries.borrow_mut().insert(key, Rc::new(entry), bytes);
    }
}
