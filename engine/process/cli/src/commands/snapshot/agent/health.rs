//! Registers the snapshot agent as a service, and keeps its checks up to date.
//!
//! A thread repeats the agent's status at every heartbeat, so the checks expire soon after the agent dies,
//! and a registration that the server has lost comes back. A failure here never stops a backup.

use std::{
    sync::{mpsc, mpsc::RecvTimeoutError},
    thread,
    thread::JoinHandle,
    time::{Duration, Instant},
};

use serde_json::{Value, json};

use super::{LOG, service_id};
use crate::{
    client::{Client, path_of},
    error::CliError,
    format::durations,
};

/// The TTL of both checks.
const CHECK_TTL: Duration = Duration::from_secs(30);
/// Between two updates of the checks. Also the longest wait for a response.
const HEARTBEAT: Duration = Duration::from_secs(10);
/// A backup is overdue after two intervals, but no earlier than this.
const OVERDUE_AFTER_MIN: Duration = Duration::from_secs(60);
/// The check names of Consul's agent, which alerts may match.
const ALIVE: &str = "Consul Snapshot Agent Alive";
const SAVING: &str = wire::texts::SAVING_SNAPSHOTS;

/// What the checks report.
#[derive(Clone, Debug, Default)]
pub(super) struct Status {
    pub(super) leader_since: Option<Instant>,
    /// The end and the outcome of this agent's last backup.
    pub(super) last_backup: Option<(Instant, Result<String, String>)>,
}

impl Status {
    /// The status and output of the check [`SAVING`]; `None` if the agent should not have it.
    fn saving(&self, now: Instant, interval: Duration) -> Option<(&'static str, String)> {
        let limit = (interval * 2).max(OVERDUE_AFTER_MIN);
        let is_recent = |time: Instant| now.saturating_duration_since(time) < limit;
        match (self.leader_since, &self.last_backup) {
            // A failure stays visible after the agent has given up the lock, until a successor has had time.
            (_, Some((ended, Err(why)))) if is_recent(*ended) => Some(("critical", why.clone())),
            (None, _) => None,
            (_, Some((ended, Ok(saved)))) if is_recent(*ended) => Some(("passing", saved.clone())),
            (Some(since), _) if is_recent(since) => {
                Some(("warning", "The first backup is in progress".into()))
            }
            (Some(_), _) => {
                let limit = durations::print(limit);
                Some(("critical", format!("No backup has ended for {limit}")))
            }
        }
    }
}

/// The service of this agent.
pub(super) struct Service {
    pub(super) client: Client,
    pub(super) name: String,
    /// Zero keeps the service of a dead agent.
    pub(super) deregister_after: Duration,
    pub(super) interval: Duration,
}

/// The thread that maintains a [`Service`].
pub(super) struct Reporter {
    updates: mpsc::Sender<Status>,
    thread: JoinHandle<()>,
}

impl Reporter {
    pub(super) fn start(mut service: Service) -> Self {
        service.client = service.client.with_timeout(HEARTBEAT);
        let (updates, received) = mpsc::channel();
        let thread = thread::spawn(move || service.maintain(&received));
        Self { updates, thread }
    }

    pub(super) fn report(&self, status: &Status) {
        // The thread ends only after the sender is dropped.
        let _ = self.updates.send(status.clone());
    }

    /// Deregisters the service.
    pub(super) fn stop(self) {
        drop(self.updates);
        let _ = self.thread.join();
    }
}

impl Service {
    fn maintain(&self, updates: &mpsc::Receiver<Status>) {
        let (id, _reservation) = service_id::reserve(&self.name, &self.client.url("", &[]));
        let (mut status, mut registered, mut last_error) = (Status::default(), None, None);
        loop {
            let error = self.update(&id, &status, &mut registered).err();
            if let Some(why) = &error {
                registered = None;
                if error != last_error {
                    log::warn!(target: LOG, "Cannot update the service {id} and its checks: {why}");
                }
            }
            last_error = error;
            match updates.recv_timeout(HEARTBEAT) {
                Ok(next) => status = updates.try_iter().last().unwrap_or(next),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => break,
            }
        }
        if let Err(why) = self.put(&path_of("/v1/agent/service/deregister", &id), &[], None) {
            log::warn!(target: LOG, "Cannot deregister the service {id}: {why}");
        }
    }

    /// `registered`: whether the registration includes [`SAVING`]; `None` if there may be no registration.
    fn update(
        &self,
        id: &str,
        status: &Status,
        registered: &mut Option<bool>,
    ) -> Result<(), CliError> {
        let role = match status.leader_since {
            Some(_) => "Leader",
            None => "Standby",
        };
        let mut checks = vec![(format!("{id}:alive"), ALIVE, "passing", role.to_owned())];
        let saving = status.saving(Instant::now(), self.interval);
        let has_saving = Some(saving.is_some());
        checks
            .extend(saving.map(|(state, output)| (format!("{id}:saving"), SAVING, state, output)));
        if *registered != has_saving {
            let definitions = checks
                .iter()
                .map(|(id, name, state, _)| self.check(id, name, state));
            let service =
                json!({"ID": id, "Name": self.name, "Checks": definitions.collect::<Value>()});
            let replace = ["replace-existing-checks=true".to_owned()];
            self.put("/v1/agent/service/register", &replace, Some(service))?;
            *registered = has_saving;
        }
        for (id, _, state, output) in checks {
            let update = json!({"Status": state, "Output": output});
            self.put(&path_of("/v1/agent/check/update", &id), &[], Some(update))?;
        }
        Ok(())
    }

    fn check(&self, id: &str, name: &str, state: &str) -> Value {
        let ttl = durations::print(CHECK_TTL);
        let mut check = json!({"CheckID": id, "Name": name, "Status": state, "TTL": ttl});
        // Not on the other check: a live agent whose backups fail must stay visible.
        if name == ALIVE && !self.deregister_after.is_zero() {
            check["DeregisterCriticalServiceAfter"] =
                durations::print(self.deregister_after).into();
        }
        check
    }

    fn put(&self, path: &str, query: &[String], body: Option<Value>) -> Result<(), CliError> {
        let body = body.map(|body| body.to_string()).unwrap_or_default();
        self.client
            .put(path, query, body.as_bytes())?
            .success()
            .map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_saving_check_follows_leadership_and_the_last_backup() {
        let start = Instant::now();
        let minute = |minutes: u64| start + Duration::from_secs(60 * minutes);
        let (saved, failed) = (Some(Ok("saved")), Some(Err("failed")));
        // The agent leads from minute 0, and its last backup ended in minute 5.
        for (is_leader, outcome, now, expected) in [
            (false, None, 6, None),
            (false, saved, 6, None),
            (false, failed, 124, Some("critical")),
            (false, failed, 125, None),
            (true, None, 119, Some("warning")),
            (true, None, 120, Some("critical")),
            (true, saved, 124, Some("passing")),
            (true, saved, 125, Some("critical")),
            (true, failed, 6, Some("critical")),
            (true, failed, 125, Some("critical")),
        ] {
            let status = Status {
                leader_since: is_leader.then_some(start),
                last_backup: outcome
                    .map(|outcome| (minute(5), outcome.map(String::from).map_err(String::from))),
            };
            let found = status.saving(minute(now), Duration::from_secs(3600));
            let found = found.map(|(state, _)| state);
            assert_eq!(found, expected, "{is_leader} {outcome:?} {now}");
        }
    }
}
