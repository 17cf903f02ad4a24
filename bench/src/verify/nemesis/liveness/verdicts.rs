//! An operator's requests: the status at each agent, and the stop of each server that `may-stop` approves.
//!
//! [`curia_checker::verdicts`] judges the answers.

use std::{
    ops::Range,
    slice::from_ref,
    thread::{Scope, sleep},
    time::Duration,
};

use curia_checker::{
    liveness::Measure,
    verdicts::{Status, judge_calm, judge_suffering},
};
use curia_harness::{
    PATIENCE,
    acl::{self, ROOT},
    poll,
};
use serde_json::Value;

use super::application::{Application, Shared};
use crate::{
    Result,
    harness::{cluster::operator::ANSWER_MAX, http},
    verify::nemesis::servers::Servers,
};

/// Between two requests for an agent's status.
const STATUS_PACE: Duration = Duration::from_secs(1);
/// Writes must still succeed this long after a server's exit, which is more than an election timeout.
const AFTER_EXIT: Duration = Duration::from_secs(2);
/// How long such writes are awaited.
const OUTAGE_MAX: Duration = Duration::from_nanos(2 * Measure::Stop.bound_ns());
/// The statuses during suffering that [`await_suffering`] waits for.
const SUFFERING_STATUSES: usize = 20;
/// The problem that outlasts its fault by up to 15 minutes, and so says nothing about the present.
const FREQUENT_ELECTIONS: &str = "frequent-elections";

/// The verdicts of `may-stop` in one scene.
#[derive(Debug, Default)]
pub struct Stops {
    /// Each server that was stopped, and the time from its signal until nemesis went on, ns.
    pub approved: Vec<(String, Range<u64>)>,
    /// The number of refusals.
    pub refused: usize,
}

impl Application<'_> {
    /// Starts to record this agent's status.
    pub(super) fn start_statuses<'s>(&'s self, scope: &'s Scope<'s, '_>) {
        self.shared.repeat(scope, STATUS_PACE, move |_| {
            let status = self.status();
            self.shared.record().statuses.push(status);
        });
    }

    fn status(&self) -> Status {
        let called_ns = self.shared.now_ns();
        let document = self.ask_as_operator("/v1/operator/status");
        Status {
            agent: self.name.clone(),
            called_ns,
            health: document.and_then(|it| health(&it, self.shared.small_disk.as_deref())),
        }
    }

    /// `None` if there is no verdict, as without a leader.
    fn may_stop(&self, server: &str) -> Option<bool> {
        let path = format!("/v1/operator/autopilot/may-stop?node={server}");
        self.ask_as_operator(&path).ok()?["Safe"].as_bool()
    }

    /// The document of any response. A failure is not recorded as one of the applications.
    fn ask_as_operator(&self, path: &str) -> std::result::Result<Value, String> {
        let request = http::get(&acl::with(path, ROOT), self.address());
        let response =
            http::fetch(self.address(), &request, ANSWER_MAX).map_err(|it| it.to_string())?;
        serde_json::from_slice(&response.body).map_err(|_| {
            format!(
                "{} {}",
                response.status,
                String::from_utf8_lossy(&response.body)
            )
        })
    }
}

/// The server with the `small_disk` rightly has `disk-low`. That is no false alarm, and no report of a fault either.
fn health(status: &Value, small_disk: Option<&str>) -> std::result::Result<(), String> {
    let all = status["Problems"].as_array().map_or(&[][..], Vec::as_slice);
    let problems = Vec::from_iter(all.iter().filter_map(|problem| {
        let [kind, server, message] =
            ["Kind", "Server", "Message"].map(|it| problem[it].as_str().unwrap_or_default());
        let is_ignored =
            kind == FREQUENT_ELECTIONS || (kind == "disk-low" && small_disk == Some(server));
        (!is_ignored).then(|| format!("{kind} {server}: {message}"))
    }));
    if status["Verdict"] == "healthy" || (problems.is_empty() && !all.is_empty()) {
        return Ok(());
    }
    Err(format!("{}: {}", status["Verdict"], problems.join("; ")))
}

/// Waits until the status is healthy at every agent, or with `may_be_busy` until slow writes bear its warnings out.
pub(super) fn wait_healthy(
    applications: &[Application],
    may_be_busy: bool,
    patience: Duration,
) -> std::result::Result<(), String> {
    poll(patience, || {
        applications.iter().try_for_each(|it| {
            let status = it.status();
            if may_be_busy
                && judge_calm(from_ref(&status), &it.shared.record().all_writes).excused > 0
            {
                return Ok(());
            }
            status.health.map_err(|why| {
                // Each status asks all servers, which must not become a load.
                sleep(STATUS_PACE / 4);
                format!("at {} after {patience:?}: {why}", it.name)
            })
        })
    })
}

/// Waits until enough statuses since `began_ns` can be judged, which under packet loss is a matter of chance.
pub(super) fn await_suffering(shared: &Shared, began_ns: u64) {
    // A scene without any fails by its report.
    let _ = poll(PATIENCE, || {
        sleep(STATUS_PACE);
        let mut statuses = shared.record().statuses.clone();
        statuses.retain(|it| it.called_ns >= began_ns);
        let writes = shared.record().all_writes.clone();
        (judge_suffering(&statuses, &writes).count() >= SUFFERING_STATUSES)
            .then_some(())
            .ok_or(())
    });
}

/// Asks each of the `candidates` whether it may stop, the leader first, and stops it if so. None is started again, so
/// each verdict must also count the earlier stops.
pub(super) fn stop_approved(
    servers: &mut Servers,
    applications: &[Application],
    candidates: &[usize],
) -> Result<Stops> {
    let leader = servers.leader();
    let mut candidates = candidates.to_vec();
    candidates.sort_by_key(|at| Some(*at) != leader);
    let mut stops = Stops::default();
    for at in candidates {
        let Application { name, shared, .. } = &applications[at];
        match applications[at].may_stop(name) {
            None => {}
            Some(false) => stops.refused += 1,
            Some(true) => {
                let began_ns = shared.now_ns();
                servers.stop(at)?;
                sleep(AFTER_EXIT);
                let goes_on = await_writes(shared);
                stops
                    .approved
                    .push((name.clone(), began_ns..shared.now_ns()));
                if !goes_on {
                    break;
                }
            }
        }
    }
    Ok(stops)
}

/// Whether a new write to each shard succeeds in time.
fn await_writes(shared: &Shared) -> bool {
    let since_ns = shared.now_ns();
    let served = poll(OUTAGE_MAX, || {
        let record = shared.record();
        let recent = record
            .all_writes
            .iter()
            .rev()
            .take_while(|it| it.period.end >= since_ns);
        let served = recent.filter(|it| it.is_served && it.period.start >= since_ns);
        let has_all =
            (0..shared.prefixes.len()).all(|shard| served.clone().any(|it| it.shard == shard));
        has_all.then_some(()).ok_or(())
    });
    served.is_ok()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_the_expected_problems_count_as_healthy() {
        let is_healthy = |verdict: &str, problems: &[(&str, &str)]| {
            let problems = Vec::from_iter(
                problems
                    .iter()
                    .map(|(kind, server)| json!({"Kind": kind, "Server": server})),
            );
            let status = json!({"Verdict": verdict, "Problems": problems});
            health(&status, Some("small")).is_ok()
        };
        assert!(is_healthy("healthy", &[]));
        assert!(is_healthy(
            "warning",
            &[("disk-low", "small"), (FREQUENT_ELECTIONS, "")]
        ));
        assert!(!is_healthy("warning", &[]));
        assert!(!is_healthy("warning", &[("disk-low", "large")]));
        assert!(!is_healthy(
            "warning",
            &[("disk-low", "small"), ("slow-disk", "small")]
        ));
    }
}
