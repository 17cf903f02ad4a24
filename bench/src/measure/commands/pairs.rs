//! `curia-bench pairs`: compares two curia builds, or two settings of one build.
//!
//! Two clusters receive the same load in alternating runs, so that noise on the machine affects both. Each
//! pair of runs gives a ratio, after to before; the order within a pair alternates. The median is the
//! result, and the spread shows how reliable it is.

use std::{num::NonZeroU8, path::PathBuf, slice::from_ref};

use clap::Args;
use serde_json::json;

use crate::{
    Error, Result,
    harness::{
        cluster::curia::Flags,
        command::{Common, CuriaFlags, LadderOptions, ShapeOptions, beside_us, curia_at},
        report::table::{Cells, cells},
    },
    measure::{
        counters::{Meter, formatted_bytes},
        load::{Mux, Transactions, Unwatched},
        run::Run,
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

/// The bytes of log segments that each cluster formatted from the start of a slice until the disk was idle again.
type Formatted = [Option<u64>; 2];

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
    let shape = options.shape.shape();
    let servers = options.servers;
    let mut run = Run::new(&options.common, "pairs")?;
    let mut subjects = Vec::new();
    for (at, product) in [before, after].iter().enumerate() {
        let mut subject = run.subject(at, product, flags[at], servers, options.protocol, shape)?;
        subject.ledger().set_prefixes(options.prefixes);
        if let Some(keys) = options.transaction {
            let addresses = subject.cluster().server_addresses();
            subject.set_load(Box::new(Mux::new(Transactions(keys), addresses)?))?;
        }
        subject.fill(&mut run.progress)?;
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
    for &in_flight in &options.ladder.in_flight {
        let cells = measure(&mut run, options, &mut subjects, in_flight)?;
        run.row(&title, cells);
    }
    run.note(format!("{shape}."));
    if let Some(keys) = options.transaction {
        run.note(format!(
            "Each put was a transaction that sets {keys} keys in the place of one."
        ));
    }
    run.note(
        "Figures are medians over the pairs. CPU time is per operation: of all servers together, of their \
         busiest thread, and of the load generator in the runs after. The formatted bytes are each cluster's total \
         over all slices; the raw rows have them by slice.",
    );
    run.finish()
}

/// Measures one rung, and returns the medians of the second subject against the first.
fn measure(
    run: &mut Run<'_>,
    options: &Options,
    subjects: &mut [Subject],
    in_flight: usize,
) -> Result<Cells> {
    let rung = options.ladder.slice(in_flight, 1);
    for subject in subjects.iter_mut() {
        subject.warm_up(&rung, options.ladder.warm_up)?;
        subject.wait_for_idle_disk()?;
    }
    let mut formatted: [Vec<Formatted>; 2] = Default::default();
    let mut totals = formatted_so_far(subjects);
    let [before, after] = Runner::new(options.pairs).run_array(|step| {
        run.progress.say(format!("{in_flight} in flight, {step}"));
        let subject = &mut subjects[step.subject];
        subject.connect(in_flight)?;
        let meter = Meter::of(subject.cluster().pids()).with_threads(|_| String::new());
        let slice = meter.measure(|| subject.drive_without_failure(&rung, &mut Unwatched))?;
        subject.wait_for_idle_disk()?;
        let earlier = std::mem::replace(&mut totals, formatted_so_far(subjects));
        formatted[step.subject].push([0, 1].map(|at| totals[at]?.checked_sub(earlier[at]?)));
        Ok(slice)
    })?;
    for (pair, (before, after)) in before.iter().zip(&after).enumerate() {
        let thread_us = [before, after].map(Slice::busiest_thread_us);
        run.report.raw(&json!({
            "in_flight": in_flight,
            "pair": pair,
            "before": before.outcome.rate(),
            "after": after.outcome.rate(),
            "ratio": after.outcome.rate() / before.outcome.rate(),
            "before_figures": Figures::of(from_ref(before)),
            "after_figures": Figures::of(from_ref(after)),
            "thread_us": thread_us,
            "formatted_bytes": [formatted[0][pair], formatted[1][pair]],
        }));
    }
    let formatted_mib = |at: usize| {
        let bytes: Option<u64> = formatted.iter().flatten().map(|slice| slice[at]).sum();
        bytes.map(|bytes| bytes as f64 / f64::from(1 << 20))
    };
    let rates = ratios(&after, &before, Slice::rate);
    let (least, greatest) = rates.range().unwrap_or_default();
    Ok(cells! {
        "in flight" => in_flight,
        "before per s" => median(&before, Slice::rate),
        "after per s" => median(&after, Slice::rate),
        "median ratio" => format!("{:.3}", rates.median().unwrap_or_default()),
        "least" => format!("{least:.3}"),
        "greatest" => format!("{greatest:.3}"),
        "before CPU µs" => median(&before, Slice::cpu_us),
        "after CPU µs" => median(&after, Slice::cpu_us),
        "CPU ratio" => ratios(&after, &before, Slice::cpu_us).median(),
        "before thread µs" => median(&before, Slice::busiest_thread_us),
        "after thread µs" => median(&after, Slice::busiest_thread_us),
        "thread ratio" => ratios(&after, &before, Slice::busiest_thread_us).median(),
        "before p50 ms" => median(&before, Slice::p50_ms),
        "after p50 ms" => median(&after, Slice::p50_ms),
        "generator µs" => median(&after, Slice::generator_cpu_us),
        "before formatted MiB" => formatted_mib(0),
        "after formatted MiB" => formatted_mib(1),
    })
}

fn formatted_so_far(subjects: &mut [Subject]) -> Formatted {
    [0, 1].map(|at| formatted_bytes(subjects[at].cluster()))
}
