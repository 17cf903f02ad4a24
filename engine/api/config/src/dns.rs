//! The settings of the DNS interface, with Consul's defaults.

use std::{collections::BTreeMap, net::SocketAddr, time::Duration};

/// The DNS port unless `ports.dns` gives another.
pub const DNS_PORT: u16 = 8600;

/// `ports.dns`, `addresses.dns`, `domain`, `alt_domain`, `recursors` and `dns_config`. TTLs are in seconds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DnsOptions {
    /// Where to listen, by UDP and TCP; empty for no DNS.
    pub addresses: Vec<SocketAddr>,
    /// `domain`, then `alt_domain` if it is set: valid names in lower case, without a final dot.
    pub domains: Vec<String>,
    /// `recursors`: the servers that get the questions about other names.
    pub recursors: Vec<SocketAddr>,
    /// `recursor_strategy = "random"`. Otherwise they are tried in order.
    pub shuffle_recursors: bool,
    /// `recursor_timeout`, for each recursor.
    pub recursor_timeout: Duration,
    /// `allow_stale`: any server may answer, not only the leader.
    pub allow_stale: bool,
    /// `max_stale`: the longest time without contact to the leader for which a server may answer.
    pub max_stale: Duration,
    /// `use_cache`: an answer may be reused without a read of the catalog.
    pub use_cache: bool,
    /// `cache_max_age`: for how long at most; `None` for no limit.
    pub cache_max_age: Option<Duration>,
    /// `node_ttl`.
    pub node_ttl_s: u32,
    /// `service_ttl`, by a name in lower case, or by a prefix and `*`.
    pub service_ttls_s: BTreeMap<String, u32>,
    /// `only_passing`: a warning excludes an instance too.
    pub only_passing: bool,
    /// `enable_truncate`: an incomplete response has the TC flag.
    pub enable_truncate: bool,
    /// `udp_answer_limit`: answers in a UDP response of 512 bytes; from 1.
    pub udp_answers_max: usize,
    /// `a_record_limit`: addresses of a service in any response; from 1.
    pub addresses_max: usize,
    /// `enable_additional_node_meta_txt`.
    pub node_meta_txt: bool,
    /// `disable_compression`.
    pub disable_compression: bool,
    /// `soa`.
    pub soa: SoaOptions,
}

/// `dns_config.soa`, in seconds. Each is at most `i32::MAX`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SoaOptions {
    /// `refresh`.
    pub refresh_s: u32,
    /// `retry`.
    pub retry_s: u32,
    /// `expire`.
    pub expire_s: u32,
    /// `min_ttl`: how long resolvers cache a negative answer.
    pub min_ttl_s: u32,
}

impl Default for DnsOptions {
    fn default() -> Self {
        Self {
            addresses: Vec::new(),
            domains: vec!["consul".to_owned()],
            recursors: Vec::new(),
            shuffle_recursors: false,
            recursor_timeout: Duration::from_secs(2),
            allow_stale: true,
            max_stale: Duration::from_secs(87_600 * 3600),
            use_cache: false,
            cache_max_age: None,
            node_ttl_s: 0,
            service_ttls_s: BTreeMap::new(),
            only_passing: false,
            enable_truncate: false,
            udp_answers_max: 3,
            addresses_max: usize::MAX,
            node_meta_txt: true,
            disable_compression: false,
            soa: SoaOptions {
                refresh_s: 3600,
                retry_s: 600,
                expire_s: 86_400,
                min_ttl_s: 0,
            },
        }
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
