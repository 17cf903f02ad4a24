//! Describes HTTP requests for the audit log, without the secrets that a target may hold.
//!
//! Whatever is not known to be harmless is hidden: the rest of a path that is not served, and the values of
//! parameters that are not listed here.

use std::{borrow::Cow, net::SocketAddr};

use curia_gateway::{
    RowStream, Written,
    audit::{Audited, AuditedRequest, Effect, HIDDEN, Object, abbreviated, has_byte, text_of},
};
use curia_link::{LinkBody, LinkError};
use http::{Method, StatusCode, header, request::Parts};
use percent_encoding::percent_decode_str;
use serde::Deserialize;
use wire::{Failure, Uuid};

use super::{
    admit::BeginAudit,
    call::RECORD_BODY_BYTES_MAX,
    route::{Audit, Route},
};
use crate::{
    auth,
    connection::{
        redact::{without_token, without_uuids},
        socket::{Connection, address_text},
    },
    error::is_rejection,
    request::params::Params,
    response::{
        head::{INDEX, KNOWN_LEADER},
        reply::{Content, Reply},
    },
};

/// The parameters whose values are recorded. Every parameter that decides what a write changes is among them.
const SHOWN_PARAMS: &[&str] = &[
    "accept-loss",
    "acquire",
    "add",
    "address",
    "append",
    "cas",
    "consistent",
    "count",
    "datacenter",
    "dc",
    "enable",
    "end",
    "exact",
    "expire",
    "flags",
    "global",
    "grace",
    "id",
    "index",
    "keep-ttl",
    "keys",
    "limit",
    "max",
    "min",
    "node",
    "passing",
    "prune",
    "raw",
    "recurse",
    "release",
    "replace-existing-checks",
    "resource",
    "reverse",
    "separator",
    "seperator",
    "service",
    "stale",
    "start",
    "start-after",
    "tag",
    "ttl",
    "wait",
    "watch",
];
/// Most parameters that are recorded beside those.
const OTHER_PARAMS_MAX: usize = 16;
/// Longest name of another parameter that is recorded, bytes. A longer one may be a secret.
const NAME_BYTES_MAX: usize = 24;
/// Longest response to a forwarded ACL write that is searched for its object, bytes. JSON may escape each byte of a
/// body with six.
const WRITTEN_BYTES_MAX: usize = 8 * RECORD_BODY_BYTES_MAX;

/// Describes an HTTP request to `begin`.
pub(super) fn of_http(
    parts: &Parts,
    connection: &Connection,
    route: &Route,
    begin: BeginAudit<'_>,
) -> Audited {
    let path = decoded(parts.uri.path());
    let is_renewal = parts.method == Method::PUT && route.audit == Audit::Renewal;
    let needs_no_rule = matches!(route.audit, Audit::NewToken | Audit::Query);
    describe(parts, connection, &endpoint(&path, route), |request| {
        begin(&AuditedRequest {
            is_renewal,
            needs_no_rule,
            ..*request
        })
    })
}

/// Adds what the status of an HTTP request shows to be harmless.
pub(super) fn amend(
    audited: &mut Audited,
    route: &Route,
    parts: &Parts,
    connection: &Connection,
    status: StatusCode,
) {
    // Success shows that the path holds an accessor, and not a secret that was mistaken for one. `OPTIONS` succeeds
    // for any path.
    if route.audit == Audit::Token && status == StatusCode::OK && parts.method != Method::OPTIONS {
        let path = decoded(parts.uri.path());
        describe(parts, connection, &path, |request| audited.restate(request));
    }
}

/// The effect of a command with this result.
pub fn effect_of(result: &Result<Written, Failure>) -> Effect {
    match result {
        Ok(written) => Effect::of(written.ok, written.index.0),
        Err(failure) if is_rejection(failure) => Effect::Rejected(0),
        Err(_) => Effect::Write,
    }
}

/// The effect that the response to a write shows, whichever agent and release has made it.
pub(super) fn effect_in<R: RowStream>(reply: &Reply<R>) -> Effect {
    // A transaction that only reads.
    if reply.common.leader.is_some() || reply.headers.contains_key(&KNOWN_LEADER.0) {
        return Effect::Read;
    }
    let relayed = || reply.headers.get(&INDEX.0)?.to_str().ok()?.parse().ok();
    let is_false = matches!(&reply.content, Content::Whole(body) if body.trim_ascii() == b"false");
    match reply.common.index.or_else(relayed) {
        Some(index) if reply.status == StatusCode::OK => Effect::of(!is_false, index),
        _ => Effect::Write,
    }
}

/// Names the object that a forwarded request has written, which only the body of its successful `response` shows.
/// It also reads as much of the body as [`effect_in`] needs.
pub(super) async fn name_written(
    audited: &Audited,
    route: &Route,
    method: &Method,
    response: &mut LinkBody,
) -> Result<(), LinkError> {
    #[derive(Default, Deserialize)]
    #[serde(default)]
    struct Written {
        #[serde(rename = "AccessorID")]
        accessor: String,
        #[serde(rename = "ID")]
        id: String,
        #[serde(rename = "Name")]
        name: String,
    }
    let broken = |why| LinkError::OutcomeUnknown(format!("the server's response broke off: {why}"));
    let kind = match matches!(*method, Method::PUT | Method::POST).then_some(route.audit) {
        Some(Audit::Token | Audit::NewToken) => "token",
        Some(Audit::Object(kind)) => kind,
        _ if audited.lacks_effect() => {
            return response.buffer(b"false\n".len()).await.map_err(broken);
        }
        _ => return Ok(()),
    };
    response.buffer(WRITTEN_BYTES_MAX).await.map_err(broken)?;
    if let Ok(Written { accessor, id, name }) =
        serde_json::from_slice(&response.complete().unwrap_or_default())
    {
        // The `ID` of a bootstrap is the secret.
        let id = if kind == "token" { accessor } else { id };
        audited.name(vec![Object::written(kind, &id, &name)]);
    }
    Ok(())
}

/// Describes a request that has crossed a link as a command to `begin`. `method` and `target`, the path and query, are
/// those of its HTTP equivalent.
pub(crate) fn of_command(
    method: &Method,
    route: &Route,
    target: &str,
    token: &str,
    peer: Option<SocketAddr>,
    begin: BeginAudit<'_>,
) -> Audited {
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    begin(&AuditedRequest {
        token: Some(auth::token_on_link(token)),
        operation: method.as_str(),
        endpoint: &endpoint(&decoded(path), route),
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
    let query = parts.uri.query().unwrap_or_default();
    // Each pair alone, so that a malformed one does not make the token unknown.
    let token = query.split_terminator('&').find_map(|pair| {
        let params = Params::parse(Some(pair)).ok()?;
        params.get("token").map(str::to_owned)
    });
    let header = |name| parts.headers.get(name).map(|it| text_of(it.as_bytes()));
    // HTTP/2 has no `Host`. On a link the authority is not the application's.
    let authority = (parts.uri.authority()).filter(|_| connection.origin().is_none());
    let authority = authority.and_then(|it| it.as_str().rsplit('@').next());
    take(&AuditedRequest {
        token: auth::presented_token(&parts.headers, token.as_deref()),
        operation: parts.method.as_str(),
        endpoint,
        remote_addr: connection.client(),
        user_agent: &header(header::USER_AGENT).unwrap_or_default(),
        host: &header(header::HOST).unwrap_or(authority.unwrap_or_default().into()),
        params: &params(query),
        ..AuditedRequest::default()
    })
}

fn decoded(text: &str) -> Cow<'_, str> {
    if !has_byte(text, |byte| (byte == b'%') | (byte == b'<')) {
        return text.into();
    }
    match Cow::from(percent_decode_str(text)) {
        Cow::Borrowed(bytes) => text_of(bytes),
        Cow::Owned(bytes) => text_of(&bytes).into_owned().into(),
    }
}

/// What is recorded of a decoded path, which matches `route`.
fn endpoint<'p>(path: &'p str, route: &Route) -> Cow<'p, str> {
    match route.audit {
        _ if !route.is_served() => {
            let start = match path.match_indices('/').nth(2) {
                Some((at, _)) => format!("{}/{HIDDEN}", &path[..at]),
                None => path.to_owned(),
            };
            without_uuids(&without_token(&start)).into()
        }
        Audit::HideUuids => without_uuids(&without_token(path)).into(),
        Audit::Token => route.pattern.replace("{id}", HIDDEN).into(),
        Audit::Query | Audit::QueryByName => {
            // The whole ID of a prepared query permits its execution.
            let id = path.split('/').nth(3);
            match id.filter(|id| Uuid::parse(id).is_some()) {
                Some(id) => path.replace(id, &abbreviated(id)).into(),
                None => without_token(path),
            }
        }
        _ => without_token(path),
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
            let value = without_token(&decoded(value)).into_owned();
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
    use crate::{
        lookup,
        request::params::{OF_AGENTS, OF_EVENTS, OF_KEYS},
    };

    const ID: &str = "8f246b77-f3e1-ff88-5b48-8ec93abf3e05";

    #[test]
    fn paths_lose_what_may_be_a_secret() {
        for (target, expected) in [
            ("/v1/kv/a%20b/ID", "/v1/kv/a b/ID"),
            ("/v1/kv/a&token=ID", "/v1/kv/a&token=<hidden>"),
            ("/v1/kv/a%3Ftoken=ID", "/v1/kv/a?token=<hidden>"),
            ("/v1/kv/token=1", "/v1/kv/token=1"),
            (
                "/v1/kv/a;token=ID/b&token=1",
                "/v1/kv/a;token=<hidden>/b&token=<hidden>",
            ),
            ("/v1/kv/%FF%3Chidden%3E", "/v1/kv/%FF%3Chidden>"),
            ("/v1/ID", "/v1/<hidden>"),
            ("/v1/agent/token/ID", "/v1/agent/token/<hidden>"),
            ("/v1/agent/token/default", "/v1/agent/token/default"),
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
            let route = lookup::find_path(&Method::GET, &target).route;
            assert_eq!(
                endpoint(&decoded(&target), route),
                expected.replace("ID", ID)
            );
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
        let name = "n".repeat(NAME_BYTES_MAX);
        assert_eq!(
            shown(&format!("datacenter=b&{name}&{name}n")),
            format!("datacenter=b {name}=")
        );
        let decisive = [OF_AGENTS, OF_EVENTS, OF_KEYS].concat();
        assert!(decisive.iter().all(|name| SHOWN_PARAMS.contains(name)));
        let many = Vec::from_iter(('a'..='z').map(String::from)).join("&") + "&recurse";
        let many = params(&many);
        assert_eq!(
            (many.len(), &*many[OTHER_PARAMS_MAX].0),
            (OTHER_PARAMS_MAX + 1, "recurse")
        );
    }
}
