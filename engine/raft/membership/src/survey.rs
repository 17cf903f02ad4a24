//! What a server reports about itself when another one surveys the cluster.
//!
//! Reports never enter Raft and need no leader. They travel as JSON, whose unknown fields are ignored.

use std::collections::BTreeMap;

use curia_collections::ColdSort;
use serde::{Deserialize, Serialize};

/// What a report is about.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Topic {
    /// The server's [`Resources`].
    Resources,
    /// Its [`Figures`](crate::status::Figures). A survey has an [`Observation`](crate::status::Observation) of
    /// each member instead.
    Status,
    /// Only padding: the request measures a round trip.
    Probe,
    /// Its [`ClientVersions`].
    Clients,
    /// Its matching [records of ended sessions](crate::ended_sessions::Recorded).
    EndedSessions(crate::ended_sessions::Lookup),
    /// Its [`EventLog`](crate::events::EventLog).
    Events,
    /// Its own measurements for `/v1/operator/raft/activity`.
    Activity {
        /// Only points later than this Unix time are wanted.
        after_s: u64,
    },
    /// Its heaviest clients, each a [`ClientLoad`].
    Top,
    /// The result of its [`SelfTest`](crate::status::SelfTest).
    SelfTest,
    /// Nothing: the answer fits a short packet.
    Ping,
}

/// Most clients in a list of the heaviest.
pub const TOP_CLIENTS_MAX: usize = 50;

/// A row of `/v1/operator/top`: what one token at one address has caused in the last minute.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ClientLoad {
    /// Empty without a valid token.
    #[serde(rename = "AccessorID")]
    pub accessor_id: String,
    /// Behind a link, that of the client agent.
    pub address: String,
    /// The time that the tasks of its requests have run.
    pub work_ms: f64,
    /// The number of its requests.
    pub requests: u64,
    /// The length of the bodies that it was sent.
    pub sent_bytes: u64,
    /// Its blocking queries and watches now.
    pub watchers: u64,
    /// The route with most of its requests.
    pub route: String,
    /// Those of its requests that read.
    pub reads: u64,
    /// Those that write.
    pub writes: u64,
    /// The length of the bodies of its requests.
    pub received_bytes: u64,
    /// That of its token. Only the server that answers the operator sets it.
    pub description: String,
}

impl ClientLoad {
    /// Sums the parts of each client, and lists the heaviest first. A client's route is that of its busiest part.
    pub fn heaviest(parts: impl Iterator<Item = Self>) -> Vec<Self> {
        let mut parts = Vec::from_iter(
            parts.filter(|it| it.requests + it.watchers + it.sent_bytes + it.received_bytes > 0),
        );
        parts.cold_sort_by(|a, b| {
            (&a.accessor_id, &a.address, b.requests).cmp(&(&b.accessor_id, &b.address, a.requests))
        });
        parts.dedup_by(|part, sum| {
            let is_same = (&part.accessor_id, &part.address) == (&sum.accessor_id, &sum.address);
            if is_same {
                sum.work_ms += part.work_ms;
                sum.requests += part.requests;
                sum.sent_bytes += part.sent_bytes;
                sum.watchers += part.watchers;
                sum.reads += part.reads;
                sum.writes += part.writes;
                sum.received_bytes += part.received_bytes;
            }
            is_same
        });
        parts.cold_sort_by(|a, b| b.work_ms.total_cmp(&a.work_ms));
        parts.truncate(TOP_CLIENTS_MAX);
        parts
    }
}

/// The result of a survey: each server's name, with its report if it has answered.
pub type Survey<T> = Vec<(String, Option<T>)>;

/// The node ids of the clients that a server hears, by version.
pub type ClientVersions = BTreeMap<String, Vec<String>>;

/// A row of `/v1/operator/servers`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Resources {
    /// The server's node name.
    pub name: String,
    /// Its version of curia.
    pub version: String,
    /// The time since its start.
    pub uptime_seconds: u64,
    /// The resident memory of its process.
    pub memory_bytes: u64,
    /// Its memory limit; 0 for none.
    pub memory_limit_bytes: u64,
    /// The memory of its state.
    pub state_bytes: u64,
    /// What the state may take; 0 for no limit.
    pub state_capacity_bytes: u64,
    /// The size of its memory budget; 0 for no limit.
    pub budget_bytes: u64,
    /// What each kind takes of that.
    pub budget_used_bytes: BTreeMap<String, u64>,
    /// The free space of its data directory; `None` if the file system reports no size.
    pub disk_free_bytes: Option<u64>,
    /// The longest round of any executor in the last one to two minutes.
    pub longest_turn_ms: f64,
    /// The recent duration of a durable write; `None` without one.
    pub flush_ms: Option<f64>,
}
