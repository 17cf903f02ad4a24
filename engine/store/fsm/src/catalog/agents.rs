//! Recognises the nodes of agents by what the servers register for them.
//!
//! A client agent's node has an id and the `serfHealth` check that servers write, and no service `consul`. A node
//! from `/v1/catalog/register` lacks that check, even if it has another with the same id.

use curia_state::{
    RecordRow,
    index::Key,
    records::{Check, Node, Service, catalog::SERF_HEALTH},
    schema::{Change, RowChange},
    tree::View,
};
use wire::{Uuid, texts};

/// The service that the leader registers on the node of each server.
pub const SERVER_SERVICE: &str = "consul";
const CHECK_NAME: &str = "Serf Health Status";

/// The `serfHealth` check of an agent, with Consul's texts.
pub fn serf_health(node: &str, is_alive: bool) -> Check {
    let (status, output) = serf_status(is_alive);
    Check {
        node: node.to_owned(),
        check_id: SERF_HEALTH.to_owned(),
        name: CHECK_NAME.to_owned(),
        status: status.to_owned(),
        output: output.to_owned(),
        ..Check::default()
    }
}

fn serf_status(is_alive: bool) -> (&'static str, &'static str) {
    match is_alive {
        true => ("passing", texts::AGENT_ALIVE),
        false => ("critical", texts::AGENT_FAILED),
    }
}

/// The `serfHealth` check of a node, if the node is an agent's. The outcome of a restore depends on this, so a
/// change needs a new feature level.
pub fn agent_health<'c>(node: &Node, checks: &'c View<RecordRow<Check>>) -> Option<&'c Check> {
    Uuid::parse(&node.id)?;
    let check = checks.get(key(&node.node, SERF_HEALTH).as_bytes())?;
    let is_agent =
        check.name == CHECK_NAME && check.output == serf_status(check.status != "critical").1;
    is_agent.then_some(&**check)
}

/// As [`agent_health`], if the agent is not a server.
pub fn client_health<'c>(
    node: &Node,
    services: &View<RecordRow<Service>>,
    checks: &'c View<RecordRow<Check>>,
) -> Option<&'c Check> {
    let service = services.get(key(&node.node, SERVER_SERVICE).as_bytes());
    agent_health(node, checks).filter(|_| service.is_none())
}

/// Whether a change of a check or a service can alter what [`client_health`] returns for an unchanged node.
pub fn concerns_agents(change: &Change) -> bool {
    use RowChange::{Put, Removed};
    match change {
        Change::Checks(Put { new: it, .. } | Removed { old: it }) => {
            it.check_id.eq_ignore_ascii_case(SERF_HEALTH)
        }
        Change::Services(Put { new: it, .. } | Removed { old: it }) => {
            it.id.eq_ignore_ascii_case(SERVER_SERVICE)
        }
        Change::Checks(_) | Change::Services(_) => true,
        _ => false,
    }
}

fn key(node: &str, id: &str) -> Key {
    let mut key = Key::default();
    key.lower(node).lower(id);
    key
}
