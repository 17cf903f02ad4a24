//! `curia-bench compare`: measures curia against a peer product at the same concurrency levels.
//!
//! Both clusters run at the same time and receive load in alternating slices. Host performance drifts,
//! so only ratios of neighbouring slices are meaningful. While one cluster is measured, the other only
//! sends heartbeats. With default flags curia has a cluster key, as its users have; the peers have no TLS.

mod flushes;

use clap::{Args, value_parser};
use serde_json::json;

use crate::{
    Result,
    harness::{
        command::{
            Common, CuriaBinary, CuriaFlags, LadderOptions, Peer, PeerBinary, ShapeOptions, Sizes,
        },
        report::{
            row::Row,
            spread::SLICES_PUBLISHED_MIN,
            table::{Cells, cells, number, optional},
        },
    },
    measure::{
        host::{PROBE_INTERVAL, Probe},
        load::{Op, Rung, Shape, Until, quantile_ms},
        run::Run,
        runner::{Figure, Runner, ratios, spread},
        slice::Slice,
        subject::{Protocol, Subject},
    },
};

const ABOUT_OPEN_LOOP: &str = "Servers and load generator share these cores. Latencies in \
    milliseconds, from when the request was due to its whole answer; open loop. \
    Histograms: `histograms.hlog` (HdrHistogram interval log, nanoseconds).";

const FIGURES: [Figure<Slice>; 5] = [
    ("per s", Slice::rate),
    ("p50 ms", Slice::p50_ms),
    ("p99 ms", Slice::p99_ms),
    ("sent late, p99 ms", |it| {
        quantile_ms(&it.outcome.lateness, 0.99)
    }),
    ("CPU µs per op", Slice::cpu_us),
];
const RATIOS: [Figure<Slice>; 8] = [
    ("per s", Slice::rate),
    ("p50", Slice::p50_ms),
    ("p99", Slice::p99_ms),
    ("max", |it| quantile_ms(&it.outcome.latency, 1.0)),
    ("CPU per op", Slice::cpu_us),
    ("disk bytes per op", |it| {
        it.per_success(it.cost.disk_bytes?)
    }),
    ("flushes per op", |it| it.per_success(it.cost.flushes?)),
    ("switches per op", |it| {
        it.per_success(it.cost.context_switches)
    }),
];

/// Options of the subcommand.
#[derive(Args, Debug)]
#[command(mut_arg("flags", |arg| arg.default_value("default")))]
pub struct Options {
    #[command(flatten)]
    common: Common,
    #[command(flatten)]
    curia: CuriaBinary,
    #[command(flatten)]
    server: CuriaFlags,
    #[command(flatten)]
    shape: ShapeOptions,
    #[command(flatten)]
    ladder: LadderOptions,
    /// Cluster sizes.
    #[arg(long, default_value = "3")]
    servers: Sizes,
    /// The peer.
    #[arg(long, value_enum, default_value = "etcd")]
    peer: Peer,
    #[command(flatten)]
    peer_binary: PeerBinary,
    /// Protocol for curia.
    #[arg(long, value_enum, default_value = "native")]
    protocol: Protocol,
    /// Protocol for the peer [default: native; http for Consul].
    #[arg(long, value_enum)]
    peer_protocol: Option<Protocol>,
    /// Number of keys in the peer, which may take long to load as many as curia [default: --keys].
    #[arg(long)]
    peer_keys: Option<usize>,
    /// Requests per second of an open loop. --in-flight then limits those that are outstanding.
    #[arg(long, conflicts_with = "requests", value_parser = value_parser!(u32).range(1..))]
    rate: Option<u32>,
}

/// Runs it.
pub fn run(options: &Options) -> Result<()> {
    options.ladder.check()?;
    let curia = options.curia.product()?;
    let peer = options.peer_binary.product(options.peer)?;
    let peer_protocol = options.peer_protocol.unwrap_or(match options.peer {
        Peer::Consul => Protocol::Http,
        Peer::Etcd | Peer::Nats | Peer::Oxia | Peer::Zookeeper => Protocol::Native,
    });
    let shape = options.shape.shape();
    let keys = options.peer_keys.unwrap_or(shape.keys);
    let shapes = [shape, Shape { keys, ..shape }];
    let mut run = Run::new(&options.common, "compare")?;
    run.report.setting(peer.name(), peer.version());
    run.report.setting("curia", &options.server.flags);
    run.note(format!(
        "curia had {shape}, and {} {}.",
        peer.name(),
        shapes[1]
    ));
    let mut probe = None;
    if let Some(rate) = options.rate {
        run.report.about(ABOUT_OPEN_LOOP);
        probe = Some(Probe::new(run.site.data_dir())?);
        run.note(format!(
            "A probe made one plain durable write of 4 KiB on the same disk, {PROBE_INTERVAL:?} after the last. The \
             disk's counts include these. Stolen time is summed over the cores."
        ));
        run.note(format!(
            "An open loop of {rate} requests per second. A request is sent late if the generator is busy or \
             all slots are taken, and its latency includes that."
        ));
    }
    let flags = options.server.flags.or_cluster_key();
    for &servers in &options.servers.0 {
        let mut subjects = [
            run.subject(0, &curia, &flags, servers, options.protocol, shapes[0])?,
            run.subject(1, &peer, &flags, servers, peer_protocol, shapes[1])?,
        ];
        for subject in &mut subjects {
            run.progress.say(format!("fill {}", subject.label()));
            subject.aim_at_leader()?;
            subject.fill(&mut run.progress)?;
            run.note(subject.cluster().remark_on_tls());
        }
        let [ours, theirs] = &mut subjects;
        run.note(flushes::verify(ours, theirs, servers)?);
        for &in_flight in &options.ladder.in_flight {
            let rung = options.ladder.slice(in_flight, options.ladder.rounds);
            let (slices, tails) = measure(&mut run, options, &rung, &mut subjects, probe.as_mut())?;
            let row = |at: usize| {
                Row::new(
                    subjects[at].label(),
                    servers,
                    &rung,
                    shapes[at],
                    &slices[at],
                )
            };
            record(&mut run, peer.name(), &[row(0), row(1)], &slices);
            for tail in tails {
                run.row("The tail of each slice beside the host's stalls, ms", tail);
            }
        }
        for subject in &mut subjects {
            run.progress.say(format!("read back {}", subject.label()));
            subject.verify()?;
        }
    }
    if (options.ladder.rounds as usize) < SLICES_PUBLISHED_MIN {
        run.note(format!(
            "A published figure needs --rounds {SLICES_PUBLISHED_MIN} or more."
        ));
    }
    run.note(format!(
        "Taken in turns, {} slices for each rung, both clusters running; every acknowledged write of \
         both was read back.",
        options.ladder.rounds
    ));
    run.note(peer_protocol.remark_on(&peer));
    run.finish()
}

/// The slices of curia and of the peer, and with a probe a row on the tail of each.
fn measure(
    run: &mut Run<'_>,
    options: &Options,
    closed: &Rung,
    subjects: &mut [Subject; 2],
    mut probe: Option<&mut Probe>,
) -> Result<([Vec<Slice>; 2], Vec<Cells>)> {
    let until = match (options.rate, closed.until) {
        (Some(per_second), Until::Time(time)) => Until::OpenLoop { per_second, time },
        (_, until) => until,
    };
    let rung = Rung { until, ..*closed };
    for subject in subjects.iter_mut() {
        run.progress.say(format!("warm up {}", subject.label()));
        subject.aim_at_leader()?;
        subject.warm_up(closed, options.ladder.warm_up)?;
    }
    let mut tails = Vec::new();
    let slices = Runner::new(options.ladder.rounds as usize).run_array(|step| {
        let name = format!("{}, {step}", subjects[step.subject].label());
        run.progress
            .say(format!("{} in flight, {name}", rung.in_flight));
        // curia's snapshot, and the other one's flushes and page writes, should not fall into this slice.
        subjects[0].cluster().wait_idle()?;
        subjects[0].wait_for_idle_disk()?;
        let mut measure = || subjects[step.subject].measure(&rung, &mut run.progress);
        let Some(probe) = &mut probe else {
            return measure();
        };
        let (slice, stalls) = probe.during(measure)?;
        tails.push(cells! {
            "slice" => name,
            "p99" => slice.p99_ms(),
            "max" => quantile_ms(&slice.outcome.latency, 1.0),
            "longest plain flush" => stalls.flush_max_ms,
            "latest wake-up" => stalls.wake_up_max_ms,
            "stolen" => stalls.stolen_ms.map(|ms| ms as f64),
        });
        Ok(slice)
    })?;
    Ok((slices, tails))
}

/// Adds one rung to each product's table, to that of the ratios, and to that of the medians.
fn record(run: &mut Run<'_>, peer: &'static str, rows: &[Row; 2], slices: &[Vec<Slice>; 2]) {
    for (row, slices) in rows.iter().zip(slices) {
        run.row(&row.subject, row.cells());
        run.report.raw(row);
        run.report.latencies(row.tag(), slices);
    }
    let [ours, theirs] = slices;
    let servers = rows[0].servers;
    let in_flight = rows[0].in_flight;
    let [our_rate, their_rate] = rows.each_ref().map(|row| number(row.rate));
    run.progress.line(format!(
        "{servers} servers, {in_flight} in flight: {our_rate}/s against {their_rate}/s"
    ));
    let op = if rows[0].op == Op::Put { "put" } else { "get" };
    let mut cells = cells! { "servers" => servers, "in flight" => in_flight, "op" => op };
    cells.extend(
        RATIOS.map(|(name, figure)| (name, optional(ratios(ours, theirs, figure).median()))),
    );
    let [curia, other] = rows.each_ref().map(|row| &row.subject);
    run.row(
        &format!("{curia} ÷ {other}, medians: above 1 more, below 1 less"),
        cells,
    );
    let title = format!("Medians of {} slices, and their ranges", ours.len());
    for (name, figure) in FIGURES {
        let rounds = ours.iter().zip(theirs);
        let values = Vec::from_iter(rounds.filter_map(|(a, b)| figure(a).zip(figure(b))));
        if values.is_empty() {
            continue;
        }
        let cells = cells! {
            "servers" => servers,
            "in flight" => in_flight,
            "figure" => name,
            "curia" => spread(ours, figure),
            peer => spread(theirs, figure),
            "curia ÷ peer" => ratios(ours, theirs, figure),
        };
        run.row(&title, cells);
        run.report.raw(
            &json!({"servers": servers, "in_flight": in_flight, "figure": name, "slices": values}),
        );
    }
}
