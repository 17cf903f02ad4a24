//! `/v1/operator/autopilot/state`: the leader's [`ClusterState`] as Consul's document.

use std::{
    collections::BTreeMap,
    time::{Duration, SystemTime},
};

use curia_collections::Collect;
use curia_gateway::{Gateway, ServerRequests};
use curia_http::support::{Call, Content, HttpError, Outcome, Reply};
use curia_membership::operator::{ClusterState, Operation, ServerState};
use curia_runtime::clock::unix_time;
use curia_state::records::catalog::{CONSUL_VERSION, SILENCE_NS_MAX};
use curia_syntax::durations::print_duration;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};

use crate::raft::operation_error;

/// The status is 200 also for an unhealthy cluster: Consul's clients read the document only then.
pub(crate) async fn answer(call: &mut Call<'_>) -> Outcome {
    call.acquire(false)?;
    let server = call.context.gateway.server()?;
    let result = server.operate(Operation::State).await;
    let document = document(&parse(&result.map_err(operation_error)?)?);
    Ok(Reply::json(Content::Whole(
        call.styled(document.to_string().into()),
    )))
}

/// Parses the result of an operation.
pub(super) fn parse<T: DeserializeOwned>(json: &[u8]) -> Result<T, HttpError> {
    serde_json::from_slice(json).map_err(|error| {
        HttpError::internal(format!(
            "internal error: cannot parse the leader's answer: {error}"
        ))
    })
}

/// The fields of a server that `state` and `health` share.
pub(super) fn server_fields(state: &ClusterState, server: &ServerState) -> Value {
    let last_contact_ns = server
        .last_contact_ms
        .map_or(SILENCE_NS_MAX, |ms| ms.saturating_mul(1_000_000));
    let stable_since = SystemTime::UNIX_EPOCH
        + unix_time().saturating_sub(Duration::from_millis(server.stable_ms));
    let mut fields = json!({
        "ID": server.node_id,
        "Name": server.name,
        "Address": server.address,
        "Version": CONSUL_VERSION,
        "LastContact": print_duration(i64::try_from(last_contact_ns).unwrap_or(i64::MAX)),
        "LastTerm": server.last_contact_ms.map_or(0, |_| state.term),
        "LastIndex": server.last_index,
        "Healthy": server.healthy,
        "StableSince": humantime::format_rfc3339_seconds(stable_since).to_string(),
    });
    if !server.no_vote_reason.is_empty() {
        fields["NoVoteReason"] = server.no_vote_reason.clone().into();
    }
    fields
}

pub(super) fn node_status(server: &ServerState) -> &'static str {
    if server.failed { "failed" } else { "alive" }
}

/// A server with its key in the document.
struct Keyed<'s> {
    id: String,
    server: &'s ServerState,
}

/// The key is the node id. A wiped server that shares it with its replacement also gets its raft id.
fn keyed(servers: &[ServerState]) -> Vec<Keyed<'_>> {
    let keyed = servers.iter().enumerate().map(|(at, server)| {
        let mut later = servers[at + 1..].iter();
        let id = match later.any(|other| other.node_id == server.node_id) {
            true => format!("{}-replaced-{}", server.node_id, server.raft_id),
            false => server.node_id.clone(),
        };
        Keyed { id, server }
    });
    keyed.collect()
}

fn ids<'k>(servers: &[&'k Keyed<'_>], wanted: impl Fn(&ServerState) -> bool) -> Vec<&'k str> {
    let found = servers.iter().filter(|keyed| wanted(keyed.server));
    found.map(|keyed| &*keyed.id).collect()
}

/// Sets a field unless its value is empty, as Go's `omitempty` does.
fn set_nonempty(object: &mut Value, name: &str, value: impl Into<Value>) {
    let value = value.into();
    if ![json!(""), json!([]), json!({})].contains(&value) {
        object[name] = value;
    }
}

fn document(state: &ClusterState) -> Value {
    let keyed = keyed(&state.servers);
    let all: Vec<&Keyed<'_>> = keyed.iter().collect();
    let mut zones: BTreeMap<&str, Vec<&Keyed<'_>>> = BTreeMap::new();
    for keyed in &keyed {
        if !keyed.server.zone.is_empty() && !keyed.server.read_replica {
            zones.entry(&keyed.server.zone).or_default().push(keyed);
        }
    }
    let servers = keyed
        .iter()
        .map(|keyed| (keyed.id.clone(), server(state, keyed)));
    let mut document = json!({
        "Healthy": state.healthy,
        "FailureTolerance": state.failure_tolerance,
        "OptimisticFailureTolerance": state.optimistic_failure_tolerance,
        "FeatureLevel": state.feature_level,
        "Leader": ids(&all, |server| server.leader).first().unwrap_or(&""),
        "Voters": ids(&all, |server| server.voter),
        "Servers": servers.collect_by_extend::<Map<_, _>>(),
    });
    let per_zone = |describe: &dyn Fn(&[&Keyed<'_>]) -> Value| -> Value {
        let zones = zones.iter();
        zones
            .map(|(name, servers)| (*name, describe(servers)))
            .collect()
    };
    set_nonempty(
        &mut document,
        "ReadReplicas",
        ids(&all, |server| server.read_replica),
    );
    set_nonempty(&mut document, "RedundancyZones", per_zone(&zone));
    let target = &state.upgrade.target_version;
    let mut upgrade = by_version(&all, target);
    upgrade["Status"] = json!(state.upgrade.status);
    set_nonempty(&mut upgrade, "TargetVersion", &**target);
    set_nonempty(
        &mut upgrade,
        "RedundancyZones",
        per_zone(&|servers| by_version(servers, target)),
    );
    document["Upgrade"] = upgrade;
    document
}

fn server(state: &ClusterState, Keyed { id, server }: &Keyed<'_>) -> Value {
    let mut row = server_fields(state, server);
    row["ID"] = json!(id);
    row["NodeStatus"] = node_status(server).into();
    row["Status"] = json!(match (server.leader, server.voter) {
        (true, _) => "leader",
        (false, true) => "voter",
        (false, false) => "non-voter",
    });
    row["NodeType"] = node_type(state, server).into();
    row["ReadReplica"] = server.read_replica.into();
    row["Meta"] = json!(server.meta);
    row["FeatureLevel"] = server.feature_level.into();
    set_nonempty(&mut row, "CuriaVersion", &*server.version);
    set_nonempty(&mut row, "RedundancyZone", &*server.zone);
    set_nonempty(&mut row, "UpgradeVersion", &*server.upgrade_version);
    row
}

/// The role that autopilot intends for a server. A zone's voters after the first stand in for failed zones.
fn node_type(state: &ClusterState, server: &ServerState) -> &'static str {
    let mut voters = state
        .servers
        .iter()
        .filter(|other| other.voter && !other.read_replica);
    match voters.find(|other| other.zone == server.zone) {
        _ if server.read_replica => "read-replica",
        _ if server.zone.is_empty() => "voter",
        Some(first) if first.raft_id == server.raft_id => "zone-voter",
        _ if server.voter => "zone-extra-voter",
        _ => "zone-standby",
    }
}

fn zone(servers: &[&Keyed<'_>]) -> Value {
    json!({
        "Servers": ids(servers, |_| true),
        "Voters": ids(servers, |server| server.voter),
        "FailureTolerance": ids(servers, |server| server.healthy).len().saturating_sub(1),
    })
}

/// Lists servers by suffrage, and by whether they have the target version of the upgrade.
fn by_version(servers: &[&Keyed<'_>], target: &str) -> Value {
    let suffrage = |server: &ServerState| match (server.voter, server.read_replica) {
        (true, _) => "Voters",
        (false, false) => "NonVoters",
        (false, true) => "ReadReplicas",
    };
    let mut lists: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for Keyed { id, server } in servers {
        let version = if server.upgrade_version == target {
            "Target"
        } else {
            "Other"
        };
        let name = format!("{version}Version{}", suffrage(server));
        lists.entry(name).or_default().push(id);
    }
    json!(lists)
}
