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

use super::{
    SERVERS,
    run::{ROUNDS, Run},
    side::{METRICS_SETTLE, REQUEST_MAX, Side},
};
use crate::{
    Error, Result,
    harness::{
        cluster::{Cluster, Node, Product, curia, operator, wait_until},
        report::table::{Table, number, optional},
    },
    measure::{
        counters::Meter,
        load::Outcome,
        runner::{Runner, median, ratios},
        subject::Protocol,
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

/// Measures the row. With a `baseline`, its cluster of one shard is a further side.
pub(super) fn measure(run: &mut Run<'_>, baseline: Option<&Product>) -> Result<()> {
    let curia = run.curia.clone();
    let mut builds = vec![("new", &curia, 1), ("new", &curia, SHARDS)];
    builds.extend(baseline.map(|baseline| ("baseline", baseline, 1)));
    let mut sides = Vec::new();
    for (nth, (name, product, shards)) in builds.into_iter().enumerate() {
        let flags = format!("-executors={EXECUTORS} -shards={shards}");
        sides.push(run.start(nth, (name, product), &flags, SERVERS, Protocol::Http)?);
    }
    let columns = [
        "puts",
        "side",
        "per s",
        "busiest thread",
        "all servers",
        "first ÷ busiest",
        "all ÷ first",
        "shards led",
        "puts per flush",
        "crossings",
        "shared writes",
    ];
    let title =
        "`curia benchmark` at the leader: µs of CPU time per put, and ratios to the first side";
    let mut table = Table::new(title, &columns);

    await_gathering(run, sides[1].subject.cluster(), "the bootstrap")?;
    compare(run, &mut sides, NATIVE, &mut table)?;
    compare(run, &mut sides, HTTP, &mut table)?;
    sides.truncate(2);
    for side in &mut sides {
        run.progress.say(format!("restart {}", side.name));
        restart_in_turn(side.subject.cluster())?;
    }
    await_gathering(run, sides[1].subject.cluster(), "the last restart")?;
    compare(run, &mut sides, RESTARTED, &mut table)?;

    run.report.table(table);
    run.report.note(
        "`first ÷ busiest` bounds how many times the writes of one shard eight cores could take. It is not a measured \
         rate. The last four columns are of the leader of shard 0; crossings and shared writes are per put.",
    );
    Ok(())
}

/// Waits for one server to lead all shards, and notes how long that took.
fn await_gathering(run: &mut Run<'_>, cluster: &mut Cluster, since: &str) -> Result<()> {
    let began = Instant::now();
    cluster.wait_ready()?;
    let leads_all = |node: &Node| {
        let led = curia::metrics(node, REQUEST_MAX).map(|all| all.get("curia.raft.shards_led"));
        led.is_ok_and(|led| led == Some(SHARDS.into()))
    };
    let gathered = poll(GATHER_MAX, || {
        let is_gathered = cluster.nodes().iter().any(leads_all);
        is_gathered.then(|| began.elapsed()).ok_or(())
    });
    run.report.note(match gathered {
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
    sides: &mut [Side],
    workload: Workload,
    table: &mut Table,
) -> Result<()> {
    let duration = Duration::from_secs_f64(run.options.seconds) / ROUNDS;
    let runner = Runner::new(ROUNDS as usize).with_warm_up();
    let samples = runner.run(sides.len(), |step| {
        run.progress.say(format!("{}, {step}", workload.name));
        sample(&run.curia, &mut sides[step.subject], workload, duration)
    })?;
    let first = &samples[0];
    for (side, own) in sides.iter().zip(&samples) {
        let figures = [
            median(own, |sample| Some(sample.rate)),
            median(own, |sample| sample.busiest_us),
            median(own, |sample| Some(sample.servers_us)),
            ratios(first, own, |sample| sample.busiest_us).median(),
            ratios(own, first, |sample| Some(sample.servers_us)).median(),
            median(own, |sample| sample.shards_led),
            median(own, |sample| sample.puts_per_flush),
            median(own, |sample| sample.crossings_per_put),
            median(own, |sample| sample.shared_writes_per_put),
        ];
        let mut cells = vec![workload.name.to_owned(), side.name.clone()];
        cells.extend(figures.map(optional));
        table.row(cells);
        let raw = json!({"row": workload.name, "side": side.name, "samples": own});
        run.report.raw(&raw);
    }
    Ok(())
}

fn sample(
    generator: &Product,
    side: &mut Side,
    workload: Workload,
    duration: Duration,
) -> Result<Sample> {
    side.subject.wait_for_idle_disk()?;
    let cluster = side.subject.cluster();
    let leader = cluster.wait_ready()?;
    let leader = &cluster.nodes()[leader];
    let meter = Meter::of(cluster.pids()).with_threads(|position| format!("server-{position}"));

    let before = curia::metrics(leader, REQUEST_MAX)?;
    let mut result = None;
    let slice = meter.measure(|| {
        result = Some(benchmark(generator, leader, workload, duration)?);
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
fn benchmark(
    generator: &Product,
    at: &Node,
    workload: Workload,
    duration: Duration,
) -> Result<Benchmarked> {
    let mut command = Command::new(generator.binary());
    // A token or an address in the environment is meant for another cluster.
    command.env_clear();
    command.args(["benchmark", "-format=json", "-warm-up=0"]);
    command.arg(format!("-http-addr={}", at.at(curia::HTTP_PORT)));
    command.arg(format!("-duration={}us", duration.as_micros()));
    let failure = |why: String| Error::Server(format!("curia benchmark, {}: {why}", workload.name));
    let output = curia_harness::output(command.args(workload.flags));
    let output = output.map_err(|why| failure(why.to_string()))?;
    serde_json::from_str(&output).map_err(|why| failure(why.to_string()))
}
