//! `curia-bench workloads`: the servers' CPU time for what users do besides small puts and gets.
//!
//! All clusters run at the same time, and take each workload in alternating slices.

use std::path::PathBuf;

use clap::{Args, value_parser};
use serde::{Deserialize, Serialize};

use crate::{
    Error, Result,
    harness::{
        cluster::{Cluster, Product},
        command::{Common, CuriaBinary, CuriaFlags, Progress, curia_at},
        report::table::{DASH, Table, optional},
    },
    measure::{
        runner::{Runner, median, ratios, spread},
        slice::Slice,
        workloads::{Prepared, WORKLOADS, Workload},
    },
};

const ABOUT: &str = "Servers and load generator share these cores. CPU time is that of all servers for one operation, in \
    microseconds. Figures are medians of the slices, and ratios are medians of the rounds' ratios; ranges are in brackets.";
/// The name of the build under test.
pub const CURIA: &str = "curia";
/// The name of the earlier build.
pub const BEFORE: &str = "before";

/// Options of the subcommand.
#[derive(Args, Debug)]
#[command(mut_arg("flags", |arg| arg.default_value("default")))]
pub struct Options {
    #[command(flatten)]
    common: Common,
    #[command(flatten)]
    curia: CuriaBinary,
    #[command(flatten)]
    server: CuriaFlags,
    /// Compare with this earlier curia executable, which gets the same flags.
    #[arg(long)]
    before: Option<PathBuf>,
    /// Compare with this etcd executable, 3.4 or later.
    #[arg(long)]
    etcd: Option<PathBuf>,
    /// Compare with this Consul executable, 1.7 or later.
    #[arg(long)]
    consul: Option<PathBuf>,
    /// The workloads, separated by commas [default: all].
    #[arg(long, value_delimiter = ',', value_parser = Workload::named)]
    only: Vec<Workload>,
    /// Servers of each cluster.
    #[arg(long, default_value_t = 3)]
    servers: usize,
    /// Slices of each workload on each cluster.
    #[arg(long, default_value_t = 9, value_parser = value_parser!(u32).range(1..))]
    rounds: u32,
}

/// One workload on one subject, in `raw.json`.
#[derive(Debug, Deserialize, Serialize)]
pub struct Row {
    /// The workload's title.
    pub workload: String,
    /// [`CURIA`], [`BEFORE`] or a peer's name.
    pub subject: String,
    /// The servers' CPU time per operation in each slice, microseconds.
    pub cpu_us: Vec<Option<f64>>,
    /// The median of its CPU time divided by curia's.
    pub ratio: Option<f64>,
}

/// The slices of one workload on one subject.
struct Measured {
    subject: &'static str,
    slices: Vec<Slice>,
    /// For curia, the CPU time per operation of the leader's main thread, which runs Raft; microseconds.
    raft_us: Vec<Option<f64>>,
}

/// Runs it.
pub fn run(options: &Options) -> Result<()> {
    let products = products(options)?;
    let site = options.common.site()?;
    let mut report = options.common.report("workloads", &site);
    report.about(ABOUT);
    report.setting(CURIA, &options.server.flags);
    let mut progress = Progress::new();
    let mut clusters = Vec::new();
    for (at, (name, product)) in products.into_iter().enumerate() {
        progress.say(format!("start {name}"));
        if name != CURIA {
            report.setting(name, product.version());
        }
        let place = site.place().beside(at);
        clusters.push((
            name,
            place.start(product, &options.server.flags, options.servers)?,
        ));
    }
    let workloads = if options.only.is_empty() {
        &WORKLOADS[..]
    } else {
        &options.only
    };
    let mut peers = Table::new(
        format!(
            "{} servers: CPU time, and each peer's ÷ curia's",
            options.servers
        ),
        &[
            "operation",
            "clients",
            "curia µs",
            "p50 ms",
            "etcd",
            "consul",
        ],
    );
    let mut builds = Table::new(
        "curia ÷ the earlier build",
        &[
            "operation",
            "before µs",
            "CPU time",
            "Raft's thread",
            "p50",
            "p99",
        ],
    );
    for workload in workloads {
        let all = measure(workload, &mut clusters, options.rounds, &mut progress)?;
        let (own, others) = all.split_first().expect("curia runs every workload");
        let other = |name| others.iter().find(|it| it.subject == name);
        let ratio = |it: &Measured| ratios(&it.slices, &own.slices, Slice::cpu_us);
        let mut cells = vec![
            workload.title.into(),
            workload.clients.to_string(),
            spread(&own.slices, Slice::cpu_us).to_string(),
            optional(median(&own.slices, Slice::p50_ms)),
        ];
        cells.extend(
            ["etcd", "consul"]
                .map(|peer| other(peer).map_or(DASH.into(), |it| ratio(it).to_string())),
        );
        peers.row(cells);
        if let Some(before) = other(BEFORE) {
            let ratio =
                |figure: fn(&Slice) -> Option<f64>| ratios(&own.slices, &before.slices, figure);
            builds.row(vec![
                workload.title.into(),
                optional(median(&before.slices, Slice::cpu_us)),
                ratio(Slice::cpu_us).to_string(),
                ratios(&own.raft_us, &before.raft_us, |us| *us).to_string(),
                optional(ratio(Slice::p50_ms).median()),
                optional(ratio(Slice::p99_ms).median()),
            ]);
        }
        for measured in &all {
            report.raw(&Row {
                workload: workload.title.into(),
                subject: measured.subject.into(),
                cpu_us: measured.slices.iter().map(Slice::cpu_us).collect(),
                ratio: ratio(measured).median(),
            });
        }
    }
    progress.clear();
    peers.drop_empty_columns();
    report.table(peers);
    if !builds.is_empty() {
        report.table(builds);
    }
    report.note(format!(
        "{} slices each, at the leader. curia and Consul got the requests of Consul's Go client, which accepts gzip, and \
         etcd got gRPC. etcd's watches stand for both kinds of watchers. Every response was decoded and checked, and \
         latencies include that.",
        options.rounds
    ));
    options.common.finish(&report)
}

/// The subjects with their names, curia first.
fn products(options: &Options) -> Result<Vec<(&'static str, Product)>> {
    let mut products = vec![(CURIA, options.curia.product()?)];
    if let Some(path) = &options.before {
        products.push((BEFORE, curia_at("--before", path)?));
    }
    let etcd = options.etcd.clone().map(Product::Etcd);
    for peer in etcd
        .into_iter()
        .chain(options.consul.clone().map(Product::Consul))
    {
        if !peer.binary().is_file() {
            let (name, path) = (peer.name(), peer.binary().display());
            return Err(Error::Usage(format!(
                "--{name} {path}: there is no such file; pass the path of its executable"
            )));
        }
        products.push((peer.name(), peer));
    }
    Ok(products)
}

fn measure(
    workload: &Workload,
    clusters: &mut [(&'static str, Cluster)],
    rounds: u32,
    progress: &mut Progress,
) -> Result<Vec<Measured>> {
    let mut subjects = Vec::new();
    for (name, cluster) in clusters
        .iter_mut()
        .filter(|(_, it)| workload.runs_on(it.product()))
    {
        progress.say(format!("{}: prepare {name}", workload.name));
        let prepared = Prepared::new(*workload, cluster)?;
        let leader = cluster.wait_ready()?;
        subjects.push((*name, cluster.pid(leader), prepared, cluster));
    }
    let slices = Runner::new(rounds as usize)
        .with_warm_up()
        .run(subjects.len(), |step| {
            let (name, _, prepared, cluster) = &mut subjects[step.subject];
            progress.say(format!("{}: {name}, {step}", workload.name));
            prepared.measure(cluster)
        })?;
    let measured = subjects
        .iter()
        .zip(slices)
        .map(|((subject, leader, ..), slices)| {
            let main_us =
                |slice: &Slice| slice.us_per_success(slice.cost.threads.ns_of((*leader)?)?);
            let raft_us = slices.iter().map(main_us).collect();
            Measured {
                subject,
                slices,
                raft_us,
            }
        });
    Ok(measured.collect())
}
