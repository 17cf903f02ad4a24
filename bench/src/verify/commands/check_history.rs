//! `curia-bench judge`: checks a saved history for linearizability.
//!
//! Reads a history that `nemesis` saved, or any file in the same JSON lines format, and runs both
//! checkers on it.

use std::path::PathBuf;

use clap::Args;

use crate::{Error, Result, verify::checker};

/// Options of the subcommand.
#[derive(Args, Debug)]
pub struct Options {
    /// The history, as JSON lines.
    file: PathBuf,
    /// Shards of the cluster that the history is from.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..))]
    shards: u16,
}

/// Runs it.
pub fn run(options: &Options) -> Result<()> {
    let history = checker::file::read(&options.file)?;
    let findings = checker::shards::verify(&history, options.shards);
    println!(
        "{} operations, {} objects, {} undecided, {} violations",
        history.operations.len(),
        findings.objects,
        findings.undecided.len(),
        findings.violations.len()
    );
    for line in &findings.undecided {
        println!("{line}");
    }
    match (
        findings.violations.is_empty(),
        findings.undecided.is_empty(),
    ) {
        (true, true) => Ok(()),
        (true, false) => Err(Error::Environment(
            "some objects could not be decided within the checker's memory limit".into(),
        )),
        (false, _) => Err(Error::Violation(findings.violations.join("\n"))),
    }
}
