//! `/v1/status/…` and `/v1/operator/raft/…`: the peer set, and operations that the leader decides.

use curia_gateway::{ClusterView, Gateway, ServerRequests, dynamic::DynRows};
use curia_http::support::{Call, Content, HttpError, Outcome, Reply, document, with_affiliation};
use curia_membership::operator::{Operation, Selector};
use http::StatusCode;
use serde::Serialize;
use serde_json::json;
use wire::{ClusterStatus, Failure, FailureKind, Index, Member};

/// The Raft protocol version that Consul's clients expect.
pub(crate) const RAFT_PROTOCOL: &str = "3";

/// `"127.0.0.1:8300"`, or `""` while no leader is known.
pub(crate) async fn leader(call: &mut Call<'_>) -> Outcome {
    call.acquire(false)?;
    let gateway = &call.context.gateway;
    let reply = reply(call, &gateway.status().leader);
    with_affiliation(gateway, Ok(reply))
}

fn reply(call: &Call<'_>, body: &impl Serialize) -> Reply<DynRows> {
    let style = call.context.style(call.params.pretty);
    Reply::json(Content::Whole(document(body, style)))
}

/// The addresses of voters and non-voters. A wiped server and its replacement share one.
pub(crate) async fn peers(call: &mut Call<'_>) -> Outcome {
    call.acquire(false)?;
    let status = call.context.gateway.status();
    let mut peers: Vec<&str> = Vec::new();
    for member in &status.members {
        if !peers.contains(&&*member.address) {
            peers.push(&member.address);
        }
    }
    Ok(reply(call, &peers))
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct RaftServer<'a> {
    #[serde(rename = "ID")]
    id: String,
    node: &'a str,
    address: &'a str,
    leader: bool,
    protocol_version: &'static str,
    voter: bool,
    last_index: u64,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct RaftConfiguration<'a> {
    servers: Vec<RaftServer<'a>>,
    index: u64,
}

/// The peer set, with the index of its last change.
pub(crate) async fn configuration(call: &mut Call<'_>) -> Outcome {
    call.acquire(false)?;
    call.params.wait()?;
    let status = &call.context.status(call.params.freshness()?).await?;
    let Index(index) = call.context.gateway.peer_set().index;
    let servers = status
        .members
        .iter()
        .map(|member| RaftServer {
            id: member.node_id.to_string(),
            node: if member.name.is_empty() {
                "(unknown)"
            } else {
                &member.name
            },
            address: &member.address,
            leader: member.leader,
            protocol_version: RAFT_PROTOCOL,
            voter: member.voter,
            last_index: last_index(status, member),
        })
        .collect();
    Ok(reply(call, &RaftConfiguration { servers, index }))
}

/// The index of a server's last known entry. Only the leader knows it; other servers report 0 for all, as in Consul.
fn last_index(status: &ClusterStatus, member: &Member) -> u64 {
    let leads = status.peers.len() + 1 == status.members.len();
    let mut peers = status.peers.iter();
    match peers.find(|peer| peer.raft_id == member.raft_id) {
        Some(peer) => peer.last_index.0,
        None if leads && member.leader => status.last.0.0,
        None => 0,
    }
}

/// `DELETE /v1/operator/raft/peer`.
pub(crate) async fn remove_peer(call: &mut Call<'_>) -> Outcome {
    call.acquire(false)?;
    let gateway = &call.context.gateway;
    let params = &call.params;
    let selector = match (params.get("id"), params.get("address")) {
        (Some(id), None) => Selector::NodeId(id.to_owned()),
        (None, Some(address)) => Selector::Address(address.to_owned()),
        (Some(_), Some(_)) => {
            return Err(HttpError::bad("Must specify only one of ?id or ?address"));
        }
        (None, None) => {
            return Err(HttpError::bad(
                "Must specify either ?id with the server's ID or ?address with IP:port of peer to remove",
            ));
        }
    };
    let removed = gateway.server()?.operate(Operation::Remove(selector)).await;
    removed.map_err(operation_error)?;
    Ok(Reply::new(StatusCode::OK, Content::Empty))
}

/// `POST /v1/operator/raft/transfer-leader`.
pub(crate) async fn transfer_leader(call: &mut Call<'_>) -> Outcome {
    call.acquire(false)?;
    let gateway = &call.context.gateway;
    let params = &call.params;
    let id = params.get("id").filter(|id| !id.is_empty());
    let target = id.map(|id| Selector::NodeId(id.to_owned()));
    let transferred = gateway.server()?.operate(Operation::Transfer(target)).await;
    transferred.map_err(operation_error)?;
    Ok(reply(call, &json!({ "Success": true })))
}

/// The response to a failed operation. A refusal has the leader's text without a prefix, as in Consul.
pub(crate) fn operation_error(failure: Failure) -> HttpError {
    match failure.kind {
        FailureKind::Refused => HttpError::refused("", failure),
        FailureKind::Invalid => HttpError::new(
            StatusCode::NOT_IMPLEMENTED,
            "the leader runs a version of curia that does not support this operation: upgrade all \
             servers, then retry",
        ),
        _ => failure.into(),
    }
}
