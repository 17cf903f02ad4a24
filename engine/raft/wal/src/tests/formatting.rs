//! Tests of when, and how fast, a log formats segments.

use super::*;

const MIB: u64 = 1 << 20;
const UNPACED: u64 = u64::MAX;

fn rig() -> Rig {
    Rig::new(LogConfig {
        segment_bytes: 2 * MIB,
        ..LogConfig::default()
    })
}

fn append(rig: &mut Rig) {
    rig.append(S0, rig.log.last_index(S0).0 + 1, 1, &[7; 100 << 10]);
}

/// Completes the writes, and leaves a preparation unanswered.
fn write_only(rig: &mut Rig) {
    for op in rig.ops() {
        if matches!(op, LogOp::Write { .. }) {
            rig.log.done(rig.now, rig.disk.execute(op)).unwrap();
        }
    }
}

/// A busy log that has just asked for its next segment.
fn preparing() -> Rig {
    let mut rig = rig();
    while !rig.log.awaits_segment() || rig.log.last_index(S0) == Index(0) {
        append(&mut rig);
        write_only(&mut rig);
    }
    assert!(rig.log.format_due_bytes() < MIB);
    rig
}

#[test]
fn the_next_segment_is_due_twice_as_fast_as_the_active_one_fills() {
    let mut rig = preparing();
    while rig.log.used_bytes() < MIB {
        assert_eq!(rig.log.format_due_bytes(), 2 * rig.log.used_bytes());
        append(&mut rig);
        write_only(&mut rig);
    }
    assert_eq!(rig.log.format_due_bytes(), UNPACED);
}

#[test]
fn a_batch_that_waits_for_the_segment_ends_the_pacing() {
    let mut rig = preparing();
    let active = rig.log.segments.active().no;
    while rig.log.segments.active().no == active {
        append(&mut rig);
    }
    assert!(rig.log.used_bytes() < MIB);
    assert_eq!(rig.log.format_due_bytes(), UNPACED);
}

#[test]
fn a_pause_ends_the_pacing_until_the_next_write() {
    let mut rig = preparing();
    rig.now += rig.log.config().idle_mark_ns;
    write_only(&mut rig);
    assert_eq!(rig.log.format_due_bytes(), UNPACED);
    append(&mut rig);
    assert!(rig.log.format_due_bytes() < 2 * MIB);
}

#[test]
fn a_short_disk_or_a_shutdown_ends_the_pacing() {
    let mut rig = preparing();
    rig.log.set_disk_bytes_max(Some(64 * MIB));
    assert_eq!(rig.log.format_due_bytes(), UNPACED);

    let mut rig = preparing();
    rig.log.shutdown_mark(rig.now, &mut Vec::new());
    assert_eq!(rig.log.format_due_bytes(), UNPACED);
}
