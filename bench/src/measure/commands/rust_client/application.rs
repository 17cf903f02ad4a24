//! `curia-bench application`: measures `curia-client` as an application uses it, beside a client agent of three servers.

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    thread::sleep,
    time::{Duration, Instant},
};

use clap::{Args, value_parser};
use curia_client::{Client, Config};
use curia_harness::HTTP_PORT;
use serde::Serialize;
use tokio::{
    runtime::{Builder, Runtime},
    sync::watch,
    task::JoinSet,
};

use super::{ROUNDS, SERVERS, Tally, failed, measure_sides, puts, runtime};
use crate::{
    Error, Result,
    harness::{
        cluster::{
            Cluster, Node,
            client_agent::ClientAgent,
            curia::{self, SERVER_PORT},
            operator,
        },
        command::{Common, CuriaBinary, CuriaFlags},
        guard::Scratch,
        report::table::{Table, number},
    },
    measure::runner::{median, ratios},
    verify::nemesis::network::Place,
};

/// The last octet of the client agent's address.
const AGENT_HOST: u8 = 50;
const REQUEST_MAX: Duration = Duration::from_secs(10);
/// How long an election, and the first write after it, may take.
const FAILOVER_MAX: Duration = Duration::from_secs(30);
/// Between two questions for the leader, and between two writes during a failover.
const POLL: Duration = Duration::from_millis(5);

/// Options of the subcommand.
#[derive(Args, Debug)]
pub struct Options {
    #[command(flatten)]
    common: Common,
    #[command(flatten)]
    curia: CuriaBinary,
    #[command(flatten)]
    flags: CuriaFlags,
    /// Seconds to measure each rate.
    #[arg(long, default_value_t = 5, value_parser = value_parser!(u64).range(1..=3600))]
    seconds: u64,
    /// Puts in flight.
    #[arg(long, default_value_t = 256, value_parser = value_parser!(u16).range(1..=4096))]
    in_flight: u16,
    /// Waiters for the lock.
    #[arg(long, default_value_t = 100, value_parser = value_parser!(u16).range(2..=256))]
    waiters: u16,
    /// Times that the leader is paused.
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u16).range(1..=100))]
    pauses: u16,
}

/// One pause of the leader; seconds.
#[derive(Clone, Copy, Serialize)]
struct Pause {
    election_s: f64,
    /// From the election to the next acknowledged write, by each way.
    direct_s: f64,
    through_agent_s: f64,
}

#[derive(Serialize)]
struct Handovers {
    rate: f64,
    /// Log entries for each. They include the waiters' renewals, so they rise as the rate falls.
    entries: f64,
}

#[derive(Serialize)]
struct Row {
    puts_http: Vec<Tally>,
    puts_native: Vec<Tally>,
    unordered: Handovers,
    ordered: Handovers,
    pauses: Vec<Pause>,
}

/// Runs it.
pub fn run(options: &Options) -> Result<()> {
    let (product, site) = (options.curia.product()?, options.common.site()?);
    let mut report = options.common.report("application", &site);
    report.note(format!("Servers lived in {}.", Place::enter().describe()));
    let (network @ [a, b, c], keep) = (site.network(), options.common.keep_data);
    let binary = product.binary().to_owned();
    let mut cluster = Cluster::new(product, SERVERS, network, site.data_dir(), keep)?;
    cluster.start_all(&options.flags.flags)?;
    let leader = cluster.wait_ready()?;
    let leader = cluster.nodes()[leader].clone();
    let (home, ip) = (
        Scratch::create(site.data_dir(), "agent", keep)?,
        [a, b, c, AGENT_HOST].into(),
    );
    let mut agent = ClientAgent::start(&binary, "application", ip, &leader, home.path(), &[])?;
    agent.attach_to(&leader)?;

    let (http, time) = (
        agent.node.at(HTTP_PORT),
        Duration::from_secs(options.seconds),
    );
    let config = Config::agent(&http.to_string()).map_err(failed)?;
    let (single, in_flight) = (runtime(Builder::new_current_thread())?, options.in_flight);
    let [puts_http, puts_native] = measure_sides([
        &|| single.block_on(puts::through_http(http, in_flight, time / ROUNDS)),
        &|| {
            single.block_on(puts::through_tokio(
                config.clone(),
                in_flight,
                time / ROUNDS,
            ))
        },
    ])?;

    let threads = runtime(Builder::new_multi_thread())?;
    let measure = |is_ordered| handovers(&threads, &config, &leader, is_ordered, options);
    let (ordered, unordered) = (measure(true)?, measure(false)?);
    let pauses = (0..options.pauses).map(|_| pause(&threads, &mut cluster, &mut agent, &config));
    let row = Row {
        puts_http,
        puts_native,
        unordered,
        ordered,
        pauses: pauses.collect::<Result<_>>()?,
    };
    report.table(table(options, &row));
    report.raw(&row);
    options.common.finish(&report)
}

/// Lets waiters take a lock and release it at once.
fn handovers(
    runtime: &Runtime,
    config: &Config,
    leader: &Node,
    is_ordered: bool,
    options: &Options,
) -> Result<Handovers> {
    let (acquired, mut waiters) = (Arc::new(AtomicU64::new(0)), JoinSet::new());
    let (stop, stopped) = watch::channel(false);
    for _ in 0..options.waiters {
        let client = runtime
            .block_on(Client::connect(config.clone()))
            .map_err(failed)?;
        let client = if is_ordered {
            client.with_ordered_waiters()
        } else {
            client
        };
        let (acquired, stopped) = (Arc::clone(&acquired), stopped.clone());
        let contend = async move {
            while !*stopped.borrow() {
                let lock = client.lock("contended/.lock").await?;
                acquired.fetch_add(1, Ordering::Relaxed);
                lock.unlock().await?;
            }
            curia_client::Result::<()>::Ok(())
        };
        waiters.spawn_on(contend, runtime.handle());
    }
    let sample = |after| {
        sleep(after);
        let index = curia::metrics(leader, REQUEST_MAX)?.get("curia.raft.last_index");
        let index = index.ok_or_else(|| failed("the leader reports no last index"))?;
        Result::Ok((index, acquired.load(Ordering::Relaxed) as f64))
    };
    let (first, last) = (
        sample(Duration::from_secs(1))?,
        sample(Duration::from_secs(options.seconds))?,
    );
    stop.send_replace(true);
    for result in runtime.block_on(waiters.join_all()) {
        result.map_err(failed)?;
    }
    Ok(Handovers {
        rate: (last.1 - first.1) / options.seconds as f64,
        entries: (last.0 - first.0) / (last.1 - first.1),
    })
}

/// Pauses the leader while the client agent is attached to it, and one writer is busy on each way.
fn pause(
    runtime: &Runtime,
    cluster: &mut Cluster,
    agent: &mut ClientAgent,
    config: &Config,
) -> Result<Pause> {
    let at = cluster.wait_ready()?;
    let (leader, witness) = (
        cluster.nodes()[at].clone(),
        cluster.nodes()[(at + 1) % SERVERS].clone(),
    );
    agent.attach_to(&leader)?;
    let (old, mut writers) = (leader.at(SERVER_PORT), JoinSet::new());
    let (elect, elected) = watch::channel(None);
    for (way, config) in [Config::new([old]), config.clone()].into_iter().enumerate() {
        let client = runtime.block_on(Client::connect(config)).map_err(failed)?;
        writers.spawn_on(write_until(client, way, elected.clone()), runtime.handle());
    }
    sleep(Duration::from_secs(1));
    cluster.signal(at, libc::SIGSTOP);
    let paused = Instant::now();
    let election = wait_for_another_leader(&witness, old);
    elect.send_replace(Some(Instant::now()));
    let written =
        runtime.block_on(async { tokio::time::timeout(FAILOVER_MAX, writers.join_all()).await });
    cluster.signal(at, libc::SIGCONT);
    let (election, mut written) = (election?, written.map_err(failed)?);
    written.sort();
    let beyond = |way: usize| {
        written[way]
            .1
            .saturating_duration_since(election)
            .as_secs_f64()
    };
    Ok(Pause {
        election_s: (election - paused).as_secs_f64(),
        direct_s: beyond(0),
        through_agent_s: beyond(1),
    })
}

/// Writes until a write is acknowledged after the election, and returns when that was.
async fn write_until(
    client: Client,
    way: usize,
    elected: watch::Receiver<Option<Instant>>,
) -> (usize, Instant) {
    loop {
        if client.put(format!("paused/{way}"), "").await.is_ok() && elected.borrow().is_some() {
            return (way, Instant::now());
        }
        tokio::time::sleep(POLL).await;
    }
}

fn wait_for_another_leader(witness: &Node, old: SocketAddr) -> Result<Instant> {
    let deadline = Instant::now() + FAILOVER_MAX;
    while Instant::now() < deadline {
        let body = operator::request(witness, "GET", "/v1/status/leader", REQUEST_MAX)?;
        if serde_json::from_slice::<SocketAddr>(&body).is_ok_and(|leader| leader != old) {
            return Ok(Instant::now());
        }
        sleep(POLL);
    }
    Err(Error::Server(format!(
        "no leader {FAILOVER_MAX:?} after a pause"
    )))
}

fn table(options: &Options, row: &Row) -> Table {
    let title = "curia-client beside a client agent, on 3 servers";
    let mut table = Table::new(title, &["case", "figure", "value", "target"]);
    let puts = &*format!("puts, {} in flight", options.in_flight);
    let locks = &*format!("a hand-over among {} waiters", options.waiters);
    let paused = &*format!("a paused leader, longest of {}", options.pauses);
    let longest = |of: fn(&Pause) -> f64| row.pauses.iter().map(of).fold(0.0, f64::max);
    let http = median(&row.puts_http, Tally::rate).unwrap_or_default();
    let native = median(&row.puts_native, Tally::rate).unwrap_or_default();
    let ratio = ratios(&row.puts_native, &row.puts_http, Tally::rate).median();
    for (case, figure, value, target) in [
        (puts, "a second, HTTP", http, ""),
        (puts, "a second, curia-client", native, ""),
        (
            puts,
            "curia-client ÷ HTTP",
            ratio.unwrap_or_default(),
            "≥ 2",
        ),
        (
            locks,
            "log entries, without order",
            row.unordered.entries,
            "",
        ),
        (locks, "log entries, in order", row.ordered.entries, "≤ 8"),
        (locks, "a second, without order", row.unordered.rate, ""),
        (locks, "a second, in order", row.ordered.rate, ""),
        (paused, "the election, s", longest(|it| it.election_s), ""),
        (
            paused,
            "a write's further wait at the servers, s",
            longest(|it| it.direct_s),
            "≤ 1",
        ),
        (
            paused,
            "the same through the agent, s",
            longest(|it| it.through_agent_s),
            "≤ 1",
        ),
    ] {
        table.row(vec![
            case.into(),
            figure.into(),
            number(value),
            target.into(),
        ]);
    }
    table
}
