//! `curia-bench cores`: how well a build uses many cores, against a baseline, on a machine with few.
//!
//! Rates on a shared machine are noisy, so the measure is CPU time per request and thread. The sides of a row
//! run at the same time and take load in turns.

mod connections;
mod executors;
mod generator;
mod large;
mod overload;
mod scaling;

use std::{path::PathBuf, time::Duration};

use clap::{Args, ValueEnum, value_parser};

use crate::{
    Error, Result,
    harness::{
        cluster::Product,
        command::{Common, CuriaBinary, ShapeOptions, curia_at},
    },
    measure::{
        counters::Meter,
        load::{Op, Rung, Unwatched},
        run::{Run, chosen},
        runner::Runner,
        slice::Slice,
        subject::Subject,
    },
};

const SERVERS: usize = 3;
/// Slices of each side, after one that warms it up.
const ROUNDS: u32 = 4;
/// Timeout of a request that is not part of the load.
const REQUEST_MAX: Duration = Duration::from_secs(10);
/// Servers publish their metrics a few times a second.
const METRICS_SETTLE: Duration = Duration::from_millis(250);

/// What is measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Row {
    /// HTTP put at the leader.
    Put,
    /// HTTP get at the leader.
    Get,
    /// More requests in flight than the limits admit, with default flags.
    Overload,
    /// HTTP put on one server with default flags: 2,000 connections against the best rate with fewer.
    Connections,
    /// Puts, gets and watches with default flags on eight processors: the work that stays on the shard's thread.
    Large,
    /// Puts with eight shards against one, with the same fronts and requests in flight for each shard.
    Scaling,
}

/// Options of the subcommand.
#[derive(Args, Debug)]
pub struct Options {
    #[command(flatten)]
    common: Common,
    #[command(flatten)]
    curia: CuriaBinary,
    #[command(flatten)]
    shape: ShapeOptions,
    /// Seconds of load for each side of a row, besides a quarter as much of warm-up.
    #[arg(long, default_value_t = 3.0)]
    seconds: f64,
    /// The baseline curia executable. In `put` and `get` it has one executor [default: the build under test].
    #[arg(long)]
    baseline: Option<PathBuf>,
    /// Only these rows [default: all].
    #[arg(long, value_enum, value_delimiter = ',')]
    only: Vec<Row>,
    /// Executors of the build under test, in `put` and `get`.
    #[arg(long, default_value_t = 8, value_parser = value_parser!(u16).range(1..))]
    executors: u16,
    /// Its limits on a batch of calls between executors, each measured as a side; 0 sets none.
    #[arg(long, value_delimiter = ',', default_value = "8")]
    batch: Vec<u16>,
}

/// What all rows use.
struct Setup<'a> {
    options: &'a Options,
    curia: Product,
    /// The executable of `--baseline`.
    given: Option<Product>,
    runner: Runner,
    slice_time: Duration,
}

impl Setup<'_> {
    fn baseline(&self) -> &Product {
        self.given.as_ref().unwrap_or(&self.curia)
    }
}

/// Runs it.
pub fn run(options: &Options) -> Result<()> {
    let given = options.baseline.as_ref();
    let given = given.map(|path| curia_at("--baseline", path)).transpose()?;
    if !(options.seconds > 0.0 && options.seconds <= 3600.0) {
        let why = "--seconds must be above 0 and at most 3600";
        return Err(Error::Usage(why.into()));
    }
    let setup = Setup {
        options,
        curia: options.curia.product()?,
        given,
        runner: Runner::new(ROUNDS as usize).with_warm_up(),
        slice_time: Duration::from_secs_f64(options.seconds) / ROUNDS,
    };
    let mut run = Run::new(&options.common, "cores")?;
    run.report
        .about("Servers and the load generator share these cores.");
    run.report.setting("baseline", setup.baseline().version());
    // A row that fails does not cost the others their run.
    let mut failures = Vec::new();
    for row in chosen(&options.only, Row::value_variants()) {
        let result = match row {
            Row::Put => executors::measure(&mut run, &setup, "put", Op::Put),
            Row::Get => executors::measure(&mut run, &setup, "get", Op::Get),
            Row::Overload => overload::measure(&mut run, &setup),
            Row::Connections => connections::measure(&mut run, &setup),
            Row::Large => large::measure(&mut run, &setup),
            Row::Scaling => scaling::measure(&mut run, &setup),
        };
        match result {
            Ok(()) => {}
            Err(violation @ Error::Violation(_)) => return run.finish_after(Err(violation)),
            Err(error) => failures.push(format!("row {row:?}: {error}")),
        }
    }
    if !failures.is_empty() {
        return run.finish_after(Err(Error::Server(failures.join("\n"))));
    }
    run.finish()
}

/// Runs one slice, with the CPU time of each thread.
fn sample(subject: &mut Subject, rung: &Rung) -> Result<Slice> {
    subject.wait_for_idle_disk()?;
    let leader = subject.cluster().wait_ready()?;
    let role = |position: usize| {
        if position == leader {
            return "leader".to_owned();
        }
        format!("follower-{}", position + 1)
    };
    let meter = Meter::of(subject.cluster().pids()).with_threads(role);
    subject.measure_with(&meter, rung, &mut Unwatched)
}
