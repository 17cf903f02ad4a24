//! Replays every corpus input through its fuzz target, and some random mutations of them, without a fuzzer.
//!
//! A target's corpus is `corpus/TARGET.tar.gz`. Regression inputs are plain files in `corpus/TARGET/`.

use std::{
    fs::{self, File},
    io::Read,
    path::{Path, PathBuf},
};

use curia_fault::Rng;
use flate2::read::GzDecoder;
use fuzz::targets::TARGETS;

/// The name and the bytes of each input of a target.
fn corpus(target: &str) -> Vec<(PathBuf, Vec<u8>)> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("corpus");
    let packed = folder.join(format!("{target}.tar.gz"));
    let file = File::open(&packed).unwrap_or_else(|error| panic!("{}: {error}", packed.display()));
    let mut inputs = Vec::new();
    for entry in tar::Archive::new(GzDecoder::new(file)).entries().unwrap() {
        let (mut entry, mut input) = (entry.unwrap(), Vec::new());
        entry.read_to_end(&mut input).unwrap();
        inputs.push((packed.join(entry.path().unwrap()), input));
    }
    for entry in fs::read_dir(folder.join(target)).into_iter().flatten() {
        let path = entry.unwrap().path();
        inputs.push((path.clone(), fs::read(path).unwrap()));
    }
    inputs
}

#[test]
fn every_corpus_is_kept() {
    let mut broken = Vec::new();
    for target in &TARGETS {
        let inputs = corpus(target.name);
        assert!(!inputs.is_empty(), "{} has no corpus", target.name);
        for (path, input) in inputs {
            if std::panic::catch_unwind(|| (target.run)(&input)).is_err() {
                broken.push(path);
            }
        }
    }
    assert!(broken.is_empty(), "these inputs fail: {broken:#?}");
}

#[test]
fn the_shortest_inputs_are_taken() {
    for target in &TARGETS {
        (target.run)(b"");
        for byte in 0..=u8::MAX {
            (target.run)(&[byte]);
            (target.run)(&[byte, byte]);
        }
    }
}

/// Changes an input in up to four places, partly with pieces of `other`.
fn mutate(input: &mut Vec<u8>, other: &[u8], rng: &mut Rng) {
    let mut below = |bound: usize| rng.below(bound as u64) as usize;
    for _ in 0..=below(4) {
        let (at, from) = (below(input.len() + 1), below(other.len() + 1));
        let piece = &other[from..other.len().min(from + 1 + below(24))];
        let (removed, added) = match below(8) {
            0 | 1 => (1, vec![below(256) as u8]),
            2 | 3 => (
                1,
                Vec::from_iter(input.get(at).map(|it| it ^ 1 << below(8))),
            ),
            4 => (1, vec![[0, 1, 0x7f, 0x80, 0xff][below(5)]]),
            5 => (1 + below(8), Vec::new()),
            6 => (0, piece.to_vec()),
            _ => (piece.len(), piece.to_vec()),
        };
        input.splice(at..input.len().min(at + removed), added);
    }
}

/// `FUZZ_MUTATIONS` sets their number per target, `FUZZ_TARGET` selects targets, and `FUZZ_SEED` gives other ones.
#[test]
fn mutations_of_every_corpus_are_taken() {
    let number = |name, default| std::env::var(name).map_or(default, |it| it.parse().unwrap());
    let chosen = std::env::var("FUZZ_TARGET").ok();
    let is_chosen = |name| (chosen.as_ref()).is_none_or(|all| all.split(',').any(|it| it == name));
    let mut broken = Vec::new();
    for target in TARGETS.iter().filter(|target| is_chosen(target.name)) {
        let (mut inputs, mut rng) = (corpus(target.name), Rng(number("FUZZ_SEED", 1)));
        inputs.sort();
        for _ in 0..number("FUZZ_MUTATIONS", 20) {
            let [input, other] =
                [(); 2].map(|()| &inputs[rng.below(inputs.len() as u64) as usize].1);
            let mut input = input.clone();
            mutate(&mut input, other, &mut rng);
            input.truncate(target.input_bytes_max);
            if std::panic::catch_unwind(|| (target.run)(&input)).is_err() {
                let path = Path::new(env!("CARGO_TARGET_TMPDIR")).join(target.name);
                fs::write(&path, input).unwrap();
                broken.push(path);
                break;
            }
        }
    }
    assert!(
        broken.is_empty(),
        "these inputs fail; replay each with `scripts/fuzz run TARGET FILE`: {broken:#?}"
    );
}
