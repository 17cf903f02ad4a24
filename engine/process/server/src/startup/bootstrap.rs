//! Discovers other servers, and bootstraps a cluster with them or joins theirs.
//!
//! Every `-retry-join` address is probed repeatedly, and a probe also makes its sender known. Each answer
//! lists the servers that the other has seen, and those are probed too, so it is enough that all servers
//! name one. [`curia_cluster::bootstrap`] decides what follows from the servers seen.

use std::{
    cell::{Cell, OnceCell, RefCell},
    collections::VecDeque,
    net::SocketAddr,
    rc::Rc,
    time::{Duration, Instant},
};

use curia_cluster::{
    bootstrap::{Own, Promise, SEEN_NS_MAX, Seen, Step, proposer},
    departure::Departure,
};
use curia_config::AgentConfig;
use curia_datapath::{
    driver::status::StatusCache,
    rpc::listener::BootstrapHandler,
    transport::greeter::{Greeted, Greeter},
};
use curia_fsm::Feature;
use curia_io::random::random_uuid;
use curia_membership::{Greeting, floor, status::Wait};
use curia_runtime::{
    clock::boottime_ns,
    dial::{DIAL_TIMEOUT, DialError, exchange, frame},
    log_throttle::{LogThrottle, left_out},
    stream::Stream,
    timer::sleep,
};
use wire::{Bootstrap, BootstrapAnswer, FrameKind, Hello, Member, PeerSet, Role, ShardId};

use super::{
    discovery::{ONLY_SERVERS, ask_to_join, probe},
    retry_join::{Seed, look_up, seed, seeds},
};

/// Between two rounds of probing.
const ROUND: Duration = Duration::from_millis(100);
/// Between two rounds once a cluster was found that has not admitted this server.
const ROUND_UNLISTED: Duration = Duration::from_millis(500);
/// An unchanged state is logged again after this many rounds.
const SAY_AGAIN_ROUNDS: u32 = 100;
/// Between two log lines about refused proposals.
const REFUSALS_PAUSE: Duration = Duration::from_secs(10);
/// Most addresses of `curia join` that are probed. A further one replaces the oldest.
const JOIN_SEEDS_MAX: usize = 32;

/// The error for the clients of a server that has left, until it finds a cluster.
const LEFT: &str = "this server has left its cluster, and serves nothing until it has joined it again; name a \
     running member in -retry-join or `curia join`";

/// What this server knows while it has no cluster.
pub struct BootstrapState {
    own: Own,
    /// Whether it may take over another server's `-bootstrap-expect`. A read replica may not.
    may_inherit: bool,
    /// Set if it has left a cluster, and joins no other.
    departure: Option<Departure>,
    /// Why it does not join the first other cluster that it has found.
    other_cluster: OnceCell<String>,
    /// The `-bootstrap-expect` that it has taken over, and when it last heard of it, ns.
    inherited: Cell<(u16, u64)>,
    /// The addresses of `curia join`, which are probed like those of `-retry-join`.
    added_seeds: RefCell<VecDeque<Rc<Seed>>>,
    /// The address of a member that has just been heard from, and that knows a leader.
    contact: Cell<Option<SocketAddr>>,
    /// The peer sets of a cluster that has admitted this server to all its shards.
    admitted: RefCell<Option<Vec<PeerSet>>>,
    seen: RefCell<Seen>,
    /// Whether all seeds have been probed. One of them may have a cluster.
    asked_all: Cell<bool>,
    promise: RefCell<Promise>,
    decided: RefCell<Option<Bootstrap>>,
    refusals: LogThrottle,
    status_cache: OnceCell<StatusCache>,
}

impl BootstrapState {
    /// The bootstrap state of this server.
    pub fn new(own: Own, may_inherit: bool, departure: Option<Departure>) -> Rc<Self> {
        Rc::new(Self {
            own,
            may_inherit,
            departure,
            other_cluster: OnceCell::new(),
            inherited: Cell::default(),
            added_seeds: RefCell::default(),
            contact: Cell::default(),
            admitted: RefCell::default(),
            seen: RefCell::default(),
            asked_all: Cell::new(false),
            promise: RefCell::default(),
            decided: RefCell::default(),
            refusals: LogThrottle::new(REFUSALS_PAUSE),
            status_cache: OnceCell::new(),
        })
    }

    /// Lets the list of members show the servers that this one is in contact with.
    pub fn publish_to(&self, status_cache: StatusCache) {
        self.status_cache.get_or_init(|| status_cache);
    }

    fn publish(&self) {
        if let Some(status_cache) = self.status_cache.get() {
            status_cache.set_discovered(self.seen.borrow().in_contact(boottime_ns()));
        }
    }

    /// Probes this `host:port` too from now on. Its problems are logged once in `interval`.
    pub fn add_seed(&self, name: &str, interval: Duration) {
        let mut seeds = self.added_seeds.borrow_mut();
        if seeds.iter().any(|seed| seed.name == name) {
            return;
        }
        if seeds.len() == JOIN_SEEDS_MAX {
            seeds.pop_front();
        }
        seeds.push_back(seed(name, interval));
    }

    /// This server, with the `-bootstrap-expect` that it has or has taken over.
    fn own(&self) -> Own {
        let (inherited, heard_ns) = self.inherited.get();
        let is_current = inherited != 0 && boottime_ns() < heard_ns + SEEN_NS_MAX;
        Own {
            expect: if is_current {
                inherited
            } else {
                self.own.expect
            },
            ..self.own.clone()
        }
    }

    fn greeting(&self, greeter: &Greeter) -> Greeting {
        let mut own = greeter.greeting(Role::Probe);
        self.amend(&mut own);
        own
    }

    /// Refuses a member of a cluster other than the one that this server has left.
    pub fn check_cluster(&self, theirs: &Hello) -> Result<(), String> {
        let checked = (self.departure.as_ref()).map_or(Ok(()), |it| it.check_cluster(theirs));
        checked.map_err(|why| why.to_string())
    }

    /// Why this server must not accept a proposal now.
    fn forbids(&self) -> Option<String> {
        if !self.asked_all.get() {
            let name = &self.own.member.name;
            return Some(format!(
                "{name} has not yet probed all its -retry-join addresses"
            ));
        }
        self.seen.borrow().forbids(&self.own(), boottime_ns())
    }
}

impl BootstrapHandler for BootstrapState {
    fn amend(&self, own: &mut Greeting) {
        own.hello.members = self.seen.borrow().known(boottime_ns());
        own.hello.expect = self.own().expect;
        if let Some(details) = &mut own.details {
            details.expect_inherited = self.own.expect == 0;
            details.left_cluster = self.departure.as_ref().and_then(|it| it.cluster_id.clone());
        }
    }

    fn seen(&self, theirs: &Greeting) {
        // No cluster is formed with such a server, and its cluster is not joined.
        if floor::check_greeting(theirs).is_err() {
            return;
        }
        let (hello, now_ns) = (&theirs.hello, boottime_ns());
        if let Err(why) = self.check_cluster(hello) {
            self.other_cluster.get_or_init(|| why);
            return;
        }
        self.seen.borrow_mut().note(&self.own, hello, now_ns);
        self.publish();
        if hello.datacenter != self.own.datacenter {
            return;
        }
        // Only from the server that has the flag, or a changed number would circle among the others.
        let is_inherited = theirs
            .details
            .as_ref()
            .is_some_and(|it| it.expect_inherited);
        if self.may_inherit && self.own.expect == 0 && hello.expect > 1 && !is_inherited {
            self.inherited.set((hello.expect, now_ns));
        }
        if hello.has_state && !hello.leader.is_empty() {
            self.contact.set(hello.address.parse().ok());
        }
        let peer_sets = theirs.admits(self.own.member.raft_id);
        if peer_sets.is_some() {
            self.admitted.replace(peer_sets);
        }
    }

    fn propose(&self, proposal: &Bootstrap) -> BootstrapAnswer {
        let answer = match self.forbids() {
            Some(reason) => BootstrapAnswer {
                accepted: false,
                reason,
            },
            None => self
                .promise
                .borrow_mut()
                .answer_proposal(&self.own(), proposal),
        };
        if !answer.accepted
            && let Some(others) = self.refusals.admit(Instant::now())
        {
            let by = proposer(proposal).map_or("nobody", |member| member.name.as_str());
            log::info!(
                target: "agent.server",
                "refused to form a cluster as proposed by {by}: {}{}",
                answer.reason,
                left_out(others)
            );
        }
        answer
    }

    fn commit(&self, decision: Bootstrap) {
        *self.decided.borrow_mut() = Some(decision);
    }

    fn released(&self, proposal: &Bootstrap) {
        if self.decided.borrow().is_none() {
            self.promise.borrow_mut().release(proposal);
        }
    }
}

fn initial_peer_sets(bootstrap: Bootstrap) -> Vec<PeerSet> {
    let shards = usize::from(bootstrap.shards);
    vec![PeerSet::from(bootstrap); shards]
}

/// A cluster that was formed or found, and the members to notify once that is durable.
pub struct Formed {
    /// The peer set of each shard.
    pub peer_sets: Vec<PeerSet>,
    /// This server's own proposal, and the connections to the members that have promised.
    proposed: Option<(Bootstrap, Vec<Stream>)>,
}

impl Formed {
    /// Notifies the members. Call it once this server has made the cluster durable.
    pub async fn announce(self) {
        let Some((bootstrap, promised)) = self.proposed else {
            return;
        };
        let mut out = bytes::BytesMut::new();
        frame(FrameKind::BootstrapCommit, bootstrap.encode()).encode(&mut out);
        for mut stream in promised {
            // A member that misses it finds this server by probing.
            let _ = futures_lite::AsyncWriteExt::write_all(&mut stream, &out).await;
        }
    }
}

/// Probes until there is a cluster. `not_listed` is told the reason while a cluster exists that has not admitted
/// this server.
pub async fn find_cluster(
    config: &AgentConfig,
    bootstrap_state: &Rc<BootstrapState>,
    greeter: &Greeter,
    not_listed: impl Fn(Option<String>),
) -> Formed {
    let mut said = String::new();
    let mut rounds = 0u32;
    let configured = seeds(config);
    let joined = |peer_sets| Formed {
        peer_sets,
        proposed: None,
    };
    loop {
        let added = bootstrap_state.added_seeds.borrow().clone().into_iter();
        let added = added.filter(|seed| !config.retry_join.contains(&seed.name));
        let seeds: Vec<_> = configured.iter().cloned().chain(added).collect();
        let Probed {
            asked,
            unknown,
            refusals,
        } = probe_all(config, bootstrap_state, greeter, &seeds).await;
        bootstrap_state.publish();
        if unknown.is_none() {
            bootstrap_state.asked_all.set(true);
        }
        if let Some(bootstrap) = bootstrap_state.decided.take() {
            return joined(initial_peer_sets(bootstrap));
        }
        let own = bootstrap_state.own();
        let step = bootstrap_state
            .seen
            .borrow()
            .decide(&own, &asked, boottime_ns());
        let (mut pause, mut level) = (ROUND, log::Level::Info);
        let state = match unless_unknown(step, unknown) {
            Step::Adopt(Bootstrap { cluster_id, .. })
                if bootstrap_state.promise.borrow().allows(cluster_id) =>
            {
                let admitted = bootstrap_state.admitted.take();
                match admitted
                    .filter(|sets| sets.first().is_some_and(|it| it.cluster_id == cluster_id))
                {
                    Some(peer_sets) => return joined(peer_sets),
                    None => format!("cluster {cluster_id} is adding this server to its shards"),
                }
            }
            Step::Adopt(Bootstrap { cluster_id, .. }) => format!(
                "cluster {cluster_id} lists this server, which has promised itself to another proposal"
            ),
            // Not fatal: it may be another server that has to change.
            Step::Conflict(why) => {
                level = log::Level::Error;
                why
            }
            Step::Wait(_) if bootstrap_state.departure.is_some() => {
                pause = ROUND_UNLISTED;
                level = log::Level::Warn;
                let other_cluster = bootstrap_state.other_cluster.get().cloned();
                let why = other_cluster.unwrap_or_else(|| LEFT.to_owned());
                not_listed(Some(why.clone()));
                why
            }
            Step::Wait(why) => why,
            Step::NotListed { server, cluster_id } => {
                let unlisted = format!(
                    "this server is not in the peer set of cluster {cluster_id} (found at {server})"
                );
                match request_admission(bootstrap_state, greeter).await {
                    Ok(()) => format!("joining cluster {cluster_id}"),
                    Err(why) => {
                        (pause, level) = (ROUND_UNLISTED, log::Level::Warn);
                        let why =
                            format!("{unlisted}, and serves nothing until it is added: {why}");
                        not_listed(Some(why.clone()));
                        why
                    }
                }
            }
            Step::Propose(members) => match propose(bootstrap_state, greeter, members).await {
                Ok(formed) => return formed,
                Err(why) => why,
            },
        };
        if let Some(status_cache) = bootstrap_state.status_cache.get() {
            status_cache.set_wait(ShardId(0), Some(Wait::for_cluster(&state, &refusals)));
        }
        rounds += 1;
        if state != said || rounds.is_multiple_of(SAY_AGAIN_ROUNDS) {
            log::log!(target: "agent.server", level, "no cluster yet: {state}");
            said = state;
        }
        sleep(pause).await;
    }
}

/// Asks the member that was heard from last to have this server added.
async fn request_admission(
    bootstrap_state: &BootstrapState,
    greeter: &Greeter,
) -> Result<(), String> {
    let contact = bootstrap_state.contact.take().ok_or(
        "none of its servers knows a leader; if that cluster is gone for good, restart this server",
    )?;
    let greeted = greeter
        .greet(contact, &bootstrap_state.greeting(greeter))
        .await;
    let greeted = greeted.map_err(|error| format!("{contact}: {error}"))?;
    bootstrap_state.check_cluster(&greeted.theirs.hello)?;
    ask_to_join(greeter, greeted).await
}

/// Nothing is proposed before each seed was looked up once: the one whose name server is slow may have a
/// cluster.
fn unless_unknown(step: Step, unknown: Option<&str>) -> Step {
    match (step, unknown) {
        (Step::Propose(_), Some(seed)) => Step::Wait(format!(
            "waiting for a name server to resolve -retry-join={seed}"
        )),
        // Until then it accepts no proposal either.
        (Step::Wait(why), Some(seed)) => Step::Wait(format!(
            "{why}; no name server has resolved -retry-join={seed} yet"
        )),
        (step, _) => step,
    }
}

/// The result of one round of probes.
struct Probed<'s> {
    /// The addresses that it has tried.
    asked: Vec<String>,
    /// A seed whose first lookup has not finished.
    unknown: Option<&'s str>,
    /// For each seed whose server runs, and is refused or refuses: why.
    refusals: Vec<String>,
}

async fn probe_all<'s>(
    config: &AgentConfig,
    bootstrap_state: &Rc<BootstrapState>,
    greeter: &Greeter,
    seeds: &'s [Rc<Seed>],
) -> Probed<'s> {
    let own = config.server_advertise;
    let ask = |address: SocketAddr| {
        let (bootstrap_state, greeter) = (Rc::clone(bootstrap_state), greeter.clone());
        let own_port = config.server_bind.port();
        curia_runtime::spawn_local(async move {
            let own = bootstrap_state.greeting(&greeter);
            let theirs = probe(&greeter, address, own_port, &own).await?.theirs;
            floor::check_greeting(&theirs).map_err(|why| DialError::Refused(why.to_string()))?;
            bootstrap_state.seen(&theirs);
            Ok::<Hello, DialError>(theirs.hello)
        })
    };
    let mut asked = vec![own.to_string()];
    let mut unknown = None;
    let mut probed = Vec::new();
    look_up(seeds, DIAL_TIMEOUT).await;
    for seed in seeds {
        if !seed.is_resolved() {
            unknown = Some(&*seed.name);
        }
        let addresses = seed.addresses().unwrap_or_default();
        let others = addresses.iter().filter(|address| **address != own);
        let probes: Vec<_> = others.map(|address| ask(*address)).collect();
        probed.push((seed, addresses.contains(&own), probes));
        asked.extend(addresses.iter().map(SocketAddr::to_string));
    }
    let mut heard_of = bootstrap_state.seen.borrow().heard_of(boottime_ns());
    heard_of.retain(|address| !asked.contains(address));
    let others: Vec<_> = heard_of
        .iter()
        .filter_map(|address| address.parse::<SocketAddr>().ok())
        .map(ask)
        .collect();
    // An invalid address gets no answer, and must not block the bootstrap.
    asked.extend(heard_of);
    let mut refusals = Vec::new();
    for (seed, mut answers, probes) in probed {
        let (mut refused, mut failed) = (None, None);
        for probe in probes {
            match probe.await {
                Ok(hello) if hello.datacenter != config.datacenter => {
                    refused = Some(format!(
                        "server {} there is of -datacenter={}, this one of {}: it is ignored",
                        hello.name, hello.datacenter, config.datacenter
                    ));
                }
                Ok(_) => answers = true,
                Err(DialError::Refused(why)) => refused = Some(why),
                Err(error) => {
                    failed = Some(format!(
                        "no server answers there yet: {error}; {ONLY_SERVERS}"
                    ));
                }
            }
        }
        refusals.extend(refused.iter().map(|why| format!("At {}: {why}", seed.name)));
        // Of several addresses of a name, one is enough.
        if let Some(why) = refused.or(failed).filter(|_| !answers)
            && seed.log_throttle.admit(Instant::now()).is_some()
        {
            log::warn!(target: "agent.server", "-retry-join={}: {why}", seed.name);
        }
    }
    for probe in others {
        // The server that has this address as a seed logs the failure.
        let _ = probe.await;
    }
    Probed {
        asked,
        unknown,
        refusals,
    }
}

async fn propose(
    bootstrap_state: &Rc<BootstrapState>,
    greeter: &Greeter,
    members: Vec<Member>,
) -> Result<Formed, String> {
    let bootstrap = Bootstrap {
        cluster_id: random_uuid(),
        shards: bootstrap_state.own.shards,
        depths: bootstrap_state.own.depths.clone(),
        members,
    };
    let given = bootstrap_state.promise.borrow_mut().give(&bootstrap);
    given.map_err(|why| why.to_string())?;
    let mut result = collect_promises(bootstrap_state, greeter, &bootstrap).await;
    // The last check: nothing awaits between here and making the cluster durable.
    if let Some(why) = bootstrap_state
        .seen
        .borrow()
        .forbids(&bootstrap_state.own(), boottime_ns())
    {
        result = Err(why);
    }
    if result.is_err() {
        bootstrap_state.promise.borrow_mut().release(&bootstrap);
    }
    result.map(|promised| Formed {
        peer_sets: initial_peer_sets(bootstrap.clone()),
        proposed: Some((bootstrap, promised)),
    })
}

async fn collect_promises(
    bootstrap_state: &Rc<BootstrapState>,
    greeter: &Greeter,
    bootstrap: &Bootstrap,
) -> Result<Vec<Stream>, String> {
    let mut promised = Vec::new();
    for member in bootstrap
        .members
        .iter()
        .filter(|m| m.raft_id != bootstrap_state.own.member.raft_id)
    {
        let failed =
            |why: String| format!("{} at {} does not join: {why}", member.name, member.address);
        let address: SocketAddr = member
            .address
            .parse()
            .map_err(|_| failed("its address is not ip:port".to_owned()))?;
        let greeted = greeter
            .greet(address, &bootstrap_state.greeting(greeter))
            .await;
        let Greeted {
            theirs,
            mut stream,
            mut decoder,
        } = greeted.map_err(|error| failed(error.to_string()))?;
        bootstrap_state.seen(&theirs);
        // It could not decode the proposal, and would only close the connection.
        if !bootstrap.depths.is_empty() && !Feature::ShardDepths.is_on(theirs.feature_level()) {
            return Err(failed(
                "its release has no -shard-depth; upgrade it".to_owned(),
            ));
        }
        let hello = theirs.hello;
        // The server at this address was wiped or replaced, and cannot promise for the old one.
        if hello.raft_id != member.raft_id {
            return Err(failed(format!(
                "{} is there now, with raft id {} instead of {}",
                hello.name, hello.raft_id, member.raft_id
            )));
        }
        let kind = FrameKind::BootstrapPropose;
        let answer = exchange(&mut stream, &mut decoder, kind, bootstrap.encode())
            .await
            .map_err(|error| failed(error.to_string()))?;
        let answer =
            BootstrapAnswer::decode(&answer.payload).map_err(|error| failed(error.to_string()))?;
        if !answer.accepted {
            return Err(failed(answer.reason));
        }
        promised.push(stream);
    }
    Ok(promised)
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use curia_datapath::{
        rpc::listener::{Phase, RpcListener},
        transport::greeter::SharedDirectory,
    };
    use curia_membership::{Details, Directory};
    use curia_runtime::{
        accept::{Acceptor, accept},
        dial::exchange_hello,
        security::Security,
    };
    use socket2::Socket;
    use wire::{FrameDecoder, ServerId, Uuid, limits};

    use super::*;

    fn member(id: u64) -> Member {
        Member {
            raft_id: ServerId(id),
            name: format!("s{id}"),
            voter: true,
            ..Member::default()
        }
    }

    /// The state of the second of three servers, before any probe.
    fn new_state() -> Rc<BootstrapState> {
        BootstrapState::new(
            Own {
                member: member(2),
                expect: 3,
                shards: 1,
                depths: wire::Depths::NONE,
                datacenter: "dc1".to_owned(),
            },
            true,
            None,
        )
    }

    fn server_port(phase: Phase, greeter: Greeter) -> Rc<RpcListener> {
        use curia_datapath::transport::{
            cross_core::{CoreChannels, mesh},
            fronts::Fronts,
        };
        let channels = CoreChannels::new(mesh(1).unwrap().remove(0));
        RpcListener::new(phase, greeter, channels, Fronts::new(1, 1, true).into())
    }

    fn greeter(hello: fn() -> Hello) -> Greeter {
        Greeter {
            directory: SharedDirectory::new(Directory::default()),
            bind: [127, 0, 0, 1].into(),
            security: Security::new(&Default::default()),
            hello: Rc::new(hello),
        }
    }

    fn bootstrap_state() -> Rc<BootstrapState> {
        let bootstrap_state = new_state();
        bootstrap_state.asked_all.set(true);
        bootstrap_state
    }

    fn proposal() -> Bootstrap {
        Bootstrap {
            cluster_id: Uuid([1; 16]),
            shards: 1,
            depths: wire::Depths::NONE,
            members: [1, 2, 3].map(member).to_vec(),
        }
    }

    #[test]
    fn the_last_join_seeds_max_addresses_are_probed() {
        let state = bootstrap_state();
        let name = |port: usize| format!("127.0.0.1:{port}");
        for port in (0..=JOIN_SEEDS_MAX).chain([1]) {
            state.add_seed(&name(port), Duration::ZERO);
        }
        let seeds = state.added_seeds.borrow();
        let names: Vec<_> = seeds.iter().map(|seed| seed.name.clone()).collect();
        assert_eq!(names, (1..=JOIN_SEEDS_MAX).map(name).collect::<Vec<_>>());
    }

    /// A client agent's certificate is enough for a link.
    #[test]
    fn nothing_is_learned_from_the_hello_of_a_link() {
        let is_heard = async |link| {
            let listener = TcpListener::bind("127.0.0.1:0").unwrap();
            let (address, state) = (listener.local_addr().unwrap(), bootstrap_state());
            let port = server_port(Phase::Forming(state.clone()), greeter(Hello::default));
            let mut acceptor = Acceptor::new(listener).unwrap();
            let serve = async move { port.spawn(acceptor.accept().await.unwrap()) };
            curia_runtime::spawn_local(serve).detach();
            let sender = member(1);
            let greeting = Greeting {
                hello: Hello {
                    protocol: limits::PROTOCOL_VERSION,
                    role: Role::Probe,
                    raft_id: sender.raft_id,
                    node_id: sender.node_id,
                    name: sender.name,
                    address: sender.address,
                    datacenter: "dc1".into(),
                    expect: 3,
                    ..Hello::default()
                },
                details: Some(Details {
                    link,
                    feature_level: curia_fsm::FEATURE_LEVEL,
                    ..Details::default()
                }),
            };
            let dialler = greeter(Hello::default);
            dialler.greet(address, &greeting).await.unwrap();
            !state.seen.borrow().known(boottime_ns()).is_empty()
        };
        curia_runtime::executor::block_on(async {
            assert!(is_heard(None).await);
            assert!(!is_heard(Some(Default::default())).await);
        });
    }

    /// A promise ends when the proposer's machine vanishes. Otherwise the servers that promised would
    /// wait for its decision, and accept no other proposal, until they are restarted.
    #[test]
    fn a_promise_does_not_outlive_the_machine_that_it_was_given_to() {
        let connection = || async {
            let listener = TcpListener::bind("127.0.0.1:0").unwrap();
            let far = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
            let near = Socket::from(listener.accept().unwrap().0);
            let seen = near.try_clone().unwrap();
            let port = server_port(Phase::Forming(bootstrap_state()), greeter(Hello::default));
            port.spawn(near);

            let mut far = Stream::new(far.into()).unwrap();
            let mut decoder = FrameDecoder::new(limits::FRAME_BYTES_MAX);
            let hello = Hello {
                protocol: limits::PROTOCOL_VERSION,
                role: Role::Probe,
                ..Hello::default()
            };
            exchange_hello(&mut far, &mut decoder, &hello)
                .await
                .unwrap();
            let kind = FrameKind::BootstrapPropose;
            let answer = exchange(&mut far, &mut decoder, kind, proposal().encode()).await;
            let answer = BootstrapAnswer::decode(&answer.unwrap().payload).unwrap();
            assert!(answer.accepted, "{}", answer.reason);
            assert!(seen.keepalive().unwrap(), "when nothing is under way");
            let timeout = seen.tcp_user_timeout().unwrap();
            assert!(timeout.is_some(), "when the answer is");
        };
        curia_runtime::executor::spawn_thread(connection)
            .join()
            .unwrap();
    }

    /// A server that was wiped and started again must not count as two servers at one address, with a
    /// promise from each.
    #[test]
    fn a_server_promises_only_for_itself() {
        let proposing = || async {
            let listener = TcpListener::bind("127.0.0.1:0").unwrap();
            let address = listener.local_addr().unwrap();
            let again = || Hello {
                raft_id: ServerId(4),
                name: "s3".to_owned(),
                ..Hello::default()
            };
            let port = server_port(Phase::Forming(bootstrap_state()), greeter(again));
            let serving = accept(Acceptor::new(listener).unwrap(), move |socket| {
                Rc::clone(&port).spawn(socket);
            });
            curia_runtime::spawn_local(serving).detach();

            let greeter = greeter(|| Hello {
                protocol: limits::PROTOCOL_VERSION,
                ..Hello::default()
            });
            let mut proposal = proposal();
            proposal.members.remove(0);
            proposal.members[1].address = address.to_string();
            let promised = collect_promises(&bootstrap_state(), &greeter, &proposal).await;
            let Err(why) = promised else {
                panic!("it is not the third server");
            };
            assert!(why.contains("raft id 4 instead of 3"), "{why}");
        };
        curia_runtime::executor::spawn_thread(proposing)
            .join()
            .unwrap();
    }

    /// A server makes no promise while it still resolves its `-retry-join` names: one of those servers
    /// may have a cluster, and a second, empty one would form.
    #[test]
    fn a_server_promises_only_after_asking_its_own_seeds() {
        let (bootstrap_state, proposal) = (new_state(), proposal());
        let answer = bootstrap_state.propose(&proposal);
        assert!(!answer.accepted && answer.reason.contains("s2 has not yet probed"));
        bootstrap_state.asked_all.set(true);
        assert!(bootstrap_state.propose(&proposal).accepted);
    }

    /// A slow name server must not split one cluster into two.
    #[test]
    fn nothing_is_proposed_while_a_seed_may_be_anywhere() {
        let propose = || Step::Propose(vec![member(1)]);
        assert_eq!(unless_unknown(propose(), None), propose());
        let Step::Wait(why) = unless_unknown(propose(), Some("a:8300")) else {
            panic!("it proposes");
        };
        assert!(why.contains("-retry-join=a:8300"), "{why}");
        let adopt = || Step::Adopt(proposal());
        assert_eq!(unless_unknown(adopt(), Some("a:8300")), adopt());
    }

    /// The last server of a cluster has the data, and two servers that lost theirs know of it. They must
    /// not promise themselves to a new server that does not, or the three would accept writes as a new,
    /// empty cluster.
    #[test]
    fn a_server_that_knows_a_cluster_promises_to_no_other() {
        let (bootstrap_state, proposal) = (bootstrap_state(), proposal());
        assert!(bootstrap_state.propose(&proposal).accepted);
        bootstrap_state.released(&proposal);
        let hello = Hello {
            raft_id: ServerId(4),
            datacenter: "dc1".to_owned(),
            cluster_id: Uuid([9; 16]),
            has_state: true,
            ..Hello::default()
        };
        bootstrap_state.seen(&Greeting {
            hello,
            details: Some(Details {
                feature_level: curia_fsm::FEATURE_LEVEL,
                ..Details::default()
            }),
        });
        let answer = bootstrap_state.propose(&proposal);
        assert!(!answer.accepted && answer.reason.contains("knows of cluster"));
    }

    /// `-bootstrap-expect` on one server is enough, and a read replica does not count.
    #[test]
    fn a_server_without_expect_takes_over_that_of_another() {
        let greeting = |expect_inherited| Greeting {
            hello: Hello {
                raft_id: ServerId(1),
                datacenter: "dc1".to_owned(),
                expect: 3,
                ..Hello::default()
            },
            details: Some(Details {
                expect_inherited,
                feature_level: curia_fsm::FEATURE_LEVEL,
                ..Details::default()
            }),
        };
        for (may_inherit, is_inherited, expect) in
            [(true, false, 3), (true, true, 0), (false, false, 0)]
        {
            let state = BootstrapState::new(
                Own {
                    expect: 0,
                    ..new_state().own()
                },
                may_inherit,
                None,
            );
            state.seen(&greeting(is_inherited));
            assert_eq!(state.own().expect, expect);
        }
    }
}
