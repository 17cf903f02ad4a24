//! The row `scaling`: eight shards against one, with the same fronts and the same requests in flight for each shard.
//!
//! Its load is `curia benchmark` at the leader, which sends each put to a random shard. A sample covers a whole run of
//! that command, with the first write and the removal of its keys.

use serde::Serialize;
use serde_json::json;

use super::{METRICS_SETTLE, REQUEST_MAX, SERVERS, Setup, generator::benchmark};
use crate::{
    Result,
    harness::{
        cluster::{
            curia::{self, Flags},
            wait_until,
        },
        report::table::cells,
    },
    measure::{
        counters::Meter,
        load::Outcome,
        run::Run,
        runner::{median, ratios},
        subject::{Protocol, Subject},
    },
};

const SHARDS: u16 = 8;
/// A shard's own executor and three fronts: the fewest with which a server leaves an executor to its shard.
const EXECUTORS_PER_SHARD: u16 = 4;

/// The requests of one comparison.
#[derive(Clone, Copy)]
struct Workload {
    name: &'static str,
    protocol: Protocol,
    in_flight_per_shard: u32,
}

const WORKLOADS: [Workload; 2] = [
    Workload {
        name: "native, 4,096 in flight per shard",
        protocol: Protocol::Native,
        in_flight_per_shard: 4096,
    },
    Workload {
        name: "HTTP, 128 in flight per shard",
        protocol: Protocol::Http,
        in_flight_per_shard: 128,
    },
];

struct Side {
    name: String,
    shards: u16,
    subject: Subject,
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
        let executors = format!("-executors={}", EXECUTORS_PER_SHARD * shards);
        let flags = Flags(vec![executors, format!("-shards={shards}")]);
        let mut subject = run.subject(nth, product, &flags, SERVERS, Protocol::Http, shape)?;
        let cluster = subject.cluster();
        wait_until("all shards led by one server", || {
            let leader = cluster.wait_ready()?;
            Ok(cluster.check_leads_all(leader, shards).ok())
        })?;
        sides.push(Side {
            name: format!("{build}, {flags}"),
            shards,
            subject,
        });
    }
    for workload in WORKLOADS {
        compare(run, setup, &mut sides, workload)?;
    }
    run.note(
        "`first ÷ busiest` bounds how many times the writes of one shard a machine with a core for each executor could \
         take. It is not a measured rate. The last four columns are of the leader of shard 0; crossings and shared \
         writes are per put.",
    );
    Ok(())
}

/// Samples the sides in turns, and adds a row for each.
fn compare(
    run: &mut Run<'_>,
    setup: &Setup<'_>,
    sides: &mut [Side],
    workload: Workload,
) -> Result<()> {
    let samples = run.alternate(workload.name, setup.runner, sides, |side| {
        sample(setup, side, workload)
    })?;
    let first = &samples[0];
    let title =
        "`curia benchmark` at the leader: µs of CPU time per put, and ratios to the first side";
    for (side, own) in sides.iter().zip(&samples) {
        let cells = cells! {
            "puts" => workload.name,
            "side" => side.name,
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
        let raw = json!({"row": workload.name, "side": side.name, "samples": own});
        run.report.raw(&raw);
    }
    Ok(())
}

fn sample(setup: &Setup<'_>, side: &mut Side, workload: Workload) -> Result<Sample> {
    let in_flight = workload.in_flight_per_shard * u32::from(side.shards);
    let protocol = workload.protocol.name();
    let flags = format!("-protocol={protocol} -concurrency={in_flight}");
    side.subject.wait_for_idle_disk()?;
    let cluster = side.subject.cluster();
    let leader = cluster.wait_ready()?;
    let leader = &cluster.nodes()[leader];
    let meter = Meter::of(cluster.pids()).with_threads(|position| format!("server-{position}"));

    let before = curia::metrics(leader, REQUEST_MAX)?;
    let mut result = None;
    let slice = meter.measure(|| {
        result = Some(benchmark(setup, leader, &flags)?);
        Ok(Outcome::default())
    })?;
    std::thread::sleep(METRICS_SETTLE);
    let after = curia::metrics(leader, REQUEST_MAX)?;

    let result = result.expect("the meter has run the load");
    let puts = result.requests();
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
