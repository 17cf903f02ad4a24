//! An agent's table of lists, which serves DNS, blocking queries and `?cached`, and the requests that fill it.

use std::{
    cell::RefCell,
    rc::Rc,
    time::{Duration, Instant},
};

use ahash::AHashMap;
use bytes::Bytes;
use curia_acl::ANONYMOUS_SECRET;
use curia_budget::{Budget, Kind};
use curia_gateway::json_elements::Elements;
use curia_query::shared::{ENDPOINTS_CHUNK_BYTES_MAX, Listing, apply_delta, digest};
use curia_runtime::{latch::Latch, log_throttle::BurstThrottle, pacing};
use http::{Response, header};

use super::{
    DELTA_BYTES_MAX, Description, X_CURIA_ENDPOINTS, X_CURIA_LIST,
    bases::{Bases, Claim},
    header_of,
    list::{Content, Id, Index, List},
    outage::OutageResults,
};
use crate::{LinkBody, LinkError, LinkRequest, Links, X_CONSUL_TOKEN, X_CURIA_APPLICATION, relay};

/// The lists of one executor.
pub struct Lists {
    budget: Budget,
    index: Rc<Index>,
    bases: RefCell<Bases>,
    /// The names of the lists that are being received. Each is set when that has ended.
    arriving: RefCell<AHashMap<u64, Latch>>,
    mismatches: BurstThrottle,
    /// The results that answer while no server does.
    pub outage: OutageResults,
}

impl Default for Lists {
    fn default() -> Self {
        Self::new(Budget::process())
    }
}

/// A [`Claim`] that is released when its request ends, or is cancelled.
struct Claimed<'l>(&'l Lists, Claim);

impl Drop for Claimed<'_> {
    fn drop(&mut self) {
        self.0.bases.borrow_mut().release(&self.1);
    }
}

/// The right to receive the list with a name, until it is dropped.
struct Arriving<'l>(&'l Lists, u64);

impl Drop for Arriving<'_> {
    fn drop(&mut self) {
        let done = self.0.arriving.borrow_mut().remove(&self.1);
        done.iter().for_each(Latch::set);
    }
}

/// What has become of a response that names a list.
enum Received {
    List(Rc<List>),
    /// There is no room for it, and its body is the unread text.
    PassesThrough,
    /// Its base was evicted, its body has broken off, or its rows are not those described.
    Unusable,
}

impl Lists {
    /// An empty table.
    pub fn new(budget: &Budget) -> Self {
        Self {
            budget: budget.clone(),
            index: Rc::default(),
            bases: Bases::new(budget).into(),
            arriving: RefCell::default(),
            mismatches: BurstThrottle::default(),
            outage: OutageResults::new(budget),
        }
    }

    /// Whether the result of a request may be a list that servers name.
    pub fn may_have(request: &LinkRequest) -> bool {
        let mut families = ["/v1/health/", "/v1/catalog/"].into_iter();
        request.is_read && families.any(|prefix| request.target.starts_with(prefix))
    }

    /// As [`relay`]. The response has the whole text, whatever has crossed the link. It may have [`X_CURIA_LIST`].
    pub async fn relay(
        &self,
        links: &dyn Links,
        request: &LinkRequest,
        hold: Duration,
    ) -> Result<Response<LinkBody>, LinkError> {
        if !Self::may_have(request) {
            return relay(links, request, hold).await;
        }
        let (mut response, list) = self.fetch(links, request.clone(), hold).await?;
        if let Some(list) = list {
            *response.body_mut() = list.text().into();
        }
        Ok(response)
    }

    /// As [`relay`]. If the result is a list of this table, that takes the place of the body.
    pub async fn fetch(
        &self,
        links: &dyn Links,
        mut request: LinkRequest,
        hold: Duration,
    ) -> Result<(Response<LinkBody>, Option<Rc<List>>), LinkError> {
        let key = key(&request);
        let claimed = Claimed(self, self.bases.borrow_mut().claim(&key));
        (request.headers).insert(X_CURIA_LIST, header_of(format!("{:x}", claimed.1.base)));
        let mut response = relay(links, &request, hold).await?;
        let Some(header) = response.headers().get(X_CURIA_LIST) else {
            return Ok((response, None));
        };
        let chunk_bytes_max = if request.headers.contains_key(X_CURIA_ENDPOINTS) {
            ENDPOINTS_CHUNK_BYTES_MAX
        } else {
            // Every response is then the same buffer.
            usize::MAX
        };
        let received = match Description::parse(header) {
            // Boxed, so that it does not enlarge the future of a query that waits.
            Some(it) => {
                Box::pin(self.receive(it, response.body_mut(), &claimed.1, chunk_bytes_max)).await
            }
            None => Received::Unusable,
        };
        // A client that passes an index returns for the next result.
        let is_in_use = claimed.1.is_repeated || request.target.contains("index=");
        drop(claimed);
        match received {
            Received::List(list) => {
                (self.bases.borrow_mut()).set(&key, Rc::clone(&list), is_in_use);
                *response.body_mut() = LinkBody::default();
                Ok((response, Some(list)))
            }
            Received::PassesThrough => Ok((response, None)),
            Received::Unusable => {
                drop(response);
                self.bases.borrow_mut().forget(&key);
                request.headers.remove(X_CURIA_LIST);
                request.wait_until = request.wait_until.map(|_| Instant::now());
                Ok((Box::pin(relay(links, &request, hold)).await?, None))
            }
        }
    }

    /// Of the responses that name one list at a time, only the first is read.
    async fn receive(
        &self,
        described: Description,
        body: &mut LinkBody,
        claim: &Claim,
        chunk_bytes_max: usize,
    ) -> Received {
        pacing::enter_result(Some(described.text_bytes)).await;
        let other = || self.arriving.borrow().get(&described.name).cloned();
        while let Some(done) = other() {
            done.wait().await;
        }
        let is_described = |rows: &Listing| rows.ordered_digest() == described.digest;
        let known = self.index.get(Id::Name(described.name));
        if let Some(list) = known.filter(|it| it.rows().is_some_and(is_described)) {
            return Received::List(list);
        }
        (self.arriving.borrow_mut()).insert(described.name, Latch::default());
        let _arriving = Arriving(self, described.name);
        let (bytes, budget) = (described.text_bytes, &self.budget);
        let rows = if described.is_delta {
            let delta = body.whole(DELTA_BYTES_MAX).await.ok();
            let base = self.bases.borrow().base(claim);
            let Some((base, delta)) = base.zip(delta) else {
                return Received::Unusable;
            };
            base.rows()
                .and_then(|rows| apply_delta(rows, &delta, bytes, chunk_bytes_max, budget))
        } else {
            self.bases.borrow_mut().trim();
            let Some(_while_it_arrives) = budget.try_charge(Kind::Views, bytes) else {
                return Received::PassesThrough;
            };
            let text = std::mem::take(body).into();
            let Ok(elements) = Elements::after(text, described.head_bytes).await else {
                return Received::Unusable;
            };
            let Ok(rows) = elements.into_rows(bytes, chunk_bytes_max, budget).await else {
                return Received::Unusable;
            };
            Some(rows)
        };
        let Some(rows) = rows.filter(is_described) else {
            if let Some(suffix) = self.mismatches.admit(Instant::now()) {
                log::warn!(
                    target: "agent.cache",
                    "a list from the server does not match its digest, and is read again in full; report this as a \
                     bug: delta={}{suffix}",
                    described.is_delta
                );
            }
            return Received::Unusable;
        };
        Received::List(
            self.index
                .add(Id::Name(described.name), Content::Rows(rows)),
        )
    }

    /// The list that a response of [`Self::relay`] has as its body, if the table still has it.
    pub fn list_of(&self, response: &Response<LinkBody>) -> Option<Rc<List>> {
        let described = Description::parse(response.headers().get(X_CURIA_LIST)?)?;
        self.index.get(Id::Name(described.name))
    }

    /// A list with this text, which it shares with an equal one.
    pub fn share(&self, text: &[u8]) -> Rc<List> {
        let id = Id::Digest(digest(text));
        let equal = self.index.get(id).filter(|it| it.text() == text);
        equal.unwrap_or_else(|| {
            // A copy, because the text may be part of a larger buffer.
            let charge = self.budget.charge(Kind::Views, text.len());
            let text = charge.attach(Bytes::copy_from_slice(text));
            self.index.add(id, Content::Text(text))
        })
    }

    /// At each [`SWEEP_INTERVAL`](curia_budget::SWEEP_INTERVAL): drops idle lists, and those of deleted tokens.
    /// `has_server` is false while a client agent has none. Builds with assertions then recount the table.
    pub fn sweep(&self, has_server: bool, is_deleted: impl Fn(&str) -> bool) {
        self.outage.sweep(has_server, &is_deleted);
        self.bases.borrow_mut().sweep(|key| {
            let token = key.split(|byte| *byte == b'\n').next().unwrap_or_default();
            str::from_utf8(token).is_ok_and(&is_deleted)
        });
        if cfg!(debug_assertions) {
            self.index.check_invariants();
            self.bases.borrow().check_invariants();
            self.outage.check_invariants();
        }
    }
}

/// The token that a server takes from a request.
pub fn token(request: &LinkRequest) -> &str {
    let value = request.headers.get(X_CONSUL_TOKEN);
    value.map_or(ANONYMOUS_SECRET, |value| {
        str::from_utf8(value.as_bytes()).unwrap_or_default()
    })
}

/// The token, and all else that selects a request's result, one part per line. No part can contain a line feed.
pub fn key(request: &LinkRequest) -> Vec<u8> {
    let (path, query) = (request.target.split_once('?')).unwrap_or((&request.target, ""));
    let mut key = format!("{}\n{path}?", token(request)).into_bytes();
    for pair in query.split('&') {
        if !matches!(pair.split('=').next(), Some("" | "index" | "wait")) {
            key.extend_from_slice(pair.as_bytes());
            key.push(b'&');
        }
    }
    for (name, value) in &request.headers {
        if name != header::CACHE_CONTROL && name != X_CURIA_APPLICATION {
            for part in [b"\n", name.as_str().as_bytes(), b":", value.as_bytes()] {
                key.extend_from_slice(part);
            }
        }
    }
    key
}
