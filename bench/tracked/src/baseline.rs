//! The baseline file: the figures of all benchmarks, with the compiler and target that produced them.

use std::{collections::BTreeMap, fs};

use serde::{Deserialize, Serialize};

/// The file, from the repository's root.
pub const PATH: &str = "perf-reports/baseline.json";
/// The name of callgrind's figure.
pub const INSTRUCTIONS: &str = "instructions";

/// Costs per operation, by name. Less is better.
pub type Figures = BTreeMap<String, f64>;

/// An entry of [`Figures`], to five significant digits.
pub fn figure(name: &str, value: f64) -> (String, f64) {
    (
        name.to_owned(),
        format!("{value:.4e}").parse().expect("a number"),
    )
}

/// The result of one run of all benchmarks.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Run {
    /// The output of `rustc --version`.
    pub compiler: String,
    /// The target triple.
    pub target: String,
    /// The figures, by benchmark.
    pub benchmarks: BTreeMap<String, Figures>,
}

/// Reads the baseline.
pub fn read() -> Result<Run, String> {
    let unusable = |cause: String| {
        format!("{PATH}: {cause}; restore it from git, or write it with `scripts/track --update`")
    };
    let text = fs::read(PATH).map_err(|error| unusable(error.to_string()))?;
    serde_json::from_slice(&text).map_err(|error| unusable(error.to_string()))
}

/// Replaces the baseline. Each figure has a line of its own, so a diff shows what changed.
pub fn write(run: &Run) -> Result<(), String> {
    let text = serde_json::to_string_pretty(run).expect("plain data") + "\n";
    fs::write(PATH, text).map_err(|error| format!("{PATH} cannot be written: {error}"))
}
