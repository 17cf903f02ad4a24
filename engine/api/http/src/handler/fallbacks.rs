//! Answers a client agent's `?cached` reads with their last results while no server does.
//!
//! Every read still goes to a server, so a result is never stale while there is one, and nothing is refreshed in
//! the background. The server marks the results of the endpoints that Consul caches with `X-Cache`. A response of
//! unknown age replaces a result only if it has a higher index.
//!
//! Invariant: a result is served only while this agent knows of no change to its token's permissions since before the read.

use std::time::{Duration, Instant};

use curia_gateway::{AGE_UNKNOWN_MS, ClusterView};
use curia_link::{
    BUFFERED_BYTES_MAX, LinkBody, LinkError, LinkRequest, Links,
    lists::{Fallback, Interface, Lists, Permissions, key, token},
};
use curia_runtime::timer::{self, sleep};
use futures_lite::FutureExt;
use http::{HeaderMap, HeaderName, HeaderValue, Response, StatusCode, header};

use super::{
    cached::{AgeLimits, X_CACHE},
    context::Context,
    route::Family,
};
use crate::{
    connection::socket::Connection,
    error::HttpError,
    response::head::{INDEX, KNOWN_LEADER, LAST_CONTACT},
};

/// How long a read that a kept result can answer waits for a server. A move between servers takes less.
const SERVER_TIMEOUT: Duration = Duration::from_secs(1);

/// `None` if the token is not known to be valid.
async fn permissions_before_read(
    context: &Context,
    links: &dyn Links,
    token: &str,
) -> Option<Permissions> {
    let Some(resolver) = context.acl_resolver.enabled() else {
        return Some(Permissions::AtAclIndex(context.gateway.acl_index()));
    };
    if links.link(Instant::now()).await.is_ok() {
        let resolved = async { drop(resolver.bearer_of(&context.gateway, token).await) };
        timer::timeout(SERVER_TIMEOUT, resolved).await;
    }
    resolver.extendable(token).map(Permissions::Resolved)
}

fn are_current(permissions: &Permissions, context: &Context, token: &str) -> bool {
    match (permissions, context.acl_resolver.enabled()) {
        (Permissions::Resolved(principal), Some(resolver)) => {
            principal.is_current() && resolver.extendable(token).is_some()
        }
        (Permissions::Resolved(_), None) | (Permissions::AtAclIndex(_), Some(_)) => false,
        (Permissions::AtAclIndex(index), None) => *index == context.gateway.acl_index(),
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

/// Answers a `?cached` read. `forward` sends it, and waits for a server as long as its argument says.
pub(super) async fn read(
    context: &Context,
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
    let (lists, key, token) = (&*context.lists, key(request), token(request));
    let kept = |age_ms_max: u64| {
        let fallback = lists.outage.get(Interface::Http, token, &key)?;
        if !are_current(&fallback.permissions, context, token) {
            lists.outage.remove(Interface::Http, token, &key);
            return None;
        }
        (age_ms_max > 0 && age_ms(&fallback) <= age_ms_max).then(|| response(&fallback))
    };
    let may_be_older = |response: &Response<LinkBody>| {
        let has_unknown_age = match response.status() {
            // The response for an unknown prepared query has neither age nor index.
            StatusCode::NOT_FOUND => context.gateway.is_replayed(),
            _ => number(response.headers(), &header::AGE) >= AGE_UNKNOWN_MS / 1_000,
        };
        has_unknown_age
            && (lists.outage.get(Interface::Http, token, &key))
                .is_some_and(|kept| kept.index >= number(response.headers(), &INDEX.0))
    };
    loop {
        let permissions = permissions_before_read(context, links, token).await;
        let hold = match kept(limits.max_age_ms) {
            Some(_) => SERVER_TIMEOUT.min(context.info.hold),
            None => context.info.hold,
        };
        let failure = match forward(hold).await {
            Ok(response) if response.status().is_server_error() => Ok(response),
            Ok(response) if response.status() == StatusCode::TOO_MANY_REQUESTS => Ok(response),
            Ok(response) if may_be_older(&response) => Ok(response),
            Ok(response) => match keep(lists, token, &key, permissions, response).await {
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
    lists: &Lists,
    token: &str,
    key: &[u8],
    permissions: Option<Permissions>,
    mut response: Response<LinkBody>,
) -> Result<Response<LinkBody>, LinkError> {
    let is_result = response.status() == StatusCode::OK && response.headers().contains_key(X_CACHE);
    let permissions = permissions.filter(|_| is_result);
    if permissions.is_some() {
        let buffered = response.body_mut().buffer_if_room(BUFFERED_BYTES_MAX).await;
        buffered.map_err(|why| {
            LinkError::OutcomeUnknown(format!("the server's response broke off: {why}"))
        })?;
    }
    let (Some(permissions), Some(body)) = (permissions, response.body().complete()) else {
        lists.outage.remove(Interface::Http, token, key);
        return Ok(response);
    };
    let list = (lists.list_of(&response)).unwrap_or_else(|| lists.share(&body));
    // Copies, because the values are parts of a larger buffer.
    let copy = |(name, value): (&HeaderName, &HeaderValue)| {
        Some((
            name.clone(),
            HeaderValue::from_bytes(value.as_bytes()).ok()?,
        ))
    };
    *response.body_mut() = list.text().into();
    let fallback = Fallback {
        list,
        permissions,
        headers: response.headers().iter().filter_map(copy).collect(),
        index: number(response.headers(), &INDEX.0),
        read_at: Instant::now(),
    };
    lists.outage.keep(Interface::Http, token, key, fallback);
    Ok(response)
}

/// Drops results after the response to a forwarded request, on an agent that resolves no tokens. The next
/// ACL index would do so too, but the servers may be lost before it arrives.
pub(super) fn note_response(
    lists: &Lists,
    family: Family,
    request: &LinkRequest,
    status: StatusCode,
) {
    if status == StatusCode::FORBIDDEN {
        lists.outage.remove_token(Interface::Http, token(request));
    } else if status == StatusCode::OK && !request.is_read && family == Family::Acl {
        lists.outage.clear(Interface::Http);
    }
}

/// Includes the age that the result had on the server.
fn age_ms(fallback: &Fallback) -> u64 {
    let at_server = number(&fallback.headers, &header::AGE).saturating_mul(1_000);
    at_server.saturating_add(fallback.read_at.elapsed().as_millis() as u64)
}

fn response(fallback: &Fallback) -> Response<LinkBody> {
    let (mut headers, age_ms) = (fallback.headers.clone(), age_ms(fallback));
    headers.insert(X_CACHE, HeaderValue::from_static("HIT"));
    headers.insert(header::AGE, HeaderValue::from(age_ms / 1_000));
    if headers.contains_key(&KNOWN_LEADER.0) {
        headers.insert(&KNOWN_LEADER.0, HeaderValue::from_static("false"));
        headers.insert(&LAST_CONTACT.0, HeaderValue::from(age_ms));
    }
    let mut response = Response::new(fallback.list.text().into());
    *response.headers_mut() = headers;
    response
}

/// The value of a header; 0 if it has none.
fn number(headers: &HeaderMap, name: &HeaderName) -> u64 {
    let text = headers.get(name).and_then(|value| value.to_str().ok());
    text.and_then(|text| text.parse().ok()).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use futures_lite::future::block_on;
    use http::Method;

    use super::*;

    fn request(target: &str, token: &str) -> LinkRequest {
        LinkRequest::new(Method::GET, target.into()).with_token(token)
    }

    #[test]
    fn a_refusal_or_an_overlong_result_drops_the_last_one() {
        let (lists, read, other) = (Lists::default(), request("/a", "t"), request("/a", "tt"));
        let has = |it| (lists.outage.get(Interface::Http, token(it), &key(it))).is_some();
        let offer = |it, status: u16, body: LinkBody| {
            let response = Response::builder().status(status).header(X_CACHE, "MISS");
            let (permissions, response) =
                (Permissions::AtAclIndex(0), response.body(body).unwrap());
            block_on(keep(
                &lists,
                token(it),
                &key(it),
                Some(permissions),
                response,
            ))
            .unwrap();
            has(it)
        };
        let short = LinkBody::default;
        assert!(offer(&read, 200, short()) && !offer(&read, 404, short()));

        let long = Ok(Bytes::from(vec![0; BUFFERED_BYTES_MAX + 1]));
        let long = LinkBody::streamed(futures_lite::stream::once(long));
        assert!(offer(&read, 200, short()) && !offer(&read, 200, long));

        assert!(offer(&read, 200, short()) && offer(&other, 200, short()));
        note_response(
            &lists,
            Family::Other,
            &request("/b", "t"),
            StatusCode::FORBIDDEN,
        );
        assert!(!has(&read) && has(&other));
        let logout = LinkRequest::new(Method::POST, "/v1/acl/logout".into());
        note_response(&lists, Family::Acl, &logout, StatusCode::OK);
        assert!(!has(&other));
    }
}
