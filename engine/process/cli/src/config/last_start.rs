//! Reads what a data directory records of an agent's earlier starts, while that agent may still run.

use std::{fs, net::SocketAddr};

use curia_cluster::identity;
use curia_config::{
    AgentConfig, DataDir,
    security::{ISSUER_FILE, Issuer, KEY_MARKER_FILE, STEPS_FILE, Steps},
};
use curia_membership::{
    clients::{KNOWN_SERVERS_FILE, KnownServers},
    events::{EVENTS_FILE, EventLog},
    wan::POOL_FILE,
};
use wire::PeerSet;

/// The record of a data directory. A file that cannot be read counts as absent.
#[derive(Debug, Default)]
pub(super) struct LastStart {
    /// Whether the agent has been part of a cluster.
    pub(super) has_cluster: bool,
    /// Whether that cluster has had another server, a client agent or another datacenter.
    pub(super) has_others: bool,
    /// The servers that a client agent knows.
    pub(super) servers: Vec<SocketAddr>,
    /// `None` if release 0.9 or an earlier one has made the last start.
    pub(super) steps: Option<Steps>,
    pub(super) had_key: bool,
    pub(super) issuer: Option<Issuer>,
}

impl LastStart {
    pub(super) fn read(config: &AgentConfig) -> Self {
        let DataDir::At(dir) = &config.data_dir else {
            return Self::default();
        };
        let text = |name| fs::read_to_string(dir.join(name)).unwrap_or_default();
        let known = KnownServers::parse(&text(KNOWN_SERVERS_FILE));
        let identity = identity::DataDir::peek(dir).ok();
        let first_peers = identity.and_then(|identity| identity.bootstrap());
        let first_peers = first_peers.and_then(|bytes| PeerSet::decode(&bytes).ok());
        // A server that began alone has led when the first other agent joined, and so has recorded that.
        let events = EventLog::decode(text(EVENTS_FILE).as_bytes()).unwrap_or_default();
        let datacenters: Vec<serde_json::Value> =
            serde_json::from_str(&text(POOL_FILE)).unwrap_or_default();
        Self {
            has_cluster: first_peers.is_some() || !known.is_empty(),
            has_others: !known.is_empty()
                || first_peers.is_some_and(|peers| peers.members.len() > 1)
                || events.knows_agents_beside(&config.node_name)
                || !datacenters.is_empty(),
            servers: known.servers().to_vec(),
            steps: Steps::decode(&text(STEPS_FILE)),
            had_key: dir.join(KEY_MARKER_FILE).exists(),
            issuer: Issuer::named(&text(ISSUER_FILE)),
        }
    }
}
