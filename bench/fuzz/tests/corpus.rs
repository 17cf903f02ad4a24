//! Replays every corpus input through its fuzz target, without a fuzzer.
//!
//! A target's corpus is `corpus/TARGET.tar.gz`. Regression inputs are plain files in `corpus/TARGET/`.

use std::{
    fs::{self, File},
    io::Read,
    path::{Path, PathBuf},
};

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
