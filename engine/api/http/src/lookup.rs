//! Matches a request's path with the route table. It happens once for a request, and only here.

use std::{borrow::Cow, ops::Range, sync::LazyLock};

use http::{Method, Uri};

use crate::{
    endpoints::routes::{FAMILIES, ROUTES, TIMER_LABELS, TRUNCATED, UNKNOWN, timer_labels},
    handler::route::{Handler, Rest, Route, Target},
    request::path::{self, KEYS, Unserved},
};

/// A route, prepared for matching.
struct Entry {
    route: &'static Route,
    /// The pattern up to its placeholder.
    prefix: &'static str,
    /// The pattern after its placeholder, if it has one.
    suffix: Option<&'static str>,
    /// Whether it is the path of a family, which may have a trailing slash.
    is_family: bool,
    /// The timer for each of its methods; none if it is not in [`ROUTES`].
    timers: Vec<usize>,
}

struct Index {
    keys: Entry,
    dashboard: Entry,
    /// The entries by [`first_segment`], each list in the order of precedence.
    by_segment: Vec<(&'static str, Vec<Entry>)>,
}

static INDEX: LazyLock<Index> = LazyLock::new(|| {
    let mut entries = Vec::from_iter(ROUTES.iter().chain(TRUNCATED).map(Entry::new));
    entries.sort_by_key(|entry| entry.suffix.is_some());
    let mut by_segment: Vec<(_, Vec<_>)> = Vec::new();
    for entry in entries {
        let segment = first_segment(entry.prefix);
        match by_segment.iter_mut().find(|(known, _)| *known == segment) {
            Some((_, entries)) => entries.push(entry),
            None => by_segment.push((segment, vec![entry])),
        }
    }
    let entry_of = |is_wanted: fn(&&Route) -> bool| {
        Entry::new(ROUTES.iter().find(is_wanted).expect("the table has it"))
    };
    Index {
        keys: entry_of(|route| matches!(route.handler, Handler::Key)),
        dashboard: entry_of(|route| matches!(route.handler, Handler::Dashboard)),
        by_segment,
    }
});

/// The segment after `/v1/`; empty for any other path.
fn first_segment(path: &str) -> &str {
    let below = path.strip_prefix("/v1/").unwrap_or_default();
    let end = below.bytes().position(|byte| byte == b'/');
    &below[..end.unwrap_or(below.len())]
}

impl Entry {
    fn new(route: &'static Route) -> Self {
        let pattern = route.pattern;
        let timer_of = |labels| TIMER_LABELS.iter().position(|known| *known == labels);
        Self {
            route,
            prefix: pattern.split_once('{').map_or(pattern, |(fixed, _)| fixed),
            suffix: pattern.split_once('}').map(|(_, fixed)| fixed),
            is_family: FAMILIES.iter().any(|family| family.pattern == pattern),
            timers: timer_labels(route).map_while(timer_of).collect(),
        }
    }

    /// If `path` matches: where the text of the placeholder is, unless the path has none.
    fn matches(&self, path: &str) -> Option<Option<Range<usize>>> {
        let Some(suffix) = self.suffix else {
            let is_match = path == self.prefix
                || self.is_family && path.strip_suffix('/') == Some(self.prefix);
            return is_match.then_some(None);
        };
        let Some(rest) = path.strip_prefix(self.prefix) else {
            let ends_early = suffix.is_empty() && self.prefix.strip_suffix('/') == Some(path);
            return ends_early.then_some(None);
        };
        let argument = rest.strip_suffix(suffix)?;
        let fits = suffix.is_empty() || !argument.is_empty() && !argument.contains('/');
        fits.then(|| Some(self.prefix.len()..path.len() - suffix.len()))
    }

    #[inline]
    fn target<'p>(&self, method: &Method, rest: Rest<'p>) -> Target<'p> {
        let at = self.route.methods.iter().position(|known| known == method);
        Target {
            route: self.route,
            rest,
            timer: at.and_then(|at| self.timers.get(at).copied()),
        }
    }
}

/// Matches the target of a request line.
pub(crate) fn find<'p>(method: &Method, uri: &'p Uri) -> Target<'p> {
    find_with(method, uri.path(), || path::allows_unprintable(uri))
}

/// Matches a path without a query.
pub(crate) fn find_path<'p>(method: &Method, path: &'p str) -> Target<'p> {
    find_with(method, path, || false)
}

fn find_with<'p>(
    method: &Method,
    path: &'p str,
    allows_unprintable: impl Fn() -> bool,
) -> Target<'p> {
    let may_be_unprintable = |decoded: &[u8]| removes(method, decoded) || allows_unprintable();
    let key = match path::parse(path, may_be_unprintable) {
        Ok(Cow::Borrowed(path)) if path.starts_with(KEYS) => Cow::Borrowed(&path[KEYS.len()..]),
        Ok(Cow::Owned(mut path)) if path.starts_with(KEYS) => path.split_off(KEYS.len()).into(),
        Ok(decoded) => return find_decoded(method, decoded),
        Err(why) => return unserved(&UNKNOWN, why),
    };
    INDEX.keys.target(method, Rest::Key(key))
}

fn removes(method: &Method, decoded: &[u8]) -> bool {
    let is_removal = || {
        entry_of(&String::from_utf8_lossy(decoded)).is_some_and(|(entry, _)| entry.route.removes)
    };
    method == Method::DELETE || method == Method::PUT && is_removal()
}

/// Matches any path but that of a key.
fn find_decoded<'p>(method: &Method, decoded: Cow<'p, [u8]>) -> Target<'p> {
    let path = match decoded {
        Cow::Borrowed(bytes) => str::from_utf8(bytes)
            .map(Cow::Borrowed)
            .map_err(|_| bytes.to_vec()),
        Cow::Owned(bytes) => String::from_utf8(bytes)
            .map(Cow::Owned)
            .map_err(|error| error.into_bytes()),
    };
    let path = match path.map_err(|bytes| String::from_utf8_lossy(&bytes).into_owned()) {
        Ok(path) => path,
        Err(lossy) if family_of(&lossy).is_some() => return unserved(&UNKNOWN, Unserved::NotText),
        Err(lossy) => lossy.into(),
    };
    if path == "/v1/kv" {
        return unserved(&UNKNOWN, Unserved::Moved("/v1/kv/".into()));
    }
    let Some((entry, argument)) = entry_of(&path) else {
        let v1 = path.starts_with("/v1/");
        return unserved(
            family_of(&path).unwrap_or(&UNKNOWN),
            Unserved::Unknown { v1 },
        );
    };
    let rest = match (argument, path) {
        (None, _) => Rest::Absent,
        (Some(range), Cow::Borrowed(path)) => Rest::Argument(path[range].into()),
        (Some(range), Cow::Owned(path)) => Rest::Argument(path[range].to_owned().into()),
    };
    entry.target(method, rest)
}

fn entry_of(path: &str) -> Option<(&'static Entry, Option<Range<usize>>)> {
    let segment = first_segment(path);
    let (_, entries) = (INDEX.by_segment.iter()).find(|(known, _)| *known == segment)?;
    (entries.iter()).find_map(|entry| Some((entry, entry.matches(path)?)))
}

fn family_of(path: &str) -> Option<&'static Route> {
    FAMILIES.iter().find(|family| {
        let rest = path.strip_prefix(family.pattern);
        rest.is_some_and(|rest| {
            family.pattern.ends_with('/') || rest.is_empty() || rest.starts_with('/')
        })
    })
}

fn unserved(route: &'static Route, why: Unserved) -> Target<'static> {
    Target {
        route,
        rest: Rest::Unserved(why),
        timer: None,
    }
}

/// Whether the place of the dashboard decides the route of `target`.
#[inline]
pub(crate) fn may_be_dashboard(target: &Target<'_>) -> bool {
    matches!(target.route.handler, Handler::Dashboard)
        || matches!(target.rest, Rest::Unserved(Unserved::Unknown { v1: false }))
}

/// The route of such a `path` at an agent whose dashboard is at `/<ui_path>/` instead of `/ui/`.
pub(crate) fn relocate<'p>(method: &Method, path: &'p str, ui_path: &str) -> Target<'p> {
    let rest = path
        .strip_prefix('/')
        .and_then(|path| path.strip_prefix(ui_path));
    match rest.map(|rest| (rest, rest.strip_prefix('/'))) {
        Some(("", _)) => INDEX.dashboard.target(method, Rest::Absent),
        Some((_, Some(file))) => INDEX.dashboard.target(method, Rest::Argument(file.into())),
        _ => unserved(&UNKNOWN, Unserved::Unknown { v1: false }),
    }
}

#[cfg(test)]
mod tests {
    use curia_acl::{Access, Resource};

    use super::*;
    use crate::auth::Permission;

    fn kv(key: &str) -> (&'static str, Rest<'static>) {
        ("/v1/kv/{key}", Rest::Key(key.as_bytes().to_vec().into()))
    }

    fn argument(text: &'static str) -> Rest<'static> {
        Rest::Argument(text.into())
    }

    fn not(why: Unserved) -> (&'static str, Rest<'static>) {
        ("", Rest::Unserved(why))
    }

    fn moved(to: &str) -> (&'static str, Rest<'static>) {
        not(Unserved::Moved(to.into()))
    }

    fn found(target: Target<'_>) -> (&'static str, Rest<'_>) {
        (target.route.pattern, target.rest)
    }

    /// A route's path with its placeholders filled in.
    fn filled(pattern: &str, text: &str) -> String {
        let fill = |segment| {
            if str::starts_with(segment, '{') {
                text
            } else {
                segment
            }
        };
        Vec::from_iter(pattern.split('/').map(fill)).join("/")
    }

    #[test]
    fn paths_name_keys_and_endpoints() {
        for (path, expected) in [
            ("/v1/kv/a/b", kv("a/b")),
            ("/v1/kv/a%2Fb", kv("a/b")),
            ("/v1/kv/a%2F%2Fb", kv("a//b")),
            ("/v1/kv/a%20b%C3%A9", kv("a b\u{e9}")),
            ("/v1/kv/", kv("")),
            ("/v1/kv/dir/", kv("dir/")),
            ("/v1/kv/.hidden", kv(".hidden")),
            ("/v1/kv/a..b", kv("a..b")),
            ("/v1/kv/...", kv("...")),
            ("/v1/kv", moved("/v1/kv/")),
            ("/v1/kv//a", moved("/v1/kv/a")),
            ("/v1/kv/a//b/", moved("/v1/kv/a/b/")),
            ("/v1/kv/./a", moved("/v1/kv/a")),
            ("/v1/kv/a/../b", moved("/v1/kv/b")),
            ("/v1/kv/a/.", moved("/v1/kv/a")),
            ("/../../", moved("/")),
            ("/v1/kv/a%2F..%2F", kv("a/../")),
            ("/v1/kv/%00", not(Unserved::Unprintable)),
            ("/v1/kv/a%0Ab", not(Unserved::Unprintable)),
            ("/v1/kv/%C2%A0", not(Unserved::Unprintable)),
            ("/v1/kv/100%", not(Unserved::BadEscape("%".into()))),
            ("/v1/kv/%zz", not(Unserved::BadEscape("%zz".into()))),
            ("/v1/status/leader", ("/v1/status/leader", Rest::Absent)),
            (
                "/v1/agent/service/a%2Fb",
                ("/v1/agent/service/{id}", argument("a/b")),
            ),
            ("/v1/catalog/node/%ff", not(Unserved::NotText)),
            ("/v1/txn", ("/v1/txn", Rest::Absent)),
            ("/v1/agent/reload", ("/v1/agent/reload", Rest::Absent)),
            ("/v%31/%61gent/reloa%64", ("/v1/agent/reload", Rest::Absent)),
            ("/v%31/a%63l/tokens", ("/v1/acl/tokens", Rest::Absent)),
            ("/V1/agent/reload", not(Unserved::Unknown { v1: false })),
            ("/v1/Agent/reload", not(Unserved::Unknown { v1: true })),
            ("/", ("/", Rest::Absent)),
            ("/v1/nothing", not(Unserved::Unknown { v1: true })),
            ("/ui", ("/ui/{file}", Rest::Absent)),
            ("/ui/pages/key.js", ("/ui/{file}", argument("pages/key.js"))),
            ("/uid", not(Unserved::Unknown { v1: false })),
        ] {
            assert_eq!(found(find_path(&Method::GET, path)), expected, "{path}");
        }
    }

    #[test]
    fn only_a_removal_or_a_request_that_asks_may_have_an_unprintable_path() {
        let unprintable = not(Unserved::Unprintable);
        let [asks, other] =
            ["/v1/kv/a%0A?raw&unprintable", "/v1/kv/a%0A?raw"].map(Uri::from_static);
        assert_eq!(found(find(&Method::GET, &asks)), kv("a\n"));
        assert_eq!(found(find(&Method::GET, &other)), unprintable);
        assert_eq!(found(find_path(&Method::DELETE, "/v1/kv/a%0A")), kv("a\n"));
        assert_eq!(found(find_path(&Method::PUT, "/v1/kv/a%0A")), unprintable);
        let removals = Vec::from_iter(ROUTES.iter().filter(|route| route.removes));
        assert_eq!(removals.len(), 4);
        for route in removals {
            let path = filled(route.pattern, "a%C2%A0");
            assert_eq!(find_path(&Method::PUT, &path).rest, argument("a\u{a0}"));
            assert_eq!(found(find_path(&Method::GET, &path)), unprintable);
        }
    }

    #[test]
    fn a_plain_key_is_not_copied() {
        let target = find_path(&Method::GET, "/v1/kv/plain");
        assert!(matches!(target.rest, Rest::Key(Cow::Borrowed(b"plain"))));
    }

    #[test]
    fn a_path_has_the_methods_of_its_first_route() {
        for (path, expected) in [
            ("/v1/acl/token/self", &["GET"][..]),
            ("/v1/acl/token/x/clone", &["PUT"]),
            ("/v1/acl/token/x", &["GET", "PUT", "DELETE"]),
            ("/v1/acl/token", &["PUT"]),
            ("/v1/acl/token/", &["GET", "PUT", "DELETE"]),
            ("/v1/acl/tokens/x", &[]),
            ("/v1/agent/service/register", &["PUT"]),
            ("/v1/agent/service/a/b", &["GET"]),
            ("/v1/agent/service", &["GET"]),
            ("/v1/agent/service/deregister", &["PUT"]),
            ("/v1/agent/services/", &[]),
            ("/v1/agent", &[]),
            ("/v1/config", &["PUT"]),
            ("/v1/config/", &["PUT"]),
            ("/v1/config/mesh/mesh", &["GET", "DELETE"]),
            ("/v1/session/list", &["GET"]),
            ("/v1/session/made-up", &[]),
        ] {
            let methods = find_path(&Method::GET, path).route.methods.iter();
            assert_eq!(
                Vec::from_iter(methods.map(Method::as_str)),
                expected,
                "{path}"
            );
        }
    }

    /// Otherwise an earlier row would hide it.
    #[test]
    fn every_route_is_led_to_by_its_own_path() {
        for route in ROUTES.iter().chain(TRUNCATED) {
            let path = filled(route.pattern, "x");
            assert!(
                std::ptr::eq(find_path(&Method::GET, &path).route, route),
                "{path}"
            );
        }
        assert!(
            ROUTES
                .iter()
                .any(|route| route.pattern == wire::texts::NATIVE_PATH)
        );
    }

    #[test]
    fn the_times_of_requests_have_consuls_labels() {
        let name = |method: Method, path: &str| {
            let (method, path) = &TIMER_LABELS[find_path(&method, path).timer?];
            Some(format!("{method} {path}"))
        };
        for (method, path, expected) in [
            (Method::GET, "/v1/kv/a/b", "GET v1_kv_"),
            (Method::POST, "/v1/kv/a/b", "POST v1_kv_"),
            (Method::PUT, "/v1/txn", "PUT v1_txn"),
            (
                Method::GET,
                "/v1/health/service/web",
                "GET v1_health_service_",
            ),
            (
                Method::GET,
                "/v1/agent/service/web",
                "GET v1_agent_service_",
            ),
            (Method::GET, "/v1/status/leader", "GET v1_status_leader"),
            (Method::PUT, "/v1/acl/token/x/clone", "PUT v1_acl_token_"),
            (Method::PUT, "/v1/acl/token/x", "PUT v1_acl_token_"),
        ] {
            assert_eq!(name(method, path).as_deref(), Some(expected));
        }
        assert_eq!(name(Method::PATCH, "/v1/kv/a"), None);
    }

    fn need(request: &'static str) -> Permission<'static> {
        let (method, path) = request.split_once(' ').unwrap();
        let method = method.parse().unwrap();
        let target = Box::leak(Box::new(find_path(&method, path)));
        (target.route.need).of(&method, target.argument().unwrap_or_default(), "n1")
    }

    #[test]
    fn an_unlisted_path_has_no_method_and_needs_the_operator_permission() {
        for route in FAMILIES.iter().chain([&UNKNOWN]) {
            assert!(route.methods.is_empty() && matches!(route.handler, Handler::None));
            let need = route.need.of(&Method::GET, "", "n1");
            assert_eq!(need, Permission::Of(Resource::Operator, "", Access::Write));
        }
    }

    #[test]
    fn the_table_has_the_permissions_that_consul_documents() {
        use Access::{Read, Write};
        use Permission::{Anyone, Command, Nothing, Of, OwnCheck, OwnService};
        use Resource::{Acl, Agent, Event, Mesh, Node, Operator, Service};
        #[rustfmt::skip]
        let requests = [
            ("GET /v1/status/leader", Nothing),
            ("GET /v1/acl/token/self", Anyone),
            ("GET /v1/acl/token/x", Of(Acl, "", Read)),
            ("PUT /v1/acl/token", Of(Acl, "", Write)),
            ("GET /v1/agent/self", Of(Agent, "n1", Read)),
            ("PUT /v1/agent/reload", Of(Agent, "n1", Write)),
            ("GET /v1/agent/health/service/name/web", Of(Service, "web", Read)),
            ("PUT /v1/agent/service/deregister/web/1", OwnService("web/1", Write)),
            ("PUT /v1/agent/check/pass/service:web", OwnCheck("service:web")),
            ("PUT /v1/session/destroy/x", Command),
            ("GET /v1/coordinate/node/n2", Of(Node, "n2", Read)),
            ("PUT /v1/event/fire/deploy", Of(Event, "deploy", Write)),
            ("GET /v1/operator/raft/configuration", Of(Operator, "", Read)),
            ("DELETE /v1/config/service-defaults/web", Of(Service, "web", Write)),
            ("GET /v1/config/proxy-defaults/global", Anyone),
            ("DELETE /v1/config/proxy-defaults/global", Of(Mesh, "", Write)),
            ("GET /v1/config/http-route/r", Of(Mesh, "", Read)),
            ("DELETE /v1/config/inline-certificate/c", Of(Mesh, "", Write)),
            ("GET /v1/config/bound-api-gateway/g", Of(Service, "g", Read)),
            ("GET /v1/agent/version", Nothing),
        ];
        for (request, expected) in requests {
            assert_eq!(need(request), expected, "{request}");
        }
    }
}
