//! `curia-bench commit-latency`: measures the deployment table.
//!
//! For each cluster size it starts the cluster, fills the key space, writes until the log recycles
//! segments, and then measures each rung (concurrency level). The rung with one request in flight
//! alternates with the hardware floor, so that their ratio is taken under the same conditions. Then the
//! table's fault tolerance is verified, and every acknowledged write is read back.

use std::time::{Duration, Instant};

use clap::Args;

use super::prove;
use crate::{
    Result,
    harness::{
        cluster::Product,
        command::{Common, CuriaFlags, LadderOptions, Measured, Progress, ShapeOptions, Sizes},
        report::{Report, row::Row},
    },
    measure::{
        counters::formatted_bytes,
        floor::{Floor, Load as FloorLoad},
        load::{Op, Until, rung},
        run::Run,
        runner::Runner,
        subject::{Protocol, Subject},
    },
};

/// Requests in flight while the log is driven into recycled segments.
const CONDITION_IN_FLIGHT: usize = 256;
/// Floor rounds for each turn.
pub(super) const FLOOR_ROUNDS: u64 = 500;

/// Options of the subcommand.
#[derive(Args, Debug)]
pub struct Options {
    #[command(flatten)]
    common: Common,
    #[command(flatten)]
    measured: Measured,
    #[command(flatten)]
    server: CuriaFlags,
    #[command(flatten)]
    shape: ShapeOptions,
    #[command(flatten)]
    ladder: LadderOptions,
    /// Cluster sizes.
    #[arg(long, default_value = "1-7")]
    servers: Sizes,
    /// Protocols of the requests; several are measured one after the other on the same cluster.
    #[arg(long, value_enum, value_delimiter = ',', default_value = "native")]
    protocol: Vec<Protocol>,
    /// Also measure the hardware floor, alternating with the load at one request in flight.
    #[arg(long, action = clap::ArgAction::Set, default_value_t = true, num_args = 0..=1,
          default_missing_value = "true", value_name = "BOOL")]
    with_floor: bool,
    /// Kill servers to verify that writes commit with a quorum and not without one.
    #[arg(long, action = clap::ArgAction::Set, default_value_t = true, num_args = 0..=1,
          default_missing_value = "true", value_name = "BOOL")]
    prove: bool,
    #[command(flatten)]
    proof: prove::ProofOptions,
    /// Time limit, in seconds, for writing until the log recycles segments instead of zero-filling new
    /// ones.
    #[arg(long, default_value_t = 30.0)]
    condition_seconds: f64,
}

/// Runs it.
pub fn run(options: &Options) -> Result<()> {
    options.ladder.check()?;
    let product = options.measured.product()?;
    let shape = options.shape.shape();
    let flags = &options.server.flags;
    let mut run = Run::new(&options.common, "commit-latency")?;
    run.note(format!("{shape}."));
    if matches!(product, Product::Curia(_)) {
        run.report.setting("curia", flags);
    }
    run.note(
        "Per success, all servers together: CPU from the process clocks, flushes and disk bytes from the \
         disk's own counters (whoever caused them), log bytes and zero-fill from the log writers.",
    );
    if options.with_floor {
        run.note(format!(
            "The floor includes the client's hop and took turns with the rung of one in flight: {} turns.",
            options.ladder.rounds
        ));
    }
    for &servers in &options.servers.0 {
        let mut subject = run.subject(0, &product, flags, servers, options.protocol[0], shape)?;
        subject.fill(&mut run.progress)?;
        let seconds_max = options.condition_seconds;
        condition(
            seconds_max,
            &mut subject,
            &mut run.progress,
            &mut run.report,
        )?;
        for &protocol in &options.protocol {
            subject.switch(protocol)?;
            for &in_flight in &options.ladder.in_flight {
                measure(&mut run, options, &mut subject, in_flight)?;
            }
        }
        run.progress.say("read everything back");
        let found = subject.verify()?;
        run.progress.line(format!(
            "{servers} servers: all {found} acknowledged keys found"
        ));
        if options.prove {
            let proof = prove::prove(&mut subject, &options.proof, &mut run.progress)?;
            run.row("The table proved: kill -9, leader first", proof.cells());
            run.report.raw(&proof);
            run.note(
                "Every acknowledged write was read back after the ladder and after the kills.",
            );
        }
    }
    run.finish()
}

/// Measures one rung. It has several slices, so that one in which a segment is formatted does not set the rate.
fn measure(
    run: &mut Run<'_>,
    options: &Options,
    subject: &mut Subject,
    in_flight: usize,
) -> Result<()> {
    let ladder = &options.ladder;
    let shape = options.shape.shape();
    let label = subject.label();
    let servers = subject.cluster().nodes().len();
    let title = format!("{servers} servers, {label}, {in_flight} in flight");
    run.progress.say(&title);
    let rung = ladder.slice(in_flight, ladder.rounds);
    subject.aim_at_leader()?;
    subject.warm_up(&rung, ladder.warm_up)?;
    let site = &run.site;
    let mut floor = None;
    if in_flight == 1 && options.with_floor && ladder.op == Op::Put {
        let load = FloorLoad::of_put(shape);
        let floor = floor.insert(Floor::start(
            servers,
            site.network(),
            site.data_dir(),
            load,
        )?);
        floor.measure(FLOOR_ROUNDS / 5, true, &site.volume)?;
    }
    let subjects = 1 + usize::from(floor.is_some());
    let mut all = Runner::new(ladder.rounds as usize).run(subjects, |step| {
        subject.wait_for_idle_disk()?;
        match &mut floor {
            Some(floor) if step.subject == 0 => floor.measure(FLOOR_ROUNDS, true, &site.volume),
            _ => subject.measure(&rung, &mut run.progress),
        }
    })?;
    let slices = all.pop().expect("the cluster is the last subject");
    let mut row = Row::new(label, servers, &rung, shape, &slices);
    if let Some(floors) = all.pop() {
        row.set_floor(&slices, &floors);
        let tag = format!("floor-for-{}-n{servers}", row.subject.replace(' ', "-"));
        run.report.latencies(tag, &floors);
    }
    run.report.raw(&row);
    run.report.latencies(row.tag(), &slices);
    run.progress.line(format!("{title}: {}", row.summary()));
    if !row.errors.is_empty() {
        run.note(format!("{}: failures {:?}", row.tag(), row.errors));
    }
    run.row("Commit latency by cluster size", row.cells());
    Ok(())
}

/// Writes until the log's new segments are recycled ones: until a second of writing adds no
/// zero-fill. Without the metric there is nothing to go by, and nothing is done.
pub(super) fn condition(
    seconds_max: f64,
    subject: &mut Subject,
    progress: &mut Progress,
    report: &mut Report,
) -> Result<()> {
    let servers = subject.cluster().nodes().len();
    let started = Instant::now();
    let limit = Duration::from_secs_f64(seconds_max.clamp(0.0, 3600.0));
    let mut filled = formatted_bytes(subject.cluster());
    if filled.is_none() || limit.is_zero() {
        return Ok(());
    }
    progress.say(format!(
        "{servers} servers: write until segments are recycled"
    ));
    let rung = rung(
        Op::Put,
        CONDITION_IN_FLIGHT,
        Until::Time(Duration::from_secs(2)),
    );
    while started.elapsed() < limit {
        subject.drive(&rung, progress)?;
        let now = formatted_bytes(subject.cluster());
        if now == filled {
            return Ok(());
        }
        filled = now;
    }
    report.note(format!(
        "{servers} servers: segments were still being zero-filled after {:.0} s of writing \
         (--condition-seconds); the zero-fill column says how much.",
        limit.as_secs_f64()
    ));
    Ok(())
}
