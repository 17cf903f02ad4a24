//! The settings for federation with other datacenters.

use std::time::Duration;

use crate::{
    changes::{RESTART, Reload},
    keys::Kind::{Number, Texts},
    setting::{computed, duration, no_key, settings},
};

/// Consul's port for WAN gossip, by which its configurations name the servers of other datacenters.
pub const WAN_GOSSIP_PORT: u16 = 8302;

/// Shortest `reconnect_timeout_wan`. A shorter one would forget servers during their restart.
const RECONNECT_TIMEOUT_MIN: Duration = Duration::from_secs(10);

const WAN: Reload =
    RESTART.named("retry_join_wan, retry_interval_wan, reconnect_timeout_wan, ports.serf_wan");

settings! {
    /// How a server finds the servers of other datacenters.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct WanOptions {
        /// False with `ports.serf_wan = -1`: the server neither joins other datacenters nor can be joined.
        pub enabled: bool = true => no_key().reload(WAN),
        /// A further port that answers like the server port.
        pub port: Option<u16> => computed(&[("ports.serf_wan", Number)]).reload(WAN),
        /// `host:port` of servers, each once.
        pub retry_join: Vec<String> => computed(&[("retry_join_wan", Texts)]).reload(WAN),
        /// The entries of `retry_join_wan` that name a program.
        pub join_programs: Vec<crate::join_program::JoinProgram> => no_key().reload(WAN),
        /// Between two warnings about one of them.
        pub retry_interval: Duration = Duration::from_secs(30)
            => duration("retry_interval_wan", Duration::from_millis(1)).or_default().reload(WAN),
        /// A server that has been silent for this long is forgotten.
        pub reconnect_timeout: Duration = Duration::from_secs(72 * 3600)
            => duration("reconnect_timeout_wan", RECONNECT_TIMEOUT_MIN).or_default().reload(WAN),
    }
}
