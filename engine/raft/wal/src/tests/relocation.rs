//! Tests of relocation: old entries are moved when that frees the log, and relocation terminates.

use curia_io::{BLOCK_BYTES, mem::Fault};

use super::*;

/// Times that a log which is given nothing new may have work for its device: many times its length in blocks.
const ROUNDS_MAX: usize = 5_000;

fn of_segments(segments: u64) -> LogConfig {
    LogConfig {
        log_bytes_max: segments * small().segment_bytes,
        ..small()
    }
}

/// As [`Rig::run`], with time passing; fails where that would never return. What a full disk refuses is no work.
fn come_to_rest(rig: &mut Rig) {
    for _ in 0..ROUNDS_MAX {
        rig.now += 1_000_000_000;
        let mut worked = false;
        for op in rig.ops() {
            let done = rig.disk.execute(op);
            worked |= done.result.is_ok();
            rig.log.done(rig.now, done).unwrap();
        }
        if !worked {
            return;
        }
    }
    panic!("a log that is given nothing new writes without end");
}

/// Appends entries of so many bytes to [`S0`], four in a turn, until it may not; returns the last.
fn fill(rig: &mut Rig, bytes: usize) -> u64 {
    let mut index = 0;
    while rig.log.space() == Space::Ok {
        for _ in 0..4 {
            index += 1;
            rig.append(S0, index, 1, &data(index, 1, bytes));
        }
        assert!(index < 2000, "its bound means nothing");
        come_to_rest(rig);
    }
    index
}

/// So many entries that [`S1`] cannot commit.
fn held_back(entries: u64) -> Vec<(u64, u64, Vec<u8>)> {
    let entry = |index| (index, 1, data(index, 1, 900));
    (1..=entries).map(entry).collect()
}

/// Far apart, as between votes: each is read, and written again, by itself.
fn hold_back(rig: &mut Rig, entries: u64) {
    for (index, term, data) in held_back(entries) {
        rig.append(S1, index, term, &data);
        for _ in 0..4 {
            rig.log.put_hard_state(S1, hard_state(1, 1, 0), true);
            rig.run();
        }
    }
}

/// A few uncommitted entries must not pin a log that elections without a commit fill with votes, or it
/// would have no space for the vote that ends them.
#[test]
fn elections_without_a_commit_do_not_fill_the_log() {
    elect_in_vain(true);
}

/// A start allows one log's length of relocation, which would hide whether votes add to the allowance.
#[test]
fn votes_earn_the_carrying_that_they_need() {
    elect_in_vain(false);
}

fn elect_in_vain(restarts: bool) {
    let config = of_segments(6);
    let mut rig = Rig::new(config.clone());
    for index in 1..=20 {
        rig.append(S0, index, 1, &data(index, 1, 900));
        rig.append(S1, index, 1, &data(index, 1, 300));
        rig.run();
    }
    for term in 2..3_000 {
        rig.log
            .put_hard_state(S0, hard_state(term, term % 3, 0), true);
        // Every other election is won; the entry that its leader begins with replaces an older one.
        if term % 2 == 0 {
            rig.append(S0, 21, term, b"");
        }
        let lsn = rig.log.open_lsn();
        rig.now += 1_000_000;
        rig.run();
        assert!(
            rig.log.durable_lsn() >= lsn,
            "the vote of term {term} waits"
        );
        assert_eq!(rig.log.space(), Space::Ok);
        assert!(rig.log.stats().disk_bytes <= config.log_bytes_max);
        if restarts && term % 500 == 0 {
            let entries = rig.entries(S0);
            rig = Rig::reopen(rig.disk, config.clone(), true).unwrap().0;
            assert_eq!(rig.entries(S0), entries);
        }
    }
    for (shard, bytes) in [(S0, 900), (S1, 300)] {
        let kept = (1..=20).map(|index| (index, 1, data(index, 1, bytes)));
        assert_eq!(rig.range(shard, 1, 20), kept.collect::<Vec<_>>());
    }
}

/// Long entries may waste two segments wherever they are relocated. The heads of the segments that
/// relocation begins add nothing to its allowance, or an idle log would rewrite itself for ever.
#[test]
fn relocation_stops_when_it_does_not_shorten_the_log() {
    for bytes in [4_000, 9_000, 13_000] {
        let mut rig = Rig::new(of_segments(16));
        let last = fill(&mut rig, bytes);
        let all = (1..=last).map(|index| (index, 1, data(index, 1, bytes)));
        assert_eq!(rig.entries(S0), all.collect::<Vec<_>>());
    }
}

/// A snapshot also starts relocation, because in a full log no segment ends. Here one shard fills the log
/// and its snapshot makes nearly all of it unneeded, but another shard has one uncommitted entry in the
/// oldest segment. The log must accept writes again without a restart.
#[test]
fn a_snapshot_frees_a_full_log_that_an_entry_of_another_shard_holds_back() {
    // With the long entries, the allowance has been used up without effect by then.
    for (segments, bytes) in [(6, 3_000), (16, 9_000)] {
        let mut rig = Rig::new(of_segments(segments));
        rig.append(S1, 1, 1, b"never committed");
        let last = fill(&mut rig, bytes);
        rig.log
            .put_checkpoint(S0, checkpoint(hard_state(1, 1, last), last, 1));
        come_to_rest(&mut rig);
        assert_eq!(rig.log.space(), Space::Ok, "entries of {bytes} bytes");
        let (rig, _) = rig.restart();
        assert_eq!(rig.entries(S1), [(1, 1, b"never committed".to_vec())]);
    }
}

/// The shortest segment that a server can be given: its reserve has room for 16 blocks.
const SHORTEST_SEGMENT_BYTES: u64 = 2 << 20;
/// More entries than that reserve holds.
const MANY: u64 = 30;

/// A log one segment short of its bound, on a disk that has no room for that one.
fn on_a_full_disk(entries: u64) -> Rig {
    full(Some(3 * SHORTEST_SEGMENT_BYTES), entries)
}

/// A log that takes no more entries. [`S1`] has so many in the oldest segment; [`S0`] has all else, and its snapshot
/// is about to be written down.
fn full(disk_bytes: Option<u64>, entries: u64) -> Rig {
    let mut rig = Rig::new(LogConfig {
        segment_bytes: SHORTEST_SEGMENT_BYTES,
        log_bytes_max: 4 * SHORTEST_SEGMENT_BYTES,
        // Marks would waste enough of it for relocation to begin before the snapshot.
        idle_mark_ns: u64::MAX / 2,
        ..LogConfig::default()
    });
    rig.disk.set_capacity(disk_bytes);
    hold_back(&mut rig, entries);
    let last = fill(&mut rig, 3_800);
    assert_eq!(rig.log.stats().entries, entries + last, "none was carried");
    rig.log
        .put_checkpoint(S0, checkpoint(hard_state(1, 1, last), last, 1));
    rig
}

fn vote(rig: &mut Rig, term: u64) {
    rig.log.put_hard_state(S1, hard_state(term, 1, 0), true);
    let lsn = rig.log.open_lsn();
    come_to_rest(rig);
    assert!(rig.log.durable_lsn() >= lsn, "the vote of {term} waits");
}

/// Relocation must not use the reserve of a full disk and then wait for a segment that cannot be created.
/// Every vote would wait behind it, and so would the checkpoint that frees the log.
#[test]
fn carrying_leaves_a_full_disk_its_reserve() {
    let mut rig = on_a_full_disk(MANY);
    (2..10).for_each(|term| vote(&mut rig, term));
    assert_ne!(rig.log.space(), Space::Ok);
    rig.log
        .put_checkpoint(S1, checkpoint(hard_state(9, 1, MANY), MANY, 1));
    come_to_rest(&mut rig);
    assert_eq!(rig.log.space(), Space::Ok);
}

/// Whatever their number, entries are either relocated and free the log, or leave it as it was.
#[test]
fn as_many_entries_as_fit_into_the_reserve_free_a_log_on_a_full_disk() {
    let frees = |entries| {
        let mut rig = on_a_full_disk(entries);
        come_to_rest(&mut rig);
        (2..6).for_each(|term| vote(&mut rig, term));
        assert_eq!(rig.entries(S1), held_back(entries));
        rig.log.space() == Space::Ok
    };
    let freed: Vec<bool> = (1..20).step_by(2).map(frees).collect();
    assert!(freed[0] && !freed[freed.len() - 1], "{freed:?}");
}

/// The room that was there when the entries were asked of the disk is gone when they come.
#[test]
fn carrying_stops_when_other_records_take_its_room() {
    let mut rig = on_a_full_disk(3);
    let ops = rig.ops().into_iter();
    let (reads, others): (Vec<_>, _) = ops.partition(|op| matches!(op, LogOp::Read { .. }));
    let execute = |rig: &mut Rig, ops: Vec<LogOp>| {
        for op in ops {
            let done = rig.disk.execute(op);
            rig.log.done(rig.now, done).unwrap();
        }
    };
    assert_eq!(reads.len(), 1);
    execute(&mut rig, others);
    // One block is left.
    let end = SHORTEST_SEGMENT_BYTES - rig.log.config().close_below_bytes();
    let blocks = (end - rig.log.used_bytes()) / BLOCK_BYTES as u64;
    (2..=blocks).for_each(|term| vote(&mut rig, term));
    execute(&mut rig, reads);
    come_to_rest(&mut rig);
    vote(&mut rig, blocks + 1);
}

#[test]
fn carrying_gets_a_segment_beyond_the_bound_of_the_log() {
    let mut rig = full(None, MANY);
    come_to_rest(&mut rig);
    assert_eq!(rig.log.space(), Space::Ok);
    assert!(rig.log.stats().disk_bytes <= rig.log.config().log_bytes_max);
}

#[test]
fn carrying_goes_on_when_a_full_disk_has_room_again() {
    let mut rig = on_a_full_disk(MANY);
    come_to_rest(&mut rig);
    assert_eq!(rig.log.stats().segments_live, 3);
    rig.disk.set_capacity(None);
    come_to_rest(&mut rig);
    assert!(rig.log.stats().segments_live <= 2, "the others are freed");
    assert_eq!(rig.restart().0.entries(S1), held_back(MANY));
}

/// Relocation retries a failed read, because in a full log nothing else restarts it. An entry that cannot
/// be read at all still pins the log, and is not read endlessly.
#[test]
fn a_read_that_fails_once_does_not_end_the_carrying() {
    for (failures, frees) in [(1, true), (u32::MAX, false)] {
        let mut rig = full(None, 1);
        let mut reads = 0;
        for _ in 0..20 {
            for op in rig.ops() {
                if matches!(op, LogOp::Read { .. }) {
                    reads += 1;
                    if reads <= failures {
                        rig.disk.fail_at(1, Fault::Errno(libc::EIO));
                    }
                }
                let done = rig.disk.execute(op);
                rig.log.done(rig.now, done).unwrap();
            }
        }
        assert_eq!((reads, rig.log.space() == Space::Ok), (2, frees));
    }
}
