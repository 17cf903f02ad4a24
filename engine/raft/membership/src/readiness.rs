//! Decides whether an agent is ready, so that an orchestrator may send it requests and stop the next server.
//!
//! A voter decides from what it knows itself. A non-voter also needs the leader's [`ClusterState`], to which it
//! applies autopilot's own rule of promotion, so the leader may run an earlier release. The failure of another server
//! makes no voter unready while a quorum remains, or one failure would take all servers out of service.
//!
//! Invariant: a cause names no server and no token, because callers without a token read it.

use std::{fmt, sync::Arc};

use curia_state::records::AutopilotConfig;
use wire::{Member, PeerSet, ServerId, ShardId};

use crate::{
    Profile, Server, View, autopilot,
    clients::{ClusterNews, Standing},
    operator::ClusterState,
};

/// The key of the node meta that holds a server's zone in [`stable_view`].
const ZONE_TAG: &str = "zone";

/// Why an agent is not ready.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NotReady {
    /// It is shutting down or leaving.
    Stopping,
    /// It refuses all requests for a shard, for this reason.
    Refusing(String),
    /// A shard's peer set does not list it.
    NoMember,
    /// It knows no leader of this shard.
    NoLeader(ShardId),
    /// Its state of this shard is old.
    Behind(ShardId),
    /// It has yet to get its vote in this shard.
    AwaitsVote(ShardId),
    /// This shard still lists an earlier incarnation of it.
    Predecessor(ShardId),
    /// It has no vote, and only the leader's state can show whether it is meant to have one.
    NeedsState,
    /// A client agent has no server that reaches the leader.
    NoServer,
    /// The servers have not admitted a client agent's node.
    NotAdmitted,
}

impl fmt::Display for NotReady {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Stopping => f.write_str("this agent is stopping"),
            Self::Refusing(why) => f.write_str(why),
            Self::NoMember => f.write_str(
                "this server has not joined a cluster yet; if this lasts, check -retry-join and its log",
            ),
            Self::NoLeader(shard) => write!(
                f,
                "this agent knows no leader of shard {shard}; check that a quorum of servers runs and is reachable"
            ),
            Self::Behind(shard) => write!(
                f,
                "this server has not caught up with shard {shard}; if this lasts, check its disk and its connections \
                 to the other servers"
            ),
            Self::AwaitsVote(shard) => write!(
                f,
                "this server has no vote in shard {shard} yet; autopilot promotes it once it is stable, see \
                 `curia operator autopilot state`"
            ),
            Self::Predecessor(shard) => write!(
                f,
                "shard {shard} still lists an earlier server with this name or node id; if this lasts, remove that \
                 one with `curia force-leave`"
            ),
            Self::NeedsState => f.write_str(
                "this server has no vote, and the leader has not answered whether it is to get one; try again",
            ),
            Self::NoServer => f.write_str(
                "this client agent has no server that reaches the leader; check -retry-join and the servers",
            ),
            Self::NotAdmitted => f.write_str(
                "the servers have not admitted this client agent's node; if this lasts, check its agent token, its \
                 node name and its log",
            ),
        }
    }
}

/// What a server knows of one shard.
#[derive(Clone, Debug, Default)]
pub struct ShardFacts {
    /// The newest committed peer set; empty if it knows none.
    pub peers: PeerSet,
    /// Whether it knows a leader.
    pub has_leader: bool,
    /// Whether its state has recently held all that the leader had committed.
    pub is_current: bool,
}

/// Whether the running server `own` is ready. `shards` is in the order of their numbers. `state` is needed only after
/// [`NotReady::NeedsState`].
pub fn of_server(
    own: ServerId,
    shards: &[ShardFacts],
    state: Option<&ClusterState>,
) -> Result<(), NotReady> {
    let require = |holds: &dyn Fn(&ShardFacts) -> bool, cause: fn(ShardId) -> NotReady| {
        let failing = (0..).zip(shards).find(|(_, it)| !holds(it));
        failing.map_or(Ok(()), |(shard, _)| Err(cause(ShardId(shard))))
    };
    let system = &shards.first().ok_or(NotReady::NoMember)?.peers;
    require(&|it| it.peers.member(own).is_some(), |_| NotReady::NoMember)?;
    require(&|it| it.has_leader, NotReady::NoLeader)?;
    require(&|it| it.is_current, NotReady::Behind)?;
    if system.is_voter(own) || !stays_non_voter(own, system, state.ok_or(NotReady::NeedsState)?) {
        require(&|it| it.peers.is_voter(own), NotReady::AwaitsVote)?;
    }
    // The quorum counts a predecessor that never answers again.
    require(
        &|it| !has_predecessor(own, &it.peers),
        NotReady::Predecessor,
    )
}

/// Whether a running client agent is ready. `news` is that of its server, if it has one.
pub fn of_client(news: Option<&ClusterNews>, standing: &Standing) -> Result<(), NotReady> {
    let news = news.ok_or(NotReady::NoServer)?;
    if let Some((shard, _)) = (0..).zip(news.leaders()).find(|(_, it)| it.is_empty()) {
        Err(NotReady::NoLeader(ShardId(shard)))
    } else if !news.reaches_leader {
        Err(NotReady::NoServer)
    } else if *standing != Standing::Admitted {
        Err(NotReady::NotAdmitted)
    } else {
        Ok(())
    }
}

fn has_predecessor(own: ServerId, peers: &PeerSet) -> bool {
    let mut successors = peers.members.iter().filter_map(|it| peers.successor_of(it));
    successors.any(|it| it.raft_id == own)
}

/// Whether autopilot leaves `own` without a vote even when it is stable.
fn stays_non_voter(own: ServerId, peers: &PeerSet, state: &ClusterState) -> bool {
    let view = stable_view(own, peers, state);
    view.server(own)
        .is_some_and(|it| it.profile.is_some() && autopilot::promote(&view, it).is_none())
}

/// The leader's view, as far as promotions depend on it, once `own` and the healthy servers are stable.
fn stable_view(own: ServerId, peers: &PeerSet, state: &ClusterState) -> View {
    let server = |member: &Member| {
        let seen = (state.servers.iter()).find(|it| it.raft_id == member.raft_id.0);
        let seen = seen.cloned().unwrap_or_default();
        let healthy = seen.healthy || member.raft_id == own;
        let failed = seen.failed && !healthy;
        let profile = Profile {
            version: seen.upgrade_version,
            read_replica: seen.read_replica,
            meta: [(ZONE_TAG.to_owned(), seen.zone)].into(),
            ..Profile::default()
        };
        Server {
            member: member.clone(),
            profile: (!seen.version.is_empty()).then(|| Arc::new(profile)),
            alive: healthy,
            healthy,
            // Waiting does not help a server that only an operator can make promotable.
            stable: healthy && seen.no_vote_reason.is_empty(),
            silent: failed,
            failed,
            ..Server::default()
        }
    };
    let has_zones = state.servers.iter().any(|it| !it.zone.is_empty());
    View {
        peers: peers.clone(),
        servers: peers.members.iter().map(server).collect(),
        config: AutopilotConfig {
            cleanup_dead_servers: !state.keeps_dead_servers,
            redundancy_zone_tag: if has_zones { ZONE_TAG } else { "" }.to_owned(),
            disable_upgrade_migration: state.upgrade.status == "disabled",
            ..AutopilotConfig::default()
        },
        ..View::default()
    }
}
