//! Finds the socket that a connection uses next: an agent's, or a server's.
//!
//! A round tries each address once. The next attempt starts when one fails or has taken a moment, and the earlier ones
//! go on. The first answer that knows a leader wins; one without is taken only at the end of the round, and after
//! the attempts that still run have had the time that a healthy agent may need.
//!
//! Invariants: a client of agents connects to nothing else. A client of servers keeps to one cluster's id.

use std::{
    net::SocketAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use curia_client_core::{
    clusters::{self, Answer, Judgement},
    error::Lost,
    route::{Route, RouteStep, Verdict},
};
use curia_wire::ClusterId;
use tokio::{select, task::JoinSet, time::sleep};

use crate::{
    Error, Result,
    attempt::{Attempt, Failed, Greeted},
    connection::Connection,
    socket::Socket,
    targets::{Target, Targets},
};

/// Longest wait for an attempt, or for a name server, before the search goes on without it (RFC 8305).
pub(crate) const STAGGER_MAX: Duration = Duration::from_millis(300);

/// What is at the other end of a socket.
pub(crate) struct Found {
    pub(crate) target: Target,
    /// The other servers.
    pub(crate) others: Vec<SocketAddr>,
    pub(crate) opened: Instant,
    /// How long connecting took, which bounds the network's delay.
    pub(crate) handshake: Duration,
}

pub(crate) struct Search<'c> {
    connection: &'c Connection,
    targets: &'c Targets,
    /// The order of servers, and the pauses between all rounds.
    route: Route,
    /// The agents' addresses that this round has tried.
    tried: Vec<Target>,
    /// The time limit of one attempt. It doubles when an attempt has reached it.
    patience: Duration,
    /// How long the last socket took to connect.
    handshake: Option<Duration>,
    /// Whether an agent has sent the client away, and no connection has lasted since.
    was_sent_away: bool,
}

/// The attempts of one search, which end with it.
struct Race {
    /// Whether it looks for a better socket than an open one. It then takes none without a leader, and never fails.
    is_optional: bool,
    began: Instant,
    attempts: JoinSet<(Target, Result<Greeted, Failed>)>,
    /// The targets of those attempts, and when each has begun.
    running: Vec<(Target, Instant)>,
    /// The first answer without a leader.
    fallback: Option<Greeted>,
    /// The last failure of each target.
    faults: Vec<Fault>,
}

struct Fault {
    target: Target,
    why: String,
    kind: FaultKind,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum FaultKind {
    Refusal,
    /// This other cluster has answered.
    Foreign(ClusterId),
    Other,
}

impl Race {
    fn new(is_optional: bool) -> Self {
        Self {
            is_optional,
            began: Instant::now(),
            attempts: JoinSet::new(),
            running: Vec::new(),
            fallback: None,
            faults: Vec::new(),
        }
    }

    fn is_running(&self, target: Target) -> bool {
        self.running.iter().any(|(running, _)| *running == target)
    }
}

impl<'c> Search<'c> {
    pub(crate) fn new(connection: &'c Connection) -> Self {
        let route = connection.state().route.clone();
        Self {
            connection,
            targets: &connection.settings.targets,
            route,
            tried: Vec::new(),
            patience: Duration::ZERO,
            handshake: None,
            was_sent_away: false,
        }
    }

    /// Connects, and opens the session. An error is final.
    pub(crate) async fn next(&mut self) -> Result<(Socket, Found)> {
        let greeted = self.race(Race::new(false)).await?;
        self.open(greeted)
    }

    /// Resolves with a socket whose other end knows a leader, while that of `found` knows none. The open socket stays in
    /// use until then: it serves stale reads, and holds other requests during an election.
    pub(crate) async fn better(&mut self, found: &Found) -> Result<Greeted> {
        let connection = self.connection;
        loop {
            connection.until_leader_is(false).await;
            let look = async {
                // The next status may name a leader.
                sleep(2 * connection.tick()).await;
                self.settle();
                self.demote(found.target);
                self.race(Race::new(true)).await
            };
            select! {
                biased;
                () = connection.until_leader_is(true) => {}
                greeted = look => return greeted,
            }
        }
    }

    /// Gives a socket up. `leader` is the address of the leader if one was named.
    pub(crate) fn leave(&mut self, found: &Found, leader: &str, lost: Lost) {
        // Otherwise a server that only greets would be dialled again without a pause.
        if found.opened.elapsed() > self.connection.period() {
            self.settle();
        }
        let has_next = match found.target {
            Target::Server(_) => self.route.follow(leader, Instant::now()),
            // An agent that has handed the leadership over forwards requests, and the others may be cut off.
            Target::Agent(..) if matches!(lost, Lost::Elsewhere) && !self.was_sent_away => {
                self.was_sent_away = true;
                self.tried.clear();
                true
            }
            Target::Agent(..) => false,
        };
        let lost = match lost {
            Lost::Elsewhere if has_next => return self.connection.disconnect(&lost),
            Lost::Elsewhere => Lost::Refused("it knows no leader".into()),
            lost => lost,
        };
        self.demote(found.target);
        let label = self.targets.label(found.target);
        self.connection.note_failure(format!("{label}: {lost}"));
        self.connection.disconnect(&lost);
    }

    fn settle(&mut self) {
        self.route.settled();
        self.tried.clear();
        self.was_sent_away = false;
    }

    fn demote(&mut self, target: Target) {
        match target {
            Target::Server(address) => self.route.failed(address, Instant::now()),
            Target::Agent(..) => {
                self.targets.demote(target);
                self.route.choice().missed(&target.name(), Instant::now());
            }
        }
    }

    async fn race(&mut self, mut race: Race) -> Result<Greeted> {
        // The servers that the client has reached are enough for a first round.
        if self.route.members().is_empty() {
            self.look_up(&race).await;
        }
        loop {
            let pause = match self.next_target() {
                Ok(target) if race.is_running(target) => continue,
                Ok(target) => {
                    self.start(&mut race, target);
                    match self.wait(&mut race, self.stagger()).await {
                        Some(greeted) => return Ok(greeted),
                        None => continue,
                    }
                }
                Err(pause) if race.is_optional => pause.max(self.connection.tick()),
                Err(pause) => {
                    let left = self.grace().saturating_sub(race.began.elapsed());
                    let is_over = left.is_zero() || race.running.is_empty();
                    if let Some(greeted) = race.fallback.take_if(|_| is_over) {
                        return Ok(greeted);
                    }
                    self.check_hope(&race)?;
                    if race.fallback.is_some() {
                        pause.min(left)
                    } else {
                        pause
                    }
                }
            };
            self.tried.clear();
            if let Some(greeted) = self.wait(&mut race, pause).await {
                return Ok(greeted);
            }
            self.look_up(&race).await;
        }
    }

    async fn look_up(&mut self, race: &Race) {
        let patience = STAGGER_MAX.min(self.connection.period());
        self.targets.look_up(patience).await;
        self.route.set_seeds(self.targets.seeds());
        // A name that does not resolve is no failure while the others are untried.
        if !race.faults.is_empty() || self.addresses() == 0 {
            self.report(race);
        }
    }

    /// How long a search waits for slow addresses, before it takes one without a leader.
    fn grace(&self) -> Duration {
        let longest = self.connection.settings.options.connect_timeout / 3;
        match self.handshake {
            _ if self.addresses() == 1 => Duration::ZERO,
            Some(handshake) => longest.min(2 * handshake),
            None => longest,
        }
    }

    /// How many addresses a round has, about.
    fn addresses(&self) -> usize {
        let servers = self.route.members().len().max(self.route.seeds().len());
        servers + self.targets.ranked().len()
    }

    /// The time between the starts of two attempts. All of a round start within a third of the timeout.
    fn stagger(&self) -> Duration {
        let timeout = self.connection.settings.options.connect_timeout;
        let share = timeout / 3 / self.addresses().max(1) as u32;
        STAGGER_MAX.min(self.connection.period()).min(share)
    }

    /// The next target, or else the pause before the next round.
    fn next_target(&mut self) -> Result<Target, Duration> {
        let mut agents = self.targets.ranked().into_iter();
        if let Some(target) = agents.find(|target| !self.tried.contains(target)) {
            self.tried.push(target);
            return Ok(target);
        }
        match self.route.next(Instant::now()) {
            RouteStep::Dial(address) => Ok(Target::Server(address)),
            RouteStep::Pause(pause) => Err(pause),
        }
    }

    fn start(&self, race: &mut Race, target: Target) {
        let settings = &self.connection.settings;
        let patience = self
            .patience
            .max(self.connection.period())
            .max(self.grace());
        let attempt = Attempt {
            settings: Arc::clone(settings),
            hello: self.connection.hello.clone(),
            target,
            limit: patience.min(settings.options.connect_timeout),
            asks_for_leader: race.is_optional || self.addresses() > 1,
        };
        race.attempts.spawn(attempt.run());
        race.running.push((target, Instant::now()));
    }

    /// Waits for the end of an attempt, for at most `limit`. Returns its socket if that wins.
    async fn wait(&mut self, race: &mut Race, limit: Duration) -> Option<Greeted> {
        let (target, result) = select! {
            biased;
            Some(Ok(ended)) = race.attempts.join_next() => ended,
            () = sleep(limit) => return None,
        };
        race.running.retain(|(running, _)| *running != target);
        race.faults.retain(|fault| fault.target != target);
        let (kind, why) = match result {
            Ok(greeted) => match self.judge(race, &greeted) {
                Verdict::Stay { .. } if greeted.has_leader => return Some(greeted),
                Verdict::Stay { .. } if !race.is_optional => {
                    race.fallback.get_or_insert(greeted);
                    return None;
                }
                Verdict::Stay { .. } | Verdict::Elsewhere => return None,
                Verdict::Unusable(why) if self.is_foreign(&greeted) => {
                    (FaultKind::Foreign(greeted.hello.cluster_id), why)
                }
                Verdict::Unusable(why) => (FaultKind::Other, why),
            },
            Err(Failed::Late(limit)) => {
                self.patience = self.patience.max(2 * limit);
                (FaultKind::Other, Lost::Silent.to_string())
            }
            Err(Failed::Refusal(why)) => (FaultKind::Refusal, why),
            Err(Failed::Unready(why, cluster)) => {
                if let Some(answer) = cluster {
                    self.judge_agent(target, &answer);
                }
                (FaultKind::Other, Lost::Refused(why).to_string())
            }
            Err(Failed::Lost(lost)) => (FaultKind::Other, lost.to_string()),
        };
        self.demote(target);
        race.faults.push(Fault { target, why, kind });
        self.report(race);
        None
    }

    fn judge(&mut self, race: &Race, greeted: &Greeted) -> Verdict {
        let now = Instant::now();
        let choice = self.route.choice();
        let silence_max =
            (self.connection.settings.options.connect_timeout / 4).min(clusters::SILENCE_MAX);
        for (target, began) in &race.running {
            if began.elapsed() >= silence_max {
                choice.missed(&target.name(), now);
            }
        }
        if let Target::Server(address) = greeted.target {
            return self.route.answered(address, &greeted.hello, now);
        }
        let answer = Answer::of(&greeted.hello, greeted.has_leader);
        match self.judge_agent(greeted.target, &answer) {
            Judgement::Use => Verdict::Stay { leads: false },
            Judgement::Wait => Verdict::Elsewhere,
            Judgement::Refuse(why) => Verdict::Unusable(why),
        }
    }

    fn judge_agent(&self, target: Target, answer: &Answer) -> Judgement {
        let addresses = Vec::from_iter(self.targets.ranked().into_iter().map(Target::name));
        let choice = self.route.choice();
        choice.judge(&target.name(), answer, &addresses, Instant::now())
    }

    fn is_foreign(&self, greeted: &Greeted) -> bool {
        let own = self.connection.settings.health.cluster();
        let theirs = greeted.hello.cluster_id;
        !own.is_nil() && !theirs.is_nil() && theirs != own
    }

    fn is_long(&self, race: &Race) -> bool {
        race.began.elapsed() >= self.connection.settings.options.connect_timeout
    }

    /// Why no target can be used.
    fn causes(&self, race: &Race) -> String {
        let label = |fault: &Fault| format!("{}: {}", self.targets.label(fault.target), fault.why);
        let causes = race.faults.iter().map(label).chain(self.targets.faults());
        Vec::from_iter(causes).join("; ")
    }

    fn report(&self, race: &Race) {
        if !race.is_optional {
            self.connection.note_failure(self.causes(race));
        }
    }

    /// Fails if no further round can succeed.
    fn check_hope(&self, race: &Race) -> Result<()> {
        if !race.running.is_empty() && race.began.elapsed() < self.connection.period() {
            return Ok(());
        }
        let refuses = |position| {
            let mut faults = race.faults.iter();
            faults
                .any(|fault| fault.kind == FaultKind::Refusal && fault.target.is_of_agent(position))
        };
        let agents = self.targets.agents.len();
        // A reload can lift a refusal that comes later.
        if agents > 0 && (0..agents).all(refuses) && !self.connection.settings.health.has_begun() {
            return Err(Error::Invalid(self.causes(race)));
        }
        match self.replacement(race) {
            Some((address, cluster)) => Err(Error::Invalid(format!(
                "cluster {} does not answer, and its servers were replaced by cluster {cluster} at {address}: connect \
                 again to use that one",
                self.route.cluster()
            ))),
            None => Ok(()),
        }
    }

    /// A server of the cluster that has taken the place of the client's own: at most of its members' addresses, or, if
    /// the search is long, at all the configured ones.
    fn replacement(&self, race: &Race) -> Option<(SocketAddr, ClusterId)> {
        let of_server = |fault: &Fault| match (fault.target, fault.kind) {
            (Target::Server(address), FaultKind::Foreign(cluster)) => Some((address, cluster)),
            _ => None,
        };
        let foreign = Vec::from_iter(race.faults.iter().filter_map(of_server));
        let is_foreign = |address: &&SocketAddr| foreign.iter().any(|found| found.0 == **address);
        let members = self.route.members();
        let is_replaced = 2 * members.iter().filter(is_foreign).count() > members.len()
            || self.is_long(race) && self.route.seeds().iter().all(|seed| is_foreign(&seed));
        foreign.first().copied().filter(|_| is_replaced)
    }

    /// Opens the connection's session on a socket.
    pub(crate) fn open(&mut self, greeted: Greeted) -> Result<(Socket, Found)> {
        let Greeted {
            target,
            socket,
            hello,
            has_leader,
            handshake,
        } = greeted;
        let connection = self.connection;
        connection.settings.health.greeted(&hello)?;
        if connection.reports && !hello.leader.is_empty() {
            connection.settings.health.connected();
        }
        let label = self.targets.label(target);
        log::debug!("connected to {label}");
        self.patience = 2 * handshake;
        self.handshake = Some(handshake);
        self.targets.choose(target);
        let is_other = |member: &SocketAddr| {
            Target::Server(*member) != target && member.to_string() != hello.address
        };
        let members = self.route.members().iter().copied();
        let found = Found {
            target,
            others: members.filter(is_other).collect(),
            opened: Instant::now(),
            handshake,
        };
        let mut state = connection.state();
        state.session.open_greeted();
        state.sockets += 1;
        state.server = hello;
        state.last = format!("{label} has not answered");
        state.route = self.route.clone();
        state.route.settled();
        // Further connections try this address first, since those that servers advertise may be out of reach.
        if let Target::Server(address) = target {
            state.route.follow(&address.to_string(), found.opened);
        }
        connection.set_has_leader(has_leader);
        Ok((socket, found))
    }
}
