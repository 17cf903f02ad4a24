//! The messages between a client agent and its server, and between that server and the leader.
//!
//! A heartbeat request and its response are streams of lines. The request's first line is the client's node as
//! JSON, and each further line is a heartbeat; the first has the client's version. In the
//! response, an empty line answers a heartbeat, and any other is [`News`] as JSON. Unknown fields and unknown news
//! are ignored.

use std::collections::BTreeSet;

use bytes::Bytes;
use curia_fsm::acl::mode::ModeRecord;
use curia_state::AclMode;
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;
use wire::WireError;

use super::backoff::BackoffPolicy;
use crate::messages::{pack, unpack};

/// Set on an Event frame between servers: the payload is a [`PresenceMessage`].
pub const FLAG_PRESENCE: u32 = 1 << 8;

/// What a server tells a client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum News {
    /// The state of the cluster. It is the first line, and is repeated when it changes.
    Cluster(ClusterNews),
    /// Whether the client's heartbeats count. `Admitted` is repeated when the client is to sync.
    Standing(Standing),
    /// An encoded user event.
    Event(String),
    /// The server's ACL settings.
    Acls(AclMode),
}

impl News {
    /// The line of this news, with its line feed.
    pub fn line(&self) -> Bytes {
        let mut line = serde_json::to_vec(self).expect("plain data into memory");
        line.push(b'\n');
        line.into()
    }

    /// Decodes a line; `None` for an empty or unknown one.
    pub fn parse(line: &[u8]) -> Option<Self> {
        serde_json::from_slice(line).ok()
    }
}

/// The cluster as a client's server sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClusterNews {
    /// The addresses of all servers.
    pub servers: Vec<String>,
    /// The leader's address; empty if none is known.
    pub leader: String,
    /// Whether the leader hears of the client's heartbeats, and this server is not stalled. If not, the client
    /// looks for another server.
    pub reaches_leader: bool,
    /// Whether this server is stopping or was removed, so that the client must move.
    pub is_stopping: bool,
    /// The index of the last change to a token, policy or role.
    pub acl_index: u64,
    /// The cluster's feature level.
    pub feature_level: u32,
    /// The tokens whose changes have raised `acl_index`; `None` if any token may have changed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub token_changes: Option<TokenChanges>,
    /// The leader of each shard after the first, as in `leader`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub further_leaders: Vec<String>,
    /// How long the client may pause between its searches.
    #[serde(rename = "allowance")]
    pub backoff_policy: BackoffPolicy,
    /// How this server answers `stale` reads.
    pub stale_reads: StaleReads,
    /// The replicated ACL mode, if it was ever set.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub acl_mode: Option<ModeRecord>,
    /// Whether this server has met a newer cluster, which may have revoked any token.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_outdated: bool,
}

/// How a server answers `stale` reads, from worst to best.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum StaleReads {
    /// A shard has had no leader since the start, and refuses them.
    Refused,
    /// A shard has had no leader since the start, and answers them from the state that it has replayed.
    Replayed,
    /// Every shard has had a leader.
    #[default]
    Normal,
}

impl StaleReads {
    /// Whether a shard has had no leader since the start.
    pub fn is_replayed(self) -> bool {
        self != Self::Normal
    }
}

impl ClusterNews {
    /// The leader's address for each shard; empty where none is known.
    pub fn leaders(&self) -> Vec<String> {
        [std::slice::from_ref(&self.leader), &self.further_leaders].concat()
    }
}

/// What a server tells any client that is [choosing a server](super::choice).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ServerReport {
    /// As [`ClusterNews::leaders`].
    pub leaders: Vec<String>,
    /// Whether a client may move to it: it reaches the leader, has caught up, and is not stopping.
    pub is_fit: bool,
    /// As [`ClusterNews::stale_reads`].
    pub stale_reads: StaleReads,
    /// The number of its clients, if it is known.
    pub clients: Option<u32>,
    /// The number of live clients in the catalog.
    pub all_clients: u32,
}

/// The tokens that have changed since an ACL index, or whose policies or roles have. New tokens may be left out.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenChanges {
    /// The ACL index after which the tokens have changed.
    pub since: u64,
    /// The [tags](token_tag) of the changed tokens.
    pub tags: BTreeSet<u16>,
}

/// The last four digits of a token's accessor id. Any agent may read the news, so a tag must not depend on a
/// secret. Tokens that share a tag cost only a needless lookup.
pub fn token_tag(accessor: &str) -> u16 {
    let digits = accessor.get(accessor.len().saturating_sub(4)..);
    (digits.and_then(|digits| u16::from_str_radix(digits, 16).ok())).unwrap_or(0)
}

/// Whether a client's heartbeats count.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Standing {
    /// Its node is not registered yet.
    #[default]
    Pending,
    /// Its node is registered as alive.
    Admitted,
    /// Its token or the server's `http_config` does not allow it, for this reason. It may still forward requests.
    Forbidden(String),
    /// The catalog refuses its node, for this reason.
    Conflict(String),
}

/// A client's anti-entropy write.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CatalogWrite {
    /// The encoded registration or deregistration.
    pub command: ByteBuf,
    /// The tokens that authorize its parts.
    pub tokens: Vec<String>,
}

impl CatalogWrite {
    /// Encodes a write.
    pub fn encode(command: &[u8], tokens: Vec<String>) -> Bytes {
        let command = ByteBuf::from(command);
        pack(&Self { command, tokens })
    }

    /// Decodes a write.
    pub fn decode(bytes: &[u8]) -> Result<Self, WireError> {
        unpack("catalog write", bytes)
    }
}

/// Which clients a server hears.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PresenceReport {
    /// Counts the server's reports, so that the leader notices a lost one.
    pub sequence: u64,
    /// Whether `present` replaces the server's list, instead of adding to it.
    pub is_full: bool,
    /// The node ids of clients that the server hears.
    pub present: Vec<[u8; 16]>,
    /// The node ids of clients that have been silent for [`ABSENT_AFTER`](super::ABSENT_AFTER).
    pub absent: Vec<[u8; 16]>,
    /// Whether an authorized heartbeat stream has begun in the last tick.
    pub has_admitted: bool,
    /// Whether callers of the server port have waited long in the last tick, or were closed unserved.
    pub has_backlog: bool,
}

/// A server's request to register a client's node at an address.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AddressClaim {
    /// The node id.
    pub id: [u8; 16],
    /// The address that the client advertises.
    pub address: String,
    /// The address at which the leader's catalog has just shown the node as alive.
    pub listed_at: Option<String>,
    /// Whether the claiming client was admitted with this node, until the catalog showed another address for it.
    pub was_admitted: bool,
}

/// The refusal of an [`AddressClaim`], with the other address at which the node is alive.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(transparent)]
#[error("the node is alive at {0}")]
pub struct AliveAt(pub String);

/// A message between a server and the leader.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PresenceMessage {
    /// To the leader.
    Report(PresenceReport),
    /// From the leader: it has taken the report.
    Accepted,
    /// From the leader: it has missed a report, and needs a full one.
    Resend,
    /// To the leader, from [`curia_fsm::Feature::AddressClaims`]: a claim, with a number for its decision.
    Claim(u64, AddressClaim),
    /// From the leader: the claim with this number is granted or refused.
    Decision(u64, Result<(), AliveAt>),
}

impl PresenceMessage {
    /// Encodes the message.
    pub fn encode(&self) -> Bytes {
        pack(self)
    }

    /// Decodes a message.
    pub fn decode(bytes: &[u8]) -> Result<Self, WireError> {
        unpack("presence", bytes)
    }
}
