//! The settings for membership, autopilot, telemetry, check output, the log file and watches.

use std::{path::PathBuf, time::Duration};

use curia_state::records::AutopilotConfig;

use crate::{
    LOG,
    acl::Secret,
    changes::{APPLIED, RESTART, Reload},
    keys::Kind::{self, Flag, Number, Text, Texts},
    setting::{computed, duration, flag, number, settings, text},
};

const AUTOPILOT: Reload = RESTART.named("autopilot");

settings! {
    /// `autopilot`: what a new cluster begins with; later the operator's API decides.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct AutopilotOptions {
        /// Whether dead servers are removed.
        pub cleanup_dead_servers: bool = true => flag("autopilot.cleanup_dead_servers").reload(AUTOPILOT),
        /// Without the leader for longer, a server is not healthy.
        pub last_contact_threshold: Duration = Duration::from_millis(200)
            => duration("autopilot.last_contact_threshold", Duration::ZERO).reload(AUTOPILOT),
        /// Further behind, a server is not healthy.
        pub max_trailing_logs: u64 = 250
            => number("autopilot.max_trailing_logs", 0..=u32::MAX.into()).reload(AUTOPILOT),
        /// Servers below which none is removed; 0 for no such bound.
        pub min_quorum: u32 => number("autopilot.min_quorum", 0..=u32::MAX.into()).reload(AUTOPILOT),
        /// Healthy for so long before a new server votes.
        pub server_stabilization_time: Duration = Duration::from_secs(10)
            => duration("autopilot.server_stabilization_time", Duration::ZERO).reload(AUTOPILOT),
        /// The key of `node_meta` that names a server's zone; empty for no zones.
        pub redundancy_zone_tag: String => text("autopilot.redundancy_zone_tag").reload(AUTOPILOT),
        /// Versions play no part in promotion.
        pub disable_upgrade_migration: bool => flag("autopilot.disable_upgrade_migration").reload(AUTOPILOT),
        /// The key of `node_meta` that names a server's version; empty for curia's own.
        pub upgrade_version_tag: String => text("autopilot.upgrade_version_tag").reload(AUTOPILOT),
    }
}

impl AutopilotOptions {
    /// The configuration that holds until an operator stores one.
    pub fn config(&self) -> AutopilotConfig {
        let nanos = |duration: Duration| u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX);
        AutopilotConfig {
            cleanup_dead_servers: self.cleanup_dead_servers,
            last_contact_threshold: nanos(self.last_contact_threshold),
            max_trailing_logs: self.max_trailing_logs,
            min_quorum: self.min_quorum.into(),
            server_stabilization_time: nanos(self.server_stabilization_time),
            redundancy_zone_tag: self.redundancy_zone_tag.clone(),
            disable_upgrade_migration: self.disable_upgrade_migration,
            upgrade_version_tag: self.upgrade_version_tag.clone(),
            ..AutopilotConfig::default()
        }
    }
}

/// Whether a signal makes an agent leave its cluster before it stops.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Leave {
    /// The default of a server.
    Never,
    /// The default of a client agent: only if its node has no session, which leaving would end.
    WithoutSessions,
    /// Whatever that ends.
    Always,
}

/// Shortest `reconnect_timeout`: the silence after which a server counts as failed.
const RECONNECT_TIMEOUT_MIN: Duration = Duration::from_secs(10);

const MEMBERSHIP: Reload = RESTART.named(
    "read_replica, leave_on_terminate, skip_leave_on_interrupt, rejoin_after_leave, reconnect_timeout, client_failure_timeout",
);

settings! {
    /// How an agent joins and leaves its cluster.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct MembershipOptions {
        /// It never becomes a voter.
        pub read_replica: bool => flag("read_replica").reload(MEMBERSHIP),
        /// Whether SIGTERM removes it from the peer set before it stops.
        pub leave_on_terminate: Leave = Leave::Never => computed(&[("leave_on_terminate", Flag)]).reload(MEMBERSHIP),
        /// Whether SIGINT does the same.
        pub leave_on_interrupt: Leave = Leave::Never
            => computed(&[("skip_leave_on_interrupt", Flag)]).reload(MEMBERSHIP),
        /// When started after `curia leave`, it joins again as a new member. If it is not set, that takes `retry_join` or
        /// `curia join`.
        pub rejoin_after_leave: Option<bool> => flag("rejoin_after_leave").map(Some).reload(MEMBERSHIP),
        /// As the leader, it removes a server that has been silent for this long.
        pub reconnect_timeout: Duration = Duration::from_secs(72 * 3600)
            => duration("reconnect_timeout", RECONNECT_TIMEOUT_MIN).or_default().reload(MEMBERSHIP),
        /// As the leader, it marks a client agent as failed after this silence; `None` for the default.
        pub client_failure_timeout: Option<Duration>
            => computed(&[("client_failure_timeout", Kind::Duration)]).reload(MEMBERSHIP),
    }
}

/// `io_backend`: how executors wait for sockets and write the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum IoBackend {
    /// io_uring where the host allows it, and otherwise epoll.
    #[default]
    Auto,
    /// io_uring, or the agent does not start.
    IoUring,
    /// epoll, without trying io_uring.
    Epoll,
}

/// Highest rate that can be configured, MiB/s.
const MB_PER_SECOND_MAX: i64 = 1 << 20;

settings! {
    /// The pace of background work on the log and the Raft snapshots.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct MaintenanceOptions {
        /// The pause before each pass of the scrub; 0 for no scrub.
        pub scrub_interval: Duration = Duration::from_secs(5 * 60)
            => duration("log.scrub_interval", Duration::ZERO).reload(LOG),
        /// The rate at which each executor's scrub reads.
        pub scrub_bytes_per_second: u64 = 4 << 20
            => number("log.scrub_mb_per_second", 1..=MB_PER_SECOND_MAX).map(|mb: u64| mb << 20).reload(LOG),
        /// The rate at which the server sends snapshots; 0 for no limit.
        pub transfer_bytes_per_second: u64 = 256 << 20
            => number("log.transfer_mb_per_second", 0..=MB_PER_SECOND_MAX).map(|mb: u64| mb << 20).reload(LOG),
    }
}

/// Which script checks an agent runs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ScriptChecks {
    /// None.
    #[default]
    Disabled,
    /// Those of configuration files (`enable_local_script_checks`).
    Local,
    /// Also those registered over the HTTP API (`enable_script_checks`).
    All,
}

const OUTPUT: Reload =
    APPLIED.named("check_update_interval, check_output_max_size, discard_check_output");

settings! {
    /// The settings that apply to all checks of this agent.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct OutputOptions {
        /// Which script checks may run.
        pub scripts: ScriptChecks
            => computed(&[("enable_script_checks", Flag), ("enable_local_script_checks", Flag)])
                .reload(APPLIED.named("enable_script_checks, enable_local_script_checks")),
        /// An output that changed alone reaches the catalog after this time; 0 for at once.
        pub update_interval: Duration = Duration::from_secs(5 * 60)
            => duration("check_update_interval", Duration::ZERO).reload(OUTPUT),
        /// What is kept of each output, bytes, from 1; `None` where it was not given.
        pub bytes_max: Option<usize> => computed(&[("check_output_max_size", Number)]).reload(OUTPUT),
        /// Nothing is kept.
        pub discard: bool => flag("discard_check_output").reload(OUTPUT),
    }
}

/// `log_file` and `log_rotate_*`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogFileOptions {
    /// Where the log is written, beside standard output.
    pub path: PathBuf,
    /// `log_rotate_bytes`: a file of so many is followed by another.
    pub bytes_max: Option<u64>,
    /// `log_rotate_duration`: one that was begun so long ago, too.
    pub age_max: Duration,
    /// `log_rotate_max_files`: how many older ones are kept; `None` for all.
    pub older_max: Option<usize>,
}

const TELEMETRY: Reload = RESTART.named("telemetry");
const FILTERS: Reload = APPLIED.named("telemetry.filter_default, telemetry.prefix_filter");

settings! {
    /// `telemetry`.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct TelemetryOptions {
        /// 0: `/v1/agent/metrics?format=prometheus` answers 415.
        pub prometheus_retention_time: Duration
            => duration("telemetry.prometheus_retention_time", Duration::ZERO).reload(TELEMETRY),
        /// Gauges do not carry the node's name.
        pub disable_hostname: bool => flag("telemetry.disable_hostname").reload(TELEMETRY),
        /// Not empty.
        pub metrics_prefix: String = "consul".into() => text("telemetry.metrics_prefix").or_default().reload(TELEMETRY),
        /// Whether metrics that no filter speaks of are shown.
        pub filter_default: bool = true => flag("telemetry.filter_default").reload(FILTERS),
        /// Prefixes and whether metrics with them are shown; the longest one decides.
        pub prefix_filter: Vec<(String, bool)> => computed(&[("telemetry.prefix_filter", Texts)]).reload(FILTERS),
        /// The daemons that get the metrics.
        pub sinks: Vec<StatsdSink>
            => computed(&[
                ("telemetry.statsd_address", Text),
                ("telemetry.dogstatsd_addr", Text),
                ("telemetry.dogstatsd_tags", Texts),
            ]).reload(TELEMETRY),
    }
}

/// A daemon that gets the metrics.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StatsdSink {
    /// `HOST:PORT` or `unix://PATH`.
    pub address: String,
    /// For DogStatsD: `dogstatsd_tags`.
    pub tags: Option<Vec<String>>,
}

/// Where log lines are sent with `enable_syslog`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SyslogOptions {
    /// `syslog_facility`, by its number.
    pub facility: u8,
    /// `syslog_socket`.
    pub socket: PathBuf,
}

/// A watch of a configuration (`watches`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WatchDefinition {
    /// What the log calls it: `key app/colour`.
    pub name: String,
    /// The watch as it was written, checked, in JSON. There may be tokens in it.
    pub text: Secret,
}
