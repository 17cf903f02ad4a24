//! Parses a request path into an endpoint and a key.
//!
//! The steps are Consul's: the path must be printable, then it must be clean (Go's `ServeMux` answers `//`,
//! `/./` and `/../` with `301`), and only then is it percent-decoded; `%2F` decodes into the key. The common
//! case, a clean path without escapes, takes one scan and no allocation.
//!
//! Unlike in Consul, a request that removes something may have an unprintable path: a request body or a restore can
//! store such a name, and whatever is stored must be removable. So may any request with `?unprintable`, by which the
//! dashboard opens such names.
//!
//! A path is decoded only here. Authorization ([`crate::auth`]) uses the same [`Route`] as the handler, so no
//! spelling of a path can reach one endpoint and be authorized as another.

use std::borrow::Cow;

use curia_syntax::go_compat::is_print;
use http::{Method, Uri};

/// A parsed path.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Route<'p> {
    /// `/v1/kv/<key>`; the key is decoded and may be empty.
    Kv(Cow<'p, [u8]>),
    /// `/v1/txn`.
    Txn,
    /// An endpoint about records: its family, and the rest of the path, decoded.
    Family(Family, String),
    /// One of the endpoints without a variable part.
    Fixed(Endpoint),
    /// `/`.
    Root,
    /// The dashboard: what follows `/ui`, decoded.
    Ui(String),
    /// An unknown path.
    Unknown {
        /// Below `/v1/`.
        v1: bool,
    },
    /// The path is not clean; this is its redirect target.
    Moved(String),
    /// The path has unprintable characters.
    Unprintable,
    /// The path is not UTF-8, which its family requires.
    NotText,
    /// A `%` without two hexadecimal digits: the text around it.
    BadEscape(String),
}

impl Route<'_> {
    /// Whether only the agent that receives the request can answer it. Others may be forwarded over a link.
    pub(crate) fn is_local(&self) -> bool {
        match self {
            // These two concern the cluster.
            Self::Family(Family::Agent, rest) => {
                rest != "members" && !rest.starts_with("force-leave/")
            }
            Self::Family(Family::Event, rest) => rest == "list",
            Self::Fixed(endpoint) => endpoint.is_local(),
            Self::Kv(_) | Self::Txn | Self::Family(..) => false,
            _ => true,
        }
    }
}

/// Endpoints with a fixed path and one method.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Endpoint {
    /// `/v1/agent/reload`, which the executors handle, not the agent.
    Reload,
    /// `/v1/native`, the upgrade to the native protocol.
    Native,
    /// `/v1/status/leader`.
    StatusLeader,
    /// `/v1/status/peers`.
    StatusPeers,
    /// `/v1/operator/events`.
    ClusterEvents,
    /// `/v1/operator/raft/activity`.
    RaftActivity,
    /// `/v1/operator/raft/configuration`.
    RaftConfiguration,
    /// `/v1/operator/raft/peer`.
    RaftPeer,
    /// `/v1/operator/raft/transfer-leader`.
    TransferLeader,
}

impl Endpoint {
    pub(crate) const ALL: [(&'static str, Self); 9] = [
        ("/v1/agent/reload", Self::Reload),
        (wire::texts::NATIVE_PATH, Self::Native),
        ("/v1/status/leader", Self::StatusLeader),
        ("/v1/status/peers", Self::StatusPeers),
        ("/v1/operator/events", Self::ClusterEvents),
        ("/v1/operator/raft/activity", Self::RaftActivity),
        ("/v1/operator/raft/configuration", Self::RaftConfiguration),
        ("/v1/operator/raft/peer", Self::RaftPeer),
        ("/v1/operator/raft/transfer-leader", Self::TransferLeader),
    ];

    fn of(path: &[u8]) -> Option<Self> {
        let mut all = Self::ALL.iter();
        let found = all.find(|(known, _)| known.as_bytes() == path);
        found.map(|(_, endpoint)| *endpoint)
    }

    pub(crate) fn path(self) -> &'static str {
        let found = Self::ALL.iter().find(|(_, endpoint)| *endpoint == self);
        found.map_or("", |(path, _)| path)
    }

    /// Whether it concerns the agent that receives the request.
    pub(crate) fn is_local(self) -> bool {
        matches!(self, Self::Reload | Self::Native)
    }

    /// The endpoint's only method.
    pub(crate) fn method(self) -> Method {
        match self {
            Self::Reload => Method::PUT,
            Self::Native
            | Self::StatusLeader
            | Self::StatusPeers
            | Self::ClusterEvents
            | Self::RaftActivity
            | Self::RaftConfiguration => Method::GET,
            Self::RaftPeer => Method::DELETE,
            Self::TransferLeader => Method::POST,
        }
    }
}

/// The endpoints that remove something by `PUT`, and whose path ends with its name.
const REMOVALS: [&str; 4] = [
    "/v1/agent/check/deregister/",
    "/v1/agent/force-leave/",
    "/v1/agent/service/deregister/",
    "/v1/session/destroy/",
];

/// Parses the target of a request line.
pub(crate) fn parse_target<'p>(method: &Method, target: &'p Uri) -> Route<'p> {
    let asks = |query: &str| query.split('&').any(|name| name == "unprintable");
    parse_with(method, target.path(), || target.query().is_some_and(asks))
}

/// Parses a path without a query.
pub(crate) fn parse<'p>(method: &Method, path: &'p str) -> Route<'p> {
    parse_with(method, path, || false)
}

fn parse_with<'p>(
    method: &Method,
    path: &'p str,
    allows_unprintable: impl Fn() -> bool,
) -> Route<'p> {
    if is_ordinary(path.as_bytes()) {
        return route(Cow::Borrowed(path.as_bytes()));
    }
    let decoded = match decode(path) {
        Ok(decoded) => decoded,
        Err(at) => {
            let end = (at + 3).min(path.len());
            return Route::BadEscape(String::from_utf8_lossy(&path.as_bytes()[at..end]).into());
        }
    };
    if !printable(&decoded) && !removes(method, &decoded) && !allows_unprintable() {
        return Route::Unprintable;
    }
    if let Some(clean) = clean(path) {
        return Route::Moved(clean);
    }
    route(decoded)
}

/// Whether a path is clean, printable ASCII without escapes. The loop has no branch, so it is vectorised.
fn is_ordinary(path: &[u8]) -> bool {
    let [b'/', rest @ ..] = path else {
        return false;
    };
    path.iter().zip(rest).fold(true, |is, (&before, &byte)| {
        let is_dirty = (before == b'/') & ((byte == b'/') | (byte == b'.'));
        is & (byte.wrapping_sub(b' ') <= b'~' - b' ') & (byte != b'%') & !is_dirty
    })
}

fn removes(method: &Method, path: &[u8]) -> bool {
    let is_removal = |prefix: &&str| path.starts_with(prefix.as_bytes());
    method == Method::DELETE || method == Method::PUT && REMOVALS.iter().any(is_removal)
}

fn route(decoded: Cow<'_, [u8]>) -> Route<'_> {
    const KV: &[u8] = b"/v1/kv/";
    if decoded.starts_with(KV) {
        return Route::Kv(match decoded {
            Cow::Borrowed(path) => Cow::Borrowed(&path[KV.len()..]),
            Cow::Owned(mut path) => Cow::Owned(path.split_off(KV.len())),
        });
    }
    if let Some(endpoint) = Endpoint::of(&decoded) {
        return Route::Fixed(endpoint);
    }
    if let Some((family, rest)) = decoded.strip_prefix(b"/v1/").and_then(Family::of) {
        return match std::str::from_utf8(rest) {
            Ok(rest) => Route::Family(family, rest.to_owned()),
            Err(_) => Route::NotText,
        };
    }
    match &*decoded {
        b"/v1/txn" => Route::Txn,
        b"/v1/kv" => Route::Moved("/v1/kv/".into()),
        b"/" => Route::Root,
        [b'/', b'u', b'i', rest @ ..] if matches!(rest, [] | [b'/', ..]) => {
            Route::Ui(String::from_utf8_lossy(rest).into())
        }
        other => Route::Unknown {
            v1: other.starts_with(b"/v1/"),
        },
    }
}

/// Undoes percent-encoding. `Err` is the offset of a `%` that two hexadecimal digits do not follow.
fn decode(path: &str) -> Result<Cow<'_, [u8]>, usize> {
    let bytes = path.as_bytes();
    let mut from = 0;
    while let Some(at) = bytes[from..].iter().position(|b| *b == b'%') {
        let at = from + at;
        let digits = bytes.get(at + 1..at + 3).ok_or(at)?;
        if !digits.iter().all(u8::is_ascii_hexdigit) {
            return Err(at);
        }
        from = at + 3;
    }
    Ok(match from {
        0 => Cow::Borrowed(bytes),
        _ => percent_encoding::percent_decode(bytes).into(),
    })
}

fn printable(path: &[u8]) -> bool {
    path.iter().all(|b| (b' '..=b'~').contains(b))
        || String::from_utf8_lossy(path).chars().all(is_print)
}

/// Go's `cleanPath`: `None` when the path is clean, otherwise what it should have been.
fn clean(path: &str) -> Option<String> {
    let bytes = path.as_bytes();
    let dirty = bytes.first() != Some(&b'/')
        || bytes
            .windows(2)
            .any(|pair| matches!(pair, [b'/', b'/' | b'.']));
    if !dirty {
        return None;
    }
    let mut kept: Vec<&str> = Vec::new();
    for segment in path.split('/') {
        match segment {
            "" | "." => {}
            ".." => {
                kept.pop();
            }
            segment => kept.push(segment),
        }
    }
    let mut out = String::with_capacity(path.len());
    for segment in &kept {
        out.push('/');
        out.push_str(segment);
    }
    if kept.is_empty() || path.ends_with('/') {
        out.push('/');
    }
    (out != path).then_some(out)
}

/// A family of endpoints.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Family {
    /// `/v1/acl/`.
    Acl,
    /// `/v1/agent/`.
    Agent,
    /// `/v1/operator/autopilot/`.
    Autopilot,
    /// `/v1/catalog/`.
    Catalog,
    /// `/v1/operator/clients`.
    Clients,
    /// `/v1/config/`.
    Config,
    /// `/v1/coordinate/`.
    Coordinate,
    /// `/v1/event/`.
    Event,
    /// `/v1/health/`.
    Health,
    /// `/v1/operator/kv/`.
    Keys,
    /// `/v1/operator/migration/`.
    Migration,
    /// `/v1/query`.
    Query,
    /// `/v1/operator/replication`.
    Replication,
    /// `/v1/operator/servers`.
    Servers,
    /// `/v1/session/`.
    Session,
    /// `/v1/snapshot`.
    Snapshot,
    /// `/v1/operator/status`.
    Status,
    /// `/v1/internal/ui/`.
    Summary,
    /// `/v1/operator/top`.
    Top,
    /// `/v1/operator/usage`.
    Usage,
}

impl Family {
    pub(super) const ALL: &[Self] = &[
        Self::Acl,
        Self::Agent,
        Self::Autopilot,
        Self::Catalog,
        Self::Clients,
        Self::Config,
        Self::Coordinate,
        Self::Event,
        Self::Health,
        Self::Keys,
        Self::Migration,
        Self::Query,
        Self::Replication,
        Self::Servers,
        Self::Session,
        Self::Snapshot,
        Self::Status,
        Self::Summary,
        Self::Top,
        Self::Usage,
    ];

    /// Its name in paths.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Acl => "acl",
            Self::Agent => "agent",
            Self::Autopilot => "operator/autopilot",
            Self::Catalog => "catalog",
            Self::Clients => "operator/clients",
            Self::Config => "config",
            Self::Coordinate => "coordinate",
            Self::Event => "event",
            Self::Health => "health",
            Self::Keys => "operator/kv",
            Self::Migration => "operator/migration",
            Self::Query => "query",
            Self::Replication => "operator/replication",
            Self::Servers => "operator/servers",
            Self::Session => "session",
            Self::Snapshot => "snapshot",
            Self::Status => "operator/status",
            Self::Summary => "internal/ui",
            Self::Top => "operator/top",
            Self::Usage => "operator/usage",
        }
    }

    /// The family of a path below `/v1/`, and what follows its name.
    pub(crate) fn of(path: &[u8]) -> Option<(Self, &[u8])> {
        let mut single = [
            Self::Clients,
            Self::Servers,
            Self::Status,
            Self::Top,
            Self::Usage,
        ]
        .into_iter();
        if let Some(family) = single.find(|family| family.name().as_bytes() == path) {
            return Some((family, b""));
        }
        if let Some(rest) = path.strip_prefix(b"operator/migration/") {
            return Some((Self::Migration, rest));
        }
        if let Some(rest) = path.strip_prefix(b"operator/kv/") {
            return Some((Self::Keys, rest));
        }
        if let Some(rest) = path.strip_prefix(b"internal/ui/") {
            return Some((Self::Summary, rest));
        }
        if let Some(rest) = path.strip_prefix(b"operator/autopilot/") {
            return Some((Self::Autopilot, rest));
        }
        if let Some([] | [b'/', ..]) = path.strip_prefix(b"operator/replication") {
            let rest = path.get(b"operator/replication/".len()..);
            return Some((Self::Replication, rest.unwrap_or_default()));
        }
        let slash = path.iter().position(|byte| *byte == b'/');
        let (name, rest) = match slash {
            Some(at) => (&path[..at], &path[at + 1..]),
            None => (path, &b""[..]),
        };
        let family = Self::ALL
            .iter()
            .find(|family| family.name().as_bytes() == name)?;
        Some((*family, rest))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kv(key: &str) -> Route<'static> {
        Route::Kv(Cow::Owned(key.as_bytes().to_vec()))
    }

    #[test]
    fn an_ordinary_path_needs_none_of_the_other_steps() {
        let mut ordinary = 0;
        for pair in 0..0x80 * 0x80_u32 {
            let [a, b] = [pair / 0x80, pair % 0x80].map(|code| char::from(code as u8));
            for path in [format!("{a}{b}"), format!("/{a}{b}"), format!("/a{a}{b}b")] {
                if is_ordinary(path.as_bytes()) {
                    ordinary += 1;
                    assert!(matches!(decode(&path), Ok(Cow::Borrowed(_))), "{path:?}");
                    assert!(printable(path.as_bytes()), "{path:?}");
                    assert_eq!(clean(&path), None, "{path:?}");
                }
            }
        }
        assert!(ordinary > 2 * 90 * 90);
        assert!(!is_ordinary("/\u{e9}".as_bytes()));
    }

    #[test]
    fn paths_name_keys_and_endpoints() {
        for (path, route) in [
            ("/v1/kv/a/b", kv("a/b")),
            ("/v1/kv/a%2Fb", kv("a/b")),
            ("/v1/kv/a%2F%2Fb", kv("a//b")),
            ("/v1/kv/a%20b%C3%A9", kv("a b\u{e9}")),
            ("/v1/kv/", kv("")),
            ("/v1/kv/dir/", kv("dir/")),
            ("/v1/kv/.hidden", kv(".hidden")),
            ("/v1/kv/a..b", kv("a..b")),
            ("/v1/kv/...", kv("...")),
            ("/v1/kv", Route::Moved("/v1/kv/".into())),
            ("/v1/kv//a", Route::Moved("/v1/kv/a".into())),
            ("/v1/kv/a//b/", Route::Moved("/v1/kv/a/b/".into())),
            ("/v1/kv/./a", Route::Moved("/v1/kv/a".into())),
            ("/v1/kv/a/../b", Route::Moved("/v1/kv/b".into())),
            ("/v1/kv/a/.", Route::Moved("/v1/kv/a".into())),
            ("/../../", Route::Moved("/".into())),
            ("/v1/kv/a%2F..%2F", kv("a/../")),
            ("/v1/kv/%00", Route::Unprintable),
            ("/v1/kv/a%0Ab", Route::Unprintable),
            ("/v1/kv/%C2%A0", Route::Unprintable),
            ("/v1/kv/100%", Route::BadEscape("%".into())),
            ("/v1/kv/%zz", Route::BadEscape("%zz".into())),
            ("/v1/status/leader", Route::Fixed(Endpoint::StatusLeader)),
            (
                "/v1/agent/service/a%2Fb",
                Route::Family(Family::Agent, "service/a/b".into()),
            ),
            ("/v1/catalog/node/%ff", Route::NotText),
            ("/v1/txn", Route::Txn),
            ("/v1/agent/reload", Route::Fixed(Endpoint::Reload)),
            ("/v%31/%61gent/reloa%64", Route::Fixed(Endpoint::Reload)),
            (
                "/v%31/a%63l/tokens",
                Route::Family(Family::Acl, "tokens".into()),
            ),
            ("/V1/agent/reload", Route::Unknown { v1: false }),
            ("/v1/Agent/reload", Route::Unknown { v1: true }),
            ("/", Route::Root),
            ("/v1/nothing", Route::Unknown { v1: true }),
            ("/ui", Route::Ui("".into())),
            ("/ui/pages/key.js", Route::Ui("/pages/key.js".into())),
            ("/uid", Route::Unknown { v1: false }),
        ] {
            assert_eq!(parse(&Method::GET, path), route, "{path}");
        }
    }

    #[test]
    fn only_a_removal_or_a_request_that_asks_may_have_an_unprintable_path() {
        let [asks, other] =
            ["/v1/kv/a%0A?raw&unprintable", "/v1/kv/a%0A?raw"].map(Uri::from_static);
        assert_eq!(parse_target(&Method::GET, &asks), kv("a\n"));
        assert_eq!(parse_target(&Method::GET, &other), Route::Unprintable);
        assert_eq!(parse(&Method::DELETE, "/v1/kv/a%0A"), kv("a\n"));
        assert_eq!(parse(&Method::PUT, "/v1/kv/a%0A"), Route::Unprintable);
        for prefix in REMOVALS {
            let path = format!("{prefix}a%C2%A0");
            let route = parse(&Method::PUT, &path);
            assert!(matches!(route, Route::Family(_, rest) if rest.ends_with("/a\u{a0}")));
            assert_eq!(parse(&Method::GET, &path), Route::Unprintable);
        }
    }

    #[test]
    fn a_plain_key_is_not_copied() {
        assert!(matches!(
            parse(&Method::GET, "/v1/kv/plain"),
            Route::Kv(Cow::Borrowed(b"plain"))
        ));
    }
}
