//! The results with which an agent answers `?cached` reads and DNS lookups while no server does.
//!
//! They have a [share of their own](Protection), so no other use of memory evicts them. Within it, the token that has
//! the most at one interface loses its least recently used result.
//!
//! Invariant: a result is found only with the token that it was read with. Its reader checks the [`Permissions`].

use std::{
    cell::RefCell,
    rc::Rc,
    time::{Duration, Instant},
};

use ahash::AHashMap;
use curia_budget::{Budget, IDLE_MAX, Kind, Lru, OUTAGE_IDLE_MAX, Protection};
use curia_gateway::auth::Principal;
use http::HeaderMap;

use super::list::{Counted, List, Tally};

/// Bytes charged for each header of a result.
const HEADER_BYTES: usize = 192;

/// Where a result was asked for.
#[derive(Clone, Copy, Debug)]
pub enum Interface {
    /// A `?cached` read.
    Http,
    /// A lookup with `use_cache`.
    Dns,
}

/// What this agent knew of a token before a read.
pub enum Permissions {
    /// Its resolver had the token.
    Resolved(Principal),
    /// An agent without ACLs resolves no tokens, so any ACL change in the cluster counts.
    AtAclIndex(u64),
}

/// A result that may answer in an outage.
pub struct Fallback {
    /// Its body.
    pub list: Rc<List>,
    /// Those of its token.
    pub permissions: Permissions,
    /// Those of its response; none for DNS.
    pub headers: HeaderMap,
    /// Its `X-Consul-Index`.
    pub index: u64,
    /// The time from which its age counts.
    pub read_at: Instant,
}

/// The results of one token at one interface.
struct Holder {
    results: Lru<Rc<[u8]>, Entry>,
    /// Also counts the lists that it shares with others.
    tally: Rc<Tally>,
}

struct Entry {
    fallback: Rc<Fallback>,
    for_holder: Counted,
    among_all: Counted,
}

/// The results, by interface, token and request.
pub struct OutageResults {
    budget: Budget,
    holders: RefCell<[AHashMap<Box<str>, Holder>; 2]>,
    tally: Rc<Tally>,
    protection: RefCell<Protection>,
}

impl OutageResults {
    pub(super) fn new(budget: &Budget) -> Self {
        Self {
            budget: budget.clone(),
            holders: RefCell::default(),
            tally: Rc::default(),
            protection: budget.protection().into(),
        }
    }

    /// The result of a request.
    pub fn get(&self, interface: Interface, token: &str, key: &[u8]) -> Option<Rc<Fallback>> {
        let mut holders = self.holders.borrow_mut();
        let entry = holders[interface as usize]
            .get_mut(token)?
            .results
            .get(key)?;
        Some(Rc::clone(&entry.fallback))
    }

    /// Replaces the result of a request, unless that is of a later read.
    pub fn keep(&self, interface: Interface, token: &str, key: &[u8], fallback: Fallback) {
        if (self.get(interface, token, key)).is_some_and(|it| it.read_at > fallback.read_at) {
            return;
        }
        if fallback.list.bytes() > self.protection.borrow().bytes_max() {
            return self.remove(interface, token, key);
        }
        let bytes = size_of::<Fallback>() + key.len() + fallback.headers.len() * HEADER_BYTES;
        self.change(|holders| {
            let holder = holders[interface as usize]
                .entry(token.into())
                .or_insert_with(|| Holder {
                    results: Lru::untrimmed(&self.budget, Kind::Views),
                    tally: Rc::default(),
                });
            let count = |tally: &Rc<Tally>| tally.count(Rc::clone(&fallback.list), bytes);
            let entry = Entry {
                for_holder: count(&holder.tally),
                among_all: count(&self.tally),
                fallback: Rc::new(fallback),
            };
            holder.results.insert(key.into(), entry, bytes);
        });
    }

    /// Drops the result of a request.
    pub fn remove(&self, interface: Interface, token: &str, key: &[u8]) {
        self.change(|holders| {
            if let Some(holder) = holders[interface as usize].get_mut(token) {
                holder.results.remove(key);
            }
        });
    }

    /// Drops the results of a token.
    pub fn remove_token(&self, interface: Interface, token: &str) {
        self.change(|holders| drop(holders[interface as usize].remove(token)));
    }

    /// Drops the results of all tokens.
    pub fn clear(&self, interface: Interface) {
        self.change(|holders| holders[interface as usize].clear());
    }

    pub(super) fn sweep(&self, has_server: bool, is_deleted: impl Fn(&str) -> bool) {
        let keeps = |_: &Rc<[u8]>, entry: &Entry, idle: Duration| match &entry.fallback.permissions
        {
            Permissions::Resolved(principal) if !principal.is_current() => idle <= IDLE_MAX,
            _ => idle <= OUTAGE_IDLE_MAX || !has_server,
        };
        self.change(|holders| {
            for of_interface in holders {
                of_interface.retain(|token, holder| {
                    holder.results.sweep_by(keeps);
                    !holder.results.is_empty() && !is_deleted(token)
                });
            }
        });
    }

    /// Panics unless each tally equals its recount.
    pub(super) fn check_invariants(&self) {
        let holders = self.holders.borrow();
        let holders = holders
            .iter()
            .flat_map(|of_interface| of_interface.values());
        for holder in holders.clone() {
            let entries = holder.results.iter().map(|(_, entry)| &entry.for_holder);
            holder.tally.check_recount("a token's results", entries);
        }
        let results = holders.flat_map(|holder| holder.results.iter());
        let entries = results.map(|(_, entry)| &entry.among_all);
        self.tally
            .check_recount("the results for an outage", entries);
    }

    /// Runs `change`, and then evicts what is beyond the share.
    fn change(&self, change: impl FnOnce(&mut [AHashMap<Box<str>, Holder>; 2])) {
        let (mut holders, mut protection) =
            (self.holders.borrow_mut(), self.protection.borrow_mut());
        change(&mut holders);
        while self.tally.bytes() > protection.bytes_max() {
            let all = holders.iter_mut().flat_map(|it| it.values_mut());
            let heaviest = all.max_by_key(|it| it.tally.bytes());
            heaviest
                .expect("what is counted has a holder")
                .results
                .pop();
        }
        protection.set(self.tally.bytes());
    }
}
