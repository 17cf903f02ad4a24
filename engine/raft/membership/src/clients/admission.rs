//! Decides whether a client agent may have the node that it claims.
//!
//! The state machine makes the final decision on a name. These rules keep registrations that it would refuse out of the
//! log, and also keep a second process from renaming a live node with the same id. A second process with the
//! same name and id is a clone or a client that has moved; only the leader can tell
//! ([`Liveness::claim`](super::Liveness::claim)).

use curia_fsm::{catalog::RegisterRequest, records::RecordOp};
use curia_state::records::{Check, Node, catalog::SERF_HEALTH};
use wire::{Member, NodeId};

use super::{AddressClaim, ClientNode, ClientNodes, serf_health};

/// What the catalog needs before a client's heartbeats count.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Need {
    /// Nothing, because the catalog shows the node as alive at this address.
    Nothing,
    /// A [`registration`], because the catalog shows the node as failed.
    Update,
    /// A [`registration`], because the catalog shows the node as alive at this other address.
    Move(String),
    /// A [`registration`], because the catalog has no node with this name and id.
    Registration,
}

/// What a client claims of a server or of another live client. The text is for the operator.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Taken {
    /// The name, with the id and address of its owner.
    #[error(
        "Node name {0} is reserved by node {1} ({2}), which is alive; choose another -node, or if that agent is gone, \
         run `curia force-leave {0}`"
    )]
    Name(String, NodeId, String),
    /// The id, with the name and address of its owner.
    #[error(
        "node id {0} belongs to node {1} ({2}), which is alive; give each agent its own -data-dir and -node-id"
    )]
    Id(NodeId, String, String),
}

/// Compares a client's claim with the catalog and the peer set.
///
/// # Errors
/// If the name or the id belongs to a server or to another live client.
pub fn need(
    id: NodeId,
    node: &Node,
    catalog: &ClientNodes,
    servers: &[Member],
) -> Result<Need, Taken> {
    let name = &node.node;
    let name_taken =
        |owner: NodeId, address: &str| Taken::Name(name.clone(), owner, address.to_owned());
    let id_taken = |owner: &str, address: &str| Taken::Id(id, owner.to_owned(), address.to_owned());
    for server in servers {
        if server.name.eq_ignore_ascii_case(name) {
            return Err(name_taken(server.node_id, &server.address));
        }
        if server.node_id == id {
            return Err(id_taken(&server.name, &server.address));
        }
    }
    match (catalog.named(name), catalog.get(id)) {
        (Some((owner, listed)), _) if owner == id => Ok(match listed.is_alive {
            true if listed.address == node.address => Need::Nothing,
            true => Need::Move(listed.address.clone()),
            false => Need::Update,
        }),
        (Some((owner, listed)), _) if listed.is_alive => Err(name_taken(owner, &listed.address)),
        (_, Some(listed)) if listed.is_alive => Err(id_taken(&listed.name, &listed.address)),
        _ => Ok(Need::Registration),
    }
}

/// Why the node `id` may not have its name, if the catalog's rows under that name show another node as alive.
pub fn name_conflict(id: NodeId, node: Option<Node>, checks: &[Check]) -> Option<String> {
    let node = node?;
    let (owner, name) = (NodeId::parse(&node.id)?, node.node.clone());
    let address = listed_at(owner, Some(node), checks).filter(|_| owner != id)?;
    Some(Taken::Name(name, owner, address).to_string())
}

/// The address at which the catalog's rows under a client's name show the node `id` as alive.
pub fn listed_at(id: NodeId, node: Option<Node>, checks: &[Check]) -> Option<String> {
    let is_alive = |check: &Check| check.check_id == SERF_HEALTH && check.status != "critical";
    let node = node.filter(|node| NodeId::parse(&node.id) == Some(id))?;
    checks.iter().any(is_alive).then_some(node.address)
}

/// Why a client is refused while an agent with its name and id is alive at the address `owner`.
pub fn clone_refusal(node: &Node, owner: &str) -> String {
    format!(
        "node {} with id {} is alive at {owner}, so the agent at {} is refused. If that agent is a clone, give \
         it its own -node, -node-id and -data-dir; if the node has moved, it is admitted once {owner} is silent",
        node.node, node.id, node.address
    )
}

/// The claim of a `force-leave` to a node that appears alive. Like a move, it is granted only if the agent is silent.
/// `nonce` keeps an earlier grant from counting for it.
pub fn removal_claim(id: NodeId, client: &ClientNode, nonce: u64) -> AddressClaim {
    AddressClaim {
        id: id.0,
        address: format!("force-leave {nonce:x}"),
        listed_at: Some(client.address.clone()),
        was_admitted: false,
    }
}

/// The command that registers a client's node as alive.
pub fn registration(node: &Node) -> RecordOp {
    RecordOp::Register(RegisterRequest {
        datacenter: node.datacenter.clone(),
        id: node.id.clone(),
        node: node.node.clone(),
        address: node.address.clone(),
        tagged_addresses: node.tagged_addresses.clone(),
        node_meta: node.meta.clone(),
        check: Some(serf_health(&node.node, true)),
        ..RegisterRequest::default()
    })
}
