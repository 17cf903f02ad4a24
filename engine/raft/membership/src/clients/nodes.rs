//! Finds the nodes of client agents in the catalog.
//!
//! Nothing else records which agents are clients, so a node that a snapshot restore brings back counts like
//! any other. Every [agent's node](agent_health) that is not a server of this cluster is a client's. So the
//! servers of a restored archive's cluster count too, and are failed and removed in the same way.

use std::collections::BTreeMap;

pub use curia_fsm::catalog::agents::serf_health;
use curia_fsm::{
    catalog::{
        agents::{agent_health, client_health},
        nodes,
    },
    cluster_facts::restore_grace_until_s,
    system::LastRestore,
};
use curia_state::{
    RecordRow, Tables,
    records::{Check, Node},
    tree::{Cursor, View},
};
use wire::{Member, NodeId, PeerSet, Uuid};

/// A client agent, as the catalog shows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientNode {
    /// Its node name.
    pub name: String,
    /// Its node's address.
    pub address: String,
    /// Whether its `serfHealth` passes.
    pub is_alive: bool,
    /// The modify index of its `serfHealth`.
    pub check_index: u64,
    /// Whether a snapshot restore has created its node.
    pub is_restored: bool,
}

/// The client agents of the catalog at one point in time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientNodes {
    by_id: BTreeMap<NodeId, ClientNode>,
    by_name: BTreeMap<String, NodeId>,
    /// When the grace period of the last restore ends, seconds since 1970; 0 if it has none.
    pub grace_until_s: u64,
}

impl ClientNodes {
    /// The client with this node id.
    pub fn get(&self, id: NodeId) -> Option<&ClientNode> {
        self.by_id.get(&id)
    }

    /// The client with this name, in any case.
    pub fn named(&self, name: &str) -> Option<(NodeId, &ClientNode)> {
        let id = *self.by_name.get(&name.to_lowercase())?;
        Some((id, self.get(id)?))
    }

    /// Whether the grace period of a restore covers this client at `unix_s`.
    pub fn has_grace(&self, client: &ClientNode, unix_s: u64) -> bool {
        client.is_restored && unix_s < self.grace_until_s
    }

    /// The clients after the one with this id, or all, in the order of their ids.
    pub fn after(&self, id: Option<NodeId>) -> impl Iterator<Item = (NodeId, &ClientNode)> {
        use std::ops::Bound::{Excluded, Unbounded};
        let later = self
            .by_id
            .range((id.map_or(Unbounded, Excluded), Unbounded));
        later.map(|(id, node)| (*id, node))
    }

    /// All clients, in the order of their ids.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (NodeId, &ClientNode)> {
        self.by_id.iter().map(|(id, node)| (*id, node))
    }
}

/// A search of the catalog for client agents, which proceeds in slices of bounded work.
pub struct Scan {
    nodes: Cursor<RecordRow<Node>>,
    checks: View<RecordRow<Check>>,
    servers: Vec<NodeId>,
    /// The index of the last restore, if there was one.
    restored_at: Option<u64>,
    found: ClientNodes,
}

impl Scan {
    /// A value that changes whenever the result of a scan may have changed. `agents` must change with the checks and
    /// services [of agents](curia_fsm::catalog::agents::concerns_agents).
    pub fn version(tables: &Tables, agents: u64) -> (u64, u64) {
        let nodes = tables.nodes.digest() ^ restore_grace_until_s(tables);
        (nodes, agents)
    }

    /// Starts a scan of the tables as they are now. The members of `peers` are left out, and so are removed
    /// servers until the leader has deregistered their nodes.
    pub fn new(tables: &Tables, peers: &PeerSet) -> Self {
        let (services, checks) = (tables.services.view(), tables.checks.view());
        let is_registered = |server: &&Member| {
            let node = nodes::get(tables, &server.name);
            node.is_some_and(|node| client_health(node, &services, &checks).is_none())
        };
        let removed = peers.departed.iter().map(|departed| &departed.member);
        let servers = peers.members.iter().chain(removed.filter(is_registered));
        Self {
            restored_at: tables.system_index(LastRestore).map(|index| index.0),
            nodes: tables.nodes.view().cursor(),
            servers: servers.map(|server| server.node_id).collect(),
            checks,
            found: ClientNodes {
                grace_until_s: restore_grace_until_s(tables),
                ..ClientNodes::default()
            },
        }
    }

    /// Examines the next few nodes. Returns the result after the last one.
    pub fn advance(&mut self) -> Option<ClientNodes> {
        let nodes = self.nodes.take(usize::MAX);
        if nodes.is_empty() {
            return Some(std::mem::take(&mut self.found));
        }
        for node in nodes {
            let Some(id) = Uuid::parse(&node.id).filter(|id| !self.servers.contains(id)) else {
                continue;
            };
            let Some(check) = agent_health(node, &self.checks) else {
                continue;
            };
            let client = ClientNode {
                name: node.node.clone(),
                address: node.address.clone(),
                is_alive: check.status != "critical",
                check_index: check.modify_index,
                is_restored: self.restored_at.is_some_and(|at| node.create_index <= at),
            };
            self.found.by_name.insert(node.node.to_lowercase(), id);
            self.found.by_id.insert(id, client);
        }
        None
    }
}
