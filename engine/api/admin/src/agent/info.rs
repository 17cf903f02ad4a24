//! Responses that describe this server: `/v1/agent/self`, `host` and `version`.
//!
//! They have Consul's JSON shapes. They are requested rarely, so they are serialized with serde.

use std::net::{IpAddr, SocketAddr};

use bytes::Bytes;
use curia_config::{BootstrapMode, options::TelemetryOptions};
use curia_fsm::catalog::DIMENSIONS;
use curia_gateway::{ServerInfo, node_meta};
use curia_http::support::{Style, document};
use curia_runtime::{affinity, clock::unix_time, executor::Backend};
use curia_state::locality;
use curia_state::records::catalog::CONSUL_VERSION;
use curia_syntax::durations::print_duration;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use wire::{ClusterStatus, PeerSet};

use super::{members::MemberRow, membership::split};
use crate::raft::RAFT_PROTOCOL;

/// When this build's commit was made, in RFC 3339 and UTC. Consul has the same default.
const BUILD_DATE: &str = match option_env!("CURIA_BUILD_DATE") {
    Some(date) if !date.is_empty() => date,
    _ => "1970-01-01T00:00:01Z",
};

/// Numbers of the agent's services and checks, and of a client agent's servers.
#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Counts {
    services: usize,
    checks: usize,
    ttls: usize,
    monitors: usize,
    #[serde(skip)]
    pub(crate) known_servers: usize,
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

/// `/v1/agent/host`: the host data that needs no privileges.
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
            "CollectionTime": unix_time().as_nanos() as u64,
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

/// The file system of the data directory; `null` on an error.
fn disk(data_dir: &std::path::Path) -> Value {
    let Ok(found) = rustix::io::retry_on_intr(|| rustix::fs::statvfs(data_dir)) else {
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

/// `DebugConfig.Telemetry`, from which collectors such as Netdata learn the format and the names of the metrics.
fn telemetry(options: &TelemetryOptions) -> Value {
    let retention = print_duration(options.prometheus_retention_time.as_nanos() as i64);
    json!({
        "DisableHostname": options.disable_hostname,
        "MetricsPrefix": options.metrics_prefix,
        "PrometheusOpts": { "Expiration": retention },
    })
}

/// `DebugConfig.ClientAddrs`: the IP addresses at which clients are served.
fn client_addresses(info: &ServerInfo) -> Vec<IpAddr> {
    let http: Option<SocketAddr> = info.http_address.parse().ok();
    let others = info.https_addresses.iter().chain(&info.dns_addresses);
    let mut addresses = Vec::new();
    for address in http.iter().chain(others) {
        if !addresses.contains(&address.ip()) {
            addresses.push(address.ip());
        }
    }
    addresses
}

/// `DebugConfig`: the fields of Consul's that clients read, and curia's own. Unserved ports are -1. There is no gossip,
/// so the Serf ports name the server port.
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
    let dns_addresses: Vec<String> = (info.dns_addresses.iter())
        .flat_map(|address| [format!("tcp://{address}"), format!("udp://{address}")])
        .collect();
    let dns_port = (info.dns_addresses.first()).map_or(-1, |address| i32::from(address.port()));
    let mut domains = info.dns_domains.iter().map(|name| format!("{name}."));
    let (domain, alt_domain) = (domains.next(), domains.next());
    let https = &info.https_addresses;
    let expected = match info.bootstrap {
        BootstrapMode::Expect(servers) => servers,
        BootstrapMode::None | BootstrapMode::Alone => 0,
    };
    // As Go prints a time.
    let build_date = BUILD_DATE.replace('T', " ").replace('Z', " +0000 UTC");
    let fields = [
        ("ACLsEnabled", json!(info.has_acls())),
        ("AdvertiseAddrLAN", json!(ip)),
        ("AdvertiseAddrWAN", json!(wan)),
        ("BindAddr", json!(info.bind_ip)),
        ("Bootstrap", json!(info.bootstrap == BootstrapMode::Alone)),
        ("BootstrapExpect", json!(expected)),
        ("BuildDate", json!(build_date)),
        ("ClientAddrs", json!(client_addresses(info))),
        ("ConnectEnabled", json!(false)),
        ("CuriaVersion", json!(info.version)),
        ("DNSAddrs", json!(dns_addresses)),
        ("DNSAltDomain", json!(alt_domain.unwrap_or_default())),
        ("DNSDomain", json!(domain.unwrap_or_default())),
        ("DNSPort", json!(dns_port)),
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
        (
            "HTTPSAddrs",
            https.iter().map(|it| format!("tcp://{it}")).collect(),
        ),
        (
            "HTTPSPort",
            json!(https.first().map_or(-1, |it| it.port().into())),
        ),
        ("Locality", json!(locality::of(&info.node_meta))),
        ("NodeID", json!(info.node_id)),
        ("NodeMeta", json!(locality::without(&info.node_meta))),
        ("NodeName", json!(info.node_name)),
        ("PrimaryDatacenter", json!(info.primary_datacenter)),
        ("RPCAdvertiseAddr", json!(server_address)),
        ("Revision", json!(info.revision)),
        ("SerfAdvertiseAddrLAN", json!(server_address)),
        ("SerfAdvertiseAddrWAN", json!(server_address)),
        ("ServerAddr", json!(info.server_address)),
        ("ServerMode", json!(!info.is_client)),
        ("ServerPort", json!(port(server_port))),
        ("Shards", json!(info.shards)),
        ("TaggedAddresses", json!({ "lan": ip, "wan": wan })),
        ("Telemetry", telemetry(&info.telemetry)),
        ("Version", json!(CONSUL_VERSION)),
    ];
    fields.into_iter().collect()
}

/// `/v1/agent/self`: what client libraries read at their start, and `consul info`'s groups.
pub(crate) fn this(
    info: &ServerInfo,
    status: &ClusterStatus,
    peer_set: &PeerSet,
    counts: &Counts,
    datacenters: usize,
    last_contact_ms: f64,
    style: Style,
) -> Bytes {
    let me = status
        .members
        .iter()
        .rfind(|member| member.node_id.to_string() == info.node_id);
    let leads = me.is_some_and(|member| member.leader);
    let voters = status.members.iter().filter(|member| member.voter).count();
    // As in Consul: the other voters, and 0 on a server that does not vote.
    let num_peers = me.filter(|me| me.voter).map_or(0, |_| voters - 1);
    let last_contact = match leads {
        true => "0".to_owned(),
        false => format!("{last_contact_ms:.3}ms"),
    };
    let mut this = json!({
        "Config": {
            "Datacenter": info.datacenter,
            "PrimaryDatacenter": info.primary_datacenter,
            "NodeName": info.node_name,
            "NodeID": info.node_id,
            "Revision": info.revision,
            "Server": !info.is_client,
            "Version": CONSUL_VERSION,
            "BuildDate": BUILD_DATE,
        },
        "DebugConfig": debug_config(info),
        // The origin, where a new agent of Consul starts.
        "Coord": {"Vec": ([0; DIMENSIONS]), "Error": 1.5, "Adjustment": 0, "Height": 1e-5},
        "Member": MemberRow::own(info, status, peer_set),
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
                "acl": if info.has_acls() { "enabled" } else { "disabled" },
                "bootstrap": (info.bootstrap == BootstrapMode::Alone).to_string(),
                "known_datacenters": datacenters.to_string(),
                "leader": leads.to_string(),
                "leader_addr": status.leader,
                "server": (!info.is_client).to_string(),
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
                "latest_configuration_index": peer_set.index.to_string(),
                "num_peers": num_peers.to_string(),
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
                "io_backend": Backend::current().to_string(),
                "os": std::env::consts::OS,
            },
        },
        "Meta": locality::without(&node_meta::of_agent(&info.node_meta)),
        "xDS": Value::Null,
    });
    if info.is_client
        && let Some(stats) = this["Stats"].as_object_mut()
    {
        stats.remove("raft");
        stats["consul"]["known_servers"] = counts.known_servers.to_string().into();
    }
    document(&this, style)
}

/// `/v1/agent/version`.
pub(crate) fn version(info: &ServerInfo, style: Style) -> Bytes {
    #[derive(Serialize)]
    struct Version<'a> {
        #[serde(rename = "SHA")]
        sha: &'a str,
        #[serde(rename = "BuildDate")]
        build_date: &'a str,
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
            build_date: BUILD_DATE,
            human_version: CONSUL_VERSION,
            fips: "",
            curia: &info.version,
        },
        style,
    )
}
