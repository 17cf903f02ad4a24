//! Sends a request to one of the agents of `CURIA_ADDRESSES`.
//!
//! A write that reaches a frozen agent has an unknown outcome. So an agent first has to name a leader, unless it has
//! just answered. A request about the agent itself goes only to the first address: `curia leave` must stop no other.
//!
//! Invariant: a write goes to a second agent only if the first cannot have acted on it.

mod search;
mod supervised;

use std::{
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        mpsc::{self, Receiver, RecvTimeoutError},
    },
    thread,
    time::{Duration, Instant},
};

use curia_client_core::clusters::ClusterChoice;
use ureq::{Error, Timeout};
use wire::{FailureKind, error_code::ErrorCode};

use super::{Begun, Called, Client, Effect, Reply, endpoint::Endpoint, partial};
use crate::error::CliError;

/// How long an agent that has answered is used without a probe.
const TRUSTED_FOR: Duration = Duration::from_secs(1);
/// How long a search waits for a better agent than one that it has.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// Between two probes of an agent that has not answered a read.
const PROBE_INTERVAL: Duration = Duration::from_secs(3);

/// Several agents, and the one in use.
pub(super) struct List {
    endpoints: Vec<Arc<Endpoint>>,
    choice: Mutex<Choice>,
    cluster: ClusterChoice,
}

#[derive(Clone, Copy, Default)]
struct Choice {
    at: usize,
    /// When it last served; `None` after a failure.
    served: Option<Instant>,
}

impl List {
    pub(super) fn new(endpoints: Vec<Arc<Endpoint>>) -> Self {
        Self {
            endpoints,
            choice: Mutex::default(),
            cluster: ClusterChoice::default(),
        }
    }

    fn choice(&self) -> MutexGuard<'_, Choice> {
        self.choice.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn record(&self, at: usize, serves: bool) {
        let served = serves.then(Instant::now);
        let mut choice = self.choice();
        if serves || choice.at == at {
            *choice = Choice { at, served };
        }
    }
}

impl Client {
    /// Whether it has several agents.
    pub(crate) fn has_list(&self) -> bool {
        self.list.is_some()
    }

    /// The same client with only its first agent.
    pub(crate) fn first_only(self) -> Self {
        Self { list: None, ..self }
    }

    /// The same client with only one agent that serves now, for requests that belong together.
    pub(crate) fn chosen_only(&self) -> Result<Self, CliError> {
        match &self.list {
            Some(list) => Ok(self.at(list, self.choose(list, None)?)),
            None => Ok(self.clone()),
        }
    }

    /// Whether another agent than the one in use knows a leader. That one is used from now on.
    pub(crate) fn moves_to_leader(&self) -> bool {
        self.list.as_ref().is_some_and(|list| {
            let at = list.choice().at;
            self.finds_leader_beside(list, at)
        })
    }

    /// Makes `attempt` with a client of one agent, and then of others while that is safe. No search outlasts `deadline`.
    pub(super) fn send(
        &self,
        path: &str,
        effect: Effect,
        timeout: Duration,
        deadline: Option<Instant>,
        mut attempt: impl FnMut(&Self) -> Called,
    ) -> Result<Begun, CliError> {
        let Some(list) = self.list_for(path) else {
            return self.begun(attempt(self), effect, timeout);
        };
        let mut tried = Vec::new();
        let mut at = self.choose(list, deadline)?;
        loop {
            let one = self.at(list, at);
            let called = attempt(&one);
            let is_repeatable = called
                .as_ref()
                .is_err_and(|error| effect == Effect::Repeatable || curia_https::is_unsent(error));
            let begun = one.begun(called, effect, timeout);
            let (serves, is_declined) = match &begun {
                Ok(Begun::Open(_, response)) => (!partial::lacks_leader(response.headers()), false),
                Ok(Begun::Whole(reply)) => (
                    reply.status < 500 && !reply.lacks_leader,
                    is_declined(reply),
                ),
                Err(_) => (false, false),
            };
            list.record(at, serves && !is_declined);
            if effect == Effect::Upload || !(is_repeatable || is_declined) {
                return begun;
            }
            tried.push(at);
            match self.search(list, &tried, deadline) {
                // One without a leader would only hold the request again.
                Ok(found) if found.knows_leader || !is_declined => at = found.at,
                _ => return begun,
            }
        }
    }

    /// As [`Self::send`], for a read. It may wait long, and so is given up if its agent stops serving while another does.
    pub(super) fn send_read(
        &self,
        path: &str,
        timeout: Duration,
        attempt: impl Fn(&Self) -> Called + Clone + Send + 'static,
    ) -> Result<Begun, CliError> {
        self.send(path, Effect::Repeatable, timeout, None, |one| {
            if self.list_for(path).is_none() {
                return attempt(one);
            }
            let (sender, response) = mpsc::channel();
            let asking = one.clone();
            let attempt = attempt.clone();
            thread::spawn(move || drop(sender.send(attempt(&asking))));
            let called = self.while_serving(one, &response);
            called.unwrap_or(Err(Error::Timeout(Timeout::RecvResponse)))
        })
    }

    /// Waits for a message from the thread that reads from the agent of `one`; `None` if that agent stops serving while
    /// another does.
    fn while_serving<T>(&self, one: &Self, messages: &Receiver<T>) -> Option<T> {
        let list = self.list.as_deref().expect("it has several agents");
        let is_in_use = |endpoint: &Arc<Endpoint>| Arc::ptr_eq(endpoint, &one.endpoint);
        let at = (list.endpoints.iter().position(is_in_use)).expect("it is listed");
        loop {
            match messages.recv_timeout(PROBE_INTERVAL) {
                Ok(message) => return Some(message),
                Err(RecvTimeoutError::Disconnected) => return None,
                Err(RecvTimeoutError::Timeout) => {}
            }
            match one.probe(PROBE_TIMEOUT) {
                Ok(probed) if probed.knows_leader => {
                    if let Some(answer) = &probed.cluster {
                        list.cluster.confirm(answer);
                    }
                }
                _ if self.finds_leader_beside(list, at) => return None,
                _ => {}
            }
        }
    }

    fn list_for(&self, path: &str) -> Option<&List> {
        self.list.as_deref().filter(|_| !is_about_its_agent(path))
    }

    fn at(&self, list: &List, at: usize) -> Self {
        Self {
            endpoint: Arc::clone(&list.endpoints[at]),
            ..self.clone().first_only()
        }
    }

    fn choose(&self, list: &List, deadline: Option<Instant>) -> Result<usize, CliError> {
        let Choice { at, served } = *list.choice();
        if served.is_some_and(|served| served.elapsed() < TRUSTED_FOR) {
            return Ok(at);
        }
        Ok(self.search(list, &[], deadline)?.at)
    }

    fn finds_leader_beside(&self, list: &List, at: usize) -> bool {
        let found = self.search(list, &[at], Some(Instant::now() + PROBE_TIMEOUT));
        found.is_ok_and(|found| found.knows_leader)
    }
}

/// Whether the answer to a request depends on the agent that gets it.
fn is_about_its_agent(path: &str) -> bool {
    path.strip_prefix("/v1/agent/").is_some_and(|rest| {
        !matches!(rest, "members" | "version") && !rest.starts_with("force-leave/")
    })
}

/// Whether an agent has refused a request without any effect, for a cause that another agent may not have.
fn is_declined(reply: &Reply) -> bool {
    use ErrorCode::{Kind, NoServers, ServerRemoved};
    reply.status == 429
        || matches!(
            reply.code(),
            Some(Kind(FailureKind::NoLeader) | NoServers | ServerRemoved)
        )
}
