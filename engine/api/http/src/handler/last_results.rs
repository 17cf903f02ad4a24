//! A client agent's last results, which are the bases of deltas and answer `?cached` reads while no server does.
//!
//! Every read still goes to a server, so a result is never stale while there is one, and nothing is refreshed in
//! the background. The server marks the results of the endpoints that Consul caches with `X-Cache`.
//!
//! Equal bodies share their memory, whatever their tokens. The results that can answer in an outage are evicted last.
//!
//! Invariant: a result is served only for the token that it was read with, and only while this agent knows of no
//! change to that token's permissions since before the read.

use std::{
    cell::RefCell,
    rc::Rc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use curia_acl::ANONYMOUS_SECRET;
use curia_budget::{Budget, IDLE_MAX, Kind, Lru, OUTAGE_IDLE_MAX, RECENT_ENTRIES_MAX};
use curia_gateway::{
    Gateway,
    auth::{AccessState, Principal},
};
use curia_link::{BUFFERED_BYTES_MAX, LinkBody, LinkError, LinkRequest, Links, X_CONSUL_TOKEN};
use curia_runtime::timer::{self, sleep};
use futures_lite::FutureExt;
use http::{HeaderMap, HeaderName, HeaderValue, Response, StatusCode, header};

use super::{
    account::X_CURIA_APPLICATION,
    cached::{AgeLimits, X_CACHE},
    context::Context,
};
use crate::{
    connection::socket::Connection,
    error::HttpError,
    response::head::{INDEX, KNOWN_LEADER, LAST_CONTACT},
};

/// Bytes charged for the headers of a result.
const HEADERS_BYTES: usize = 2048;
/// The shortest body for which an equal one is looked for, bytes.
const SHARED_BYTES_MIN: usize = 16 * 1024;
/// The oldest results, among which one that cannot answer in an outage is looked for.
const EVICTION_CANDIDATES_MAX: usize = 1024;
/// More than the table charges for an entry beside its key and headers, bytes.
const ENTRY_BYTES_MAX: usize = 1024;
/// How long a read that a kept result can answer waits for a server. A move between servers takes less.
const SERVER_TIMEOUT: Duration = Duration::from_secs(1);

/// The results, by request.
pub(crate) struct LastResults(RefCell<Lru<Rc<[u8]>, Entry>>);

impl Default for LastResults {
    fn default() -> Self {
        Self(Lru::bounded(Budget::process(), Kind::Views).into())
    }
}

struct Entry {
    /// It has its own charge, because slow readers keep it after it is replaced.
    body: Bytes,
    /// The server's name for the body, or 0.
    name: u128,
    /// `None` unless it may answer a `?cached` read.
    fallback: Option<Fallback>,
}

struct Fallback {
    permissions: Permissions,
    headers: HeaderMap,
    received: Instant,
}

/// What this agent knew of a token before a read.
enum Permissions {
    Resolved(Principal),
    /// An agent without ACLs resolves no tokens, so any ACL change in the cluster counts.
    AtAclIndex(u64),
}

impl Permissions {
    /// `None` if the token is not known to be valid.
    async fn before_read<G: Gateway>(
        context: &Context<G>,
        links: &dyn Links,
        token: &str,
    ) -> Option<Self> {
        let Some(resolver) = &context.acl_resolver else {
            return Some(Self::AtAclIndex(context.gateway.acl_index()));
        };
        if links.link(Instant::now()).await.is_ok() {
            let resolved = async { drop(resolver.bearer_of(&context.gateway, token).await) };
            timer::timeout(SERVER_TIMEOUT, resolved).await;
        }
        resolver.extendable(token).map(Self::Resolved)
    }

    fn are_current<G: Gateway>(&self, context: &Context<G>, token: &str) -> bool {
        match (self, &context.acl_resolver) {
            (Self::Resolved(principal), Some(resolver)) => {
                principal.is_current() && resolver.extendable(token).is_some()
            }
            (Self::Resolved(_), None) => false,
            (Self::AtAclIndex(index), _) => *index == context.gateway.acl_index(),
        }
    }
}

/// A `?cached` read that is to be forwarded.
pub(super) struct CachedRead<'r> {
    pub(super) links: &'r dyn Links,
    /// That of the application.
    pub(super) connection: &'r Connection,
    pub(super) request: &'r LinkRequest,
    /// The index that a blocking query has seen, or 0.
    pub(super) index: u64,
}

impl LastResults {
    /// Answers a `?cached` read. `forward` sends it, and waits for a server as long as its argument says.
    pub(super) async fn read<G: Gateway>(
        &self,
        context: &Context<G>,
        CachedRead {
            links,
            connection,
            request,
            index,
        }: CachedRead<'_>,
        forward: impl AsyncFn(Duration) -> Result<Response<LinkBody>, LinkError>,
    ) -> Result<Response<LinkBody>, HttpError> {
        // The server refuses an invalid header, on the endpoints where it counts.
        let Ok(limits) = AgeLimits::parse(&request.headers) else {
            return Ok(forward(context.info.hold).await?);
        };
        let (key, token) = (key(request), token(request));
        let kept = |age_ms_max: u64| {
            let mut table = self.0.borrow_mut();
            let Entry { body, fallback, .. } = table.get(&*key)?;
            let entry = fallback.as_ref()?;
            if !entry.permissions.are_current(context, token) {
                table.remove(&*key);
                return None;
            }
            (age_ms_max > 0 && entry.age_ms() <= age_ms_max).then(|| entry.response(body))
        };
        loop {
            let permissions = Permissions::before_read(context, links, token).await;
            let hold = match kept(limits.max_age_ms) {
                Some(_) => SERVER_TIMEOUT.min(context.info.hold),
                None => context.info.hold,
            };
            let failure = match forward(hold).await {
                Ok(response) if response.status().is_server_error() => Ok(response),
                Ok(response) if response.status() == StatusCode::TOO_MANY_REQUESTS => Ok(response),
                Ok(response) => match self.keep(&key, permissions, response).await {
                    Ok(response) => return Ok(response),
                    Err(error) => Err(error),
                },
                Err(error) => Err(error),
            };
            let Some(response) = kept(limits.max_age_ms.max(limits.stale_if_error_ms)) else {
                return Ok(failure?);
            };
            // A blocking query that has seen this result goes on waiting, or its client would ask without a pause.
            let left = (request.wait_until).map_or(Duration::ZERO, |until| {
                until.saturating_duration_since(Instant::now())
            });
            let is_new = number(response.headers(), &INDEX.0) > index;
            if is_new || left.is_zero() || context.stopping.has_begun() {
                return Ok(response);
            }
            drop(response);
            let paused = async {
                sleep(left.min(SERVER_TIMEOUT)).await;
                false
            };
            let is_gone = async {
                connection.ended().await;
                true
            };
            if paused.or(is_gone).await {
                let response = kept(limits.max_age_ms.max(limits.stale_if_error_ms));
                return Ok(response.map_or(failure, Ok)?);
            }
        }
    }

    /// Replaces a request's result with a server's response, or drops it if that cannot be kept.
    async fn keep(
        &self,
        key: &[u8],
        permissions: Option<Permissions>,
        mut response: Response<LinkBody>,
    ) -> Result<Response<LinkBody>, LinkError> {
        let is_result =
            response.status() == StatusCode::OK && response.headers().contains_key(X_CACHE);
        let permissions = permissions.filter(|_| is_result);
        if permissions.is_some() {
            let buffered = response.body_mut().buffer(BUFFERED_BYTES_MAX).await;
            buffered.map_err(|why| {
                LinkError::OutcomeUnknown(format!("the server's response broke off: {why}"))
            })?;
        }
        let (Some(permissions), Some(body)) = (permissions, response.body().complete()) else {
            let mut table = self.0.borrow_mut();
            match table.get(key).filter(|it| is_result && it.name != 0) {
                Some(list) => list.fallback = None,
                None => drop(table.remove(key)),
            }
            return Ok(response);
        };
        // Copies, because both are parts of larger buffers.
        let (name, body) = (self.last(key).filter(|(_, last)| *last == body))
            .unwrap_or_else(|| (0, self.counted(0, body.to_vec())));
        let copy = |(name, value): (&HeaderName, &HeaderValue)| {
            Some((
                name.clone(),
                HeaderValue::from_bytes(value.as_bytes()).ok()?,
            ))
        };
        let fallback = Fallback {
            permissions,
            headers: response.headers().iter().filter_map(copy).collect(),
            received: Instant::now(),
        };
        *response.body_mut() = body.clone().into();
        self.insert(key, name, body, Some(fallback));
        Ok(response)
    }

    /// The name and the body of a request's last result.
    pub(super) fn last(&self, key: &[u8]) -> Option<(u128, Bytes)> {
        let mut table = self.0.borrow_mut();
        table.get(key).map(|it| (it.name, it.body.clone()))
    }

    /// Replaces a request's result with a list that a server has named, and returns its body.
    pub(super) fn keep_list(&self, key: &[u8], name: u128, text: Vec<u8>) -> Bytes {
        let body = self.counted(name, text);
        self.insert(key, name, body.clone(), None);
        body
    }

    /// Keeps a request's result from being the base of a delta.
    pub(super) fn forget_name(&self, key: &[u8]) {
        if let Some(entry) = self.0.borrow_mut().get(key) {
            entry.name = 0;
        }
    }

    /// An equal body that is kept under this name, or else `body` with its charge.
    fn counted(&self, name: u128, mut body: Vec<u8>) -> Bytes {
        let table = self.0.borrow();
        if body.len() >= SHARED_BYTES_MIN
            && let Some((_, equal)) = table
                .iter()
                .find(|(_, it)| it.name == name && it.body == body)
        {
            return equal.body.clone();
        }
        body.shrink_to_fit();
        let charge = table.budget().charge(Kind::Views, body.len());
        charge.attach(body.into())
    }

    fn insert(&self, key: &[u8], name: u128, body: Bytes, fallback: Option<Fallback>) {
        let bytes = key.len() + fallback.as_ref().map_or(0, |_| HEADERS_BYTES);
        let entry = Entry {
            body,
            name,
            fallback,
        };
        let mut table = self.0.borrow_mut();
        table.remove(key);
        while table.len() >= RECENT_ENTRIES_MAX
            || table.budget().room_bytes(Kind::Views) <= (bytes + ENTRY_BYTES_MAX) as isize
        {
            let list = (table.oldest_first().take(EVICTION_CANDIDATES_MAX))
                .find_map(|(key, it)| it.fallback.is_none().then(|| Rc::clone(key)));
            let Some(list) = list else { break };
            table.remove(&list);
        }
        table.insert(key.into(), entry, bytes);
    }

    /// As [`Lru::sweep`]. It also drops the results of tokens that are known to be deleted.
    pub(super) fn sweep<G: Gateway>(&self, context: &Context<G>) {
        let is_attached = context.gateway.client_state() == Some(AccessState::ClientAttached);
        let resolver = context.acl_resolver.as_ref();
        self.expire(is_attached, |token| {
            resolver.is_some_and(|it| it.is_unknown(token))
        });
    }

    fn expire(&self, is_attached: bool, is_deleted: impl Fn(&str) -> bool) {
        self.0.borrow_mut().sweep_by(|key, entry, idle| {
            let token = key.split(|byte| *byte == b'\n').next().unwrap_or_default();
            let idle_max = match entry.fallback.as_ref().map(|it| &it.permissions) {
                Some(Permissions::Resolved(principal)) if !principal.is_current() => IDLE_MAX,
                Some(_) if is_attached => OUTAGE_IDLE_MAX,
                Some(_) => Duration::MAX,
                None => IDLE_MAX,
            };
            idle <= idle_max && !str::from_utf8(token).is_ok_and(&is_deleted)
        });
    }

    /// Drops results after the response to a forwarded request, on an agent that resolves no tokens. The next
    /// ACL index would do so too, but the servers may be lost before it arrives.
    pub(crate) fn note_response(&self, request: &LinkRequest, status: StatusCode) {
        if status == StatusCode::FORBIDDEN {
            let (mut table, prefix) = (self.0.borrow_mut(), format!("{}\n", token(request)));
            let keys = table
                .iter()
                .map(|(key, _)| key)
                .filter(|key| key.starts_with(prefix.as_bytes()));
            for key in keys.cloned().collect::<Vec<_>>() {
                table.remove(&key);
            }
        } else if status == StatusCode::OK
            && !request.is_read
            && request.target.starts_with("/v1/acl/")
        {
            self.0.borrow_mut().clear();
        }
    }
}

impl Fallback {
    /// Includes the age that the result had on the server.
    fn age_ms(&self) -> u64 {
        let at_server = number(&self.headers, &header::AGE).saturating_mul(1_000);
        at_server.saturating_add(self.received.elapsed().as_millis() as u64)
    }

    fn response(&self, body: &Bytes) -> Response<LinkBody> {
        let (mut headers, age_ms) = (self.headers.clone(), self.age_ms());
        headers.insert(X_CACHE, HeaderValue::from_static("HIT"));
        headers.insert(header::AGE, HeaderValue::from(age_ms / 1_000));
        if headers.contains_key(&KNOWN_LEADER.0) {
            headers.insert(&KNOWN_LEADER.0, HeaderValue::from_static("false"));
            headers.insert(&LAST_CONTACT.0, HeaderValue::from(age_ms));
        }
        let mut response = Response::new(body.clone().into());
        *response.headers_mut() = headers;
        response
    }
}

/// The value of a header; 0 if it has none.
fn number(headers: &HeaderMap, name: &HeaderName) -> u64 {
    let text = headers.get(name).and_then(|value| value.to_str().ok());
    text.and_then(|text| text.parse().ok()).unwrap_or(0)
}

fn token(request: &LinkRequest) -> &str {
    let value = request.headers.get(X_CONSUL_TOKEN);
    value.map_or(ANONYMOUS_SECRET, |value| {
        str::from_utf8(value.as_bytes()).unwrap_or_default()
    })
}

/// The token, and all else that selects a request's result, one part per line. No part can contain a line feed.
pub(super) fn key(request: &LinkRequest) -> Vec<u8> {
    let (path, query) = (request.target.split_once('?')).unwrap_or((&request.target, ""));
    let mut key = format!("{}\n{path}?", token(request)).into_bytes();
    for pair in query.split('&') {
        if !matches!(pair.split('=').next(), Some("index" | "wait")) {
            key.extend_from_slice(pair.as_bytes());
            key.push(b'&');
        }
    }
    for (name, value) in &request.headers {
        if name != header::CACHE_CONTROL
            && name != X_CURIA_APPLICATION
            && name != curia_link::X_CURIA_VERSION
        {
            for part in [b"\n", name.as_str().as_bytes(), b":", value.as_bytes()] {
                key.extend_from_slice(part);
            }
        }
    }
    key
}

#[cfg(test)]
mod tests {
    use futures_lite::future::block_on;
    use http::Method;

    use super::*;

    fn request(target: &str, token: &str) -> LinkRequest {
        LinkRequest::new(Method::GET, target.into()).with_token(token)
    }

    /// Offers a response, and returns whether the request has a result afterwards.
    fn keep(results: &LastResults, request: &LinkRequest, status: u16, body: LinkBody) -> bool {
        let response = Response::builder().status(status).header(X_CACHE, "MISS");
        let permissions = Some(Permissions::AtAclIndex(0));
        block_on(results.keep(&key(request), permissions, response.body(body).unwrap())).unwrap();
        has(results, request)
    }

    fn has(results: &LastResults, request: &LinkRequest) -> bool {
        (results.0.borrow().iter()).any(|(kept, _)| **kept == *key(request))
    }

    #[test]
    fn a_key_has_the_token_and_the_parameters_but_not_the_wait() {
        let first = key(&request("/a?cached&tag=x", "t"));
        assert_eq!(first, key(&request("/a?index=7&cached&tag=x&wait=1s", "t")));
        assert_ne!(first, key(&request("/a?cached&tag=y", "t")));
        assert_ne!(first, key(&request("/a?cached&tag=x", "u")));
    }

    #[test]
    fn beyond_the_budget_the_result_read_longest_ago_is_evicted() {
        let (budget, fitting, body_bytes) = (Budget::new(2 << 20), 16, 60 << 10);
        let results = LastResults(Lru::new(&budget, Kind::Views).into());
        let numbered = |number: usize| request(&format!("/{number}"), "t");
        for number in (0..fitting).chain([0, fitting]) {
            let body = Bytes::from(vec![number as u8; body_bytes]);
            assert!(keep(&results, &numbered(number), 200, body.into()));
        }
        assert!((0..=fitting).all(|number| has(&results, &numbered(number)) == (number != 1)));
    }

    #[test]
    fn lists_share_equal_bodies_and_evict_no_result_for_an_outage() {
        let budget = Budget::new(2 << 20);
        let results = LastResults(Lru::new(&budget, Kind::Views).into());
        let cached = request("/a?cached", "t");
        assert!(keep(&results, &cached, 200, LinkBody::default()));
        for token in 0..100 {
            results.keep_list(&[token], 1, vec![0; 100 << 10]);
        }
        assert!(results.last(&[0]).is_some() && budget.used_bytes(Kind::Views) < 200 << 10);
        for token in 100..200 {
            results.keep_list(&[token], 1, vec![token; 100 << 10]);
        }
        assert!(results.last(&[100]).is_none() && has(&results, &cached));
    }

    #[test]
    fn idle_results_expire_but_not_those_that_an_outage_needs() {
        let results = LastResults::default();
        let cached = request("/a?cached", "t");
        let list = request("/a", "t");
        let of_deleted = request("/a", "deleted");
        assert!(keep(&results, &cached, 200, LinkBody::default()));
        for read in [&list, &of_deleted] {
            results.keep_list(&key(read), 1, Vec::new());
        }
        let kept_after = |time: Duration, is_attached| {
            for _ in 0..=time.as_secs() / curia_budget::SWEEP_INTERVAL.as_secs() {
                results.expire(is_attached, |token| token == "deleted");
            }
            [&cached, &list, &of_deleted].map(|read| has(&results, read))
        };
        assert_eq!(kept_after(Duration::ZERO, true), [true, true, false]);
        assert_eq!(kept_after(IDLE_MAX, true), [true, false, false]);
        assert_eq!(kept_after(OUTAGE_IDLE_MAX, false), [true, false, false]);
        assert_eq!(kept_after(Duration::ZERO, true), [false; 3]);
    }

    #[test]
    fn a_refusal_or_an_overlong_result_drops_the_last_one() {
        let (results, read, other) = (
            LastResults::default(),
            request("/a", "t"),
            request("/a", "tt"),
        );
        let offer = |request, status| keep(&results, request, status, LinkBody::default());
        assert!(offer(&read, 200) && !offer(&read, 404));

        let long = Ok(Bytes::from(vec![0; BUFFERED_BYTES_MAX + 1]));
        let long = LinkBody::streamed(futures_lite::stream::once(long));
        assert!(offer(&read, 200) && !keep(&results, &read, 200, long));

        assert!(offer(&read, 200) && offer(&other, 200));
        results.note_response(&request("/b", "t"), StatusCode::FORBIDDEN);
        assert!(!has(&results, &read) && has(&results, &other));
        let logout = LinkRequest::new(Method::POST, "/v1/acl/logout".into());
        results.note_response(&logout, StatusCode::OK);
        assert!(!has(&results, &other) && results.0.borrow().is_empty());
    }
}
