//! Applies Consul's `http_config` to requests and responses.
//!
//! It lists blocked endpoints, the networks that may write, and headers for every response. The rules are
//! checked before anything is parsed; a server without rules pays one branch.

use std::net::IpAddr;

use curia_config::http_rules::HttpRules;
use http::{Method, StatusCode};

use crate::error::HttpError;

/// Lets a request in. `path` is as the client sent it, `client` is only asked for if it matters
/// and is `None` for one that has no address, which is in no network.
pub(crate) fn admit(
    rules: &HttpRules,
    method: &Method,
    path: &str,
    client: impl FnOnce() -> Option<IpAddr>,
) -> Result<(), HttpError> {
    if !rules.block_endpoints.is_empty() {
        let path: Vec<u8> = percent_encoding::percent_decode_str(path).collect();
        let blocked = |prefix: &String| path.starts_with(prefix.as_bytes());
        if rules.block_endpoints.iter().any(blocked) {
            return Err(HttpError::new(
                StatusCode::FORBIDDEN,
                "Endpoint is blocked by agent configuration",
            ));
        }
    }
    let reads = matches!(*method, Method::GET | Method::HEAD | Method::OPTIONS);
    if reads || rules.allow_write_http_from.is_empty() {
        return Ok(());
    }
    let may = |ip| {
        rules
            .allow_write_http_from
            .iter()
            .any(|net| net.contains(ip))
    };
    match client().is_some_and(may) {
        true => Ok(()),
        false => Err(HttpError::new(
            StatusCode::FORBIDDEN,
            "Access is restricted",
        )),
    }
}

#[cfg(test)]
mod tests {
    use curia_config::http_rules::Network;

    use super::*;

    fn net(text: &str) -> Network {
        Network::parse(text).unwrap_or_else(|| panic!("{text}"))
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
