//! `/v1/operator/autopilot/health` and `may-stop`: verdicts that answer 200 or 429.
//!
//! Monitors and deployment scripts look only at the status code.

use std::time::Duration;

use curia_gateway::{Gateway, ServerRequests};
use curia_membership::{
    operator::{ClusterState, Operation, Selector, ServerState, StopVerdict},
    quorum,
};
use curia_state::records::{AutopilotConfig, catalog::SILENCE_NS_MAX};
use http::StatusCode;
use serde_json::{Value, json};
use wire::{ClusterStatus, FailureKind, Member};

use super::state::{node_status, parse, server_fields};
use crate::{
    endpoints::raft::operation_error,
    error::HttpError,
    handler::call::{Call, Outcome},
    response::reply::{Content, Reply},
};

/// Go's zero time, for a `StableSince` that is not known.
const TIME_ZERO: &str = "0001-01-01T00:00:00Z";

pub(super) async fn health<G: Gateway>(mut call: Call<'_, G>) -> Outcome<G> {
    call.acquire(false)?;
    let server = call.context.gateway.server()?;
    let (state, has_history) = match server.operate(Operation::State).await {
        // Operators poll this route during a rolling upgrade, while the leader knows no operations yet.
        Err(failure) if failure.kind == FailureKind::Invalid => {
            let config = super::held(&mut call).await?;
            let status = call.context.status(Default::default()).await?;
            (state_of(&status, &config), false)
        }
        result => (parse(&result.map_err(operation_error)?)?, true),
    };
    let row = |server: &ServerState| {
        let mut row = server_fields(&state, server);
        row["SerfStatus"] = node_status(server).into();
        row["Leader"] = server.leader.into();
        row["Voter"] = server.voter.into();
        if !has_history {
            row["StableSince"] = TIME_ZERO.into();
        }
        row
    };
    let document = json!({
        "Healthy": state.healthy,
        "FailureTolerance": state.failure_tolerance,
        "Servers": state.servers.iter().map(row).collect::<Vec<_>>(),
    });
    verdict(&call, state.healthy, &document)
}

pub(super) async fn may_stop<G: Gateway>(call: Call<'_, G>) -> Outcome<G> {
    let given = |name| call.params.get(name).filter(|value| !value.is_empty());
    let selector = match (given("node"), given("id")) {
        (Some(name), None) => Selector::Name(name.to_owned()),
        (None, Some(id)) => Selector::NodeId(id.to_owned()),
        (Some(_), Some(_)) => return Err(HttpError::bad("Must specify only one of ?node or ?id")),
        (None, None) => {
            return Err(HttpError::bad(
                "Must specify either ?node with the server's name or ?id with its ID",
            ));
        }
    };
    call.acquire(false)?;
    let server = call.context.gateway.server()?;
    let result = server.operate(Operation::MayStop(selector)).await;
    let StopVerdict { name, safe, reason } = parse(&result.map_err(operation_error)?)?;
    let document = json!({ "Node": name, "Safe": safe, "Reason": reason });
    verdict(&call, safe, &document)
}

fn verdict<G: Gateway>(call: &Call<'_, G>, is_good: bool, document: &Value) -> Outcome<G> {
    let mut reply = Reply::json(Content::Whole(call.styled(document.to_string().into())));
    if !is_good {
        reply.status = StatusCode::TOO_MANY_REQUESTS;
    }
    Ok(reply)
}

/// Derives health from the leader's status by Consul's rule: in contact with the leader, and not far behind.
fn state_of(status: &ClusterStatus, config: &AutopilotConfig) -> ClusterState {
    let threshold = Duration::from_nanos(config.last_contact_threshold);
    let server = |member: &Member| {
        let mut peers = status.peers.iter();
        let (silent, last_index) = match peers.find(|peer| peer.raft_id == member.raft_id) {
            _ if member.leader => (Some(Duration::ZERO), status.last.0.0),
            Some(peer) => (peer.silent(), peer.last_index.0),
            None => (None, 0),
        };
        ServerState {
            node_id: member.node_id.to_string(),
            name: member.name.clone(),
            address: member.address.clone(),
            leader: member.leader,
            voter: member.voter,
            failed: silent.is_none_or(|silent| silent >= Duration::from_nanos(SILENCE_NS_MAX)),
            healthy: silent.is_some_and(|silent| silent <= threshold)
                && last_index.saturating_add(config.max_trailing_logs) >= status.last.0.0,
            last_contact_ms: silent.map(|silent| silent.as_millis() as u64),
            last_index,
            ..ServerState::default()
        }
    };
    let servers: Vec<ServerState> = status.members.iter().map(server).collect();
    let voters = servers.iter().filter(|server| server.voter);
    let healthy_voters = voters.clone().filter(|server| server.healthy).count();
    ClusterState {
        healthy: servers.iter().all(|server| server.healthy),
        failure_tolerance: healthy_voters.saturating_sub(quorum(voters.count())),
        term: status.term.0,
        servers,
        ..ClusterState::default()
    }
}

#[cfg(test)]
mod tests {
    use wire::{Index, PeerStatus, ServerId, Term};

    use super::*;

    #[test]
    fn a_silent_or_lagging_server_is_unhealthy() {
        let member = |id: u64| Member {
            raft_id: ServerId(id),
            node_id: wire::Uuid([id as u8; 16]),
            name: format!("s{id}"),
            address: format!("127.0.0.{id}:8300"),
            voter: true,
            leader: id == 1,
        };
        let peer = |id, silent_ms, last_index| PeerStatus {
            raft_id: ServerId(id),
            silent_ms,
            last_index: Index(last_index),
        };
        let status = ClusterStatus {
            members: (1..=5).map(member).collect(),
            last: (Index(1000), Term(3)),
            peers: vec![peer(2, 200, 750), peer(3, 201, 1000), peer(4, 0, 749)],
            ..ClusterStatus::default()
        };
        let state = state_of(&status, &AutopilotConfig::default());
        let healthy: Vec<bool> = state.servers.iter().map(|server| server.healthy).collect();
        assert_eq!(healthy, [true, true, false, false, false]);
        assert_eq!((state.healthy, state.failure_tolerance), (false, 0));
    }
}
