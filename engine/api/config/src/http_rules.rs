//! Consul's `http_config`: blocked endpoints, networks that may write, and response headers.

use std::{collections::BTreeSet, net::IpAddr, time::Duration};

use http::{HeaderName, HeaderValue, Method};

use crate::{
    changes::{APPLIED, Reload},
    http_limits::HEADER_BYTES_MAX,
    keys::Kind::{Flag, Number, TextMap, Texts},
    setting::{computed, duration, flag, no_key, settings, text},
};

const UI: Reload = APPLIED.named("ui_config");
const HTTP: Reload = APPLIED.named("http_config");

settings! {
    /// `http_config`, `ui_config`, `discovery_max_stale` and `disable_coordinates`.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct HttpRules {
        /// Whether the dashboard is served.
        pub ui: bool => computed(&[("ui_config.enabled", Flag)]).reload(UI),
        /// Its path without the outer slashes, if it is not `/ui/`.
        pub ui_path: Option<String> => text("ui_config.content_path").or_default().and_then(ui_path).reload(UI),
        /// `/v1/coordinate/` answers `401`.
        pub refuses_coordinates: bool => flag("disable_coordinates").reload(APPLIED),
        /// The `?max_stale` of catalog and health reads that choose no mode; not 0.
        pub discovery_max_stale: Option<Duration>
            => duration("discovery_max_stale", Duration::ZERO).or_default().map(Some).reload(APPLIED),
        /// Headers of each response.
        pub response_headers: Vec<(HeaderName, HeaderValue)>
            => computed(&[("http_config.response_headers", TextMap)]).reload(HTTP),
        /// Prefixes of paths that are answered `403`.
        pub block_endpoints: Vec<String> => computed(&[("http_config.block_endpoints", Texts)]).reload(HTTP),
        /// Who may do more than read; empty for everyone.
        pub allow_write_http_from: Vec<Network>
            => computed(&[("http_config.allow_write_http_from", Texts)]).reload(HTTP),
        /// Further names that `Host` may have, in lower case and without a final dot.
        pub allowed_hosts: BTreeSet<String> => computed(&[("http_config.allowed_hosts", Texts)]).reload(HTTP),
        /// The names of this machine, likewise.
        pub own_names: BTreeSet<String> => no_key().reload(HTTP),
        /// The domains of the agent's DNS, likewise.
        pub own_domains: Vec<String> => no_key().reload(HTTP),
        /// The ports of HTTP and HTTPS that are bound to every address, and so are no loopback listeners. The listeners
        /// change only with a restart.
        pub wildcard_ports: Vec<u16> => no_key().never_reload(),
        /// The limit for the request line and headers, bytes, if one is given.
        pub header_bytes_max: Option<usize> => computed(&[("http_config.max_header_bytes", Number)]).reload(HTTP),
        /// `?cached` has no effect.
        pub ignores_cached: bool => flag("http_config.use_cache").map(|uses_cache| !uses_cache).reload(HTTP),
    }
}

fn ui_path(given: String) -> Result<Option<String>, String> {
    let path = given.trim_matches('/');
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    let is_segment = |segment: &str| !segment.is_empty() && segment.bytes().all(is_allowed);
    if path.split('/').all(is_segment) && path.split('/').next() != Some("v1") {
        return Ok((path != "ui").then(|| path.to_owned()));
    }
    Err(format!(
        "{given:?} must be a path outside /v1/ of letters, digits, '-' and '_', such as /consul/"
    ))
}

impl HttpRules {
    /// Where the dashboard is served, without the outer slashes.
    pub fn ui_path(&self) -> &str {
        self.ui_path.as_deref().unwrap_or("ui")
    }

    /// Longest request line with its headers, bytes.
    pub fn header_bytes_max(&self) -> usize {
        self.header_bytes_max.unwrap_or(HEADER_BYTES_MAX)
    }
}

/// Checks a request against `rules` before anything is parsed. The error is the text of a 403.
///
/// `path` is as the client sent it. `client` is called only if the address matters, and returns `None` for a client
/// without one, which is in no network.
pub fn admit(
    rules: &HttpRules,
    method: &Method,
    path: &str,
    client: impl FnOnce() -> Option<IpAddr>,
) -> Result<(), &'static str> {
    if !rules.block_endpoints.is_empty() {
        let path: Vec<u8> = percent_encoding::percent_decode_str(path).collect();
        let blocked = |prefix: &String| path.starts_with(prefix.as_bytes());
        if rules.block_endpoints.iter().any(blocked) {
            return Err("Endpoint is blocked by agent configuration");
        }
    }
    let writers = &rules.allow_write_http_from;
    let reads = matches!(*method, Method::GET | Method::HEAD | Method::OPTIONS);
    let may_write = |ip| writers.iter().any(|network| network.contains(ip));
    match reads || writers.is_empty() || client().is_some_and(may_write) {
        true => Ok(()),
        false => Err("Access is restricted"),
    }
}

/// Addresses with a common prefix.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Network {
    address: IpAddr,
    bits: u8,
}

impl Network {
    /// Reads `10.0.0.0/8`; `None` for what is no network.
    pub fn parse(text: &str) -> Option<Self> {
        let (address, bits) = text.split_once('/')?;
        let address: IpAddr = address.parse().ok()?;
        let digits = !bits.is_empty() && bits.bytes().all(|b| b.is_ascii_digit());
        let bits = bits.parse().ok().filter(|_| digits)?;
        let most = if address.is_ipv4() { 32 } else { 128 };
        (bits <= most).then_some(Self { address, bits })
    }

    /// Whether the address is one of them.
    pub fn contains(&self, address: IpAddr) -> bool {
        match (self.address, address.to_canonical()) {
            (IpAddr::V4(own), IpAddr::V4(other)) => {
                let differ = own.to_bits() ^ other.to_bits();
                u32::from(self.bits) <= differ.leading_zeros()
            }
            (IpAddr::V6(own), IpAddr::V6(other)) => {
                let differ = own.to_bits() ^ other.to_bits();
                u32::from(self.bits) <= differ.leading_zeros()
            }
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn net(text: &str) -> Network {
        Network::parse(text).unwrap_or_else(|| panic!("{text}"))
    }

    #[test]
    fn networks_are_read_and_contain_what_begins_like_them() {
        let ip = |text: &str| text.parse().unwrap();
        for (network, inside, outside) in [
            ("10.0.0.0/8", "10.255.0.1", "11.0.0.1"),
            ("127.0.0.1/32", "127.0.0.1", "127.0.0.2"),
            ("127.0.0.1/32", "::ffff:127.0.0.1", "::1"),
            ("0.0.0.0/0", "1.2.3.4", "::1"),
            ("::/0", "::1", "1.2.3.4"),
            ("fe80::/10", "fe80::1", "fd00::1"),
        ] {
            assert!(net(network).contains(ip(inside)), "{network} {inside}");
            assert!(!net(network).contains(ip(outside)), "{network} {outside}");
        }
        for wrong in [
            "10.0.0.0",
            "10.0.0.0/33",
            "::/129",
            "x/8",
            "10.0.0.0/",
            "10.0.0.0/+8",
        ] {
            assert_eq!(Network::parse(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn blocked_endpoints_are_blocked_however_they_are_spelt() {
        let rules = HttpRules {
            block_endpoints: vec!["/v1/kv".into(), "/v1/agent/".into()],
            ..HttpRules::default()
        };
        let admit = |path| admit(&rules, &Method::GET, path, || None).is_ok();
        for (path, let_in) in [
            ("/v1/kv/a", false),
            ("/v1/%6bv/a", false),
            ("/v1/agent/self", false),
            ("/v1/agent", true),
            ("/v1/status/leader", true),
        ] {
            assert_eq!(admit(path), let_in, "{path}");
        }
    }

    #[test]
    fn only_the_named_networks_may_write() {
        let rules = HttpRules {
            allow_write_http_from: vec![net("10.0.0.0/8"), net("127.0.0.0/8")],
            ..HttpRules::default()
        };
        let admit = |method, client: &str| {
            let client = client.parse().ok();
            admit(&rules, &method, "/v1/kv/a", || client).is_ok()
        };
        assert!(admit(Method::GET, "192.0.2.1"));
        assert!(admit(Method::PUT, "10.1.2.3"));
        assert!(admit(Method::DELETE, "127.0.0.1"));
        assert!(!admit(Method::PUT, "192.0.2.1"));
        assert!(!admit(Method::PUT, "a socket of the file system"));
        assert!(super::admit(&HttpRules::default(), &Method::PUT, "/", || None).is_ok());
    }
}
