//! A request for a link, and its retries when the link fails or its server refuses it for load.
//!
//! A read is sent again on the next link, and a blocking query then waits for the rest of its time. A write is
//! sent again only if no server has acted on it.

use std::time::{Duration, Instant};

use bytes::Bytes;
pub use curia_runtime::LocalFuture;
use curia_runtime::{pacing, requester, timer};
use futures_lite::FutureExt;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode, header};
use wire::FailureKind;

use super::{
    body::LinkBody,
    io::STREAM_WINDOW_BYTES,
    kv::KvRequest,
    sender::{Answer, Link, LinkError},
};

/// In a request: the caller's ACL token.
pub const X_CONSUL_TOKEN: HeaderName = HeaderName::from_static("x-consul-token");
/// In a request: the sending agent answers a DNS query with it. No application's header of this name is forwarded.
pub const X_CURIA_DNS: HeaderName = HeaderName::from_static("x-curia-dns");
/// In a request: the node of the agent that received it.
pub const X_CURIA_NODE: HeaderName = HeaderName::from_static("x-curia-node");
/// In a request: a number from 1 to 255 that stands for the address of the application, unless that is 127.0.0.1 or
/// ::1. It only decides places within the caller's own share.
pub const X_CURIA_APPLICATION: HeaderName = HeaderName::from_static("x-curia-application");
/// In a response: the server is stopping, and the request had no effect.
pub const X_CURIA_NOT_ACTED_ON: HeaderName = HeaderName::from_static("x-curia-not-acted-on");
/// In a request for a prepared query: the [version](curia_query::shared::Version) that the caller has, or 0. In its
/// response: that of the result, if it has one.
pub const X_CURIA_VERSION: HeaderName = HeaderName::from_static("x-curia-version");
/// In the response of an internal route: the number of its failure's kind.
pub(super) const X_CURIA_FAILURE: HeaderName = HeaderName::from_static("x-curia-failure");
/// Beside it: the number of the failure's [`wire::RefusalCode`].
pub(super) const X_CURIA_REFUSAL: HeaderName = HeaderName::from_static("x-curia-refusal");

/// The writes that can be refused only before their command, and renewals, which may be repeated. Others, such as that
/// of a token, read their result afterwards, and that read can be refused too.
const SINGLE_COMMAND_PREFIXES: [&str; 5] = [
    "/v1/kv/",
    "/v1/txn",
    "/v1/session/",
    "/v1/catalog/",
    "/link/sync",
];

/// Bytes of a response that [`exchange`] reads before it returns. The rest of a longer one is streamed.
pub const BUFFERED_BYTES_MAX: usize = 4 << 20;
/// How long after a request's error its link must have failed too, for the request to be retried.
const LINK_FAILURE_LAG: Duration = Duration::from_millis(100);

/// The links to a set of servers, any of which can answer a request.
pub trait Links {
    /// A [usable](Link::is_usable) link. The error is the text for the user if there is none by `deadline`.
    fn link(&self, deadline: Instant) -> LocalFuture<'_, Result<Link, String>>;

    /// A link to another server, for a request that the last of `tried` has just refused for load.
    fn instead_of<'a>(&'a self, _tried: &'a [Link]) -> LocalFuture<'a, Option<Link>> {
        Box::pin(std::future::ready(None))
    }

    /// Whether the link to a silent server is soon replaced, so that a write should wait while it is
    /// [in doubt](Link::is_in_doubt).
    fn replaces_silent_links(&self) -> bool {
        false
    }

    /// Resolves when a `consistent` read that begins now should fail, because these servers have long had no leader.
    fn leader_overdue(&self) -> LocalFuture<'_, ()> {
        Box::pin(std::future::pending())
    }
}

/// A request of the HTTP API, in a form that can be sent more than once.
#[derive(Clone)]
pub struct LinkRequest {
    /// Its method.
    pub method: Method,
    /// Its path and query, percent-encoded.
    pub target: String,
    /// Its headers.
    pub headers: HeaderMap,
    /// Its body.
    pub body: Bytes,
    /// Whether it changes nothing, and so may be repeated.
    pub is_read: bool,
    /// When the wait of a blocking query ends. The time until then is sent as `?wait`.
    pub wait_until: Option<Instant>,
}

impl LinkRequest {
    /// A request without headers and body. A `GET` is a read.
    pub fn new(method: Method, target: String) -> Self {
        Self {
            is_read: method == Method::GET,
            method,
            target,
            headers: HeaderMap::new(),
            body: Bytes::new(),
            wait_until: None,
        }
    }

    /// The request with an ACL token. Without one it is anonymous: the server's default token never applies.
    pub fn with_token(mut self, token: &str) -> Self {
        // No token has a secret that is invalid in a header, and none has this one.
        let invalid = HeaderValue::from_static("<invalid>");
        let mut value = HeaderValue::from_bytes(token.as_bytes()).unwrap_or(invalid);
        value.set_sensitive(true);
        self.headers.insert(X_CONSUL_TOKEN, value);
        self
    }

    /// The request on behalf of a node, which is then the default node of a session and the `_agent` of a query.
    pub fn with_node(mut self, node: &str) -> Self {
        if let Ok(value) = HeaderValue::from_bytes(node.as_bytes()) {
            self.headers.insert(X_CURIA_NODE, value);
        }
        self
    }

    pub(super) fn to_http(&self, body: LinkBody) -> Result<Request<LinkBody>, LinkError> {
        let mut request = Request::new(body);
        let uri = format!("http://link{}", self.target_at(Instant::now())).parse();
        *request.uri_mut() =
            uri.map_err(|error| LinkError::NotActedOn(format!("Invalid request path: {error}")))?;
        *request.method_mut() = self.method.clone();
        *request.headers_mut() = self.headers.clone();
        Ok(request)
    }

    /// Whether `answer` refuses this request for load, before it had any effect.
    fn is_refused_by(&self, answer: &Answer) -> bool {
        let Answer::Response(response) = answer else {
            return false;
        };
        let is_busy = match response.status() {
            // Autopilot's health has this status too, without the header.
            StatusCode::TOO_MANY_REQUESTS => response.headers().contains_key(header::RETRY_AFTER),
            StatusCode::INTERNAL_SERVER_ERROR => {
                failure_kind(response.headers()) == Some(FailureKind::Busy)
            }
            _ => false,
        };
        let mut prefixes = SINGLE_COMMAND_PREFIXES.iter();
        is_busy && (self.is_read || prefixes.any(|prefix| self.target.starts_with(prefix)))
    }

    fn target_at(&self, now: Instant) -> String {
        let Some(until) = self.wait_until else {
            return self.target.clone();
        };
        let (path, query) = self.target.split_once('?').unwrap_or((&self.target, ""));
        // 0 would ask for the default wait.
        let wait_ms = until.saturating_duration_since(now).as_millis().max(1);
        let others = query.split('&').filter(|pair| !pair.starts_with("wait="));
        others.fold(format!("{path}?wait={wait_ms}ms"), |all, pair| {
            all + "&" + pair
        })
    }
}

/// The kind of failure in the response of an internal route.
pub(super) fn failure_kind(headers: &HeaderMap) -> Option<FailureKind> {
    let number: usize = headers.get(X_CURIA_FAILURE)?.to_str().ok()?.parse().ok()?;
    FailureKind::ALL.get(number).copied()
}

/// Sends a request until it has a response, and waits up to `hold` for each link that it needs.
///
/// The response is in memory up to [`BUFFERED_BYTES_MAX`] if its length is known or it answers a blocking query.
pub async fn exchange(
    links: &dyn Links,
    request: &LinkRequest,
    hold: Duration,
) -> Result<Response<LinkBody>, LinkError> {
    let answer = exchange_buffering(links, request, None, hold, Buffering::Always).await;
    answer?.into_response()
}

/// As [`exchange`], but reads no more of the response than the largest window would hold, and the budget has room for.
pub async fn relay(
    links: &dyn Links,
    request: &LinkRequest,
    hold: Duration,
) -> Result<Response<LinkBody>, LinkError> {
    relay_kv(links, request, None, hold).await?.into_response()
}

/// As [`relay`]. `kv` says the same as `request`, and is sent in its place to the servers that take it.
pub fn relay_kv(
    links: &dyn Links,
    request: &LinkRequest,
    kv: Option<&KvRequest<'_>>,
    hold: Duration,
) -> impl Future<Output = Result<Answer, LinkError>> {
    exchange_buffering(links, request, kv, hold, Buffering::IfRoom)
}

/// How much of a response is read before it is returned.
#[derive(Clone, Copy)]
enum Buffering {
    /// Up to [`BUFFERED_BYTES_MAX`].
    Always,
    /// Up to [`STREAM_WINDOW_BYTES`], within the memory budget.
    IfRoom,
}

async fn exchange_buffering(
    links: &dyn Links,
    request: &LinkRequest,
    kv: Option<&KvRequest<'_>>,
    hold: Duration,
    buffering: Buffering,
) -> Result<Answer, LinkError> {
    let deadline = request.wait_until.unwrap_or_else(Instant::now) + hold;
    let mut refusing = Vec::new();
    let mut other = None;
    loop {
        let link = match other.take() {
            Some(link) => link,
            None => {
                let link = links.link(deadline.min(Instant::now() + hold)).await;
                link.map_err(LinkError::NotActedOn)?
            }
        };
        if !request.is_read && links.replaces_silent_links() && link.is_in_doubt() {
            Box::pin(link.resolve_doubt(deadline.saturating_duration_since(Instant::now()))).await;
            requester::note_wait();
            if !link.is_usable() {
                continue;
            }
        }
        if !request.is_read && pacing::is_abandoned() {
            return Err(LinkError::NotActedOn(requester::abandoned().message));
        }
        let moved = async {
            if !request.is_read {
                std::future::pending::<()>().await;
            }
            link.unusable().await;
            Err(link.lost(&"the link was given up"))
        };
        let outcome = attempt(&link, request, kv, buffering).or(moved).await;
        let error = match outcome {
            Ok(refusal) if request.is_refused_by(&refusal) => {
                refusing.push(link);
                other = links.instead_of(&refusing).await;
                match other {
                    Some(_) => continue,
                    None => return Ok(refusal),
                }
            }
            Ok(answer) => return Ok(answer),
            Err(error @ LinkError::OutcomeUnknown(_)) if !request.is_read => return Err(error),
            Err(error) => error,
        };
        Box::pin(timer::timeout(LINK_FAILURE_LAG, link.unusable())).await;
        requester::note_wait();
        if link.is_usable() || Instant::now() >= deadline {
            return Err(error);
        }
    }
}

async fn attempt(
    link: &Link,
    request: &LinkRequest,
    kv: Option<&KvRequest<'_>>,
    buffering: Buffering,
) -> Result<Answer, LinkError> {
    let mut response = match link.ask(request, kv).await? {
        Answer::Response(response) => response,
        result => return Ok(result),
    };
    let has_length = || response.headers().contains_key(header::CONTENT_LENGTH);
    if !response.body().is_complete() && (request.wait_until.is_some() || has_length()) {
        let body = response.body_mut();
        let buffered = match buffering {
            Buffering::Always => body.buffer(BUFFERED_BYTES_MAX).await,
            Buffering::IfRoom => body.buffer_if_room(STREAM_WINDOW_BYTES as usize).await,
        };
        buffered.map_err(|broken| link.lost(&broken))?;
    }
    Ok(Answer::Response(response))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_blocking_query_is_sent_with_the_rest_of_its_wait() {
        let begun = Instant::now();
        let mut request = LinkRequest::new(Method::GET, "/v1/kv/a?index=7&wait=1m&raw".into());
        assert_eq!(request.target_at(begun), request.target);
        request.wait_until = Some(begun + Duration::from_secs(60));
        for (passed_s, target) in [
            (45, "/v1/kv/a?wait=15000ms&index=7&raw"),
            (61, "/v1/kv/a?wait=1ms&index=7&raw"),
        ] {
            let now = begun + Duration::from_secs(passed_s);
            assert_eq!(request.target_at(now), target);
        }
    }
}
