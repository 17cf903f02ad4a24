//! Decides which servers are this server's peers, and at which addresses they are reached.
//!
//! The directory holds the newest committed peer set of each shard that the server knows of, from its own
//! replicas or from any peer's greeting. A server that missed changes therefore accepts a leader that it has
//! never heard of, and a removed server learns that it is out.
//!
//! Addresses in a peer set are hints. A member that greets from another address is reached there, but only
//! after its old address has stopped answering as that member: two processes with one raft id, started on
//! copies of a data directory, could lose acknowledged writes.

use std::collections::BTreeMap;

use curia_collections::Collect;
use wire::{
    Hello, Index, Member, PeerSet, ServerId, ShardId,
    incarnation::{Affiliation, Incarnation},
};

use crate::{
    Details, Greeting, LEADERLESS_HOLD, NewerCluster,
    divergence::{explain_divergence, have_diverged},
    floor,
    other_clusters::OtherClusters,
    recovery::explain_epochs_of,
};

/// The known peer set of each shard, by shard number.
pub type PeerSets = Vec<Option<PeerSet>>;

/// The refusal of a server that has the Raft id of a running one.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "server {name} at {address} has the raft id of server {running_name} at {running_address}, which is running: one data \
     directory is a copy of the other; stop the server that runs on the copy, and give it another, empty -data-dir"
)]
pub struct Twin {
    name: String,
    address: String,
    running_name: String,
    running_address: String,
}

/// The decision on a greeting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Admission {
    /// The sender is a peer.
    Accept,
    /// The sender is not, for this reason.
    Refuse(String),
    /// The sender is a member that was known at this other address. Ask who answers there, and call
    /// [`Directory::verified`].
    Verify(String),
}

/// One server's knowledge of its peers.
#[derive(Clone, Debug, Default)]
pub struct Directory {
    own: ServerId,
    process: u64,
    sets: PeerSets,
    /// The addresses of members that have moved: at most [`wire::limits::MEMBERS_MAX`] for each shard.
    hints: BTreeMap<ServerId, String>,
    generation: u64,
    /// No greeting is evidence of a newer cluster before this time, which is `u64::MAX` while there is a leader.
    hold_until_ns: u64,
    /// The last evidence since this server has had a leader.
    newer_cluster: Option<NewerCluster>,
    other_clusters: OtherClusters,
    missed_change: Option<Index>,
}

impl Directory {
    /// The directory of a server that knows no cluster yet. `process` is drawn at each start.
    pub fn new(own: ServerId, process: u64) -> Self {
        Self {
            own,
            process,
            ..Self::default()
        }
    }

    /// This server's raft id.
    pub fn own(&self) -> ServerId {
        self.own
    }

    /// A number that rises with every change.
    pub fn generation(&self) -> u64 {
        self.generation
    }

    /// The known peer sets.
    pub fn sets(&self) -> &PeerSets {
        &self.sets
    }

    /// The system shard's peer set; `None` without a cluster.
    pub fn system(&self) -> Option<&PeerSet> {
        self.sets.first()?.as_ref()
    }

    /// Takes a committed peer set if it is news. The first one must be the system shard's.
    pub fn learn(&mut self, shard: ShardId, peers: &PeerSet) {
        let at = usize::from(shard.0);
        let is_related = self.system().map_or(at == 0, |system| {
            (system.cluster_id, system.epoch) == (peers.cluster_id, peers.epoch)
        });
        if !is_related {
            return;
        }
        if self.sets.is_empty() {
            self.sets = vec![None; usize::from(peers.shards)];
        }
        // Along one log both numbers rise. An old copy can reach the higher index, but follows an earlier system set.
        let is_news = |known: &PeerSet| (peers.follows, peers.index) > (known.follows, known.index);
        if let Some(known) = self.sets.get_mut(at)
            && known.as_ref().is_none_or(is_news)
        {
            *known = Some(peers.clone());
            self.generation += 1;
            self.forget_removed();
        }
    }

    fn forget_removed(&mut self) {
        let sets = || self.sets.iter().flatten();
        let is_member = |id: &ServerId| sets().any(|set| set.member(*id).is_some());
        self.hints.retain(|id, _| is_member(id));
    }

    /// The members of all shards, the system shard's first. A server appears once per shard.
    fn members(&self) -> impl Iterator<Item = &Member> {
        self.sets.iter().flatten().flat_map(|set| &set.members)
    }

    /// Where a member of any shard is reached.
    pub fn address_of(&self, id: ServerId) -> Option<&str> {
        let member = self.members().find(|member| member.raft_id == id)?;
        Some(self.hints.get(&id).unwrap_or(&member.address))
    }

    /// Whether any shard still lists this server.
    pub fn is_listed(&self) -> bool {
        self.address_of(self.own).is_some()
    }

    /// The first shard in which this server has a vote.
    pub fn shard_with_vote(&self) -> Option<ShardId> {
        let mut sets = (0..).map(ShardId).zip(&self.sets);
        let votes = |set: &Option<PeerSet>| set.as_ref().is_some_and(|it| it.is_voter(self.own));
        sets.find(|(_, set)| votes(set)).map(|(shard, _)| shard)
    }

    /// Whether this server, at `own_address`, must search for the members at its `-retry-join` addresses.
    ///
    /// A leader of the system shard does not suffice: two followers that have moved cannot reach each other until
    /// it has committed an address, and another shard may need both for its quorum. A server that the system shard
    /// has removed searches too, while it may have a vote in another shard.
    pub fn needs_search(&self, own_address: &str, has_leader: bool) -> bool {
        self.address_of(self.own)
            .is_some_and(|listed| !has_leader || listed != own_address)
    }

    /// The servers to keep connections to, with their addresses.
    pub fn peers(&self) -> BTreeMap<ServerId, String> {
        let others = self.members().map(|member| member.raft_id);
        let others = others.filter(|id| *id != self.own && self.is_listed());
        let addressed = others.filter_map(|id| Some((id, self.address_of(id)?.to_owned())));
        addressed.collect_map()
    }

    /// Whether this server was removed from the system shard's peer set.
    pub fn is_removed(&self) -> bool {
        self.system()
            .is_some_and(|system| system.member(self.own).is_none())
    }

    /// The evidence that this server's state is outdated. It serves nothing while there is any.
    pub fn newer_cluster(&self) -> Option<&NewerCluster> {
        self.newer_cluster.as_ref()
    }

    /// Records that this server had met a newer cluster before its start. Call it before any shard runs.
    pub fn recall_newer_cluster(&mut self, explanation: String) {
        self.newer_cluster.get_or_insert(NewerCluster {
            is_later_recovery: false,
            explanation,
        });
    }

    /// If this server is a sole voter on an old copy that has changed its peer set alone: the index of a change that
    /// the rest of its cluster has committed without it. The server must stop.
    pub fn missed_change(&self) -> Option<Index> {
        self.missed_change
    }

    /// Records whether this server knows a leader of the system shard. A leader voids all evidence of a newer
    /// cluster, so that a server which was bootstrapped or recovered by mistake cannot stop a working one.
    /// The hold counts from `current_ns`, when the state was last known to be current: a server that was paused has
    /// lost its leader long before it notices.
    pub fn set_has_leader(&mut self, has_leader: bool, current_ns: u64) {
        if has_leader {
            self.hold_until_ns = u64::MAX;
            self.newer_cluster = None;
        } else {
            let hold_ns = LEADERLESS_HOLD.as_nanos() as u64;
            self.hold_until_ns = self.hold_until_ns.min(current_ns + hold_ns);
        }
    }

    /// Keeps what the greeting of a server of this datacenter shows of another cluster. A server that has had no leader
    /// since its start takes evidence at once: its state may be of any age.
    pub fn look_for_newer_cluster(&mut self, greeting: &Greeting, now_ns: u64) {
        // A server without a leader may only have been left behind by this cluster.
        if !greeting.hello.leader.is_empty() {
            self.note_other_cluster(greeting, now_ns);
        }
        if now_ns >= self.hold_until_ns
            && let Some(found) = NewerCluster::find(self, greeting)
        {
            self.newer_cluster = Some(found);
        }
    }

    /// Remembers a server of this datacenter if it [is of another cluster](Self::is_of_other_cluster), and returns
    /// whether it is.
    pub fn note_other_cluster(&mut self, greeting: &Greeting, now_ns: u64) -> bool {
        let is_other = self.is_of_other_cluster(greeting);
        if is_other {
            self.other_clusters.note(greeting, now_ns);
        }
        is_other
    }

    /// The running servers of other clusters, each as `NAME at ADDRESS`.
    pub fn servers_of_other_clusters(&self, now_ns: u64) -> Vec<String> {
        self.other_clusters.running(now_ns)
    }

    /// The clusters that have run beside this one, and so have not replaced it. This server's state was last known to be
    /// current at `current_ns`, which took a quorum.
    pub fn second_clusters(&self, current_ns: u64) -> Vec<String> {
        let clusters = self.other_clusters.met_before(current_ns);
        clusters.map(|cluster| cluster.encode()).collect()
    }

    /// What this server tells clients about its cluster, with its [second clusters](Self::second_clusters).
    pub fn affiliation(&self, current_ns: u64) -> Option<Affiliation> {
        let system = self.system()?;
        let is_voter = system.member(self.own).is_some_and(|member| member.voter);
        Some(Affiliation {
            incarnation: Incarnation {
                cluster: system.cluster_id,
                epoch: system.epoch,
            },
            voters: system.members.iter().filter(|member| member.voter).count(),
            voter: if is_voter { self.own } else { ServerId(0) },
            second_clusters: self.other_clusters.met_before(current_ns).collect(),
        })
    }

    /// Completes this server's Hello with what it knows of its cluster.
    pub fn greeting(&self, mut hello: Hello) -> Greeting {
        if let Some(system) = self.system() {
            let reached = |member: &Member| Member {
                address: (self.hints.get(&member.raft_id))
                    .unwrap_or(&member.address)
                    .clone(),
                ..member.clone()
            };
            hello.members = system.members.iter().map(reached).collect();
            (hello.cluster_id, hello.shards) = (system.cluster_id, system.shards);
            hello.depths = system.depths.clone();
            hello.has_state = true;
        }
        let encoded = |set: &Option<PeerSet>| set.as_ref().map(PeerSet::encode).unwrap_or_default();
        let details = Details {
            process: self.process,
            feature_level: curia_fsm::FEATURE_LEVEL,
            peer_sets: (self.sets.iter())
                .map(|set| encoded(set).to_vec().into())
                .collect(),
            ..Details::default()
        };
        Greeting {
            hello,
            details: Some(details),
        }
    }

    /// Learns from another server's greeting, and decides whether that server is a peer.
    pub fn take_greeting(&mut self, greeting: &Greeting) -> Admission {
        let hello = &greeting.hello;
        let who = format!("server {} at {}", hello.name, hello.address);
        let Some(system) = self.system() else {
            return Admission::Refuse("this server has no cluster yet".to_owned());
        };
        if hello.cluster_id != system.cluster_id {
            return Admission::Refuse(format!(
                "{who} is of cluster {}, this one of {}",
                hello.cluster_id, system.cluster_id
            ));
        }
        let sets = greeting.details.as_ref().map(Details::peer_sets);
        let sets = sets.unwrap_or_default();
        // Before anything is learned from it: a copy may have changed its own peer set.
        if hello.raft_id == self.own {
            return Admission::Refuse(format!(
                "{who} has this server's own raft id {}; was its data directory copied?",
                self.own
            ));
        }
        if let Err(why) = floor::check_greeting(greeting) {
            return Admission::Refuse(why.to_string());
        }
        let never_recovered = PeerSet::default();
        let theirs = sets.iter().flatten().next().unwrap_or(&never_recovered);
        if theirs.epoch != system.epoch {
            return Admission::Refuse(explain_epochs_of(self.own, system, hello, theirs));
        }
        if have_diverged(system, theirs) {
            let is_sole_voter = system.voters().all(|voter| voter.raft_id == self.own);
            // The replica of a sole voter checks a newer set against its log.
            if !is_sole_voter || !theirs.is_newer_than(system) {
                if is_sole_voter && !hello.leader.is_empty() && self.missed_change.is_none() {
                    self.missed_change = Some(theirs.index);
                    self.generation += 1;
                }
                return Admission::Refuse(explain_divergence(&hello.name));
            }
        }
        for (shard, set) in (0..).map(ShardId).zip(&sets) {
            set.iter().for_each(|set| self.learn(shard, set));
        }
        match self.address_of(hello.raft_id) {
            None => Admission::Refuse(format!(
                "{who} (raft id {}) is not in the peer set: it was removed",
                hello.raft_id
            )),
            Some(known) if known == hello.address => Admission::Accept,
            Some(known) => Admission::Verify(known.to_owned()),
        }
    }

    /// Whether the sender of an accepted greeting is still a peer.
    pub fn is_peer(&self, greeting: &Greeting) -> bool {
        let hello = &greeting.hello;
        self.address_of(hello.raft_id) == Some(&hello.address)
    }

    /// Whether the sender of `greeting` is a member of a cluster that takes writes independently of this one.
    pub fn is_of_other_cluster(&self, greeting: &Greeting) -> bool {
        let hello = &greeting.hello;
        let is_member =
            hello.has_state && hello.members.iter().any(|it| it.raft_id == hello.raft_id);
        let Some(system) = self.system().filter(|_| is_member) else {
            return false;
        };
        // A copied data directory and an outage recovery both keep the cluster's id.
        let has_diverged = |details: &Details| {
            let is_copy = hello.raft_id == self.own && details.process != self.process;
            let sets = details.peer_sets();
            is_copy || sets.iter().flatten().any(|it| it.epoch != system.epoch)
        };
        let has_leader = !hello.leader.is_empty();
        hello.cluster_id != system.cluster_id
            || has_leader && greeting.details.as_ref().is_some_and(has_diverged)
    }

    /// Completes an [`Admission::Verify`]. `found` is the greeting of the server at the old address, if any.
    pub fn verified(&mut self, moved: &Greeting, found: Option<&Greeting>) -> Result<(), Twin> {
        let hello = &moved.hello;
        if let Some(found) = found.filter(|found| found.is_twin_of(moved)) {
            return Err(Twin {
                name: hello.name.clone(),
                address: hello.address.clone(),
                running_name: found.hello.name.clone(),
                running_address: found.hello.address.clone(),
            });
        }
        self.hints.insert(hello.raft_id, hello.address.clone());
        // The server may have been removed while its old address was asked.
        self.forget_removed();
        self.generation += 1;
        Ok(())
    }
}
