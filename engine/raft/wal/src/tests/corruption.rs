//! Tests of corruption: damaged data is never accepted, and intact data is never dropped silently.
//!
//! Every bit of a log is flipped once, and random workloads end in random damage of every kind. The
//! result of recovery is compared with the recorder: each entry that the log returns is correct, or the
//! shard is reported as in doubt.

use std::ops::Range;

use curia_io::{BLOCK_BYTES, Disk, SegmentNo};

use super::*;
use crate::fault_tests::{
    Tally,
    flips::Target,
    repair::offers_the_truth,
    workload::{Commit, Workload, equals},
};

#[test]
fn every_flipped_bit_of_a_log_is_detected_and_located_and_a_sample_repaired() {
    let target = Target::new(64 * 1024);
    let (bits, parts) = (target.bits(), 4);
    assert_eq!(bits, 64 * 1024 * 8);
    let mut tally = Tally::default();
    std::thread::scope(|scope| {
        let threads: Vec<_> = (0..parts)
            .map(|no| {
                let target = target.clone();
                let part = bits / parts * no..bits / parts * (no + 1);
                scope.spawn(move || target.flip_each(part, 61, &mut || {}))
            })
            .collect();
        for thread in threads {
            tally += thread
                .join()
                .unwrap()
                .unwrap_or_else(|broken| panic!("{broken}"));
        }
    });
    assert_eq!(tally.get("flips"), bits);
    for seen in ["refused alone", "harmless", "unused", "repaired"] {
        assert!(tally.get(seen) > 1000, "{seen} of {tally:?}");
    }
}

#[test]
fn the_checker_of_flips_finds_a_log_that_is_not_what_was_written() {
    // A second flip that the checker does not know of.
    let target = Target::new(64 * 1024).with_hidden_flip(5 * 4096 * 8 + 77);
    let judged = target.flip_each(0..1, 1, &mut || {});
    assert!(judged.is_err(), "{judged:?}");
}

/// One damage to the files of a log.
fn damage(workload: &mut Workload) -> String {
    let rng = &mut workload.rng;
    let disk = &workload.rig.disk;
    let files: Vec<_> = disk
        .list()
        .unwrap()
        .into_iter()
        .filter(|file| SegmentNo::parse(&file.0).is_some())
        .collect();
    if files.is_empty() {
        return "nothing left to damage".into();
    }
    let (name, bytes) = files[rng.below(files.len() as u64) as usize].clone();
    if bytes < 2 * BLOCK_BYTES as u64 {
        return format!("{name} is too short for more");
    }
    let (other, _) = files[rng.below(files.len() as u64) as usize].clone();
    let mut range = |unit: u64| -> Range<usize> {
        let start = rng.below(bytes / unit) * unit;
        let length = unit * (1 + rng.below(3));
        start as usize..(start + length).min(bytes) as usize
    };
    let unit = if range(512).start % 1024 == 0 {
        512
    } else {
        BLOCK_BYTES as u64
    };
    let (here, there) = (range(unit), range(unit));
    match rng.below(8) {
        0..3 => {
            let bit = rng.below(bytes * 8);
            disk.flip(&name, bit);
            format!("bit {bit} of {name} flipped")
        }
        3 => {
            disk.edit(&name, |file| file[here.clone()].fill(0));
            format!("{here:?} of {name} zeroed")
        }
        // The same place of another segment may hold what a lost write would have left here, which only a
        // mark can tell (see the limitations in `docs/internals/wal.md`).
        4 if here.start != there.start => {
            let length = here.len().min(there.len());
            let source = disk.contents(&other);
            let source = source
                .get(there.start..there.start + length)
                .map(<[u8]>::to_vec);
            if let Some(source) = source {
                disk.edit(&name, |file| {
                    file[here.start..here.start + length].copy_from_slice(&source)
                });
            }
            format!("{there:?} of {other} written to {} of {name}", here.start)
        }
        4 | 5 => {
            disk.make_unreadable(&name, here.start as u64..here.end as u64);
            format!("{here:?} of {name} unreadable")
        }
        6 => {
            disk.edit(&name, |file| file.truncate(here.start));
            format!("{name} truncated to {}", here.start)
        }
        _ => {
            disk.remove(&name).unwrap();
            format!("{name} removed")
        }
    }
}

fn live_and_rot(seed: u64) -> (bool, bool) {
    let mut workload = Workload::new(seed);
    for _ in 0..workload.rng.below(150) {
        workload.act();
        if workload.rng.below(3) > 0 {
            workload.rig.run();
        }
    }
    workload.rig.run();
    if workload.rng.below(2) == 0 {
        workload.rig.now += 1_000_000_000;
        workload.rig.run();
    }
    // A commit index that no batch took along is not in the log.
    workload.recorder.cut(workload.rig.log.open_lsn().0);
    let mut done = Vec::new();
    for _ in 0..=workload.rng.below(3) {
        done.push(damage(&mut workload));
    }
    let reported = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
        let alone = Rig::reopen(workload.rig.disk.clone(), workload.config.clone(), true);
        if let Ok((rig, recovered)) = &alone {
            equals(&workload.recorder.now, rig, recovered, Commit::MayLag).unwrap();
        }
        let with_peers = Rig::reopen(workload.rig.disk.clone(), workload.config.clone(), false);
        if let Ok((rig, recovered)) = &with_peers {
            offers_the_truth(&workload.recorder.now, rig, recovered).unwrap();
        }
        (alone.is_ok(), with_peers.is_ok())
    }));
    reported.unwrap_or_else(|panic| {
        eprintln!("seed {seed}: {done:#?}");
        std::panic::resume_unwind(panic)
    })
}

#[test]
fn random_damage_is_never_accepted_as_data() {
    let seeds = from_environment("LOG_SEEDS").unwrap_or(300);
    let first = from_environment("LOG_SEED");
    let (mut alone, mut with_peers) = (0, 0);
    for seed in first.map_or(0..seeds, |seed: u64| seed..seed + 1) {
        let (opened_alone, opened) = live_and_rot(seed);
        alone += u64::from(opened_alone);
        with_peers += u64::from(opened);
    }
    if first.is_none() {
        assert!(alone > seeds / 20, "only {alone} of {seeds} harmless");
        assert!(
            alone < seeds * 9 / 10,
            "{alone} of {seeds} harmless: the damage is too tame"
        );
        assert!(
            with_peers > seeds * 9 / 10,
            "only {with_peers} of {seeds} open with peers"
        );
    }
}
