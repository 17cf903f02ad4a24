//! Asks the cluster which agents run, and with which bundle.
//!
//! The workstation cannot reach client agents, so each bundle names its round and its tokens in `node_meta`. After a restore
//! the catalog shows absent agents as alive, so an agent counts as running only if a server hears it.

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
};

use curia_runtime::clock::unix_time;
use serde_json::Value;

use super::files::{ROUND_META, TOKENS_META};
use crate::{client::Client, error::CliError};

/// What the cluster knows of one agent.
#[derive(Clone, Default)]
pub(super) struct Seen {
    pub(super) is_server: bool,
    pub(super) node_id: String,
    pub(super) address: Option<IpAddr>,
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

pub(super) fn take(client: &Client) -> Result<Survey, CliError> {
    let mut survey = client_agents(client)?;
    survey.extend(servers(client)?);
    Ok(survey)
}

fn client_agents(client: &Client) -> Result<Survey, CliError> {
    let clients: Value = client.get("/v1/operator/clients", &[])?.json()?;
    let nodes: Value = client.get("/v1/catalog/nodes", &[])?.json()?;
    let nodes = BTreeMap::from_iter(rows(&nodes).map(|it| (text(&it["Node"]), it)));
    let seen = rows(&clients["Clients"]).filter_map(|row| {
        let (name, is_alive) = (text(&row["Name"]), row["Status"] == "alive");
        let seen = Seen {
            address: text(&row["Address"]).parse().ok(),
            is_alive,
            is_running: is_alive && !text(&row["Server"]).is_empty(),
            ..identified(nodes.get(name)?)
        };
        Some((name.to_owned(), seen))
    });
    Ok(seen.collect())
}

fn servers(client: &Client) -> Result<Survey, CliError> {
    let state: Value = client.get("/v1/operator/autopilot/state", &[])?.json()?;
    let now_ms = unix_time().as_millis() as u64;
    let resources: Value = client.get("/v1/operator/servers", &[])?.json()?;
    let mut members = Vec::from_iter(
        state["Servers"]
            .as_object()
            .into_iter()
            .flat_map(|it| it.values()),
    );
    // Of a server and its predecessor with the same name, the successor comes last.
    members.sort_by_key(|it| (it["NodeStatus"] == "alive", it["Healthy"] == true));
    let mut survey = Survey::new();
    for member in members {
        let name = text(&member["Name"]);
        let answer = rows(&resources["Servers"]).find(|it| it["Name"] == name);
        let uptime_s = answer.and_then(|it| it["UptimeSeconds"].as_u64());
        let lacks_vote = member["Status"] == "non-voter" && member["NodeType"] == "voter";
        let seen = Seen {
            is_server: true,
            address: text(&member["Address"])
                .parse::<SocketAddr>()
                .ok()
                .map(|it| it.ip()),
            is_alive: member["NodeStatus"] == "alive",
            is_running: answer.is_some(),
            awaits_vote: lacks_vote || survey.contains_key(name),
            started_ms: uptime_s.map(|it| now_ms.saturating_sub(it.saturating_mul(1000))),
            ..identified(member)
        };
        survey.insert(name.to_owned(), seen);
    }
    Ok(survey)
}

/// Reads the fields that the catalog and autopilot have in common.
fn identified(row: &Value) -> Seen {
    Seen {
        node_id: text(&row["ID"]).to_owned(),
        round: text(&row["Meta"][ROUND_META]).parse().unwrap_or(0),
        tokens: row["Meta"][TOKENS_META].as_str().map(String::from),
        ..Seen::default()
    }
}

fn rows(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
