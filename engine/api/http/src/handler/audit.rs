//! Describes HTTP requests for the audit log, without the secrets that a target may hold.
//!
//! Whatever is not known to be harmless is hidden: the rest of a path that is not served, and the values of
//! parameters that are not listed here.

use std::{borrow::Cow, net::SocketAddr};

use curia_gateway::{
    audit::{Audited, AuditedRequest, HIDDEN},
    route_table::ROUTES,
};
use http::{Method, StatusCode, header, request::Parts};
use percent_encoding::percent_decode_str;

use super::admit::BeginAudit;
use crate::{
    auth,
    connection::socket::{Connection, address_text},
    request::{params::Params, path, routes},
};

/// The parameters whose values are recorded.
const SHOWN_PARAMS: [&str; 23] = [
    "acquire",
    "address",
    "cas",
    "consistent",
    "dc",
    "enable",
    "flags",
    "id",
    "index",
    "keys",
    "limit",
    "node",
    "passing",
    "prune",
    "raw",
    "recurse",
    "release",
    "resource",
    "separator",
    "service",
    "stale",
    "tag",
    "wait",
];
/// Most parameters that are recorded beside those.
const OTHER_PARAMS_MAX: usize = 16;
/// Longest name of another parameter that is recorded, bytes. A longer one may be a secret.
const NAME_BYTES_MAX: usize = 24;
/// Longest header or parameter that is recorded whole, bytes. It is longer than any token.
const TEXT_BYTES_MAX: usize = 1024;
/// Characters that are recorded of the ID of a prepared query. The whole ID permits its execution.
const QUERY_ID_SHOWN_BYTES: usize = 8;

/// Describes an HTTP request to `begin`. `served` is its index in [`ROUTES`].
pub(super) fn of_http(
    parts: &Parts,
    connection: &Connection,
    served: Option<usize>,
    begin: BeginAudit<'_>,
) -> Audited {
    let path = decoded(parts.uri.path());
    let endpoint = endpoint(&path, served.map(|at| ROUTES[at].pattern));
    describe(parts, connection, &endpoint, begin)
}

/// Adds what the status of an HTTP request shows to be harmless.
pub(super) fn amend(
    audited: &mut Audited,
    parts: &Parts,
    connection: &Connection,
    status: StatusCode,
) {
    // Success shows that the path holds an accessor, and not a secret that was mistaken for one.
    let path = parts.uri.path();
    if status == StatusCode::OK && path.starts_with(TOKENS) {
        describe(parts, connection, &decoded(path), |request| {
            audited.restate(request)
        });
    }
}

/// Describes a request that has crossed a link as a command to `begin`. `method` and `target`, the path and query, are
/// those of its HTTP equivalent.
pub(crate) fn of_command(
    method: &Method,
    target: &str,
    token: &str,
    peer: Option<SocketAddr>,
    begin: BeginAudit<'_>,
) -> Audited {
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let served = routes::place_of(&path::parse(method, path));
    begin(&AuditedRequest {
        token: Some(auth::token_on_link(token)),
        operation: method.as_str(),
        endpoint: &endpoint(&decoded(path), served.map(|at| ROUTES[at].pattern)),
        remote_addr: &address_text(peer),
        params: &params(query),
        ..AuditedRequest::default()
    })
}

fn describe<T>(
    parts: &Parts,
    connection: &Connection,
    endpoint: &str,
    take: impl FnOnce(&AuditedRequest<'_>) -> T,
) -> T {
    let parsed = parts
        .uri
        .query()
        .and_then(|query| Params::parse(Some(query)).ok());
    let text = |name| {
        let value = parts
            .headers
            .get(name)
            .map(|it| it.as_bytes())
            .unwrap_or_default();
        bounded(String::from_utf8_lossy(value))
    };
    take(&AuditedRequest {
        token: auth::presented_token(
            &parts.headers,
            parsed.as_ref().and_then(|it| it.get("token")),
        ),
        operation: parts.method.as_str(),
        endpoint,
        remote_addr: connection.client(),
        user_agent: &text(header::USER_AGENT),
        host: &text(header::HOST),
        params: &params(parts.uri.query().unwrap_or_default()),
        ..AuditedRequest::default()
    })
}

fn decoded(text: &str) -> Cow<'_, str> {
    percent_decode_str(text).decode_utf8_lossy()
}

/// A text that is too long is replaced, because a part of it could hold a part of a secret.
fn bounded(text: Cow<'_, str>) -> Cow<'_, str> {
    match text.len() <= TEXT_BYTES_MAX {
        true => text,
        false => HIDDEN.into(),
    }
}

const TOKENS: &str = "/v1/acl/token/";
const QUERIES: &str = "/v1/query/";

/// What is recorded of a decoded path, which matches the route `pattern`.
fn endpoint<'p>(path: &'p str, pattern: Option<&str>) -> Cow<'p, str> {
    match pattern {
        None => match path.match_indices('/').nth(2) {
            Some((at, _)) => without_token(&format!("{}/{HIDDEN}", &path[..at]))
                .into_owned()
                .into(),
            None => without_token(path),
        },
        Some(pattern) if pattern.starts_with("/v1/acl/token/{id}") => {
            pattern.replace("{id}", HIDDEN).into()
        }
        Some(_) => {
            let id = path
                .strip_prefix(QUERIES)
                .and_then(|rest| rest.split('/').next());
            match id.filter(|id| wire::Uuid::parse(id).is_some()) {
                Some(id) => path.replace(&id[QUERY_ID_SHOWN_BYTES..], HIDDEN).into(),
                None => without_token(path),
            }
        }
    }
}

/// Hides a token that has become part of another text, by a wrong separator or by escaping.
fn without_token(text: &str) -> Cow<'_, str> {
    let mut ends = text.match_indices('=').map(|(at, _)| at + 1);
    let is_parameter = |end: &usize| {
        let before = text[..*end].strip_suffix("token=");
        before.is_some_and(|it| it.ends_with(['?', '&', ';']))
    };
    match ends.find(is_parameter) {
        Some(end) => format!("{}{HIDDEN}", &text[..end]).into(),
        None => text.into(),
    }
}

fn params(query: &str) -> Vec<(Cow<'_, str>, Cow<'_, str>)> {
    let (mut params, mut others) = (Vec::<(Cow<'_, str>, _)>::new(), 0);
    for pair in query.split('&').filter(|pair| !pair.is_empty()) {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        let name = decoded(name);
        let is_word = |byte: u8| byte.is_ascii_lowercase() || byte == b'-' || byte == b'_';
        if params.iter().any(|(earlier, _)| *earlier == name) {
            continue;
        }
        if SHOWN_PARAMS.contains(&&*name) {
            let value = without_token(&bounded(decoded(value))).into_owned();
            params.push((name, value.into()));
        } else if others < OTHER_PARAMS_MAX
            && name.len() <= NAME_BYTES_MAX
            && name.bytes().all(is_word)
        {
            others += 1;
            params.push((name, if value.is_empty() { "" } else { HIDDEN }.into()));
        }
    }
    params
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: &str = "8f246b77-f3e1-ff88-5b48-8ec93abf3e05";

    #[test]
    fn paths_lose_what_may_be_a_secret() {
        for (target, expected) in [
            ("/v1/kv/a%20b/ID", "/v1/kv/a b/ID"),
            ("/v1/kv/a&token=ID", "/v1/kv/a&token=<hidden>"),
            ("/v1/kv/a%3Ftoken=ID", "/v1/kv/a?token=<hidden>"),
            ("/v1/kv/token=1", "/v1/kv/token=1"),
            ("/v1/acl/info/ID", "/v1/acl/<hidden>"),
            ("/v1/acl/%69nfo/ID", "/v1/acl/<hidden>"),
            ("//v1/acl/token/ID", "//v1/<hidden>"),
            ("/v1/acl/token/ID", "/v1/acl/token/<hidden>"),
            ("/v1/acl/token/ID/clone", "/v1/acl/token/<hidden>/clone"),
            ("/v1/acl/token/self", "/v1/acl/token/self"),
            ("/v1/acl/policy/ID", "/v1/acl/policy/ID"),
            ("/v1/query/ID/execute", "/v1/query/8f246b77<hidden>/execute"),
            ("/v1/query/web/execute", "/v1/query/web/execute"),
            ("/metrics", "/metrics"),
        ] {
            let target = target.replace("ID", ID);
            let served = routes::place_of(&path::parse(&Method::GET, &target));
            let (path, pattern) = (decoded(&target), served.map(|at| ROUTES[at].pattern));
            assert_eq!(endpoint(&path, pattern), expected.replace("ID", ID));
        }
    }

    #[test]
    fn only_harmless_parameters_keep_their_values() {
        let shown = |query: &str| {
            let pairs = params(query).into_iter();
            Vec::from_iter(pairs.map(|(name, value)| format!("{name}={value}"))).join(" ")
        };
        assert_eq!(
            shown(&format!(
                "cas=7&cas=8&%74oken={ID}&note=text&{ID}&pretty&dc=a?token={ID}"
            )),
            "cas=7 token=<hidden> note=<hidden> pretty= dc=a?token=<hidden>"
        );
        let (longest, name) = ("x".repeat(TEXT_BYTES_MAX), "n".repeat(NAME_BYTES_MAX));
        assert_eq!(
            shown(&format!("dc={longest}&tag={longest}x&{name}&{name}n")),
            format!("dc={longest} tag=<hidden> {name}=")
        );
        let many = Vec::from_iter(('a'..='z').map(String::from)).join("&") + "&recurse";
        let many = params(&many);
        assert_eq!(
            (many.len(), &*many[OTHER_PARAMS_MAX].0),
            (OTHER_PARAMS_MAX + 1, "recurse")
        );
    }
}
