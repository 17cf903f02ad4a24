//! The rules for the risks of a whole cluster: its failure tolerance, elections, client agents, sessions, backups and replication.

use std::time::Duration;

use curia_collections::ColdSort;

use super::{
    Figures, Observation, Problem, Verdict::Warning, cluster::Cluster, document::counted, ms_text,
    server_rules,
};

/// Most unplanned elections within [`FAILOVERS_WINDOW`] that are no problem.
pub const FAILOVERS_MAX: usize = 3;
/// See [`FAILOVERS_MAX`].
pub const FAILOVERS_WINDOW: Duration = Duration::from_secs(15 * 60);
/// The snapshot agents' default lock. The key outlasts them, and so shows that a cluster has had one.
pub const SNAPSHOT_LOCK_KEY: &str = "consul-snapshot/lock";
/// The time without an archive from which backups are missing.
pub(super) const NO_BACKUP_S: u64 = 24 * 3600;

impl Cluster<'_> {
    /// The problems that belong to no single server, and that clients may not notice yet.
    pub(super) fn risks(&self) -> impl Iterator<Item = Problem> {
        let leader = self.leader().and_then(Observation::figures);
        let all = [
            leader.and_then(|it| self.unhealthy_server(it)),
            self.no_failure_tolerance(),
            self.frequent_elections(),
            leader.and_then(attaching_agents),
            leader.and_then(|it| self.too_many_agents(it)),
            self.current_reports().find_map(stalled_sessions),
            self.current_reports()
                .find_map(failing_backups)
                .or_else(|| self.no_backup()),
            leader.and_then(failing_replication),
        ];
        all.into_iter().flatten()
    }

    /// The figures of the servers whose state is current.
    pub(super) fn current_reports(&self) -> impl Iterator<Item = &Figures> {
        self.reports()
            .filter(|it| server_rules::behind(it).is_none())
    }

    /// Autopilot's limits are tighter than those of `server-unreachable` and `server-behind`.
    fn unhealthy_server(&self, leader: &Figures) -> Option<Problem> {
        let message = "autopilot has found a server unhealthy for 10 s".to_owned();
        let remedy = "Find it with `curia operator autopilot state`, and check its disk, its load and its connection to the leader.";
        (leader.has_unhealthy_server && self.members.iter().all(is_current))
            .then(|| Problem::new(Warning, "server-unhealthy", message, remedy))
    }

    fn no_failure_tolerance(&self) -> Option<Problem> {
        let voters = self.voters().count();
        let current = self.voters().filter(|it| is_current(it)).count();
        let mut reports = self.voters().filter_map(Observation::figures);
        let is_single = voters == 1 && !reports.any(|it| it.expects_peers);
        if is_single || current != self.quorum() || !self.has_leaders() {
            return None;
        }
        let remedy = match voters {
            1 => {
                "Add servers until three vote. To keep a single one, set its bootstrap_expect to 1, and run \
                  `curia force-leave -prune` for each former server."
            }
            2 => {
                "Add a third server. If one has joined, `curia operator autopilot state` shows whether it votes."
            }
            _ => "Stop no further server, and bring back or replace those that are missing.",
        };
        let message = format!(
            "one more failure loses the quorum, with {current} of {} available",
            counted(voters as u64, "voter")
        );
        Some(
            Problem::new(Warning, "no-failure-tolerance", message, remedy)
                .with_figure(current as f64, "servers"),
        )
    }

    fn frequent_elections(&self) -> Option<Problem> {
        let count: usize = self.reports().map(|it| it.failovers).sum();
        let window = ms_text(FAILOVERS_WINDOW.as_millis() as f64);
        let message = format!("the leader was lost at least {count} times in the last {window}");
        let remedy = "See their causes with `curia operator events`. On slow machines, raise performance.raft_multiplier.";
        let problem = Problem::new(Warning, "frequent-elections", message, remedy);
        (count > FAILOVERS_MAX).then(|| problem.with_figure(count as f64, "elections"))
    }

    /// A server that does not respond is the one that is down. Otherwise the largest may fail.
    fn too_many_agents(&self, leader: &Figures) -> Option<Problem> {
        let responding = self.members.iter().filter(|it| it.responds());
        let mut limits: Vec<_> =
            Option::from_iter(responding.map(|member| Some(member.figures()?.links_max)))?;
        limits.cold_sort();
        limits.truncate(self.members.len().max(2) - 1);
        let (live, room) = (
            leader.fleet?.live,
            limits.into_iter().fold(0, usize::saturating_add),
        );
        let servers = match self.members.len() {
            1 => "the server has",
            _ => "with one server down the others have",
        };
        let message = format!(
            "{live} client agents are alive, but {servers} memory and file descriptors for {room}"
        );
        let remedy = "Raise the servers' memory limit or their limit of open files (ulimit -n), or add servers.";
        let problem = Problem::new(Warning, "too-many-agents", message, remedy);
        (live > room).then(|| problem.with_figure(live as f64, "agents"))
    }

    /// Any server may make an archive, so the rule needs the figures of all.
    fn no_backup(&self) -> Option<Problem> {
        let all = self
            .members
            .iter()
            .map(|it| Some(it.figures()?.without_archive_s));
        let seconds = all.min().flatten()?;
        let message = format!(
            "no server has made a backup for {}",
            ms_text(seconds as f64 * 1e3)
        );
        let remedy = format!(
            "Start the snapshot agent, or run `curia snapshot save`. If this cluster needs no backups, delete the key {SNAPSHOT_LOCK_KEY}."
        );
        let problem = Problem::new(Warning, "no-backup", message, &remedy);
        (self.current_reports().any(|it| it.has_had_snapshot_agent) && seconds >= NO_BACKUP_S)
            .then(|| problem.with_figure(seconds as f64, "seconds"))
    }
}

fn is_current(member: &Observation) -> bool {
    member.responds() && member.figures().and_then(server_rules::behind).is_none()
}

fn attaching_agents(leader: &Figures) -> Option<Problem> {
    let fleet = leader
        .fleet
        .filter(|it| it.is_attaching && it.attached < it.live)?;
    let message = format!(
        "client agents are still attaching, which delays their failure detection: {} of {} are attached",
        fleet.attached, fleet.live
    );
    let remedy =
        "Wait, and restart no server. If the number does not rise, check the servers' CPU load.";
    let problem = Problem::new(Warning, "agents-attaching", message, remedy);
    Some(problem.with_figure(fleet.attached as f64, "agents"))
}

fn stalled_sessions(figures: &Figures) -> Option<Problem> {
    let message = "for 10 s a shard has not applied the creations and ends of sessions".to_owned();
    let remedy = "Check that each shard has a leader with room on its disk, and that the servers reach each other.";
    figures
        .are_sessions_stalled
        .then(|| Problem::new(Warning, "stalled-sessions", message, remedy))
}

fn failing_backups(figures: &Figures) -> Option<Problem> {
    let message = "no snapshot agent saves its backups".to_owned();
    let remedy = "See the snapshot agents' logs, or the checks of the service consul-snapshot. If the machine of one \
                  is gone for good, run `curia force-leave -prune NODE`.";
    figures
        .are_backups_failing
        .then(|| Problem::new(Warning, "backups-failing", message, remedy))
}

fn failing_replication(leader: &Figures) -> Option<Problem> {
    let remedy =
        "See `curia operator replication status`, and `curia status` in the primary datacenter.";
    Some(Problem::new(
        Warning,
        "replication-failing",
        leader.replication_error.clone()?,
        remedy,
    ))
}
