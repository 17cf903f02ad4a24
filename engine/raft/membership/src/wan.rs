//! The WAN pool: the servers of all datacenters, as one server knows them.
//!
//! There is no gossip. A server probes each other server, and both sides of a probe send a [`WanReport`].
//! A server becomes a member only by answering a probe; whatever is said about it is a hint for where to probe.
//!
//! Tokens are forwarded to members, so a datacenter with a live member is extended only by its own members, by
//! the servers of this datacenter and by an operator. No other cluster can take its name meanwhile, nor can a recovery of
//! its own, which may be a mistake at one server.

use std::{collections::BTreeMap, net::SocketAddr, time::Duration};

use curia_collections::{ColdSort, Collect};
use serde::{Deserialize, Serialize};
use wire::{limits::MEMBERS_MAX, texts};

use crate::floor;

/// The file in a server's data directory with the members in other datacenters.
pub const POOL_FILE: &str = "wan.json";
/// Most datacenters in a pool.
pub const DATACENTERS_MAX: usize = 64;
/// Most addresses that wait for a probe.
pub const HINTS_MAX: usize = 256;
/// Longest name of a datacenter or server, bytes.
const NAME_BYTES_MAX: usize = 255;

/// A server's name in the pool.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct WanName {
    /// Its datacenter.
    pub datacenter: String,
    /// Its node name.
    pub node: String,
}

impl WanName {
    fn is_valid(&self) -> bool {
        let is_allowed = |c: char| matches!(c, 'a'..='z' | '0'..='9' | '-' | '_');
        let fits = |name: &str| (1..=NAME_BYTES_MAX).contains(&name.len());
        fits(&self.datacenter)
            && fits(&self.node)
            && self.datacenter.chars().all(is_allowed)
            && !self.node.contains(char::is_control)
    }
}

/// Consul's `NODE.DATACENTER`.
impl std::fmt::Display for WanName {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}.{}", self.node, self.datacenter)
    }
}

/// What a server says of itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WanServer {
    /// Its name.
    pub name: WanName,
    /// Its node id.
    pub id: String,
    /// Its cluster id.
    pub cluster: String,
    /// The epoch of its peer set, which each outage recovery changes. `None` before it has one, and in an old pool file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub epoch: Option<u64>,
    /// Where other datacenters reach it.
    pub address: SocketAddr,
    /// Its `primary_datacenter`.
    pub primary: String,
    /// Its version of curia.
    pub version: String,
    /// Whether it has ACLs enabled.
    pub acls: bool,
}

impl WanServer {
    /// Refuses a server that an outage recovery has parted from `member`. Its report would evict the other side.
    pub fn check_epoch(&self, member: &Self) -> Result<(), WanRefusal> {
        let epochs = self.epoch.zip(member.epoch);
        if epochs.is_none_or(|(own, theirs)| own == theirs) {
            return Ok(());
        }
        Err(WanRefusal::OtherEpoch(
            self.name.clone(),
            member.name.clone(),
        ))
    }

    /// Refuses a server that is older than the oldest peer.
    pub fn check_release(&self) -> Result<(), floor::TooOld> {
        let name = self.name.to_string();
        floor::check_version(&format!("server {}", name.escape_debug()), &self.version)
    }
}

/// The request and the response of a probe.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WanReport {
    /// The sender.
    pub server: WanServer,
    /// The node names in its peer set.
    pub peers: Vec<String>,
    /// The members that answer it.
    pub alive: Vec<(WanName, SocketAddr)>,
    /// The members that have left, and whether they were pruned.
    pub left: Vec<(WanName, bool)>,
}

/// The state of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum WanStatus {
    /// It answered the last probe.
    Alive,
    /// It did not.
    Failed,
    /// It was removed from its peer set or forced to leave, and is not probed.
    Left,
    /// It has left and is not listed.
    Pruned,
}

/// A server that has answered a probe.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WanMember {
    /// What it said of itself.
    pub server: WanServer,
    /// The address at which it answered.
    pub reached_at: SocketAddr,
    /// Its state.
    pub status: WanStatus,
    /// The smoothed duration of its probes.
    #[serde(skip)]
    pub round_trip: Duration,
    #[serde(skip)]
    last_contact: Duration,
}

/// Why a server may not enter the WAN pool.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WanRefusal {
    /// Its release is below the floor.
    #[error(transparent)]
    TooOld(#[from] floor::TooOld),
    /// Its name cannot be a member's.
    #[error("its node or datacenter name is invalid")]
    InvalidName,
    /// The first server is in another cluster than the second, which is alive in a datacenter of the same name.
    #[error("server {0} is not in the cluster of {1}; give each cluster its own datacenter name")]
    OtherCluster(WanName, WanName),
    /// The first server is in another recovery epoch than the second, which is alive.
    #[error(
        "an outage recovery has parted server {0} from {1}, which is running; stop the one that is not to be kept"
    )]
    OtherEpoch(WanName, WanName),
    /// The pool is at a limit.
    #[error(
        "the WAN pool holds at most {DATACENTERS_MAX} datacenters of {MEMBERS_MAX} servers; remove failed ones with \
         `curia force-leave -wan`"
    )]
    Full,
}

/// Why a datacenter cannot be asked, in Consul's words.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoRoute {
    /// It has no member.
    Unknown,
    /// None of its members is alive.
    Unreachable,
}

impl NoRoute {
    /// The error text.
    pub fn text(self) -> &'static str {
        match self {
            Self::Unknown => texts::NO_PATH_TO_DATACENTER,
            Self::Unreachable => texts::DATACENTER_UNREACHABLE,
        }
    }
}

/// One server's view of the pool, without itself. Times are durations since any fixed moment.
#[derive(Debug)]
pub struct WanPool {
    own: WanName,
    members: BTreeMap<WanName, WanMember>,
    hints: BTreeMap<SocketAddr, WanName>,
}

impl WanPool {
    /// The pool of server `own`. The members of an earlier run count as failed until they answer.
    pub fn new(own: WanName, remembered: Vec<WanMember>) -> Self {
        let members = remembered.into_iter().map(|mut member| {
            member.status = member.status.max(WanStatus::Failed);
            (member.server.name.clone(), member)
        });
        Self {
            own,
            members: members.collect_map(),
            hints: BTreeMap::new(),
        }
    }

    /// All members, by datacenter and name.
    pub fn members(&self) -> impl Iterator<Item = &WanMember> {
        self.members.values()
    }

    fn present<'a>(&'a self, datacenter: &'a str) -> impl Iterator<Item = &'a WanMember> {
        let present = self.members().filter(|it| it.status <= WanStatus::Failed);
        present.filter(move |it| it.server.name.datacenter == datacenter)
    }

    fn alive<'a>(&'a self, datacenter: &'a str) -> impl Iterator<Item = &'a WanMember> {
        (self.present(datacenter)).filter(|it| it.status == WanStatus::Alive)
    }

    /// The live members of a datacenter; at least one.
    pub fn route<'a>(&'a self, datacenter: &'a str) -> Result<Vec<&'a WanMember>, NoRoute> {
        let alive: Vec<_> = self.alive(datacenter).collect();
        match self.present(datacenter).next() {
            None => Err(NoRoute::Unknown),
            Some(_) if alive.is_empty() => Err(NoRoute::Unreachable),
            Some(_) => Ok(alive),
        }
    }

    /// This datacenter, then the others by their median round trip, then the unreachable ones.
    pub fn datacenters(&self) -> Vec<String> {
        let present = self.members().filter(|it| it.status <= WanStatus::Failed);
        let mut others = present
            .map(|member| &member.server.name.datacenter)
            .collect_set();
        others.remove(&self.own.datacenter);
        let mut names: Vec<String> = others.into_iter().cloned().collect();
        names.cold_sort_by_cached_key(|name| {
            let mut trips: Vec<_> = self.alive(name).map(|it| it.round_trip).collect();
            trips.cold_sort();
            trips.get(trips.len() / 2).copied().unwrap_or(Duration::MAX)
        });
        names.insert(0, self.own.datacenter.clone());
        names
    }

    /// What this server sends in a probe or its answer.
    pub fn report(&self, server: WanServer, peers: Vec<String>) -> WanReport {
        let alive = self.members().filter(|it| it.status == WanStatus::Alive);
        let left = self.members().filter(|it| it.status >= WanStatus::Left);
        WanReport {
            server,
            peers,
            alive: (alive.map(|it| (it.server.name.clone(), it.server.address))).collect(),
            left: (left.map(|it| (it.server.name.clone(), it.status == WanStatus::Pruned)))
                .collect(),
        }
    }

    /// Takes note of a probe from anyone who is not [too old](WanServer::check_release).
    pub fn probed_by(&mut self, report: &WanReport) {
        let sender = (report.server.name.clone(), report.server.address);
        for (name, address) in [&sender].into_iter().chain(&report.alive) {
            if self.alive(&name.datacenter).next().is_none() {
                self.hint(name, *address);
            }
        }
    }

    /// The servers of this datacenter are known from the peer set instead.
    fn hint(&mut self, name: &WanName, address: SocketAddr) {
        let is_alive = (self.members.get(name)).is_some_and(|it| it.status == WanStatus::Alive);
        let is_remote = name.datacenter != self.own.datacenter;
        if is_remote && !is_alive && name.is_valid() && self.hints.len() < HINTS_MAX {
            self.hints.insert(address, name.clone());
        }
    }

    /// The addresses to probe now, with the datacenter expected at each. A hint is returned once. `peers` is this
    /// server's peer set, which is probed only while another datacenter is known.
    pub fn targets(&mut self, peers: &[(String, SocketAddr)]) -> BTreeMap<SocketAddr, String> {
        let hints = std::mem::take(&mut self.hints).into_iter();
        let mut targets = hints.map(|(at, name)| (at, name.datacenter)).collect_map();
        let mut is_federated = false;
        for (name, member) in &mut self.members {
            if name.datacenter == self.own.datacenter {
                if !peers.contains(&(name.node.clone(), member.reached_at)) {
                    member.status = member.status.max(WanStatus::Left);
                }
            } else if member.status <= WanStatus::Failed {
                targets.insert(member.reached_at, name.datacenter.clone());
                is_federated = true;
            }
        }
        if is_federated {
            let others = peers.iter().filter(|(node, _)| *node != self.own.node);
            targets.extend(others.map(|(_, at)| (*at, self.own.datacenter.clone())));
        }
        targets
    }

    /// Takes the answer to a probe of `address`. Returns whether the server was not alive before, or why it is
    /// refused.
    pub fn answered(
        &mut self,
        address: SocketAddr,
        report: WanReport,
        round_trip: Duration,
        now: Duration,
    ) -> Result<bool, WanRefusal> {
        let name = report.server.name.clone();
        if name == self.own {
            return Ok(false);
        }
        report.server.check_release()?;
        // Another server may have taken over the address.
        self.fail(|it| it.reached_at == address && it.server.name != name);
        self.make_room(&report.server)?;
        let is_peer = name.datacenter == self.own.datacenter;
        for (other, address) in &report.alive {
            let may_vouch = is_peer || other.datacenter == name.datacenter;
            if may_vouch || self.alive(&other.datacenter).next().is_none() {
                self.hint(other, *address);
            }
        }
        for (other, member) in &mut self.members {
            if other.datacenter == name.datacenter && !report.peers.contains(&other.node) {
                member.status = member.status.max(WanStatus::Left);
            }
        }
        for (other, prune) in &report.left {
            self.force_leave(other, *prune);
        }
        let before = (self.members.get(&name)).filter(|it| it.status == WanStatus::Alive);
        let is_new = before.is_none();
        let member = WanMember {
            server: report.server,
            reached_at: before.map_or(address, |it| it.reached_at),
            status: WanStatus::Alive,
            round_trip: before.map_or(round_trip, |it| (it.round_trip * 3 + round_trip) / 4),
            last_contact: now,
        };
        assert!(
            (self.present(&name.datacenter)).all(|it| it.server.cluster == member.server.cluster),
            "requests for a datacenter go to one cluster"
        );
        self.members.insert(name, member);
        Ok(is_new)
    }

    /// Checks that a server may be a member, and forgets an earlier cluster of its datacenter.
    fn make_room(&mut self, server: &WanServer) -> Result<(), WanRefusal> {
        let (name, datacenter) = (&server.name, &server.name.datacenter);
        if !name.is_valid() {
            return Err(WanRefusal::InvalidName);
        }
        if let Some(other) = (self.alive(datacenter)).find(|it| it.server.cluster != server.cluster)
        {
            return Err(WanRefusal::OtherCluster(
                name.clone(),
                other.server.name.clone(),
            ));
        }
        for member in self.alive(datacenter) {
            server.check_epoch(&member.server)?;
        }
        self.members.retain(|other, member| {
            other.datacenter != *datacenter || member.server.cluster == server.cluster
        });
        if self.members.contains_key(name) {
            return Ok(());
        }
        // Members that have left are dropped to make room.
        let is_full = |pool: &Self| {
            let names = pool.members.keys().map(|it| &it.datacenter);
            let all = names.clone().chain([datacenter, &pool.own.datacenter]);
            all.collect_set().len() > DATACENTERS_MAX
                || names.filter(|it| *it == datacenter).count() >= MEMBERS_MAX
        };
        if is_full(self) {
            self.members.retain(|_, it| it.status <= WanStatus::Failed);
        }
        if is_full(self) {
            Err(WanRefusal::Full)
        } else {
            Ok(())
        }
    }

    /// Takes note that `address` does not answer. Returns the member that was alive there.
    pub fn silent(&mut self, address: SocketAddr) -> Option<WanName> {
        self.fail(|member| member.reached_at == address)
    }

    fn fail(&mut self, is_meant: impl Fn(&WanMember) -> bool) -> Option<WanName> {
        let mut members = self.members.values_mut();
        let member = members.find(|it| it.status == WanStatus::Alive && is_meant(it))?;
        member.status = WanStatus::Failed;
        Some(member.server.name.clone())
    }

    /// Marks a member as left, unless it is alive.
    pub fn force_leave(&mut self, name: &WanName, prune: bool) {
        let member = self.members.get_mut(name);
        if let Some(member) = member.filter(|it| it.status != WanStatus::Alive) {
            let status = [WanStatus::Left, WanStatus::Pruned][usize::from(prune)];
            member.status = member.status.max(status);
        }
    }

    /// Forgets the members that have been silent for `timeout`.
    pub fn reap(&mut self, now: Duration, timeout: Duration) {
        (self.members).retain(|_, it| now.saturating_sub(it.last_contact) < timeout);
    }
}
