//! Responses that describe this server and its cluster.
//!
//! These are `/v1/status/*`, `/v1/operator/raft/*` and `/v1/agent/*`, in Consul's JSON shapes. They are
//! requested rarely, so they are serialized with serde.

use std::{collections::BTreeMap, time::SystemTime};

use bytes::Bytes;
use curia_config::BootstrapMode;
use curia_gateway::ServerInfo;
use curia_query::NodeHealth;
use curia_runtime::affinity;
use curia_state::locality;
use curia_state::records::catalog::CONSUL_VERSION;
use curia_syntax::{filter::Filter, go_compat::quote};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use wire::{ClusterStatus, Member};

use super::membership::{fixed, split};
use crate::{error::HttpError, request::params::Params, response::json::Style};

/// Raft protocol version that Consul's clients know; ours has no others.
const RAFT_PROTOCOL: &str = "3";

pub(crate) fn document(value: &impl Serialize, style: Style) -> Bytes {
    let mut out = Vec::with_capacity(256);
    let written = match style {
        Style::Compact => serde_json::to_writer(&mut out, value),
        Style::Pretty => {
            let formatter = serde_json::ser::PrettyFormatter::with_indent(b"    ");
            let mut serializer = serde_json::Serializer::with_formatter(&mut out, formatter);
            value.serialize(&mut serializer)
        }
    };
    written.expect("strings and numbers into memory");
    style.end(&mut out);
    out.into()
}

/// `"127.0.0.1:8300"`, or `""` while no leader is known.
pub(crate) fn leader(status: &ClusterStatus, style: Style) -> Bytes {
    document(&status.leader, style)
}

/// Addresses of the peer set.
pub(crate) fn peers(status: &ClusterStatus, style: Style) -> Bytes {
    let peers: Vec<&str> = status
        .members
        .iter()
        .map(|member| &*member.address)
        .collect();
    document(&peers, style)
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

/// The peer set, with Consul's `Index` of 0.
pub(crate) fn raft_configuration(status: &ClusterStatus, style: Style) -> Bytes {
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
    document(&RaftConfiguration { servers, index: 0 }, style)
}

/// Which server is to be taken out of the peer set: by what it is named, and its name.
pub(crate) fn peer_named<'p>(params: &'p Params<'_>) -> Result<(&'static str, &'p str), HttpError> {
    match (params.get("id"), params.get("address")) {
        (Some(id), None) => Ok(("id", id)),
        (None, Some(address)) => Ok(("address", address)),
        (Some(_), Some(_)) => Err(HttpError::bad("Must specify only one of ?id or ?address")),
        (None, None) => Err(HttpError::bad(
            "Must specify either ?id with the server's ID or ?address with IP:port of peer to remove",
        )),
    }
}

/// Why it stays there.
pub(crate) fn not_removed(status: &ClusterStatus, (by, name): (&str, &str)) -> HttpError {
    let mut members = status.members.iter();
    let is_there = members.any(|member| match by {
        "id" => member.node_id.to_string() == name,
        _ => member.address == name,
    });
    match is_there {
        true => fixed("removing a server"),
        false => {
            let name = quote(name);
            HttpError::internal(format!(
                "{by} {name} was not found in the Raft configuration"
            ))
        }
    }
}

/// The last entry that a server is known to have. Only the leader knows: of anybody else's status it
/// is 0 for all, as in Consul.
fn last_index(status: &ClusterStatus, member: &Member) -> u64 {
    let leads = status.peers.len() + 1 == status.members.len();
    let mut peers = status.peers.iter();
    match peers.find(|peer| peer.raft_id == member.raft_id) {
        Some(peer) => peer.last_index.0,
        None if leads && member.leader => status.last.0.0,
        None => 0,
    }
}

/// How much is registered with the agent.
#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Counts {
    services: usize,
    checks: usize,
    ttls: usize,
    monitors: usize,
}

/// A server as Consul's gossip would show it. Status 1 is alive, 4 failed.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct MemberRow {
    name: String,
    addr: String,
    port: u16,
    tags: BTreeMap<&'static str, String>,
    status: u8,
    protocol_min: u8,
    protocol_max: u8,
    protocol_cur: u8,
    delegate_min: u8,
    delegate_max: u8,
    delegate_cur: u8,
}

impl MemberRow {
    fn new(info: &ServerInfo, id: &str, name: &str, address: &str, alive: bool) -> Self {
        let (ip, port) = address.rsplit_once(':').unwrap_or((address, "0"));
        let acls = match info.acl.enabled {
            true => "1",
            false => "0",
        };
        // Nomad requires the colon, even without a revision.
        let build = format!("{CONSUL_VERSION}:{}", info.revision);
        let tags = [
            ("acls", acls),
            ("build", &build),
            ("curia", &info.version),
            ("dc", &info.datacenter),
            ("ft_fs", "1"),
            ("ft_si", "1"),
            ("id", id),
            ("port", port),
            ("raft_vsn", RAFT_PROTOCOL),
            ("role", "consul"),
            ("segment", ""),
            ("vsn", "2"),
            ("vsn_max", "3"),
            ("vsn_min", "2"),
        ];
        let forming = match info.bootstrap {
            BootstrapMode::None => None,
            BootstrapMode::Alone => Some(("bootstrap", "1".to_owned())),
            BootstrapMode::Expect(servers) => Some(("expect", servers.to_string())),
        };
        Self {
            name: name.to_owned(),
            addr: ip.trim_matches(['[', ']']).to_owned(),
            port: port.parse().unwrap_or_default(),
            tags: tags
                .map(|(name, value)| (name, value.to_owned()))
                .into_iter()
                .chain(forming)
                .collect(),
            status: if alive { 1 } else { 4 },
            protocol_min: 1,
            protocol_max: 5,
            protocol_cur: 2,
            delegate_min: 2,
            delegate_max: 5,
            delegate_cur: 4,
        }
    }

    /// This server, also before there is a cluster that lists it.
    fn own(info: &ServerInfo, status: &ClusterStatus) -> Self {
        let listed = status
            .members
            .iter()
            .find(|member| member.node_id.to_string() == info.node_id);
        let address = listed.map_or(&info.server_address, |member| &member.address);
        Self::new(info, &info.node_id, &info.node_name, address, true)
    }
}

/// `/v1/agent/members`: the peer set, with what the catalog says of each where it does.
pub(crate) fn members(
    info: &ServerInfo,
    status: &ClusterStatus,
    healths: &[Option<NodeHealth>],
    filter: &Filter,
    style: Style,
) -> Bytes {
    let mut rows: Vec<MemberRow> = status
        .members
        .iter()
        .enumerate()
        .map(|(at, member)| {
            let seen = healths.get(at).and_then(Option::as_ref);
            let (name, failed) =
                seen.map_or((&member.name, false), |seen| (&seen.node, seen.failed));
            let id = member.node_id.to_string();
            MemberRow::new(info, &id, name, &member.address, !failed)
        })
        .collect();
    if rows.is_empty() {
        rows.push(MemberRow::own(info, status));
    }
    rows.retain(|row| {
        filter.is_empty() || serde_json::to_value(row).is_ok_and(|row| filter.matches(&row))
    });
    document(&rows, style)
}

/// The peer set as `consul info` shows it.
fn configuration_text(status: &ClusterStatus) -> String {
    let servers: Vec<String> = status
        .members
        .iter()
        .map(|member| {
            let suffrage = if member.voter { "Voter" } else { "Nonvoter" };
            format!(
                "{{Suffrage:{suffrage} ID:{} Address:{}}}",
                member.node_id, member.address
            )
        })
        .collect();
    format!("[{}]", servers.join(" "))
}

/// `/v1/agent/host`: what can be read of the machine without a privilege.
pub(crate) fn host(info: &ServerInfo, style: Style) -> Bytes {
    let read = |path: &str| std::fs::read_to_string(path).unwrap_or_default();
    let memory = read("/proc/meminfo");
    let kib = |name: &str| {
        let line = memory.lines().find_map(|line| line.strip_prefix(name));
        let number = line.and_then(|line| line.split_whitespace().nth(1));
        number.and_then(|n| n.parse::<u64>().ok()).unwrap_or(0) * 1024
    };
    let uptime = read("/proc/uptime");
    let uptime = uptime.split('.').next().and_then(|s| s.parse::<u64>().ok());
    document(
        &json!({
            "Memory": {
                "total": kib("MemTotal"),
                "available": kib("MemAvailable"),
                "free": kib("MemFree"),
            },
            "CPU": cpus(&read("/proc/cpuinfo")),
            "Disk": disk(&info.data_dir),
            "Host": {
                "hostname": read("/proc/sys/kernel/hostname").trim(),
                "os": std::env::consts::OS,
                "kernelVersion": read("/proc/sys/kernel/osrelease").trim(),
                "kernelArch": std::env::consts::ARCH,
                "uptime": uptime,
            },
            "CollectionTime": SystemTime::now()
                .duration_since(SystemTime::UNIX_EPOCH)
                .map_or(0, |since| since.as_nanos() as u64),
            "Errors": Value::Null,
        }),
        style,
    )
}

/// Each processor, in the shape that Consul's clients know.
fn cpus(cpuinfo: &str) -> Vec<Value> {
    let of_one = |lines: &str| {
        let value = |name: &str| {
            let line = lines.lines().find(|line| line.starts_with(name));
            let value = line.and_then(|line| line.split_once(':'));
            value.map_or("", |(_, value)| value.trim()).to_owned()
        };
        json!({
            "cpu": value("processor").parse::<u32>().unwrap_or_default(),
            "vendorId": value("vendor_id"),
            "family": value("cpu family"),
            "model": value("model"),
            "coreId": value("core id"),
            "cores": 1,
            "modelName": value("model name"),
            "mhz": value("cpu MHz").parse::<f64>().unwrap_or_default(),
        })
    };
    let blocks = cpuinfo.split("\n\n");
    blocks
        .filter(|block| !block.trim().is_empty())
        .map(of_one)
        .collect()
}

/// The file system of the data directory; `null` where it cannot be asked.
fn disk(data_dir: &std::path::Path) -> Value {
    let Ok(found) = rustix::fs::statvfs(data_dir) else {
        return Value::Null;
    };
    let total = found.f_blocks * found.f_frsize;
    let free = found.f_bavail * found.f_frsize;
    let used = total - found.f_bfree * found.f_frsize;
    json!({
        "path": data_dir,
        "total": total,
        "free": free,
        "used": used,
        "usedPercent": 100.0 * used as f64 / (used + free).max(1) as f64,
        "inodesTotal": found.f_files,
        "inodesFree": found.f_ffree,
    })
}

/// `DebugConfig`: what clients read of Consul's, and what else there is here. Ports of what is not
/// served are -1; there is no gossip, so that a server is joined where servers meet.
fn debug_config(info: &ServerInfo) -> Value {
    let port = |port: &str| port.parse::<u16>().map_or(-1, i32::from);
    let (ip, server_port) = split(&info.server_address);
    let (_, http_port) = split(&info.http_address);
    let wan = info.wan_advertise.map(|wan| wan.to_string());
    let wan = wan.as_deref().unwrap_or(ip);
    let server_address = format!("tcp://{}", info.server_address);
    let http_addresses = match &*info.http_address {
        "" => Vec::new(),
        address => vec![format!("tcp://{address}")],
    };
    let expected = match info.bootstrap {
        BootstrapMode::Expect(servers) => servers,
        BootstrapMode::None | BootstrapMode::Alone => 0,
    };
    let fields = [
        ("ACLsEnabled", json!(info.acl.enabled)),
        ("AdvertiseAddrLAN", json!(ip)),
        ("AdvertiseAddrWAN", json!(wan)),
        ("Bootstrap", json!(info.bootstrap == BootstrapMode::Alone)),
        ("BootstrapExpect", json!(expected)),
        ("ConnectEnabled", json!(false)),
        ("CuriaVersion", json!(info.version)),
        ("DNSAddrs", json!([])),
        ("DNSPort", json!(-1)),
        ("DataDir", json!(info.data_dir.to_string_lossy())),
        ("Datacenter", json!(info.datacenter)),
        ("DevMode", json!(info.dev_mode)),
        ("EnableDebug", json!(false)),
        ("Executors", json!(info.executors)),
        ("GRPCAddrs", json!([])),
        ("GRPCPort", json!(-1)),
        ("GRPCTLSAddrs", json!([])),
        ("GRPCTLSPort", json!(-1)),
        ("HTTPAddr", json!(info.http_address)),
        ("HTTPAddrs", json!(http_addresses)),
        ("HTTPPort", json!(port(http_port))),
        ("HTTPSAddrs", json!([])),
        ("HTTPSPort", json!(-1)),
        ("Locality", json!(locality::of(&info.node_meta))),
        ("NodeID", json!(info.node_id)),
        ("NodeMeta", json!(locality::without(&info.node_meta))),
        ("NodeName", json!(info.node_name)),
        ("PrimaryDatacenter", json!(info.datacenter)),
        ("RPCAdvertiseAddr", json!(server_address)),
        ("Revision", json!(info.revision)),
        ("SerfAdvertiseAddrLAN", json!(server_address)),
        ("SerfAdvertiseAddrWAN", json!(server_address)),
        ("ServerAddr", json!(info.server_address)),
        ("ServerMode", json!(true)),
        ("ServerPort", json!(port(server_port))),
        ("Shards", json!(info.shards)),
        ("TaggedAddresses", json!({ "lan": ip, "wan": wan })),
        ("Version", json!(CONSUL_VERSION)),
    ];
    fields.into_iter().collect()
}

/// `/v1/agent/self`: what client libraries read at their start, and `consul info`'s groups.
pub(crate) fn this(
    info: &ServerInfo,
    status: &ClusterStatus,
    counts: &Counts,
    last_contact_ms: f64,
    style: Style,
) -> Bytes {
    let me = status
        .members
        .iter()
        .find(|member| member.node_id.to_string() == info.node_id);
    let leads = me.is_some_and(|member| member.leader);
    let voters = status.members.iter().filter(|member| member.voter).count();
    let last_contact = match leads {
        true => "0".to_owned(),
        false => format!("{last_contact_ms:.3}ms"),
    };
    document(
        &json!({
            "Config": {
                "Datacenter": info.datacenter,
                "PrimaryDatacenter": info.datacenter,
                "NodeName": info.node_name,
                "NodeID": info.node_id,
                "Revision": info.revision,
                "Server": true,
                "Version": CONSUL_VERSION,
            },
            "DebugConfig": debug_config(info),
            "Coord": Value::Null,
            "Member": MemberRow::own(info, status),
            "Stats": {
                "agent": {
                    "check_monitors": counts.monitors.to_string(),
                    "check_ttls": counts.ttls.to_string(),
                    "checks": counts.checks.to_string(),
                    "services": counts.services.to_string(),
                },
                "build": {
                    "curia": info.version,
                    "revision": info.revision,
                    "version": CONSUL_VERSION,
                },
                "consul": {
                    "acl": if info.acl.enabled { "enabled" } else { "disabled" },
                    "bootstrap": (voters == 1).to_string(),
                    "known_datacenters": "1",
                    "leader": leads.to_string(),
                    "leader_addr": status.leader,
                    "server": "true",
                },
                "raft": {
                    "applied_index": status.applied.to_string(),
                    "commit_index": status.commit.to_string(),
                    "fsm_pending": status.commit.0.saturating_sub(status.applied.0).to_string(),
                    "last_contact": last_contact,
                    "last_log_index": status.last.0.to_string(),
                    "last_log_term": status.last.1.to_string(),
                    "last_snapshot_index": status.image.0.to_string(),
                    "last_snapshot_term": status.image.1.to_string(),
                    "latest_configuration": configuration_text(status),
                    "latest_configuration_index": "0",
                    "num_peers": voters.saturating_sub(1).to_string(),
                    "protocol_version": RAFT_PROTOCOL,
                    "protocol_version_max": RAFT_PROTOCOL,
                    "protocol_version_min": RAFT_PROTOCOL,
                    "snapshot_version_max": "1",
                    "snapshot_version_min": "0",
                    "state": if leads { "Leader" } else { "Follower" },
                    "term": status.term.to_string(),
                },
                "runtime": {
                    "arch": std::env::consts::ARCH,
                    "cpu_count": affinity::given().len().to_string(),
                    "os": std::env::consts::OS,
                },
            },
            "Meta": locality::without(&info.node_meta),
            "xDS": Value::Null,
        }),
        style,
    )
}

/// `/v1/agent/version`.
pub(crate) fn version(info: &ServerInfo, style: Style) -> Bytes {
    #[derive(Serialize)]
    struct Version<'a> {
        #[serde(rename = "SHA")]
        sha: &'a str,
        #[serde(rename = "HumanVersion")]
        human_version: &'a str,
        #[serde(rename = "FIPS")]
        fips: &'a str,
        #[serde(rename = "Curia")]
        curia: &'a str,
    }
    document(
        &Version {
            sha: &info.revision,
            human_version: CONSUL_VERSION,
            fips: "",
            curia: &info.version,
        },
        style,
    )
}
