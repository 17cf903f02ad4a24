//! Operations on the peer set, and their results.
//!
//! The leader of the system shard decides each operation. The server that received the request has already
//! authorized it. An operation travels as MessagePack, and its result as JSON.

use std::{collections::BTreeMap, fmt};

use bytes::Bytes;
use curia_fsm::records::packed;
use curia_state::{AclMode, msgpack};
use serde::{Deserialize, Serialize};

use crate::survey::Topic;

/// A request to the leader. A refusal is a failure of kind `Refused`, and changes nothing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Operation {
    /// Adds a server without data as a non-voter. No result.
    Join(Candidate),
    /// Removes a server, whether it runs or not. No result.
    Remove(Selector),
    /// Removes the servers of this name that do not respond; one that responds stays. The result is `true` if one
    /// stays, and none otherwise.
    ForceLeave {
        /// The node name.
        name: String,
        /// Whether to take the server off the list of members, instead of showing it as left.
        prune: bool,
    },
    /// Transfers leadership to this voter, or to the most up-to-date one. No result.
    Transfer(Option<Selector>),
    /// Tells the local replica that its server is stopping. It answers once it has handed leadership over,
    /// or has found that it cannot. No result.
    StepDown,
    /// Returns the [`ClusterState`].
    State,
    /// Returns a [`StopVerdict`].
    MayStop(Selector),
    /// Returns the report of the server that gets it, whether that leads or not.
    Report(Topic),
    /// Returns a [`Survey`](crate::survey::Survey). The server that has the request asks all others for their reports.
    Survey(Topic),
    /// Returns the leader's measurements for `/v1/operator/raft/activity`. Its server answers, not its shard.
    Activity {
        /// Only points later than this Unix time are wanted.
        after_s: u64,
    },
}

/// Bytes that are no operation of this build.
#[derive(Debug, thiserror::Error)]
#[error("unknown operation: {0}")]
pub struct UnknownOperation(msgpack::DecodeError);

impl Operation {
    /// Encodes the operation.
    pub fn encode(&self) -> Bytes {
        packed(self).into()
    }

    /// Decodes an operation.
    pub fn decode(bytes: &[u8]) -> Result<Self, UnknownOperation> {
        msgpack::decode(bytes).map_err(UnknownOperation)
    }
}

/// A server that asks to join.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Candidate {
    /// The raft id of its data directory.
    pub raft_id: u64,
    /// Its node id.
    pub node_id: [u8; 16],
    /// Its node name.
    pub name: String,
    /// Its server address, `ip:port`.
    pub address: String,
    /// The highest feature level that its build knows.
    pub feature_level: u32,
}

/// Names a member. If a wiped server and its replacement both match, [`Operation::Remove`] takes the earlier
/// one and the other operations take the later one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Selector {
    /// By raft id.
    RaftId(u64),
    /// By node id, which is the `ID` of Consul's Raft configuration.
    NodeId(String),
    /// By node name.
    Name(String),
    /// By server address, `ip:port`.
    Address(String),
}

impl fmt::Display for Selector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::RaftId(id) => write!(f, "raft id {id}"),
            Self::NodeId(id) => write!(f, "id {id:?}"),
            Self::Name(name) => write!(f, "node {name:?}"),
            Self::Address(address) => write!(f, "address {address:?}"),
        }
    }
}

/// The cluster as its leader's autopilot sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClusterState {
    /// Whether all servers are healthy.
    pub healthy: bool,
    /// How many more voters may fail now.
    pub failure_tolerance: usize,
    /// The same, if they fail one after the other and healthy non-voters replace them.
    pub optimistic_failure_tolerance: usize,
    /// The leader's term.
    pub term: u64,
    /// The cluster's feature level.
    pub feature_level: u32,
    /// The replicated ACL mode.
    pub acl_mode: AclMode,
    /// Whether `cleanup_dead_servers` is off.
    pub keeps_dead_servers: bool,
    /// The members, in the order in which they joined.
    pub servers: Vec<ServerState>,
    /// The upgrade migration.
    pub upgrade: Upgrade,
}

impl ClusterState {
    /// Decodes the result of [`Operation::State`].
    pub fn decode(json: &[u8]) -> Option<Self> {
        serde_json::from_slice(json).ok()
    }
}

/// One member as the leader sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ServerState {
    /// Its raft id.
    pub raft_id: u64,
    /// Its node id.
    pub node_id: String,
    /// Its node name.
    pub name: String,
    /// Its server address.
    pub address: String,
    /// Whether it is the leader.
    pub leader: bool,
    /// Whether it votes.
    pub voter: bool,
    /// Whether it is configured never to vote.
    pub read_replica: bool,
    /// Whether a later member has its node id or name. Autopilot removes it once that one votes.
    pub replaced: bool,
    /// Whether it has been silent for so long that it counts as failed.
    pub failed: bool,
    /// Whether it is within `last_contact_threshold` and `max_trailing_logs`.
    pub healthy: bool,
    /// Time since its health last changed, ms.
    pub stable_ms: u64,
    /// Time since its last response, ms; `None` if it has not responded to this leader.
    pub last_contact_ms: Option<u64>,
    /// The last entry that it is known to have.
    pub last_index: u64,
    /// Its version of curia; empty if it has not reported one.
    pub version: String,
    /// The version that upgrade migration compares: the value of `upgrade_version_tag`, or else `version`.
    pub upgrade_version: String,
    /// The highest feature level that its build knows and its hold allows; 1 if it has not reported one.
    pub feature_level: u32,
    /// Its redundancy zone; empty for none.
    pub zone: String,
    /// Its `node_meta`.
    pub meta: BTreeMap<String, String>,
    /// Why autopilot does not promote it, if only an operator can change that; otherwise empty.
    pub no_vote_reason: String,
    /// Its number of logs; `None` if it has not reported that.
    pub logs: Option<u16>,
    /// The ACL mode of its own configuration; `None` if it has not reported to this leader.
    pub acl_mode: Option<AclMode>,
}

/// The progress of an upgrade migration.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Upgrade {
    /// Consul's name of the phase: `idle`, `disabled`, `await-new-voters`, `promoting`, `demoting`,
    /// `leader-transfer` or `await-server-removal`.
    pub status: String,
    /// The highest `upgrade_version` of a server that may vote.
    pub target_version: String,
}

/// Whether a server may be stopped now.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct StopVerdict {
    /// The server's node name.
    pub name: String,
    /// Whether the cluster keeps its quorum without it.
    pub safe: bool,
    /// Why, in one sentence.
    pub reason: String,
}
