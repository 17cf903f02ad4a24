//! The validated configuration of a server.
//!
//! It combines the command line and the configuration files, checked and complete: code that holds an
//! [`AgentConfig`] need not validate anything again. Each field is [declared once](setting), with its key, default and
//! reload rule. The loader is in `curia-cli`, because it needs crates above this one and the flags of `curia watch`.
//!
//! Internal to curia: this API may change in any release.

pub mod acl;
pub mod audit;
pub mod changes;
pub mod dns;
pub mod http_limits;
pub mod http_rules;
pub mod join_program;
pub mod journal;
pub mod keys;
pub mod log_file;
pub mod options;
pub mod security;
pub mod setting;
pub mod standby;
pub mod wan;
pub mod watched;

use std::{
    collections::BTreeMap,
    fmt,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    path::PathBuf,
    time::Duration,
};

use acl::AclOptions;
pub use changes::Changes;
use changes::{APPLIED, FORMATION, PROTECTION, RESTART, Reload};
use curia_definitions::registration::{CheckDefinition, ServiceDefinition};
use curia_state::{HISTORY_BYTES_DEFAULT, records::ConfigEntry};
use http_limits::HttpLimits;
use http_rules::HttpRules;
use keys::Kind::{self, Flag, Number, Text, TextMap, Texts};
pub use options::{AutopilotOptions, Leave, MembershipOptions};
use options::{LogFileOptions, OutputOptions, TelemetryOptions, WatchDefinition};
use setting::{choice, computed, duration, flag, integer, no_key, number, section, settings, text};
use wire::{NodeId, Uuid, limits::SHARDS_MAX};

/// How a server without data comes to be part of a cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum BootstrapMode {
    /// It waits to be added, or was part of one before (neither `-bootstrap` nor `-bootstrap-expect`).
    #[default]
    None,
    /// It forms a cluster of its own (`-bootstrap`, `-bootstrap-expect=1`, `-dev`).
    Alone,
    /// It forms one with others as soon as so many know each other; 2 to `limits::VOTERS_MAX`.
    Expect(u16),
}

/// Where a server keeps its data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DataDir {
    /// In a directory made for this run and removed at its end (`-dev`).
    Temporary,
    /// `-data-dir`; created if it does not exist.
    At(PathBuf),
}

/// How an executor learns that a durable write has completed (`log.completion`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LogCompletion {
    /// It is woken; costs about 50 µs more and no processor time.
    #[default]
    Eventfd,
    /// It polls while a write is in flight: for processors that are truly its own.
    Poll,
}

const LOG: Reload = RESTART.named("log");

settings! {
    /// Options of the log.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct LogOptions {
        /// How an executor learns that a durable write has completed.
        pub completion: LogCompletion
            => choice("log.completion", &[("eventfd", LogCompletion::Eventfd), ("poll", LogCompletion::Poll)])
                .reload(LOG),
        /// Refuse to start without direct I/O and `RWF_DSYNC` instead of falling back with a warning.
        pub require_direct: bool => flag("log.require_direct").reload(LOG),
        /// The size of a segment. `-dev` has a smaller default.
        pub segment_bytes: u64 = 32 << 20
            => number("log.segment_mb", SEGMENT_MB_MIN..=SEGMENT_MB_MAX).map(|mb: u64| mb << 20).reload(LOG),
        /// The scrub, and the rate of snapshot transfers.
        pub maintenance: options::MaintenanceOptions => section(),
    }
}

const COMPACTION: Reload =
    APPLIED.named("raft_snapshot_threshold, raft_snapshot_interval, raft_trailing_logs");

settings! {
    /// Options of consensus and compaction.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct RaftOptions {
        /// 1 to 10: scales heartbeat and election timeout. 1 is Consul's 1, which it recommends for production.
        pub multiplier: u8 = 1 => integer("performance.raft_multiplier").and_then(multiplier).reload(RESTART),
        /// Entries since the last snapshot that call for the next one; from 1. A log that grows fast is also bounded in
        /// bytes (`curia_shard::SnapshotConfig`).
        pub snapshot_threshold: u64 = 16_384
            => number("raft_snapshot_threshold", 0..=i64::MAX).or_default().reload(COMPACTION),
        /// How often that is looked at.
        pub snapshot_interval: Duration = Duration::from_secs(30)
            => duration("raft_snapshot_interval", Duration::from_millis(10)).or_default().reload(COMPACTION),
        /// Entries kept behind a snapshot for followers that are a little behind, in memory and within the entry cache's
        /// bound; 0 for none.
        pub trailing_logs: u64 = 10_240 => number("raft_trailing_logs", 0..=i64::MAX).reload(COMPACTION),
    }
}

/// Where HTTP is served.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HttpAddress {
    /// On an address and port; port 0 lets the kernel choose.
    Tcp(SocketAddr),
    /// On a socket of the file system (`unix://PATH`).
    Unix(PathBuf),
}

impl fmt::Display for HttpAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tcp(address) => address.fmt(f),
            Self::Unix(path) => write!(f, "unix://{}", path.display()),
        }
    }
}

/// `unix_sockets`: to whom a socket of the file system belongs, and who may use it. `None` leaves
/// what the process and its umask make of it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UnixSocketOptions {
    /// `unix_sockets.user`, its number.
    pub user: Option<u32>,
    /// `unix_sockets.group`, its number.
    pub group: Option<u32>,
    /// `unix_sockets.mode`: permission bits.
    pub mode: Option<u32>,
}

settings! {
    /// A checked and complete configuration of `curia agent`.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct AgentConfig {
        /// `-dev`: one server for trying things out; also indents HTTP answers.
        pub dev: bool => no_key().reload(RESTART.named("-dev")),
        /// How a server without data comes to be part of a cluster.
        pub bootstrap: BootstrapMode
            => computed(&[("bootstrap", Flag), ("bootstrap_expect", Number)])
                .reload(FORMATION.named("bootstrap, bootstrap_expect")),
        /// `host:port` of servers to find the cluster by, in the order given, each once. The host may be a name and is not
        /// resolved here.
        pub retry_join: Vec<String> => computed(&[("retry_join", Texts)]).reload(FORMATION),
        /// The entries of `retry_join` that name a program.
        pub join_programs: Vec<join_program::JoinProgram> => no_key().reload(FORMATION.named("retry_join")),
        /// Between two complaints of an entry that cannot be resolved or does not answer. They are tried more often.
        pub retry_interval: Duration = Duration::from_secs(30)
            => duration("retry_interval", Duration::from_millis(1)).reload(RESTART),
        /// Not empty, printable.
        pub node_name: String => computed(&[("node_name", Text)]).reload(RESTART),
        /// Replaces the one that is made at the first start. Never nil.
        pub node_id: Option<NodeId> => text("node_id").or_default().and_then(node_id).map(Some).reload(RESTART),
        /// Lower-case letters, digits, `-` and `_`.
        pub datacenter: String = DATACENTER_DEFAULT.to_owned() => computed(&[("datacenter", Text)]).reload(RESTART),
        /// The datacenter itself where it was not given.
        pub primary_datacenter: String = DATACENTER_DEFAULT.to_owned()
            => computed(&[("primary_datacenter", Text), ("acl_datacenter", Text)]).reload(RESTART),
        /// Where to listen for servers and native clients. Outgoing connections leave from its IP unless that is
        /// unspecified (0.0.0.0). Port 0 with `ports.server = -1`: nowhere, which only a server on its own can bear.
        pub server_bind: SocketAddr = (Ipv4Addr::UNSPECIFIED, SERVER_PORT).into()
            => computed(&[("bind_addr", Text), ("ports.server", Number)])
                .reload(PROTECTION.named("bind_addr, ports.server")),
        /// `None` if it is the server port or there is none. Nobody gossips here, but Consul's configurations join a server
        /// by this port, so the server port answers there, too.
        pub gossip_port: Option<u16> => computed(&[("ports.serf_lan", Number)]).reload(PROTECTION),
        /// Where other servers reach this one; never unspecified.
        pub server_advertise: SocketAddr = (Ipv4Addr::LOCALHOST, SERVER_PORT).into()
            => computed(&[("advertise_addr", Text)]).reload(RESTART),
        /// Whether that address comes from this machine's interfaces, a template or `-bind`. One that is given as such may
        /// be behind NAT.
        pub is_advertise_derived: bool => no_key().never_reload(),
        /// The address that the catalog shows for other networks; `None` where it is the same.
        pub wan_advertise: Option<IpAddr> => computed(&[("advertise_addr_wan", Text)]).reload(RESTART),
        /// Its addresses of one IP version, by their tags, such as `lan_ipv6`.
        pub advertised_by_version: BTreeMap<&'static str, IpAddr>
            => computed(&[
                ("advertise_addr_ipv4", Text),
                ("advertise_addr_ipv6", Text),
                ("advertise_addr_wan_ipv4", Text),
                ("advertise_addr_wan_ipv6", Text),
            ]).reload(RESTART.named(
                "advertise_addr_ipv4, advertise_addr_ipv6, advertise_addr_wan_ipv4, advertise_addr_wan_ipv6",
            )),
        /// Further ones that it shows, by their names.
        pub tagged_addresses: BTreeMap<String, String> => computed(&[("tagged_addresses", TextMap)]).reload(RESTART),
        /// Where to listen for HTTP, each once; empty with `ports.http = -1` unless there is a socket of the file system.
        pub http_addresses: Vec<HttpAddress>
            => computed(&[("client_addr", Text), ("addresses.http", Text), ("ports.http", Number)])
                .reload(PROTECTION.named("client_addr, addresses.http, ports.http")),
        /// The owner and the permissions of such a socket.
        pub unix_sockets: UnixSocketOptions
            => computed(&[
                ("unix_sockets.user", Text),
                ("unix_sockets.group", Text),
                ("unix_sockets.mode", Text),
            ]).reload(PROTECTION.named("unix_sockets")),
        /// Where the agent keeps its data.
        pub data_dir: DataDir = DataDir::Temporary => computed(&[("data_dir", Text)]).reload(RESTART),
        /// `-data-dir` with `-dev`: where the temporary directory is made if the system's is not writable.
        pub dev_data_dir: Option<PathBuf> => no_key().never_reload(),
        /// 1 to [`EXECUTORS_MAX`]; without the key one per processor.
        pub executors: u16 = 1 => computed(&[("executors", Number)]).reload(RESTART),
        /// Whether `-executors` was given: then executors are never pinned, and take connections in turn.
        pub executors_chosen: bool => no_key().never_reload(),
        /// Most calls, or answers, in one message between two executors.
        pub crossing_batch_max: usize = 64
            => number("crossing_batch_max", 1..=CROSSING_BATCH_MAX as i64).reload(RESTART),
        /// Counts only when a cluster is formed. `None`: not given, so 1 for a new cluster, and whatever an existing one has.
        pub shards: Option<u16> => number("shards", 1..=SHARDS_MAX as i64).map(Some).reload(FORMATION),
        /// The prefixes below which several segments decide the shard. They count only when a cluster is formed.
        pub shard_depths: wire::Depths = wire::Depths::NONE => computed(&[("shard_depth", Texts)]).reload(FORMATION),
        /// The memory limit; 0 for none, and `None` to detect it.
        pub memory_bytes: Option<u64>
            => number("limits.memory_mb", 0..=MEMORY_MB_MAX).map(|mb: u64| Some(mb << 20)).reload(RESTART),
        /// Without the key, `CURIA_IO_BACKEND` decides.
        pub io_backend: options::IoBackend => computed(&[("io_backend", Text)]).reload(RESTART),
        /// `log.*`.
        pub log: LogOptions => section(),
        /// The files and directories of the configuration and of TLS, if they are [`watched`].
        pub watched_paths: Vec<PathBuf>
            => computed(&[("auto_reload_config", Flag)]).reload_with(|old: &mut Vec<PathBuf>, new, changes| {
                if old.is_empty() != new.is_empty() {
                    changes.record(APPLIED.named("auto_reload_config"));
                }
                old.clone_from(new);
            }),
        /// `raft_*`, `performance.raft_multiplier`.
        pub raft: RaftOptions => section(),
        /// How long a request waits for a leader.
        pub rpc_hold_timeout: Duration = Duration::from_secs(7)
            => duration("performance.rpc_hold_timeout", Duration::from_millis(1)).reload(RESTART),
        /// Changes that each shard remembers for watches, from [`WATCH_HISTORY_BYTES_MIN`]; 0 switches watches off.
        pub watch_history_bytes: usize = HISTORY_BYTES_DEFAULT
            => integer("limits.watch_history_bytes").and_then(watch_history_bytes).reload(RESTART),
        /// `autopilot`.
        pub autopilot: AutopilotOptions => section(),
        /// The file that gets the process ID.
        pub pid_file: Option<PathBuf>
            => text("pid_file").or_default().map(|path| Some(PathBuf::from(path))).reload(RESTART),
        /// `None` unless it is enabled.
        pub syslog: Option<options::SyslogOptions>
            => computed(&[
                ("enable_syslog", Flag),
                ("syslog_facility", Text),
                ("syslog_socket", Text),
            ])
                .reload(RESTART.named("enable_syslog, syslog_*")),
        /// A line of the log is an object, as Consul's.
        pub log_json: bool => flag("log_json").reload(RESTART),
        /// The file that gets the log too.
        pub log_file: Option<LogFileOptions>
            => computed(&[
                ("log_file", Text),
                ("log_rotate_bytes", Number),
                ("log_rotate_duration", Kind::Duration),
                ("log_rotate_max_files", Number),
            ]).reload(RESTART.named("log_file, log_rotate_*")),
        /// How a server finds the servers of other datacenters.
        pub wan: wan::WanOptions => section(),
        /// How the agent joins and leaves its cluster.
        pub membership: MembershipOptions => section(),
        /// `server = false`: this is a client agent.
        ///
        /// A client agent starts as a server does: `run_agent` opens its ports, and `Executor::run_first` starts
        /// its listeners, agent and `HttpService` on a single executor. It has no server port, and keeps a link to a
        /// server instead of opening shards. Its `Gateway` serves only the agent's own needs. Other requests go over
        /// the link with their token (`Upstream`, `curia_link::exchange`).
        pub is_client: bool => computed(&[("server", Flag)]).reload(RESTART),
        /// The client agent passes requests to Consul until the fleet has moved. A standby reads changes by itself.
        pub standby: Option<standby::StandbyOptions>
            => computed(&[
                ("standby.consul_http_addr", Text),
                ("standby.consul_dns_addr", Text),
                ("standby.consul_data_dir", Text),
                ("standby.token", Text),
            ]).never_reload(),
        /// The least severe level that is logged.
        pub log_level: log::LevelFilter = log::LevelFilter::Info => computed(&[("log_level", Text)]).reload(APPLIED),
        /// Bounds of each executor's HTTP service; `limits.*` among them.
        pub http: HttpLimits => section(),
        /// The DNS interface.
        pub dns: dns::DnsOptions => section(),
        /// Whether `ports.dns` or `addresses.dns` was given: then `curia status` reports a port that cannot be opened.
        pub dns_chosen: bool => no_key().never_reload(),
        /// `http_config`: what HTTP requests are let in, and what each answer carries.
        pub http_rules: HttpRules => section(),
        /// Valid [metadata](curia_state::metadata). Also holds `locality`, under the keys `curia:region` and `curia:zone`.
        pub node_meta: BTreeMap<String, String>
            => computed(&[
                ("node_meta", TextMap),
                ("locality.region", Text),
                ("locality.zone", Text),
                ("advertise_reconnect_timeout", Kind::Duration),
            ]).reload(APPLIED),
        /// To be registered at the start; ids differ.
        pub services: Vec<ServiceDefinition>
            => computed(&[("services", Kind::Services), ("service", Kind::Services)]).reload(APPLIED),
        /// To be registered at the start; ids differ.
        pub checks: Vec<CheckDefinition>
            => computed(&[("checks", Kind::Checks), ("check", Kind::Checks)]).reload(APPLIED),
        /// The settings that apply to all checks.
        pub outputs: OutputOptions => section(),
        /// What is run at changes, for as long as the server lives.
        pub watches: Vec<WatchDefinition> => computed(&[("watches", Kind::Watches)]).reload(APPLIED),
        /// Made by the leader where they are missing.
        pub config_entries: Vec<ConfigEntry>
            => computed(&[("config_entries.bootstrap", Kind::Entries)]).reload(APPLIED.named("config_entries")),
        /// `None` unless it is enabled.
        pub audit: Option<audit::AuditOptions> => computed(audit::KEYS).reload(APPLIED.named("audit")),
        /// TLS and the cluster key.
        pub security: security::SecurityOptions
            => computed(security::KEYS).reload_with(security::SecurityOptions::take_over),
        /// `acl`.
        pub acl: AclOptions => section(),
        /// `telemetry`.
        pub telemetry: TelemetryOptions => section(),
        /// Warnings about accepted values, to be logged once logging has started.
        pub warnings: Vec<String> => no_key().never_reload(),
        /// The names of the settings that the agent does not apply, unless that is harmless. `warnings` has the causes.
        pub ignored_settings: Vec<String> => no_key().reload_with(|old: &mut Vec<String>, new, _| old.clone_from(new)),
    }
}

impl AgentConfig {
    /// The first TCP address of the HTTP API.
    pub fn http_address(&self) -> Option<SocketAddr> {
        self.http_addresses
            .iter()
            .find_map(|address| match address {
                HttpAddress::Tcp(address) => Some(*address),
                HttpAddress::Unix(_) => None,
            })
    }

    /// The URL of the dashboard, if it is enabled and HTTP or HTTPS has a TCP address.
    pub fn ui_url(&self) -> Option<String> {
        let http = self.http_address().map(|address| ("http", address));
        let https = || Some(("https", *self.security.https_addresses.first()?));
        let (scheme, mut address) = http.or_else(https).filter(|_| self.http_rules.ui)?;
        // Browsers refuse to connect to a wildcard address.
        if address.ip().is_unspecified() {
            address.set_ip(Ipv4Addr::LOCALHOST.into());
        }
        Some(format!(
            "{scheme}://{address}/{}/",
            self.http_rules.ui_path()
        ))
    }

    /// Whether there is a port for servers and native clients.
    pub fn listens_for_servers(&self) -> bool {
        self.server_bind.port() != 0 && !self.is_client
    }
}

fn node_id(text: String) -> Result<NodeId, String> {
    Uuid::parse(&text).filter(|id| !id.is_nil()).ok_or_else(|| {
        format!(
            "{text:?} is not a node id: give a UUID of 36 characters, or omit it to have one generated"
        )
    })
}

fn multiplier(given: i64) -> Result<u8, String> {
    match given {
        1..=10 => Ok(given as u8),
        _ => Err(format!(
            "performance.raft_multiplier cannot be {given}. Must be between 1 and 10"
        )),
    }
}

fn watch_history_bytes(given: i64) -> Result<usize, String> {
    match usize::try_from(given) {
        Ok(bytes @ (0 | WATCH_HISTORY_BYTES_MIN..)) => Ok(bytes),
        _ => Err(format!(
            "{given} is too small: it must be at least {WATCH_HISTORY_BYTES_MIN}, or 0 for no watches"
        )),
    }
}

/// The datacenter unless told otherwise.
pub const DATACENTER_DEFAULT: &str = "dc1";
/// Consul's port for servers unless told otherwise.
pub const SERVER_PORT: u16 = 8300;
/// Port at which Consul's agents gossip unless told otherwise, and by which its configurations join them.
pub const GOSSIP_PORT: u16 = 8301;

/// Least `log.segment_mb`: half a segment must hold the longest command.
pub const SEGMENT_MB_MIN: i64 = 2;
/// Most: a log has room for four segments.
pub const SEGMENT_MB_MAX: i64 = 256;

/// Highest memory limit, MiB. A figure in bytes is above it.
const MEMORY_MB_MAX: i64 = 1 << 24;
/// Least memory for the changes of a shard, bytes: any one change fits.
pub const WATCH_HISTORY_BYTES_MIN: usize = 1 << 20;
/// Greatest [`AgentConfig::crossing_batch_max`]: the requests of one turn.
const CROSSING_BATCH_MAX: usize = 2048;
/// Most executors of a server.
pub const EXECUTORS_MAX: u16 = 256;
