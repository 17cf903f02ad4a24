//! Tests of crash images: what a power failure can leave at each write boundary is recovered and compared.

use std::sync::atomic::{AtomicU64, Ordering};

use curia_io::mem::Fault;

use super::*;
use crate::fault_tests::{
    Tally,
    crash::{every_crash, every_crash_of},
    repair::every_crash_during_repair,
    workload::{Commit, Workload, equals},
};

/// Runs seeds on two threads until `enough`, or only the one that is to be replayed.
fn seeds(
    enough: impl Fn(&Tally) -> bool + Sync,
    one: impl Fn(u64) -> Tally + Sync,
    replayed: &mut bool,
) -> Tally {
    if let Some(seed) = from_environment("LOG_SEED") {
        *replayed = true;
        return one(seed);
    }
    let next = AtomicU64::new(0);
    let total = std::sync::Mutex::new(Tally::default());
    std::thread::scope(|scope| {
        for _ in 0..2 {
            scope.spawn(|| {
                while !enough(&total.lock().unwrap()) {
                    let tally = one(next.fetch_add(1, Ordering::Relaxed));
                    *total.lock().unwrap() += tally;
                }
            });
        }
    });
    total.into_inner().unwrap()
}

#[test]
fn crash_images_recover_to_what_was_acknowledged() {
    let images = from_environment("LOG_IMAGES").unwrap_or(20_000);
    let mut replayed = false;
    let tally = seeds(
        |tally| tally.get("images") >= images,
        |seed| every_crash_of(seed, u64::MAX).unwrap_or_else(|broken| panic!("{broken}")),
        &mut replayed,
    );
    if replayed {
        return;
    }
    let at_least = |name, least| {
        assert!(tally.get(name) >= least, "{name} of {tally:?}");
    };
    at_least("images", images);
    at_least("within recovery", images / 4);
    at_least("after a recovery", images / 20);
    at_least("torn", images / 20);
    at_least("ended", images / 20);
    at_least("segments recycled", 20);
}

#[test]
fn a_log_under_repair_survives_a_crash_at_every_boundary() {
    let mut replayed = false;
    let tally = seeds(
        |tally| tally.get("images") >= 5_000,
        |seed| every_crash_during_repair(seed).unwrap_or_else(|broken| panic!("{broken}")),
        &mut replayed,
    );
    assert!(replayed || tally.get("repaired logs") > 20, "{tally:?}");
}

#[test]
fn the_checker_finds_an_acknowledgement_before_the_flush() {
    let found = (0..20).any(|seed| {
        let mut workload = Workload::new(seed);
        workload.acknowledge_early = true;
        workload.record();
        for _ in 0..20 {
            workload.act();
            workload.drive();
        }
        let judged = every_crash(seed, workload, 2_000);
        judged.is_err_and(|broken| broken.what.contains("was acknowledged, and only"))
    });
    assert!(found);
}

/// Runs so many crashes in a row, some of them with a failing recovery before the one
/// that succeeds; returns how many batches were issued.
fn crash_repeatedly(seed: u64, crashes: u64) -> u64 {
    let mut workload = Workload::new(seed);
    let mut issued = 0;
    for _ in 0..crashes {
        for _ in 0..workload.rng.below(80) {
            workload.act();
            if workload.rng.below(3) > 0 {
                workload.drive();
            }
        }
        issued += workload.issued;
        workload = crash(workload);
    }
    issued
}

fn crash(workload: Workload) -> Workload {
    let (acknowledged, opened) = (
        workload.rig.log.durable_lsn().0,
        workload.rig.log.open_lsn().0,
    );
    let (disk, config, mut rng) = (workload.rig.disk, workload.config, workload.rng);
    // Only the process dies: then everything that was begun reads back, and from then on it
    // must stay, although nobody had flushed it.
    if rng.below(3) > 0 {
        disk.crash(&mut || rng.next());
    }
    while rng.below(4) == 0 {
        disk.fail_at(1 + rng.below(40), Fault::Errno(libc::EIO));
        let _ = Log::recover(&disk, config.clone(), IDENTITY, false);
        disk.crash(&mut || rng.next());
    }
    let (rig, recovered) = Rig::reopen(disk, config, true).unwrap();
    let last = recovered.report.last_lsn.0;
    assert!(
        (acknowledged..=opened).contains(&last),
        "{last} of {acknowledged}..={opened}"
    );
    assert_eq!(recovered.report.corrupt, []);
    let mut recorder = workload.recorder;
    recorder.cut(last);
    equals(&recorder.now, &rig, &recovered, Commit::Exact).unwrap();
    Workload::resume(rng, rig, recorder)
}

#[test]
fn repeated_crashes_lose_nothing_and_add_nothing() {
    let seeds = from_environment("LOG_SEEDS").unwrap_or(100);
    let first = from_environment("LOG_SEED");
    let mut issued = 0;
    for seed in first.map_or(0..seeds, |seed| seed..seed + 1) {
        let lived = std::panic::catch_unwind(|| crash_repeatedly(seed, 12));
        issued += lived.unwrap_or_else(|panic| {
            eprintln!("replay with: LOG_SEED={seed} cargo test -p curia-wal --lib tests::crash");
            std::panic::resume_unwind(panic);
        });
    }
    assert!(
        first.is_some() || issued > 20 * seeds,
        "the lives were too quiet: {issued} batches"
    );
}
