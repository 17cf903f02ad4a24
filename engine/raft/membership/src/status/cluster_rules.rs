//! Combines the observations of all members: leaders, quorum, round trips and the verdict.

use std::cmp::Reverse;

use super::{
    Figures, KnownLeader, Observation, Problem, ServerRow, Status,
    Verdict::{self, Critical},
    document::counted,
    server_rules::{self, DISK_REMEDY, MEMORY_REMEDY, SLOW_ROUND_TRIP_MS},
};
use crate::view::quorum;

const QUORUM_REMEDY: &str = "Start the missing servers or repair the network, and do not restart those that run. \
                             Only if they are lost for good, use `curia operator raft recover`.";

/// The status of the cluster whose `members` the server `answered_by` has observed.
pub fn assess(answered_by: &str, members: &[Observation], shows_accessors: bool) -> Status {
    let cluster = Cluster::new(answered_by, members);
    let mut problems = Vec::from_iter(cluster.no_quorum().or_else(|| cluster.no_leader()));
    problems.extend(cluster.refused_writes());
    let mut servers = Vec::new();
    for member in members {
        let own = cluster.problems_of(member, shows_accessors);
        servers.push(cluster.row(member, &own));
        problems.extend(own);
    }
    problems.sort_by_key(|it| Reverse(it.severity));
    let mut summary = match problems.len() {
        0 => "no problems".to_owned(),
        count => counted(count as u64, "problem"),
    };
    let unknown = members
        .iter()
        .filter(|it| it.responds() && it.figures().is_none());
    if let count @ 1.. = unknown.count() {
        summary += &format!(
            "; no figures from {} of an earlier release",
            counted(count as u64, "server")
        );
    }
    Status {
        verdict: problems.first().map_or(Verdict::Healthy, |it| it.severity),
        summary,
        answered_by: answered_by.to_owned(),
        leader: cluster
            .leader()
            .map(|it| it.name.clone())
            .unwrap_or_default(),
        voters: Some(cluster.voters().count()),
        voters_responding: Some(cluster.responding()),
        quorum: Some(cluster.quorum()),
        problems,
        servers,
    }
}

impl Status {
    /// The status where a server tells only that it knows no leader. `why` is its error.
    pub fn without_figures(why: &str) -> Self {
        let message = format!("the contacted server knows no leader, and gives no figures: {why}");
        Self::only(Problem::new(Critical, "no-leader", message, QUORUM_REMEDY))
    }

    /// The status at a client agent that no server serves. `why` is its error.
    pub fn without_servers(why: &str) -> Self {
        let message = format!("no server serves this client agent: {why}");
        let remedy = "Start the servers or repair the network. A server that has had no leader since its start may admit \
                      no client agent: run `curia status` there.";
        Self::only(Problem::new(Critical, "no-server", message, remedy))
    }

    fn only(problem: Problem) -> Self {
        Self {
            verdict: problem.severity,
            summary: counted(1, "problem"),
            answered_by: String::new(),
            leader: String::new(),
            voters: None,
            voters_responding: None,
            quorum: None,
            problems: vec![problem],
            servers: Vec::new(),
        }
    }
}

/// The round trip in which a server reaches a quorum of `voters`, from the known ones to the other voters. One distant
/// server thus raises only its own figure.
pub fn quorum_round_trip_ms(mut known_ms: Vec<f64>, voters: usize) -> Option<f64> {
    known_ms.sort_by(f64::total_cmp);
    known_ms.truncate((voters / 2).max(1));
    known_ms.pop()
}

/// Each direction has its own connection, and clients' traffic may fill one of them.
fn round_trip_between(one: &Observation, other: &Observation) -> Option<f64> {
    let measured = |(from, to): (&Observation, &Observation)| {
        from.figures()?.round_trips_ms.get(&to.id).copied()
    };
    [(one, other), (other, one)]
        .into_iter()
        .filter_map(measured)
        .reduce(f64::min)
}

fn named_leader(figures: &Figures, shard: usize) -> Option<KnownLeader> {
    *figures.leaders.get(shard)?
}

struct Cluster<'a> {
    answered_by: &'a str,
    members: &'a [Observation],
    /// By shard; never empty.
    leaders: Vec<Option<&'a Observation>>,
}

impl<'a> Cluster<'a> {
    fn new(answered_by: &'a str, members: &'a [Observation]) -> Self {
        let reports = || members.iter().filter_map(Observation::figures);
        // The leader of the latest term, unless it says itself that it has stepped down.
        let leader = |shard| {
            let id = reports()
                .filter_map(|it| named_leader(it, shard))
                .max()?
                .raft_id;
            let agrees =
                |own: &Figures| named_leader(own, shard).is_some_and(|it| it.raft_id == id);
            members
                .iter()
                .find(|it| it.id == id && it.figures().is_none_or(agrees))
        };
        let shards = reports().map(|it| it.leaders.len()).fold(1, usize::max);
        Self {
            answered_by,
            members,
            leaders: (0..shards).map(leader).collect(),
        }
    }

    fn leader(&self) -> Option<&'a Observation> {
        self.leaders[0]
    }

    fn voters(&self) -> impl Iterator<Item = &'a Observation> {
        self.members.iter().filter(|it| it.is_voter)
    }

    fn responding(&self) -> usize {
        self.voters().filter(|it| it.responds()).count()
    }

    fn quorum(&self) -> usize {
        quorum(self.voters().count())
    }

    fn no_quorum(&self) -> Option<Problem> {
        // Another server that leads may reach voters that this one does not.
        let is_led = self
            .leader()
            .is_some_and(|it| it.responds() && it.name != self.answered_by);
        let responding = self.responding();
        if is_led || responding >= self.quorum() {
            return None;
        }
        let message = match self.voters().count() {
            0 => format!(
                "{} has not formed or joined a cluster yet",
                self.answered_by
            ),
            voters => format!(
                "{} reaches {responding} of {}, and writes need {}",
                self.answered_by,
                counted(voters as u64, "voter"),
                self.quorum()
            ),
        };
        Some(
            Problem::new(Critical, "no-quorum", message, QUORUM_REMEDY)
                .with_figure(responding as f64, "servers"),
        )
    }

    fn no_leader(&self) -> Option<Problem> {
        let shards = (0..self.leaders.len()).filter(|shard| self.leaders[*shard].is_none());
        let shards = Vec::from_iter(shards.map(|shard| shard.to_string()));
        let message = match shards.len() {
            0 => return None,
            all if all == self.leaders.len() => "the cluster has no leader".to_owned(),
            _ => format!("these shards have no leader: {}", shards.join(", ")),
        };
        let remedy = "An election takes a few seconds. If this lasts, see `curia operator events` and the servers' logs.";
        Some(
            Problem::new(Critical, "no-leader", message, remedy)
                .with_figure(shards.len() as f64, "shards"),
        )
    }

    /// The refusals that no full voter explains: a write may be too large, or the full server silent.
    fn refused_writes(&self) -> impl Iterator<Item = Problem> {
        let refused = |kind, lacking: &str, remedy, of: fn(&Figures) -> (u64, bool)| {
            let reports = || self.voters().filter_map(Observation::figures).map(of);
            let count: u64 = reports().map(|(count, _)| count).sum();
            let is_explained = reports().any(|(_, is_full)| is_full);
            let message = format!(
                "the cluster has just refused {} for lack of {lacking}",
                counted(count, "write")
            );
            let problem = Problem::new(Critical, kind, message, remedy);
            (count > 0 && !is_explained).then(|| problem.with_figure(count as f64, "writes"))
        };
        let memory = refused("memory-full", "memory", MEMORY_REMEDY, |it| {
            (it.refusals.memory, it.is_memory_full)
        });
        let disk = refused("disk-full", "disk space", DISK_REMEDY, |it| {
            (it.refusals.disk, it.is_disk_full)
        });
        memory.into_iter().chain(disk)
    }

    /// The round trip to a quorum, or to a leader if that is longer and not the leader's own problem.
    fn round_trip_ms(&self, member: &Observation) -> Option<f64> {
        let to_quorum = |from: &Observation| {
            let known = self
                .voters()
                .filter(|it| it.responds())
                .filter_map(|to| round_trip_between(from, to));
            quorum_round_trip_ms(known.collect(), self.voters().count())
        };
        let leaders = self.members.iter().filter(|it| {
            self.leaders
                .iter()
                .flatten()
                .any(|leader| leader.id == it.id)
        });
        let near = leaders.filter(|it| to_quorum(it).is_none_or(|ms| ms < SLOW_ROUND_TRIP_MS));
        let to_leaders = near.filter_map(|leader| round_trip_between(member, leader));
        to_leaders
            .chain(to_quorum(member))
            .reduce(f64::max)
            .filter(|_| member.responds())
    }

    fn problems_of(&self, member: &Observation, shows_accessors: bool) -> Vec<Problem> {
        let mut problems = Vec::new();
        if !member.responds() {
            problems.push(server_rules::unreachable(self.answered_by));
        }
        if let Some(figures) = member.figures() {
            problems.extend(server_rules::own_problems(
                figures,
                member.is_voter,
                shows_accessors,
            ));
            if self.leaders.iter().all(Option::is_some) {
                problems.extend(server_rules::behind(figures));
            }
        }
        problems.extend(
            self.round_trip_ms(member)
                .and_then(server_rules::slow_network),
        );
        for problem in &mut problems {
            problem.server.clone_from(&member.name);
        }
        problems
    }

    fn row(&self, member: &Observation, problems: &[Problem]) -> ServerRow {
        let figures = member.figures();
        let state = match figures.map(|it| named_leader(it, 0)) {
            _ if !member.responds() => "unreachable",
            _ if self.leader().is_some_and(|it| it.id == member.id) => "leader",
            Some(Some(leader)) if leader.raft_id != member.id => "follower",
            Some(_) => "no-leader",
            None => "unknown",
        };
        let otherwise = figures.map_or(Verdict::Unknown, |_| Verdict::Healthy);
        ServerRow {
            name: member.name.clone(),
            address: member.address.clone(),
            voter: member.is_voter,
            version: figures.map(|it| it.version.clone()),
            state: state.to_owned(),
            verdict: problems
                .iter()
                .map(|it| it.severity)
                .max()
                .unwrap_or(otherwise),
            flush_ms: figures.and_then(|it| it.flush).map(|it| it.ms),
            round_trip_ms: self.round_trip_ms(member),
            state_age_ms: figures.and_then(|it| it.state_age_ms),
            state_bytes: figures.map(|it| it.state_bytes),
            state_capacity_bytes: figures.map(|it| it.state_capacity_bytes),
            disk_free_bytes: figures.and_then(|it| it.disk_free_bytes),
            certificate_expiry_seconds: figures
                .and_then(|it| it.certificates.iter().map(|it| it.left_s).min()),
        }
    }
}
