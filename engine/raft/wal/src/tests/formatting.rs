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

/// Fills `segments`, and frees them with a snapshot of a small state.
fn cycle(rig: &mut Rig, segments: u64) {
    let end = rig.log.segments.active().no.0 + segments;
    while rig.log.segments.active().no.0 < end {
        append(rig);
        rig.run();
        rig.log.scale_to(0);
    }
    let last = rig.log.last_index(S0).0;
    rig.log
        .put_checkpoint(S0, checkpoint(hard_state(1, 2, last), last, 1));
    rig.run();
}

#[test]
fn a_steady_log_formats_nothing_and_a_slower_one_gives_segments_back() {
    let mut rig = rig();
    cycle(&mut rig, 12);
    cycle(&mut rig, 12);
    let formatted = rig.log.stats().zero_fill_bytes;
    for segments in [12, 10, 12, 11, 12] {
        cycle(&mut rig, segments);
    }
    assert_eq!(rig.log.stats().zero_fill_bytes, formatted);

    for _ in 0..30 {
        cycle(&mut rig, 2);
    }
    let stats = rig.log.stats();
    assert!(stats.disk_bytes <= 7 * 2 * MIB, "{stats:?}");
}
