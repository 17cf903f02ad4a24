//! The document of `/v1/operator/status`.
//!
//! Kinds and states are strings, so that a command line shows those of a later release too.

use std::cmp::Reverse;

use curia_collections::ColdSort;
use serde::{Deserialize, Serialize};

/// The kinds of the problems that clients notice. They precede the others of their severity.
pub(super) const SYMPTOMS: &[&str] = &[
    "no-server",
    "server-removed",
    "server-outdated",
    "no-quorum",
    "no-leader",
    "stalled-commits",
    "failed-writes",
    "slow-commits",
];
/// All other kinds. A test holds both lists against the alerts and the manual.
pub(super) const CAUSES: &[&str] = &[
    "address-lost",
    "agent-not-registered",
    "agents-attaching",
    "audit-events-dropped",
    "backups-failing",
    "certificate-expired",
    "certificate-expiring",
    "clock-skew",
    "disk-damage",
    "disk-full",
    "disk-low",
    "frequent-elections",
    "heavy-client",
    "hold-missing",
    "ignored-settings",
    "memory-full",
    "memory-low",
    "no-backup",
    "no-failure-tolerance",
    "other-cluster",
    "packet-loss",
    "plain-text",
    "registrations-refused",
    "replication-failing",
    "requests-refused",
    "server-behind",
    "server-refused",
    "server-unhealthy",
    "server-unreachable",
    "server-waiting",
    "slow-disk",
    "slow-network",
    "stalled-sessions",
    "too-many-agents",
];

/// How well a cluster or server is, from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Verdict {
    /// No problem was found.
    Healthy,
    /// The server has reported no figures.
    Unknown,
    /// The cluster works, but is slow or at risk.
    Warning,
    /// Writes or connections fail.
    Critical,
}

impl Verdict {
    /// Its name in the document.
    pub fn name(self) -> &'static str {
        match self {
            Self::Healthy => "healthy",
            Self::Unknown => "unknown",
            Self::Warning => "warning",
            Self::Critical => "critical",
        }
    }
}

/// The status of a cluster.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Status {
    /// The severity of the worst problem.
    pub verdict: Verdict,
    /// Counts the problems. Each remark on a hold, on recommendations or on missing figures follows after a semicolon.
    pub summary: String,
    /// The server that has asked the others.
    pub answered_by: String,
    /// The clock of that server, ms since 1970; `None` if no server has assessed the cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub time_ms: Option<u64>,
    /// The name of the leader of shard 0; empty for none.
    pub leader: String,
    /// The number of voters.
    pub voters: Option<usize>,
    /// Those that have responded.
    pub voters_responding: Option<usize>,
    /// Those that a commit needs.
    pub quorum: Option<usize>,
    /// `None` unless a server holds the feature level.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hold: Option<Hold>,
    /// What operators have chosen to leave unprotected. It does not affect the verdict.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub insecure: Vec<Insecure>,
    /// The worst first.
    pub problems: Vec<Problem>,
    /// They do not affect the verdict.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub recommendations: Vec<Recommendation>,
    /// All members.
    pub servers: Vec<ServerRow>,
}

impl Status {
    /// Parses the document.
    ///
    /// # Errors
    /// If it is not a status.
    pub fn decode(json: &[u8]) -> serde_json::Result<Self> {
        serde_json::from_slice(json)
    }

    /// A status that knows only these problems.
    pub(super) fn of(problems: Vec<Problem>) -> Self {
        let mut status = Self {
            verdict: Verdict::Healthy,
            summary: String::new(),
            answered_by: String::new(),
            time_ms: None,
            leader: String::new(),
            voters: None,
            voters_responding: None,
            quorum: None,
            hold: None,
            insecure: Vec::new(),
            problems: Vec::new(),
            recommendations: Vec::new(),
            servers: Vec::new(),
        };
        status.add(problems);
        status
    }

    /// Adds problems, and updates the verdict and the summary.
    pub(super) fn add(&mut self, problems: Vec<Problem>) {
        self.problems.extend(problems);
        self.problems.cold_sort_by_key(|problem| {
            Reverse((problem.severity, SYMPTOMS.contains(&&*problem.kind)))
        });
        self.verdict = self
            .problems
            .first()
            .map_or(Verdict::Healthy, |it| it.severity);
        let count = match self.problems.len() {
            0 => "no problems".to_owned(),
            count => counted(count as u64, "problem"),
        };
        let remarks = self.summary.find(';').unwrap_or(self.summary.len());
        self.summary.replace_range(..remarks, &count);
    }
}

/// A [hold](crate::hold) of the feature level.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Hold {
    /// The cluster's level.
    pub feature_level: u32,
    /// The names of the servers that hold it.
    pub servers: Vec<String>,
    /// The features that the end of the hold switches on.
    pub waiting: Vec<String>,
}

/// A setting that gives up a safe default.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Insecure {
    /// Its key, or what it exposes.
    pub setting: String,
    /// The names of the agents that have it.
    pub agents: Vec<String>,
}

/// Something that an operator should act on.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Problem {
    /// Names the rule, such as `slow-disk`.
    pub kind: String,
    /// Warning or critical.
    pub severity: Verdict,
    /// The name of a server or of the client agent; empty for the whole cluster.
    pub server: String,
    /// The figure that shows it.
    pub value: Option<f64>,
    /// The unit of that figure.
    pub unit: String,
    /// What is wrong, with the figure.
    pub message: String,
    /// What to do.
    pub remedy: String,
    /// The client that causes it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client: Option<Client>,
}

impl Problem {
    pub(super) fn new(severity: Verdict, kind: &str, message: String, remedy: &str) -> Self {
        debug_assert!(SYMPTOMS.contains(&kind) || CAUSES.contains(&kind), "{kind}");
        Self {
            kind: kind.to_owned(),
            severity,
            server: String::new(),
            value: None,
            unit: String::new(),
            message,
            remedy: remedy.to_owned(),
            client: None,
        }
    }

    pub(super) fn with_figure(self, value: f64, unit: &str) -> Self {
        Self {
            value: Some(value),
            unit: unit.to_owned(),
            ..self
        }
    }
}

/// A change that would raise the capacity of a cluster that works.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Recommendation {
    /// Names the rule, such as `hot-shard`.
    pub kind: String,
    /// The name of a server; empty for the whole cluster.
    pub server: String,
    /// What limits the capacity.
    pub message: String,
    /// What to do.
    pub remedy: String,
}

/// A token at an address.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Client {
    /// Empty without a valid token, and for a reader without `acl:read`.
    #[serde(rename = "AccessorID")]
    pub accessor_id: String,
    /// Behind a link, that of the client agent.
    pub address: String,
    /// The route with most of its requests.
    pub route: String,
}

/// The state and figures of one member.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ServerRow {
    /// Its node name.
    pub name: String,
    /// Its server address.
    pub address: String,
    /// Whether it counts towards the quorum.
    pub voter: bool,
    /// Its version of curia.
    pub version: Option<String>,
    /// In shard 0: `leader`, `follower`, `no-leader`, `refused`, `unreachable` or `unknown`.
    pub state: String,
    /// The shards that it leads; `None` if the cluster has only one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shards_led: Option<Vec<u16>>,
    /// The severity of its worst problem.
    pub verdict: Verdict,
    /// The duration of a durable write to its log.
    pub flush_ms: Option<f64>,
    /// The round trip to the servers that it depends on.
    pub round_trip_ms: Option<f64>,
    /// The highest age of a shard's state.
    pub state_age_ms: Option<u64>,
    /// The memory of its state.
    pub state_bytes: Option<u64>,
    /// What the state may take; 0 for no limit.
    pub state_capacity_bytes: Option<u64>,
    /// The free space of its data directory.
    pub disk_free_bytes: Option<u64>,
    /// The time until the first of its certificates or their CAs expires.
    pub certificate_expiry_seconds: Option<i64>,
}

/// A duration, in a unit that suits it.
pub fn ms_text(ms: f64) -> String {
    match ms {
        ..10.0 => format!("{ms:.1} ms"),
        ..10e3 => format!("{ms:.0} ms"),
        ..600e3 => format!("{:.0} s", ms / 1e3),
        ..7_200e3 => format!("{:.0} min", ms / 60e3),
        ..172_800e3 => format!("{:.0} h", ms / 3_600e3),
        _ => format!("{:.0} days", ms / 86_400e3),
    }
}

/// A size, in MiB or GiB.
pub fn bytes_text(bytes: u64) -> String {
    const UNITS: [&str; 4] = ["KiB", "MiB", "GiB", "TiB"];
    match (bytes.max(1).ilog(1024) as usize).min(UNITS.len()) {
        0 => format!("{bytes} B"),
        power => {
            let number = bytes as f64 / (1u64 << (10 * power)) as f64;
            format!("{number:.1} {}", UNITS[power - 1])
        }
    }
}

/// A number with its noun.
pub(super) fn counted(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}
