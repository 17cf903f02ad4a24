//! `curia-bench failover`: measures how long writes are unavailable after the leader is killed or falls silent.
//!
//! With load on all servers, on the followers or on a client agent of the leader, the leader gets `kill -9`. The time runs from just before the kill to the
//! first acknowledgement of a write that was sent after it; the reply to an earlier write might already
//! have been in transit. Requests lost with the leader occupy their slots until they time out, so after
//! the kill a new slot is added every few milliseconds. Then the server is restarted, the cluster
//! recovers, and the next leader is killed. At the end every acknowledged write is read back.
//!
//! For curia it also reports the time from the end of the followers' promise. A follower gave its last promise after
//! the newest acknowledged write was sent, so the time from that write's sending, less the promise, is an upper bound.
//!
//! With `--silent`, the leader is stopped and the packets of its address are dropped, so no connection is closed or
//! refused. The filter alone would not do, because etcd and ZooKeeper dial from another address.

use std::{
    net::Ipv4Addr,
    time::{Duration, Instant},
};

use clap::{Args, ValueEnum};
use serde::Serialize;

use crate::{
    Error, Result,
    harness::{
        cluster::{
            Product,
            client_agent::ClientAgent,
            curia::{HTTP_PORT, KvDialect},
        },
        command::{Common, CuriaFlags, Measured, ShapeOptions},
        guard::Scratch,
        report::{
            row::Percentiles,
            table::{cells, ms},
        },
    },
    measure::{
        load::{Flow, Http, Mux, Op, Prober, Until, Watch, new_histogram, rung},
        run::Run,
        subject::{Protocol, Subject},
    },
    verify::nemesis::{faults::Need, network::Place},
};

/// Load before each kill.
const BEFORE_KILL: Duration = Duration::from_millis(700);
/// How long a failover may take.
const FAILOVER_MAX: Duration = Duration::from_secs(30);
/// A restarted server gets this long to settle before the next kill.
const SETTLE: Duration = Duration::from_millis(1500);

/// For how long curia's followers promise a near leader not to vote.
const PROMISE: Duration = Duration::from_millis(120);

/// The last byte of the client agent's address, beyond those of the servers.
const AGENT_HOST: u8 = 250;

const ABOUT_OXIA: &str = "The load generator tried the data servers in turn until one took its writes. \
    The coordinator never failed with the leader. It was restarted between the kills, so that no backoff \
    from one kill delayed the next election.";

/// Where the writes are sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "lowercase")]
enum Through {
    /// All servers.
    All,
    /// The followers.
    Followers,
    /// A client agent that is attached to the leader, by HTTP. For curia only.
    Agent,
}

/// Options of the subcommand.
#[derive(Args, Debug)]
pub struct Options {
    #[command(flatten)]
    common: Common,
    #[command(flatten)]
    measured: Measured,
    #[command(flatten)]
    shape: ShapeOptions,
    #[command(flatten)]
    server: CuriaFlags,
    /// Where the writes are sent.
    #[arg(long, value_enum, default_value = "all")]
    through: Through,
    /// The leader's machine falls silent, and its process is killed only after the failover. Needs root and nft.
    #[arg(long)]
    silent: bool,
    /// Cluster size, at least 3.
    #[arg(long, default_value_t = 3)]
    servers: usize,
    /// Leaders to kill.
    #[arg(long, default_value_t = 20)]
    kills: u32,
    /// Requests in flight, over all servers.
    #[arg(long, default_value_t = 48)]
    in_flight: usize,
    /// Protocol of the requests.
    #[arg(long, value_enum, default_value = "native")]
    protocol: Protocol,
}

#[derive(Serialize)]
struct Row {
    subject: String,
    through: Through,
    silent: bool,
    servers: usize,
    kills: u32,
    in_flight: usize,
    gaps_ms: Vec<f64>,
    #[serde(flatten)]
    gap: Percentiles,
    /// Empty unless a leader of curia was killed.
    after_promise_ms: Vec<f64>,
    unknown_outcomes: u64,
    found: u64,
}

/// The result of one kill.
struct Failover {
    /// From the kill to the first acknowledged write that was sent after it.
    gap: Duration,
    /// From the earliest end of the followers' promise to the same acknowledgement.
    after_promise: Duration,
    /// Writes without an answer.
    unknown_outcomes: u64,
}

/// The leader that fails.
struct Victim<'a> {
    pid: i32,
    ip: Ipv4Addr,
    /// The network in which it falls silent; `None` if it is killed at once.
    network: Option<&'a mut Place>,
}

impl Victim<'_> {
    fn fail(&mut self) -> Result<()> {
        let Some(network) = &mut self.network else {
            return self.kill();
        };
        signal(self.pid, libc::SIGSTOP);
        network.drop_packets(&["saddr", "daddr"].map(|side| format!("ip {side} {}", self.ip)))
    }

    /// Ends the process, and with it the requests that still wait for it.
    fn kill(&mut self) -> Result<()> {
        self.network.take().map_or(Ok(()), Place::heal)?;
        signal(self.pid, libc::SIGKILL);
        Ok(())
    }
}

/// Signals a server while its cluster is borrowed. Its guard stays the one that reaps it.
fn signal(pid: i32, signal: i32) {
    // SAFETY: a plain system call on a child that has not been reaped.
    unsafe { libc::kill(pid, signal) };
}

/// Makes the leader fail in the middle of a rung and waits for the first acknowledgement after it.
struct Assassin<'a> {
    victim: Victim<'a>,
    error: Option<Error>,
    /// The first tick, when the generator is connected.
    started: Option<Instant>,
    killed_at: Option<Instant>,
    /// When the newest write was sent that was acknowledged before the kill.
    last_sent: Option<Instant>,
    /// When the first write was acknowledged that was sent after it.
    resumed_at: Option<Instant>,
    prober: Prober,
}

impl Watch for Assassin<'_> {
    fn reserve(&self) -> usize {
        self.prober.reserve()
    }
    fn tick(&mut self, _: u64) -> Flow {
        let started = *self.started.get_or_insert_with(Instant::now);
        match self.killed_at {
            None if started.elapsed() < BEFORE_KILL => return Flow::Continue,
            None => {
                let now = Instant::now();
                self.error = self.victim.fail().err();
                self.killed_at = Some(now);
            }
            Some(_) if self.error.is_some() => return Flow::Stop,
            Some(at) if self.resumed_at.is_some() || at.elapsed() > FAILOVER_MAX => {
                self.error = self.victim.kill().err();
                return Flow::Stop;
            }
            Some(_) => {}
        }
        self.prober.tick()
    }
    fn acknowledged(&mut self, sent: Instant, now: Instant) {
        match self.killed_at {
            None => self.last_sent = self.last_sent.max(Some(sent)),
            Some(killed_at) if sent >= killed_at => self.resumed_at = self.resumed_at.or(Some(now)),
            Some(_) => {}
        }
    }
}

/// Runs it.
pub fn run(options: &Options) -> Result<()> {
    if options.servers < 3 {
        return Err(Error::Usage(
            "--servers must be at least 3: a smaller cluster tolerates no failure".into(),
        ));
    }
    if options.kills == 0 || options.in_flight == 0 {
        return Err(Error::Usage(
            "--kills and --in-flight must be at least 1".into(),
        ));
    }
    let product = options.measured.product()?;
    let protocol = match (options.through, &product) {
        (Through::Agent, Product::Curia(_)) => Protocol::Http,
        (Through::Agent, _) => {
            return Err(Error::Usage(
                "--through agent measures curia only: pass --through followers".into(),
            ));
        }
        (through, Product::Oxia(_)) if through == Through::Followers || options.silent => {
            return Err(Error::Usage(
                "Oxia's followers forward no writes, and the load would wait for a silent leader: pass \
                 --through all, without --silent"
                    .into(),
            ));
        }
        _ => options.protocol,
    };
    let mut network = options.silent.then(Place::enter);
    if network.as_ref().is_some_and(|it| !it.meets(Need::Filter)) {
        return Err(Error::Environment(
            "--silent drops packets in a network namespace: run it as root, with ip and nft installed".into(),
        ));
    }
    let mut run = Run::new(&options.common, "failover")?;
    let flags = options.server.flags.or_cluster_key();
    let shape = options.shape.shape();
    let mut subject = run.subject(0, &product, &flags, options.servers, protocol, shape)?;
    subject.fill(&mut run.progress)?;
    let home = Scratch::create(run.site.data_dir(), "agent", false)?;
    let has_agent = options.through == Through::Agent;
    let agent = has_agent.then(|| start_agent(&mut subject, run.site.network(), &home));
    let mut agent = agent.transpose()?;
    let mut gaps = new_histogram();
    let mut gaps_ms = Vec::new();
    let is_curia = matches!(product, Product::Curia(_));
    let mut after_promise = new_histogram();
    let mut after_promise_ms = Vec::new();
    let mut unknown_outcomes = 0;
    for n in 1..=options.kills {
        run.progress.say(format!("kill {n} of {}", options.kills));
        let failover = one_kill(&mut subject, agent.as_mut(), network.as_mut(), options)?;
        let gap = failover.gap;
        gaps.saturating_record(gap.as_nanos() as u64);
        gaps_ms.push(gap.as_secs_f64() * 1e3);
        if is_curia && !options.silent {
            after_promise.saturating_record(failover.after_promise.as_nanos() as u64);
            after_promise_ms.push(failover.after_promise.as_secs_f64() * 1e3);
        }
        unknown_outcomes += failover.unknown_outcomes;
        run.progress.line(format!(
            "kill {n}: first write after {} ms",
            ms(gap.as_nanos() as u64)
        ));
    }
    run.progress.say("read everything back");
    let found = subject.verify()?;
    let row = Row {
        subject: subject.label(),
        through: options.through,
        silent: options.silent,
        servers: options.servers,
        kills: options.kills,
        in_flight: options.in_flight,
        gaps_ms,
        gap: Percentiles::of(&gaps),
        after_promise_ms,
        unknown_outcomes,
        found,
    };
    let title = if options.silent {
        "Leader silent under load: time to the first acknowledged write sent after it fell silent"
    } else {
        "Leader killed under load: time to the first acknowledged write sent after the kill"
    };
    let cells = cells! {
        "product" => row.subject,
        "through" => format!("{:?}", row.through).to_lowercase(),
        "servers" => row.servers,
        "kills" => row.kills,
        "in flight" => row.in_flight,
        "median s" => row.gap.p50_ns as f64 / 1e9,
        "p90 s" => row.gap.p90_ns as f64 / 1e9,
        "max s" => row.gap.max_ns as f64 / 1e9,
        "unknown outcomes" => row.unknown_outcomes,
        "keys found" => format!("all {}", row.found),
    };
    run.row(title, cells);
    if !after_promise.is_empty() {
        let title = format!("From the end of the followers' promise of {PROMISE:?} to that write");
        let times = Percentiles::of(&after_promise);
        let cells = cells! { "median ms" => ms(times.p50_ns), "p90 ms" => ms(times.p90_ns), "max ms" => ms(times.max_ns) };
        run.row(&title, cells);
    }
    run.note(subject.cluster().remark_on_tls());
    if is_curia {
        run.report
            .setting("flags", options.server.flags.to_string());
    } else {
        run.report.setting(product.name(), product.version());
    }
    if matches!(product, Product::Oxia(_)) {
        run.note(ABOUT_OXIA);
    }
    run.report.histogram(
        format!("failover-{}-n{}", protocol.name(), options.servers),
        &gaps,
    );
    run.report.raw(&row);
    run.finish()
}

/// Starts a client agent, which gets all further load.
fn start_agent(subject: &mut Subject, [a, b, c]: [u8; 3], home: &Scratch) -> Result<ClientAgent> {
    let (cluster, ip) = (subject.cluster(), Ipv4Addr::new(a, b, c, AGENT_HOST));
    let (binary, nodes) = (cluster.product().binary(), cluster.nodes());
    let key = Vec::from_iter(cluster.cluster_key().cloned());
    let agent = ClientAgent::start(binary, "client", ip, &nodes[0], home.path(), &key)?;
    let addresses = vec![agent.node.at(HTTP_PORT); nodes.len()];
    subject.set_load(Box::new(Mux::new(Http(KvDialect), addresses)?))?;
    Ok(agent)
}

/// One kill, and the cluster whole again.
fn one_kill(
    subject: &mut Subject,
    agent: Option<&mut ClientAgent>,
    network: Option<&mut Place>,
    options: &Options,
) -> Result<Failover> {
    let leader = subject.aim_at_leader()?;
    if let Some(agent) = agent {
        agent.attach_to(&subject.cluster().nodes()[leader])?;
    }
    let mut targets = subject.cluster().running();
    targets.retain(|at| *at != leader || options.through != Through::Followers);
    subject.aim(&targets);
    let pid = subject.cluster().pid(leader).expect("the leader runs");
    let ip = subject.cluster().nodes()[leader].ip;
    let mut assassin = Assassin {
        victim: Victim { pid, ip, network },
        error: None,
        started: None,
        killed_at: None,
        last_sent: None,
        resumed_at: None,
        prober: Prober::new(),
    };
    let rung = rung(
        Op::Put,
        options.in_flight,
        Until::Time(BEFORE_KILL + FAILOVER_MAX),
    );
    let outcome = subject.drive(&rung, &mut assassin)?;
    assassin.error.map_or(Ok(()), Err)?;
    let last_sent = assassin.last_sent.or(assassin.started);
    let times = (last_sent, assassin.killed_at, assassin.resumed_at);
    subject.cluster().kill(leader);
    let (Some(last_sent), Some(killed_at), Some(resumed_at)) = times else {
        let what = format!(
            "no write acknowledged within {FAILOVER_MAX:?} of the leader's failure: {:?}",
            outcome.errors
        );
        return Err(subject.cluster().failure(&what));
    };
    subject.cluster().start_server(leader)?;
    subject.cluster().wait_ready()?;
    std::thread::sleep(SETTLE);
    Ok(Failover {
        gap: resumed_at - killed_at,
        after_promise: resumed_at.saturating_duration_since(last_sent + PROMISE),
        unknown_outcomes: outcome.failed(),
    })
}
