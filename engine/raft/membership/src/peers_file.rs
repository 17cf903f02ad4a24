//! Reads `raft/peers.json`, which operators write by hand during an outage.
//!
//! Besides Consul's format it takes what they have at hand: the answer of `/v1/operator/raft/configuration` or its
//! list of servers, and the addresses of `/v1/status/peers`. As in Go, keys match in any case and others are ignored.

use core::{
    fmt::Display,
    net::{IpAddr, SocketAddr},
};

use curia_encoding::decode;
use curia_syntax::hints::json_error;
use serde::Serialize;
use serde_json::Value;
use wire::{Member, PeerSet, Uuid};

/// Path of the file below the data directory.
pub const PEERS_FILE: &str = "raft/peers.json";

/// One entry of the file. It is written in Consul's format.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Listed {
    /// The server's node id. Before [`complete`] it may be empty.
    pub id: String,
    /// Its server address, `ip:port`. Before [`complete`] it may be `host[:port]`, or empty.
    pub address: String,
    /// Whether it has no vote.
    pub non_voter: bool,
}

/// A list of servers that cannot be read, or cannot be forced as the peer set. The text is for the operator.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidPeers(pub(crate) String);

/// Parses the file.
pub fn parse(bytes: &[u8]) -> Result<Vec<Listed>, InvalidPeers> {
    entries(bytes).map_err(|why| {
        InvalidPeers(format!(
            r#"{why}; expected [{{"id": "NODE-ID", "address": "IP:PORT", "non_voter": false}}, …]"#
        ))
    })
}

fn entries(bytes: &[u8]) -> Result<Vec<Listed>, InvalidPeers> {
    let text = decode(bytes).map_err(InvalidPeers)?;
    let document: Value =
        serde_json::from_str(&text).map_err(|error| InvalidPeers(json_error(&text, &error)))?;
    let mut fields = document.as_object().into_iter().flatten();
    let servers = fields.find(|(key, _)| key.eq_ignore_ascii_case("servers"));
    let list = servers.map_or(&document, |(_, list)| list).as_array();
    let numbered =
        (1..).zip(list.ok_or(InvalidPeers("the file holds no list of servers".to_owned()))?);
    numbered
        .map(|(no, value)| entry(value).map_err(|why| InvalidPeers(format!("entry {no}: {why}"))))
        .collect()
}

fn entry(value: &Value) -> Result<Listed, InvalidPeers> {
    let mut listed = Listed::default();
    if let Some(address) = value.as_str() {
        address.trim().clone_into(&mut listed.address);
    }
    let mut non_voter = None;
    let fields = value.as_object().into_iter().flatten();
    for (key, value) in fields.filter(|(_, value)| !value.is_null()) {
        let text = || {
            let text = value.as_str().map(|text| text.trim().to_owned());
            text.ok_or_else(|| InvalidPeers(format!("{key} is {value}, not a string")))
        };
        let name = key.to_ascii_lowercase().replace(['_', '-', ' '], "");
        match &*name {
            "id" => listed.id = text()?,
            "address" => listed.address = text()?,
            "nonvoter" | "voter" => {
                let flag = value.as_bool().or_else(|| text().ok()?.parse().ok());
                let flag = flag
                    .ok_or_else(|| InvalidPeers(format!("{key} is {value}, not true or false")))?;
                let says = flag == (name == "nonvoter");
                if non_voter.replace(says) == Some(!says) {
                    return Err(InvalidPeers(
                        "non_voter and Voter contradict each other".to_owned(),
                    ));
                }
            }
            // Ignoring a misspelt key would select another server, address or suffrage than was meant.
            _ if name.contains("vot") || name.starts_with("ad") || name == "suffrage" => {
                return Err(InvalidPeers(format!("unknown key {key:?}")));
            }
            _ => {}
        }
    }
    if listed.id.is_empty() && listed.address.is_empty() {
        return Err(InvalidPeers(
            "it has neither an id nor an address".to_owned(),
        ));
    }
    listed.non_voter = non_voter.unwrap_or_default();
    Ok(listed)
}

/// Gives each entry an id and an `ip:port`. What it lacks is taken from the peer set `current`. `resolve` gives the
/// addresses of a host name.
pub fn complete<E: Display>(
    listed: &mut [Listed],
    current: &PeerSet,
    resolve: impl Fn(&str) -> Result<Vec<IpAddr>, E>,
) -> Result<(), InvalidPeers> {
    let departed = current.departed.iter().map(|it| &it.member);
    let known = departed.chain(&current.members);
    for entry in listed {
        let node_id = Uuid::parse(&entry.id);
        let is_meant = |it: &&Member| entry.id.is_empty() || Some(it.node_id) == node_id;
        let members = known.clone().filter(is_meant).rev();
        let held: Vec<(SocketAddr, &Member)> = members
            .filter_map(|it| Some((it.address.parse().ok()?, it)))
            .collect();
        // The recovery refuses an unknown id, and names the known ones.
        let Some((latest, _)) = held.first() else {
            continue;
        };
        let (ips, port) = match split(&entry.address)? {
            ("", port) => (vec![latest.ip()], port),
            (host, port) => match host.parse() {
                Ok(ip) => (vec![ip], port),
                Err(_) => (resolve(host).map_err(|why| unresolved(host, why))?, port),
            },
        };
        let is_there =
            |at: &SocketAddr| ips.contains(&at.ip()) && port.is_none_or(|it| it == at.port());
        if let Some((address, member)) = held.iter().find(|(at, _)| is_there(at)) {
            (entry.id, entry.address) = (member.node_id.to_string(), address.to_string());
        } else if entry.id.is_empty() {
            return Err(InvalidPeers(format!(
                "no server of the peer set has the address {:?}; give the id of a server that has moved",
                entry.address
            )));
        } else {
            let ip = ips.iter().min_by_key(|ip| ip.is_ipv4() != latest.is_ipv4());
            let ip = ip.ok_or_else(|| unresolved(&entry.address, "it has no address"))?;
            entry.address = SocketAddr::new(*ip, port.unwrap_or(latest.port())).to_string();
        }
    }
    Ok(())
}

fn unresolved(host: &str, why: impl Display) -> InvalidPeers {
    InvalidPeers(format!(
        "host {host:?} cannot be resolved: {why}; give its IP address"
    ))
}

/// The host and the port, if there is one.
fn split(address: &str) -> Result<(&str, Option<u16>), InvalidPeers> {
    let (host, port) = match address.rsplit_once(':') {
        // An IPv6 address is in brackets if a port follows.
        Some((host, port)) if !host.contains(':') || host.ends_with(']') => {
            let port = port.parse().ok().filter(|port| *port != 0);
            let invalid = || InvalidPeers(format!("address {address:?} is not HOST:PORT"));
            (host, Some(port.ok_or_else(invalid)?))
        }
        _ => (address, None),
    };
    Ok((host.trim_matches(['[', ']']), port))
}
