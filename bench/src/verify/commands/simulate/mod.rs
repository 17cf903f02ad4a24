//! `curia-bench simulate`: runs the deterministic simulator over a range of seeds.
//!
//! Seeds are independent, so they run in parallel on all cores. A run may take hours: each minute it
//! prints its progress and appends its results to a record, and it survives a seed that crashes or
//! hangs (`worker.rs`). Each failure is printed with the command that replays it, and the first is
//! minimized at the end; see [`crate::verify::sim`].

mod record;
mod worker;

use std::{
    path::PathBuf,
    sync::{
        atomic::{AtomicU64, Ordering},
        mpsc,
    },
};

use clap::Args;
use curia_fault::mutant::Mutant;
use record::Recorder;
use worker::Answer;
pub use worker::Worker;

use crate::{
    Error, Result,
    harness::machine,
    verify::{
        sim,
        sim::{Fault, Outcome, Wish, shrink},
    },
};

/// Options of the subcommand.
#[derive(Args, Clone, Debug)]
pub struct Options {
    /// How many seeds, from `--first` on.
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u64).range(1..))]
    seeds: u64,
    /// The first seed.
    #[arg(long, default_value_t = 1)]
    first: u64,
    /// Run only this seed, twice; both runs must be identical.
    #[arg(long)]
    seed: Option<u64>,
    /// Search for the smallest run of the seed that still fails.
    #[arg(long, requires = "seed")]
    shrink: bool,
    /// Leave one server's fault in place, and require that clients are served in time while it lasts.
    #[arg(long)]
    liveness: bool,
    /// Client operations per seed, without --liveness.
    #[arg(long, default_value_t = 1000)]
    operations: u64,
    /// Servers at the start, from 1 to 7 [default: chosen by the seed].
    #[arg(long, value_parser = clap::value_parser!(u8).range(1..=7))]
    servers: Option<u8>,
    /// Seeds to run in parallel [default: the number of cores]
    #[arg(long, default_value_t = cores(), hide_default_value = true)]
    jobs: usize,
    /// Faults to disable in every seed.
    #[arg(long, value_enum, value_delimiter = ',')]
    without: Vec<Fault>,
    /// Enable this planted fault; see `curia-bench mutants`.
    #[arg(long, value_parser = Mutant::named)]
    mutant: Option<Mutant>,
    /// Append the run's results to this file every minute.
    #[arg(long, value_name = "FILE")]
    record: Option<PathBuf>,
    /// Run nothing and print the totals of these record files; a seed that was run twice counts twice.
    #[arg(long, value_name = "FILE", num_args = 1..)]
    sum: Vec<PathBuf>,
    /// Write a report of the run, or of the summed records.
    #[arg(long, conflicts_with = "seed")]
    report: bool,
    /// Where reports are written.
    #[arg(long, default_value = "perf-reports")]
    report_dir: PathBuf,
    /// Trace the simulation's events on standard error.
    #[arg(long)]
    tell: bool,
    /// Run the seeds that a parent process requests.
    #[arg(long, hide = true)]
    worker: bool,
}

/// How many there are.
pub fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

impl Options {
    /// Of the one seed that is asked for.
    fn the_wish(&self) -> Wish {
        self.wish(self.seed.unwrap_or_default())
    }

    fn wish(&self, seed: u64) -> Wish {
        Wish {
            seed,
            operations: self.operations,
            servers: self.servers.map(usize::from),
            without: self.without.clone(),
            mutant: self.mutant,
            liveness: self.liveness,
            tell: self.tell,
        }
    }
}

/// Runs it.
pub fn run(options: &Options) -> Result<()> {
    if options.worker {
        return worker::serve();
    }
    if options.liveness && options.servers.is_some_and(|it| it < 3) {
        return Err(Error::Usage(
            "--liveness needs at least 3 --servers: a smaller cluster tolerates no failure".into(),
        ));
    }
    if !options.sum.is_empty() {
        return record::sum(&options.sum)?.tell(options);
    }
    match options.seed {
        Some(seed) if options.shrink => make_smaller(&options.wish(seed)),
        Some(seed) => replay(&options.wish(seed)),
        None => run_all(options),
    }
}

/// What a job says of a seed.
type Word = (u64, Result<Answer<Outcome>>);

fn run_all(options: &Options) -> Result<()> {
    let next = AtomicU64::new(options.first);
    let end = options.first.saturating_add(options.seeds);
    let (tell, receiver) = mpsc::channel::<Word>();
    let recorder = std::thread::scope(|scope| {
        for _ in 0..options.jobs.max(1) {
            let (tell, next) = (tell.clone(), &next);
            scope.spawn(move || {
                let mut worker = Worker::default();
                loop {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    // Nobody listens any longer when the run has failed.
                    if seed >= end
                        || tell
                            .send((seed, attempt(&mut worker, &options.wish(seed))))
                            .is_err()
                    {
                        break;
                    }
                }
            });
        }
        drop(tell);
        let mut recorder = Recorder::new(options);
        for (seed, answer) in receiver {
            recorder.add(seed, answer?)?;
        }
        recorder.close()?;
        Ok::<_, Error>(recorder)
    })?;
    let summary = recorder.totals().tell(options);
    let Some(seed) = recorder.first_failure() else {
        return summary;
    };
    if let Err(error) = summary {
        eprintln!("no report: {error}");
    }
    // Also when it passes the second time: a failure that comes and goes is the worst kind.
    make_smaller(&options.wish(seed)).and(Err(Error::Violation(format!(
        "SEED={seed} failed in this run, and not when it was run again"
    ))))
}

/// Seeds of which each so many-th is run twice, and must be the same.
const TWICE_EACH: u64 = 100;

/// Runs a seed, some twice.
fn attempt(worker: &mut Worker, wish: &Wish) -> Result<Answer<Outcome>> {
    let first = worker.attempt(wish)?;
    Ok(match first {
        Ok(first) if wish.seed.is_multiple_of(TWICE_EACH) => same(first, worker.attempt(wish)?),
        first => first,
    })
}

/// Holds the second run of a seed against its first.
fn same(first: Outcome, second: Answer<Outcome>) -> Answer<Outcome> {
    const DIFFER: &str = "two runs of this seed differ: the simulator is not deterministic";
    match second {
        Ok(second) if second.digest == first.digest => Ok(first),
        Ok(_) => Err(DIFFER.to_owned()),
        Err(why) => Err(format!("{DIFFER}; only the second fails: {why}")),
    }
}

fn make_smaller(wish: &Wish) -> Result<()> {
    let mut worker = Worker::default();
    let Err(why) = worker.attempt(wish)? else {
        println!("SEED={}: nothing fails", wish.seed);
        return Ok(());
    };
    println!("Shrinking seed {}…", wish.seed);
    let fails = |wish: &Wish| worker.attempt(wish).ok()?.err();
    let (least, why) = shrink::shrink(wish, why, fails);
    Err(Error::Violation(format!(
        "SEED={} COMMIT={}: {why}\nreplay: {}\nin full: {}",
        wish.seed,
        machine::commit(),
        shrink::command(&least),
        shrink::command(wish),
    )))
}

/// In this process, so that a debugger or a panic's backtrace sees it.
fn replay(wish: &Wish) -> Result<()> {
    let failed = |why| {
        let (seed, commit, command) = (wish.seed, machine::commit(), shrink::command(wish));
        Error::Violation(format!(
            "SEED={seed} COMMIT={commit}: {why}\nreplay: {command}"
        ))
    };
    let first = sim::run(wish).map_err(failed)?;
    same(first, sim::run(wish)).map_err(failed)?;
    println!("SEED={}: {first:?}", wish.seed);
    println!("{:#?}", sim::Plan::draw(wish));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A seed that passes its first run and fails its second counts as failed.
    #[test]
    fn a_second_run_that_fails_is_a_failure() {
        let run = |seed| sim::run(&Wish::of(seed, 10));
        let first = run(1).expect("nothing is wrong");
        assert!(same(first, run(1)).is_ok());
        assert!(same(first, run(2)).is_err());
        assert!(same(first, Err("lost".to_owned())).is_err_and(|why| why.ends_with("lost")));
    }
}
