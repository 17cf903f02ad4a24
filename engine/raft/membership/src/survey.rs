//! What a server reports about itself when another one surveys the cluster.
//!
//! Reports never enter Raft and need no leader. They travel as JSON, whose unknown fields are ignored.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// What a report is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Topic {
    /// The server's [`Resources`].
    Resources,
    /// Its [`ClientVersions`].
    Clients,
    /// Its [`EventLog`](crate::events::EventLog).
    Events,
    /// Its own measurements for `/v1/operator/raft/activity`.
    Activity {
        /// Only points later than this Unix time are wanted.
        after_s: u64,
    },
}

/// The result of a survey: each server's name, with its report if it has answered.
pub type Survey<T> = Vec<(String, Option<T>)>;

/// The node ids of the clients that a server hears, by version. That of releases before 0.4 is empty.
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
    /// The free space of its data directory; `None` if the file system reports no size.
    pub disk_free_bytes: Option<u64>,
    /// The longest round of any executor in the last one to two minutes.
    pub longest_turn_ms: f64,
}
