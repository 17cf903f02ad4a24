//! Tests of a leader that applies entries before its own write.

use super::*;
use crate::UNWRITTEN_BYTES_MAX;

impl Rig {
    /// The leader of three, with a write in flight that does not end.
    fn stalled() -> (Self, Vec<curia_io::LogOp>) {
        let mut rig = Self::new(3);
        rig.lead();
        rig.replica.apply_unwritten(Some(|_| true));
        rig.propose(1, 1);
        let mut ops = Vec::new();
        rig.log.take_ops(rig.now, &mut ops);
        (rig, ops)
    }

    fn propose(&mut self, entries: usize, bytes: usize) -> Output {
        let mut commands = vec![Bytes::from(vec![0; bytes]); entries];
        self.replica.propose(&mut commands).unwrap();
        self.drain_without_disk()
    }

    /// Both followers acknowledge the entries up to `index`.
    fn acknowledge(&mut self, index: Index) -> Output {
        for from in [2, 3] {
            self.take(from, of_kind(MessageType::MsgAppendResponse, 2, index.0, 0));
        }
        self.drain_without_disk()
    }

    fn drain_without_disk(&mut self) -> Output {
        let mut all = Output::default();
        while self.replica.has_ready() {
            let mut out = Output::default();
            self.replica.drain(self.now, &mut self.log, &mut out);
            if let Some(last) = out.committed.last() {
                self.replica.applied(Index(last.index));
            }
            all.send.append(&mut out.send);
            all.committed.append(&mut out.committed);
        }
        all
    }
}

#[test]
fn entries_beyond_unwritten_bytes_max_or_the_window_wait_for_the_write() {
    const ENTRY_BYTES: usize = 512 << 10;
    for (window_bytes, bytes_max) in [(usize::MAX, UNWRITTEN_BYTES_MAX), (2 << 20, 2 << 20)] {
        let (mut rig, ops) = Rig::stalled();
        rig.replica.set_window_bytes(window_bytes);
        let fitting = bytes_max / ENTRY_BYTES;
        rig.propose(fitting + 3, ENTRY_BYTES);
        let last = rig.replica.last_index();
        assert_eq!(rig.acknowledge(last).committed.len(), 1 + fitting);
        for op in ops {
            rig.log.done(rig.now, rig.disk.execute(op)).unwrap();
        }
        let rest = rig.drain().committed;
        let rest: Vec<u64> = rest.iter().map(|entry| entry.index).collect();
        assert_eq!(rest, [last.0 - 2, last.0 - 1, last.0]);
        let replica = &rig.replica;
        assert_eq!(
            (replica.settled_index(), replica.unwritten_bytes()),
            (last, 0)
        );
    }
}

#[test]
fn during_a_stall_appends_gather_until_the_earlier_entries_are_committed() {
    let (mut rig, _write) = Rig::stalled();
    let lengths = |out: Output| -> Vec<usize> {
        let to_second = out.send.iter().filter(|it| it.to == ServerId(2));
        let lengths = to_second.map(|it| it.envelope.message.entries.len());
        lengths.filter(|entries| *entries > 0).collect()
    };
    rig.acknowledge(Index(2));
    for _ in 0..3 {
        let sent = rig.replica.last_index();
        for _ in 0..3 {
            assert_eq!(lengths(rig.propose(1, 1)), [0; 0]);
        }
        assert_eq!(lengths(rig.acknowledge(sent)), [3]);
    }
}

#[test]
fn a_snapshot_replaces_the_unwritten_entries_of_a_deposed_leader() {
    let (mut rig, ops) = Rig::stalled();
    let last = rig.replica.last_index();
    assert_eq!(rig.acknowledge(last).committed.len(), 1);
    let mut offer = of_kind(MessageType::MsgSnapshot, 3, 0, 0);
    let metadata = offer.mut_snapshot().mut_metadata();
    (metadata.index, metadata.term) = (9, 3);
    rig.take(2, offer);
    assert!(rig.drain_without_disk().committed.is_empty());
    rig.replica.applied(Index(9));
    assert_eq!(rig.replica.applied_index(), last);
    for op in ops {
        rig.log.done(rig.now, rig.disk.execute(op)).unwrap();
    }
    assert!(rig.drain().committed.is_empty());
    assert_eq!(rig.replica.settled_index(), Index(9));
}
