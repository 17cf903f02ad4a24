//! `curia-bench floor`: measures the minimum commit latency of this host, with no engine code.

use clap::Args;
use serde::Serialize;

use crate::{
    Error, Result,
    harness::{
        command::{Common, Sizes},
        quorum::{quorum, tolerance},
        report::{
            row::Percentiles,
            table::{Cells, cells},
        },
    },
    measure::{
        floor::{Floor, Load},
        run::Run,
        runner::{Runner, median},
        slice::Slice,
    },
};

/// Rounds before anything is recorded.
const WARM_UP_ROUNDS: u64 = 50;

/// Options of the subcommand.
#[derive(Args, Debug)]
pub struct Options {
    #[command(flatten)]
    common: Common,
    /// Cluster sizes.
    #[arg(long, default_value = "1-7")]
    servers: Sizes,
    /// Rounds to measure, with and without the client.
    #[arg(long, default_value_t = 3000)]
    samples: u64,
    /// Bytes of each durable write, a multiple of 4096.
    #[arg(long, default_value_t = 4096)]
    payload: usize,
    /// Bytes of the request and of what goes to each follower.
    #[arg(long, default_value_t = 384)]
    message: usize,
    /// Commits that one round carries: only multiplies the printed rate, so pass sizes to match
    /// (256 commits of 64 + 256 bytes: --payload 106496 --message 98304 --batch 256).
    #[arg(long, default_value_t = 1)]
    batch: u64,
    /// Slices that the samples are split into, alternating with and without the client.
    #[arg(long, default_value_t = 5)]
    rounds: u64,
}

#[derive(Serialize)]
struct Row {
    servers: usize,
    hop: bool,
    batch: u64,
    #[serde(flatten)]
    latency: Percentiles,
    commits_per_s: f64,
    cpu_ns: u64,
    flushes: Option<u64>,
}

/// Runs it.
pub fn run(options: &Options) -> Result<()> {
    if options.samples == 0 || options.rounds == 0 || options.batch == 0 {
        return Err(Error::Usage(
            "--samples, --rounds and --batch must be at least 1".into(),
        ));
    }
    let mut run = Run::new(&options.common, "floor")?;
    let title = "Physical floor: durable write ∥ one round trip to a quorum, no engine code";
    for &servers in &options.servers.0 {
        run.progress.say(format!("floor of {servers} servers"));
        let load = Load {
            write_bytes: options.payload,
            message_bytes: options.message,
        };
        let site = &run.site;
        let mut floor = Floor::start(servers, site.network(), site.data_dir(), load)?;
        floor.measure(WARM_UP_ROUNDS, true, &site.volume)?;
        let hops = [true, false];
        let samples = options.samples.div_ceil(options.rounds);
        let measured = Runner::new(options.rounds as usize).run(hops.len(), |step| {
            floor.measure(samples, hops[step.subject], &site.volume)
        })?;
        drop(floor);
        for (hop, slices) in hops.into_iter().zip(measured) {
            let total = Slice::total(&slices);
            let rate = median(&slices, Slice::rate).unwrap_or_default();
            let row = Row {
                servers,
                hop,
                batch: options.batch,
                latency: Percentiles::of_slices(&slices),
                commits_per_s: options.batch as f64 * rate,
                cpu_ns: total.cost.cpu_ns,
                flushes: total.cost.flushes,
            };
            run.row(title, cells_of(&row));
            run.report.raw(&row);
            let hop = if hop { "client" } else { "leader" };
            let tag = format!("floor-{hop}-n{servers}-b{}", options.batch);
            run.report.latencies(tag, &slices);
        }
    }
    run.note(format!(
        "Each write {} bytes, each message {} bytes, {} commit(s) a round, one round at a time; `per s` \
         counts commits.",
        options.payload, options.message, options.batch
    ));
    run.finish()
}

fn cells_of(row: &Row) -> Cells {
    let commits = (row.latency.count * row.batch) as f64;
    let load = cells! {
        "servers" => row.servers,
        "quorum" => quorum(row.servers),
        "may fail" => tolerance(row.servers),
        "client hop" => if row.hop { "yes" } else { "no" },
        "per s" => row.commits_per_s,
    };
    let costs = cells! {
        "CPU s/1000" => row.cpu_ns as f64 / 1e6 / commits,
        "flushes" => row.flushes.map(|flushes| flushes as f64 / commits),
    };
    [load, row.latency.cells(), costs].concat()
}
