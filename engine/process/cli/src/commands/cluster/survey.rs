//! Asks the cluster which agents run, and with which bundle.
//!
//! The workstation cannot reach client agents, so each bundle names its round and its tokens in `node_meta`. After a restore
//! the catalog shows absent agents as alive, so an agent counts as running only if a server hears it.
//!
//! Every field of an answer is required. An agent that seemed absent for lack of a field would lose its tokens.

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
};

use curia_collections::{ColdSort, Collect};
use curia_runtime::clock::unix_time;
use serde::{Deserialize, de::DeserializeOwned};

use super::files::{ROUND_META, TOKENS_META};
use crate::{
    client::Client,
    error::{CliError, Context},
};

/// What the cluster knows of one agent.
#[derive(Clone, Default)]
pub(super) struct Seen {
    pub(super) is_server: bool,
    pub(super) node_id: String,
    pub(super) address: Option<IpAddr>,
    /// A server's address in the peer set.
    pub(super) peer_address: Option<SocketAddr>,
    /// Whether the cluster has not marked it as failed.
    pub(super) is_alive: bool,
    pub(super) is_running: bool,
    /// Whether it is a server that should vote and does not, or whose predecessor is still a member.
    pub(super) awaits_vote: bool,
    /// When a running server has started, in milliseconds since 1970 on this machine's clock.
    pub(super) started_ms: Option<u64>,
    pub(super) round: u32,
    /// The mark of its tokens; `None` with a bundle of release 0.7.
    pub(super) tokens: Option<String>,
}

/// The agents by name.
pub(super) type Survey = BTreeMap<String, Seen>;

type NodeMeta = BTreeMap<String, String>;

#[derive(Clone, Copy, Deserialize, PartialEq)]
#[serde(rename_all = "lowercase")]
enum Liveness {
    Alive,
    Failed,
}

#[derive(Deserialize, PartialEq)]
#[serde(rename_all = "kebab-case")]
enum RaftRole {
    Leader,
    Voter,
    NonVoter,
}

/// `/v1/operator/clients`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ClientList {
    clients: Vec<ClientRow>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ClientRow {
    name: String,
    /// The catalog also accepts a host name here.
    address: String,
    status: Liveness,
    /// The server that hears the agent; empty if none does.
    server: String,
}

/// A row of `/v1/catalog/nodes`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct CatalogNode {
    node: String,
    #[serde(rename = "ID")]
    id: String,
    /// It may be `null`, but not missing.
    #[serde(deserialize_with = "Option::deserialize")]
    meta: Option<NodeMeta>,
}

/// `/v1/operator/autopilot/state`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct AutopilotState {
    servers: BTreeMap<String, AutopilotServer>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct AutopilotServer {
    name: String,
    #[serde(rename = "ID")]
    id: String,
    address: SocketAddr,
    node_status: Liveness,
    healthy: bool,
    status: RaftRole,
    /// The role that autopilot intends for the server.
    node_type: String,
    meta: NodeMeta,
}

/// `/v1/operator/servers`, which has the servers that have answered.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ServerList {
    servers: Vec<ServerRow>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ServerRow {
    name: String,
    uptime_seconds: u64,
}

pub(super) fn take(client: &Client) -> Result<Survey, CliError> {
    let clients = fetch(client, "/v1/operator/clients")?;
    let mut survey = client_agents(clients, fetch(client, "/v1/catalog/nodes")?);
    let state = fetch(client, "/v1/operator/autopilot/state")?;
    let now_ms = unix_time().as_millis() as u64;
    let answers = fetch(client, "/v1/operator/servers")?;
    survey.extend(servers(state, &answers, now_ms));
    Ok(survey)
}

fn fetch<T: DeserializeOwned>(client: &Client, path: &str) -> Result<T, CliError> {
    client.get(path, &[])?.json().context(path)
}

fn client_agents(list: ClientList, nodes: Vec<CatalogNode>) -> Survey {
    let nodes = nodes.iter().map(|node| (&node.node, node)).collect_map();
    let seen = list.clients.into_iter().filter_map(|row| {
        let node = nodes.get(&row.name)?;
        let is_alive = row.status == Liveness::Alive;
        let seen = Seen {
            address: row.address.parse().ok(),
            is_alive,
            is_running: is_alive && !row.server.is_empty(),
            ..identified(&node.id, node.meta.as_ref())
        };
        Some((row.name, seen))
    });
    seen.collect_map()
}

fn servers(state: AutopilotState, answers: &ServerList, now_ms: u64) -> Survey {
    let mut members = Vec::from_iter(state.servers.into_values());
    // Of a server and its predecessor with the same name, the successor comes last.
    members.cold_sort_by_key(|member| (member.node_status == Liveness::Alive, member.healthy));
    let mut survey = Survey::new();
    for member in members {
        let answer = answers.servers.iter().find(|row| row.name == member.name);
        let lacks_vote = member.status == RaftRole::NonVoter && member.node_type == "voter";
        let seen = Seen {
            is_server: true,
            address: Some(member.address.ip()),
            peer_address: Some(member.address),
            is_alive: member.node_status == Liveness::Alive,
            is_running: answer.is_some(),
            awaits_vote: lacks_vote || survey.contains_key(&member.name),
            started_ms: answer
                .map(|row| now_ms.saturating_sub(row.uptime_seconds.saturating_mul(1000))),
            ..identified(&member.id, Some(&member.meta))
        };
        survey.insert(member.name, seen);
    }
    survey
}

/// Reads what an agent reports of its bundle. Agents outside the folder, and bundles of release 0.7, report no round.
fn identified(node_id: &str, meta: Option<&NodeMeta>) -> Seen {
    let value = |key: &str| meta?.get(key);
    let round = value(ROUND_META).and_then(|text| text.parse().ok());
    Seen {
        node_id: node_id.to_owned(),
        round: round.unwrap_or(0),
        tokens: value(TOKENS_META).cloned(),
        ..Seen::default()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    /// The four answers, with only the fields that a survey reads.
    fn answers() -> Value {
        json!([
            {"Clients": [{"Name": "web", "Address": "10.0.0.11", "Status": "alive", "Server": "s1"}]},
            [{"Node": "web", "ID": "w", "Meta": null}],
            {"Servers": {"s": {
                "Name": "s1", "ID": "s", "Address": "10.0.0.1:8300", "NodeStatus": "alive", "Healthy": true,
                "Status": "non-voter", "NodeType": "voter", "Meta": {ROUND_META: "3", TOKENS_META: "mark"},
            }}},
            {"Servers": [{"Name": "s1", "UptimeSeconds": 2}]},
        ])
    }

    fn survey_of(answers: Value) -> serde_json::Result<Survey> {
        let (clients, nodes, state, list) = from_value(answers)?;
        let mut survey = client_agents(clients, nodes);
        survey.extend(servers(state, &list, 5000));
        Ok(survey)
    }

    #[test]
    fn the_answers_show_who_runs_with_which_bundle() {
        let survey = survey_of(answers()).unwrap();
        let web = &survey["web"];
        assert!(web.is_running && !web.is_server && web.tokens.is_none());
        let server = &survey["s1"];
        assert!(server.is_running && server.awaits_vote);
        assert_eq!((server.round, server.started_ms), (3, Some(3000)));
        assert_eq!(server.tokens.as_deref(), Some("mark"));
    }

    #[test]
    fn a_missing_or_mistyped_field_fails_the_survey() {
        let objects = "/0 /0/Clients/0 /1/0 /2 /2/Servers/s /3 /3/Servers/0";
        for pointer in objects.split(' ') {
            let whole = answers();
            for field in whole.pointer(pointer).unwrap().as_object().unwrap().keys() {
                let mut changed = answers();
                changed.pointer_mut(pointer).unwrap()[field] = json!(-1);
                assert!(survey_of(changed.clone()).is_err(), "{pointer}/{field}");
                let object = changed.pointer_mut(pointer).unwrap();
                object.as_object_mut().unwrap().remove(field);
                let error = survey_of(changed).err().expect(field).to_string();
                assert_eq!(error, format!("missing field `{field}`"));
            }
        }
    }
}
