//! The settings for TLS and the cluster key.

use std::net::SocketAddr;

pub use curia_tls::Settings;

/// How an agent protects its ports and the connections that it makes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SecurityOptions {
    /// `ports.https`, `addresses.https`: where to listen for HTTPS, each once.
    pub https_addresses: Vec<SocketAddr>,
    /// `tls`, `encrypt` and related keys.
    pub settings: Settings,
    /// `encrypt = ""`: the agent is meant to have no cluster key, even if it has had one.
    pub declines_key: bool,
}
