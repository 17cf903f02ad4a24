//! What one agent reports for the status. It travels as JSON, whose unknown fields are ignored.

use std::{collections::BTreeMap, net::IpAddr};

use bytes::Bytes;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::{Client, MemoryUse, Wait};
use crate::clients::{Fleet, Standing};

/// A member, as the server that is asked finds it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Observation {
    /// Its raft id.
    pub id: u64,
    /// Its node name.
    pub name: String,
    /// Its server address.
    pub address: String,
    /// Whether it counts towards the quorum.
    pub is_voter: bool,
    /// What it has answered.
    pub response: Response<Box<Figures>>,
}

impl Observation {
    /// The JSON of a [`Survey`](crate::survey::Survey) with these observations.
    pub fn encode_survey(members: &[Self]) -> Vec<u8> {
        let pairs = Vec::from_iter(members.iter().map(|member| (&member.name, member)));
        serde_json::to_vec(&pairs).expect("plain data")
    }

    pub(super) fn figures(&self) -> Option<&Figures> {
        match &self.response {
            Response::Report(figures) => Some(figures),
            Response::Unsupported | Response::Silent => None,
        }
    }

    pub(super) fn responds(&self) -> bool {
        !matches!(self.response, Response::Silent)
    }
}

/// A client agent, as it finds itself.
#[derive(Clone, Debug, Default)]
pub struct ClientAgent {
    /// Its node name.
    pub name: String,
    /// What its server has decided on its node.
    pub standing: Standing,
    /// The mean round trip to its server.
    pub round_trip_ms: Option<f64>,
    /// How often it has left a silent server within [`SILENCES_WINDOW`](super::SILENCES_WINDOW).
    pub silences: usize,
    /// The figures that need no shard.
    pub figures: Figures,
}

/// A server's response to the request for a report.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Response<T> {
    /// The report.
    Report(T),
    /// The server runs, but does not know the question, or its answer cannot be read.
    Unsupported,
    /// None in time, or the server does not serve yet.
    Silent,
}

impl Response<Bytes> {
    /// Decodes a report of figures. It is not generic, so that this crate compiles the decoder.
    pub fn figures(self) -> Response<Box<Figures>> {
        self.decoded()
    }

    /// Decodes the report.
    pub fn decoded<T: DeserializeOwned>(self) -> Response<T> {
        match self {
            Self::Report(json) => {
                serde_json::from_slice(&json).map_or(Response::Unsupported, Response::Report)
            }
            Self::Unsupported => Response::Unsupported,
            Self::Silent => Response::Silent,
        }
    }
}

/// A shard's leader, ordered by term.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct KnownLeader {
    /// The term in which it leads.
    pub term: u64,
    /// Its raft id.
    pub raft_id: u64,
}

/// The figures of one agent.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Figures {
    /// Its version of curia.
    pub version: String,
    /// By shard: the leader that it knows.
    pub leaders: Vec<Option<KnownLeader>>,
    /// The highest age of a shard's state; `None` if one has not been current since the start.
    pub state_age_ms: Option<u64>,
    /// `None` without a recent write.
    pub flush: Option<Flush>,
    /// The least recent round trip to the other servers, by raft id.
    pub round_trips_ms: BTreeMap<u64, f64>,
    /// The memory of its state.
    pub state_bytes: u64,
    /// What the state may take; 0 for no limit.
    pub state_capacity_bytes: u64,
    /// Whether that limit is reached and enforced.
    pub is_memory_full: bool,
    /// What takes its memory.
    pub memory: MemoryUse,
    /// `None` if the file system reports no size.
    pub disk_free_bytes: Option<u64>,
    /// The new data that is certain to fit.
    pub disk_room_bytes: Option<u64>,
    /// Whether a shard has no room for new data.
    pub is_disk_full: bool,
    /// What it has refused recently.
    pub refusals: Refusals,
    /// Its own certificates, and those of their CAs.
    pub certificates: Vec<Certificate>,
    /// Its [heavy](ClientRate::is_heavy) clients.
    pub heavy_clients: Vec<ClientRate>,
    /// Its clock, ms since 1970.
    pub time_ms: u64,
    /// The number of its recent samples, which is low just after its start.
    pub samples: usize,
    /// `None` if no recent commit was slow.
    pub slow_commits: Option<SlowCommits>,
    /// How long the oldest uncommitted entry of the shards that it leads has waited.
    pub commit_wait_ms: u64,
    /// Its recent probes, by raft id.
    pub probes: BTreeMap<u64, Probes>,
    /// By raft id: why its last connection to a member was refused, by either side.
    pub refused_peers: BTreeMap<u64, String>,
    /// The unplanned elections of shard 0 that it has won within [`FAILOVERS_WINDOW`](super::FAILOVERS_WINDOW).
    pub failovers: usize,
    /// Whether its configuration or the former members show that the cluster was meant to have several voters.
    pub expects_peers: bool,
    /// Whether it is shutting down.
    pub is_stopping: bool,
    /// On the leader: whether autopilot has found a server unhealthy in all recent samples.
    pub has_unhealthy_server: bool,
    /// Whether one change of sessions has waited for a shard in all recent samples.
    pub are_sessions_stalled: bool,
    /// The damaged files that the scrub has found since the start.
    pub damaged_files: u64,
    /// The damaged files that the scrub has repaired.
    pub repaired_files: u64,
    /// Its own services and checks whose last change the catalog has refused.
    pub refused_registrations: u64,
    /// Whether its state shows a present or former snapshot agent.
    pub has_had_snapshot_agent: bool,
    /// Whether snapshot agents are registered, and none succeeds.
    pub are_backups_failing: bool,
    /// The time since it last made a snapshot archive, or else since its start.
    pub without_archive_s: u64,
    /// On the leader of a secondary datacenter: why replication fails now.
    pub replication_error: Option<String>,
    /// On the leader: the client agents of all servers.
    pub fleet: Option<Fleet>,
    /// The links that its memory and its file descriptors suffice for.
    pub links_max: usize,
    /// Whether it is no longer a member.
    pub is_removed: bool,
    /// Why it serves nothing, if it has met a newer cluster.
    pub outdated: Option<String>,
    /// The keys of its configuration that it does not apply.
    pub ignored_settings: Vec<String>,
    /// The servers of other clusters of its datacenter that it is in contact with, each as `NAME at ADDRESS`.
    pub servers_of_other_clusters: Vec<String>,
    /// The cluster's feature level, as far as it has applied the log.
    pub feature_level: u32,
    /// The level of its [hold](crate::hold).
    pub held_level: Option<u32>,
    /// The address that it advertises, if its machine has had it and has lost it.
    pub lost_address: Option<IpAddr>,
    /// Its executors.
    pub executors: Executors,
    /// By shard: the recent rate at which it applies changes of keys. Empty just after its start.
    pub key_changes_per_s: Vec<u64>,
    /// What it leaves unprotected.
    pub protection: Protection,
    /// What its shards wait for before they take part.
    pub waits: Vec<Wait>,
}

impl Figures {
    /// The JSON of the report.
    pub fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("plain data")
    }
}

/// What an agent leaves unprotected.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Protection {
    /// What its operator has chosen to leave so.
    pub insecure_settings: Vec<String>,
    /// How far its server port has come towards requiring TLS and the cluster key.
    pub step: PortStep,
    /// Up to [`CALLERS_NAMED_MAX`] of the connected callers that the last step would refuse.
    pub provisional_callers: Vec<String>,
    /// The number of the others.
    pub further_callers: usize,
}

/// Most callers that a [`Protection`] names.
pub const CALLERS_NAMED_MAX: usize = 20;

/// A step of `server_port_tls`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum PortStep {
    /// The agent has not begun.
    #[default]
    Off,
    /// It accepts protected connections, and dials without protection.
    Accept,
    /// It dials with protection, and still accepts connections without.
    Dial,
    /// It has finished.
    Require,
}

/// The numbers of a server's executors.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Executors {
    /// All of them.
    pub total: u16,
    /// Those that have a log and shards.
    pub with_shards: u16,
}

/// The recent samples in which commits were slow.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct SlowCommits {
    /// The mean of those samples.
    pub ms: f64,
    /// The seconds that they stand for. A write that took several counts with all of them, and older samples count
    /// if all writes since were slow.
    pub seconds: u64,
}

/// The numbers of recent probes to one server.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Probes {
    /// The probes that timed out, or took much longer than the fastest.
    pub late: usize,
    /// The attempts since the last answer.
    pub unanswered: usize,
    /// The last of those attempts in a row during which the server answered a ping.
    pub only_pings_answered: usize,
}

/// The recent duration of a durable write to the log.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct Flush {
    /// The median of the samples.
    pub ms: f64,
    /// The number of samples with a write. Older samples count if all writes since were slow.
    pub samples: usize,
}

/// Numbers of requests that were refused or failed, and of dropped audit events.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Refusals {
    /// Writes, for lack of memory.
    pub memory: u64,
    /// Writes, for lack of disk space.
    pub disk: u64,
    /// Requests and connections, at a limit.
    pub limits: u64,
    /// Writes that found no leader or server, or whose outcome is unknown.
    pub failed_writes: u64,
    /// Dropped events of the audit log.
    pub audit_events: u64,
}

/// The expiry of a certificate.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Certificate {
    /// Names it, as the subject of a sentence.
    pub what: String,
    /// Negative once it has expired.
    pub left_s: i64,
    /// Whether it should be replaced by now.
    pub is_due: bool,
    /// Whether servers verify it when they connect to each other.
    #[serde(default)]
    pub is_verified_by_peers: bool,
}

/// What a client has recently caused on one server, per second.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClientRate {
    /// The client.
    pub client: Client,
    /// The time that the tasks of its requests have run.
    pub work_ms: f64,
    /// Its requests.
    pub requests: f64,
    /// The bodies of its requests and responses.
    pub bytes: f64,
}
