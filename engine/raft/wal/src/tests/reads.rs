//! Tests of failed reads of entries: one retry, and which errors count as corruption.

use curia_io::{SegmentNo, mem::Fault};

use super::*;

fn with_an_entry() -> Rig {
    let mut rig = Rig::new(small());
    rig.append(S0, 1, 1, b"entry");
    rig.run();
    rig
}

/// Reads the entry through ops; returns the result and the number of reads.
fn read_by_ops(rig: &mut Rig) -> (Result<Vec<Entry>, LogError>, usize) {
    let mut ops = Vec::new();
    let started = rig.log.start_read(S0, Index(1), Index(1), 1, &mut ops);
    let token = started.unwrap();
    for reads in 1..10 {
        assert!(matches!(ops[..], [LogOp::Read { .. }]), "{ops:?}");
        let done = rig.disk.execute(ops.remove(0));
        if rig.log.done(rig.now, done).unwrap() == Progress::Read(token) {
            return (rig.log.finish_read(token), reads);
        }
        ops = rig.ops();
    }
    panic!("the read is retried without end");
}

#[test]
fn a_read_that_fails_once_is_retried() {
    let mut rig = with_an_entry();
    rig.disk.fail_at(1, Fault::Errno(libc::EIO));
    assert_eq!(rig.range(S0, 1, 1), [(1, 1, b"entry".to_vec())]);
    rig.disk.fail_at(1, Fault::Errno(libc::EIO));
    let (entries, reads) = read_by_ops(&mut rig);
    assert_eq!((&entries.unwrap()[0].data[..], reads), (&b"entry"[..], 2));
}

#[test]
fn a_read_that_fails_twice_is_corruption() {
    let mut rig = with_an_entry();
    rig.disk
        .make_unreadable(&SegmentNo(1).file_name(), 0..u64::MAX);
    assert!(matches!(rig.read(S0, 1, 1), Err(LogError::Corrupt(_))));
    assert!(matches!(
        read_by_ops(&mut rig),
        (Err(LogError::Corrupt(_)), 2)
    ));
}

#[test]
fn an_error_that_says_nothing_about_the_data_is_not_corruption() {
    let mut rig = with_an_entry();
    rig.disk.fail_at(1, Fault::Errno(libc::EMFILE));
    assert!(matches!(rig.read(S0, 1, 1), Err(LogError::Io { .. })));
    rig.disk.fail_at(1, Fault::Errno(libc::EMFILE));
    assert!(matches!(
        read_by_ops(&mut rig),
        (Err(LogError::Io { .. }), 1)
    ));
}
