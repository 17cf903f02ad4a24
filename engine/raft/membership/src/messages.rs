//! The messages in which servers describe themselves to each other.
//!
//! They are MessagePack with field names, and unknown fields are ignored.

use std::collections::BTreeMap;

use bytes::Bytes;
use curia_fsm::{acl::mode::ModeRecord, records::packed};
use curia_state::{AclMode, msgpack};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_bytes::ByteBuf;
use wire::{Frame, FrameKind, Hello, PeerSet, RequestId, ShardId, WireError};

use crate::PeerSets;
use crate::operator::Candidate;

/// The facts about a server that change only with its configuration, its build or its data directory.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Profile {
    /// Its node name.
    pub name: String,
    /// Its advertised server address, `ip:port`.
    pub address: String,
    /// Its version of curia.
    pub version: String,
    /// The highest feature level that its build knows. A report has at most the level of its [hold](crate::hold).
    pub feature_level: u32,
    /// Whether it must never vote.
    pub read_replica: bool,
    /// Its `node_meta`.
    pub meta: BTreeMap<String, String>,
    /// Its number of logs, which is the most executors that its shards can use. Tests leave it out, to keep leaders apart.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub logs: Option<u16>,
    /// The ACL mode of its own configuration. The simulator leaves it out.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub acl_mode: Option<AclMode>,
}

/// The state of the disk that holds a shard's log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Disk {
    /// Mean duration of the recent durable writes, µs; 0 if there were none.
    pub write_us: u64,
    /// Whether the log accepts no entries for lack of space.
    pub full: bool,
    /// Whether the disk has room only for deletions and for the snapshots after them.
    pub low: bool,
    /// Bytes of commands that may follow the entry `applied`; `None` if that is not known.
    pub room_bytes: Option<i64>,
    /// The last entry that was applied when the room was computed.
    pub applied: u64,
}

impl Disk {
    /// Whether the disk has room, and the log is full only until its next segment is prepared.
    pub fn awaits_segment(&self) -> bool {
        self.full && self.room_bytes.is_some_and(|room| room > 0)
    }
}

/// The memory of a server that has a limit, bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Memory {
    /// The limit of its process.
    pub limit: u64,
    /// What the state of all shards may take of that.
    pub capacity: u64,
    /// The state of the shards other than the report's.
    pub other_shards: u64,
    /// The former rows that its views still hold.
    pub held: u64,
    /// Its resident memory, if that is near the limit because of fragmentation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resident: Option<u64>,
    /// The state of all its shards when `resident` was measured.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resident_state: Option<u64>,
}

/// What each replica of a shard sends to all others at intervals.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    /// Identifies the sender's current profile. It is drawn at each start, and then counts up.
    pub stamp: u64,
    /// The stamp of the receiver's profile that the sender holds.
    pub stamp_held: u64,
    /// The sender's profile, if the receiver is not known to hold it.
    pub profile: Option<Profile>,
    /// The epoch of the sender's peer set.
    pub epoch: u64,
    /// The index of the sender's peer set.
    pub peers_index: u64,
    /// The sender's encoded peer set, if the receiver's is older.
    pub peers: Option<ByteBuf>,
    /// Term and index of the sender's last entry.
    pub last: (u64, u64),
    /// The sender's term, if it is later than that of its last entry.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub later_term: Option<u64>,
    /// The sender's disk.
    pub disk: Disk,
    /// Whether the sender is shutting down.
    pub stopping: bool,
    /// The sender's memory; `None` if it enforces no limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub memory: Option<Memory>,
    /// Whether the sender has heard nothing from the receiver for two election timeouts.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub unheard: bool,
    /// Whether the sender waits for the receiver to campaign, because of its more complete log.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub awaited: bool,
    /// The raft ids of the voters that the sender does not reach both ways; `None` with one shard.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unreached: Option<Vec<u64>>,
    /// Whether the sender knows a leader.
    pub has_leader: bool,
    /// Whether the sender [asks](crate::gather) to lead this shard; never with one shard.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub asks_to_lead: bool,
}

impl Report {
    /// Encodes the report.
    pub fn encode(&self) -> Bytes {
        pack(self)
    }

    /// Decodes a report.
    pub fn decode(bytes: &[u8]) -> Result<Self, WireError> {
        unpack("report", bytes)
    }

    /// Whether the sender has started again since its `last` report, which announced no stop.
    pub(crate) fn follows_crash(&self, last: &Self) -> bool {
        !last.stopping && self.stamp.abs_diff(last.stamp) > u64::from(u32::MAX)
    }

    /// The peer set in the report, if it has a valid one.
    pub fn peer_set(&self) -> Option<PeerSet> {
        decode_peer_set(self.peers.as_ref()?)
    }
}

/// What a server adds to its Hello for other servers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Details {
    /// Drawn at each start. It tells apart two processes that run on copies of one data directory.
    pub process: u64,
    /// The highest feature level that the sender's build knows.
    pub feature_level: u32,
    /// The replicated ACL mode, which a server must know before it forwards requests to the sender.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub acl_mode: Option<ModeRecord>,
    /// Whether the Hello's `expect` was taken over from another server.
    pub expect_inherited: bool,
    /// The newest encoded peer set that the sender knows of each shard; empty where it knows none.
    pub peer_sets: Vec<ByteBuf>,
    /// In an answer: why the connection is refused.
    pub refusal: Option<String>,
    /// The cluster that the sender has left, while it may join only that one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub left_cluster: Option<String>,
    /// The connection is a link for HTTP requests. In an answer: the link is accepted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub link: Option<LinkDetails>,
    /// In that answer: as [`ServerReport::is_fit`](crate::clients::ServerReport::is_fit).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub is_fit: Option<bool>,
    /// In that answer: how the server answers `stale` reads.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stale_reads: Option<crate::clients::StaleReads>,
    /// In the refusal of a link: as [`ClusterNews::is_outdated`](crate::clients::ClusterNews::is_outdated).
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_outdated: bool,
    /// In the answer to a link: as [`Directory::second_clusters`](crate::Directory::second_clusters).
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub second_clusters: Vec<String>,
    /// The connection asks for a client agent's certificate, and ends with the answer.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certificate_request: Option<CertificateRequest>,
    /// In that answer: the certificate and its CA's, in PEM.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certificates: Option<[String; 2]>,
}

/// A client agent's request for its certificate (`auto_encrypt`).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CertificateRequest {
    /// Its node name.
    pub node: String,
    /// Its agent token.
    pub token: AgentToken,
    /// The signing request, in PEM.
    pub request: String,
}

/// A token that is not printed.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct AgentToken(String);

impl AgentToken {
    /// The secret.
    pub fn expose(&self) -> &str {
        &self.0
    }
}

impl From<String> for AgentToken {
    fn from(secret: String) -> Self {
        Self(secret)
    }
}

impl std::fmt::Debug for AgentToken {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("AgentToken(hidden)")
    }
}

/// What one end of a link claims to be.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LinkDetails {
    /// Whether it is a server, and not a client agent.
    pub is_server: bool,
    /// Its node name.
    pub node: String,
    /// Its datacenter.
    pub datacenter: String,
}

impl Details {
    /// The decoded peer sets, of at most [`wire::limits::SHARDS_MAX`] shards.
    pub fn peer_sets(&self) -> PeerSets {
        let sets = self.peer_sets.iter().take(wire::limits::SHARDS_MAX);
        sets.map(decode_peer_set).collect()
    }
}

/// The first frame of a connection between servers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Greeting {
    /// The frame's payload.
    pub hello: Hello,
    /// The frame's blob; `None` from a client or an anonymous probe.
    pub details: Option<Details>,
}

impl Greeting {
    /// A probe that asks who answers, and tells nothing of its sender.
    pub fn anonymous() -> Self {
        let hello = Hello {
            protocol: wire::limits::PROTOCOL_VERSION,
            role: wire::Role::Probe,
            ..Hello::default()
        };
        Self {
            hello,
            details: None,
        }
    }

    /// Whether `other` is from another process with the same raft id: one of the two runs on a copy of the other's
    /// data directory.
    pub fn is_twin_of(&self, other: &Self) -> bool {
        self.hello.raft_id == other.hello.raft_id && self.process() != other.process()
    }

    /// Decodes a Hello frame.
    pub fn decode(frame: &Frame) -> Result<Self, WireError> {
        let hello = Hello::decode(&frame.payload)?;
        let has_details = hello.role != wire::Role::Client && !frame.blob.is_empty();
        let details = has_details.then(|| unpack("hello", &frame.blob));
        Ok(Self {
            hello,
            details: details.transpose()?,
        })
    }

    /// The Hello frame.
    pub fn frame(&self) -> Frame {
        Frame {
            kind: FrameKind::Hello,
            shard: ShardId(0),
            request: RequestId(0),
            flags: 0,
            payload: self.hello.encode(),
            blob: self.details.as_ref().map(pack).unwrap_or_default(),
        }
    }

    /// The sender's process number; 0 if it has sent none.
    pub fn process(&self) -> u64 {
        self.details.as_ref().map_or(0, |details| details.process)
    }

    /// The highest feature level that the sender's build knows; 1 if it has named none.
    pub fn feature_level(&self) -> u32 {
        (self.details.as_ref()).map_or(1, |details| details.feature_level)
    }

    /// What the sender claims to be, if the connection is a link.
    pub fn link(&self) -> Option<&LinkDetails> {
        let details = self.details.as_ref()?;
        (details.link.as_ref()).filter(|_| self.hello.role == wire::Role::Probe)
    }

    /// The sender as a server that asks to join.
    pub fn candidate(&self) -> Candidate {
        Candidate {
            raft_id: self.hello.raft_id.0,
            node_id: self.hello.node_id.0,
            name: self.hello.name.clone(),
            address: self.hello.address.clone(),
            feature_level: self.feature_level(),
        }
    }

    /// The peer sets with which the server without data `own` may start, once those of all shards list it.
    pub fn admits(&self, own: wire::ServerId) -> Option<Vec<PeerSet>> {
        let sets = self.details.as_ref()?.peer_sets();
        let sets: Vec<PeerSet> = sets.into_iter().collect::<Option<_>>()?;
        let complete = sets.len() == usize::from(sets.first()?.shards);
        (complete && sets.iter().all(|set| set.member(own).is_some())).then_some(sets)
    }
}

fn decode_peer_set(bytes: &ByteBuf) -> Option<PeerSet> {
    PeerSet::decode(&Bytes::copy_from_slice(bytes)).ok()
}

pub(crate) fn pack(message: &impl Serialize) -> Bytes {
    packed(message).into()
}

pub(crate) fn unpack<T: DeserializeOwned>(
    what: &'static str,
    bytes: &[u8],
) -> Result<T, WireError> {
    msgpack::decode(bytes).map_err(|error| WireError::Malformed {
        what,
        why: error.to_string(),
    })
}
