//! Validates the keys of the DNS interface.

use std::{
    net::{Ipv4Addr, SocketAddr},
    time::Duration,
};

use curia_config::dns::{DNS_PORT, DnsOptions, ttl_s};
use curia_runtime::resolve::resolve_host;
use curia_syntax::durations::parse_duration;

use super::{
    ConfigError,
    addresses::{expanded, one_ip, port},
    check::{checked, err},
    definitions::Findings,
    layer::{Layer, Sourced},
};

/// The port of a recursor that is given without one.
const RECURSOR_PORT: u16 = 53;
/// Longest domain, bytes. A name has at most 253, and needs room for a service and a datacenter.
const DOMAIN_BYTES_MAX: usize = 128;

/// Reads the options.
pub(super) fn dns(layer: &Layer, out: &mut Findings) -> DnsOptions {
    let addresses = match addresses(layer) {
        // HTTP has reported a wrong `client_addr` already.
        Err(error) if out.errors.contains(&error) => Vec::new(),
        found => out.or(found, Vec::new()),
    };
    let declared: DnsOptions = out.read(layer);
    let own_domain = out.or(domain(layer, "domain"), None);
    let mut domains = own_domain.map_or(declared.domains, |domain| vec![domain]);
    domains.extend(out.or(domain(layer, "alt_domain"), None));
    DnsOptions {
        addresses,
        domains,
        recursors: recursors(layer, out),
        service_ttls_s: (layer.map("dns_config.service_ttl"))
            .map(|(name, ttl)| (name.to_ascii_lowercase(), out.or(ttl_of(ttl), 0)))
            .collect(),
        soa: out.read(layer),
        ..declared
    }
}

/// `addresses.dns`, or else the IP addresses of `client_addr`. As in Consul, a port below 1 turns DNS off.
fn addresses(layer: &Layer) -> Result<Vec<SocketAddr>, ConfigError> {
    let port = port(
        layer.number("ports.dns"),
        "-dns-port",
        DNS_PORT.into(),
        true,
    )?;
    let Ok(port @ 1..) = u16::try_from(port) else {
        return Ok(Vec::new());
    };
    let own = layer.nonempty_text("addresses.dns");
    let is_own = own.is_some();
    let Some(Sourced { value, origin }) = own.or_else(|| layer.text("client_addr")) else {
        return Ok(vec![(Ipv4Addr::LOCALHOST, port).into()]);
    };
    let mut addresses = Vec::new();
    for text in expanded(value, &origin)?.split_whitespace() {
        if is_own || !text.starts_with("unix://") {
            let address = SocketAddr::new(one_ip(text, &origin)?, port);
            addresses.extend(Some(address).filter(|address| !addresses.contains(address)));
        }
    }
    // A wildcard takes its port at every address of both families.
    let wildcard = addresses.iter().find(|it| it.ip().is_unspecified());
    Ok(wildcard.copied().map_or(addresses, |it| vec![it]))
}

fn ttl_of(Sourced { value, origin }: &Sourced<String>) -> Result<u32, ConfigError> {
    match parse_duration(value) {
        Some(nanos @ 0..) => Ok(ttl_s(Duration::from_nanos(nanos as u64))),
        _ => err(format!(
            "{origin}: must be a duration such as \"30s\", not {value:?}"
        )),
    }
}

/// An IP address or a host name, with or without a port. A name is resolved now, as in Consul.
fn recursor(text: &str, origin: &str, out: &mut Findings) -> Option<SocketAddr> {
    if let Ok(ip) = one_ip(text, origin) {
        return Some(SocketAddr::new(ip, RECURSOR_PORT));
    }
    if let Ok(address) = text.parse() {
        return Some(address);
    }
    let (name, port) = match text.split_once(':') {
        Some((name, port)) => (name, port.parse().ok()),
        None => (text, Some(RECURSOR_PORT)),
    };
    let has_letter = name.contains(|c: char| c.is_ascii_alphabetic());
    let Some(port) = port.filter(|_| has_letter && is_dns_name(name.trim_end_matches('.'))) else {
        out.error(format!("{origin}: {text:?} is not HOST or HOST:PORT"));
        return None;
    };
    let found = resolve_host(name, port)
        .unwrap_or_default()
        .first()
        .copied();
    // The value may be right, and an outage of DNS must not keep an agent from starting.
    if found.is_none() {
        let why = format!("{origin}: {text:?} has no address now: it is ignored until a reload");
        out.warnings.ignore("recursors", why);
    }
    found
}

/// Whether `name`, which has no final dot, consists of valid labels.
pub(super) fn is_dns_name(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_';
    name.split('.')
        .all(|label| (1..=63).contains(&label.len()) && label.bytes().all(is_allowed))
}

fn domain(layer: &Layer, key: &'static str) -> Result<Option<String>, ConfigError> {
    checked(layer.nonempty_text(key), |given| {
        let domain = given.trim_matches('.').to_ascii_lowercase();
        if domain.len() <= DOMAIN_BYTES_MAX && is_dns_name(&domain) {
            return Ok(domain);
        }
        Err(format!(
            "{given:?} is not a DNS name of at most {DOMAIN_BYTES_MAX} bytes"
        ))
    })
}

fn recursors(layer: &Layer, out: &mut Findings) -> Vec<SocketAddr> {
    let mut recursors = Vec::new();
    for Sourced { value, origin } in layer.texts("recursors") {
        let texts = out.or(expanded(value, origin), String::new());
        for text in texts.split_whitespace() {
            let address = recursor(text, origin, out);
            recursors.extend(address.filter(|address| !recursors.contains(address)));
        }
    }
    recursors
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn read(file: Value) -> (DnsOptions, Vec<String>) {
        let mut layer = Layer::default();
        layer.set_all(file, &|key| key.to_owned());
        let mut out = Findings::default();
        let options = dns(&layer, &mut out);
        let errors = layer.errors.into_iter().chain(out.errors);
        (options, errors.map(|error| error.0).collect())
    }

    fn texts(addresses: &[SocketAddr]) -> Vec<String> {
        addresses.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn dns_listens_where_clients_are_served() {
        for (file, addresses) in [
            (json!({}), &["127.0.0.1:8600"][..]),
            (json!({"ports": {"dns": -1}}), &[]),
            (json!({"ports": {"dns": 0}}), &[]),
            (json!({"client_addr": "unix:///a ::1 ::1"}), &["[::1]:8600"]),
            (json!({"client_addr": "::1 0.0.0.0"}), &["0.0.0.0:8600"]),
            (
                json!({"client_addr": "::1", "addresses": {"dns": "127.0.0.2"}, "ports": {"dns": 53}}),
                &["127.0.0.2:53"],
            ),
        ] {
            let (options, errors) = read(file);
            assert_eq!(texts(&options.addresses), addresses);
            assert!(errors.is_empty(), "{errors:?}");
        }
    }

    #[test]
    fn domains_recursors_and_ttls_are_normalised() {
        let (options, errors) = read(json!({
            "domain": "Corp.Example.", "alt_domain": "a.".repeat(DOMAIN_BYTES_MAX / 2 - 1) + "aa",
            "recursors": ["127.0.0.2", "::1", "[::1]:54", "127.0.0.2:53"],
            "dns_config": {"service_ttl": {"*": "1s", "db*": "2s", "DB": "3500ms"}},
        }));
        assert!(errors.is_empty(), "{errors:?}");
        assert_eq!(options.domains[0], "corp.example");
        let recursors = ["127.0.0.2:53", "[::1]:53", "[::1]:54"];
        assert_eq!(texts(&options.recursors), recursors);
        let ttls = ["web", "db-1", "db"].map(|name| options.service_ttl_s(name));
        assert_eq!(ttls, [1, 2, 3]);
    }

    #[test]
    fn each_mistake_is_an_error() {
        let (_, errors) = read(json!({
            "domain": "a b", "alt_domain": "a.".repeat(DOMAIN_BYTES_MAX / 2) + "a",
            "recursors": ["127.0.0.1:x"], "ports": {"dns": 70000},
            "dns_config": {
                "allow_stale": "no", "max_stale": "-1s", "unknown": 1, "service_ttl": {"*": "1"},
                "recursor_strategy": "best", "soa": {"retry": -1},
            },
        }));
        assert_eq!(errors.len(), 10, "{errors:?}");
    }
}
