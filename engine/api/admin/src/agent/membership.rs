//! `/v1/agent/join`, `leave` and `force-leave`.
//!
//! Scripts join servers and force them out without checking first. So a request that would change nothing
//! succeeds, even if the named server or the leader cannot be asked.

use curia_config::SERVER_PORT;
use curia_fsm::{catalog::DeregisterRequest, records::RecordOp};
use curia_gateway::{AgentProcess, ClusterView, Gateway, JoinError, ServerInfo, ServerRequests};
use curia_http::support::{Call, Content, Context, HttpError, Outcome, Reply};
use curia_membership::events::Occurrence;
use curia_membership::operator::Operation;
use curia_membership::wan::WanName;
use curia_runtime::clock::unix_time;
use http::StatusCode;
use wire::{ClusterStatus, FailureKind};

use super::members::await_pending_scan;
use crate::raft::operation_error;
use crate::snapshot::warnings::{append, printable};

/// Consul's gossip ports, which scripts use in join addresses.
const GOSSIP_PORTS: [&str; 2] = ["8301", "8302"];

pub(crate) async fn join(call: &mut Call<'_>) -> Outcome {
    let address = call.argument();
    if address.is_empty() {
        return Err(HttpError::bad("Missing address to join"));
    }
    call.acquire(false)?;
    let gateway = &call.context.gateway;
    let target = look_up(&call.context.info, &gateway.status(), address);
    if call.params.get("wan").is_some() && !call.params.denies("wan") {
        // Another datacenter may be at another port of a member's host.
        let joined = join_wan(call.context, address).await;
        if !target.is_member {
            joined?;
        }
    } else {
        // Also an address that looks like a member's: a new server may listen at another port of its host.
        match gateway.join(&target.address).await {
            Ok(()) => {}
            Err(JoinError::Unreachable(_)) if target.is_member => {}
            Err(JoinError::Unreachable(why) | JoinError::Refused(why)) => {
                return Err(HttpError::internal(why));
            }
        }
    }
    Ok(Reply::new(StatusCode::OK, Content::Empty))
}

async fn join_wan(context: &Context, address: &str) -> Result<(), HttpError> {
    let wan = context.wan.get();
    let wan = wan.ok_or_else(|| HttpError::internal("Must be a server to join WAN cluster"))?;
    let address = match split(address) {
        (host, "") if host.contains(':') => format!("[{host}]:{SERVER_PORT}"),
        (host, "") => format!("{host}:{SERVER_PORT}"),
        _ => address.to_owned(),
    };
    wan.control
        .join(&address)
        .await
        .map_err(HttpError::internal)
}

/// Forces out the server of another datacenter that is named `NODE.DATACENTER`. False if there is none.
fn force_leave_wan(context: &Context, node: &str, prune: bool) -> bool {
    let Some(mut pool) = context.wan.get().map(|wan| wan.state.pool()) else {
        return false;
    };
    let is_meant =
        |it: &WanName| it.datacenter != context.info.datacenter && it.to_string() == node;
    let name = pool
        .members()
        .map(|it| it.server.name.clone())
        .find(is_meant);
    name.map(|name| pool.force_leave(&name, prune)).is_some()
}

pub(crate) async fn leave(call: &mut Call<'_>) -> Outcome {
    call.acquire(false)?;
    let left = call.context.gateway.leave().await;
    left.map_err(operation_error)?;
    Ok(Reply::new(StatusCode::OK, Content::Empty))
}

pub(crate) async fn force_leave(call: &mut Call<'_>) -> Outcome {
    let node = call.argument();
    call.acquire(false)?;
    let mut reply = Reply::new(StatusCode::OK, Content::Empty);
    if stays_after_force_leave(call, node).await? {
        let warning = format!(
            "node {node:?} responds, so it stays a member; run `curia leave` on it, or stop it and repeat this once \
             `curia members` shows it as failed"
        );
        append(&[printable(&warning)], &mut reply.headers);
    }
    Ok(reply)
}

/// Removes a node that has failed. Returns true if it is known to run.
async fn stays_after_force_leave(call: &Call<'_>, node: &str) -> Result<bool, HttpError> {
    let context = call.context;
    let server = context.gateway.server()?;
    await_pending_scan(&context.gateway).await;
    let clients = context.gateway.client_nodes();
    if let Some((_, client)) = clients.named(node) {
        if !client.is_alive {
            let op = RecordOp::Deregister(DeregisterRequest {
                node: client.name.clone(),
                ..DeregisterRequest::default()
            });
            server.record(op.encode()).await?;
            (context.info.events).record(Occurrence::force_left(&client.name));
        } else if clients.has_grace(client, unix_time().as_secs()) {
            let (name, prune) = (client.name.clone(), false);
            let removal = server.operate(Operation::ForceLeave { name, prune });
            return Ok(!removal.await.map_err(operation_error)?.is_empty());
        }
        return Ok(client.is_alive);
    }
    let prune = call.params.get("prune").is_some() && !call.params.denies("prune");
    if force_leave_wan(context, node, prune) {
        return Ok(false);
    }
    let name = node_name(context, node);
    let operation = Operation::ForceLeave {
        name: name.to_owned(),
        prune,
    };
    match server.operate(operation).await {
        Ok(stays) => Ok(!stays.is_empty()),
        // A server that responds would stay. Without a leader, only this one is known to.
        Err(failure) if failure.kind == FailureKind::NoLeader && name == context.info.node_name => {
            Ok(true)
        }
        Err(failure) => Err(operation_error(failure)),
    }
}

/// Strips the datacenter from `NAME.DC`, Consul's name of a WAN member, unless a server has that whole name.
fn node_name<'n>(context: &Context, node: &'n str) -> &'n str {
    let peer_set = context.gateway.peer_set();
    let departed = peer_set.departed.iter().map(|departed| &departed.member);
    let mut known = peer_set.members.iter().chain(departed);
    match node.strip_suffix(&format!(".{}", context.info.datacenter)) {
        Some(name) if !known.any(|member| member.name == node) => name,
        _ => node,
    }
}

/// The server that a join request names.
#[derive(Debug, PartialEq, Eq)]
struct Target {
    /// The address to contact. A member's node name is replaced by its IP address.
    address: String,
    /// Whether the request names this server, or another member of its cluster.
    is_member: bool,
}

fn look_up(info: &ServerInfo, status: &ClusterStatus, address: &str) -> Target {
    let (host, port) = split(address);
    let mut target = Target {
        address: address.to_owned(),
        is_member: address == info.server_address,
    };
    // A server outside the peer set must reach the other one.
    let mut ids = status.members.iter().map(|member| member.node_id);
    if !ids.any(|id| id.to_string() == info.node_id) {
        return target;
    }
    for member in &status.members {
        let (ip, server_port) = split(&member.address);
        let is_named = !host.is_empty() && host.eq_ignore_ascii_case(&member.name);
        if is_named {
            target.address = match member.address.strip_suffix(server_port) {
                Some(before_port) if !port.is_empty() => format!("{before_port}{port}"),
                _ => member.address.clone(),
            };
        }
        let is_its_port = port == server_port || port.is_empty() || GOSSIP_PORTS.contains(&port);
        target.is_member |= (is_named || host == ip) && is_its_port;
    }
    target
}

/// Splits an address into host and optional port.
pub(crate) fn split(address: &str) -> (&str, &str) {
    let (host, port) = match address.rsplit_once(':') {
        // An IPv6 address is in brackets if a port follows.
        Some((host, port)) if !host.contains(':') || host.ends_with(']') => (host, port),
        _ => (address, ""),
    };
    (host.trim_matches(['[', ']']), port)
}

#[cfg(test)]
mod tests {
    use wire::{Member, Uuid};

    use super::*;

    #[test]
    fn a_server_is_known_by_its_address_and_its_name() {
        let member = |id: u8, address: &str| Member {
            node_id: Uuid([id; 16]),
            name: format!("s{id}"),
            address: address.into(),
            ..Member::default()
        };
        let info = ServerInfo {
            node_id: Uuid([1; 16]).to_string(),
            server_address: "10.0.0.1:8300".into(),
            ..ServerInfo::default()
        };
        let mut status = ClusterStatus {
            members: vec![member(1, "10.0.0.1:8300"), member(2, "[fd00::2]:8300")],
            ..ClusterStatus::default()
        };
        for (given, contacted, is_member) in [
            ("10.0.0.1", "10.0.0.1", true),
            ("10.0.0.1:8300", "10.0.0.1:8300", true),
            ("10.0.0.1:8301", "10.0.0.1:8301", true),
            ("fd00::2", "fd00::2", true),
            ("[fd00::2]:8302", "[fd00::2]:8302", true),
            ("S2", "[fd00::2]:8300", true),
            ("s2:8301", "[fd00::2]:8301", true),
            ("s2:28301", "[fd00::2]:28301", false),
            ("10.0.0.1:28301", "10.0.0.1:28301", false),
            ("s3", "s3", false),
            (":8300", ":8300", false),
        ] {
            let address = contacted.to_owned();
            assert_eq!(
                look_up(&info, &status, given),
                Target { address, is_member }
            );
        }
        status.members.remove(0);
        assert!(!look_up(&info, &status, "[fd00::2]:8300").is_member);
        assert!(look_up(&info, &status, "10.0.0.1:8300").is_member);
    }
}
