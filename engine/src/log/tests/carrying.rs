//! Old entries are carried when that frees the log, and carrying comes to an end.

use super::*;

/// Times that a log which is given nothing new may have work for its device: many times its length in blocks.
const ROUNDS_MAX: usize = 5_000;

fn of_segments(segments: u64) -> LogConfig {
    LogConfig {
        log_bytes_max: segments * small().segment_bytes,
        ..small()
    }
}

/// As [`Rig::run`], with time passing; fails where that would never return.
fn come_to_rest(rig: &mut Rig) {
    for _ in 0..ROUNDS_MAX {
        rig.now += 1_000_000_000;
        let ops = rig.ops();
        if ops.is_empty() {
            return;
        }
        for op in ops {
            let done = rig.disk.execute(op);
            rig.log.done(rig.now, done).unwrap();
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

/// A few entries that nobody could commit held back a log that elections without a commit filled with
/// votes, until it had no space for the vote that would have ended them.
#[test]
fn elections_without_a_commit_do_not_fill_the_log() {
    elect_in_vain(true);
}

/// A start allows a log's length of carrying, which hid whether votes earn any.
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

/// Found by the fuzzer `log_lives`: long entries wasted two segments however they were carried, and the heads
/// of the segments that carrying began allowed more of it. A log at rest wrote itself again for ever.
#[test]
fn a_log_that_carrying_makes_no_shorter_comes_to_rest() {
    for bytes in [4_000, 9_000, 13_000] {
        let mut rig = Rig::new(of_segments(16));
        let last = fill(&mut rig, bytes);
        let all = (1..=last).map(|index| (index, 1, data(index, 1, bytes)));
        assert_eq!(rig.entries(S0), all.collect::<Vec<_>>());
    }
}

/// Found by reading: carrying was thought of only when a segment ended, and in a full log none does. One shard
/// filled the log, and its image made nearly all of it needless; but another had one entry in the oldest
/// segment that it could not commit. The server took no writes until it was started again.
#[test]
fn an_image_frees_a_full_log_that_an_entry_of_another_shard_holds_back() {
    // With the long ones, all that was allowed has been carried in vain by then.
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
