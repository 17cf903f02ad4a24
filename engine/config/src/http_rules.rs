//! Consul's `http_config`: blocked endpoints, networks that may write, and response headers.

use std::net::IpAddr;

use http::{HeaderName, HeaderValue};

use crate::dns::DnsOptions;

/// `http_config` and `ui_config`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HttpRules {
    /// `response_headers`.
    pub response_headers: Vec<(HeaderName, HeaderValue)>,
    /// `block_endpoints`: prefixes of paths that are answered `403`.
    pub block_endpoints: Vec<String>,
    /// `allow_write_http_from`: who may do more than read; empty for everyone.
    pub allow_write_http_from: Vec<Network>,
    /// `ui_config.enabled`: whether `/ui/` serves the dashboard.
    pub ui: bool,
    /// See [`AgentConfig::dns`](crate::AgentConfig::dns). It is here because the fields of `AgentConfig` are a
    /// released API.
    pub dns: DnsOptions,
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
}
