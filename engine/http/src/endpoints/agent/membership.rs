//! Handles requests to change the cluster's membership.
//!
//! Membership is fixed when the cluster bootstraps. But scripts join servers and force them out without
//! checking first, and Consul accepts such a request if it changes nothing: a server may join its own cluster
//! any number of times, and a live server ignores a forced leave. So only requests that would change the
//! membership are refused.

use std::net::SocketAddr;

use curia_gateway::{Gateway, ServerInfo};
use http::StatusCode;
use wire::ClusterStatus;

use super::healths;
use crate::{
    error::HttpError,
    handler::call::{Call, Outcome},
    response::reply::{Content, Reply},
};

/// Ports at which Consul's agents gossip, which scripts name to join them.
const GOSSIP_PORTS: [&str; 2] = ["8301", "8302"];

/// The answer to a wish for another membership.
pub(crate) fn fixed(wish: &str) -> HttpError {
    HttpError::new(
        StatusCode::NOT_IMPLEMENTED,
        format!(
            "{wish} is not supported yet: the servers of a cluster are those it was formed with \
             (-bootstrap-expect, -retry-join)"
        ),
    )
}

/// `/v1/agent/join/<address>`.
pub(crate) async fn join<G: Gateway>(mut call: Call<'_, G>, address: &str) -> Outcome<G> {
    call.admit(false)?;
    let gateway = &call.context.gateway;
    let belongs = match look_up(&call.context.info, &gateway.status(), address) {
        Found::Member => true,
        Found::Beside(address) => gateway.join(&address.to_string()).await.is_ok(),
        Found::Nobody => false,
    };
    match belongs {
        true => Ok(Reply::new(StatusCode::OK, Content::Empty)),
        false => Err(fixed("join")),
    }
}

/// `/v1/agent/force-leave/<node>`.
pub(crate) async fn force_leave<G: Gateway>(mut call: Call<'_, G>, node: &str) -> Outcome<G> {
    call.admit(false)?;
    let context = call.context;
    // Among all datacenters a server has that of its own behind its name.
    let suffix = format!(".{}", context.info.datacenter);
    let node = node.strip_suffix(&suffix).unwrap_or(node);
    let status = context.gateway.status();
    let healths = healths(context, &status).await;
    let mut members = status.members.iter().enumerate().map(|(at, member)| {
        let seen = healths.get(at).and_then(Option::as_ref);
        seen.map_or((&member.name, false), |seen| (&seen.node, seen.failed))
    });
    match members.find(|(name, _)| *name == node) {
        Some((_, true)) => Err(fixed("force-leave")),
        None if node != context.info.node_name => Err(HttpError::internal(format!(
            "agent: No node found with name '{node}'"
        ))),
        _ => Ok(Reply::new(StatusCode::OK, Content::Empty)),
    }
}

/// What an address leads to.
#[derive(Debug, PartialEq, Eq)]
enum Found {
    /// This server, or another one of its cluster.
    Member,
    /// Another port of such a one's machine. It may be the one at which it was told to gossip, which only it
    /// knows, or a stranger's.
    Beside(SocketAddr),
    /// Somewhere else.
    Nobody,
}

fn look_up(info: &ServerInfo, status: &ClusterStatus, address: &str) -> Found {
    let (host, port) = split(address);
    let own = (&*info.node_name, &*info.server_address);
    let members = status.members.iter();
    let members = members.map(|member| (&*member.name, &*member.address));
    let mut found = Found::Nobody;
    for (name, server) in members.chain([own]) {
        let (ip, server_port) = split(server);
        if host != ip && (host.is_empty() || !host.eq_ignore_ascii_case(name)) {
            continue;
        }
        if port == server_port || port.is_empty() || GOSSIP_PORTS.contains(&port) {
            return Found::Member;
        }
        if let (Ok(ip), Ok(port)) = (ip.parse(), port.parse()) {
            found = Found::Beside(SocketAddr::new(ip, port));
        }
    }
    found
}

/// Host and port of an address, which may have none.
pub(crate) fn split(address: &str) -> (&str, &str) {
    let (host, port) = match address.rsplit_once(':') {
        // One with colons of its own stands in brackets if a port follows.
        Some((host, port)) if !host.contains(':') || host.ends_with(']') => (host, port),
        _ => (address, ""),
    };
    (host.trim_matches(['[', ']']), port)
}

#[cfg(test)]
mod tests {
    use wire::Member;

    use super::*;

    #[test]
    fn a_server_is_known_by_its_address_and_its_name() {
        let info = ServerInfo {
            node_name: "s1".into(),
            server_address: "10.0.0.1:8300".into(),
            ..ServerInfo::default()
        };
        let other = Member {
            name: "s2".into(),
            address: "[fd00::2]:8300".into(),
            ..Member::default()
        };
        let status = ClusterStatus {
            members: vec![other],
            ..ClusterStatus::default()
        };
        for address in [
            "10.0.0.1",
            "10.0.0.1:8300",
            "10.0.0.1:8301",
            "fd00::2",
            "[fd00::2]",
            "[fd00::2]:8302",
            "S2",
            "s2:8301",
        ] {
            assert_eq!(look_up(&info, &status, address), Found::Member, "{address}");
        }
        for address in [
            "s3",
            "10.0.0.2",
            "",
            ":8300",
            "10.0.0.1:x",
            "10.0.0.1:99999",
        ] {
            assert_eq!(look_up(&info, &status, address), Found::Nobody, "{address}");
        }
        // A server whose gossip port is not the default one is still recognized as a member of its cluster.
        for (address, asked) in [
            ("10.0.0.1:28301", "10.0.0.1:28301"),
            ("s2:28301", "[fd00::2]:28301"),
        ] {
            let beside = Found::Beside(asked.parse().unwrap());
            assert_eq!(look_up(&info, &status, address), beside, "{address}");
        }
    }
}
