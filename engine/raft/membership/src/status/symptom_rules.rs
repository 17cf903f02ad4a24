//! The rules for what clients notice: writes that fail or are slow. They apply whether or not a cause is known.

use super::{
    Figures, Observation, Problem, Status,
    Verdict::{Critical, Warning},
    cluster::Cluster,
    document::counted,
    memory_rules, ms_text,
    server_rules::DISK_REMEDY,
    wait::JOIN_REMEDY,
};

/// The mean duration from which the commits of a second are slow.
pub(super) const SLOW_COMMIT_MS: f64 = 100.0;
/// The recent seconds with slow commits that make a problem. A snapshot or a change of leader causes fewer.
pub(super) const SLOW_SECONDS_MIN: u64 = 3;
/// The wait of an entry for its quorum from which commits have stalled.
pub(super) const STALLED_COMMIT_MS: u64 = 3000;

const QUORUM_REMEDY: &str = "Start the missing servers or repair the network, and do not restart those that run. \
                             Only if they are lost for good, use `curia operator raft recover`.";
const REFUSED_REMEDY: &str =
    "Servers run, but refuse each other. Correct the cause that each server-refused names.";
const SYMPTOM_REMEDY: &str = "If no other problem names the cause, see `curia operator events` and `curia operator top`, \
                              and check the servers' CPU load, disks and network.";

impl Status {
    /// The status where a server tells only that it knows no leader. `why` is its error.
    pub fn without_figures(why: &str) -> Self {
        let message = format!("the contacted server knows no leader, and gives no figures: {why}");
        let remedy = "Run `curia status` on that server, as root or as its user, where it names the cause. The other \
                      servers may be down, cut off, or refuse this one. Do not restart those that run.";
        Self::of(vec![Problem::new(Critical, "no-leader", message, remedy)])
    }

    /// The status at a server that is no longer a member. `name` is empty if it is not known.
    pub fn at_removed_server(name: &str) -> Self {
        let message =
            "the contacted server was removed from the cluster, and serves nothing".to_owned();
        let remedy = "The cluster itself may be well: run `curia status` on a member. Stop this server. To add it again, \
                      move its data directory aside, and start it with retry_join and without bootstrap.";
        let problem = Problem {
            server: name.to_owned(),
            ..Problem::new(Critical, "server-removed", message, remedy)
        };
        Self {
            answered_by: name.to_owned(),
            ..Self::of(vec![problem])
        }
    }

    /// The status at a server that has met a newer cluster. `name` is empty if it is not known, and `why` is its error.
    pub fn at_outdated_server(name: &str, why: &str) -> Self {
        let remedy = "The newer cluster may be well: run `curia status` on one of its servers, before you change this one.";
        let problem = Problem {
            server: name.to_owned(),
            ..Problem::new(Critical, "server-outdated", why.to_owned(), remedy)
        };
        Self {
            answered_by: name.to_owned(),
            ..Self::of(vec![problem])
        }
    }

    /// The status at a client agent that no server serves. `why` is its error.
    pub fn without_servers(why: &str) -> Self {
        let message = format!("no server serves this client agent: {why}");
        let remedy = "The cluster itself may be well: run `curia status` on a server. If it is, correct what this error \
                      names in the agent's configuration, or repair the network.";
        Self::of(vec![Problem::new(Critical, "no-server", message, remedy)])
    }
}

/// The problem of `count` writes that found no leader or server, or whose outcome is unknown.
pub(super) fn failed_writes(count: u64) -> Option<Problem> {
    let message = format!("{} failed in the last 10 s", counted(count, "write"));
    let problem = Problem::new(Warning, "failed-writes", message, SYMPTOM_REMEDY);
    (count > 0).then(|| problem.with_figure(count as f64, "writes"))
}

/// The problem of slow writes at the agent `name`.
pub(super) fn slow_commits(figures: &Figures, name: &str) -> Option<Problem> {
    let slow = figures
        .slow_commits
        .filter(|it| it.seconds >= SLOW_SECONDS_MIN)?;
    let message = format!("writes take {} at {name}", ms_text(slow.ms));
    Some(Problem::new(Warning, "slow-commits", message, SYMPTOM_REMEDY).with_figure(slow.ms, "ms"))
}

impl Cluster<'_> {
    /// The worst symptom of consensus, which implies the lesser ones, and the writes that found no room.
    pub(super) fn symptoms(&self) -> impl Iterator<Item = Problem> {
        let failed = self.reports().map(|it| it.refusals.failed_writes).sum();
        let worst = self
            .no_quorum()
            .or_else(|| self.no_leader())
            .or_else(|| self.stalled_commits())
            .or_else(|| failed_writes(failed))
            .or_else(|| self.slowest_commits());
        worst.into_iter().chain(self.refused_writes())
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
        let voters = self.voters().count();
        let remedy = if voters == 0 {
            let wait = self.reports().find_map(|figures| figures.waits.first());
            wait.map_or(JOIN_REMEDY, |wait| &wait.remedy)
        } else if self.voters().any(|voter| self.refusal(voter).is_some()) {
            REFUSED_REMEDY
        } else {
            QUORUM_REMEDY
        };
        let message = match voters {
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
            Problem::new(Critical, "no-quorum", message, remedy)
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
        let remedy = if self.reports().any(|figures| !figures.waits.is_empty()) {
            "Servers that wait take no part in an election. Their problems say how to end each wait."
        } else {
            "An election takes a few seconds. If this lasts, see `curia operator events` and the servers' logs."
        };
        Some(
            Problem::new(Critical, "no-leader", message, remedy)
                .with_figure(shards.len() as f64, "shards"),
        )
    }

    fn stalled_commits(&self) -> Option<Problem> {
        let ms = self.reports().map(|it| it.commit_wait_ms).max()?;
        let message = format!("a write has waited {} for its quorum", ms_text(ms as f64));
        let problem = Problem::new(Critical, "stalled-commits", message, SYMPTOM_REMEDY);
        (ms >= STALLED_COMMIT_MS).then(|| problem.with_figure(ms as f64, "ms"))
    }

    fn slowest_commits(&self) -> Option<Problem> {
        let all = self
            .members
            .iter()
            .filter_map(|it| slow_commits(it.figures()?, &it.name));
        all.reduce(|one, other| if other.value > one.value { other } else { one })
    }

    /// The refusals that no full voter explains: a write may be too large, or the full server silent.
    fn refused_writes(&self) -> impl Iterator<Item = Problem> {
        let memory_remedy = memory_rules::remedy(self.voters().filter_map(Observation::figures));
        let refused = |kind, lacking: &str, remedy: &str, of: fn(&Figures) -> (u64, bool)| {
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
        let memory = refused("memory-full", "memory", &memory_remedy, |it| {
            (it.refusals.memory, it.is_memory_full)
        });
        let disk = refused("disk-full", "disk space", DISK_REMEDY, |it| {
            (it.refusals.disk, it.is_disk_full)
        });
        memory.into_iter().chain(disk)
    }
}
