//! `curia-bench stalls`: measures what the clients see of one server's stalling disk.
//!
//! Each server's data lies on an [emulated disk](crate::verify::nemesis::recorder), which works for every product. Puts
//! go to the leader at a fixed rate, and their latency counts from when they were due: a closed loop would send few
//! during a stall. Runs without stalls, with the leader's and with a follower's alternate.

use std::{fs, time::Duration};

use clap::{Args, value_parser};
use serde::Serialize;

use crate::{
    Context, Error, Result,
    harness::{
        cluster::Cluster,
        command::{Common, CuriaFlags, Measured, Progress, ShapeOptions},
        guard::Scratch,
        report::{
            row::Percentiles,
            table::{Table, ms, optional},
        },
    },
    measure::{
        counters::Meter,
        load::{Consistency, Ledger, Op, Rung, Until, Unwatched, quantile_ms},
        runner::{Runner, ratios},
        slice::Slice,
        subject::{Protocol, Subject},
    },
    verify::nemesis::{disk::Disk, faults::Need, network::Place, recorder::Stall},
};

const SERVERS: usize = 3;
/// Only the written part of a disk takes memory.
const DISK_BYTES: usize = 2 << 30;
/// Enough for the puts that are due during a stall.
const IN_FLIGHT_MAX: usize = 1024;
/// The length of one run.
const RUN: Duration = Duration::from_secs(3);
/// Whose disk stalls, and its distance from the leader.
const CASES: [(&str, Option<usize>); 3] =
    [("none", None), ("leader", Some(0)), ("follower", Some(1))];

/// Options of the subcommand.
#[derive(Args, Debug)]
pub struct Options {
    #[command(flatten)]
    common: Common,
    #[command(flatten)]
    measured: Measured,
    #[command(flatten)]
    shape: ShapeOptions,
    #[command(flatten)]
    server: CuriaFlags,
    /// One of so many flushes stalls.
    #[arg(long, default_value_t = 100, value_parser = value_parser!(u64).range(1..))]
    every: u64,
    /// Length of a stall, in milliseconds.
    #[arg(long, default_value_t = 50, value_parser = value_parser!(u64).range(1..=10_000))]
    stall_ms: u64,
    /// Puts per second.
    #[arg(long, default_value_t = 1000, value_parser = value_parser!(u32).range(1..))]
    rate: u32,
    /// Runs of 3 s for each of the three cases.
    #[arg(long, default_value_t = 5, value_parser = value_parser!(u32).range(1..))]
    rounds: u32,
}

/// What happened in all runs of one case.
#[derive(Default)]
struct Events {
    stalls: u64,
    leader_changes: u64,
}

#[derive(Serialize)]
struct Row {
    subject: String,
    stalling: &'static str,
    stalls: u64,
    leader_changes: u64,
    failed: u64,
    #[serde(flatten)]
    latency: Percentiles,
    /// To the case without stalls: the median of the rounds.
    p90_ratio: Option<f64>,
}

/// Runs it.
pub fn run(options: &Options) -> Result<()> {
    let (product, site) = (options.measured.product()?, options.common.site()?);
    let mut report = options.common.report("stalls", &site);
    if !Place::enter().meets(Need::Recorder) {
        let why =
            "the emulated disks need root, loop devices and FUSE; run this on a host that has them";
        return Err(Error::Environment(why.into()));
    }
    let mut progress = Progress::new();
    progress.say("start");
    // Dropped in reverse order: servers, mounts, files.
    let home = Scratch::create(site.data_dir(), "disks", false)?;
    let mut disks = Vec::new();
    let mut cluster = Cluster::new(product, SERVERS, site.network(), site.data_dir(), false)?;
    for position in 0..SERVERS {
        let place = home.path().join(position.to_string());
        fs::create_dir(&place).context(|| format!("create {}", place.display()))?;
        disks.push(Disk::create(&place, DISK_BYTES, true)?);
        cluster.set_data_dir(position, place.join("disk/data"));
    }
    cluster.start_all(&options.server.flags)?;
    let ledger = Ledger::new(options.shape.shape())?;
    let mut subject = Subject::of(cluster, Protocol::Native, ledger, &site.place())?;
    subject.fill(&mut progress)?;
    let mut events: [Events; CASES.len()] = Default::default();
    let measured = measure(options, &mut subject, &disks, &mut events, &mut progress)?;
    let leader = subject.aim_at_leader()?;
    let found = subject.verify(leader)?;
    progress.clear();

    let Options {
        rate,
        every,
        stall_ms,
        ..
    } = options;
    let title =
        format!("{rate} puts per second, while one of {every} flushes stalls for {stall_ms} ms");
    let mut table = Table::new(title, COLUMNS);
    let p90_ms = |slice: &Slice| quantile_ms(&slice.outcome.latency, 0.9);
    for (at, slices) in measured.iter().enumerate() {
        let row = Row {
            subject: subject.label(),
            stalling: CASES[at].0,
            stalls: events[at].stalls,
            leader_changes: events[at].leader_changes,
            failed: Slice::total(slices).outcome.failed(),
            latency: Percentiles::of_slices(slices),
            p90_ratio: ratios(slices, &measured[0], p90_ms).median(),
        };
        table.row(cells(&row));
        report.raw(&row);
    }
    report.table(table);
    report.note(format!(
        "The disks are emulated in memory, by FUSE and loop devices. All {found} keys were read back."
    ));
    options.common.finish(&report)
}

fn measure(
    options: &Options,
    subject: &mut Subject,
    disks: &[Disk],
    events: &mut [Events],
    progress: &mut Progress,
) -> Result<Vec<Vec<Slice>>> {
    let stall = Stall {
        every: options.every,
        time: Duration::from_millis(options.stall_ms),
    };
    let rung = Rung {
        op: Op::Put,
        consistency: Consistency::Default,
        in_flight: IN_FLIGHT_MAX,
        until: Until::OpenLoop {
            per_second: options.rate,
            time: RUN,
        },
    };
    subject.drive(&rung, &mut Unwatched)?;
    let meter = Meter::of(subject.cluster().pids());
    Runner::new(options.rounds as usize).run(CASES.len(), |step| {
        let (name, distance) = CASES[step.subject];
        let events = &mut events[step.subject];
        progress.say(format!("{step}: {name}"));
        let leader = subject.aim_at_leader()?;
        let disk = distance.map(|distance| &disks[(leader + distance) % SERVERS]);
        disk.map(|disk| disk.set_stall(Some(stall)));
        let slice = subject.measure_with(&meter, &rung, &mut Unwatched);
        events.stalls += disk.map_or(0, |disk| disk.set_stall(None));
        let slice = slice?;
        events.leader_changes += u64::from(subject.aim_at_leader()? != leader);
        Ok(slice)
    })
}

const COLUMNS: &[&str] = &[
    "product",
    "stalling disk",
    "stalls",
    "p50 ms",
    "p90 ms",
    "p99 ms",
    "p90 ÷ none",
    "leader changes",
    "failed",
];

fn cells(row: &Row) -> Vec<String> {
    vec![
        row.subject.clone(),
        row.stalling.to_owned(),
        row.stalls.to_string(),
        ms(row.latency.p50_ns),
        ms(row.latency.p90_ns),
        ms(row.latency.p99_ns),
        optional(row.p90_ratio),
        row.leader_changes.to_string(),
        row.failed.to_string(),
    ]
}
