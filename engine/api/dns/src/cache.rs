//! Caches answers, so that an unchanged catalog result is parsed and encoded only once.
//!
//! Invariant: an entry is used only with the token that it was read with, and not after the agent has seen that token
//! deleted or its rules changed. Unless `use_cache` is set, the catalog is
//! still read for each lookup, and the entry is used only if the token sees the same result.

use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    time::{Duration, Instant},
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
    answer::{Answer, rc_bytes},
    instances::{Members, members_bytes},
};

/// Between two calls of [`Cache::sweep`].
pub(crate) const SWEEP_INTERVAL: Duration = Duration::from_secs(60);
/// Time after which an unused entry expires.
pub(crate) const UNUSED_MAX: Duration = curia_budget::IDLE_MAX;
/// The same with `use_cache`, where an entry has to last until an outage.
pub(crate) const FALLBACK_UNUSED_MAX: Duration = curia_budget::OUTAGE_IDLE_MAX;
/// Time after which an unused entry stays only while the cache has less than [`Budget::unused_bytes_max`].
const IN_USE_MAX: Duration = Duration::from_secs(120);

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
        let groups = match self.members.is_empty() {
            true => self.answer.groups.iter().map(|group| group.bytes()).sum(),
            false => 0,
        };
        let own = rc_bytes(size_of::<Self>()) + self.token.capacity();
        own + self.answer.own_bytes() + groups + members_bytes(&self.members)
    }
}

/// The answers under one configuration.
pub(crate) struct Cache {
    /// Each with the time of its last use, by `clock`.
    entries: RefCell<Lru<Key, (Rc<Entry>, Duration)>>,
    /// Only sweeps advance it, so the time of an outage does not count.
    clock: Cell<Duration>,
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
            clock: Cell::default(),
            building: RefCell::default(),
        }
    }

    pub(crate) fn get(&self, key: &Key, token: &str) -> Option<Rc<Entry>> {
        let mut entries = self.entries.borrow_mut();
        entries.trim();
        let (entry, used_at) = entries.get(key)?;
        *used_at = self.clock.get();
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

    /// Replaces an entry. An empty result is not kept: it is cheap, and anyone can ask for countless names.
    pub(crate) fn put(&self, key: &Key, entry: Entry) {
        if entry.answer.code == ResponseCode::NXDomain && entry.members.is_empty() {
            return self.remove(key);
        }
        let bytes = entry.bytes() + rc_bytes(key.len());
        let value = (Rc::new(entry), self.clock.get());
        self.entries.borrow_mut().insert(key.clone(), value, bytes);
    }

    /// Lets [`SWEEP_INTERVAL`] pass, and removes the entries that have been unused for longer than `unused_max`.
    pub(crate) fn sweep(&self, unused_max: Duration) {
        self.clock.update(|now| now + SWEEP_INTERVAL);
        let mut entries = self.entries.borrow_mut();
        let budget = entries.budget().clone();
        let is_full = || budget.used_bytes(Kind::Dns) > budget.unused_bytes_max(Kind::Dns);
        while entries.oldest().is_some_and(|(_, (_, used_at))| {
            self.clock.get() - *used_at > if is_full() { IN_USE_MAX } else { unused_max }
        }) {
            entries.pop();
        }
        entries.trim();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::answer::{Encoded, Group};

    const ENTRY_BYTES: usize = 1000 * size_of::<Encoded>();

    /// A cache with an entry for each of two keys.
    fn filled(budget: &Budget) -> (Cache, [Key; 2]) {
        let cache = Cache::new(budget);
        let keys = [RecordType::A, RecordType::SRV].map(|kind| key(&Name::root(), kind));
        for key in &keys {
            let mut group = Group::default();
            group.authorities.reserve_exact(1000);
            let entry = Entry {
                answer: Rc::new(Answer::of(vec![group])),
                digest: None,
                members: Members::default(),
                token: String::new(),
                principal: RefCell::default(),
                read_at: Cell::new(Instant::now()),
            };
            cache.put(key, entry);
        }
        (cache, keys)
    }

    #[test]
    fn an_entry_is_charged_with_its_capacities_until_it_expires() {
        for (unused_bytes_max, kept_for) in [(16 << 20, UNUSED_MAX), (0, IN_USE_MAX)] {
            let budget = Budget::new(16 << 20);
            budget.limit_caches(unused_bytes_max);
            let (cache, keys) = filled(&budget);
            assert!(
                (ENTRY_BYTES..ENTRY_BYTES + 2048).contains(&(budget.used_bytes(Kind::Dns) / 2))
            );
            for _ in 0..=kept_for.as_secs() / SWEEP_INTERVAL.as_secs() {
                assert!(cache.get(&keys[0], "").is_some());
                assert_eq!(cache.entries.borrow().len(), 2);
                cache.sweep(UNUSED_MAX);
            }
            assert_eq!(keys.map(|key| cache.get(&key, "").is_some()), [true, false]);
        }
    }
}
