//! Pins: tests that are run again with a mutant, and must then fail.
//!
//! A seed that detects a mutant stops doing so when the core or the simulator changes. A test of the broken rule does not.

use std::panic::{AssertUnwindSafe, catch_unwind};

use super::{Mutant, choose};

/// Runs a deterministic test with a mutant.
///
/// # Panics
/// If the test does not.
pub fn assert_detects(mutant: Mutant, test: impl FnOnce()) {
    println!("with the mutant {mutant:?}, which must cause a panic:");
    choose(Some(mutant));
    let result = catch_unwind(AssertUnwindSafe(test));
    choose(None);
    assert!(
        result.is_err(),
        "the test passes with the mutant {mutant:?}, so it does not pin it"
    );
}

/// Adds a test for each named mutant: that the given test of this module fails with it.
#[macro_export]
macro_rules! pins {
    ($test:ident: $($mutant:ident),+) => {
        mod $test {
            #[allow(non_snake_case)]
            mod pins {
                $(#[test]
                fn $mutant() {
                    $crate::mutant::assert_detects($crate::mutant::Mutant::$mutant, super::super::$test);
                })+
            }
        }
    };
}

#[cfg(test)]
mod tests {
    use std::{fs, path::Path};

    use super::*;

    /// Collects the mutants' names from the pins in the tests and scripts below a folder.
    fn collect(folder: &Path, names: &mut Vec<String>) {
        for entry in fs::read_dir(folder).unwrap() {
            let path = entry.unwrap().path();
            let start = match path.extension().and_then(|it| it.to_str()) {
                _ if path.is_dir() => {
                    collect(&path, names);
                    continue;
                }
                Some("rs") => "curia_fault::pins!(",
                Some("txt") if folder.ends_with("shard/scripts") => "pins ",
                _ => continue,
            };
            let text = fs::read_to_string(&path).unwrap();
            for pin in text
                .lines()
                .filter_map(|line| line.trim().strip_prefix(start))
            {
                names.extend(pin.split([' ', ',', ')']).map(str::to_owned));
            }
        }
    }

    #[test]
    fn every_mutant_has_a_pin() {
        let (mut pinned, mut missing) = (Vec::new(), Mutant::ALL.to_vec());
        collect(
            &Path::new(env!("CARGO_MANIFEST_DIR")).join("../.."),
            &mut pinned,
        );
        missing.retain(|mutant| !pinned.iter().any(|name| name == mutant.name()));
        assert_eq!(missing, [], "see Pins in docs/internals/testing.md");
    }
}
