//! The scenes of the liveness mode: which fault stays in place, and at which server.

use std::net::Ipv4Addr;

use clap::ValueEnum;
use curia_harness::SERVER_PORT;

use super::lock_recipe::CONSUL_LOCK_RETRIES;
use crate::verify::nemesis::faults::Need;

/// The share of the packets that [`Scene::Loss`] drops. With less, clients seldom suffer in every second. With more,
/// servers time out, and even a status that ignores slow commits is seldom healthy.
const LOSS_PERCENT: u8 = 15;

/// One lasting fault. When it begins, the leader leads all shards.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Scene {
    /// The leader's disk hangs.
    HungLeader,
    /// The same, while a follower returns that needs entries from that disk.
    HungLeaderLag,
    /// A follower's disk hangs.
    HungFollower,
    /// All packets between the leader and the other agents are dropped.
    SilentLeader,
    /// The same for a follower.
    SilentFollower,
    /// All packets between the leader and a follower are dropped.
    Cut,
    /// Only those to the leader.
    CutToLeader,
    /// Only those to the follower.
    CutToFollower,
    /// A firewall drops the connections that a follower opens to the leader. Those of the leader work.
    FirewallToLeader,
    /// The reverse.
    FirewallToFollower,
    /// All packets between the followers are dropped, so the leader must not stop.
    CutFollowers,
    /// A follower and its client agent are cut off, and the follower restarts. No lock may get two holders.
    CutOffRestart,
    /// 15 % of the packets between all agents are dropped, so the status must not be healthy.
    Loss,
    /// No fault, and ordinary load. The status must be healthy, and a server may stop.
    Calm,
    /// No fault, but crowds of a thousand clients. There must be no election, moved client agent or failed request.
    Crowd,
}

impl Scene {
    /// Its name on the command line and in reports.
    pub fn name(self) -> String {
        let value = self.to_possible_value().expect("no scene is hidden");
        value.get_name().to_owned()
    }

    /// Whether a disk hangs.
    pub(super) fn hangs(self) -> bool {
        matches!(
            self,
            Self::HungLeader | Self::HungLeaderLag | Self::HungFollower
        )
    }

    /// Whether one server or one link has a fault, so that the bounds on staleness and outages apply.
    pub(super) fn has_bounds(self) -> bool {
        !matches!(
            self,
            Self::CutFollowers | Self::CutOffRestart | Self::Loss | Self::Calm | Self::Crowd
        )
    }

    /// Whether the clients of some agent are certain to suffer.
    pub fn has_suffering(self) -> bool {
        matches!(self, Self::SilentLeader | Self::SilentFollower | Self::Loss)
    }

    /// How often the monitor of a lock repeats a failed read.
    pub(super) fn monitor_retries(self) -> u32 {
        match self {
            Self::CutOffRestart => CONSUL_LOCK_RETRIES,
            _ => 0,
        }
    }

    /// What it needs from the host.
    pub fn needs(self) -> impl Iterator<Item = Need> {
        [Need::Filter]
            .into_iter()
            .chain(self.hangs().then_some(Need::Recorder))
    }

    /// Those of the two servers that the bounds exempt.
    pub(super) fn victims<T>(self, leader: T, follower: T) -> Vec<T> {
        match self {
            Self::HungLeader | Self::HungLeaderLag | Self::SilentLeader => vec![leader],
            Self::HungFollower | Self::SilentFollower | Self::CutOffRestart => vec![follower],
            Self::CutFollowers | Self::Loss | Self::Calm | Self::Crowd => Vec::new(),
            _ => vec![leader, follower],
        }
    }

    /// The packets that are dropped, as matches of nftables. Applications always reach their own agent.
    pub(super) fn dropped(
        self,
        leader: Ipv4Addr,
        follower: Ipv4Addr,
        servers: &[Ipv4Addr],
    ) -> Vec<String> {
        let way = |from, to| format!("ip saddr {from} ip daddr {to}");
        let firewall = |from, to| format!("{} tcp dport {SERVER_PORT}", way(from, to));
        let silence = |ip| {
            let sides = ["saddr", "daddr"].into_iter();
            let ports = |side| {
                ["sport", "dport"].map(|port| format!("ip {side} {ip} tcp {port} {SERVER_PORT}"))
            };
            sides.flat_map(ports).collect()
        };
        match self {
            Self::HungLeader
            | Self::HungLeaderLag
            | Self::HungFollower
            | Self::CutOffRestart
            | Self::Calm
            | Self::Crowd => Vec::new(),
            Self::SilentLeader => silence(leader),
            Self::SilentFollower => silence(follower),
            Self::Cut => vec![way(follower, leader), way(leader, follower)],
            Self::CutToLeader => vec![way(follower, leader)],
            Self::CutToFollower => vec![way(leader, follower)],
            Self::FirewallToLeader => vec![firewall(follower, leader)],
            Self::FirewallToFollower => vec![firewall(leader, follower)],
            Self::CutFollowers => {
                let followers = || servers.iter().copied().filter(|it| *it != leader);
                let from = |from| {
                    followers()
                        .filter(move |to| *to != from)
                        .map(move |to| way(from, to))
                };
                followers().flat_map(from).collect()
            }
            Self::Loss => ["sport", "dport"]
                .map(|port| {
                    format!("tcp {port} {SERVER_PORT} numgen random mod 100 < {LOSS_PERCENT}")
                })
                .to_vec(),
        }
    }
}
