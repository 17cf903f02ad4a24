//! `curia-bench clients`: measures the cost of idle client agents, and how soon a dead one loses its locks.
//!
//! Real client processes give the memory, the CPU time and the times to detect a failure. Simulated clients on
//! real connections give the load on the servers, and show whether a leader's death marks any as failed.
//! With `--scenes`, the module `outages` runs instead.

mod agent;
mod fleet;
pub mod generator;
mod lock;
mod outages;
mod records;
mod scene;
mod servers;

use std::{
    net::Ipv4Addr,
    thread::sleep,
    time::{Duration, Instant},
};

use clap::{Args, ValueEnum};
use serde::Serialize;
use serde_json::Value;

use self::{
    fleet::{Fleet, OWN_DESCRIPTORS},
    generator::Plan,
    scene::Scene,
};
use crate::{
    Error, Result,
    harness::{
        cluster::{Cluster, Node, Product, client_agent::ClientAgent, curia, operator, wait_until},
        command::{Common, CuriaBinary, Progress},
        guard::Scratch,
        process,
        report::table::{Table, number, optional},
    },
    verify::nemesis::{faults::Need, network::Place},
};

const SERVERS: usize = 3;
/// Timeout of one request.
const REQUEST_MAX: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Time for the work of a start to end before CPU time is measured.
const SETTLE: Duration = Duration::from_secs(3);
/// How long the restarted client is down.
const DOWNTIME: Duration = Duration::from_secs(3);
/// How long clients are observed after a fault. Any verdict that the fault causes comes earlier.
const OBSERVED: Duration = Duration::from_secs(15);

/// Options of the subcommand.
#[derive(Args, Debug)]
pub struct Options {
    #[command(flatten)]
    common: Common,
    #[command(flatten)]
    curia: CuriaBinary,
    /// Simulated clients.
    #[arg(long, default_value_t = 5000, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    clients: u32,
    /// Length of each measurement of CPU time.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..), conflicts_with = "scenes")]
    seconds: u64,
    /// Measure instead how the clients return from these outages, or from all if none is named. They then have
    /// mutual TLS, tokens, watchers and locks.
    #[arg(long, value_enum, value_delimiter = ',', num_args = 0..)]
    scenes: Option<Vec<Scene>>,
    /// Watchers of each client in the scenes.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=100), requires = "scenes")]
    watchers: u32,
    /// Slow the servers' handshakes in the scenes with an RSA key of this size. Needs OpenSSL 3.
    #[arg(long, value_parser = ["2048", "3072", "4096"], requires = "scenes")]
    rsa_bits: Option<String>,
    /// How long a scene waits for the clients' return and for the release of a dead one's lock.
    #[arg(long, default_value_t = 90, value_parser = clap::value_parser!(u64).range(1..), requires = "scenes")]
    wait_seconds: u64,
}

#[derive(Default, Serialize)]
struct Row {
    idle_resident_bytes: u64,
    idle_cpu_percent: f64,
    killed_s: Option<f64>,
    stopped_s: Option<f64>,
    /// `None` without a network namespace.
    cut_off_s: Option<f64>,
    restarted_keeps_lock: bool,
    clients: u32,
    servers_alone_cpu_percent: f64,
    servers_cpu_percent: f64,
    log_entries: u64,
    failed_after_leader_kill: usize,
}

/// Runs it.
pub fn run(options: &Options) -> Result<()> {
    // The servers inherit the limit, and one of them may get all clients.
    let descriptors = options.clients as usize + OWN_DESCRIPTORS;
    if process::descriptor_limit() < descriptors {
        return Err(Error::Environment(format!(
            "{} clients need {descriptors} open files: raise ulimit -Hn, or lower --clients",
            options.clients
        )));
    }
    match options.scenes.as_deref() {
        None => idle(options),
        Some([]) => outages::run(options, Scene::value_variants()),
        Some(scenes) => outages::run(options, scenes),
    }
}

fn idle(options: &Options) -> Result<()> {
    let product = options.curia.product()?;
    let site = options.common.site()?;
    let mut report = options.common.report("clients", &site);
    let mut place = Place::enter();
    let mut progress = Progress::new();
    progress.say("start");
    let (network, keep) = (site.network(), options.common.keep_data);
    let mut cluster = Cluster::start(product, SERVERS, network, site.data_dir(), keep)?;
    cluster.wait_ready()?;
    let home = Scratch::create(site.data_dir(), "clients", keep)?;
    let mut row = Row {
        clients: options.clients,
        ..Row::default()
    };
    let window = Duration::from_secs(options.seconds);
    real_clients(&cluster, &home, &mut place, window, &mut progress, &mut row)?;
    simulated_clients(&mut cluster, window, &mut progress, &mut row)?;
    progress.clear();
    if row.cut_off_s.is_none() {
        report.note("No client was cut off: that needs a network namespace.");
    }
    report.table(table(&row));
    report.raw(&row);
    options.common.finish(&report)
}

fn real_clients(
    cluster: &Cluster,
    home: &Scratch,
    place: &mut Place,
    window: Duration,
    progress: &mut Progress,
    row: &mut Row,
) -> Result<()> {
    let (Product::Curia(binary), server) = (cluster.product(), &cluster.nodes()[0]) else {
        unreachable!("the cluster is curia's");
    };
    let start = |name, offset: u32| {
        let ip = Ipv4Addr::from_bits(server.ip.to_bits() + SERVERS as u32 + offset);
        let agent = ClientAgent::start(binary, name, ip, server, home.path(), &[])?;
        agent.lock().map(|()| agent)
    };
    let (mut restarted, mut killed) = (start("restarted", 0)?, start("killed", 1)?);
    let (stopped, cut_off) = (start("stopped", 2)?, start("cut-off", 3)?);

    progress.say("an idle client");
    row.idle_cpu_percent = process::cpu_percent(window, || process::cpu_ns(killed.pid()))?;
    row.idle_resident_bytes = process::resident_bytes(killed.pid())?;

    progress.say("kill, stop, cut off and restart clients");
    let begun = Instant::now();
    restarted.kill();
    killed.kill();
    stopped.pause();
    let mut victims = vec![(&killed, &mut row.killed_s), (&stopped, &mut row.stopped_s)];
    if place.meets(Need::Network) {
        for server in cluster.nodes() {
            place.cut(cut_off.node.ip, server.ip)?;
            place.cut(server.ip, cut_off.node.ip)?;
        }
        victims.push((&cut_off, &mut row.cut_off_s));
    }
    let mut is_down = true;
    while begun.elapsed() < OBSERVED {
        if is_down && begun.elapsed() >= DOWNTIME {
            is_down = false;
            restarted.restart()?;
        }
        for (victim, seconds) in victims.iter_mut().filter(|(_, it)| it.is_none()) {
            if !victim.holds_lock(server)? {
                **seconds = Some(begun.elapsed().as_secs_f64());
            }
        }
        sleep(POLL_INTERVAL);
    }
    if let Some((victim, _)) = victims.iter().find(|(_, seconds)| seconds.is_none()) {
        let name = &victim.name;
        return Err(Error::Violation(format!(
            "the client {name} still holds its lock after {OBSERVED:?}"
        )));
    }
    row.restarted_keeps_lock = restarted.holds_lock(server)?;

    // The verdicts on these clients must not count among the writes of the simulated ones.
    for agent in [&restarted, &cut_off] {
        // One that is cut off has failed already.
        if agent.holds_lock(server)? {
            operator::request(&agent.node, "PUT", "/v1/agent/leave", REQUEST_MAX)?;
        }
    }
    Ok(())
}

fn simulated_clients(
    cluster: &mut Cluster,
    window: Duration,
    progress: &mut Progress,
    row: &mut Row,
) -> Result<()> {
    progress.say(format!("start {} clients", row.clients));
    let leader = cluster.wait_ready()?;
    let witness = cluster.nodes()[(leader + 1) % SERVERS].clone();
    row.servers_alone_cpu_percent = process::cpu_percent(window / 2, || cluster.cpu_ns())?;
    let _fleet = Fleet::start(&Plan {
        numbers: 0..row.clients,
        servers: vec![witness.at(curia::SERVER_PORT)],
        tls: None,
    })?;
    wait_until("all clients alive", || {
        sleep(10 * POLL_INTERVAL);
        let is_complete = unchanged_checks(&witness, u64::MAX)? == row.clients as usize;
        Ok(is_complete.then_some(()))
    })?;
    sleep(SETTLE);

    progress.say(format!("{} idle clients", row.clients));
    let before = last_index(&witness)?;
    row.servers_cpu_percent = process::cpu_percent(window, || cluster.cpu_ns())?;
    let idle_index = last_index(&witness)?;
    row.log_entries = idle_index - before;

    progress.say("kill the leader");
    let leader = cluster.wait_ready()?;
    let witness = cluster.nodes()[(leader + 1) % SERVERS].clone();
    cluster.kill(leader);
    sleep(OBSERVED);
    row.failed_after_leader_kill = row.clients as usize - unchanged_checks(&witness, idle_index)?;
    Ok(())
}

/// The number of simulated clients whose `serfHealth` passes and was last written at or before `index`.
fn unchanged_checks(server: &Node, index: u64) -> Result<usize> {
    let checks = document(server, "/v1/health/state/passing")?;
    let counts = |check: &&Value| {
        let node = check["Node"].as_str().unwrap_or_default();
        node.starts_with(agent::NAME_PREFIX)
            && check["ModifyIndex"].as_u64().is_some_and(|it| it <= index)
    };
    Ok(checks
        .as_array()
        .into_iter()
        .flatten()
        .filter(counts)
        .count())
}

fn last_index(server: &Node) -> Result<u64> {
    let index = curia::metrics(server, REQUEST_MAX)?.get("curia.raft.last_index");
    let missing = || Error::Server(format!("{} reports no last index", server.name()));
    index.map(|index| index as u64).ok_or_else(missing)
}

fn document(agent: &Node, path: &str) -> Result<Value> {
    let body = operator::request(agent, "GET", path, REQUEST_MAX)?;
    serde_json::from_slice(&body).map_err(|error| Error::Server(format!("{path}: {error}")))
}

fn table(row: &Row) -> Table {
    let mut table = Table::new("Client agents, on 3 servers", &["case", "figure", "value"]);
    let fleet = format!("{} idle clients", row.clients);
    let resident_mib = row.idle_resident_bytes as f64 / f64::from(1 << 20);
    let kept = if row.restarted_keeps_lock {
        "yes"
    } else {
        "NO"
    };
    let released = "lock released after, s";
    for (case, figure, value) in [
        ("an idle client", "resident, MiB", number(resident_mib)),
        (
            "an idle client",
            "% of a core",
            number(row.idle_cpu_percent),
        ),
        ("a killed client", released, optional(row.killed_s)),
        ("a stopped client", released, optional(row.stopped_s)),
        ("a cut-off client", released, optional(row.cut_off_s)),
        (
            "a client restarted after 3 s",
            "keeps its lock",
            kept.into(),
        ),
        (
            "no clients",
            "% of a core, all servers",
            number(row.servers_alone_cpu_percent),
        ),
        (
            &*fleet,
            "% of a core, all servers",
            number(row.servers_cpu_percent),
        ),
        (&*fleet, "log entries", row.log_entries.to_string()),
        (
            &*fleet,
            "failed after a leader kill",
            row.failed_after_leader_kill.to_string(),
        ),
    ] {
        table.row(vec![case.into(), figure.into(), value]);
    }
    table
}
