//! Keeps a client with its cluster when its addresses lead to several, as after a mistaken recovery or bootstrap.
//!
//! Sans-io. The rule is that of client agents, and `wire/golden/cluster-choice.json` has its cases. A client belongs to the
//! first cluster in which it finds a leader. It takes another only after it has tried all addresses, and found its own gone.

use std::{
    collections::BTreeMap,
    net::{Ipv4Addr, Ipv6Addr, SocketAddr},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use curia_wire::{
    ClusterId, Hello, ServerId,
    incarnation::{Affiliation, Incarnation, LEADERLESS_HOLD, Witness},
};

/// Longest silence of an address that the choice waits for.
pub const SILENCE_MAX: Duration = Duration::from_secs(2);
/// How long an answer or a failure counts. A client that was idle for longer tries all addresses again.
const EVIDENCE_LIFETIME: Duration = LEADERLESS_HOLD;
/// A cluster of so many voters, which was never recovered, has not come from a mistake at one server.
const ORDINARY_VOTERS_MIN: usize = 3;

/// What an agent or server has said of its cluster.
#[derive(Clone, Debug)]
pub struct Answer {
    affiliation: Affiliation,
    /// False for release 0.10, which names only the cluster's id.
    has_epoch: bool,
    has_leader: bool,
}

impl Answer {
    pub fn new(affiliation: Affiliation, has_leader: bool) -> Self {
        Self {
            affiliation,
            has_epoch: true,
            has_leader,
        }
    }

    pub fn of(hello: &Hello, has_leader: bool) -> Self {
        match &hello.affiliation {
            Some(affiliation) => Self::new(affiliation.clone(), has_leader),
            None => Self::without_epoch(hello.cluster_id, has_leader),
        }
    }

    fn without_epoch(cluster: ClusterId, has_leader: bool) -> Self {
        let affiliation = Affiliation {
            incarnation: Incarnation { cluster, epoch: 0 },
            voters: 0,
            voter: ServerId(0),
            second_clusters: Vec::new(),
        };
        Self {
            affiliation,
            has_epoch: false,
            has_leader,
        }
    }

    fn is_of_cluster_of(&self, other: &Self) -> bool {
        let ours = self.incarnation();
        let theirs = other.incarnation();
        ours == theirs || ours.cluster == theirs.cluster && !(self.has_epoch && other.has_epoch)
    }
}

impl Witness for Answer {
    fn incarnation(&self) -> Incarnation {
        self.affiliation.incarnation
    }

    fn second_clusters(&self) -> &[Incarnation] {
        &self.affiliation.second_clusters
    }

    fn shows_quorum(&self, fellows: &[&Self]) -> bool {
        let mut voters = Vec::from_iter(fellows.iter().map(|fellow| fellow.affiliation.voter));
        voters.retain(|voter| *voter != ServerId(0));
        voters.sort_unstable();
        voters.dedup();
        self.has_leader || self.has_epoch && 2 * voters.len() > self.affiliation.voters
    }
}

/// The decision on an answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Judgement {
    Use,
    /// A new client must first try its other addresses.
    Wait,
    /// It comes from another cluster, which the client does not take for this reason.
    Refuse(String),
}

/// The cluster of a client. Clones share it, so that all connections of the client agree.
#[derive(Clone, Debug, Default)]
pub struct ClusterChoice(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    /// An answer of the cluster in which the client has last found a leader.
    own: Option<Answer>,
    /// The first attempt since then.
    leaderless_since: Option<Instant>,
    /// When the last attempt at each address has ended.
    tried: BTreeMap<String, Instant>,
    /// A failure leaves the last answer, so that a lost connection does not erase what the server has seen.
    answers: BTreeMap<String, (Instant, Answer)>,
}

/// The name of a socket address in a [`ClusterChoice`]. The two addresses of `localhost` count as one.
pub fn name_of(mut address: SocketAddr) -> String {
    if address.ip() == Ipv6Addr::LOCALHOST {
        address.set_ip(Ipv4Addr::LOCALHOST.into());
    }
    address.to_string()
}

impl ClusterChoice {
    /// Records that `address` has failed, or has been silent for long enough.
    pub fn missed(&self, address: &str, now: Instant) {
        self.state().note_attempt(address, now);
    }

    /// Records a later answer on a connection that is in use.
    pub fn confirm(&self, answer: &Answer) {
        let mut state = self.state();
        if (state.own.as_ref()).is_none_or(|own| own.is_of_cluster_of(answer)) {
            state.adopt(answer);
        }
    }

    /// Records the answer of `address`, which is one of `addresses`, and decides on it.
    pub fn judge(
        &self,
        address: &str,
        answer: &Answer,
        addresses: &[String],
        now: Instant,
    ) -> Judgement {
        let mut state = self.state();
        state.note_attempt(address, now);
        state.answers.insert(address.into(), (now, answer.clone()));
        let survey = state.survey(addresses);
        let judgement = match &state.own {
            _ if survey.addresses <= 1 => Judgement::Use,
            Some(own) if own.is_of_cluster_of(answer) => Judgement::Use,
            Some(own) => {
                let since = state.leaderless_since.unwrap_or(now);
                let own = own.incarnation();
                match survey.why_stay(own, answer, now.saturating_duration_since(since)) {
                    Some(why) => Judgement::Refuse(refusal(answer.incarnation(), own, why)),
                    None => Judgement::Use,
                }
            }
            None => survey.first_choice(answer),
        };
        if judgement == Judgement::Use {
            state.adopt(answer);
        }
        judgement
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn refusal(theirs: Incarnation, ours: Incarnation, why: &str) -> String {
    format!("it is of {theirs}, not of {ours}, {why}")
}

impl State {
    fn note_attempt(&mut self, address: &str, now: Instant) {
        let is_recent = |at: Instant| now.saturating_duration_since(at) < EVIDENCE_LIFETIME;
        self.tried.retain(|_, at| is_recent(*at));
        self.answers.retain(|_, (at, _)| is_recent(*at));
        self.tried.insert(address.into(), now);
        self.leaderless_since.get_or_insert(now);
    }

    /// A cluster counts only once it has a leader: until then, a recovery may be given up.
    fn adopt(&mut self, answer: &Answer) {
        if !answer.has_leader {
            return;
        }
        self.leaderless_since = None;
        let is_known = |own: &Answer| own.has_epoch && own.is_of_cluster_of(answer);
        if !self.own.as_ref().is_some_and(is_known) {
            self.own = Some(answer.clone());
        }
    }

    fn survey(&self, addresses: &[String]) -> Survey {
        let mut addresses = Vec::from_iter(addresses);
        addresses.sort_unstable();
        addresses.dedup();
        let answer_of = |address: &&String| {
            let mut answer = self.answers.get(*address)?.1.clone();
            if let Some(own) = (self.own.as_ref()).filter(|own| own.is_of_cluster_of(&answer)) {
                answer.affiliation.incarnation = own.incarnation();
            }
            Some(answer)
        };
        Survey {
            addresses: addresses.len(),
            is_complete: (addresses.iter()).all(|address| self.tried.contains_key(*address)),
            answers: addresses.iter().filter_map(answer_of).collect(),
        }
    }
}

/// What the client's addresses have answered lately.
struct Survey {
    addresses: usize,
    /// Whether each of them was tried.
    is_complete: bool,
    answers: Vec<Answer>,
}

impl Survey {
    /// Why a client of `own` does not move to the cluster of `answer`.
    fn why_stay(
        &self,
        own: Incarnation,
        answer: &Answer,
        leaderless_for: Duration,
    ) -> Option<&'static str> {
        let theirs = answer.incarnation();
        // A cluster that has worked beside its recovery was not replaced by it.
        if theirs.is_older_than(&own) && !theirs.has_worked_beside(&own, &self.answers) {
            return Some("which is a later recovery; to go back, connect again");
        }
        if own.is_running(&self.answers) {
            return Some("which still runs");
        }
        let is_replaced = self.has_most_addresses(theirs)
            || own.gives_way_to(&theirs, &self.answers, leaderless_for);
        let moves = is_replaced && answer.has_leader && self.is_complete;
        (!moves).then_some("whose servers may still elect a leader")
    }

    /// Decides for a client without a cluster. It waits for other answers only if this one may come from a mistake.
    fn first_choice(&self, answer: &Answer) -> Judgement {
        let theirs = answer.incarnation();
        let voters = answer.affiliation.voters;
        let is_beyond_doubt = voters >= self.addresses
            || theirs.epoch == 0 && voters >= ORDINARY_VOTERS_MIN
            || self.has_most_addresses(theirs);
        if !answer.has_epoch || answer.has_leader && is_beyond_doubt {
            return Judgement::Use;
        }
        if !self.is_complete {
            return Judgement::Wait;
        }
        let rivals = self
            .answers
            .iter()
            .filter(|other| !other.is_of_cluster_of(answer));
        match rivals.max_by_key(|rival| self.rank(rival)) {
            Some(best) if self.rank(best) > self.rank(answer) => {
                let why = "which other addresses lead to; list the agents of one cluster";
                Judgement::Refuse(refusal(theirs, best.incarnation(), why))
            }
            _ => Judgement::Use,
        }
    }

    /// The cluster with the most voters is the best, unless it is down and may have been replaced.
    fn rank(&self, answer: &Answer) -> (bool, usize, usize, u64) {
        let theirs = answer.incarnation();
        let may_replace = |other: Incarnation| {
            let is_successor = theirs.is_older_than(&other)
                || other.cluster != theirs.cluster && other.is_running(&self.answers);
            is_successor && !theirs.has_worked_beside(&other, &self.answers)
        };
        let is_current = theirs.is_running(&self.answers)
            || !self
                .answers
                .iter()
                .map(Answer::incarnation)
                .any(may_replace);
        let addresses = theirs.among(&self.answers).len();
        (
            is_current,
            answer.affiliation.voters,
            addresses,
            theirs.epoch,
        )
    }

    fn has_most_addresses(&self, cluster: Incarnation) -> bool {
        2 * cluster.among(&self.answers).len() > self.addresses
    }
}

#[cfg(test)]
mod tests {
    use curia_wire::Uuid;
    use serde_json::Value;

    use super::*;

    /// Reads an answer of the golden cases, whose clusters are named by a capital letter.
    fn answer(text: &str, has_leader: bool) -> Answer {
        let text = text.replace('A', &Uuid([0xaa; 16]).to_string());
        let text = text.replace('B', &Uuid([0xbb; 16]).to_string());
        match Uuid::parse(&text) {
            Some(cluster) => Answer::without_epoch(cluster, has_leader),
            None => Answer::new(Affiliation::parse(&text).expect(&text), has_leader),
        }
    }

    #[test]
    fn the_table_of_cases_is_followed() {
        let table = include_str!("../../../../wire/golden/cluster-choice.json");
        let cases: Vec<Value> = serde_json::from_str(table).unwrap();
        let start = Instant::now();
        for case in cases {
            let choice = ClusterChoice::default();
            let count = case["addresses"].as_u64().unwrap();
            let addresses = Vec::from_iter((0..count).map(|number| number.to_string()));
            for step in case["steps"].as_array().unwrap() {
                let now = start + Duration::from_secs(step["second"].as_u64().unwrap());
                let address = step["at"].to_string();
                let Some(text) = step["answer"].as_str() else {
                    choice.missed(&address, now);
                    continue;
                };
                let answer = answer(text, step["leader"] == true);
                if step["at"].is_null() {
                    choice.confirm(&answer);
                    continue;
                }
                let decision = match choice.judge(&address, &answer, &addresses, now) {
                    Judgement::Use => "use",
                    Judgement::Wait => "wait",
                    Judgement::Refuse(_) => "refuse",
                };
                assert_eq!(step["decision"], decision, "{}: {step}", case["name"]);
            }
        }
    }
}
