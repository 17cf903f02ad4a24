//! `curia-bench fleet`: measures a cluster under a whole fleet's load and a mass failure, beside Consul.

use std::{net::Ipv4Addr, path::PathBuf, time::Duration};

use clap::{Args, value_parser};
use curia_harness::{HTTP_PORT, PATIENCE, acl::ROOT, poll};
use serde_json::{Value, json};

use crate::{
    Result,
    harness::{
        cluster::{Cluster, Product, client_agent::ClientAgent, consul},
        command::{BesideConsul, Common, Progress, curia_at},
        guard::Scratch,
        http::Api,
        report::{
            Report,
            table::{Table, ms},
        },
    },
    measure::{
        fleet::{
            self, Measured,
            backlog::{Backlog, WatchingFleet},
            population::Population,
        },
        runner::{Figure, Runner, ratios, spread},
        subject::Place,
    },
};

/// Options of the subcommand.
#[derive(Args, Debug)]
pub struct Options {
    #[command(flatten)]
    common: Common,
    #[command(flatten)]
    products: BesideConsul,
    /// Servers of each cluster. Writes and renewals are spread over all of them.
    #[arg(long, default_value_t = 3)]
    servers: usize,
    /// Nodes, each with 17 instances, a session, and a watcher with its own token.
    #[arg(long, default_value_t = 10_000, value_parser = value_parser!(u32).range(100..=100_000))]
    nodes: u32,
    /// Nodes of the smaller fleet on which curia and Consul are compared.
    #[arg(long, default_value_t = 1000, value_parser = value_parser!(u32).range(100..=100_000))]
    peer_nodes: u32,
    /// Client agents of each cluster, through which all DNS lookups and half of the watchers go. With 0, all go
    /// to the servers.
    #[arg(long, default_value_t = 6, value_parser = value_parser!(u32).range(0..=100))]
    agents: u32,
    /// Seconds of load before the mass failure, and again after it.
    #[arg(long, default_value_t = 20, value_parser = value_parser!(u64).range(1..=3600))]
    seconds: u64,
    /// Measure only this many mass failures, without other load and without Consul: the time until the last watcher
    /// has its result, and how long the watchers of a service with one instance wait meanwhile.
    #[arg(long, value_parser = value_parser!(u32).range(1..=10), conflicts_with_all = ["peer_binary", "peer_nodes", "seconds"])]
    failures: Option<u32>,
    /// With `--failures`: compare with this earlier curia executable, which gets the same flags.
    #[arg(long, requires = "failures")]
    before: Option<PathBuf>,
}

const NOTES: [&str; 3] = [
    "ACLs are on. Each node has 17 instances, a session, and a watcher with its own token; a service has 85 \
     instances and 5 watchers. For each node, a key is written and a name looked up every 20 s, the session is \
     renewed every 15 s, and a check changes every 100 s. Then a tenth of the nodes fail.",
    "Latency counts from when a request was due. All DNS lookups and half of the watchers go through the \
     product's own client agents, if there are any, and other requests directly to all servers. Read modes are the \
     defaults. Memory and cores are those of the servers, unless the client agents are named. The clusters run one after the other.",
    "The phase `cold` has the first lookup of each service at each agent that gets lookups, at the fleet's rate. \
     The watchers are blocked meanwhile, and nothing else is sent. The clock starts when all threads \
     are connected.",
];

const BACKLOG_NOTE: &str = "ACLs are on. Each node has 17 instances, and a watcher with its own token; a service has 85 \
    instances. In each round a further tenth of the nodes fail. Until the last watcher has seen that, a service with one \
    instance changes after each pause of 50 ms. It has a watcher at each server and client agent. Its figure is their \
    longest wait in the round, from the start of a write.";

const BACKLOG_FIGURES: [Figure<Backlog>; 4] = [
    ("last watcher, ms", |it| Some(it.last_watcher_ms)),
    ("small service at a server, ms", |it| {
        Some(it.small_at_server_ms)
    }),
    ("small service at a client agent, ms", |it| {
        it.small_at_agent_ms
    }),
    ("small service ÷ last watcher", |it| {
        Some(
            it.small_at_server_ms
                .max(it.small_at_agent_ms.unwrap_or(0.0))
                / it.last_watcher_ms,
        )
    }),
];

/// Runs it.
pub fn run(options: &Options) -> Result<()> {
    if let Some(rounds) = options.failures {
        return run_failures(options, rounds);
    }
    let curia = options.products.curia()?;
    let mut runs = vec![(curia.clone(), options.nodes)];
    if let Some(consul) = options.products.consul()? {
        runs.extend([curia, consul].map(|product| (product, options.peer_nodes)));
        runs.dedup();
    }
    let site = options.common.site()?;
    let mut report = options.common.report("fleet", &site);
    report.about(
        "Servers, client agents and load generator share these cores. Latencies in milliseconds; open loop.",
    );
    report.setting("client agents", options.agents.to_string());
    for (product, nodes) in runs {
        let title = format!("{}, {nodes} nodes", product.version());
        let tag = format!("{}-{nodes}", product.name());
        let (_home, mut cluster, agents) = start(options, product, site.place())?;
        let population = Population {
            nodes: nodes as usize,
        };
        let (phase, mut progress) = (Duration::from_secs(options.seconds), Progress::new());
        let measured = fleet::measure(&mut cluster, &agents, population, phase, &mut progress);
        progress.clear();
        let measured = measured.map_err(|why| cluster.failure(&why.to_string()))?;
        add(&mut report, &title, &tag, &measured);
    }
    report.note(format!("curia ran with {}.", options.products.flags));
    for note in NOTES {
        report.note(note);
    }
    options.common.finish(&report)
}

/// Lets the fleets of all builds fail in alternating rounds.
fn run_failures(options: &Options, rounds: u32) -> Result<()> {
    let mut builds = vec![("curia", options.products.curia()?)];
    if let Some(path) = &options.before {
        builds.push(("before", curia_at("--before", path)?));
    }
    let site = options.common.site()?;
    let mut report = options.common.report("fleet-failures", &site);
    let population = Population {
        nodes: options.nodes as usize,
    };
    let (mut progress, mut fleets) = (Progress::new(), Vec::new());
    for (name, product) in &builds {
        progress.say(format!("{name}: create the fleet"));
        report.setting(name, product.version());
        let (home, mut cluster, agents) =
            start(options, product.clone(), site.place().beside(fleets.len()))?;
        let fleet = WatchingFleet::create(&mut cluster, &agents, population);
        let fleet = fleet.map_err(|why| cluster.failure(&why.to_string()))?;
        fleets.push((fleet, agents, cluster, home));
    }
    let backlogs = Runner::new(rounds as usize).run(fleets.len(), |step| {
        progress.say(format!("{}: {step}", builds[step.subject].0));
        let (fleet, _, cluster, _) = &mut fleets[step.subject];
        fleet
            .fail()
            .map_err(|why| cluster.failure(&why.to_string()))
    })?;
    progress.clear();

    let columns = ["figure", "curia", "before", "curia ÷ before"];
    let title = format!("{} nodes, {} client agents", options.nodes, options.agents);
    let mut table = Table::new(title, &columns[..2 * builds.len()]);
    for (name, figure) in BACKLOG_FIGURES {
        let mut cells = vec![name.to_owned()];
        cells.extend(backlogs.iter().map(|it| spread(it, figure).to_string()));
        cells.extend(
            backlogs
                .get(1)
                .map(|before| ratios(&backlogs[0], before, figure).to_string()),
        );
        table.row(cells);
    }
    for ((name, _), rounds) in builds.iter().zip(&backlogs) {
        report.raw(&json!({"run": name, "rounds": rounds}));
    }
    report.about("Servers, client agents and load generator share these cores. Medians of the rounds; ranges are in brackets.");
    report.table(table);
    report.note(format!("curia ran with {}.", options.products.flags));
    report.note(BACKLOG_NOTE);
    options.common.finish(&report)
}

/// Starts a cluster with ACLs and its client agents. The first result holds the latter's data.
fn start(
    options: &Options,
    product: Product,
    place: Place<'_>,
) -> Result<(Scratch, Cluster, Vec<ClientAgent>)> {
    let mut cluster = place.cluster(product, options.servers)?;
    cluster.add_argument(&fleet::acl_flag());
    cluster.add_argument(curia_harness::flags::CLUSTER_KEY);
    cluster.start_all(&options.products.flags)?;
    let home = Scratch::create(place.data_dir, "clients", place.keep_data)?;
    let agents = start_agents(&mut cluster, options.agents, &home)?;
    Ok((home, cluster, agents))
}

/// Starts client agents of the cluster's product, and waits until each has a server.
fn start_agents(cluster: &mut Cluster, count: u32, home: &Scratch) -> Result<Vec<ClientAgent>> {
    cluster.wait_ready()?;
    let product = cluster.product();
    let servers = cluster.nodes();
    let mut flags = vec![format!(
        "-hcl=acl {{ enabled = true default_policy = \"deny\" tokens {{ agent = \"{ROOT}\" }} }}"
    )];
    flags.push(curia_harness::flags::CLUSTER_KEY.to_owned());
    if matches!(product, Product::Consul(_)) {
        flags.extend(consul::flags());
    }
    let start = |number: u32| {
        let ip = Ipv4Addr::from_bits(servers[0].ip.to_bits() + servers.len() as u32 + number);
        let agent = ClientAgent::start(
            product.binary(),
            &format!("client-{number}"),
            ip,
            &servers[0],
            home.path(),
            &flags,
        )?;
        let read = || {
            Api::open(agent.node.at(HTTP_PORT))?.call_once(
                "GET",
                "catalog/nodes",
                ROOT,
                &Value::Null,
            )
        };
        poll(PATIENCE, read).map(|_| agent)
    };
    (0..count).map(start).collect()
}

fn add(report: &mut Report, title: &str, tag: &str, measured: &Measured) {
    let Measured {
        first_lookups,
        requests,
        elections,
        resident_bytes_max,
        cores,
        steady_cores,
        agent_cores: [agents_steady, agents_later],
        agent_bytes_max,
        lost_links,
    } = measured;
    let title = format!(
        "{title}: {elections} elections, at most {} MiB per server, {cores:.2} cores in all, {steady_cores:.2} before the failure; \
         client agents: {lost_links} lost their links, at most {} MiB each, {agents_steady:.2} cores before the failure and {agents_later:.2} after it",
        resident_bytes_max >> 20,
        agent_bytes_max >> 20
    );
    report.raw(&json!({"run": tag, "elections": elections, "resident_bytes_max": resident_bytes_max, "cores": cores, "steady_cores": steady_cores,
        "agent_cores": [agents_steady, agents_later], "agent_bytes_max": agent_bytes_max, "lost_links": lost_links}));
    let columns = [
        "phase", "request", "done", "failed", "p50 ms", "p99 ms", "max ms",
    ];
    let mut table = Table::new(title, &columns);
    let mut rows = vec![("cold", "DNS lookup", first_lookups)];
    for (at, phase) in ["steady", "failure"].into_iter().enumerate() {
        rows.extend(
            requests
                .iter()
                .map(|(kind, phases)| (phase, *kind, &phases[at])),
        );
    }
    for (phase, kind, outcome) in rows {
        let counts = [outcome.succeeded(), outcome.failed()];
        if counts == [0, 0] {
            continue;
        }
        let mut cells = vec![phase.to_owned(), kind.to_owned()];
        cells.extend(counts.map(|count| count.to_string()));
        cells.extend([0.5, 0.99, 1.0].map(|it| ms(outcome.latency.value_at_quantile(it))));
        table.row(cells);
        report.histogram(
            format!("{tag}-{phase}-{}", kind.replace(' ', "-")),
            &outcome.latency,
        );
        if let Some((why, count)) = outcome.errors.iter().max_by_key(|(_, count)| **count) {
            report.note(format!("{tag}, {phase}, {kind}: {count} times {why}"));
        }
    }
    report.table(table);
}
