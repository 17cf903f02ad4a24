//! The last list of each request, from which a server makes its next delta, and the order in which they are evicted.
//!
//! | a list is | while | and then takes |
//! |---|---|---|
//! | held | a request that has named it waits for its response | the budget's room |
//! | in use | its request was repeated within [`IN_USE_MAX`] | the same |
//! | unused | neither | at most [`Budget::unused_bytes_max`] |
//!
//! Invariant: a new list evicts only unused ones. The others leave only when other kinds of memory need their room.

use std::{
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
    time::Duration,
};

use curia_budget::{Budget, IDLE_MAX, Kind, Lru};
use curia_query::shared::digest;

use super::list::{Counted, List, Tally};

/// How long a list stays in use after its request was repeated. Clients poll more often than that.
pub(super) const IN_USE_MAX: Duration = Duration::from_secs(120);
/// Most requests that are remembered without their lists.
pub(super) const EVICTED_REQUESTS_MAX: usize = 16_384;
/// Lists in use are evicted once their kind should free this fraction of its memory. One new list is less.
const EXCESS_DIVISOR: usize = 8;

/// By the [key](super::key) of their requests. No key is both in use and unused.
pub(super) struct Bases {
    /// By the number of the request.
    held: BTreeMap<u64, Rc<List>>,
    requests: u64,
    in_use: Lru<Rc<[u8]>, Rc<List>>,
    unused: Lru<Rc<[u8]>, Counted>,
    unused_tally: Rc<Tally>,
    /// By the digest of the key. Without these, no request of a cycle that is longer than `unused` would seem repeated.
    evicted: Lru<u128, ()>,
}

/// A request in flight.
pub(super) struct Claim {
    number: u64,
    /// The name of its base, or 0.
    pub(super) base: u64,
    /// Whether its key was asked for recently.
    pub(super) is_repeated: bool,
}

impl Bases {
    pub(super) fn new(budget: &Budget) -> Self {
        Self {
            held: BTreeMap::new(),
            requests: 0,
            in_use: Lru::untrimmed(budget, Kind::Views),
            unused: Lru::untrimmed(budget, Kind::Views),
            unused_tally: Rc::default(),
            evicted: Lru::untrimmed(budget, Kind::Views),
        }
    }

    /// Holds the last list of a request until it is [released](Self::release).
    pub(super) fn claim(&mut self, key: &[u8]) -> Claim {
        let in_use = self.in_use.get(key).cloned();
        let base = in_use.or_else(|| Some(Rc::clone(&self.unused.get(key)?.list)));
        self.requests += 1;
        let claim = Claim {
            number: self.requests,
            base: base.as_ref().map_or(0, |it| it.name()),
            is_repeated: base.is_some() || self.evicted.get(&digest(key)).is_some(),
        };
        self.held.extend(base.map(|it| (claim.number, it)));
        claim
    }

    /// The base of a request, unless it had to be evicted.
    pub(super) fn base(&self, claim: &Claim) -> Option<Rc<List>> {
        self.held.get(&claim.number).cloned()
    }

    pub(super) fn release(&mut self, claim: &Claim) {
        self.held.remove(&claim.number);
    }

    /// Makes `list` the last one of a request.
    pub(super) fn set(&mut self, key: &[u8], list: Rc<List>, is_in_use: bool) {
        if let Some(last) = self.in_use.get(key) {
            *last = list;
        } else if is_in_use {
            self.unused.remove(key);
            self.in_use.insert(key.into(), list, key.len());
        } else {
            self.set_unused(key.into(), list);
        }
        self.trim();
    }

    /// Lets the next such request name no base.
    pub(super) fn forget(&mut self, key: &[u8]) {
        self.in_use.remove(key);
        self.unused.remove(key);
    }

    fn set_unused(&mut self, key: Rc<[u8]>, list: Rc<List>) {
        let bytes = key.len();
        self.unused
            .insert(key, self.unused_tally.count(list, bytes), bytes);
    }

    /// Evicts what is beyond the limits.
    pub(super) fn trim(&mut self) {
        let budget = self.unused.budget().clone();
        let unused_max = budget.unused_bytes_max(Kind::Views);
        while (self.unused_tally.bytes() > unused_max || !budget.has_room(Kind::Views))
            && let Some((key, entry)) = self.unused.pop()
        {
            // Without the key, which has a token.
            log::debug!(target: "agent.cache", "evicted an unused list: bytes={}", entry.list.bytes());
            self.evicted.insert(digest(&key), (), 0);
            if self.evicted.len() > EVICTED_REQUESTS_MAX {
                self.evicted.pop();
            }
        }
        let has_excess = || {
            -budget.room_bytes(Kind::Views)
                > (budget.used_bytes(Kind::Views) / EXCESS_DIVISOR) as isize
        };
        while has_excess() && (self.in_use.pop().is_some() || self.held.pop_first().is_some()) {}
    }

    /// As [`Lru::sweep`]. It also drops the lists whose keys `is_void` accepts.
    pub(super) fn sweep(&mut self, is_void: impl Fn(&[u8]) -> bool) {
        let mut idle_lists = Vec::new();
        self.in_use.sweep_by(|key, list, idle| {
            idle_lists.extend((idle > IN_USE_MAX).then(|| (Rc::clone(key), Rc::clone(list))));
            idle <= IN_USE_MAX && !is_void(key)
        });
        for (key, list) in idle_lists {
            self.set_unused(key, list);
        }
        self.unused
            .sweep_by(|key, _, idle| idle <= IDLE_MAX && !is_void(key));
        self.evicted.sweep_by(|_, (), idle| idle <= IN_USE_MAX);
        self.trim();
    }

    /// Panics if the maps disagree with each other, with the tally or with their limit.
    pub(super) fn check_invariants(&self) {
        let in_use = BTreeSet::from_iter(self.in_use.iter().map(|(key, _)| key));
        assert!(
            self.unused.iter().all(|(key, _)| !in_use.contains(key)),
            "broken invariant: no key is both in use and unused"
        );
        assert!(self.evicted.len() <= EVICTED_REQUESTS_MAX);
        let unused = self.unused.iter().map(|(_, entry)| entry);
        self.unused_tally.check_recount("unused lists", unused);
    }
}
