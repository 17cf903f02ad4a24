//! `curia-bench commit-latency`: measures the deployment table.
//!
//! For each cluster size it starts the cluster, fills the key space, writes until the log recycles
//! segments, and then measures each rung (concurrency level). The rung with one request in flight
//! alternates with the hardware floor, so that their ratio is taken under the same conditions. Then the
//! table's fault tolerance is verified, and every acknowledged write is read back.

use std::time::{Duration, Instant};

use clap::Args;

use super::{prove, prove::Proof};
use crate::{
    Result,
    harness::{
        cluster::Product,
        command::{
            Common, CuriaFlags, LadderOptions, Measured, Progress, ShapeOptions, Site, Sizes,
        },
        report::{
            Report,
            row::{Percentiles, Row, ladder},
            table::number,
        },
    },
    measure::{
        floor::{Floor, Load as FloorLoad},
        load::{Consistency, Op, Rung, Until},
        runner::{Runner, ratios},
        slice::Slice,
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
    let site = options.common.site()?;
    let mut report = options.common.report("commit-latency", &site);
    let mut progress = Progress::new();
    let mut rows = Vec::new();
    let mut proofs = Vec::new();
    for &servers in &options.servers.0 {
        progress.say(format!("{servers} servers: start"));
        let (shape, place) = (options.shape.shape(), site.place());
        let (flags, protocol) = (&options.server.flags, options.protocol[0]);
        let mut subject =
            Subject::start_with(product.clone(), flags, protocol, servers, shape, &place)?;
        subject.fill(&mut progress)?;
        condition(
            options.condition_seconds,
            &mut subject,
            &mut progress,
            &mut report,
        )?;
        for &protocol in &options.protocol {
            subject.switch(protocol)?;
            for row in climb(
                options,
                &site,
                servers,
                &mut subject,
                &mut progress,
                &mut report,
            )? {
                progress.line(format!(
                    "{servers} servers, {}, {} in flight: {}/s, p50 {} ms {}",
                    row.subject,
                    row.in_flight,
                    number(row.rate),
                    number(row.latency.p50_ns as f64 / 1e6),
                    row.remarks()
                ));
                rows.push(row);
            }
        }
        progress.say(format!("{servers} servers: read everything back"));
        let leader = subject.aim_at_leader()?;
        let found = subject.verify(leader)?;
        progress.line(format!(
            "{servers} servers: all {found} acknowledged keys found"
        ));
        if options.prove {
            proofs.push(prove::prove(&mut subject, &options.proof, &mut progress)?);
        }
    }
    progress.clear();
    report.table(ladder("Commit latency by cluster size", &rows));
    report.note(format!("{}.", options.shape.shape()));
    if !proofs.is_empty() {
        report.table(prove::table(&proofs));
    }
    for proof in &proofs {
        report.raw(proof);
    }
    if matches!(product, Product::Curia(_)) {
        report.setting("curia", &options.server.flags);
    }
    notes(options, &rows, &proofs, &mut report);
    options.common.finish(&report)
}

fn notes(options: &Options, rows: &[Row], proofs: &[Proof], report: &mut Report) {
    report.note(
        "Per success, all servers together: CPU from the process clocks, flushes and disk bytes from the \
         disk's own counters (whoever caused them), log bytes and zero-fill from the log writers.",
    );
    if options.with_floor {
        report.note(format!(
            "The floor includes the client's hop and took turns with the rung of one in flight: {} turns.",
            options.ladder.rounds
        ));
    }
    if !proofs.is_empty() {
        report.note("Every acknowledged write was read back after the ladder and after the kills.");
    }
    for row in rows.iter().filter(|row| !row.errors.is_empty()) {
        report.note(format!("{}: failures {:?}", row.tag(), row.errors));
    }
}

/// Climbs the ladder on one cluster.
fn climb(
    options: &Options,
    site: &Site,
    servers: usize,
    subject: &mut Subject,
    progress: &mut Progress,
    report: &mut Report,
) -> Result<Vec<Row>> {
    let mut rows = Vec::new();
    for &in_flight in &options.ladder.in_flight {
        subject.aim_at_leader()?;
        let label = subject.label();
        progress.say(format!("{servers} servers, {label}, {in_flight} in flight"));
        let rung = options.ladder.slice(in_flight, 1);
        subject.warm_up(&rung, options.ladder.warm_up)?;
        let mut floor = None;
        let slices = match in_flight == 1 && options.with_floor && options.ladder.op == Op::Put {
            true => {
                let [floors, slices] = beside_floor(options, site, servers, subject, progress)?;
                report.histogram(
                    format!("floor-for-{}-n{servers}", label.replace(' ', "-")),
                    &Slice::total(&floors).outcome.latency,
                );
                floor = Some(floors);
                slices
            }
            false => alone(options, in_flight, subject, progress)?,
        };
        let mut row = Row::new(label, servers, &rung, options.shape.shape(), &slices);
        if let Some(floor) = floor {
            row.floor_p50_ns = Some(Percentiles::of_slices(&floor).p50_ns);
            row.floor_ratio = ratios(&slices, &floor, Slice::p50_ms).median();
        }
        report.raw(&row);
        report.histogram(row.tag(), &Slice::total(&slices).outcome.latency);
        rows.push(row);
    }
    Ok(rows)
}

/// The slices of one rung. There are several, so that one in which a segment is formatted does not set the rate.
fn alone(
    options: &Options,
    in_flight: usize,
    subject: &mut Subject,
    progress: &mut Progress,
) -> Result<Vec<Slice>> {
    let rung = options.ladder.slice(in_flight, options.ladder.rounds);
    let [slices] = Runner::new(options.ladder.rounds as usize).run_array(|_| {
        subject.wait_for_idle_disk()?;
        subject.measure(&rung, progress)
    })?;
    Ok(slices)
}

/// The slices of the floor of the same size, and of the rung of one in flight.
fn beside_floor(
    options: &Options,
    site: &Site,
    servers: usize,
    subject: &mut Subject,
    progress: &mut Progress,
) -> Result<[Vec<Slice>; 2]> {
    let load = FloorLoad::of_put(options.shape.shape());
    let mut floor = Floor::start(servers, site.network(), site.data_dir(), load)?;
    floor.measure(FLOOR_ROUNDS / 5, true, &site.volume)?;
    let rung = options.ladder.slice(1, options.ladder.rounds);
    Runner::new(options.ladder.rounds as usize).run_array(|step| {
        subject.wait_for_idle_disk()?;
        match step.subject {
            0 => floor.measure(FLOOR_ROUNDS, true, &site.volume),
            _ => subject.measure(&rung, progress),
        }
    })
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
    let mut filled = zero_fill(subject);
    if filled.is_none() || limit.is_zero() {
        return Ok(());
    }
    progress.say(format!(
        "{servers} servers: write until segments are recycled"
    ));
    let rung = Rung {
        op: Op::Put,
        consistency: Consistency::Default,
        in_flight: CONDITION_IN_FLIGHT,
        until: Until::Time(Duration::from_secs(2)),
    };
    while started.elapsed() < limit {
        subject.drive(&rung, progress)?;
        let now = zero_fill(subject);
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

fn zero_fill(subject: &mut Subject) -> Option<u64> {
    let cluster = subject.cluster();
    if !matches!(cluster.product(), Product::Curia(_)) {
        return None;
    }
    let each = cluster.running().into_iter().map(|position| {
        let metrics = cluster.metrics(position, Duration::from_secs(2)).ok()?;
        metrics
            .get("curia.log.zero_fill_bytes")
            .map(|bytes| bytes as u64)
    });
    each.sum()
}
