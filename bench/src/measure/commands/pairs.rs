//! `curia-bench pairs`: compares two curia builds, or two settings of one build.
//!
//! Two clusters receive the same load in alternating runs, so that noise on the machine affects both. Each
//! pair of runs gives a ratio, after to before; the order within a pair alternates. The median is the
//! result, and the spread shows how reliable it is.

use std::{num::NonZeroU8, path::PathBuf, slice::from_ref};

use clap::Args;
use serde::Serialize;

use crate::{
    Error, Result,
    harness::{
        cluster::curia::{Flags, SERVER_PORT},
        command::{Common, CuriaFlags, LadderOptions, Progress, ShapeOptions, beside_us, curia_at},
        report::table::{Table, optional},
    },
    measure::{
        counters::{Meter, formatted_bytes},
        load::{Mux, Transactions, Unwatched},
        runner::{Runner, median, ratios},
        slice::{Figures, Slice},
        subject::{Protocol, Subject},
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
struct Row {
    in_flight: usize,
    pair: usize,
    before: f64,
    after: f64,
    ratio: f64,
    before_figures: Figures,
    after_figures: Figures,
    /// CPU time of the servers' busiest thread per operation, before and after, µs.
    thread_us: [Option<f64>; 2],
    /// Bytes that each cluster formatted, in the slice before and in the slice after: `[slice][cluster]`.
    formatted_bytes: [Formatted; 2],
}

/// The bytes of log segments that each cluster formatted from the start of a slice until the disk was idle again.
type Formatted = [Option<u64>; 2];

const COLUMNS: &[&str] = &[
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
    "before formatted MiB",
    "after formatted MiB",
];

/// Runs it.
pub fn run(options: &Options) -> Result<()> {
    let pairs = Pairs::new(&options.ladder, options.pairs)?;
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
    let table = pairs.measure(title, &mut subjects, &mut progress, |row| report.raw(row))?;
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
         busiest thread, and of the load generator in the runs after. The formatted bytes are each cluster's total \
         over all slices; the raw rows have them by slice.",
    );
    options.common.finish(&report)
}

/// The comparison of two clusters on each rung of a ladder.
struct Pairs<'a> {
    ladder: &'a LadderOptions,
    runner: Runner,
}

impl<'a> Pairs<'a> {
    /// Refuses options that cannot be run.
    fn new(ladder: &'a LadderOptions, pairs: usize) -> Result<Self> {
        ladder.check()?;
        if pairs == 0 {
            return Err(Error::Usage("--pairs must be at least 1".into()));
        }
        let runner = Runner::new(pairs);
        Ok(Self { ladder, runner })
    }

    /// Returns the medians of the second subject against the first. `raw` gets each pair.
    fn measure(
        &self,
        title: String,
        subjects: &mut [Subject],
        progress: &mut Progress,
        mut raw: impl FnMut(&Row),
    ) -> Result<Table> {
        let mut table = Table::new(title, COLUMNS);
        for &in_flight in &self.ladder.in_flight {
            let rung = self.ladder.slice(in_flight, 1);
            for subject in subjects.iter_mut() {
                subject.warm_up(&rung, self.ladder.warm_up)?;
                subject.wait_for_idle_disk()?;
            }
            let mut formatted = [Vec::new(), Vec::new()];
            let mut totals = formatted_so_far(subjects);
            let [before, after] = self.runner.run_array(|step| {
                progress.say(format!("{in_flight} in flight, {step}"));
                let subject = &mut subjects[step.subject];
                subject.connect(in_flight)?;
                let meter = Meter::of(subject.cluster().pids()).with_threads(|_| String::new());
                let slice =
                    meter.measure(|| subject.drive_without_failure(&rung, &mut Unwatched))?;
                subject.wait_for_idle_disk()?;
                let earlier = std::mem::replace(&mut totals, formatted_so_far(subjects));
                formatted[step.subject]
                    .push([0, 1].map(|at| totals[at]?.checked_sub(earlier[at]?)));
                Ok(slice)
            })?;
            for (pair, (before, after)) in before.iter().zip(&after).enumerate() {
                raw(&Row {
                    in_flight,
                    pair,
                    before: before.outcome.rate(),
                    after: after.outcome.rate(),
                    ratio: after.outcome.rate() / before.outcome.rate(),
                    before_figures: Figures::of(from_ref(before)),
                    after_figures: Figures::of(from_ref(after)),
                    thread_us: [before, after].map(Slice::busiest_thread_us),
                    formatted_bytes: formatted.each_ref().map(|slices| slices[pair]),
                });
            }
            table.row(cells(in_flight, &before, &after, &formatted.concat()));
        }
        Ok(table)
    }
}

fn formatted_so_far(subjects: &mut [Subject]) -> Formatted {
    [0, 1].map(|at| formatted_bytes(subjects[at].cluster()))
}

fn cells(
    in_flight: usize,
    before: &[Slice],
    after: &[Slice],
    formatted: &[Formatted],
) -> Vec<String> {
    let formatted_mib = |at: usize| {
        let bytes: Option<u64> = formatted.iter().map(|slice| slice[at]).sum();
        optional(bytes.map(|bytes| bytes as f64 / f64::from(1 << 20)))
    };
    let rates = ratios(after, before, Slice::rate);
    let (least, greatest) = rates.range().unwrap_or_default();
    vec![
        in_flight.to_string(),
        optional(median(before, Slice::rate)),
        optional(median(after, Slice::rate)),
        format!("{:.3}", rates.median().unwrap_or_default()),
        format!("{least:.3}"),
        format!("{greatest:.3}"),
        optional(median(before, Slice::cpu_us)),
        optional(median(after, Slice::cpu_us)),
        optional(ratios(after, before, Slice::cpu_us).median()),
        optional(median(before, Slice::busiest_thread_us)),
        optional(median(after, Slice::busiest_thread_us)),
        optional(ratios(after, before, Slice::busiest_thread_us).median()),
        optional(median(before, Slice::p50_ms)),
        optional(median(after, Slice::p50_ms)),
        optional(median(after, Slice::generator_cpu_us)),
        formatted_mib(0),
        formatted_mib(1),
    ]
}
