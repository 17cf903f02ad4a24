//! Finds a server for a client agent.
//!
//! Candidates are dialled in random order, which spreads the clients, and in parallel with a delay between two,
//! so that dead servers cost little time (as in RFC 8305). The first server of the client's own cluster ends a
//! search, unless it is catching up. [`KnownServers`] decides on any other, after all candidates have answered or failed.

use std::{
    cell::{Cell, RefCell},
    net::SocketAddr,
    rc::Rc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use curia_collections::ColdSort;
use curia_config::AgentConfig;
use curia_datapath::{
    routing::upstream::Upstream,
    transport::{greeter::Greeter, link::dial_with_patience},
};
use curia_io::random::random_u64;
use curia_link::{Link, LinkRequest, open};
use curia_membership::{
    Greeting, LinkDetails,
    clients::{
        Choice, KnownServers, ServerAnswer, StaleReads,
        dial_timeouts::{DIAL_DELAY, DialTimeouts, is_early},
    },
};
use curia_runtime::{
    dial::{DIAL_TIMEOUT, DialError},
    latch::Latch,
    owned_task::OwnedTask,
    security::auto_encrypt::AutoEncrypt,
    timer::{self, sleep},
};
use futures_channel::mpsc;
use futures_lite::StreamExt;

use super::{
    discovery::ONLY_SERVERS,
    enrolment::{Enrolment, RENEWAL_POLL},
    retry_join::{Seed, look_up, seeds},
};

/// Candidates that are dialled one at a time. Further ones, such as the client agents that a join program prints, are
/// dialled [`DIALS_AT_ONCE`] together.
const DIALS_APART_MAX: u32 = 8;
const DIALS_AT_ONCE: u32 = 32;

/// The end of one dial.
struct Attempt {
    address: SocketAddr,
    result: Result<(Link, Greeting), DialError>,
    /// The greeting of a server that has refused the link.
    refusal: Option<Greeting>,
}

/// A link that has no heartbeat stream yet.
pub(crate) struct Dialled {
    pub(crate) link: Link,
    pub(crate) answer: ServerAnswer,
    /// Whether it reaches the leader and has caught up.
    pub(super) is_fit: bool,
    /// Whether it answers `stale` reads although it has had no leader since its start.
    serves_replayed: bool,
    /// To be logged if the client goes on to use this server.
    pub(super) warning: Option<String>,
}

impl Dialled {
    /// Whether another server is likely to be fitter. Without a leader none is, and each dial delays the election.
    /// A replayed state is served only once the election has failed.
    fn is_last_resort(&self) -> bool {
        !self.is_fit && self.has_leader() || self.serves_replayed
    }

    pub(super) fn has_leader(&self) -> bool {
        self.answer.has_leader
    }
}

/// Why a client has no server.
pub(crate) struct NoServer {
    pub(crate) why: String,
    /// Whether a server may have been too busy to answer.
    pub(crate) may_be_overload: bool,
}

impl From<String> for NoServer {
    fn from(why: String) -> Self {
        Self {
            why,
            may_be_overload: false,
        }
    }
}

/// The result of dialling all candidates without finding the server that was wanted.
#[derive(Default)]
struct Round {
    /// The servers that have accepted a link.
    others: Vec<Dialled>,
    /// The servers that have refused one.
    refusing: Vec<ServerAnswer>,
    /// Why the other candidates have not.
    failures: Vec<String>,
    may_be_overload: bool,
}

impl Round {
    /// The first server that will do after all.
    fn fall_back(mut self, will_do: impl Fn(&Dialled) -> bool) -> Result<Dialled, Self> {
        match self.others.iter().position(will_do) {
            Some(at) => Ok(self.others.swap_remove(at)),
            None => Err(self),
        }
    }

    /// The answers of [`Self::others`] at their positions, and then the refusals.
    fn answers(&self) -> Vec<ServerAnswer> {
        let accepting = self.others.iter().map(|other| &other.answer);
        accepting.chain(&self.refusing).cloned().collect()
    }

    /// The chosen server, or else the reason of each candidate.
    fn take(mut self, choice: Option<Choice>, known: &KnownServers) -> Result<Dialled, String> {
        if let Some(Choice { at, warning }) = choice {
            let chosen = self.others.swap_remove(at);
            return Ok(Dialled { warning, ..chosen });
        }
        let refusals = self.others.iter().map(|it| known.refusal(&it.answer));
        self.failures.extend(refusals);
        if self.failures.is_empty() {
            return Err("no address to join; use -retry-join or `curia join`".to_owned());
        }
        self.failures.cold_sort();
        Err(self.failures.join("; "))
    }
}

/// A client agent's sources of server addresses.
pub struct ServerSearch {
    greeter: Greeter,
    own: LinkDetails,
    /// The addresses from `-retry-join` and `curia join`.
    seeds: RefCell<Vec<Rc<Seed>>>,
    /// The client's cluster and its peer set.
    pub(crate) known: RefCell<KnownServers>,
    /// Since when the news of its servers have shown no leader.
    leaderless_since: Cell<Option<Instant>>,
    /// For the size of the fleet, as the servers have last announced it.
    pub(super) timeouts: Cell<DialTimeouts>,
    /// With `auto_encrypt`.
    pub(crate) enrolment: Option<Enrolment>,
}

impl ServerSearch {
    /// A search that starts from `seeds`.
    pub fn new(greeter: Greeter, own: LinkDetails, seeds: Vec<Rc<Seed>>) -> Self {
        Self {
            greeter,
            own,
            seeds: RefCell::new(seeds),
            known: RefCell::default(),
            leaderless_since: Cell::new(None),
            timeouts: Cell::default(),
            enrolment: None,
        }
    }

    /// The search of a client agent. `upstream` has the token for `auto_encrypt`.
    pub(crate) fn of_client(
        config: &AgentConfig,
        greeter: &Greeter,
        upstream: &Rc<Upstream>,
    ) -> Self {
        let own = LinkDetails {
            is_server: false,
            node: config.node_name.clone(),
            datacenter: config.datacenter.clone(),
        };
        let mut search = Self::new(greeter.clone(), own, seeds(config));
        if let AutoEncrypt::Requests { names, addresses } =
            config.security.settings.auto_encrypt.clone()
        {
            search.enrolment = Some(Enrolment {
                greeter: greeter.clone(),
                upstream: Rc::clone(upstream),
                names,
                addresses,
                issued: Cell::new(None),
            });
        }
        search
    }

    /// Records whether the client's server reaches a leader.
    pub(super) fn set_reaches_leader(&self, reaches_leader: bool) {
        let since = self.leaderless_since.get().unwrap_or_else(Instant::now);
        self.leaderless_since
            .set((!reaches_leader).then_some(since));
    }

    fn leaderless_for(&self, searched_for: Duration) -> Duration {
        let since = self.leaderless_since.get();
        since.map_or(searched_for, |since| since.elapsed().max(searched_for))
    }

    /// Renews the certificate of `auto_encrypt` while the client stays attached. Never returns.
    pub(crate) async fn renew_certificate(&self) {
        let Some(enrolment) = &self.enrolment else {
            return std::future::pending().await;
        };
        loop {
            sleep(RENEWAL_POLL).await;
            if enrolment.issued.get().is_some() && enrolment.is_due() {
                let known = self.known.borrow().clone();
                // A failure is logged, since there is a certificate.
                let _ = enrolment.ensure(&self.candidates(&known).await).await;
            }
        }
    }

    /// Dials a server of this datacenter at `seed`, of any cluster, and keeps the address.
    pub(super) async fn add(&self, seed: Rc<Seed>) -> Result<Dialled, String> {
        look_up(std::slice::from_ref(&seed), DIAL_TIMEOUT).await;
        let addresses = seed.addresses().unwrap_or_default();
        if addresses.is_empty() {
            return Err(format!("{} cannot be resolved", seed.name));
        }
        let known = self.known.borrow().clone();
        let is_own = |it: &Dialled| known.own() == Some(it.answer.incarnation);
        let dialled = self
            .first(&addresses, DIAL_DELAY, true, is_own, |_| false)
            .await
            .or_else(|round| {
                let choice = KnownServers::largest(&round.answers());
                round.take(choice, &known)
            })?;
        let mut seeds = self.seeds.borrow_mut();
        seeds.retain(|other| other.name != seed.name);
        seeds.insert(0, seed);
        Ok(dialled)
    }

    /// Dials a server that the client with the node id `id` may use, `last` only after all others.
    pub(crate) async fn any(
        &self,
        id: &str,
        last: Option<SocketAddr>,
        searched_for: Duration,
    ) -> Result<Dialled, NoServer> {
        let delay = self.timeouts.get().dial_delay(searched_for);
        let leaderless_for = self.leaderless_for(searched_for);
        let known = self.known.borrow().clone();
        let mut candidates = self.candidates(&known).await;
        candidates.cold_sort_by_key(|address| Some(*address) == last);
        let is_own = |it: &Dialled| known.recognises(&it.answer, &candidates);
        let dialled = match self
            .fittest(&candidates, delay, known.is_empty(), is_own)
            .await
        {
            Ok(dialled) => dialled,
            Err(mut round) => {
                let is_foreign =
                    |other: &&mut Dialled| !known.is_empty() && !known.is_recovery(&other.answer);
                for other in round.others.iter_mut().filter(is_foreign) {
                    other.answer.has_restored_node = affirms(&other.link, "restored", id).await;
                    other.answer.is_restored = affirms(&other.link, "any-restore", "").await;
                }
                let choice = known.choose(&round.answers(), leaderless_for);
                let may_be_overload = round.may_be_overload;
                (round.take(choice, &known)).map_err(|why| NoServer {
                    why,
                    may_be_overload,
                })?
            }
        };
        if known.servers().contains(&dialled.answer.address) || dialled.answer.members.len() <= 1 {
            return Ok(dialled);
        }
        // Many clients have one seed, so it only names the candidates.
        let mut members = shuffled(&dialled.answer.members);
        if !members.contains(&dialled.answer.address) {
            members.push(dialled.answer.address);
        }
        members.cold_sort_by_key(|address| Some(*address) == last);
        let is_peer = |it: &Dialled| it.answer.incarnation == dialled.answer.incarnation;
        Ok(match self.fittest(&members, delay, false, is_peer).await {
            Ok(peer) => Dialled {
                warning: dialled.warning,
                ..peer
            },
            Err(_) => dialled,
        })
    }

    /// Dials the server at `address`, if it belongs to the client's cluster.
    pub(super) async fn member(&self, address: SocketAddr) -> Option<Link> {
        let is_own = |it: &Dialled| self.known.borrow().own() == Some(it.answer.incarnation);
        Some(
            self.first(&[address], DIAL_DELAY, false, is_own, |_| false)
                .await
                .ok()?
                .link,
        )
    }

    /// Dials a server that knows a leader: of the client's cluster except at the `skipped` addresses, or of a recovery that
    /// has replaced it. If there is none, the error has the servers that have answered.
    pub(super) async fn with_leader(
        &self,
        skipped: impl Fn(SocketAddr) -> bool,
        searched_for: Duration,
    ) -> Result<Dialled, Vec<Dialled>> {
        let delay = self.timeouts.get().dial_delay(searched_for);
        let known = self.known.borrow().clone();
        let all = self.candidates(&known).await;
        let mut candidates = all.clone();
        candidates.retain(|address| !skipped(*address));
        let is_own = |it: &Dialled| known.recognises(&it.answer, &candidates);
        let is_better = |it: &Dialled| it.has_leader() && is_own(it);
        let is_current = |it: &Dialled| is_better(it) && !it.is_last_resort();
        // A server without a leader may be about to elect one, and is asked again only after this round.
        let will_do = |it: &Dialled| is_own(it) && (it.has_leader() || is_early(searched_for));
        let found = self.first(&candidates, delay, false, is_current, will_do);
        let found = found.await.or_else(|round| round.fall_back(is_better));
        let others = match found {
            Ok(own) => return Ok(own),
            Err(round) => round.others,
        };
        let is_recovery = |other: &Dialled| other.has_leader() && known.is_recovery(&other.answer);
        if !others.iter().any(is_recovery) {
            return Err(others);
        }
        let leaderless_for = self.leaderless_for(searched_for);
        let recovered = Box::pin(self.recovered(&known, &all, delay, leaderless_for)).await;
        recovered.filter(Dialled::has_leader).ok_or(others)
    }

    /// Dials a server of a recovery, if the answers of all `candidates` show that it has replaced the client's cluster.
    async fn recovered(
        &self,
        known: &KnownServers,
        candidates: &[SocketAddr],
        delay: Duration,
        leaderless_for: Duration,
    ) -> Option<Dialled> {
        let never: fn(&Dialled) -> bool = |_| false;
        let round = self
            .first(candidates, delay, false, never, never)
            .await
            .err()?;
        let choice = known.choose_recovery(&round.answers(), leaderless_for);
        round.take(choice, known).ok()
    }

    /// The known servers, and then the seeds.
    async fn candidates(&self, known: &KnownServers) -> Vec<SocketAddr> {
        let mut candidates = shuffled(known.servers());
        let patience = match candidates.is_empty() {
            true => DIAL_TIMEOUT,
            false => DIAL_DELAY,
        };
        let seeds = self.seeds.borrow().clone();
        look_up(&seeds, patience).await;
        for address in seeds.iter().filter_map(|seed| seed.addresses()).flatten() {
            if !candidates.contains(&address) {
                candidates.push(address);
            }
        }
        candidates
    }

    /// As [`Self::first`], but a server that is catching up or serves a replayed state is taken only if no other is wanted.
    async fn fittest(
        &self,
        candidates: &[SocketAddr],
        delay: Duration,
        may_be_clients: bool,
        is_wanted: impl Fn(&Dialled) -> bool,
    ) -> Result<Dialled, Round> {
        let is_current = |server: &Dialled| is_wanted(server) && !server.is_last_resort();
        let found = self
            .first(candidates, delay, may_be_clients, is_current, &is_wanted)
            .await;
        found.or_else(|round| round.fall_back(is_wanted))
    }

    /// The first candidate that accepts a link and is wanted. With `may_be_clients`, no candidate is known to be
    /// a server. Once one has answered that `will_do`, the others get only [`DIAL_TIMEOUT`] more.
    async fn first(
        &self,
        candidates: &[SocketAddr],
        delay: Duration,
        may_be_clients: bool,
        is_wanted: impl Fn(&Dialled) -> bool,
        will_do: impl Fn(&Dialled) -> bool,
    ) -> Result<Dialled, Round> {
        if let Some(enrolment) = &self.enrolment
            && let Err(failures) = enrolment.ensure(candidates).await
        {
            return Err(Round {
                failures,
                ..Round::default()
            });
        }
        let (results, mut finished) = mpsc::unbounded();
        let _dials = self.dial_in_turn(candidates.to_vec(), delay, results);
        let (mut round, mut deadline) = (Round::default(), None);
        while let Some(Attempt {
            address,
            result,
            refusal,
        }) = match deadline {
            Some(deadline) => timer::timeout_at(deadline, finished.next()).await.flatten(),
            None => finished.next().await,
        } {
            round.may_be_overload |= result.as_ref().is_err_and(DialError::may_be_overload);
            let refusal = refusal.filter(|theirs| {
                theirs.hello.has_state && theirs.hello.datacenter == self.own.datacenter
            });
            round
                .refusing
                .extend(refusal.map(|theirs| ServerAnswer::of(address, &theirs)));
            let why = match result {
                Ok((_, theirs)) if theirs.hello.datacenter != self.own.datacenter => format!(
                    "it is in datacenter {}, and this agent in {}; check -datacenter",
                    theirs.hello.datacenter, self.own.datacenter
                ),
                Ok((link, theirs)) => {
                    let dialled = Dialled {
                        link,
                        answer: ServerAnswer::of(address, &theirs),
                        serves_replayed: (theirs.details.as_ref()).is_some_and(|details| {
                            details.stale_reads == Some(StaleReads::Replayed)
                        }),
                        is_fit: theirs.details.and_then(|details| details.is_fit) != Some(false),
                        warning: None,
                    };
                    if is_wanted(&dialled) {
                        return Ok(dialled);
                    }
                    if will_do(&dialled) {
                        deadline.get_or_insert(Instant::now() + DIAL_TIMEOUT);
                    }
                    round.others.push(dialled);
                    continue;
                }
                Err(DialError::Io(why))
                    if may_be_clients && why.kind() == std::io::ErrorKind::ConnectionRefused =>
                {
                    format!("{why}; {ONLY_SERVERS}")
                }
                Err(why) => why.to_string(),
            };
            round.failures.push(format!("{address}: {why}"));
        }
        Err(round)
    }

    /// Starts the dials `delay` apart, or [`DIAL_DELAY`] after the end of the previous one if that is sooner.
    fn dial_in_turn(
        &self,
        candidates: Vec<SocketAddr>,
        delay: Duration,
        results: mpsc::UnboundedSender<Attempt>,
    ) -> OwnedTask {
        let (greeter, own) = (self.greeter.clone(), self.own.clone());
        let patience = self.timeouts.get().answer();
        OwnedTask::spawn(async move {
            let mut dials: Vec<(OwnedTask, Latch)> = Vec::new();
            for (position, address) in (0..).zip(candidates) {
                if let Some((_, ended)) = dials.last()
                    && (position <= DIALS_APART_MAX || position % DIALS_AT_ONCE == 0)
                {
                    timer::timeout(delay.saturating_sub(DIAL_DELAY), ended.wait()).await;
                    sleep(DIAL_DELAY).await;
                }
                let (greeter, own, results) = (greeter.clone(), own.clone(), results.clone());
                let ended = Latch::default();
                let end = ended.clone();
                let dial = OwnedTask::spawn(async move {
                    let refusal = Cell::new(None);
                    let refused = |theirs: &Greeting| refusal.set(Some(theirs.clone()));
                    let result =
                        dial_with_patience(&greeter, address, own, patience, &refused).await;
                    // Another candidate may have won.
                    let _ = results.unbounded_send(Attempt {
                        address,
                        result,
                        refusal: refusal.take(),
                    });
                    end.set();
                });
                dials.push((dial, ended));
            }
            drop(results);
            std::future::pending().await
        })
    }
}

/// Asks a server of another cluster, without a token.
async fn affirms(link: &Link, route: &'static str, question: &str) -> bool {
    let request = LinkRequest::internal(route, Bytes::new(), true);
    let asked = async {
        let question = Bytes::copy_from_slice(question.as_bytes());
        let mut body = open(link, &request, question.into()).await.ok()?;
        body.whole("false".len()).await.ok()
    };
    let answer = timer::timeout(DIAL_TIMEOUT, asked).await.flatten();
    answer.is_some_and(|answer| answer == "true")
}

fn shuffled(addresses: &[SocketAddr]) -> Vec<SocketAddr> {
    let mut addresses = addresses.to_vec();
    addresses.cold_sort_by_cached_key(|_| random_u64());
    addresses
}
