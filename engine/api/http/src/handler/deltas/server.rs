//! A server's side: the outlines of the lists that it has sent, which all agents with the same text share.
//!
//! An outline from which a delta was made is of a *former* version, and is needed only until the other agents have the
//! new one too. Those are evicted first, so a list that changes often does not end the deltas of a quiet one.

use std::{
    cell::RefCell,
    hash::{BuildHasher, RandomState},
    rc::Rc,
};

use bytes::Bytes;
use curia_budget::{Budget, Kind, Lru};
use curia_gateway::RowStream;
use curia_query::shared::{Listing, Outline};
use http::{HeaderMap, HeaderValue};

use super::{Encoding, LIST_BYTES_MAX, LIST_BYTES_MIN, X_CURIA_DELTA, held_name};
use crate::response::reply::{Content, Reply};

/// Outlines of former versions that an executor keeps although they have used their half of the share.
const FORMER_LISTS_MIN: usize = 16;

/// The lists that one executor has sent.
pub(crate) struct SentLists {
    lists: RefCell<Lists>,
    /// Makes names that cannot be guessed, so that none confirms a guess of hidden rows.
    namer: RandomState,
}

/// By name. No name is in both maps.
struct Lists {
    latest: Lru<u64, Sent>,
    former: Lru<u64, Sent>,
}

impl Lists {
    fn take(&mut self, name: u64) -> Option<Sent> {
        let found = (self.latest.remove(&name)).or_else(|| self.former.remove(&name));
        found.map(|(_, sent)| sent)
    }

    /// The outline of a list that an agent is about to replace.
    fn supersede(&mut self, name: u64) -> Option<Rc<Outline>> {
        let sent = self.take(name)?;
        let (outline, bytes) = (Rc::clone(&sent.outline), sent.bytes());
        self.former.insert(name, sent, bytes);
        let budget = self.former.budget().clone();
        let has_half =
            || budget.room_bytes(Kind::Deltas) < budget.used_bytes(Kind::Deltas) as isize;
        while self.former.len() > FORMER_LISTS_MIN && has_half() {
            self.former.pop();
        }
        Some(outline)
    }

    fn keep(&mut self, name: u64, sent: Sent) {
        let (bytes, budget) = (sent.bytes(), self.former.budget().clone());
        while budget.room_bytes(Kind::Deltas) < 2 * bytes as isize && self.former.pop().is_some() {}
        self.latest.insert(name, sent, bytes);
    }
}

struct Sent {
    outline: Rc<Outline>,
    /// The last delta that led to it, with the name of its base.
    delta: Option<(u64, Bytes)>,
}

impl Sent {
    fn bytes(&self) -> usize {
        self.outline.bytes() + self.delta.as_ref().map_or(0, |(_, it)| it.len())
    }
}

impl Default for SentLists {
    fn default() -> Self {
        Self::new(Budget::process())
    }
}

/// How a list goes to an agent that takes deltas.
pub(crate) struct Offer {
    pub(super) header: HeaderValue,
    pub(super) delta: Option<Bytes>,
}

impl Offer {
    /// The response, if it is a delta.
    pub(crate) fn as_delta<R: RowStream>(&self) -> Option<Reply<R>> {
        Some(Reply::json(Content::Whole(self.delta.clone()?)))
    }

    pub(crate) fn add_header<R: RowStream>(self, reply: Reply<R>) -> Reply<R> {
        reply.header(X_CURIA_DELTA, self.header)
    }
}

impl SentLists {
    pub(super) fn new(budget: &Budget) -> Self {
        let lists = Lists {
            latest: Lru::new(budget, Kind::Deltas),
            former: Lru::bounded(budget, Kind::Deltas),
        };
        Self {
            lists: lists.into(),
            namer: RandomState::new(),
        }
    }

    /// As [`Lru::sweep`].
    pub(crate) fn sweep(&self) {
        let mut lists = self.lists.borrow_mut();
        lists.former.sweep();
        lists.latest.sweep();
    }

    /// `None` if the request with these headers gets the plain list.
    pub(crate) fn offer(&self, headers: &HeaderMap, listing: &Listing) -> Option<Offer> {
        let base = u64::try_from(held_name(headers)?).ok()?;
        if listing.is_shuffled()
            || !(LIST_BYTES_MIN..=LIST_BYTES_MAX).contains(&listing.text_bytes())
        {
            return None;
        }
        let name = self.namer.hash_one(listing.version().digest);
        let mut lists = self.lists.borrow_mut();
        let old = lists.supersede(base);
        let mut sent = lists.take(name).unwrap_or_else(|| Sent {
            outline: Rc::new(Outline::of(listing)),
            delta: None,
        });
        let (encoding, delta) = match old {
            None => (Encoding::Whole { name: name.into() }, None),
            Some(old) => {
                let last = sent.delta.take().filter(|(from, _)| *from == base);
                let (_, delta) = sent
                    .delta
                    .insert(last.unwrap_or_else(|| (base, old.delta_to(listing))));
                let encoding = Encoding::Delta {
                    name: name.into(),
                    base: base.into(),
                    digest: sent.outline.digest,
                };
                (encoding, Some(delta.clone()))
            }
        };
        lists.keep(name, sent);
        let header = encoding.header();
        Some(Offer { header, delta })
    }
}
