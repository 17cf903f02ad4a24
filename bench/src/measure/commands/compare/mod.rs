//! `curia-bench compare`: measures curia against a peer product at the same concurrency levels.
//!
//! Both clusters run at the same time and receive load in alternating slices. Host performance drifts,
//! so only ratios of neighbouring slices are meaningful. While one cluster is measured, the other only
//! sends heartbeats.

mod flushes;

use std::time::Duration;

use clap::{Args, value_parser};
use serde_json::json;

use crate::{
    Result,
    harness::{
        command::{
            Common, CuriaBinary, CuriaFlags, LadderOptions, Peer, PeerBinary, Progress,
            ShapeOptions, Sizes,
        },
        report::{
            Report,
            row::{Row, ladder},
            spread::{SLICES_PUBLISHED_MIN, Spread},
            table::{Table, number, optional},
        },
    },
    measure::{
        load::{Op, Rung, Shape, Until, quantile_ms},
        subject::{Protocol, Slice, Subject},
    },
};

const ABOUT_OPEN_LOOP: &str = "Servers and load generator share these cores. Latencies in \
    milliseconds, from when the request was due to its whole answer; open loop. \
    Histograms: `histograms.hlog` (HdrHistogram interval log, nanoseconds).";

/// A figure's name, and its value in a slice if it has one.
type Figure = (&'static str, fn(&Slice) -> Option<f64>);
const FIGURES: [Figure; 5] = [
    ("per s", |it| Some(it.outcome.rate())),
    ("p50 ms", |it| quantile_ms(&it.outcome.latency, 0.5)),
    ("p99 ms", |it| quantile_ms(&it.outcome.latency, 0.99)),
    ("sent late, p99 ms", |it| {
        quantile_ms(&it.outcome.lateness, 0.99)
    }),
    ("CPU µs per op", |it| {
        Some(it.cost?.cpu_ns as f64 / 1e3 / it.outcome.succeeded() as f64)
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
        Peer::Etcd | Peer::Nats | Peer::Zookeeper => Protocol::Native,
    });
    let site = options.common.site()?;
    let mut report = options.common.report("compare", &site);
    let mut progress = Progress::new();
    let mut pairs = Vec::new();
    let shape = options.shape.shape();
    let keys = options.peer_keys.unwrap_or(shape.keys);
    let peer_shape = Shape { keys, ..shape };
    let mut notes = vec![format!(
        "curia had {shape}, and {} {peer_shape}.",
        peer.name()
    )];
    let mut medians = Table::new(
        format!(
            "Medians of {} slices, and their ranges",
            options.ladder.rounds
        ),
        &[
            "servers",
            "in flight",
            "figure",
            "curia",
            peer.name(),
            "curia ÷ peer",
        ],
    );
    if let Some(rate) = options.rate {
        report.about(ABOUT_OPEN_LOOP);
        notes.push(format!(
            "An open loop of {rate} requests per second. A request is sent late if the generator is busy or \
             all slots are taken, and its latency includes that."
        ));
    }
    for &servers in &options.servers.0 {
        progress.say(format!("{servers} servers each: start"));
        let place = site.place();
        let beside = place.beside(1);
        let flags = &options.server.flags;
        let mut ours = Subject::start_with(
            curia.clone(),
            flags,
            options.protocol,
            servers,
            shape,
            &place,
        )?;
        let mut theirs = Subject::start(peer.clone(), peer_protocol, servers, peer_shape, &beside)?;
        for subject in [&mut ours, &mut theirs] {
            progress.say(format!("{servers} servers: fill {}", subject.label()));
            subject.aim_at_leader()?;
            subject.fill(&mut progress)?;
        }
        notes.push(flushes::verify(&mut ours, &mut theirs, servers)?);
        for &in_flight in &options.ladder.in_flight {
            let slices = in_turns(options, in_flight, [&mut ours, &mut theirs], &mut progress)?;
            add_medians([servers, in_flight], &slices, &mut medians, &mut report);
            let (mut a, mut b) = (Slice::default(), Slice::default());
            for [ours, theirs] in &slices {
                a.merge(ours);
                b.merge(theirs);
            }
            let rung = options.ladder.slice(in_flight, 1);
            let ours = Row::new(ours.label(), servers, &rung, shape, &a);
            let theirs = Row::new(theirs.label(), servers, &rung, peer_shape, &b);
            for (row, slice) in [(&ours, &a), (&theirs, &b)] {
                report.raw(row);
                report.histogram(row.tag(), &slice.outcome.latency);
            }
            progress.line(format!(
                "{servers} servers, {in_flight} in flight: {}/s against {}/s",
                number(ours.rate),
                number(theirs.rate)
            ));
            pairs.push((ours, theirs));
        }
        for subject in [&mut ours, &mut theirs] {
            progress.say(format!("read back {}", subject.label()));
            let leader = subject.aim_at_leader()?;
            subject.verify(leader)?;
        }
    }
    progress.clear();
    let (ours, theirs): (Vec<Row>, Vec<Row>) = pairs.iter().cloned().unzip();
    for rows in [&ours, &theirs] {
        report.table(ladder(rows[0].subject.clone(), rows));
    }
    report.table(ratios(&pairs));
    report.table(medians);
    if (options.ladder.rounds as usize) < SLICES_PUBLISHED_MIN {
        notes.push(format!(
            "A published figure needs --rounds {SLICES_PUBLISHED_MIN} or more."
        ));
    }
    notes.into_iter().for_each(|note| report.note(note));
    report.setting(peer.name(), peer.version());
    report.setting("curia", &options.server.flags);
    report.note(format!(
        "Taken in turns, {} slices for each rung, both clusters running; every acknowledged write of \
         both was read back.",
        options.ladder.rounds
    ));
    report.note(peer_protocol.remark_on(&peer));
    options.common.finish(&report)
}

/// The slices of curia and of the peer, in pairs of neighbours.
fn in_turns(
    options: &Options,
    in_flight: usize,
    mut subjects: [&mut Subject; 2],
    progress: &mut Progress,
) -> Result<Vec<[Slice; 2]>> {
    let closed = options.ladder.slice(in_flight, options.ladder.rounds);
    let until = match (options.rate, closed.until) {
        (Some(per_second), Until::Time(time)) => Until::OpenLoop { per_second, time },
        (_, until) => until,
    };
    let rung = Rung { until, ..closed };
    for subject in &mut subjects {
        progress.say(format!(
            "{}, {in_flight} in flight: warm up",
            subject.label()
        ));
        subject.aim_at_leader()?;
        subject.warm_up(&closed, options.ladder.warm_up)?;
    }
    let mut pairs = Vec::new();
    for _ in 0..options.ladder.rounds {
        let mut pair = [Slice::default(), Slice::default()];
        for (at, slice) in pair.iter_mut().enumerate() {
            progress.say(format!("{}, {in_flight} in flight", subjects[at].label()));
            // curia's snapshot, and the other one's flushes and page writes, should not fall into this slice.
            subjects[0].cluster().wait_idle()?;
            std::thread::sleep(Duration::from_millis(50));
            *slice = subjects[at].measure(&rung, progress)?;
        }
        pairs.push(pair);
    }
    Ok(pairs)
}

fn add_medians(
    [servers, in_flight]: [usize; 2],
    slices: &[[Slice; 2]],
    table: &mut Table,
    report: &mut Report,
) {
    for (name, figure) in FIGURES {
        let both = |[ours, theirs]: &[Slice; 2]| Some([figure(ours)?, figure(theirs)?]);
        let values = Vec::from_iter(slices.iter().filter_map(both));
        if values.is_empty() {
            continue;
        }
        let spread = |of: fn(&[f64; 2]) -> f64| Spread::of(values.iter().map(of)).to_string();
        table.row(vec![
            servers.to_string(),
            in_flight.to_string(),
            name.into(),
            spread(|it| it[0]),
            spread(|it| it[1]),
            spread(|it| it[0] / it[1]),
        ]);
        report.raw(
            &json!({"servers": servers, "in_flight": in_flight, "figure": name, "slices": values}),
        );
    }
}

fn ratios(pairs: &[(Row, Row)]) -> Table {
    let names = pairs
        .first()
        .map(|(a, b)| (a.subject.clone(), b.subject.clone()));
    let (ours, theirs) = names.unwrap_or_default();
    let mut table = Table::new(
        format!("{ours} ÷ {theirs}: above 1 more, below 1 less"),
        &[
            "servers",
            "in flight",
            "op",
            "per s",
            "p50",
            "p99",
            "max",
            "CPU per op",
            "disk bytes per op",
            "flushes per op",
            "switches per op",
        ],
    );
    for (a, b) in pairs {
        let of = |a: Option<f64>, b: Option<f64>| {
            optional(a.zip(b).filter(|(_, b)| *b > 0.0).map(|(a, b)| a / b))
        };
        let ns = |a: u64, b: u64| of(Some(a as f64), Some(b as f64));
        let per = |f: fn(&Row) -> Option<u64>| of(a.per_success(f(a)), b.per_success(f(b)));
        table.row(vec![
            a.servers.to_string(),
            a.in_flight.to_string(),
            if a.op == Op::Put { "put" } else { "get" }.into(),
            of(Some(a.rate), Some(b.rate)),
            ns(a.latency.p50_ns, b.latency.p50_ns),
            ns(a.latency.p99_ns, b.latency.p99_ns),
            ns(a.latency.max_ns, b.latency.max_ns),
            of(a.cpu_s_per_1000(), b.cpu_s_per_1000()),
            per(|r| r.cost.disk_bytes),
            per(|r| r.cost.flushes),
            per(|r| Some(r.cost.context_switches)),
        ]);
    }
    table
}
