//! `curia-bench mutants`: verifies that the harness detects every planted fault.
//!
//! For each mutant of `curia_fault::mutant` it runs simulator seeds, and occasionally a crash image
//! seed, until one fails. The failing seed is then run without the mutant. If it fails again, it has
//! exposed a different bug: it does not count, the search continues, and the run fails at the end.
//! First of all, a control run without a mutant must pass. `--known` runs only the known seed of each mutant.

use std::{collections::BTreeSet, path::PathBuf};

use clap::Args;
use curia_fault::mutant::Mutant;

use crate::{Error, Result};

mod known;
mod search;
mod summary;

use known::KnownSeeds;

/// The file of known seeds, from the repository's root.
const SEEDS_FILE: &str = "perf-reports/mutant-seeds.txt";

/// Options of the subcommand.
#[derive(Args, Clone, Debug)]
pub struct Options {
    /// Only these mutants, by name. An open one is searched for only if it is named.
    #[arg(long, value_delimiter = ',', value_parser = Mutant::named)]
    only: Vec<Mutant>,
    /// Only this many mutants, chosen at random by `--seed`.
    #[arg(long, value_parser = clap::builder::RangedU64ValueParser::<usize>::new().range(1..))]
    sample: Option<usize>,
    /// Seed for `--sample`.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Run each mutant only at the seed that `--update` has stored, or search if there is none. No control run, no report.
    #[arg(long, conflicts_with = "update")]
    known: bool,
    /// Store the seeds that are found. A known seed is tried first.
    #[arg(long)]
    update: bool,
    /// The file of known seeds.
    #[arg(long, value_name = "FILE", default_value = SEEDS_FILE)]
    seeds_file: PathBuf,
    /// Maximum number of simulator seeds per mutant.
    #[arg(long, default_value_t = 10_000)]
    seeds: u64,
    /// The first simulator seed.
    #[arg(long, default_value_t = 1)]
    first: u64,
    /// Time limit per mutant, in seconds.
    #[arg(long, default_value_t = 3600)]
    seconds: u64,
    /// Client operations per seed.
    #[arg(long, default_value_t = 1000)]
    operations: u64,
    /// Seeds of the control run without a mutant.
    #[arg(long, default_value_t = 100)]
    control: u64,
    /// Mutants to run in parallel [default: the number of cores]
    #[arg(long, default_value_t = super::simulate::cores(), hide_default_value = true)]
    jobs: usize,
    /// Succeed even if a mutant is not detected, to measure the harness's coverage.
    #[arg(long)]
    survey: bool,
    /// Where the report is written, in the folder `reliability`.
    #[arg(long, default_value = "perf-reports")]
    report_dir: PathBuf,
    /// Write no report.
    #[arg(long)]
    no_report: bool,
}

/// Runs it.
pub fn run(options: &Options) -> Result<()> {
    let uses_seeds = options.known || options.update;
    let needs_file = options.known && options.seeds_file.as_os_str() != SEEDS_FILE;
    let mut known = match needs_file || options.seeds_file.exists() {
        true => KnownSeeds::read(&options.seeds_file)?,
        false => KnownSeeds::default(),
    };
    let is_wanted = |it: &Mutant| !options.known && options.only.contains(it);
    let (open, mutants): (Vec<_>, Vec<_>) =
        (search::chosen(options).into_iter()).partition(|it| known.is_open(*it) && !is_wanted(it));
    if !uses_seeds {
        known = KnownSeeds::default();
    }
    let mut control = search::Control::default();
    if !options.known {
        control = search::control(options)?;
        println!("{}", summary::control(&control));
    }
    let hunts = search::all(options, &known, &mutants)?;
    summary::table(&hunts);
    for mutant in open {
        println!(
            "OPEN: no seed is known to detect the mutant {}",
            mutant.name()
        );
    }
    if options.update {
        for hunt in &hunts {
            if let Some(found) = &hunt.found {
                known.set(hunt.mutant, found.trial);
            }
        }
        known.write(&options.seeds_file)?;
    }
    if !options.no_report && !uses_seeds {
        summary::write(options, &control, &hunts)?;
    }
    match verdict(&control, &hunts, options.survey) {
        Err(Error::Violation(why)) if options.known => Err(Error::Violation(format!(
            "{why}\nA change of the core or the simulator changes what a seed does. Find the seeds anew: \
             cargo run --release -p bench -- mutants --update --control 0"
        ))),
        verdict => verdict,
    }
}

/// What all of it comes to. `survey`: a mutant that lives is no failure.
fn verdict(control: &search::Control, hunts: &[search::Hunt], survey: bool) -> Result<()> {
    let lost: Vec<&str> = hunts
        .iter()
        .filter(|hunt| hunt.found.is_none())
        .map(|hunt| hunt.mutant.name())
        .collect();
    if let Some((seed, why)) = control.failures.first() {
        return Err(Error::Violation(format!(
            "{} of {} seeds fail without any mutant; SEED={seed}: {why}",
            control.failures.len(),
            control.seeds
        )));
    }
    let unsound: BTreeSet<_> = hunts.iter().flat_map(|hunt| &hunt.unsound).collect();
    if let Some((command, why)) = unsound.first() {
        return Err(Error::Violation(format!(
            "{} seeds of the searches fail without any mutant: {why}\nreplay: {command}",
            unsound.len()
        )));
    }
    if !lost.is_empty() && !survey {
        return Err(Error::Violation(format!(
            "{} of {} mutants were not detected: {}",
            lost.len(),
            hunts.len(),
            lost.join(", ")
        )));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// A seed that also fails without the mutant fails the run, and is reported with its number and error.
    #[test]
    fn a_seed_that_fails_without_a_mutant_fails_the_run() {
        let found = |unsound| search::Hunt {
            mutant: Mutant::CasIgnoresIndex,
            found: Some(search::Found {
                trial: known::Trial::Images { seed: 2 },
                why: "a cas".to_owned(),
            }),
            seeds: 2,
            unsound,
            took: Duration::ZERO,
        };
        let control = search::Control::default();
        verdict(&control, &[found(Vec::new())], false).expect("it was found");
        let real = ("simulate --seed 1".to_owned(), "a lost write".to_owned());
        let hunts = [found(vec![real.clone()]), found(vec![real])];
        let Err(Error::Violation(said)) = verdict(&control, &hunts, true) else {
            panic!("a promise was broken");
        };
        assert!(said.starts_with("1 seeds"), "{said}");
        assert!(said.contains("a lost write") && said.contains("--seed 1"));
        assert!(summary::line(&hunts[0]).contains("simulate --seed 1"));
    }
}
