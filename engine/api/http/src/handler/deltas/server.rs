//! A server's side: the outlines of the lists that it has sent, which all agents with the same text share.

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

use super::{LIST_BYTES_MAX, LIST_BYTES_MIN, X_CURIA_DELTA, numbers};
use crate::response::reply::{Content, Reply};

/// The lists that one executor has sent.
pub(crate) struct SentLists {
    /// By name.
    lists: RefCell<Lru<u64, Sent>>,
    /// Makes names that cannot be guessed, so that none confirms a guess of hidden rows.
    namer: RandomState,
}

struct Sent {
    outline: Rc<Outline>,
    /// The last delta that led to it, with the name of its base.
    delta: Option<(u64, Bytes)>,
}

impl Default for SentLists {
    fn default() -> Self {
        Self {
            lists: Lru::bounded(Budget::process(), Kind::Views).into(),
            namer: RandomState::new(),
        }
    }
}

/// How a list goes to an agent that takes deltas.
pub(crate) struct Offer {
    header: HeaderValue,
    delta: Option<Bytes>,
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
    /// `None` if the request with these headers gets the plain list.
    pub(crate) fn offer(&self, headers: &HeaderMap, listing: &Listing) -> Option<Offer> {
        let base = u64::try_from(*numbers(headers)?.first()?).ok()?;
        if listing.is_shuffled()
            || !(LIST_BYTES_MIN..=LIST_BYTES_MAX).contains(&listing.text_bytes())
        {
            return None;
        }
        let (name, mut lists) = (
            self.namer.hash_one(listing.version().digest),
            self.lists.borrow_mut(),
        );
        let old = lists.get(&base).map(|it| Rc::clone(&it.outline));
        let mut sent = lists.remove(&name).map_or_else(
            || Sent {
                outline: Rc::new(Outline::of(listing)),
                delta: None,
            },
            |(_, sent)| sent,
        );
        let (header, delta) = match old {
            None => (format!("{name:x}"), None),
            Some(old) => {
                let last = sent.delta.take().filter(|(from, _)| *from == base);
                let (_, delta) = sent
                    .delta
                    .insert(last.unwrap_or_else(|| (base, old.delta_to(listing))));
                (
                    format!("{name:x},{base:x},{:x}", sent.outline.digest),
                    Some(delta.clone()),
                )
            }
        };
        let bytes = sent.outline.bytes() + sent.delta.as_ref().map_or(0, |(_, it)| it.len());
        lists.insert(name, sent, bytes);
        let header = header.try_into().ok()?;
        Some(Offer { header, delta })
    }
}
