//! The peer set and cluster status, as servers report them to each other and to clients.
//!
//! The peer set is sent in Hello, in the bootstrap messages and in the reply to a status query.

use std::time::Duration;

use flatbuffers::{ForwardsUOffset, Vector, WIPOffset};

use crate::{
    Index, NodeId, ServerId, Term, WireError,
    codec::{self, Builder},
    generated::wire as fb,
    limits,
};

const STATUS: &str = "cluster status";

/// Longest list of servers that release 0.1 decodes. Further servers go into a second field.
const FIRST_LIST_MAX: usize = 9;

/// Splits a list of servers for its two fields.
pub(crate) fn in_two<T>(all: &[T]) -> (&[T], Option<&[T]>) {
    let (first, more) = all.split_at(all.len().min(FIRST_LIST_MAX));
    (first, (!more.is_empty()).then_some(more))
}

/// One server of the peer set.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Member {
    /// Its raft id.
    pub raft_id: ServerId,
    /// Its node id.
    pub node_id: NodeId,
    /// Its node name.
    pub name: String,
    /// Its server address, `ip:port`.
    pub address: String,
    /// Whether the server counts towards the quorum.
    pub voter: bool,
    /// Whether the server is the leader, as far as the responding server knows.
    pub leader: bool,
}

/// The cluster as one server sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterStatus {
    /// Server address of the leader; empty where none is known.
    pub leader: String,
    /// Current term.
    pub term: Term,
    /// Commit index.
    pub commit: Index,
    /// Applied index.
    pub applied: Index,
    /// The peer set.
    pub members: Vec<Member>,
    /// Last entry of the log.
    pub last: (Index, Term),
    /// Last index and term of the newest snapshot; zeros if there is none.
    pub image: (Index, Term),
    /// The leader's view of the other servers; empty if the responding server is not the leader.
    pub peers: Vec<PeerStatus>,
}

/// A server as its leader sees it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PeerStatus {
    /// The server's raft id.
    pub raft_id: ServerId,
    /// Time since the newest message that the server has answered was sent, ms, minus what a
    /// `raft_multiplier` adds between two messages; [`u64::MAX`] if it has answered none in this term.
    pub silent_ms: u64,
    /// Index of the last entry that the server is known to have.
    pub last_index: Index,
}

impl PeerStatus {
    /// [`Self::silent_ms`] as a duration; `None` if the server has not answered in this term.
    pub fn silent(&self) -> Option<Duration> {
        (self.silent_ms != u64::MAX).then_some(Duration::from_millis(self.silent_ms))
    }
}

impl ClusterStatus {
    pub(crate) fn read(status: &fb::ClusterStatus<'_>) -> Result<Self, WireError> {
        let place = |index, term| Ok((codec::index(STATUS, index)?, codec::term(STATUS, term)?));
        Ok(Self {
            leader: codec::text("leader", status.leader(), limits::ADDRESS_BYTES_MAX)?,
            term: codec::term(STATUS, status.term())?,
            commit: codec::index(STATUS, status.commit())?,
            applied: codec::index(STATUS, status.applied())?,
            members: Member::read_both(STATUS, status.members(), status.more_members())?,
            last: place(status.last_index(), status.last_term())?,
            image: place(status.image_index(), status.image_term())?,
            peers: peers(status)?,
        })
    }

    pub(crate) fn build(&self, builder: &mut Builder) -> WIPOffset<fb::ClusterStatus<'static>> {
        let peers: Vec<_> = self
            .peers
            .iter()
            .map(|peer| {
                let args = fb::PeerStatusArgs {
                    raft_id: peer.raft_id.0,
                    silent_ms: peer.silent_ms,
                    last_index: peer.last_index.0,
                };
                fb::PeerStatus::create(builder, &args)
            })
            .collect();
        let (members, more_members) = in_two(&self.members);
        let (peers, more_peers) = in_two(&peers);
        let args = fb::ClusterStatusArgs {
            leader: Some(builder.create_string(&self.leader)),
            term: self.term.0,
            commit: self.commit.0,
            applied: self.applied.0,
            members: Some(Member::build_all(builder, members)),
            last_index: self.last.0.0,
            last_term: self.last.1.0,
            image_index: self.image.0.0,
            image_term: self.image.1.0,
            peers: (!peers.is_empty()).then(|| builder.create_vector(peers)),
            more_members: more_members.map(|more| Member::build_all(builder, more)),
            more_peers: more_peers.map(|more| builder.create_vector(more)),
        };
        fb::ClusterStatus::create(builder, &args)
    }
}

fn peers(status: &fb::ClusterStatus<'_>) -> Result<Vec<PeerStatus>, WireError> {
    let peers = status.peers().unwrap_or_default();
    let more = status.more_peers().unwrap_or_default();
    let count = peers.len() + more.len();
    if count > limits::MEMBERS_MAX {
        let why = format_args!("{count} peers are too many");
        return Err(codec::malformed(STATUS, why));
    }
    let peer = |peer: fb::PeerStatus<'_>| {
        Ok(PeerStatus {
            raft_id: ServerId(peer.raft_id()),
            silent_ms: peer.silent_ms(),
            last_index: codec::index(STATUS, peer.last_index())?,
        })
    };
    peers.iter().chain(more).map(peer).collect()
}

type Members<'a> = Vector<'a, ForwardsUOffset<fb::Member<'a>>>;

impl Member {
    /// Reads a peer set. Raft ids must be nonzero and unique.
    pub(crate) fn read_all(
        what: &'static str,
        members: Option<Members<'_>>,
    ) -> Result<Vec<Self>, WireError> {
        Self::read_both(what, members, None)
    }

    /// Reads a peer set that [`in_two`] has split.
    pub(crate) fn read_both<'a>(
        what: &'static str,
        first: Option<Members<'a>>,
        more: Option<Members<'a>>,
    ) -> Result<Vec<Self>, WireError> {
        let (first, more) = (first.unwrap_or_default(), more.unwrap_or_default());
        let (count, max) = (first.len() + more.len(), limits::MEMBERS_MAX);
        if count > max {
            let why = format_args!("{count} members are over the limit of {max}");
            return Err(codec::malformed(what, why));
        }
        let mut read = Vec::with_capacity(count);
        for member in first.iter().chain(more) {
            let member = Self::read(what, &member)?;
            if member.raft_id.0 == 0 || read.iter().any(|m: &Self| m.raft_id == member.raft_id) {
                let why = format_args!("raft id {} twice or zero", member.raft_id);
                return Err(codec::malformed(what, why));
            }
            read.push(member);
        }
        Ok(read)
    }

    fn read(what: &'static str, member: &fb::Member<'_>) -> Result<Self, WireError> {
        Ok(Self {
            raft_id: ServerId(member.raft_id()),
            node_id: codec::uuid(what, member.node_id())?,
            name: codec::text("name", member.name(), limits::NAME_BYTES_MAX)?,
            address: codec::text("address", member.address(), limits::ADDRESS_BYTES_MAX)?,
            voter: member.voter(),
            leader: member.leader(),
        })
    }

    pub(crate) fn build_all(
        builder: &mut Builder,
        members: &[Self],
    ) -> WIPOffset<Vector<'static, ForwardsUOffset<fb::Member<'static>>>> {
        let members: Vec<_> = members.iter().map(|m| m.build(builder)).collect();
        builder.create_vector(&members)
    }

    fn build(&self, builder: &mut Builder) -> WIPOffset<fb::Member<'static>> {
        let args = fb::MemberArgs {
            raft_id: self.raft_id.0,
            node_id: Some(codec::put(builder, &self.node_id.0)),
            name: Some(builder.create_string(&self.name)),
            address: Some(builder.create_string(&self.address)),
            voter: self.voter,
            leader: self.leader,
        };
        fb::Member::create(builder, &args)
    }
}
