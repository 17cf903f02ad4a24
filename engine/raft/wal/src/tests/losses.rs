//! Tests of what recovery concludes about a shard when a batch with its records is lost.

use curia_io::BLOCK_BYTES;

use super::*;
use crate::format::FORMAT_VERSION_MIN;

const BLOCK: u64 = BLOCK_BYTES as u64;

/// A bit of the records of the batch that begins in this block of the first segment.
fn damage_records(rig: &Rig, block: u64) {
    let bit = (block * BLOCK + 512 + 9) * 8;
    rig.disk.flip(&curia_io::SegmentNo(1).file_name(), bit);
}

fn with_peers(rig: &Rig) -> (Rig, Recovered) {
    Rig::reopen(rig.disk.clone(), small(), false).unwrap()
}

/// A snapshot that is installed in a shard without entries moves the shard's end, and the batch header must
/// say so. Otherwise, with that batch's records damaged and a later vote intact, the server would assume
/// the earlier end and could vote for a candidate that lacks committed entries.
#[test]
fn a_lost_snapshot_of_a_shard_without_entries_leaves_its_end_in_doubt() {
    let mut rig = Rig::new(small());
    rig.log
        .put_checkpoint(S0, checkpoint(hard_state(1, 7, 0), 0, 0));
    rig.append(S1, 1, 1, &data(1, 1, 900));
    rig.run();
    // The entry makes the batch longer than the sector with its header.
    rig.append(S1, 2, 1, &data(2, 1, 900));
    rig.log
        .put_checkpoint(S0, checkpoint(hard_state(3, 7, 10), 10, 3));
    rig.run();
    rig.log.put_hard_state(S0, hard_state(4, 8, 10), true);
    rig.run();
    damage_records(&rig, 1);
    let (_, recovered) = with_peers(&rig);
    let shard = &recovered.shards[&S0];
    assert_eq!(shard.last_index, Index(0));
    assert!(shard.hard_state_in_doubt, "an older end is believed");
    assert_eq!(shard.gaps.last().map(|gap| gap.last), Some(None));
}

/// A batch that replaced entries is lost, and there already is a gap after those entries. What follows
/// cannot be compared with what is missing, so the replaced entries before the gap must not be accepted.
#[test]
fn replaced_entries_before_an_older_gap_are_not_believed() {
    let mut rig = Rig::new(small());
    rig.log.put_hard_state(S0, hard_state(1, 7, 1), true);
    for index in 1..=2 {
        rig.append(S0, index, 1, &data(index, 1, 900));
    }
    rig.run();
    // The first gap: entry 3.
    let first = rig.log.tail.offset / BLOCK;
    rig.append(S0, 3, 1, &data(3, 1, 900));
    rig.run();
    rig.append(S0, 4, 1, &data(4, 1, 900));
    rig.run();
    // Entries from 2 on are replaced.
    let second = rig.log.tail.offset / BLOCK;
    rig.append(S0, 2, 2, &data(2, 2, 900));
    rig.append(S0, 3, 2, &data(3, 2, 900));
    rig.run();
    rig.append(S0, 4, 2, &data(4, 2, 900));
    rig.run();
    damage_records(&rig, first);
    damage_records(&rig, second);
    let (_, recovered) = with_peers(&rig);
    let gap = Gap {
        first: Index(2),
        last: Some(Index(3)),
        next: Some((Index(4), Term(2))),
    };
    assert_eq!(recovered.shards[&S0].gaps, [gap]);
}

/// A server under repair is damaged again, so that all that remains of a shard is an entry that its peers
/// restored. The shard must be in doubt: as an empty log of term 0 it would vote for any candidate in any
/// term.
#[test]
fn a_shard_known_only_from_a_restored_entry_is_not_trusted() {
    let mut rig = Rig::new(small());
    let damage = |rig: &Rig, segment: u64, block: u64| {
        let name = curia_io::SegmentNo(segment).file_name();
        rig.disk.flip(&name, (block * BLOCK + 9) * 8);
    };
    rig.log.put_hard_state(S0, hard_state(5, 7, 1), true);
    for index in 1..=3 {
        rig.append(S0, index, 5, &data(index, 5, 900));
        rig.run();
    }
    damage(&rig, 1, 1);
    let (mut rig, recovered) = with_peers(&rig);
    assert_eq!(recovered.shards[&S0].gaps.len(), 1);
    // The segment that begins now lists all shards once more.
    rig.append(S1, 1, 1, b"x");
    rig.run();
    let restored = rig.log.tail;
    assert_eq!((restored.segment.0, restored.offset), (2, BLOCK));
    let entry = Entry {
        index: Index(2),
        term: Term(5),
        kind: 0,
        data: data(2, 5, 900).into(),
    };
    rig.log.fill_gap(S0, &[entry]);
    rig.run();
    for (segment, block) in [(1, 0), (1, 2), (1, 3), (2, 0)] {
        damage(&rig, segment, block);
    }
    let (_, recovered) = with_peers(&rig);
    assert_eq!(recovered.report.batches, 1);
    let shard = &recovered.shards[&S0];
    assert!(shard.hard_state_in_doubt, "{shard:?}");
}

/// A server that lost its last entries is given the first of them, and then loses the segment head that
/// records its doubt. That entry must not be taken for the end of the log, or the server would vote without
/// a committed entry that it had acknowledged.
#[test]
fn an_entry_of_a_repair_that_is_not_over_ends_no_doubt() {
    let mut rig = Rig::new(small());
    let mut long = checkpoint(hard_state(1, 7, 0), 0, 0);
    long.configuration = vec![1; 600].into();
    rig.log.put_checkpoint(S0, long);
    rig.run();
    let lost = rig.log.tail.offset / BLOCK;
    for index in 1..=2 {
        rig.append(S0, index, 1, &data(index, 1, 900));
    }
    rig.run();
    damage_records(&rig, lost);
    let (mut rig, _) = with_peers(&rig);
    rig.append(S1, 1, 1, b"x");
    rig.run();
    rig.append(S0, 1, 1, &data(1, 1, 900));
    rig.run();
    let head = rig.log.tail.segment.file_name();
    rig.disk.flip(&head, (512 + 9) * 8);
    let (_, recovered) = with_peers(&rig);
    let missing = Gap {
        first: Index(2),
        last: None,
        next: None,
    };
    assert_eq!(recovered.shards[&S0].gaps, [missing]);
}

/// The first batch of the last segment, which lists every shard, is damaged; the previous segment still has
/// all of it, so a server without peers opens. A snapshot must not free that segment before the next list
/// is written, because it holds the only record of an idle shard's vote.
#[test]
fn the_last_list_of_all_shards_that_can_be_read_is_kept() {
    let mut rig = Rig::new(small());
    let mut long = checkpoint(hard_state(1, 0, 0), 0, 0);
    long.configuration = vec![1; 600].into();
    rig.log.put_checkpoint(S0, long);
    rig.log.put_hard_state(S1, hard_state(4, 7, 0), true);
    rig.run();
    let fill = |rig: &mut Rig| loop {
        let index = rig.log.last_index(S0).0 + 1;
        rig.append(S0, index, 1, &data(index, 1, 900));
        rig.run();
        if rig.log.tail.offset == 0 {
            return index;
        }
    };
    fill(&mut rig);
    // The mark of an idle log begins the next segment.
    rig.now += 1_000_000_000;
    rig.run();
    rig.append(S0, rig.log.last_index(S0).0 + 1, 1, b"x");
    rig.run();
    let last = rig.log.last_index(S0).0;
    let head = curia_io::SegmentNo(2).file_name();
    rig.disk.flip(&head, (512 + 9) * 8);
    let alone = |disk: MemDisk| Rig::reopen(disk, small(), true).expect("all of it is there");
    let (mut rig, _) = alone(rig.disk.clone());
    let state = hard_state(1, 0, last);
    rig.log.put_checkpoint(S0, checkpoint(state, last, 1));
    rig.run();
    fill(&mut rig);
    let (_, recovered) = alone(rig.disk.clone());
    assert_eq!(recovered.shards[&S1].checkpoint.hard_state.vote, 7);
}

/// In format version 1, a batch header does not show that a snapshot moved the end of an empty shard.
#[test]
fn of_an_older_log_every_lost_state_may_have_been_another_end() {
    use crate::format::{BatchHeader, FORMAT_VERSION};
    let mut rig = Rig::new(small());
    rig.log.put_hard_state(S1, hard_state(1, 7, 0), true);
    rig.run();
    let mut head = rig.disk.contents(&curia_io::SegmentNo(1).file_name());
    head.truncate(512);
    let cut = |head: &[u8]| BatchHeader::decode(head).unwrap().cut_shards;
    assert_eq!((u16::from(head[8]), cut(&head)), (FORMAT_VERSION, 0));
    head[8] = FORMAT_VERSION_MIN as u8;
    assert_eq!(cut(&head), 0b10);
}
