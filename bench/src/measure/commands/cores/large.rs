//! The row `large`: what the thread of the only shard does for each operation, on servers that see eight processors.
//!
//! More cores would take over all other work, so that thread's time bounds the rate of a cluster with default flags.

use curia_harness::large_machine::PROCESSORS;
use serde::Serialize;
use serde_json::json;

use super::{SERVERS, Setup, generator::benchmark};
use crate::{
    Error, Result,
    harness::{
        cluster::{Cluster, Product, curia::Flags},
        report::table::cells,
    },
    measure::{
        run::Run,
        runner::median,
        threads::Threads,
        workloads::{Prepared, Workload},
    },
};

/// The source of a case's operations.
#[derive(Clone, Copy)]
enum Load {
    /// `curia benchmark` with these flags.
    Requests(&'static str),
    /// The workload of `curia-bench workloads` with this name. An operation is one change at one watcher.
    Watchers(&'static str),
}

/// The cases whose connections leave the shard's executor at once.
#[rustfmt::skip]
const LASTING: [(&str, Load); 5] = [
    ("native put, 4,096 in flight",   Load::Requests("-protocol=native -concurrency=4096")),
    ("native get, 1,024 in flight",   Load::Requests("-protocol=native -concurrency=1024 -op=get -keys=100")),
    ("native get, one connection",    Load::Requests("-protocol=native -concurrency=64 -op=get -keys=100")),
    ("event, 1,000 watches",          Load::Watchers("watch")),
    ("event, 1,000 blocking queries", Load::Watchers("blocking")),
];
/// The cases whose connections leave it only for idle processors, which this machine may lack.
#[rustfmt::skip]
const SHORT: [(&str, Load); 2] = [
    ("HTTP put, 256 in flight", Load::Requests("-protocol=http -concurrency=256")),
    ("HTTP get, 256 in flight", Load::Requests("-protocol=http -concurrency=256 -op=get -keys=100")),
];

/// The leader's CPU time per operation in one slice, microseconds.
#[derive(Serialize)]
struct Sample {
    shard_us: f64,
    /// That of the busiest other thread.
    other_us: f64,
    /// That of all its threads.
    leader_us: f64,
}

/// Measures the row. With `--baseline`, its cluster is a further side.
pub(super) fn measure(run: &mut Run<'_>, setup: &Setup<'_>) -> Result<()> {
    let mut builds = vec![("new", &setup.curia)];
    builds.extend(setup.given.iter().map(|baseline| ("baseline", baseline)));
    let spread = Flags(vec![format!("-executors={PROCESSORS}")]);
    for (flags, cases) in [(Flags(Vec::new()), &LASTING[..]), (spread, &SHORT[..])] {
        let mut sides = Vec::new();
        for (nth, (build, product)) in builds.iter().enumerate() {
            sides.push((
                format!("{build}, {flags}"),
                start(run, nth, product, &flags)?,
            ));
        }
        for (name, load) in cases {
            compare(run, setup, &mut sides, name, *load)?;
        }
    }
    run.note(format!(
        "A preloaded library showed each server {PROCESSORS} processors. `-executors={PROCESSORS}` places plain HTTP \
         connections on the fronts, as default flags do once the shard's thread is busy and processors are idle."
    ));
    run.note(
        "`bound per s` is one second divided by the time of the shard's thread. It is not a measured rate. One \
         connection stays on one front, so that case is bounded by the busiest other thread if that takes longer.",
    );
    Ok(())
}

fn start(run: &mut Run<'_>, nth: usize, product: &Product, flags: &Flags) -> Result<Cluster> {
    run.progress.say(format!("start {}", product.name()));
    let mut cluster = run
        .site
        .place()
        .beside(nth)
        .cluster(product.clone(), SERVERS)?;
    cluster.use_large_machine()?;
    cluster.start_all(flags)?;
    let leader = cluster.wait_ready()?;
    let last_executor = format!("curia-{}", PROCESSORS - 1);
    let threads = threads_of(&cluster, leader)?.1;
    if !threads
        .ranked()
        .iter()
        .any(|(label, _)| label.ends_with(&last_executor))
    {
        return Err(Error::Environment(format!(
            "the servers have fewer than {PROCESSORS} executors: use a dynamically linked build, and a larger memory limit"
        )));
    }
    Ok(cluster)
}

/// The id of a server's main thread, which has the shard, and the times of all its threads.
fn threads_of(cluster: &Cluster, position: usize) -> Result<(i32, Threads)> {
    let pid = cluster.pid(position).expect("the server runs here");
    Ok((pid, Threads::of([(String::new(), pid)])?))
}

/// Samples the sides in turns, and adds a row for each.
fn compare(
    run: &mut Run<'_>,
    setup: &Setup<'_>,
    sides: &mut [(String, Cluster)],
    name: &str,
    load: Load,
) -> Result<()> {
    let mut subjects = Vec::new();
    for (_, cluster) in sides.iter_mut() {
        subjects.push((prepare(setup, cluster, load)?, cluster));
    }
    let samples = run.alternate(name, setup.runner, &mut subjects, |(slice, cluster)| {
        sample(cluster, slice)
    })?;
    drop(subjects);
    let title = "One shard on a large machine: µs of the leader's CPU time per operation";
    for ((side, _), own) in sides.iter().zip(&samples) {
        let cells = cells! {
            "operation" => name,
            "side" => side,
            "shard's thread" => median(own, |sample| Some(sample.shard_us)),
            "busiest other thread" => median(own, |sample| Some(sample.other_us)),
            "all threads" => median(own, |sample| Some(sample.leader_us)),
            "shard's share, %" => median(own, |sample| Some(100.0 * sample.shard_us / sample.leader_us)),
            "bound per s" => median(own, |sample| Some(1e6 / sample.shard_us)),
        };
        run.row(title, cells);
        run.report
            .raw(&json!({"row": name, "side": side, "samples": own}));
    }
    Ok(())
}

/// Runs one slice at the leader with this position, and returns the number of its operations.
type RunSlice<'s> = Box<dyn FnMut(&mut Cluster, usize) -> Result<f64> + 's>;

fn prepare<'s>(setup: &'s Setup<'_>, cluster: &mut Cluster, load: Load) -> Result<RunSlice<'s>> {
    match load {
        Load::Requests(flags) => Ok(Box::new(move |cluster, leader| {
            Ok(benchmark(setup, &cluster.nodes()[leader], flags)?.requests())
        })),
        Load::Watchers(name) => {
            let workload = Workload::named(name).expect("the workload exists");
            let mut watchers = Prepared::new(workload, cluster)?;
            Ok(Box::new(move |cluster, _| {
                Ok(watchers.measure(cluster)?.outcome.succeeded() as f64)
            }))
        }
    }
}

fn sample(cluster: &mut Cluster, run_slice: &mut RunSlice<'_>) -> Result<Sample> {
    cluster.wait_idle()?;
    let leader = cluster.wait_ready()?;
    let (shard, before) = threads_of(cluster, leader)?;
    let operations = run_slice(cluster, leader)?;
    let threads = threads_of(cluster, leader)?.1.since(&before);
    let shard_ns = threads.ns_of(shard).expect("the main thread runs");
    let ranked_ns = Vec::from_iter(threads.ranked().into_iter().map(|(_, ns)| ns));
    let other_ns = ranked_ns.iter().copied().find(|ns| *ns != shard_ns);
    let us = |ns: u64| ns as f64 / 1e3 / operations;
    Ok(Sample {
        shard_us: us(shard_ns),
        other_us: us(other_ns.unwrap_or_default()),
        leader_us: us(ranked_ns.iter().sum()),
    })
}
