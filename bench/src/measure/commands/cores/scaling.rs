//! The row `scaling`: eight shards against one, on servers that are left to arrange themselves.
//!
//! It measures what a user gets. So it transfers no leadership, and its load is `curia benchmark` at the leader's HTTP
//! address, which sends each put to a random shard. A sample covers a whole run of that command, with the first write
//! and the removal of its keys.

use std::{
    process::Command,
    time::{Duration, Instant},
};

use curia_harness::poll;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::{METRICS_SETTLE, REQUEST_MAX, SERVERS, Setup};
use crate::{
    Error, Result,
    harness::{
        cluster::{
            Cluster, Node,
            curia::{self, Flags},
            operator, wait_until,
        },
        report::table::{cells, number},
    },
    measure::{
        counters::Meter,
        load::Outcome,
        run::Run,
        runner::{median, ratios},
        subject::{Protocol, Subject},
    },
};

const EXECUTORS: u16 = 8;
const SHARDS: u16 = 8;
/// For how long the servers may arrange themselves before they are measured as they are.
const GATHER_MAX: Duration = Duration::from_secs(10);

/// The requests of one comparison.
#[derive(Clone, Copy)]
struct Workload {
    name: &'static str,
    flags: [&'static str; 2],
}

const NATIVE: Workload = Workload {
    name: "native, 4,096 in flight",
    flags: ["-protocol=native", "-concurrency=4096"],
};
const HTTP: Workload = Workload {
    name: "HTTP, 1,024 in flight",
    flags: ["-protocol=http", "-concurrency=1024"],
};
const RESTARTED: Workload = Workload {
    name: "native, after the restarts",
    ..NATIVE
};

/// What is needed of the result of `curia benchmark`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Benchmarked {
    keys: u32,
    succeeded: u64,
    rate: f64,
}

/// One run of `curia benchmark`. A gauge that a build lacks is `None`.
#[derive(Serialize)]
struct Sample {
    rate: f64,
    busiest_us: Option<f64>,
    servers_us: f64,
    /// The rest is of the leader of shard 0.
    shards_led: Option<f64>,
    puts_per_flush: Option<f64>,
    crossings_per_put: Option<f64>,
    shared_writes_per_put: Option<f64>,
}

/// Measures the row. With `--baseline`, its cluster of one shard is a further side.
pub(super) fn measure(run: &mut Run<'_>, setup: &Setup<'_>) -> Result<()> {
    let mut builds = vec![("new", &setup.curia, 1), ("new", &setup.curia, SHARDS)];
    builds.extend(setup.given.iter().map(|baseline| ("baseline", baseline, 1)));
    let shape = setup.options.shape.shape();
    let mut sides = Vec::new();
    for (nth, (build, product, shards)) in builds.into_iter().enumerate() {
        let executors = format!("-executors={EXECUTORS}");
        let flags = Flags(vec![executors, format!("-shards={shards}")]);
        let subject = run.subject(nth, product, &flags, SERVERS, Protocol::Http, shape)?;
        sides.push((format!("{build}, {flags}"), subject));
    }
    await_gathering(run, sides[1].1.cluster(), "the bootstrap")?;
    compare(run, setup, &mut sides, NATIVE)?;
    compare(run, setup, &mut sides, HTTP)?;
    sides.truncate(2);
    for (name, subject) in &mut sides {
        run.progress.say(format!("restart {name}"));
        restart_in_turn(subject.cluster())?;
    }
    await_gathering(run, sides[1].1.cluster(), "the last restart")?;
    compare(run, setup, &mut sides, RESTARTED)?;
    run.note(
        "`first ÷ busiest` bounds how many times the writes of one shard eight cores could take. It is not a measured \
         rate. The last four columns are of the leader of shard 0; crossings and shared writes are per put.",
    );
    Ok(())
}

/// Waits for one server to lead all shards, and notes how long that took.
fn await_gathering(run: &mut Run<'_>, cluster: &mut Cluster, since: &str) -> Result<()> {
    let began = Instant::now();
    cluster.wait_ready()?;
    let leads_all = |position| cluster.check_leads_all(position, SHARDS).is_ok();
    let gathered = poll(GATHER_MAX, || {
        let is_gathered = (0..SERVERS).any(leads_all);
        is_gathered.then(|| began.elapsed()).ok_or(())
    });
    run.note(match gathered {
        Ok(time) => {
            let seconds = number(time.as_secs_f64());
            format!("One server led all shards {seconds} s after {since}.")
        }
        Err(()) => format!("No server led all shards within {GATHER_MAX:?} of {since}."),
    });
    Ok(())
}

/// Restarts each server once the cluster can spare it.
fn restart_in_turn(cluster: &mut Cluster) -> Result<()> {
    for position in 0..SERVERS {
        let leader = cluster.wait_ready()?;
        wait_until("healthy", || {
            let tolerance = operator::failure_tolerance(&cluster.nodes()[leader])?;
            Ok((tolerance > 0).then_some(()))
        })?;
        cluster.terminate(position)?;
        cluster.start_server(position)?;
    }
    Ok(())
}

/// Samples the sides in turns, and adds a row for each.
fn compare(
    run: &mut Run<'_>,
    setup: &Setup<'_>,
    sides: &mut [(String, Subject)],
    workload: Workload,
) -> Result<()> {
    let samples = run.alternate(workload.name, setup.runner, sides, |(_, subject)| {
        sample(setup, subject, workload)
    })?;
    let first = &samples[0];
    let title =
        "`curia benchmark` at the leader: µs of CPU time per put, and ratios to the first side";
    for ((side, _), own) in sides.iter().zip(&samples) {
        let cells = cells! {
            "puts" => workload.name,
            "side" => side,
            "per s" => median(own, |sample| Some(sample.rate)),
            "busiest thread" => median(own, |sample| sample.busiest_us),
            "all servers" => median(own, |sample| Some(sample.servers_us)),
            "first ÷ busiest" => ratios(first, own, |sample| sample.busiest_us).median(),
            "all ÷ first" => ratios(own, first, |sample| Some(sample.servers_us)).median(),
            "shards led" => median(own, |sample| sample.shards_led),
            "puts per flush" => median(own, |sample| sample.puts_per_flush),
            "crossings" => median(own, |sample| sample.crossings_per_put),
            "shared writes" => median(own, |sample| sample.shared_writes_per_put),
        };
        run.row(title, cells);
        let raw = json!({"row": workload.name, "side": side, "samples": own});
        run.report.raw(&raw);
    }
    Ok(())
}

fn sample(setup: &Setup<'_>, subject: &mut Subject, workload: Workload) -> Result<Sample> {
    subject.wait_for_idle_disk()?;
    let cluster = subject.cluster();
    let leader = cluster.wait_ready()?;
    let leader = &cluster.nodes()[leader];
    let meter = Meter::of(cluster.pids()).with_threads(|position| format!("server-{position}"));

    let before = curia::metrics(leader, REQUEST_MAX)?;
    let mut result = None;
    let slice = meter.measure(|| {
        result = Some(benchmark(setup, leader, workload)?);
        Ok(Outcome::default())
    })?;
    std::thread::sleep(METRICS_SETTLE);
    let after = curia::metrics(leader, REQUEST_MAX)?;

    let result = result.expect("the meter has run the load");
    let puts = f64::from(result.keys) + result.succeeded as f64;
    let us_per_put = |ns: u64| ns as f64 / 1e3 / puts;
    let per_put = |gauge: &str| Some((after.get(gauge)? - before.get(gauge)?) / puts);
    let threads = slice.cost.threads.ranked();
    Ok(Sample {
        rate: result.rate,
        busiest_us: threads.first().map(|(_, ns)| us_per_put(*ns)),
        servers_us: us_per_put(slice.cost.cpu_ns),
        shards_led: after.get("curia.raft.shards_led"),
        puts_per_flush: per_put("curia.log.batches").map(f64::recip),
        crossings_per_put: per_put("curia.crossing.calls"),
        shared_writes_per_put: per_put("curia.crossing.shared_writes"),
    })
}

/// Runs `curia benchmark`, which fails if any request does.
fn benchmark(setup: &Setup<'_>, at: &Node, workload: Workload) -> Result<Benchmarked> {
    let mut command = Command::new(setup.curia.binary());
    // A token or an address in the environment is meant for another cluster.
    command.env_clear();
    command.args(["benchmark", "-format=json", "-warm-up=0"]);
    command.arg(format!("-http-addr={}", at.at(curia::HTTP_PORT)));
    command.arg(format!("-duration={}us", setup.slice_time.as_micros()));
    let failure = |why: String| Error::Server(format!("curia benchmark, {}: {why}", workload.name));
    let output = curia_harness::output(command.args(workload.flags));
    let output = output.map_err(|why| failure(why.to_string()))?;
    serde_json::from_str(&output).map_err(|why| failure(why.to_string()))
}
