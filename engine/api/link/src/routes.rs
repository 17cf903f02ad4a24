//! Internal routes: requests between agents that are not part of Consul's API, and exist only on links.
//!
//! Their paths are `/link/NAME`, and their errors are [`Failure`]s. Anyone who reaches the server port can call
//! them, so each route authorizes its caller by the token and by [`LinkCall::admit_as`].

use std::{
    net::{IpAddr, SocketAddr},
    rc::Rc,
    time::Duration,
};

use bytes::Bytes;
use curia_config::http_rules::{HttpRules, admit};
use curia_runtime::{latch::Latch, requester::Requester};
use http::{HeaderValue, Method, Response, StatusCode};
use wire::{Failure, FailureKind, RefusalCode, limits};

use super::{
    body::{Broken, LinkBody},
    request::{
        LinkRequest, Links, LocalFuture, X_CURIA_FAILURE, X_CURIA_REFUSAL, exchange, failure_kind,
    },
    sender::Link,
};

/// The start of every internal route's path.
pub const ROUTES_PREFIX: &str = "/link/";

/// The dialling end of a link, as the server sees it.
#[derive(Clone, Default)]
pub struct LinkPeer {
    /// Its address.
    pub address: Option<SocketAddr>,
    /// Whether it has proved to be an agent of this cluster. Such an agent has applied its own `http_config`
    /// rules, so those of this server do not apply.
    pub is_authenticated: bool,
    /// Its datacenter, if it is a server. Only TLS with `verify_server_hostname` proves that.
    pub server_of: Option<String>,
    /// Set when the link has closed; setting it closes the link.
    pub closed: Latch,
    /// Tells whether it is gone; `None` on another executor than that of the link.
    pub requester: Option<Rc<Requester>>,
}

/// Refuses a request on a link if the server's `rules` apply to its caller, and forbid the request. `address` and
/// `is_authenticated` are those of the [`LinkPeer`].
pub fn check_rules(
    rules: &HttpRules,
    method: &Method,
    path: &str,
    address: Option<SocketAddr>,
    is_authenticated: bool,
) -> Result<(), Failure> {
    if is_authenticated {
        return Ok(());
    }
    let ip = || address.map(|address| address.ip().to_canonical());
    admit(rules, method, path, ip).map_err(|refusal| {
        Failure::new(
            FailureKind::Forbidden,
            explain_refusal(rules, path, ip(), refusal),
        )
    })
}

/// A request to an internal route.
pub struct LinkCall {
    /// The route: the path without `/link/`.
    pub name: String,
    /// The caller's ACL token; the anonymous token if it sent none.
    pub token: String,
    /// The request's body.
    pub body: LinkBody,
    /// The caller.
    pub peer: LinkPeer,
    /// The server's `http_config`.
    pub rules: Rc<HttpRules>,
    /// The time for receiving the body.
    pub body_timeout: Duration,
}

impl LinkCall {
    /// Refuses the call if `http_config` would refuse this equivalent request of the HTTP API.
    pub fn admit_as(&self, method: &Method, path: &str) -> Result<(), Failure> {
        let peer = &self.peer;
        check_rules(
            &self.rules,
            method,
            path,
            peer.address,
            peer.is_authenticated,
        )
    }

    /// Reads the whole body, which must not exceed `bytes_max`.
    pub async fn payload(&mut self, bytes_max: usize) -> Result<Bytes, Failure> {
        let whole = in_time(self.body_timeout, self.body.whole(bytes_max)).await;
        whole.map_err(|Broken(why)| Failure::new(FailureKind::Invalid, why))
    }

    /// Awaits `read`, which fails once the time for receiving a body is over.
    pub async fn in_time<T>(
        &self,
        read: impl Future<Output = Result<T, Broken>>,
    ) -> Result<T, Broken> {
        in_time(self.body_timeout, read).await
    }
}

async fn in_time<T>(
    limit: Duration,
    read: impl Future<Output = Result<T, Broken>>,
) -> Result<T, Broken> {
    let late = || Broken(format!("the body was not received within {limit:?}"));
    let result = curia_runtime::timer::timeout(limit, read).await;
    result.ok_or_else(late)?
}

/// Extends the text with which `rules` refuse `path` to the agent at `ip`. Without the rule and its owner, the
/// operator would look at that agent's own settings.
fn explain_refusal(rules: &HttpRules, path: &str, ip: Option<IpAddr>, refusal: &str) -> String {
    let ip = ip.map_or_else(|| "the agent".to_owned(), |ip| ip.to_string());
    let cause = match admit(rules, &Method::GET, path, || None) {
        Ok(()) => format!("allow_write_http_from does not include {ip}"),
        Err(_) => format!("block_endpoints covers {path}"),
    };
    format!(
        "{refusal}: the server's http_config.{cause}; change that rule, or authenticate the agent with TLS or \
         encrypt, which exempts it"
    )
}

/// A server's internal routes.
pub trait LinkRoutes {
    /// Answers a call. The future is dropped if the caller cancels.
    fn answer(self: Rc<Self>, call: LinkCall) -> LocalFuture<'static, Result<LinkBody, Failure>>;
}

impl LinkRequest {
    /// A request to the internal route `name`.
    pub fn internal(name: &str, body: Bytes, is_read: bool) -> Self {
        Self {
            body,
            is_read,
            ..Self::new(Method::POST, format!("{ROUTES_PREFIX}{name}"))
        }
    }
}

/// Calls an internal route with the retries of [`exchange`], and returns its whole result.
pub async fn call(
    links: &dyn Links,
    request: &LinkRequest,
    hold: Duration,
) -> Result<Bytes, Failure> {
    let mut body = result_of(exchange(links, request, hold).await?).await?;
    body.whole(limits::DOCUMENT_BYTES_MAX).await.map_err(lost)
}

/// Calls an internal route once, with a streamed body in each direction.
pub async fn open(link: &Link, request: &LinkRequest, body: LinkBody) -> Result<LinkBody, Failure> {
    result_of(link.send_streamed(request, body).await?).await
}

/// Encodes the result of an internal route.
pub fn internal_response(result: Result<LinkBody, Failure>) -> Response<LinkBody> {
    match result {
        Ok(body) => Response::new(body),
        Err(failure) => {
            let mut response = Response::new(Bytes::from(failure.message).into());
            *response.status_mut() = StatusCode::INTERNAL_SERVER_ERROR;
            let kind = HeaderValue::from(failure.kind as u16);
            response.headers_mut().insert(X_CURIA_FAILURE, kind);
            let refusal = HeaderValue::from(failure.refusal as u16);
            response.headers_mut().insert(X_CURIA_REFUSAL, refusal);
            response
        }
    }
}

async fn result_of(response: Response<LinkBody>) -> Result<LinkBody, Failure> {
    let (head, mut body) = response.into_parts();
    if head.status.is_success() {
        return Ok(body);
    }
    let kind = failure_kind(&head.headers).unwrap_or(FailureKind::Internal);
    let header = head.headers.get(X_CURIA_REFUSAL);
    let number = header.and_then(|value| value.to_str().ok()?.parse::<u8>().ok());
    let message = body.whole(limits::REPLY_BYTES_MAX).await.map_err(lost)?;
    let message = String::from_utf8_lossy(&message);
    let refusal = RefusalCode::received(kind, number.unwrap_or(0));
    Err(Failure {
        refusal,
        ..Failure::new(kind, message)
    })
}

fn lost(Broken(why): Broken) -> Failure {
    Failure::new(FailureKind::OutcomeUnknown, why)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_arrives_with_its_code_or_else_that_of_its_text() {
        let sent = Failure {
            refusal: RefusalCode::MissingNode,
            ..Failure::new(FailureKind::Forbidden, wire::texts::ACL_NOT_FOUND)
        };
        let received = |response| curia_runtime::executor::block_on(result_of(response)).err();
        let response = || internal_response(Err(sent.clone()));
        assert_eq!(received(response()).as_ref(), Some(&sent));
    }

    #[test]
    fn a_body_that_does_not_end_times_out() {
        let mut call = LinkCall {
            name: "sync".into(),
            token: String::new(),
            body: LinkBody::streamed(futures_lite::stream::pending()),
            peer: LinkPeer::default(),
            rules: Rc::default(),
            body_timeout: Duration::from_millis(5),
        };
        let failure = curia_runtime::executor::block_on(call.payload(1));
        let why = failure.unwrap_err().message;
        assert_eq!(why, "the body was not received within 5ms");
    }
}
