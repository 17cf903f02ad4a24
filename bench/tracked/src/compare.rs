//! Compares a run with the baseline.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use crate::{baseline::Run, counters::Counter};

/// How much worse than the baseline a figure may be, percent.
pub const WORSE_PERCENT_MAX: f64 = 3.0;

/// The result of a comparison.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Every figure was compared, and none is too much worse.
    Passed = 0,
    /// A figure is too much worse, or is missing on one side.
    Failed = 1,
    /// The compiler or target is not the baseline's. Only I/O was compared, and passed.
    Incomplete = 3,
}

/// A comparison. It is displayed as a table, followed by the findings and their remedies.
#[derive(Debug, Default)]
pub struct Comparison {
    rows: Vec<String>,
    failures: Vec<String>,
    improved: usize,
    /// Says how the compilers or targets differ.
    mismatch: Option<String>,
}

/// Each key of either map, with its value in both.
fn paired<'m, V>(
    left: &'m BTreeMap<String, V>,
    right: &'m BTreeMap<String, V>,
) -> impl Iterator<Item = (&'m String, Option<&'m V>, Option<&'m V>)> {
    let keys: BTreeSet<_> = left.keys().chain(right.keys()).collect();
    keys.into_iter()
        .map(|key| (key, left.get(key), right.get(key)))
}

impl Comparison {
    /// Compares every figure of either side.
    pub fn new(baseline: &Run, run: &Run) -> Self {
        let [recorded, used] =
            [baseline, run].map(|it| format!("{} for {}", it.compiler, it.target));
        let mut comparison = Self {
            mismatch: (recorded != used)
                .then(|| format!("the baseline is from {recorded}, and this run from {used}")),
            ..Self::default()
        };
        for (benchmark, before, now) in paired(&baseline.benchmarks, &run.benchmarks) {
            let Some((before, now)) = before.zip(now) else {
                comparison.missing(benchmark, before.is_some());
                continue;
            };
            for (figure, before, now) in paired(before, now) {
                match before.zip(now) {
                    Some((before, now)) => comparison.figure(benchmark, figure, *before, *now),
                    None => comparison.missing(&format!("{benchmark}: {figure}"), before.is_some()),
                }
            }
        }
        comparison
    }

    fn missing(&mut self, what: &str, is_in_baseline: bool) {
        self.failures.push(match is_in_baseline {
            true => format!("{what} is in the baseline, but was not measured"),
            false => format!("{what} was measured, but is not in the baseline"),
        });
    }

    fn figure(&mut self, benchmark: &str, figure: &str, before: f64, now: f64) {
        // Any increase from zero is infinite, and fails.
        let percent = match now == before {
            true => 0.0,
            false => (now - before) * 100.0 / before,
        };
        let is_io = |counter: &Counter| counter.is_io() && counter.name() == figure;
        let remark = if self.mismatch.is_some() && !Counter::ALL.iter().any(is_io) {
            "  not compared"
        } else if percent > WORSE_PERCENT_MAX {
            self.failures.push(format!(
                "{benchmark}: {figure} rose from {before} to {now} ({percent:+.1} %); \
                 the limit is {WORSE_PERCENT_MAX} %"
            ));
            "  WORSE"
        } else if percent < -WORSE_PERCENT_MAX {
            self.improved += 1;
            "  better"
        } else {
            ""
        };
        self.rows.push(format!(
            "{benchmark:<26} {figure:<16} {before:>10} {now:>10} {percent:>+8.2} %{remark}"
        ));
    }

    /// The result.
    pub fn verdict(&self) -> Verdict {
        match (&self.failures[..], &self.mismatch) {
            ([], None) => Verdict::Passed,
            ([], Some(_)) => Verdict::Incomplete,
            _ => Verdict::Failed,
        }
    }

    /// The table alone.
    pub fn table(&self) -> String {
        let head = "benchmark                  per operation      baseline        now     change";
        format!("{head}\n{}\n", self.rows.join("\n"))
    }
}

impl fmt::Display for Comparison {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.table())?;
        for failure in &self.failures {
            writeln!(f, "FAILED: {failure}")?;
        }
        if let Some(mismatch) = &self.mismatch {
            writeln!(
                f,
                "INCOMPLETE: {mismatch}, so only flushes and bytes of I/O were compared. Select the \
                 baseline's compiler with RUSTUP_TOOLCHAIN, or move the baseline to this one with \
                 `scripts/track --update` in a commit that changes nothing else."
            )?;
        }
        match self.verdict() {
            Verdict::Failed => writeln!(
                f,
                "Undo the cause (docs/internals/tracking.md shows how to find it). If the change is intended, \
                 run `scripts/track --update` and say why in the commit."
            ),
            Verdict::Incomplete => Ok(()),
            Verdict::Passed if self.improved > 0 => writeln!(
                f,
                "Passed. Figures that are more than {WORSE_PERCENT_MAX} % better: {}. Run \
                 `scripts/track --update`, or the gain can be lost unnoticed.",
                self.improved
            ),
            Verdict::Passed => writeln!(
                f,
                "Passed: no figure is more than {WORSE_PERCENT_MAX} % worse than the baseline."
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(figures: &[(&str, &str, f64)]) -> Run {
        let mut run = Run {
            compiler: "rustc 1.0.0".into(),
            target: "x86_64".into(),
            benchmarks: BTreeMap::new(),
        };
        for (benchmark, figure, value) in figures {
            let figures = run.benchmarks.entry((*benchmark).into()).or_default();
            figures.insert((*figure).into(), *value);
        }
        run
    }

    fn put(instructions: f64, flushes: f64) -> Run {
        run(&[
            ("put", "instructions", instructions),
            ("put", "flushes", flushes),
        ])
    }

    #[track_caller]
    fn check(baseline: &Run, run: &Run, verdict: Verdict, says: &str) {
        let comparison = Comparison::new(baseline, run);
        assert_eq!(comparison.verdict(), verdict, "{comparison}");
        assert!(comparison.to_string().contains(says), "{comparison}");
    }

    #[test]
    fn worse_percent_max_passes_and_more_fails_with_benchmark_figure_and_remedy() {
        let (baseline, limit) = (put(100.0, 3.0), 100.0 + WORSE_PERCENT_MAX);
        check(&baseline, &put(limit, 3.0), Verdict::Passed, "no figure");
        let worse = put(limit + 0.01, 3.0);
        let finding = "FAILED: put: instructions rose from 100 to 103.01";
        check(&baseline, &worse, Verdict::Failed, finding);
        check(&baseline, &worse, Verdict::Failed, "scripts/track --update");
    }

    #[test]
    fn a_gain_asks_for_an_update_and_does_not_offset_a_loss() {
        let baseline = put(100.0, 3.0);
        check(&baseline, &put(97.0, 3.0), Verdict::Passed, "no figure");
        check(&baseline, &put(96.0, 3.0), Verdict::Passed, "--update");
        check(&baseline, &put(10.0, 4.0), Verdict::Failed, "put: flushes");
    }

    #[test]
    fn zero_must_stay_zero() {
        let baseline = put(100.0, 0.0);
        check(&baseline, &baseline, Verdict::Passed, "no figure");
        check(&baseline, &put(100.0, 0.001), Verdict::Failed, "from 0 to");
    }

    #[test]
    fn a_benchmark_or_figure_on_one_side_only_fails() {
        let one = run(&[("put", "flushes", 1.0)]);
        for (extra, name) in [
            (("get", "flushes", 1.0), "get"),
            (("put", "disk_bytes", 1.0), "put: disk_bytes"),
        ] {
            let two = run(&[("put", "flushes", 1.0), extra]);
            let (new, gone) = ("was measured, but", "is in the baseline, but");
            check(&one, &two, Verdict::Failed, &format!("{name} {new}"));
            check(&two, &one, Verdict::Failed, &format!("{name} {gone}"));
        }
    }

    #[test]
    fn another_compiler_or_target_never_passes_and_still_fails_on_io() {
        let (mut compiler, mut target) = (put(100.0, 3.0), put(100.0, 3.0));
        compiler.compiler = "rustc 2.0.0".into();
        target.target = "aarch64".into();
        for (baseline, name) in [(compiler, "rustc 2.0.0"), (target, "aarch64")] {
            check(&baseline, &put(100.0, 3.0), Verdict::Incomplete, name);
            check(&baseline, &put(200.0, 3.0), Verdict::Incomplete, name);
            check(&baseline, &put(100.0, 4.0), Verdict::Failed, "put: flushes");
        }
    }
}
