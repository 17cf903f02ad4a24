//! Keeps web pages from using the API through their visitor's browser.
//!
//! A page has two ways in. It sends a request to the agent's address, which the browser marks with `Sec-Fetch-Site` or
//! `Origin`. Or it lets its own name resolve to that address (DNS rebinding), which only `Host` shows. A page can set none
//! of these headers.
//!
//! Programs on other machines use names that the agent cannot know. So only a listener on loopback refuses a foreign name
//! from everyone, and the others refuse it from browsers.

use std::net::SocketAddr;

use curia_config::http_rules::HttpRules;
use http::{HeaderMap, HeaderValue, Method, StatusCode, header, request::Parts};

use super::path;
use crate::error::HttpError;

/// Domains in which nobody can register a name. `internal` has the names of the host in Docker, Podman, Lima and minikube,
/// and `crc.testing` that in OpenShift Local. `svc` and `cluster.local` have the services of Kubernetes.
const PRIVATE_DOMAINS: [&str; 8] = [
    "localhost",
    "localdomain",
    "internal",
    "home.arpa",
    "crc.testing",
    "svc",
    "cluster.local",
    "consul",
];
/// The domain of multicast DNS. Only a machine of the same network can claim a name there.
const MULTICAST_DOMAIN: &str = "local";
/// The dashboard sends this header. For a page of another origin a browser would first ask, and be refused.
const DASHBOARD_HEADER: &str = "x-curia-dashboard";
/// Most of a header that a refusal shows, bytes. No name in DNS is longer.
const SHOWN_BYTES_MAX: usize = 300;

/// Where a request comes from, by its headers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Provenance {
    /// A program, the dashboard, or a page that the configuration allows.
    Allowed,
    /// A page of another origin.
    CrossSite,
    /// A `POST` for a key from an allowed origin whose pages cannot send a `PUT`.
    CrossSitePost,
    /// It has reached the agent, or a proxy before it, under a name that may be a page's.
    ForeignHost,
}

impl Provenance {
    /// Judges a request. `reached_at` gives the local address of its TCP connection, and is called only if that matters.
    /// It gives none with TLS, where the certificate already refuses a page's name.
    #[inline]
    pub fn of(
        parts: &Parts,
        rules: &HttpRules,
        reached_at: impl FnOnce() -> Option<SocketAddr>,
    ) -> Self {
        let mut host = None;
        let mut origin = None;
        let mut site = None;
        // One pass over a few headers costs less than three lookups.
        for (name, value) in &parts.headers {
            match name.as_str() {
                "host" => host = Some(value),
                "origin" => origin = Some(value),
                "sec-fetch-site" => site = Some(value),
                _ => {}
            }
        }
        let is_cross_site = match (site, origin) {
            (Some(site), _) => site != "same-origin" && site != "none",
            // A browser sends `Sec-Fetch-Site` only to HTTPS and to loopback.
            (None, Some(origin)) => !is_own_origin(origin, host, rules),
            (None, None) => false,
        };
        if is_cross_site && !opens_dashboard(parts, rules) {
            if !allows_origin(rules, origin) {
                match origin_behind_proxy(&parts.headers) {
                    None => return Self::CrossSite,
                    Some(authority) if is_foreign(authority, rules) => return Self::ForeignHost,
                    Some(_) => {}
                }
            } else if posts_to_key(parts) && !allows_put(rules) {
                return Self::CrossSitePost;
            }
        }
        if let Some(host) = host
            && is_foreign(host.as_bytes(), rules)
            && let Some(address) = reached_at()
            && (is_loopback_listener(address, rules) || may_be_rebound(host, &parts.headers))
        {
            return Self::ForeignHost;
        }
        Self::Allowed
    }

    /// The text of the 403 for such a request.
    pub fn refusal(self, parts: &Parts, rules: &HttpRules) -> Option<String> {
        let value = |name| parts.headers.get(name).map(HeaderValue::as_bytes);
        let host = value(header::HOST).unwrap_or_default();
        let page = match value(header::ORIGIN) {
            _ if self == Self::Allowed => return None,
            Some(origin) => format!("a web page of the origin {}", shown(origin)),
            None => "a web page of another origin".to_owned(),
        };
        Some(match self {
            Self::CrossSitePost => format!(
                "Cross-site request refused: {page} may write keys only if Access-Control-Allow-Methods in \
                 http_config.response_headers lists PUT"
            ),
            Self::ForeignHost => {
                let proxy = origin_behind_proxy(&parts.headers);
                let authority = proxy
                    .filter(|proxy| is_foreign(proxy, rules))
                    .unwrap_or(host);
                format!(
                    "Host refused: {} is not a name of this agent, and any web page could make its own name resolve to \
                     this address. Use localhost or an IP address, or send a valid ACL token. If the name is yours, add {} \
                     to http_config.allowed_hosts",
                    shown(authority),
                    shown(name_in(authority).as_bytes())
                )
            }
            _ => format!(
                "Cross-site request refused: it comes from {page}, and has the Host {}. If a proxy serves both the page \
                 and this API, let it pass on the Host header with its port. To allow a page from elsewhere, set \
                 Access-Control-Allow-Origin in http_config.response_headers to that one origin",
                shown(host)
            ),
        })
    }

    /// The response to such a request.
    #[cold]
    pub(crate) fn error(self, parts: &Parts, rules: &HttpRules) -> HttpError {
        HttpError::new(
            StatusCode::FORBIDDEN,
            self.refusal(parts, rules).unwrap_or_default(),
        )
    }
}

fn shown(value: &[u8]) -> String {
    format!(
        "\"{}\"",
        value[..value.len().min(SHOWN_BYTES_MAX)].escape_ascii()
    )
}

/// Whether a `Host` is an IP address. A browser never looks up a name that is all digits and dots.
fn is_address(host: &[u8]) -> bool {
    host.starts_with(b"[") || host.iter().all(|byte| matches!(byte, b'0'..=b':' | b'.'))
}

/// The name in `NAME` or `NAME:PORT`, as the rules spell names.
fn name_in(authority: &[u8]) -> String {
    let authority = String::from_utf8_lossy(authority);
    let name = authority.split(':').next().unwrap_or_default();
    name.trim_end_matches('.').to_ascii_lowercase()
}

/// `NAME` or `NAME:PORT` of an `Origin`; `None` for `null`.
fn authority_of(origin: &HeaderValue) -> Option<&[u8]> {
    let (_, authority) = origin.to_str().ok()?.split_once("://")?;
    Some(authority.as_bytes())
}

fn is_within(name: &str, domain: &str) -> bool {
    let rest = name.strip_suffix(domain);
    rest.is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
}

/// Whether the owner of a web page may control the name in `authority`.
#[inline]
fn is_foreign(authority: &[u8], rules: &HttpRules) -> bool {
    !is_address(authority) && authority.contains(&b'.') && !is_known(&name_in(authority), rules)
}

fn is_known(name: &str, rules: &HttpRules) -> bool {
    let own_domains = rules.own_domains.iter().map(String::as_str);
    let mut domains = PRIVATE_DOMAINS.into_iter().chain(own_domains);
    domains.any(|domain| is_within(name, domain))
        || rules.own_names.contains(name)
        || rules.allowed_hosts.contains(name)
}

fn is_loopback_listener(address: SocketAddr, rules: &HttpRules) -> bool {
    address.ip().to_canonical().is_loopback() && !rules.wildcard_ports.contains(&address.port())
}

/// Whether a request with a foreign `host` may be that of a page on another network, which has loaded in plain HTTP.
fn may_be_rebound(host: &HeaderValue, headers: &HeaderMap) -> bool {
    let is_plain = |name| bytes_of(headers, name).starts_with(b"http:");
    // Under such a name a browser sends this header only to HTTPS, so a proxy has shown the name's certificate.
    let is_certified =
        headers.contains_key("sec-fetch-site") && !is_plain("origin") && !is_plain("referer");
    is_from_browser(headers)
        && !is_certified
        && !is_within(&name_in(host.as_bytes()), MULTICAST_DOMAIN)
}

/// A page's write always has `Origin`. For a read, a page can change `User-Agent` and `Accept-Language`, but cannot remove
/// the latter, and has no say in `Accept-Encoding` or in a header that begins with `Sec-`.
fn is_from_browser(headers: &HeaderMap) -> bool {
    let has = |name, word: &str| {
        let mut parts = bytes_of(headers, name).windows(word.len());
        parts.any(|part| part == word.as_bytes())
    };
    if headers.contains_key(header::ORIGIN) {
        return true;
    }
    let Some(language) = headers.get(header::ACCEPT_LANGUAGE) else {
        let is_imitation = has("user-agent", "PowerShell") || has("user-agent", "compatible");
        return has("user-agent", "Mozilla/5.0") && !is_imitation;
    };
    // The `fetch` of Node and of Deno asks for any language.
    let is_node = headers.contains_key("sec-fetch-mode") && !headers.contains_key("sec-fetch-site");
    let is_deno = has("accept-encoding", "br") && !has("accept-encoding", "deflate");
    language != "*" || !is_node && !is_deno
}

/// A header's value; empty if it is missing.
fn bytes_of<'h>(headers: &'h HeaderMap, name: &str) -> &'h [u8] {
    headers.get(name).map_or(b"", HeaderValue::as_bytes)
}

/// Whether `origin` is the agent's, or that of a listed proxy which has replaced the `Host`.
fn is_own_origin(origin: &HeaderValue, host: Option<&HeaderValue>, rules: &HttpRules) -> bool {
    authority_of(origin).is_some_and(|authority| {
        host.is_some_and(|host| host.as_bytes().eq_ignore_ascii_case(authority))
            || rules.allowed_hosts.contains(&name_in(authority))
    })
}

/// The `Host` that the dashboard's browser has sent, which a proxy may have changed.
#[cold]
fn origin_behind_proxy(headers: &HeaderMap) -> Option<&[u8]> {
    let is_own_request =
        headers.contains_key(DASHBOARD_HEADER) && !headers.contains_key("sec-fetch-site");
    authority_of(headers.get(header::ORIGIN).filter(|_| is_own_request)?)
}

fn allows_origin(rules: &HttpRules, origin: Option<&HeaderValue>) -> bool {
    rules.response_headers.iter().any(|(name, allowed)| {
        name == header::ACCESS_CONTROL_ALLOW_ORIGIN && (allowed == "*" || Some(allowed) == origin)
    })
}

/// A browser asks before it sends a `PUT` to another origin, but sends the `POST` of a form at once.
#[cold]
fn posts_to_key(parts: &Parts) -> bool {
    let decoded = || path::parse(parts.uri.path(), |_| path::allows_unprintable(&parts.uri));
    parts.method == Method::POST && decoded().is_ok_and(|path| path.starts_with(path::KEYS))
}

/// Whether a browser that asks would be allowed a `PUT`.
fn allows_put(rules: &HttpRules) -> bool {
    rules.response_headers.iter().any(|(name, allowed)| {
        let mut methods = allowed.to_str().unwrap_or_default().split(',');
        name == header::ACCESS_CONTROL_ALLOW_METHODS
            && methods.any(|method| matches!(method.trim(), "PUT" | "*"))
    })
}

/// Whether the request may follow a link to the dashboard, whose files hold no data.
pub(crate) fn opens_dashboard(parts: &Parts, rules: &HttpRules) -> bool {
    let path = parts.uri.path().strip_prefix('/').unwrap_or("*");
    let rest = path.strip_prefix(rules.ui_path());
    parts.method.is_safe()
        && (path.is_empty() || rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/')))
}

#[cfg(test)]
mod tests {
    use http::Request;
    use proptest::prelude::*;

    use super::{Provenance::*, *};

    /// Judges `METHOD PATH|NAME: VALUE|…` at the local address `at`.
    fn judge(head: &str, rules: &HttpRules, at: &str) -> Provenance {
        let mut lines = head.split('|');
        let (method, path) = lines.next().unwrap().split_once(' ').unwrap();
        let mut request = Request::builder().method(method).uri(path);
        for line in lines {
            let (name, value) = line.split_once(": ").unwrap();
            request = request.header(name, value);
        }
        let (parts, ()) = request.body(()).unwrap().into_parts();
        Provenance::of(&parts, rules, || at.parse().ok())
    }

    fn rules() -> HttpRules {
        HttpRules {
            allowed_hosts: ["proxy.example".into()].into(),
            own_names: ["me.example".into()].into(),
            own_domains: vec!["corp.example".into()],
            wildcard_ports: vec![80],
            ..HttpRules::default()
        }
    }

    #[test]
    fn a_page_of_another_origin_reaches_only_the_dashboards_files() {
        for (head, expected) in [
            ("PUT /v1/kv/a", Allowed),
            ("GET /v1/kv/a|Sec-Fetch-Site: none", Allowed),
            (
                "PUT /v1/kv/a|Sec-Fetch-Site: same-origin|Origin: https://a.example",
                Allowed,
            ),
            ("PUT /v1/kv/a|Origin: http://10.0.0.1:8500", Allowed),
            ("PUT /v1/kv/a|Origin: http://proxy.example:8080", Allowed),
            ("GET /|Sec-Fetch-Site: cross-site", Allowed),
            ("GET /ui|Sec-Fetch-Site: cross-site", Allowed),
            ("GET /ui/kv|Sec-Fetch-Site: cross-site", Allowed),
            ("POST /ui/|Sec-Fetch-Site: cross-site", CrossSite),
            ("GET /v1/kv/a|Sec-Fetch-Site: cross-site", CrossSite),
            ("GET /v1/kv/a|Sec-Fetch-Site: same-site", CrossSite),
            ("POST /v1/query|Origin: http://10.0.0.1:3000", CrossSite),
            ("POST /v1/query|Origin: http://me.example", CrossSite),
            ("POST /v1/query|Origin: null", CrossSite),
        ] {
            let head = format!("{head}|Host: 10.0.0.1:8500");
            assert_eq!(judge(&head, &rules(), "10.0.0.1:8500"), expected, "{head}");
        }
    }

    #[test]
    fn response_headers_allow_an_origin() {
        let head = "PUT /v1/kv/a|Host: h|Sec-Fetch-Site: cross-site|Origin: https://a.example";
        for (allowed, expected) in [
            ("*", Allowed),
            ("https://a.example", Allowed),
            ("https://b.example", CrossSite),
        ] {
            let mut rules = rules();
            let value = HeaderValue::from_static(allowed);
            rules.response_headers = vec![(header::ACCESS_CONTROL_ALLOW_ORIGIN, value)];
            assert_eq!(judge(head, &rules, "127.0.0.1:8500"), expected, "{allowed}");
        }
    }

    #[test]
    fn an_allowed_origin_posts_to_keys_only_if_it_may_put() {
        for (methods, request, expected) in [
            ("GET, POST", "POST /v1/kv/a?add=1", CrossSitePost),
            ("GET, POST", "POST /v1/%6bv/a?add=1", CrossSitePost),
            ("GET, POST", "POST /v1/query", Allowed),
            ("GET, PUT", "POST /v1/kv/a?add=1", Allowed),
            ("*", "POST /v1/kv/a?add=1", Allowed),
        ] {
            let mut rules = rules();
            let value = HeaderValue::from_static;
            rules.response_headers = vec![
                (header::ACCESS_CONTROL_ALLOW_ORIGIN, value("*")),
                (header::ACCESS_CONTROL_ALLOW_METHODS, value(methods)),
            ];
            let head = format!("{request}|Host: h|Origin: https://a.example");
            assert_eq!(judge(&head, &rules, "10.0.0.1:1"), expected, "{head}");
        }
    }

    #[test]
    fn a_loopback_listener_knows_its_names() {
        let judge = |host: &str, at| judge(&format!("GET /v1/kv/a|Host: {host}"), &rules(), at);
        let own = "127.0.0.1:1 [::ffff:1.2.3.4]:1 curia:8500 localhost. a.b.localhost:1 host.docker.internal:8500 \
                   server.dc1.consul ME.example.:1 proxy.example s1.node.Corp.example host.containers.internal \
                   host.lima.internal host.minikube.internal:1 host.crc.testing a.b.svc a.b.svc.cluster.local";
        for host in own.split(' ') {
            assert_eq!(judge(host, "127.0.0.1:8500"), Allowed, "{host}");
        }
        let foreign = "a.example a.example.:1 127.0.0.1.a.example localhost.a.example a.notlocalhost a.me.example \
                       me.example.org notcorp.example internal.example a.local";
        for host in foreign.split(' ') {
            for at in ["127.0.0.2:8500", "[::1]:8500"] {
                assert_eq!(judge(host, at), ForeignHost, "{host} at {at}");
            }
            for at in ["10.0.0.1:8500", "127.0.0.1:80", "a Unix socket"] {
                assert_eq!(judge(host, at), Allowed, "{host} at {at}");
            }
        }
    }

    #[test]
    fn every_plain_listener_refuses_a_foreign_name_from_a_browser() {
        let language = "Accept-Language: en";
        for (headers, expected) in [
            ("Origin: http://a.example:1", ForeignHost),
            (
                "Origin: http://a.example:1|Sec-Fetch-Site: same-origin",
                ForeignHost,
            ),
            (
                "Referer: http://a.example:1/|Sec-Fetch-Site: same-origin|Accept-Language: en",
                ForeignHost,
            ),
            ("User-Agent: Mozilla/5.0 (X11; Linux x86_64)", ForeignHost),
            // A page that poses as a program.
            ("User-Agent: PowerShell|Accept-Language: ", ForeignHost),
            (
                "User-Agent: node|Accept-Language: *|Accept-Encoding: gzip, deflate",
                ForeignHost,
            ),
            (
                "User-Agent: Deno/2|Accept-Language: *|Accept-Encoding: identity",
                ForeignHost,
            ),
            (
                "User-Agent: Go-http-client/1.1|Referer: http://a.example:1/v1//kv/a",
                Allowed,
            ),
            (
                "User-Agent: python-requests/2|Accept-Encoding: gzip, deflate",
                Allowed,
            ),
            (
                "User-Agent: Mozilla/5.0 (Windows NT) WindowsPowerShell/5.1",
                Allowed,
            ),
            (
                "Accept-Language: *|Sec-Fetch-Mode: cors|Accept-Encoding: gzip, deflate",
                Allowed,
            ),
            (
                "User-Agent: Deno/2|Accept-Language: *|Accept-Encoding: gzip,br",
                Allowed,
            ),
            // A proxy has ended HTTPS.
            ("Sec-Fetch-Site: same-origin|Accept-Language: en", Allowed),
            (
                "Sec-Fetch-Site: same-origin|Origin: https://a.example:1",
                Allowed,
            ),
        ] {
            let head = format!("GET /v1/kv/a|Host: a.example:1|{headers}");
            for at in ["10.0.0.1:8500", "127.0.0.1:80"] {
                assert_eq!(judge(&head, &rules(), at), expected, "{head} at {at}");
            }
            assert_eq!(judge(&head, &rules(), "TLS"), Allowed, "{head}");
        }
        for host in ["10.0.0.1:1", "me.example", "proxy.example", "a.local"] {
            let head = format!("GET /v1/kv/a|Host: {host}|{language}");
            assert_eq!(judge(&head, &rules(), "10.0.0.1:1"), Allowed, "{head}");
        }
    }

    #[test]
    fn behind_a_proxy_the_dashboards_origin_counts_as_its_host() {
        for (headers, expected) in [
            ("Origin: http://10.0.0.9:8080", Allowed),
            ("Origin: http://[::2]", Allowed),
            ("Origin: http://me.example:8080", Allowed),
            ("Origin: http://a.example", ForeignHost),
            ("Origin: null", CrossSite),
            (
                "Origin: http://10.0.0.9|Sec-Fetch-Site: same-site",
                CrossSite,
            ),
        ] {
            let head = format!("PUT /v1/kv/a|Host: 127.0.0.1:8500|X-Curia-Dashboard: 1|{headers}");
            for at in ["127.0.0.1:8500", "10.0.0.1:8500", "TLS"] {
                assert_eq!(judge(&head, &rules(), at), expected, "{head} at {at}");
            }
        }
        let question = "OPTIONS /v1/kv/a|Host: h|Origin: http://10.0.0.9|Access-Control-Request-Headers: x-curia-dashboard";
        assert_eq!(judge(question, &rules(), "10.0.0.1:8500"), CrossSite);
    }

    #[test]
    fn a_refusal_shows_shown_bytes_max_of_a_header() {
        let longest = "a".repeat(SHOWN_BYTES_MAX);
        assert_eq!(
            shown(format!("{longest}b").as_bytes()),
            format!("{longest:?}")
        );
    }

    proptest! {
        #[test]
        fn no_public_name_is_allowed_on_loopback(
            host in "([a-zA-Z0-9-]{1,9}\\.|localhost\\.|me\\.example\\.){1,4}(com|ORG)\\.?(:[0-9]{1,4})?",
            site in "same-origin|cross-site|none",
        ) {
            let head = format!("GET /v1/kv/a|Host: {host}|Origin: http://{host}|Sec-Fetch-Site: {site}");
            prop_assert_ne!(judge(&head, &rules(), "127.0.0.1:8500"), Allowed);
        }
    }
}
