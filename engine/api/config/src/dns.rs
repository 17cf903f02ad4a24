//! The settings of the DNS interface, with Consul's defaults.

use std::{collections::BTreeMap, net::SocketAddr, time::Duration};

use crate::{
    changes::{APPLIED, PROTECTION, Reload},
    keys::Kind::{Number, Text, TextMap, Texts},
    setting::{computed, duration, flag, number, section, settings, text},
};

/// The DNS port unless `ports.dns` gives another.
pub const DNS_PORT: u16 = 8600;
/// Longest TTL, seconds (RFC 2181, section 8).
const TTL_S_MAX: i64 = i32::MAX as i64;

const DNS: Reload = APPLIED.named("dns_config, domain, alt_domain, recursors");

settings! {
    /// `ports.dns`, `addresses.dns`, `domain`, `alt_domain`, `recursors` and `dns_config`. TTLs are in seconds.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct DnsOptions {
        /// Where to listen, by UDP and TCP; empty for no DNS.
        pub addresses: Vec<SocketAddr>
            => computed(&[("addresses.dns", Text), ("ports.dns", Number)])
                .reload(PROTECTION.named("addresses.dns, ports.dns")),
        /// `domain`, then `alt_domain` if it is set: valid names in lower case, without a final dot.
        pub domains: Vec<String> = vec!["consul".to_owned()]
            => computed(&[("domain", Text), ("alt_domain", Text)]).reload(DNS),
        /// The servers that get the questions about other names.
        pub recursors: Vec<SocketAddr> => computed(&[("recursors", Texts)]).reload(DNS),
        /// They are tried at random, and not in order.
        pub shuffle_recursors: bool
            => text("dns_config.recursor_strategy").or_default().and_then(is_random).reload(DNS),
        /// For each recursor.
        pub recursor_timeout: Duration = Duration::from_secs(2)
            => duration("dns_config.recursor_timeout", Duration::ZERO).or_default().reload(DNS),
        /// Any server may answer, not only the leader.
        pub allow_stale: bool = true => flag("dns_config.allow_stale").reload(DNS),
        /// The longest time without contact to the leader for which a server may answer.
        pub max_stale: Duration = Duration::from_secs(87_600 * 3600)
            => duration("dns_config.max_stale", Duration::ZERO).or_default().reload(DNS),
        /// An answer may be reused without a read of the catalog.
        pub use_cache: bool => flag("dns_config.use_cache").reload(DNS),
        /// For how long at most; `None` for no limit.
        pub cache_max_age: Option<Duration>
            => duration("dns_config.cache_max_age", Duration::ZERO).or_default().map(Some).reload(DNS),
        /// The TTL of a node's records.
        pub node_ttl_s: u32 => duration("dns_config.node_ttl", Duration::ZERO).map(ttl_s).reload(DNS),
        /// The TTLs of services, by a name in lower case, or by a prefix and `*`.
        pub service_ttls_s: BTreeMap<String, u32> => computed(&[("dns_config.service_ttl", TextMap)]).reload(DNS),
        /// A warning excludes an instance too.
        pub only_passing: bool => flag("dns_config.only_passing").reload(DNS),
        /// An incomplete response has the TC flag.
        pub enable_truncate: bool => flag("dns_config.enable_truncate").reload(DNS),
        /// Answers in a UDP response of 512 bytes; from 1.
        pub udp_answers_max: usize = 3 => number("dns_config.udp_answer_limit", 0..=TTL_S_MAX).or_default().reload(DNS),
        /// Addresses of a service in any response; from 1.
        pub addresses_max: usize = usize::MAX
            => number("dns_config.a_record_limit", 0..=TTL_S_MAX).or_default().reload(DNS),
        /// The additional section has a node's metadata as TXT records.
        pub node_meta_txt: bool = true => flag("dns_config.enable_additional_node_meta_txt").reload(DNS),
        /// Names in responses are not compressed.
        pub disable_compression: bool => flag("dns_config.disable_compression").reload(DNS),
        /// The SOA record.
        pub soa: SoaOptions => section(),
    }
}

settings! {
    /// `dns_config.soa`, in seconds. Each is at most `i32::MAX`.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct SoaOptions {
        /// Its REFRESH.
        pub refresh_s: u32 = 3600 => number("dns_config.soa.refresh", 0..=TTL_S_MAX).reload(DNS),
        /// Its RETRY.
        pub retry_s: u32 = 600 => number("dns_config.soa.retry", 0..=TTL_S_MAX).reload(DNS),
        /// Its EXPIRE.
        pub expire_s: u32 = 86_400 => number("dns_config.soa.expire", 0..=TTL_S_MAX).reload(DNS),
        /// How long resolvers cache a negative answer.
        pub min_ttl_s: u32 => number("dns_config.soa.min_ttl", 0..=TTL_S_MAX).reload(DNS),
    }
}

/// A duration as the TTL of a record, seconds.
pub fn ttl_s(ttl: Duration) -> u32 {
    ttl.as_secs().min(TTL_S_MAX as u64) as u32
}

fn is_random(strategy: String) -> Result<bool, String> {
    match &*strategy {
        "random" => Ok(true),
        "sequential" => Ok(false),
        _ => Err(format!("{strategy:?} is not sequential or random")),
    }
}

impl DnsOptions {
    /// The TTL of a service's records: that of its name, else of its longest prefix, else 0.
    pub fn service_ttl_s(&self, service: &str) -> u32 {
        let service = service.to_ascii_lowercase();
        let prefixes = self.service_ttls_s.iter().filter_map(|(pattern, ttl)| {
            let prefix = pattern.strip_suffix('*')?;
            service.starts_with(prefix).then_some((prefix.len(), ttl))
        });
        let exact = self.service_ttls_s.get(&service);
        let ttl = exact.or_else(|| prefixes.max().map(|(_, ttl)| ttl));
        ttl.copied().unwrap_or(0)
    }
}
