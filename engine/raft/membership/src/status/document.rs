//! The document of `/v1/operator/status`.
//!
//! Kinds and states are strings, so that a command line shows those of a later release too.

use serde::{Deserialize, Serialize};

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
    /// Counts the problems.
    pub summary: String,
    /// The server that has asked the others.
    pub answered_by: String,
    /// The name of the leader of shard 0; empty for none.
    pub leader: String,
    /// The number of voters.
    pub voters: Option<usize>,
    /// Those that have responded.
    pub voters_responding: Option<usize>,
    /// Those that a commit needs.
    pub quorum: Option<usize>,
    /// The worst first.
    pub problems: Vec<Problem>,
    /// All members.
    pub servers: Vec<ServerRow>,
}

/// Something that an operator should act on.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Problem {
    /// Names the rule, such as `slow-disk`.
    pub kind: String,
    /// Warning or critical.
    pub severity: Verdict,
    /// Empty for the whole cluster.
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
    /// In shard 0: `leader`, `follower`, `no-leader`, `unreachable` or `unknown`.
    pub state: String,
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
