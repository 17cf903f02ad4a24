//! The access log: one line per request, at debug level.
//!
//! The line is written when the response has been sent. It has Consul's format, followed by the status.
//! Tokens are hidden wherever a client may have put them. Nothing is formatted while that level is disabled.

use std::time::Instant;

use curia_gateway::audit::{HIDDEN, STATUS_ABANDONED};
use curia_syntax::durations::print_duration;
use http::{Method, StatusCode, Uri, request::Parts};
use percent_encoding::percent_decode_str;

use super::{
    redact::{without_token, without_uuids},
    socket::Connection,
};

const TARGET: &str = "agent.http";

/// Legacy ACL endpoints, whose paths end in a secret.
const BEFORE_SECRETS: [&str; 5] = [
    "/v1/acl/create/",
    "/v1/acl/update/",
    "/v1/acl/destroy/",
    "/v1/acl/info/",
    "/v1/acl/clone/",
];

/// The paths in which a UUID may be a secret by mistake.
const BEFORE_UUIDS: [&str; 3] = ["/v1/acl/token/", "/v1/agent/token/", "/ui/"];

/// The line of a request, written when it is dropped.
pub(crate) struct AccessLogLine {
    method: Method,
    url: String,
    from: String,
    begun: Instant,
    status: u16,
}

impl AccessLogLine {
    /// The line of a request that has no status yet; `None` if debug logging is disabled.
    pub(crate) fn new(parts: &Parts, connection: &Connection, begun: Instant) -> Option<Box<Self>> {
        Self::of(&parts.method, || shown(&parts.uri), connection, begun)
    }

    /// The same for a request without an HTTP head. Its `url` must have no token.
    pub(crate) fn of(
        method: &Method,
        url: impl FnOnce() -> String,
        connection: &Connection,
        begun: Instant,
    ) -> Option<Box<Self>> {
        log::log_enabled!(target: TARGET, log::Level::Debug).then(|| {
            Box::new(Self {
                method: method.clone(),
                url: url(),
                from: connection.client().to_owned(),
                begun,
                status: STATUS_ABANDONED,
            })
        })
    }

    pub(crate) fn set_status(&mut self, status: StatusCode) {
        self.status = status.as_u16();
    }
}

impl Drop for AccessLogLine {
    fn drop(&mut self) {
        let Self {
            method,
            url,
            from,
            begun,
            status,
        } = self;
        let micros = i64::try_from(begun.elapsed().as_micros()).unwrap_or(i64::MAX / 1000);
        let latency = print_duration(micros * 1000);
        log::debug!(
            target: TARGET,
            "Request finished: method={method} url={url} from={from} latency={latency} status={status}"
        );
    }
}

/// The URL with its tokens hidden.
fn shown(uri: &Uri) -> String {
    let path = percent_decode_str(uri.path()).decode_utf8_lossy();
    let before = BEFORE_SECRETS
        .iter()
        .find(|before| path.starts_with(**before));
    let mut shown = match before {
        Some(before) => format!("{before}{HIDDEN}"),
        None if BEFORE_UUIDS.iter().any(|it| path.starts_with(it)) => without_uuids(uri.path()),
        None => uri.path().to_owned(),
    };
    for (at, pair) in uri
        .query()
        .into_iter()
        .flat_map(|it| it.split('&'))
        .enumerate()
    {
        shown.push(if at == 0 { '?' } else { '&' });
        let name = pair.split('=').next().unwrap_or_default();
        match &*percent_decode_str(name).decode_utf8_lossy() {
            "token" => shown.extend([name, "=", HIDDEN]),
            _ => shown.push_str(pair),
        }
    }
    without_token(&shown).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_are_hidden_wherever_they_are() {
        for (url, expected) in [
            ("/v1/kv/a", "/v1/kv/a"),
            ("/v1/kv/a?", "/v1/kv/a?"),
            ("/v1/kv/a?raw&flags=7", "/v1/kv/a?raw&flags=7"),
            ("/v1/kv/a?token=s3cret&raw", "/v1/kv/a?token=<hidden>&raw"),
            ("/v1/kv/a?x=1&token", "/v1/kv/a?x=1&token=<hidden>"),
            ("/v1/kv/a?%74oken=s3cret", "/v1/kv/a?%74oken=<hidden>"),
            ("/v1/acl/info/s3cret?dc=a", "/v1/acl/info/<hidden>?dc=a"),
            ("/v1/acl/%69nfo/s3cret", "/v1/acl/info/<hidden>"),
            ("/v1/acl/token/self", "/v1/acl/token/self"),
            (
                "/v1/agent/token/6f1c2a34-0000-4000-8000-1234567890ab",
                "/v1/agent/token/<hidden>",
            ),
            (
                "/ui/x/6f1c2a34-0000-4000-8000-1234567890ab",
                "/ui/x/<hidden>",
            ),
            (
                "/v1/kv/a?recurse?token=s3cret",
                "/v1/kv/a?recurse?token=<hidden>",
            ),
            ("/v1/kv/a&token=s3cret", "/v1/kv/a&token=<hidden>"),
            (
                "/v1/kv/a?x=1;Token=s3cret&raw",
                "/v1/kv/a?x=1;Token=<hidden>&raw",
            ),
        ] {
            assert_eq!(shown(&url.parse().unwrap()), expected);
        }
    }
}
