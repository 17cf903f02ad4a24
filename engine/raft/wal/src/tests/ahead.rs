//! Tests of the segments that a growing log prepares during its pauses.

use super::*;

const MIB: u64 = 1 << 20;

/// A log that has written `mib` MiB without a pause, and may take `disk_bytes`.
fn written(mib: u64, disk_bytes: u64) -> Rig {
    let mut rig = Rig::new(LogConfig {
        segment_bytes: 2 * MIB,
        free_segments_max: 64,
        ..LogConfig::default()
    });
    rig.log.set_disk_bytes_max(Some(disk_bytes));
    rig.write_mib(mib);
    assert_eq!(rig.prepared(), 1);
    rig
}

impl Rig {
    fn write_mib(&mut self, mib: u64) {
        for _ in 0..2 * mib {
            self.append(S0, self.log.last_index(S0).0 + 1, 1, &[7; 512 << 10]);
            self.run();
        }
    }

    fn pause(&mut self) {
        for _ in 0..2 {
            self.now += self.log.config().idle_mark_ns;
            self.run();
        }
    }

    fn prepared(&self) -> u64 {
        let stats = self.log.stats();
        stats.disk_bytes / (2 * MIB) - stats.segments_live
    }
}

#[test]
fn a_pause_prepares_segments_that_later_writes_use_also_after_a_restart() {
    let mut rig = written(32, 1 << 40);
    rig.pause();
    assert_eq!(rig.prepared(), 5);
    let (mut rig, recovered) = rig.restart();
    assert_eq!((rig.prepared(), recovered.report.corrupt.len()), (5, 0));
    rig.write_mib(6);
    assert_eq!(rig.log.stats().zero_fill_bytes, 0);
    assert_eq!(rig.restart().1.shards[&S0].last_index, Index(76));
}

#[test]
fn a_log_that_is_hardly_used_or_on_a_small_disk_has_one_prepared_segment() {
    for mut rig in [written(4, 1 << 40), written(32, 256 * MIB)] {
        rig.pause();
        assert_eq!(rig.prepared(), 1);
    }
}

#[test]
fn a_segment_that_is_not_needed_yet_fails_once_and_takes_no_room() {
    let mut rig = written(32, 1 << 40);
    rig.disk.set_capacity(Some(rig.log.stats().disk_bytes));
    rig.pause();
    rig.pause();
    assert_eq!((rig.prepared(), rig.log.stats().prepare_failures), (1, 1));
    assert!(rig.log.room_bytes() > Some(1 << 39) && rig.log.pinned().is_empty());
}
