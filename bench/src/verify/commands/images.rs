//! `curia-bench images`: verifies recovery from crash images, the disk states that a power cut can leave.
//!
//! Each seed runs three scenarios: writing a log, repairing a damaged log, and writing snapshots. At
//! every write boundary of each, the power fails in every way, and again during recovery.

use clap::Args;
use curia_fault::{mutant, mutant::Mutant};
use curia_snapshot::fault_tests;
use curia_wal::fault_tests::{Tally, Violation, crash, repair};

use crate::{
    Result,
    verify::storage::{Common, Crowd, broken, sum},
};

/// Options of the subcommand.
#[derive(Args, Debug)]
pub struct Options {
    #[command(flatten)]
    common: Common,
    /// Minimum number of crash images to recover and compare; the last seed runs to its end.
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u64).range(1..))]
    images: u64,
    /// The first seed.
    #[arg(long, default_value_t = 0)]
    seed: u64,
    /// Enable this planted fault; see `curia-bench mutants`.
    #[arg(long, value_parser = Mutant::named)]
    mutant: Option<Mutant>,
}

/// A fault test that takes a seed and counts `images`.
type Proof = fn(u64) -> std::result::Result<Tally, Violation>;

/// What a seed goes through.
const PROOFS: [(&str, Proof); 3] = [
    ("power cuts of a log", |seed| {
        crash::every_crash_of(seed, u64::MAX)
    }),
    (
        "power cuts during repair",
        repair::every_crash_during_repair,
    ),
    ("power cuts of snapshots", fault_tests::every_crash_of),
];

/// The command that runs a seed alone.
pub fn command(seed: u64, mutant: Option<Mutant>) -> String {
    let mutant = mutant.map(|mutant| format!(" --mutant {}", mutant.name()));
    format!(
        "curia-bench images --images 1 --threads 1 --seed {seed}{}",
        mutant.unwrap_or_default()
    )
}

/// Runs the seed of such a command, on this thread and without a report; returns how many images it
/// had.
///
/// # Errors
/// The broken promise.
pub fn attempt(options: &Options) -> std::result::Result<u64, String> {
    mutant::choose(options.mutant);
    let mut images = 0;
    let proven = PROOFS.iter().try_for_each(|(name, proof)| {
        let tally = proof(options.seed).map_err(|violation| format!("{name}: {violation}"))?;
        images += tally.get("images");
        Ok(())
    });
    mutant::choose(None);
    proven.map(|()| images)
}

/// Runs it.
pub fn run(options: &Options) -> Result<()> {
    let crowd = Crowd::new(options.common.threads(), options.images, "crash images");
    let worked = crowd.work(options.seed, |seed| {
        if crowd.position() >= options.images {
            return Ok(false);
        }
        mutant::choose(options.mutant);
        for (name, proof) in PROOFS {
            let tally = crowd.prove(name, || proof(seed))?;
            crowd.advance(tally.get("images"));
        }
        let mut seeds = Tally::default();
        seeds.add("seeds", 1);
        crowd.prove("all", || Ok(seeds))?;
        Ok(true)
    });
    worked.map_err(|(seed, violation)| broken(&violation, &command(seed, options.mutant)))?;
    let parts = crowd.finish();
    let notes = [format!(
        "{} crash images recovered and compared, seeds {} to {}: nothing acknowledged was lost, nothing unwritten appeared.",
        sum(&parts, "images"),
        options.seed,
        (options.seed + sum(&parts, "seeds")).saturating_sub(1),
    )];
    options.common.report("reliability/images", &parts, &notes)
}
