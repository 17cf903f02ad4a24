//! The released shapes of an agent's configuration, and their conversion from and to the server's own.
//!
//! A released struct gains no field, so these never change, and the server does not use them. A setting that they lack
//! has its default after a conversion. Where the server's type still has the released shape, both use it; before it
//! changes, it is copied here. `engine/tests/without_cluster/released_config.rs` pins every shape.
//!
//! Fields are named after the keys of the configuration, which `docs/reference/configuration.md` describes.
#![allow(missing_docs)]

mod conversions;
pub mod definitions;

use std::{
    collections::BTreeMap,
    ffi::OsString,
    fmt::Display,
    net::{IpAddr, SocketAddr},
    path::PathBuf,
    process::ExitCode,
    time::Duration,
};

use curia_cli::{error::CliError, logging::logger};
use curia_config::{
    self as own, AutopilotOptions, BootstrapMode, Changes, DataDir, HttpAddress, LogCompletion,
    UnixSocketOptions,
    acl::{AclTokens, DefaultPolicy, DownPolicy},
    dns::DnsOptions,
    http_limits::HttpLimits,
    http_rules::Network,
    join_program::JoinProgram,
    log_file::{LogFile, Mode},
    options::{
        IoBackend, LogFileOptions, ScriptChecks, SyslogOptions, TelemetryOptions, WatchDefinition,
    },
    security::Settings,
    standby::StandbyOptions,
    wan::WanOptions,
};
use curia_server::Signals;
use curia_state::records::ConfigEntry;
use http::{HeaderName, HeaderValue};
use wire::NodeId;

pub use self::conversions::{parse_check, parse_service, service_json};
use self::{
    conversions::{own_check, own_service, released_check, released_service, validated},
    definitions::{CheckDefinition, ServiceDefinition},
};

/// A checked and complete configuration of `curia agent`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AgentConfig {
    pub dev: bool,
    pub bootstrap: BootstrapMode,
    pub retry_join: Vec<String>,
    pub join_programs: Vec<JoinProgram>,
    pub retry_interval: Duration,
    pub node_name: String,
    pub node_id: Option<NodeId>,
    pub node_meta: BTreeMap<String, String>,
    pub datacenter: String,
    pub primary_datacenter: String,
    pub server_bind: SocketAddr,
    pub gossip_port: Option<u16>,
    pub server_advertise: SocketAddr,
    pub wan_advertise: Option<IpAddr>,
    pub tagged_addresses: BTreeMap<String, String>,
    pub http_addresses: Vec<HttpAddress>,
    pub unix_sockets: UnixSocketOptions,
    pub data_dir: DataDir,
    pub executors: u16,
    pub executors_chosen: bool,
    pub crossing_batch_max: usize,
    pub shards: Option<u16>,
    pub log: LogOptions,
    pub raft: RaftOptions,
    pub rpc_hold_timeout: Duration,
    pub watch_history_bytes: usize,
    pub http: HttpLimits,
    pub http_rules: HttpRules,
    pub services: Vec<ServiceDefinition>,
    pub checks: Vec<CheckDefinition>,
    pub outputs: OutputOptions,
    pub watches: Vec<WatchDefinition>,
    pub config_entries: Vec<ConfigEntry>,
    pub acl: AclOptions,
    pub autopilot: AutopilotOptions,
    pub telemetry: TelemetryOptions,
    pub pid_file: Option<PathBuf>,
    pub log_level: log::LevelFilter,
    pub log_json: bool,
    pub syslog: Option<SyslogOptions>,
    pub watched_paths: Vec<PathBuf>,
    pub log_file: Option<LogFileOptions>,
    pub warnings: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogOptions {
    pub completion: LogCompletion,
    pub require_direct: bool,
    pub segment_bytes: u64,
    pub maintenance: MaintenanceOptions,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MaintenanceOptions {
    pub scrub_interval: Duration,
    pub scrub_bytes_per_second: u64,
    pub transfer_bytes_per_second: u64,
    pub memory_bytes: Option<u64>,
    pub io_backend: IoBackend,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RaftOptions {
    pub multiplier: u8,
    pub snapshot_threshold: u64,
    pub snapshot_interval: Duration,
    pub trailing_logs: u64,
    pub membership: MembershipOptions,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MembershipOptions {
    pub is_client: bool,
    pub read_replica: bool,
    pub leave_on_terminate: bool,
    pub leave_on_interrupt: bool,
    pub rejoin_after_leave: bool,
    pub reconnect_timeout: Duration,
    pub client_failure_timeout: Option<Duration>,
    pub wan: WanOptions,
    pub standby: Option<StandbyOptions>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HttpRules {
    pub response_headers: Vec<(HeaderName, HeaderValue)>,
    pub block_endpoints: Vec<String>,
    pub allow_write_http_from: Vec<Network>,
    pub ui: bool,
    pub dns: DnsOptions,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OutputOptions {
    /// `check_update_interval`.
    pub told_after: Duration,
    pub bytes_max: Option<usize>,
    pub discard: bool,
    pub scripts: ScriptChecks,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AclOptions {
    pub enabled: bool,
    pub default_policy: DefaultPolicy,
    pub down_policy: DownPolicy,
    pub token_ttl: Duration,
    pub enable_key_list_policy: bool,
    pub enable_token_persistence: bool,
    pub tokens: AclTokens,
    pub security: SecurityOptions,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SecurityOptions {
    pub https_addresses: Vec<SocketAddr>,
    pub settings: Settings,
    pub declines_key: bool,
    pub audit: Option<AuditOptions>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuditOptions {
    pub writes_only: bool,
    pub file: LogFileOptions,
    pub is_in_data_dir: bool,
    /// The permission bits of a new file.
    pub mode: u32,
}

/// Builds `$to` from the fields `$same` of `$from`, and from the other fields as given.
macro_rules! convert {
    ($from:expr => $($to:ident)::+ { $($same:ident),* $(; $($field:ident: $value:expr),*)? }) => {
        $($to)::+ { $($same: $from.$same,)* $($($field: $value,)*)? }
    };
}

/// The same for `AgentConfig`, with the fields that both shapes have.
macro_rules! convert_agent {
    ($from:expr => $($to:ident)::+ { $($field:ident: $value:expr),* }) => {
        convert!($from => $($to)::+ {
            dev, bootstrap, retry_join, join_programs, retry_interval, node_name, node_id, node_meta,
            datacenter, primary_datacenter, server_bind, gossip_port, server_advertise, wan_advertise,
            tagged_addresses, http_addresses, unix_sockets, data_dir, executors, executors_chosen,
            crossing_batch_max, shards, rpc_hold_timeout, watch_history_bytes, http, watches,
            config_entries, autopilot, telemetry, pid_file, log_level, log_json, syslog, watched_paths,
            log_file, warnings;
            $($field: $value),*
        })
    };
}

impl From<own::AgentConfig> for AgentConfig {
    fn from(mut own: own::AgentConfig) -> Self {
        for (tag, address) in &own.advertised_by_version {
            own.tagged_addresses
                .insert((*tag).to_owned(), address.to_string());
        }
        let security = convert!(own.security => SecurityOptions {
            https_addresses, settings, declines_key;
            audit: own.audit.map(AuditOptions::from)
        });
        convert_agent!(own => Self {
            log: convert!(own.log => LogOptions {
                completion, require_direct, segment_bytes;
                maintenance: maintenance(own.log.maintenance, own.memory_bytes, own.io_backend)
            }),
            raft: convert!(own.raft => RaftOptions {
                multiplier, snapshot_threshold, snapshot_interval, trailing_logs;
                membership: membership(own.membership, own.is_client, own.wan, own.standby)
            }),
            http_rules: convert!(own.http_rules => HttpRules {
                response_headers, block_endpoints, allow_write_http_from, ui;
                dns: own.dns
            }),
            services: own.services.into_iter().map(released_service).collect(),
            checks: own.checks.into_iter().map(released_check).collect(),
            outputs: own.outputs.into(),
            acl: acl(own.acl, security)
        })
    }
}

impl From<AgentConfig> for own::AgentConfig {
    fn from(released: AgentConfig) -> Self {
        let (membership, maintenance) = (released.raft.membership, released.log.maintenance);
        let security = released.acl.security;
        let dns_chosen =
            (released.http_rules.dns.addresses.iter()).any(|it| it.port() != own::dns::DNS_PORT);
        // The released shape does not say where the address is from. One behind NAT is never tested.
        let bind = released.server_bind.ip();
        let is_advertise_derived = bind.is_unspecified() || bind == released.server_advertise.ip();
        convert_agent!(released => Self {
            is_client: membership.is_client,
            is_advertise_derived: is_advertise_derived,
            advertised_by_version: BTreeMap::new(),
            dev_data_dir: None,
            ignored_settings: Vec::new(),
            dns_chosen: dns_chosen,
            standby: membership.standby,
            wan: membership.wan,
            membership: convert!(membership => own::MembershipOptions {
                read_replica, leave_on_terminate, leave_on_interrupt, reconnect_timeout, client_failure_timeout;
                rejoin_after_leave: membership.rejoin_after_leave.then_some(true)
            }),
            io_backend: maintenance.io_backend,
            memory_bytes: maintenance.memory_bytes,
            log: convert!(released.log => own::LogOptions {
                completion, require_direct, segment_bytes;
                maintenance: convert!(maintenance => own::options::MaintenanceOptions {
                    scrub_interval, scrub_bytes_per_second, transfer_bytes_per_second
                })
            }),
            raft: convert!(released.raft => own::RaftOptions {
                multiplier, snapshot_threshold, snapshot_interval, trailing_logs
            }),
            dns: released.http_rules.dns,
            http_rules: convert!(released.http_rules => own::http_rules::HttpRules {
                response_headers, block_endpoints, allow_write_http_from, ui;
                discovery_max_stale: None, ui_path: None, header_bytes_max: None, ignores_cached: false,
                refuses_coordinates: false
            }),
            services: released.services.into_iter().map(own_service).collect(),
            checks: released.checks.into_iter().map(own_check).collect(),
            outputs: convert!(released.outputs => own::options::OutputOptions {
                bytes_max, discard, scripts;
                update_interval: released.outputs.told_after
            }),
            acl: convert!(released.acl => own::acl::AclOptions {
                enabled, default_policy, down_policy, token_ttl, enable_key_list_policy, enable_token_persistence,
                tokens
            }),
            security: convert!(security => own::security::SecurityOptions {
                https_addresses, settings, declines_key
            }),
            audit: security.audit.map(|audit| convert!(audit => own::audit::AuditOptions {
                writes_only, file, is_in_data_dir;
                mode: Mode::Default(audit.mode), omit_renewals: false
            }))
        })
    }
}

fn maintenance(
    own: own::options::MaintenanceOptions,
    memory_bytes: Option<u64>,
    io_backend: IoBackend,
) -> MaintenanceOptions {
    convert!(own => MaintenanceOptions {
        scrub_interval, scrub_bytes_per_second, transfer_bytes_per_second;
        memory_bytes: memory_bytes, io_backend: io_backend
    })
}

fn membership(
    own: own::MembershipOptions,
    is_client: bool,
    wan: WanOptions,
    standby: Option<StandbyOptions>,
) -> MembershipOptions {
    convert!(own => MembershipOptions {
        read_replica, leave_on_terminate, leave_on_interrupt, reconnect_timeout, client_failure_timeout;
        rejoin_after_leave: own.rejoin_after_leave == Some(true),
        is_client: is_client, wan: wan, standby: standby
    })
}

fn acl(own: own::acl::AclOptions, security: SecurityOptions) -> AclOptions {
    convert!(own => AclOptions {
        enabled, default_policy, down_policy, token_ttl, enable_key_list_policy, enable_token_persistence, tokens;
        security: security
    })
}

impl From<own::options::OutputOptions> for OutputOptions {
    fn from(own: own::options::OutputOptions) -> Self {
        convert!(own => Self { bytes_max, discard, scripts; told_after: own.update_interval })
    }
}

impl From<own::audit::AuditOptions> for AuditOptions {
    fn from(own: own::audit::AuditOptions) -> Self {
        let (Mode::Default(mode) | Mode::Exact(mode)) = own.mode;
        convert!(own => Self { writes_only, file, is_in_data_dir; mode: mode })
    }
}

impl Default for MaintenanceOptions {
    fn default() -> Self {
        maintenance(Default::default(), None, IoBackend::default())
    }
}

impl Default for MembershipOptions {
    fn default() -> Self {
        membership(Default::default(), false, WanOptions::default(), None)
    }
}

impl Default for AclOptions {
    fn default() -> Self {
        acl(Default::default(), SecurityOptions::default())
    }
}

impl Default for OutputOptions {
    fn default() -> Self {
        own::options::OutputOptions::default().into()
    }
}

impl Default for AuditOptions {
    fn default() -> Self {
        own::audit::AuditOptions::default().into()
    }
}

impl AgentConfig {
    fn to_own(&self) -> own::AgentConfig {
        self.clone().into()
    }

    /// The first TCP address of the HTTP API.
    pub fn http_address(&self) -> Option<SocketAddr> {
        self.to_own().http_address()
    }

    /// Whether this is a client agent, and not a server.
    pub fn is_client(&self) -> bool {
        self.raft.membership.is_client
    }

    /// The URL of the dashboard, if it is enabled and HTTP or HTTPS has a TCP address.
    pub fn ui_url(&self) -> Option<String> {
        self.to_own().ui_url()
    }

    /// Whether there is a port for servers and native clients.
    pub fn listens_for_servers(&self) -> bool {
        self.to_own().listens_for_servers()
    }

    /// The settings for TLS and the cluster key.
    pub fn security(&self) -> &SecurityOptions {
        &self.acl.security
    }

    /// The settings of the DNS interface.
    pub fn dns(&self) -> &DnsOptions {
        &self.http_rules.dns
    }

    /// The same, to change them.
    pub fn dns_mut(&mut self) -> &mut DnsOptions {
        &mut self.http_rules.dns
    }

    /// Takes over from `new` what can change while the server runs, and says what differed.
    pub fn reload(&mut self, new: Self) -> Changes {
        let mut own = self.to_own();
        let changes = own.reload(new.clone().into());
        // The conversion drops settings without effect, such as the TLS options of a check without TLS.
        *self = Self {
            services: new.services,
            checks: new.checks,
            ..own.into()
        };
        changes
    }
}

/// Reads the command line's files again. The error is for the operator.
pub type Source = Box<dyn Fn() -> Result<AgentConfig, String> + Send + Sync>;

/// Runs one command line, the program's name first. `start_agent` serves until it is told to stop; it is given what
/// reads the configuration again.
pub fn run<E: Display>(
    args: impl IntoIterator<Item = OsString>,
    start_agent: impl FnOnce(AgentConfig, Source) -> Result<(), E>,
) -> ExitCode {
    curia_cli::run(args, |config, source| {
        start_agent(config.into(), Box::new(move || source().map(Into::into)))
    })
}

/// Reads the command line of `curia agent`, without starting anything. For tests and tools.
pub fn parse_agent(args: impl IntoIterator<Item = OsString>) -> Result<AgentConfig, CliError> {
    curia_cli::parse_agent(args).map(Into::into)
}

/// Runs an agent until it is signalled. The error is one sentence for the operator.
pub fn run_agent(config: AgentConfig, signals: Signals, source: Source) -> Result<(), String> {
    let source = Box::new(move || source().map(Into::into).map(validated));
    curia_server::run_agent(validated(config.into()), signals, source)
        .map_err(|error| error.to_string())
}

/// Opens the log file, if there is to be one.
///
/// # Errors
/// When it cannot be written.
pub fn open_file(config: &AgentConfig) -> Result<Option<LogFile>, String> {
    logger::open_file(&config.to_own())
}

/// Starts logging as `config` says, also to `file`. Later calls only change the level.
///
/// # Errors
/// When the threads that write cannot be started.
pub fn start(config: &AgentConfig, file: Option<LogFile>) -> Result<(), String> {
    logger::start(&config.to_own(), file)
}
