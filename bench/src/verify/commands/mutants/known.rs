//! The file of seeds that are known to detect each mutant.
//!
//! A line has a mutant's name and either the arguments of the run that detects it, or `open` if no such run is
//! known. A change of the core or the simulator changes what a seed does, so the repository has no such file:
//! `curia-bench mutants --update` writes one. Only a person marks a mutant as open.

use std::{collections::BTreeMap, fmt, fs, path::Path};

use curia_fault::mutant::Mutant;

use crate::{
    Context, Error, Result,
    verify::{
        commands::images,
        sim::{Wish, shrink},
    },
};

const HEAD: &str = "# For each mutant, a run of curia-bench that detects it. `curia-bench mutants --update` writes this file.";

/// One deterministic run, with or without a mutant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trial {
    /// A seed of the simulator.
    Simulate { seed: u64, operations: u64 },
    /// A seed of its liveness mode.
    Liveness { seed: u64 },
    /// A seed of the crash images.
    Images { seed: u64 },
}

impl Trial {
    /// Its seed.
    pub fn seed(self) -> u64 {
        match self {
            Self::Simulate { seed, .. } | Self::Liveness { seed } | Self::Images { seed } => seed,
        }
    }

    /// The command that replays it.
    pub fn command(self, mutant: Option<Mutant>) -> String {
        match self {
            Self::Simulate { seed, operations } => shrink::command(&Wish {
                mutant,
                ..Wish::of(seed, operations)
            }),
            Self::Liveness { seed } => shrink::command(&Wish {
                mutant,
                ..Wish::of_liveness(seed)
            }),
            Self::Images { seed } => images::command(seed, mutant),
        }
    }
}

/// The file's content. `None` marks an open mutant.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct KnownSeeds(BTreeMap<&'static str, Option<Trial>>);

impl KnownSeeds {
    /// Reads the file.
    pub fn read(path: &Path) -> Result<Self> {
        let text = fs::read_to_string(path).context(|| format!("read {}", path.display()))?;
        Self::parse(&text).map_err(|why| Error::Usage(format!("{}: {why}", path.display())))
    }

    fn parse(text: &str) -> std::result::Result<Self, String> {
        let mut known = Self::default();
        for (number, line) in (1..).zip(text.lines()) {
            let words: Vec<&str> = line.split_whitespace().collect();
            let Some((name, run)) = words.split_first().filter(|_| !line.starts_with('#')) else {
                continue;
            };
            let wrong = |why: &dyn fmt::Display| format!("line {number}: {why}");
            let integer = |word: &str| word.parse().map_err(|why| wrong(&why));
            let trial = match *run {
                ["open"] => None,
                ["images", "--seed", seed] => Some(Trial::Images {
                    seed: integer(seed)?,
                }),
                ["simulate", "--seed", seed, "--liveness"] => Some(Trial::Liveness {
                    seed: integer(seed)?,
                }),
                ["simulate", "--seed", seed, "--operations", operations] => Some(Trial::Simulate {
                    seed: integer(seed)?,
                    operations: integer(operations)?,
                }),
                _ => {
                    return Err(wrong(
                        &"expected `open`, `images --seed N`, `simulate --seed N --liveness` or `simulate --seed N --operations N` after the name",
                    ));
                }
            };
            let mutant = Mutant::named(name).map_err(|why| wrong(&why))?;
            known.0.insert(mutant.name(), trial);
        }
        Ok(known)
    }

    /// The run that is known to detect the mutant.
    pub fn trial(&self, mutant: Mutant) -> Option<Trial> {
        self.0.get(mutant.name()).copied().flatten()
    }

    /// Whether the mutant is marked as open.
    pub fn is_open(&self, mutant: Mutant) -> bool {
        self.0.get(mutant.name()) == Some(&None)
    }

    /// Records a run that detects the mutant.
    pub fn set(&mut self, mutant: Mutant, trial: Trial) {
        self.0.insert(mutant.name(), Some(trial));
    }

    /// Replaces the file.
    pub fn write(&self, path: &Path) -> Result<()> {
        fs::write(path, self.to_string()).context(|| format!("write {}", path.display()))
    }
}

impl fmt::Display for KnownSeeds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{HEAD}")?;
        self.0.iter().try_for_each(|(name, trial)| match trial {
            None => writeln!(f, "{name:28} open"),
            Some(Trial::Images { seed }) => writeln!(f, "{name:28} images --seed {seed}"),
            Some(Trial::Liveness { seed }) => {
                writeln!(f, "{name:28} simulate --seed {seed} --liveness")
            }
            Some(Trial::Simulate { seed, operations }) => {
                writeln!(
                    f,
                    "{name:28} simulate --seed {seed} --operations {operations}"
                )
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_is_read_back_and_a_wrong_line_is_named() {
        let mut known = KnownSeeds::parse("# comment\n\nLateAnswerTaken open\n").unwrap();
        let (seed, operations) = (7, 400);
        known.set(
            Mutant::CasIgnoresIndex,
            Trial::Simulate { seed, operations },
        );
        known.set(Mutant::AckBeforeFlush, Trial::Images { seed });
        known.set(Mutant::ParkedWhileBehind, Trial::Liveness { seed });
        assert!(known.is_open(Mutant::LateAnswerTaken) && !known.is_open(Mutant::TxnNotUndone));
        assert_eq!(KnownSeeds::parse(&known.to_string()), Ok(known));
        for line in [
            "NoSuchMutant open",
            "TxnNotUndone images --seed x",
            "TxnNotUndone",
        ] {
            let error = KnownSeeds::parse(&format!("\n{line}")).unwrap_err();
            assert!(error.starts_with("line 2: "), "{error}");
        }
    }
}
