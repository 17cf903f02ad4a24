//! Probes the agents of a list, and finds one that knows a leader of the command's cluster.

use std::{
    collections::VecDeque,
    sync::mpsc,
    thread,
    time::{Duration, Instant},
};

use curia_client_core::clusters::{Answer, Judgement};
use wire::incarnation::Affiliation;

use super::{List, PROBE_TIMEOUT};
use crate::{
    client::{Client, address::LIST, tls},
    error::CliError,
};

/// How long a probe has before the next agent is probed too.
const PROBE_STAGGER: Duration = Duration::from_millis(300);
/// How long a search waits for any agent.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(10);

/// An agent that has answered a probe.
pub(super) struct Found {
    pub(super) at: usize,
    pub(super) knows_leader: bool,
}

/// An agent's answer to a probe.
pub(super) struct Probed {
    pub(super) knows_leader: bool,
    /// `None` from release 0.10, and from an agent that refuses the probe.
    pub(super) cluster: Option<Answer>,
}

/// What one search knows.
struct Findings<'l> {
    list: &'l List,
    /// The agents that are not to be found.
    tried: &'l [usize],
    names: Vec<String>,
    /// Why each agent is of no use.
    causes: Vec<String>,
    answers: Vec<(usize, Probed)>,
    /// Whether an answer was not of the command's cluster, or could not be judged yet.
    is_in_doubt: bool,
}

impl Findings<'_> {
    fn missed(&self, at: usize) {
        self.list.cluster.missed(&self.names[at], Instant::now());
    }

    fn note(&mut self, at: usize, probed: Result<Probed, String>) {
        match probed {
            Ok(probed) => {
                self.judge(at, &probed);
                self.answers.push((at, probed));
            }
            Err(cause) => {
                self.missed(at);
                self.causes[at] = cause;
            }
        }
    }

    fn judge(&self, at: usize, probed: &Probed) -> Judgement {
        let Some(answer) = &probed.cluster else {
            self.missed(at);
            return Judgement::Use;
        };
        (self.list.cluster).judge(&self.names[at], answer, &self.names, Instant::now())
    }

    /// The first agent that names a leader, or else the first that may be used.
    fn best(&mut self) -> Option<Found> {
        let mut leaderless = None;
        for &(at, ref probed) in &self.answers {
            let knows_leader = probed.knows_leader;
            match self.judge(at, probed) {
                Judgement::Use if self.tried.contains(&at) => {}
                Judgement::Use if knows_leader => {
                    self.list.record(at, true);
                    return Some(Found { at, knows_leader });
                }
                Judgement::Use => leaderless = leaderless.or(Some(Found { at, knows_leader })),
                Judgement::Wait => {
                    self.is_in_doubt = true;
                    self.causes[at] = "the others have had no time to name their cluster".into();
                }
                Judgement::Refuse(why) => {
                    self.is_in_doubt = true;
                    self.causes[at] = why;
                }
            }
        }
        leaderless
    }

    fn failure(&self) -> CliError {
        let mut why = format!(
            "no server answers at any address of {LIST}. Check that the agents run, and correct the list:"
        );
        for (name, cause) in self.names.iter().zip(&self.causes) {
            why += &format!("\n  {name}: {cause}");
        }
        CliError(why)
    }
}

impl Client {
    /// Probes all agents but `tried`, from the one in use on. Finds the first that names a leader, or else any that answers.
    pub(super) fn search(
        &self,
        list: &List,
        tried: &[usize],
        deadline: Option<Instant>,
    ) -> Result<Found, CliError> {
        let first = list.choice().at;
        let count = list.endpoints.len();
        let order = (first..first + count).map(|at| at % count);
        let mut unprobed = VecDeque::from_iter(order.filter(|at| !tried.contains(at)));
        let mut witnesses = tried.to_vec();
        let end = Instant::now() + SEARCH_TIMEOUT;
        let end = deadline.map_or(end, |deadline| deadline.min(end));
        let left = || end.saturating_duration_since(Instant::now());
        let (sender, answers) = mpsc::channel();
        let names = list.endpoints.iter();
        let mut findings = Findings {
            list,
            tried,
            names: names.map(|endpoint| endpoint.address.name()).collect(),
            causes: vec!["it does not answer".to_owned(); count],
            answers: Vec::new(),
            is_in_doubt: false,
        };
        let mut under_way = Vec::new();
        let mut has_fallback = false;
        while !left().is_zero() {
            if let Some(at) = unprobed.pop_front() {
                let one = self.at(list, at);
                let sender = sender.clone();
                thread::spawn(move || drop(sender.send((at, one.probe(SEARCH_TIMEOUT)))));
                under_way.push((at, Instant::now()));
            }
            let patience = match unprobed.front() {
                Some(_) => PROBE_STAGGER,
                None if under_way.is_empty() => break,
                None if has_fallback || findings.is_in_doubt => PROBE_TIMEOUT,
                None => SEARCH_TIMEOUT,
            };
            match answers.recv_timeout(patience.min(left())) {
                Ok((at, probed)) => {
                    under_way.retain(|(running, _)| *running != at);
                    findings.note(at, probed);
                }
                Err(_) if unprobed.is_empty() => break,
                Err(_) => continue,
            }
            match findings.best() {
                Some(found) if found.knows_leader => return Ok(found),
                found => has_fallback = found.is_some(),
            }
            // The agents that have failed the request still tell whether their cluster is gone.
            if findings.is_in_doubt {
                unprobed.extend(witnesses.drain(..));
            }
        }
        for (at, began) in under_way {
            if began.elapsed() >= PROBE_TIMEOUT / 2 {
                findings.missed(at);
            }
        }
        findings.best().ok_or_else(|| findings.failure())
    }

    /// What this client's agent says of its cluster, or why it does not answer.
    pub(super) fn probe(&self, timeout: Duration) -> Result<Probed, String> {
        let url = format!("{}/v1/status/leader", self.endpoint.address.base());
        let request = self.signed(self.agent().get(url)).config();
        let called = request.timeout_global(Some(timeout)).build().call();
        let answer = called.and_then(|mut response| {
            let leader = response.body_mut().read_to_vec()?;
            let knows_leader = match response.status().as_u16() {
                200 => leader.trim_ascii() != b"\"\"",
                // A proxy or `http_config` may refuse only this route.
                status => matches!(status, 401 | 403),
            };
            let header = response.headers().get("X-Curia-Affiliation");
            let affiliation = header.and_then(|text| Affiliation::parse(text.to_str().ok()?));
            Ok(Probed {
                knows_leader,
                cluster: affiliation.map(|affiliation| Answer::new(affiliation, knows_leader)),
            })
        });
        answer.map_err(|error| {
            self.endpoint.reload();
            tls::trouble(&error, self.tls_remedy).unwrap_or_else(|| error.to_string())
        })
    }
}
