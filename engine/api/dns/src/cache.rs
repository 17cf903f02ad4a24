//! Caches answers, so that an unchanged catalog result is parsed and encoded only once.
//!
//! With `use_cache`, the latest entry about a service or node is also found by that subject, and has the text of its
//! result. So it answers other types and spellings of the name while no server does.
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
use bytes::Bytes;
use curia_budget::{Budget, Charge, Kind, Lru};
use curia_gateway::auth::Principal;
use curia_runtime::latch::Latch;
use hickory_proto::{
    op::ResponseCode,
    rr::{Name, RecordType},
};

use crate::{
    answer::{Answer, rc_bytes},
    catalog::Subject,
    instances::{Members, members_bytes},
};

/// Between two calls of [`Cache::sweep`].
pub(crate) const SWEEP_INTERVAL: Duration = Duration::from_secs(60);
/// Time after which an unused entry expires.
pub(crate) const UNUSED_MAX: Duration = curia_budget::IDLE_MAX;
/// The same with `use_cache`, where an entry has to last until an outage.
pub(crate) const FALLBACK_UNUSED_MAX: Duration = curia_budget::OUTAGE_IDLE_MAX;
/// One text takes at most the cache's room divided by this.
const TEXT_DIVISOR: usize = 4;
/// How the key of a subject begins. No label has this length.
const SUBJECT_PREFIX: [u8; 3] = [u8::MAX; 3];

/// A question's type and its name in lower case, or a subject.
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

/// The key of the latest entry about `subject`. `datacenter` is `None` for this one.
pub(crate) fn subject_key(subject: Subject<'_>, datacenter: Option<&str>) -> Key {
    let text = format!("{subject:?}{datacenter:?}");
    [&SUBJECT_PREFIX, text.as_bytes()].concat().into()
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
    /// With `use_cache`: the result, from [`Cache::keep_text`].
    pub(crate) text: Option<Bytes>,
    /// Set by [`Cache::put`]. An entry counts once, under however many keys.
    pub(crate) charge: Option<Charge>,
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

    /// Replaces the entries of `keys`. An empty result is not kept: it is cheap, and anyone can ask for countless names.
    pub(crate) fn put<'k>(&self, keys: impl Iterator<Item = &'k Key>, mut entry: Entry) {
        if entry.answer.code == ResponseCode::NXDomain && entry.members.is_empty() {
            return keys.for_each(|key| self.remove(key));
        }
        entry.charge = Some(
            self.entries
                .borrow()
                .budget()
                .charge(Kind::Dns, entry.bytes()),
        );
        let entry = Rc::new(entry);
        keys.for_each(|key| self.insert(key, &entry));
    }

    /// Makes an entry that was [put](Self::put) that of `key` too.
    pub(crate) fn insert(&self, key: &Key, entry: &Rc<Entry>) {
        let value = (Rc::clone(entry), self.clock.get());
        (self.entries.borrow_mut()).insert(key.clone(), value, rc_bytes(key.len()));
    }

    /// A charged copy of a result, unless it would evict too much else. The original may be part of a larger buffer.
    pub(crate) fn keep_text(&self, text: &[u8]) -> Option<Bytes> {
        let budget = self.entries.borrow().budget().clone();
        let room =
            (budget.used_bytes(Kind::Dns)).saturating_add_signed(budget.room_bytes(Kind::Dns));
        let charge =
            (text.len() <= room / TEXT_DIVISOR).then(|| budget.charge(Kind::Dns, text.len()))?;
        Some(charge.attach(Bytes::copy_from_slice(text)))
    }

    /// Lets [`SWEEP_INTERVAL`] pass, and removes the entries that have been unused for longer than `unused_max`.
    pub(crate) fn sweep(&self, unused_max: Duration) {
        self.clock.update(|now| now + SWEEP_INTERVAL);
        let mut entries = self.entries.borrow_mut();
        while (entries.oldest())
            .is_some_and(|(_, (_, used_at))| self.clock.get() - *used_at > unused_max)
        {
            entries.pop();
        }
        entries.trim();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::answer::{Encoded, Group};

    #[test]
    fn an_entry_is_charged_once_with_its_capacities_until_it_expires() {
        let budget = Budget::new(16 << 20);
        let cache = Cache::new(&budget);
        let text = vec![0; budget.room_bytes(Kind::Dns) as usize / TEXT_DIVISOR + 1];
        assert_eq!(cache.keep_text(&text), None);
        let mut group = Group::default();
        group.authorities.reserve_exact(1000);
        let entry = Entry {
            answer: Rc::new(Answer::of(vec![group])),
            digest: None,
            members: Members::default(),
            token: String::new(),
            principal: RefCell::default(),
            read_at: Cell::new(Instant::now()),
            text: cache.keep_text(&text[1..]),
            charge: None,
        };
        let keys = [RecordType::A, RecordType::SRV].map(|kind| key(&Name::root(), kind));
        cache.put(keys.iter(), entry);
        let least = text.len() + 1000 * size_of::<Encoded>();
        assert!((least..least + 2048).contains(&budget.used_bytes(Kind::Dns)));

        for _ in 0..=UNUSED_MAX.as_secs() / SWEEP_INTERVAL.as_secs() {
            assert!(cache.get(&keys[0], "").is_some());
            cache.sweep(UNUSED_MAX);
        }
        assert_eq!(keys.map(|key| cache.get(&key, "").is_some()), [true, false]);
        cache.sweep(Duration::ZERO);
        assert_eq!(budget.used_bytes(Kind::Dns), 0);
    }
}
