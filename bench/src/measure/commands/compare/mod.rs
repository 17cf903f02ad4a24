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
            Common, CuriaBinary, CuriaFlags, LadderOptions, Peer, PeerBinary, Progress,
            ShapeOptions, Sizes,
        },
        report::{
            Report,
            row::{Row, ladder},
            spread::SLICES_PUBLISHED_MIN,
            table::{Table, number, optional},
        },
    },
    measure::{
        host::{PROBE_INTERVAL, Probe, Stalls},
        load::{Op, Rung, Shape, Until, quantile_ms},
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

const TAIL_COLUMNS: [&str; 6] = [
    "slice",
    "p99",
    "max",
    "longest plain flush",
    "latest wake-up",
    "stolen",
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
    let title = format!(
        "curia {} ÷ {} {}, medians: above 1 more, below 1 less",
        options.protocol.name(),
        peer.name(),
        peer_protocol.name()
    );
    let mut columns = vec!["servers", "in flight", "op"];
    columns.extend(RATIOS.map(|(name, _)| name));
    let mut ratio_table = Table::new(title, &columns);
    let mut tails = Table::new(
        "The tail of each slice beside the host's stalls, ms",
        &TAIL_COLUMNS,
    );
    let mut probe = None;
    if let Some(rate) = options.rate {
        report.about(ABOUT_OPEN_LOOP);
        probe = Some(Probe::new(site.place().data_dir)?);
        notes.push(format!(
            "A probe made one plain durable write of 4 KiB on the same disk, {PROBE_INTERVAL:?} after the last. The \
             disk's counts include these. Stolen time is summed over the cores."
        ));
        notes.push(format!(
            "An open loop of {rate} requests per second. A request is sent late if the generator is busy or \
             all slots are taken, and its latency includes that."
        ));
    }
    for &servers in &options.servers.0 {
        progress.say(format!("{servers} servers each: start"));
        let place = site.place();
        let beside = place.beside(1);
        let flags = &options.server.flags.or_cluster_key();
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
            let remark = subject.cluster().remark_on_tls();
            if !notes.contains(&remark) {
                notes.push(remark);
            }
        }
        notes.push(flushes::verify(&mut ours, &mut theirs, servers)?);
        for &in_flight in &options.ladder.in_flight {
            let probe = probe.as_mut().map(|probe| (probe, &mut tails));
            let slices = measure(
                options,
                in_flight,
                [&mut ours, &mut theirs],
                probe,
                &mut progress,
            )?;
            add_medians([servers, in_flight], &slices, &mut medians, &mut report);
            let [a, b] = &slices;
            let rung = options.ladder.slice(in_flight, 1);
            let ours = Row::new(ours.label(), servers, &rung, shape, a);
            let theirs = Row::new(theirs.label(), servers, &rung, peer_shape, b);
            ratio_table.row(ratio_cells(&ours, &slices));
            for (row, slices) in [(&ours, a), (&theirs, b)] {
                report.raw(row);
                report.histogram(row.tag(), &Slice::total(slices).outcome.latency);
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
    report.table(ratio_table);
    report.table(medians);
    if !tails.is_empty() {
        report.table(tails);
    }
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

/// The slices of curia and of the peer. With a probe, each adds a row to its table.
fn measure(
    options: &Options,
    in_flight: usize,
    mut subjects: [&mut Subject; 2],
    mut probe: Option<(&mut Probe, &mut Table)>,
    progress: &mut Progress,
) -> Result<[Vec<Slice>; 2]> {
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
    Runner::new(options.ladder.rounds as usize).run_array(|step| {
        let label = subjects[step.subject].label();
        progress.say(format!("{label}, {in_flight} in flight, {step}"));
        // curia's snapshot, and the other one's flushes and page writes, should not fall into this slice.
        subjects[0].cluster().wait_idle()?;
        subjects[0].wait_for_idle_disk()?;
        let mut measure = || subjects[step.subject].measure(&rung, progress);
        let Some((probe, tails)) = &mut probe else {
            return measure();
        };
        let (slice, stalls) = probe.during(measure)?;
        tails.row(tail_cells(format!("{label}, {step}"), &slice, stalls));
        Ok(slice)
    })
}

fn tail_cells(name: String, slice: &Slice, stalls: Stalls) -> Vec<String> {
    let figures = [
        slice.p99_ms(),
        quantile_ms(&slice.outcome.latency, 1.0),
        Some(stalls.flush_max_ms),
        Some(stalls.wake_up_max_ms),
        stalls.stolen_ms.map(|ms| ms as f64),
    ];
    [name].into_iter().chain(figures.map(optional)).collect()
}

fn add_medians(
    [servers, in_flight]: [usize; 2],
    [ours, theirs]: &[Vec<Slice>; 2],
    table: &mut Table,
    report: &mut Report,
) {
    for (name, figure) in FIGURES {
        let rounds = ours.iter().zip(theirs);
        let values = Vec::from_iter(rounds.filter_map(|(a, b)| figure(a).zip(figure(b))));
        if values.is_empty() {
            continue;
        }
        table.row(vec![
            servers.to_string(),
            in_flight.to_string(),
            name.into(),
            spread(ours, figure).to_string(),
            spread(theirs, figure).to_string(),
            ratios(ours, theirs, figure).to_string(),
        ]);
        report.raw(
            &json!({"servers": servers, "in_flight": in_flight, "figure": name, "slices": values}),
        );
    }
}

fn ratio_cells(row: &Row, [ours, theirs]: &[Vec<Slice>; 2]) -> Vec<String> {
    let op = if row.op == Op::Put { "put" } else { "get" };
    let mut cells = vec![
        row.servers.to_string(),
        row.in_flight.to_string(),
        op.into(),
    ];
    cells.extend(RATIOS.map(|(_, figure)| optional(ratios(ours, theirs, figure).median())));
    cells
}
