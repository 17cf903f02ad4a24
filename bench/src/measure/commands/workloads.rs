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
        command::{Common, CuriaBinary, CuriaFlags, curia_at},
        report::table::cells,
    },
    measure::{
        run::{Run, chosen},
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
    /// For curia with watchers, the same for a change of a key that nobody watches.
    unwatched_raft_us: Vec<Option<f64>>,
}

/// Runs it.
pub fn run(options: &Options) -> Result<()> {
    let products = products(options)?;
    let flags = &options.server.flags;
    let servers = options.servers;
    let mut run = Run::new(&options.common, "workloads")?;
    run.report.about(ABOUT);
    run.report.setting(CURIA, flags);
    let mut clusters = Vec::new();
    for (at, (name, product)) in products.into_iter().enumerate() {
        if name != CURIA {
            run.report.setting(name, product.version());
        }
        clusters.push((name, run.cluster(at, &product, flags, servers)?));
    }
    let title = format!("{servers} servers: CPU time, and each peer's ÷ curia's");
    for workload in chosen(&options.only, &WORKLOADS) {
        let all = measure(&mut run, workload, &mut clusters, options.rounds)?;
        let (own, others) = all.split_first().expect("curia runs every workload");
        let named = |name| others.iter().find(|other| other.subject == name);
        let ratio = |other: &Measured| ratios(&other.slices, &own.slices, Slice::cpu_us);
        let cells = cells! {
            "operation" => workload.title,
            "clients" => workload.clients,
            "curia µs" => spread(&own.slices, Slice::cpu_us),
            "p50 ms" => median(&own.slices, Slice::p50_ms),
            "etcd" => named("etcd").map(ratio),
            "consul" => named("consul").map(ratio),
        };
        run.row(&title, cells);
        if let Some(before) = named(BEFORE) {
            let cells = cells! {
                "operation" => workload.title,
                "before µs" => median(&before.slices, Slice::cpu_us),
                "CPU time" => ratios(&own.slices, &before.slices, Slice::cpu_us),
                "Raft's thread" => ratios(&own.raft_us, &before.raft_us, |us| *us),
                "p50" => ratios(&own.slices, &before.slices, Slice::p50_ms).median(),
                "p99" => ratios(&own.slices, &before.slices, Slice::p99_ms).median(),
            };
            run.row("curia ÷ the earlier build", cells);
        }
        for measured in all
            .iter()
            .filter(|measured| !measured.unwatched_raft_us.is_empty())
        {
            let per_change = |us: &Option<f64>| Some((*us)? * workload.clients as f64);
            let watched = Vec::from_iter(measured.raft_us.iter().map(per_change));
            let cells = cells! {
                "operation" => workload.title,
                "build" => measured.subject,
                "watched µs" => median(&watched, |us| *us),
                "unwatched µs" => median(&measured.unwatched_raft_us, |us| *us),
                "ratio" => ratios(&watched, &measured.unwatched_raft_us, |us| *us),
            };
            run.row(
                "Raft's thread for one change, with ÷ without watchers",
                cells,
            );
        }
        for measured in &all {
            run.report.raw(&Row {
                workload: workload.title.into(),
                subject: measured.subject.into(),
                cpu_us: measured.slices.iter().map(Slice::cpu_us).collect(),
                ratio: ratio(measured).median(),
            });
        }
    }
    run.note(format!(
        "{} slices each, at the leader. curia and Consul got the requests of Consul's Go client, which accepts gzip, and \
         etcd got gRPC. etcd's watches stand for both kinds of watchers. Every response was decoded and checked, and \
         latencies include that.",
        options.rounds
    ));
    run.finish()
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
    run: &mut Run<'_>,
    workload: &Workload,
    clusters: &mut [(&'static str, Cluster)],
    rounds: u32,
) -> Result<Vec<Measured>> {
    let mut subjects = Vec::new();
    for (name, cluster) in clusters {
        if workload.runs_on(cluster.product()) {
            run.progress
                .say(format!("{}: prepare {name}", workload.name));
            let prepared = Prepared::new(*workload, cluster)?;
            let leader = cluster.wait_ready()?;
            subjects.push((*name, cluster.pid(leader), prepared, cluster));
        }
    }
    let runner = Runner::new(rounds as usize).with_warm_up();
    let slices = run.alternate(workload.name, runner, &mut subjects, |subject| {
        let (_, _, prepared, cluster) = subject;
        let slice = prepared.measure(cluster)?;
        let unwatched = prepared.measure_unwatched(cluster, &slice)?;
        Ok((slice, unwatched))
    })?;
    let mut all = Vec::new();
    for ((subject, leader, ..), slices) in subjects.into_iter().zip(slices) {
        let main_us = |slice: &Slice| slice.us_per_success(slice.cost.threads.ns_of(leader?)?);
        let (slices, unwatched): (Vec<_>, Vec<_>) = slices.into_iter().unzip();
        let raft_us = slices.iter().map(main_us).collect();
        let unwatched_raft_us = unwatched.iter().flatten().map(main_us).collect();
        all.push(Measured {
            subject,
            slices,
            raft_us,
            unwatched_raft_us,
        });
    }
    Ok(all)
}
