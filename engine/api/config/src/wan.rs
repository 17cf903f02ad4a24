//! The settings for federation with other datacenters.

use std::time::Duration;

/// Consul's port for WAN gossip, by which its configurations name the servers of other datacenters.
pub const WAN_GOSSIP_PORT: u16 = 8302;

/// How a server finds the servers of other datacenters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WanOptions {
    /// False with `ports.serf_wan = -1`: the server neither joins other datacenters nor can be joined.
    pub enabled: bool,
    /// `ports.serf_wan`: a further port that answers like the server port.
    pub port: Option<u16>,
    /// `retry_join_wan`: `host:port` of servers, each once.
    pub retry_join: Vec<String>,
    /// The entries of `retry_join_wan` that name a program.
    pub join_programs: Vec<crate::join_program::JoinProgram>,
    /// `retry_interval_wan`: between two warnings about one of them.
    pub retry_interval: Duration,
    /// `reconnect_timeout_wan`: a server that has been silent for this long is forgotten.
    pub reconnect_timeout: Duration,
}

impl Default for WanOptions {
    fn default() -> Self {
        Self {
            enabled: true,
            port: None,
            retry_join: Vec::new(),
            join_programs: Vec::new(),
            retry_interval: Duration::from_secs(30),
            reconnect_timeout: Duration::from_secs(72 * 3600),
        }
    }
}
