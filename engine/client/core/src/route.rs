//! Selects the server that the client connects to next.
//!
//! Sans-io. The client tries the leader first, then the members that servers reported, then the seeds;
//! each once per round, with growing pauses between rounds. If a server still reports a leader that has
//! just failed, the client does not go back to that leader. It stays with the reporting server, which
//! forwards requests, and asks it again later.

use std::{
    net::{IpAddr, SocketAddr},
    time::{Duration, Instant},
};

use curia_wire::{ClusterId, Hello, limits};

use crate::clusters::{Answer, ClusterChoice, Judgement, name_of};

/// How long reports that a failed server is the leader are ignored.
const FAILED_LEADER_AVOIDED: Duration = Duration::from_secs(1);
/// First pause between two rounds; doubled up to `PAUSE_MAX`.
const PAUSE_MIN: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// Most consecutive redirects before the client stays with the connected server.
const REDIRECTS_MAX: usize = 3;
/// Most member addresses that a client remembers.
const ADDRESSES_MAX: usize = 64;

/// What to do next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RouteStep {
    /// Connect.
    Dial(SocketAddr),
    /// All servers failed: wait.
    Pause(Duration),
}

/// The decision on a server's Hello.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Use this server; `leads` is true if it is the leader.
    Stay { leads: bool },
    /// Another server is the leader, or must be asked first: the next step connects to it.
    Elsewhere,
    /// The server cannot be used, for the given reason.
    Unusable(String),
}

#[derive(Clone, Debug)]
pub struct Route {
    seeds: Vec<SocketAddr>,
    members: Vec<SocketAddr>,
    leader: Option<SocketAddr>,
    tried: Vec<SocketAddr>,
    failed: Vec<(SocketAddr, Instant)>,
    redirects: usize,
    pause: Duration,
    jitter: u32,
    cluster: ClusterId,
    choice: ClusterChoice,
    /// A server whose cluster could not be chosen before the others were tried.
    deferred: Option<SocketAddr>,
}

impl Route {
    /// A route that begins at `seeds`; `seed` spreads the pauses of many clients.
    pub fn new(seeds: &[SocketAddr], seed: u32) -> Self {
        Self {
            seeds: seeds.to_vec(),
            members: Vec::new(),
            leader: None,
            tried: Vec::new(),
            failed: Vec::new(),
            redirects: 0,
            pause: PAUSE_MIN,
            jitter: seed | 1,
            cluster: ClusterId::default(),
            choice: ClusterChoice::default(),
            deferred: None,
        }
    }

    /// Replaces the seeds, whose host names have been resolved again.
    pub fn set_seeds(&mut self, seeds: Vec<SocketAddr>) {
        self.seeds = seeds;
    }

    /// The addresses that it began with.
    pub fn seeds(&self) -> &[SocketAddr] {
        &self.seeds
    }

    /// The members that a server has reported last.
    pub fn members(&self) -> &[SocketAddr] {
        &self.members
    }

    /// The cluster of the first usable server, which the route keeps to; nil before that.
    pub fn cluster(&self) -> ClusterId {
        self.cluster
    }

    /// The choice among that cluster and its recoveries, which the clones of this route share.
    pub fn choice(&self) -> &ClusterChoice {
        &self.choice
    }

    /// The next attempt. A server counts as tried from here on.
    pub fn next(&mut self, now: Instant) -> RouteStep {
        let leader = self
            .leader
            .filter(|&leader| !self.failed_lately(leader, now));
        let known = leader.iter().chain(&self.members).chain(&self.seeds);
        let untried = known
            .copied()
            .filter(|address| !self.tried.contains(address));
        // Prefer the first server that has not failed recently.
        if let Some(address) = untried.min_by_key(|&address| self.failed_lately(address, now)) {
            self.tried.push(address);
            return RouteStep::Dial(address);
        }
        self.tried.clear();
        self.leader = self.leader.or(self.deferred.take());
        let pause = self.pause.mul_f64(self.next_jitter());
        self.pause = (2 * self.pause).min(PAUSE_MAX);
        RouteStep::Pause(pause)
    }

    /// A factor between 0.75 and 1.25 (xorshift32).
    fn next_jitter(&mut self) -> f64 {
        self.jitter ^= self.jitter << 13;
        self.jitter ^= self.jitter >> 17;
        self.jitter ^= self.jitter << 5;
        0.75 + f64::from(self.jitter) / f64::from(u32::MAX) / 2.0
    }

    /// Decides whether the server at `address`, which has sent `hello`, is of the client's cluster.
    pub fn judge(&self, address: SocketAddr, hello: &Hello, now: Instant) -> Judgement {
        if !self.cluster.is_nil() && self.cluster != hello.cluster_id {
            self.choice.missed(&name_of(address), now);
            let (name, theirs, ours) = (&hello.name, hello.cluster_id, self.cluster);
            return Judgement::Refuse(format!("server {name} is of cluster {theirs}, not {ours}"));
        }
        let known = self.members.iter().chain(&self.seeds).chain([&address]);
        let addresses = Vec::from_iter(known.copied().map(name_of));
        let answer = Answer::of(hello, !hello.leader.is_empty());
        (self.choice).judge(&name_of(address), &answer, &addresses, now)
    }

    /// Evaluates the Hello of the server at `address`.
    pub fn answered(&mut self, address: SocketAddr, hello: &Hello, now: Instant) -> Verdict {
        if hello.protocol != limits::PROTOCOL_VERSION {
            let (theirs, ours) = (hello.protocol, limits::PROTOCOL_VERSION);
            return Verdict::Unusable(format!(
                "server {} speaks protocol version {theirs}, this client {ours}",
                hello.name
            ));
        }
        if hello.shards == 0 || hello.cluster_id.is_nil() {
            let name = &hello.name;
            return Verdict::Unusable(format!("server {name} is not part of a cluster yet"));
        }
        match self.judge(address, hello, now) {
            Judgement::Use => self.cluster = hello.cluster_id,
            Judgement::Wait => {
                self.deferred = Some(address);
                return Verdict::Elsewhere;
            }
            Judgement::Refuse(why) => return Verdict::Unusable(why),
        }
        self.learn_members(hello.members.iter().map(|member| &member.address[..]));
        let leads = !hello.leader.is_empty() && hello.leader == hello.address;
        if !leads && self.redirects < REDIRECTS_MAX && self.follow(&hello.leader, now) {
            self.redirects += 1;
            // This server responded, so it may be tried again if the leader does not.
            self.tried.clear();
            return Verdict::Elsewhere;
        }
        Verdict::Stay { leads }
    }

    /// Marks the connection as useful: when it is lost, all servers may be tried without a pause.
    ///
    /// Until then the server counts as tried, so that a server that answers only the Hello is not redialed in
    /// a tight loop.
    pub fn settled(&mut self) {
        (self.redirects, self.pause) = (0, PAUSE_MIN);
        self.tried.clear();
    }

    /// Records `leader` as the leader and returns true, if it is a usable address that has not failed
    /// recently.
    pub fn follow(&mut self, leader: &str, now: Instant) -> bool {
        let leader = usable(leader).filter(|&leader| !self.failed_lately(leader, now));
        if let Some(leader) = leader {
            self.leader = Some(leader);
        }
        leader.is_some()
    }

    /// The connection to `address`, or the attempt to make one, failed.
    pub fn failed(&mut self, address: SocketAddr, now: Instant) {
        self.failed.retain(|(old, at)| {
            *old != address && now.saturating_duration_since(*at) < FAILED_LEADER_AVOIDED
        });
        self.failed.push((address, now));
        self.choice.missed(&name_of(address), now);
        if self.leader == Some(address) {
            self.leader = None;
        }
    }

    fn failed_lately(&self, address: SocketAddr, now: Instant) -> bool {
        self.failed.iter().any(|(failed, at)| {
            *failed == address && now.saturating_duration_since(*at) < FAILED_LEADER_AVOIDED
        })
    }

    fn learn_members<'a>(&mut self, addresses: impl Iterator<Item = &'a str>) {
        let members: Vec<_> = addresses.filter_map(usable).take(ADDRESSES_MAX).collect();
        if !members.is_empty() {
            self.members = members;
        }
    }
}

/// An address that can be connected to.
fn usable(address: &str) -> Option<SocketAddr> {
    let address: SocketAddr = address.parse().ok()?;
    let nowhere = |ip: IpAddr| ip.is_unspecified();
    (!nowhere(address.ip()) && address.port() != 0).then_some(address)
}

#[cfg(test)]
mod tests {
    use curia_wire::{Member, ServerId, Uuid};

    use super::*;

    fn address(n: u8) -> SocketAddr {
        format!("127.0.0.{n}:8300").parse().unwrap()
    }

    /// Server `n` of three, which takes `leader` for the leader (0: none).
    fn hello(n: u8, leader: u8) -> Hello {
        Hello {
            protocol: limits::PROTOCOL_VERSION,
            name: format!("node-{n}"),
            address: address(n).to_string(),
            cluster_id: Uuid([7; 16]),
            shards: 1,
            leader: if leader == 0 {
                String::new()
            } else {
                address(leader).to_string()
            },
            members: (1..=3)
                .map(|n| Member {
                    raft_id: ServerId(u64::from(n)),
                    address: address(n).to_string(),
                    ..Member::default()
                })
                .collect(),
            ..Hello::default()
        }
    }

    fn after_ms(ms: u64) -> Instant {
        static START: std::sync::LazyLock<Instant> = std::sync::LazyLock::new(Instant::now);
        *START + Duration::from_millis(ms)
    }

    #[test]
    fn every_server_is_tried_once_per_round() {
        let now = after_ms(0);
        let mut route = Route::new(&[address(1), address(2)], 1);
        for _ in 0..2 {
            assert_eq!(route.next(now), RouteStep::Dial(address(1)));
            assert_eq!(route.next(now), RouteStep::Dial(address(2)));
            assert!(matches!(route.next(now), RouteStep::Pause(_)));
        }
    }

    #[test]
    fn pauses_grow_and_end() {
        let mut route = Route::new(&[], 12345);
        let mut pauses = (0..20).map(|_| match route.next(after_ms(0)) {
            RouteStep::Pause(pause) => pause,
            step => panic!("{step:?}"),
        });
        let first = pauses.next().unwrap();
        assert!(first >= PAUSE_MIN.mul_f64(0.75) && first <= PAUSE_MIN.mul_f64(1.25));
        let last = pauses.last().unwrap();
        assert!(last >= PAUSE_MAX.mul_f64(0.75) && last <= PAUSE_MAX.mul_f64(1.25));
    }

    #[test]
    fn a_follower_leads_to_the_leader() {
        let now = after_ms(0);
        let mut route = Route::new(&[address(1)], 1);
        assert_eq!(route.next(now), RouteStep::Dial(address(1)));
        assert_eq!(
            route.answered(address(1), &hello(1, 2), now),
            Verdict::Elsewhere
        );
        assert_eq!(route.next(now), RouteStep::Dial(address(2)));
        assert_eq!(
            route.answered(address(2), &hello(2, 2), now),
            Verdict::Stay { leads: true }
        );
    }

    /// The leader was killed; the followers have not noticed and still name it.
    #[test]
    fn a_dead_leader_is_not_gone_back_to() {
        let now = after_ms(0);
        let mut route = Route::new(&[address(2)], 1);
        route.next(now);
        route.answered(address(2), &hello(2, 2), now);
        route.settled();
        route.failed(address(2), now);
        assert_eq!(route.next(now), RouteStep::Dial(address(1)));
        assert_eq!(
            route.answered(address(1), &hello(1, 2), now),
            Verdict::Stay { leads: false }
        );
        let later = now + FAILED_LEADER_AVOIDED;
        assert!(route.follow(&address(2).to_string(), later));
    }

    /// A leader that cannot be reached: the follower that named it is used.
    #[test]
    fn an_unreachable_leader_falls_back() {
        let now = after_ms(0);
        let mut route = Route::new(&[address(1)], 1);
        route.next(now);
        assert_eq!(
            route.answered(address(1), &hello(1, 2), now),
            Verdict::Elsewhere
        );
        assert_eq!(route.next(now), RouteStep::Dial(address(2)));
        route.failed(address(2), now);
        assert_eq!(route.next(now), RouteStep::Dial(address(1)));
        assert_eq!(
            route.answered(address(1), &hello(1, 2), now),
            Verdict::Stay { leads: false }
        );
    }

    #[test]
    fn servers_that_name_each_other_are_stayed_with() {
        let now = after_ms(0);
        let mut route = Route::new(&[address(1)], 1);
        let verdicts: Vec<_> = (0..=REDIRECTS_MAX)
            .map(|n| {
                let (here, there) = if n % 2 == 0 { (1, 2) } else { (2, 1) };
                assert_eq!(route.next(now), RouteStep::Dial(address(here)));
                route.answered(address(here), &hello(here, there), now)
            })
            .collect();
        assert_eq!(
            verdicts[..REDIRECTS_MAX],
            vec![Verdict::Elsewhere; REDIRECTS_MAX]
        );
        assert_eq!(verdicts[REDIRECTS_MAX], Verdict::Stay { leads: false });
    }

    #[test]
    fn unknown_servers_are_of_no_use() {
        let now = after_ms(0);
        let mut route = Route::new(&[address(1)], 1);
        let unusable = |route: &mut Route, hello: Hello, why: &str| {
            let verdict = route.answered(address(1), &hello, now);
            let Verdict::Unusable(text) = verdict else {
                panic!("{verdict:?}")
            };
            assert!(text.contains(why), "{text}");
        };
        let alone = Hello {
            shards: 0,
            ..hello(1, 1)
        };
        unusable(&mut route, alone, "not part of a cluster yet");
        let newer = Hello {
            protocol: 9,
            ..hello(1, 1)
        };
        unusable(&mut route, newer, "protocol version 9");
        assert!(matches!(
            route.answered(address(1), &hello(1, 1), now),
            Verdict::Stay { .. }
        ));
        let other = Hello {
            cluster_id: Uuid([8; 16]),
            ..hello(1, 1)
        };
        unusable(&mut route, other, "is of cluster 08080808");
    }
}
