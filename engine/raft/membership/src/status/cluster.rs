//! Combines the observations of all members, and applies the rules to them.

use curia_collections::ColdSort;
use curia_fault::planted;

use super::{
    Figures, KnownLeader, Observation, Problem, ServerRow, Status, Verdict, Wait, agent_rules,
    document::counted, server_rules,
};
use crate::view::quorum;

/// The status of the cluster whose `members` the server `answered_by` has observed.
pub fn assess(answered_by: &str, members: &[Observation], shows_accessors: bool) -> Status {
    let own = members.iter().filter(|it| it.name == answered_by);
    let mut own = own.filter_map(Observation::figures);
    // The members refuse a removed server, so their silence says nothing about them.
    if own.clone().any(|it| it.is_removed) {
        return Status::at_removed_server(answered_by);
    }
    // The advice for a lost quorum would make a second cluster of this server.
    if let Some(why) = own.clone().find_map(|figures| figures.outdated.as_ref()) {
        return Status::at_outdated_server(answered_by, why);
    }
    let cluster = Cluster::new(answered_by, members);
    let (mut servers, mut causes) = (Vec::new(), Vec::new());
    for member in members {
        let own = cluster.problems_of(member, shows_accessors);
        servers.push(cluster.row(member, &own));
        causes.extend(own);
    }
    let mut problems = Vec::from_iter(cluster.symptoms().chain(causes).chain(cluster.risks()));
    problems.extend(cluster.low_level());
    problems.extend(cluster.unfinished_steps());
    if planted!(SymptomsIgnored) {
        problems
            .retain(|it| !["slow-commits", "failed-writes", "packet-loss"].contains(&&*it.kind));
    }
    let mut status = Status {
        answered_by: answered_by.to_owned(),
        time_ms: own.next().map(|figures| figures.time_ms),
        leader: cluster
            .leader()
            .map(|it| it.name.clone())
            .unwrap_or_default(),
        voters: Some(cluster.voters().count()),
        voters_responding: Some(cluster.responding()),
        quorum: Some(cluster.quorum()),
        hold: cluster.hold(),
        recommendations: cluster.recommendations(),
        servers,
        ..Status::of(problems)
    };
    for member in members {
        if let Some(figures) = member.figures() {
            status.add_insecure(&member.name, figures);
        }
    }
    // The dashboard shows only this.
    if let Some(hold) = &status.hold {
        status.summary += &format!("; feature level {} is held", hold.feature_level);
    }
    if !status.recommendations.is_empty() {
        let count = status.recommendations.len() as u64;
        status.summary += &format!("; {}", counted(count, "recommendation"));
    }
    let is_unknown = |member: &&Observation| member.responds() && member.figures().is_none();
    let unknown = members.iter().filter(is_unknown).count() as u64;
    if unknown > 0 {
        status.summary += &format!(
            "; no figures from {} of another release",
            counted(unknown, "server")
        );
    }
    status
}

/// Whether a shard has no leader although all members respond, as for a moment in each leadership transfer.
pub fn may_be_handing_over(members: &[Observation]) -> bool {
    let leaders = Cluster::new("", members).leaders;
    members.len() > 1
        && members.iter().all(Observation::responds)
        && leaders.iter().any(Option::is_none)
}

fn named_leader(figures: &Figures, shard: usize) -> Option<KnownLeader> {
    *figures.leaders.get(shard)?
}

/// The members, as one server has observed them.
pub(super) struct Cluster<'a> {
    pub(super) answered_by: &'a str,
    pub(super) members: &'a [Observation],
    /// By shard; never empty.
    pub(super) leaders: Vec<Option<&'a Observation>>,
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

    pub(super) fn leader(&self) -> Option<&'a Observation> {
        self.leaders[0]
    }

    pub(super) fn voters(&self) -> impl Iterator<Item = &'a Observation> {
        self.members.iter().filter(|it| it.is_voter)
    }

    pub(super) fn responding(&self) -> usize {
        let runs =
            |voter: &&Observation| voter.responds() || self.loses_full_packets(voter).is_some();
        self.voters().filter(runs).count()
    }

    pub(super) fn quorum(&self) -> usize {
        quorum(self.voters().count())
    }

    pub(super) fn has_leaders(&self) -> bool {
        self.leaders.iter().all(Option::is_some)
    }

    pub(super) fn reports(&self) -> impl Iterator<Item = &'a Figures> {
        self.members.iter().filter_map(Observation::figures)
    }

    /// The name and the time of the server whose clock is the median.
    fn median_clock(&self) -> Option<(&'a str, u64)> {
        let clock = |it: &'a Observation| Some((&*it.name, it.figures()?.time_ms));
        let mut clocks = Vec::from_iter(self.members.iter().filter_map(clock));
        clocks.cold_sort_by_key(|(_, time_ms)| *time_ms);
        Some(clocks[clocks.len().checked_sub(1)? / 2])
    }

    fn problems_of(&self, member: &Observation, shows_accessors: bool) -> Vec<Problem> {
        let mut problems = Vec::new();
        if let Some(figures) = member.figures() {
            problems.extend(server_rules::own_problems(
                figures,
                member.is_voter,
                shows_accessors,
            ));
            problems.extend(agent_rules::own_problems(figures));
            problems.extend(figures.waits.iter().map(Wait::problem));
            if self.has_leaders() && figures.waits.is_empty() {
                problems.extend(server_rules::behind(figures));
            }
            problems.extend(
                self.median_clock()
                    .and_then(|(name, time_ms)| agent_rules::clock_skew(figures, name, time_ms)),
            );
        }
        problems.extend(self.network_problems(member));
        problems.extend(self.missing_hold(member));
        for problem in &mut problems {
            problem.server.clone_from(&member.name);
        }
        problems
    }

    fn row(&self, member: &Observation, problems: &[Problem]) -> ServerRow {
        let figures = member.figures();
        let state = match figures.map(|it| named_leader(it, 0)) {
            _ if !member.responds() && self.refusal(member).is_some() => "refused",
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
            shards_led: self.shards_led_by(member),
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
