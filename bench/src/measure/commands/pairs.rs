//! `curia-bench pairs`: compares two curia builds, or two settings of one build.
//!
//! Two clusters receive the same load in alternating runs, so that noise on the machine affects both. Each
//! pair of runs gives a ratio, after to before; the order within a pair alternates. The median is the
//! result, and the spread shows how reliable it is.

use std::{num::NonZeroU8, path::PathBuf};

use clap::Args;
use serde::Serialize;

use crate::{
    Error, Result,
    harness::{
        cluster::curia::{Flags, SERVER_PORT},
        command::{Common, CuriaFlags, LadderOptions, Progress, ShapeOptions, beside_us, curia_at},
        report::{
            spread::Spread,
            table::{Table, optional},
        },
    },
    measure::{
        load::{Mux, Transactions, Unwatched},
        subject::{Protocol, Subject},
        threads::Threads,
        usage::{Figures, Usage},
    },
};

/// Options of the subcommand.
#[derive(Args, Debug)]
pub struct Options {
    #[command(flatten)]
    common: Common,
    /// The baseline curia executable [default: the one under test].
    #[arg(long, required_unless_present_any = ["before_flags", "after_flags"])]
    before: Option<PathBuf>,
    /// The curia executable under test [default: the one beside this executable].
    #[arg(long)]
    after: Option<PathBuf>,
    #[command(flatten)]
    server: CuriaFlags,
    /// Flags of the baseline's servers, instead of --flags.
    #[arg(long, allow_hyphen_values = true)]
    before_flags: Option<Flags>,
    /// Flags of the servers under test, instead of --flags.
    #[arg(long, allow_hyphen_values = true)]
    after_flags: Option<Flags>,
    #[command(flatten)]
    shape: ShapeOptions,
    /// Different first path segments of the keys, up to 255. With one, all keys are in the same shard.
    #[arg(long, default_value = "1")]
    prefixes: NonZeroU8,
    #[command(flatten)]
    ladder: LadderOptions,
    /// Servers of each cluster.
    #[arg(long, default_value_t = 3)]
    servers: usize,
    /// Protocol of the requests.
    #[arg(long, value_enum, default_value = "http")]
    protocol: Protocol,
    /// Number of before/after pairs to measure.
    #[arg(long, default_value_t = 10)]
    pairs: usize,
    /// Sends each native put as a transaction that sets so many keys. The figures are then per transaction.
    #[arg(long, value_parser = clap::value_parser!(u8).range(1..=64))]
    transaction: Option<u8>,
}

#[derive(Serialize)]
pub(super) struct Row {
    in_flight: usize,
    pair: usize,
    before: f64,
    after: f64,
    ratio: f64,
    before_figures: Figures,
    after_figures: Figures,
    /// CPU time of the servers' busiest thread per operation, before and after, µs.
    thread_us: [f64; 2],
}

pub(super) const COLUMNS: &[&str] = &[
    "in flight",
    "before per s",
    "after per s",
    "median ratio",
    "least",
    "greatest",
    "before CPU µs",
    "after CPU µs",
    "CPU ratio",
    "before thread µs",
    "after thread µs",
    "thread ratio",
    "before p50 ms",
    "after p50 ms",
    "generator µs",
];

/// Runs it.
pub fn run(options: &Options) -> Result<()> {
    options.ladder.check()?;
    if options.pairs == 0 {
        return Err(Error::Usage("--pairs must be at least 1".into()));
    }
    if options.transaction.is_some() && options.protocol != Protocol::Native {
        return Err(Error::Usage("--transaction needs --protocol native".into()));
    }
    let after = match &options.after {
        Some(path) => curia_at("--after", path)?,
        None => curia_at("--after", &beside_us("curia")?)?,
    };
    let before = match &options.before {
        Some(path) => curia_at("--before", path)?,
        None => after.clone(),
    };
    let flags = [&options.before_flags, &options.after_flags]
        .map(|own| own.as_ref().unwrap_or(&options.server.flags));
    let site = options.common.site()?;
    let mut report = options.common.report("pairs", &site);
    let mut progress = Progress::new();
    let mut subjects = Vec::new();
    for (at, product) in [before, after].into_iter().enumerate() {
        progress.say(format!("start cluster {}", at + 1));
        let mut subject = Subject::start_with(
            product,
            flags[at],
            options.protocol,
            options.servers,
            options.shape.shape(),
            &site.place().beside(at),
        )?;
        subject.ledger().set_prefixes(options.prefixes);
        if let Some(keys) = options.transaction {
            let nodes = subject.cluster().nodes().iter();
            let addresses = nodes.map(|node| node.at(SERVER_PORT)).collect();
            subject.set_load(Box::new(Mux::new(Transactions(keys), addresses)?))?;
        }
        subject.fill(&mut progress)?;
        subjects.push(subject);
    }
    let title = format!(
        "{:?} over {}, {} servers, {} pairs: after ({}) to before ({})",
        options.ladder.op,
        options.protocol.name(),
        options.servers,
        options.pairs,
        flags[1],
        flags[0],
    );
    let mut table = Table::new(title, COLUMNS);
    for &in_flight in &options.ladder.in_flight {
        let rows = turns(
            &options.ladder,
            options.pairs,
            in_flight,
            &mut subjects,
            &mut progress,
        )?;
        for row in &rows {
            report.raw(row);
        }
        table.row(cells(in_flight, &rows));
    }
    progress.clear();
    report.table(table);
    report.note(format!("{}.", options.shape.shape()));
    if let Some(keys) = options.transaction {
        report.note(format!(
            "Each put was a transaction that sets {keys} keys in the place of one."
        ));
    }
    report.note(
        "Figures are medians over the pairs. CPU time is per operation: of all servers together, of their \
         busiest thread, and of the load generator in the runs after.",
    );
    options.common.finish(&report)
}

/// Measures two subjects in turns, `pairs` times.
pub(super) fn turns(
    ladder: &LadderOptions,
    pairs: usize,
    in_flight: usize,
    subjects: &mut [Subject],
    progress: &mut Progress,
) -> Result<Vec<Row>> {
    let rung = ladder.slice(in_flight, 1);
    for subject in subjects.iter_mut() {
        subject.warm_up(&rung, ladder.warm_up)?;
    }
    let mut rows = Vec::new();
    for pair in 0..pairs {
        progress.say(format!("{in_flight} in flight, pair {}", pair + 1));
        let (mut figures, mut thread_us) = ([Figures::default(); 2], [0.0; 2]);
        let order = if pair % 2 == 0 { [0, 1] } else { [1, 0] };
        for at in order {
            let subject = &mut subjects[at];
            let pids = subject.cluster().pids();
            let threads = || Threads::of(pids.iter().map(|pid| (String::new(), *pid)));
            let earlier = threads()?;
            let start = Usage::of(subject.cluster())?;
            let outcome = subject.drive_without_failure(&rung, &mut Unwatched)?;
            figures[at] = Figures::new(&outcome, Usage::of(subject.cluster())? - start);
            let busiest_ns = threads()?.since(&earlier).ranked()[0].1;
            thread_us[at] = busiest_ns as f64 / 1e3 / outcome.succeeded() as f64;
        }
        let [before, after] = figures;
        rows.push(Row {
            in_flight,
            pair,
            before: before.rate,
            after: after.rate,
            ratio: after.rate / before.rate,
            before_figures: before,
            after_figures: after,
            thread_us,
        });
    }
    Ok(rows)
}

pub(super) fn cells(in_flight: usize, rows: &[Row]) -> Vec<String> {
    let ratios = Spread::of(rows.iter().map(|row| row.ratio));
    let (least, greatest) = ratios.range().unwrap_or_default();
    let middle = |figure: fn(&Row) -> f64| optional(Spread::of(rows.iter().map(figure)).median());
    vec![
        in_flight.to_string(),
        middle(|row| row.before),
        middle(|row| row.after),
        format!("{:.3}", ratios.median().unwrap_or_default()),
        format!("{least:.3}"),
        format!("{greatest:.3}"),
        middle(|row| row.before_figures.cpu_us),
        middle(|row| row.after_figures.cpu_us),
        middle(|row| row.after_figures.cpu_us / row.before_figures.cpu_us),
        middle(|row| row.thread_us[0]),
        middle(|row| row.thread_us[1]),
        middle(|row| row.thread_us[1] / row.thread_us[0]),
        middle(|row| row.before_figures.p50_ms),
        middle(|row| row.after_figures.p50_ms),
        middle(|row| row.after_figures.generator_cpu_us),
    ]
}
