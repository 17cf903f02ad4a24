//! `curia-bench throughput`: compares two builds on a small and on a large state, in one table.
//!
//! Each build has a cluster with default flags. Both run at once and take load in alternating slices. A slice's
//! costs count until its cluster is idle again, so that they include the snapshots that it has begun.

mod restart;
mod run;
mod snapshots;
mod tail;

use std::{path::PathBuf, time::Duration};

use clap::{Args, ValueEnum, value_parser};

use self::run::{CPU_US, DISK_BYTES, P50_MS, RATE, RESIDENT, Run};
use super::cores::production;
use crate::{
    Error, Result,
    harness::command::{Common, CuriaBinary, ShapeOptions},
    measure::{
        load::{Consistency, Op, Rung, Shape, Until},
        subject::Protocol,
    },
};

const IN_FLIGHT: usize = 256;
const IN_FLIGHT_DEEP: usize = 4096;

/// What is measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Row {
    /// Native puts on the small state, with 256 and 4,096 in flight.
    Small,
    /// The latency of a lone client's puts, native and over HTTP.
    Lone,
    /// HTTP puts and gets at the leader.
    Http,
    /// Puts and gets through a client agent of the leader, with TLS and ACLs.
    Agent,
    /// Native puts on the large state: the rate, disk bytes, and memory per key.
    Large,
    /// The longest put in 100 ms under an open loop at half that rate, during and outside snapshots.
    Tail,
    /// The restart of a server that was killed just before it completed a snapshot of the large state.
    Restart,
}

/// Options of the subcommand.
#[derive(Args, Debug)]
#[command(mut_arg("keys", |arg| arg.default_value("10000").help("Number of keys in the small state")))]
pub struct Options {
    #[command(flatten)]
    common: Common,
    #[command(flatten)]
    curia: CuriaBinary,
    /// The older curia executable.
    #[arg(long)]
    before: PathBuf,
    /// Only these rows [default: all].
    #[arg(long, value_enum, value_delimiter = ',')]
    only: Vec<Row>,
    #[command(flatten)]
    shape: ShapeOptions,
    /// Number of keys in the large state, and of puts in each of its slices.
    #[arg(long, default_value_t = 1_000_000)]
    large_keys: usize,
    /// Servers of each cluster. Those of the row `agent` always have three.
    #[arg(long, default_value_t = 3)]
    servers: usize,
    /// Slices of each build for each figure.
    #[arg(long, default_value_t = 5, value_parser = value_parser!(u16).range(1..))]
    slices: u16,
    /// Seconds of a slice on the small state.
    #[arg(long, default_value = "1", value_parser = seconds)]
    seconds: Duration,
    /// Seconds of a slice of the row `tail`.
    #[arg(long, default_value = "7", value_parser = seconds)]
    tail_seconds: Duration,
}

fn seconds(text: &str) -> std::result::Result<Duration, &'static str> {
    let seconds = text.parse().ok().filter(|it| (0.01..=3600.0).contains(it));
    seconds
        .map(Duration::from_secs_f64)
        .ok_or("pass a number from 0.01 to 3600")
}

impl Options {
    fn has(&self, row: Row) -> bool {
        self.only.is_empty() || self.only.contains(&row)
    }
}

fn rung(op: Op, in_flight: usize, until: Until) -> Rung {
    Rung {
        op,
        consistency: Consistency::Default,
        in_flight,
        until,
    }
}

/// Runs it.
pub fn run(options: &Options) -> Result<()> {
    let mut run = Run::new(options)?;
    let mut failures = Vec::new();
    // Clusters that fail do not cost the others their rows.
    for rows in [small_state, through_an_agent, large_state] {
        match rows(&mut run, options) {
            Ok(()) => {}
            Err(error @ (Error::Violation(_) | Error::Usage(_))) => return Err(error),
            Err(error) => failures.push(error.to_string()),
        }
    }
    options
        .common
        .finish(&run.into_report(failures.is_empty()))?;
    match failures.is_empty() {
        true => Ok(()),
        false => Err(Error::Server(failures.join("\n"))),
    }
}

fn small_state(run: &mut Run, options: &Options) -> Result<()> {
    if ![Row::Small, Row::Lone, Row::Http]
        .iter()
        .any(|row| options.has(*row))
    {
        return Ok(());
    }
    let [mut before, mut after] = run.start(options.shape.shape())?;
    let (native, http) = (Protocol::Native, Protocol::Http);
    let loads = [
        (Row::Small, native, Op::Put, IN_FLIGHT),
        (Row::Small, native, Op::Put, IN_FLIGHT_DEEP),
        (Row::Lone, native, Op::Put, 1),
        (Row::Lone, http, Op::Put, 1),
        (Row::Http, http, Op::Put, IN_FLIGHT),
        (Row::Http, http, Op::Get, IN_FLIGHT),
    ];
    for (row, protocol, op, in_flight) in loads.into_iter().filter(|it| options.has(it.0)) {
        before.switch(protocol)?;
        after.switch(protocol)?;
        let figures = [if row == Row::Lone { P50_MS } else { RATE }, CPU_US];
        let rung = rung(op, in_flight, Until::Time(options.seconds));
        run.compare(protocol.name(), [&mut before, &mut after], &rung, &figures)?;
    }
    run.read_back([&mut before, &mut after])
}

fn through_an_agent(run: &mut Run, options: &Options) -> Result<()> {
    if !options.has(Row::Agent) {
        return Ok(());
    }
    run.progress.say("start both builds with TLS and ACLs");
    let start = |at: usize| {
        let build = (run::BUILDS[at], &run.builds[at]);
        production::start(&run.site, at, build, options.shape.shape(), false)
    };
    let (mut before, mut after) = (start(0)?, start(1)?);
    for op in [Op::Put, Op::Get] {
        let rung = rung(op, IN_FLIGHT, Until::Time(options.seconds));
        let subjects = [&mut before.subject, &mut after.subject];
        run.compare(run::THROUGH_AN_AGENT, subjects, &rung, &[RATE, CPU_US])?;
    }
    Ok(())
}

fn large_state(run: &mut Run, options: &Options) -> Result<()> {
    if ![Row::Large, Row::Tail, Row::Restart]
        .iter()
        .any(|row| options.has(*row))
    {
        return Ok(());
    }
    let keys = options.large_keys;
    let [mut before, mut after] = run.start(Shape {
        keys,
        ..options.shape.shape()
    })?;
    // The tail needs the capacity.
    if options.has(Row::Large) || options.has(Row::Tail) {
        let rung = rung(Op::Put, IN_FLIGHT, Until::Requests(keys as u64));
        // A second slice of warm-up, since the log formats new segments until it has had its full length.
        for subject in [&mut before, &mut after] {
            subject.drive(&rung, &mut run.progress)?;
        }
        let figures = [RATE, CPU_US, DISK_BYTES, RESIDENT];
        let rates = run.compare("native", [&mut before, &mut after], &rung, &figures)?;
        if options.has(Row::Tail) {
            tail::measure(run, [&mut before, &mut after], rates, options.tail_seconds)?;
        }
    }
    if options.has(Row::Restart) {
        restart::measure(run, [&mut before, &mut after])?;
    }
    run.read_back([&mut before, &mut after])
}
