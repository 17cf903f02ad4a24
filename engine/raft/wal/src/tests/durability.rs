//! Tests of single rules about what a restart or a power loss keeps.

use curia_io::{BLOCK_BYTES, SegmentNo, mem::Survival};

use super::*;
use crate::fault_tests::workload::forge;

/// A log with entries of term 1 up to `last`, each in a batch of one block.
fn filled(last: u64) -> Rig {
    let mut rig = Rig::new(LogConfig {
        free_segments_max: 0,
        ..small()
    });
    for index in 1..=last {
        rig.append(S0, index, 1, b"x");
        rig.run();
    }
    rig
}

#[test]
fn what_a_recovery_has_read_survives_a_power_loss() {
    let mut rig = filled(1);
    rig.append(S0, 2, 1, b"unflushed");
    for write in rig.ops() {
        assert!(rig.disk.begin(write).is_ok());
    }
    let (rig, recovered) = rig.restart();
    assert_eq!(recovered.shards[&S0].last_index, Index(2));
    rig.disk.crash_as(Survival::Nothing, &mut || 0);
    assert_eq!(rig.restart().1.shards[&S0].last_index, Index(2));
}
curia_fault::pins!(what_a_recovery_has_read_survives_a_power_loss: RecoveryDoesNotFlush);

#[test]
fn entries_that_were_cut_off_do_not_return() {
    let mut rig = filled(3);
    rig.log.cut(S0, Index(2));
    rig.run();
    assert_eq!(rig.restart().1.shards[&S0].last_index, Index(1));
}
curia_fault::pins!(entries_that_were_cut_off_do_not_return: CutForgotten);

#[test]
fn a_snapshot_keeps_only_the_later_entries_of_its_own_history() {
    for (term, last) in [(1, 3), (2, 2)] {
        let mut rig = filled(3);
        rig.log
            .put_checkpoint(S0, checkpoint(hard_state(term, 0, 2), 2, term));
        rig.run();
        assert_eq!(rig.restart().1.shards[&S0].last_index, Index(last));
    }
}
curia_fault::pins!(a_snapshot_keeps_only_the_later_entries_of_its_own_history: ConflictKeptBehindSnapshot);

#[test]
fn segments_stay_until_the_checkpoint_that_frees_them_is_durable() {
    let mut rig = filled(100);
    rig.log
        .put_checkpoint(S0, checkpoint(hard_state(1, 0, 100), 100, 1));
    for op in rig.ops() {
        if !matches!(op, LogOp::Write { .. }) {
            rig.disk.execute(op);
        }
    }
    assert_eq!(rig.restart().0.entries(S0).len(), 100);
}
curia_fault::pins!(segments_stay_until_the_checkpoint_that_frees_them_is_durable: SegmentFreedEarly);

#[test]
fn a_header_in_a_value_does_not_make_a_torn_write_corruption() {
    let mut rig = filled(1);
    let file = SegmentNo(1).file_name();
    let before = rig.disk.contents(&file);
    rig.append(S0, 2, 1, b"x");
    let mut value = vec![0; BLOCK_BYTES + 500];
    forge(&rig.log, &mut value);
    rig.append(S0, 3, 1, &value);
    rig.run();
    let lost = BLOCK_BYTES..2 * BLOCK_BYTES;
    rig.disk.edit(&file, |bytes| {
        bytes[lost.clone()].copy_from_slice(&before[lost])
    });
    assert_eq!(rig.restart().1.shards[&S0].last_index, Index(1));
}
curia_fault::pins!(a_header_in_a_value_does_not_make_a_torn_write_corruption: ForgedBatchBelieved);
