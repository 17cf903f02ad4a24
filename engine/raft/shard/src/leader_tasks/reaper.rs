//! Decides which tombstones are reaped, and when.
//!
//! A tombstone has no time, so every replica samples the newest one at intervals. A new leader therefore goes on
//! where the last one was. While memory is short, each pass reaps about the older half, whatever its age.

use std::collections::VecDeque;

use bytes::Bytes;
use curia_fsm::{records::RecordOp, tombstones::Reap};
use curia_state::{Tables, tree::Keyed};

/// How long a deletion is remembered, ns (Consul's tombstone TTL, 15 minutes).
pub const TOMBSTONE_TTL_NS: u64 = 15 * 60 * 1_000_000_000;
/// Interval between two samples, ns (Consul's granularity).
pub const TOMBSTONE_GRANULARITY_NS: u64 = 30 * 1_000_000_000;
/// Most tombstones that one command examines.
pub const REAPED_AT_ONCE_MAX: usize = 4096;

/// The ages of one replica's tombstones, and a leader's progress in reaping them.
#[derive(Debug, Default)]
pub struct Reaper {
    /// Samples of (time in ns, index of the newest tombstone), oldest first. Only the first may be due.
    samples: VecDeque<(u64, u64)>,
    pass: Option<Pass>,
    /// Whether memory is short.
    pub(super) is_early: bool,
}

/// One pass over all tombstones.
#[derive(Debug)]
struct Pass {
    /// The highest index to reap.
    index: u64,
    /// The last key that was covered.
    after: Vec<u8>,
    is_early: bool,
}

fn is_due(now_ns: u64, sample: Option<&(u64, u64)>) -> bool {
    sample.is_some_and(|(at_ns, _)| now_ns >= at_ns + TOMBSTONE_TTL_NS)
}

fn newest(tables: &Tables) -> u64 {
    tables.tombstones.view().max_stamp(b"")
}

impl Reaper {
    /// Takes a sample if one is due.
    #[inline]
    pub(super) fn observe(&mut self, now_ns: u64, tables: &Tables) {
        let last = self.samples.back();
        if tables.tombstones.is_empty() {
            self.samples.clear();
        } else if last.is_none_or(|(at_ns, _)| now_ns >= at_ns + TOMBSTONE_GRANULARITY_NS) {
            self.samples.push_back((now_ns, newest(tables)));
            while is_due(now_ns, self.samples.get(1)) {
                self.samples.pop_front();
            }
        }
    }

    /// Whether [`Self::due`] would look at a batch of tombstones.
    pub(super) fn is_reaping(&self, now_ns: u64) -> bool {
        self.pass.is_some() || self.is_early || is_due(now_ns, self.samples.front())
    }

    #[cfg(debug_assertions)]
    pub(super) fn is_under_way(&self) -> bool {
        self.pass.is_some()
    }

    /// Gives up the pass. A later one covers its tombstones.
    pub(super) fn interrupt(&mut self) {
        self.pass = None;
    }

    /// The command that a leader should propose now, if any.
    pub(super) fn due(&mut self, now_ns: u64, tables: &Tables) -> Option<Bytes> {
        self.observe(now_ns, tables);
        let pass = self.pass.take().or_else(|| self.begin(now_ns, tables))?;
        let (up_to, _) = batch(tables, &pass.after)?;
        let reap = Reap {
            index: pass.index,
            start_after: pass.after,
            up_to: up_to.clone(),
        };
        self.pass = Some(Pass {
            after: up_to,
            ..pass
        });
        Some(match pass.is_early {
            true => reap.encode_early(),
            false => RecordOp::Tombstone(reap).encode(),
        })
    }

    fn begin(&mut self, now_ns: u64, tables: &Tables) -> Option<Pass> {
        let (index, is_early) = match is_due(now_ns, self.samples.front()) {
            true => (self.samples.pop_front()?.1, false),
            false if self.is_early => (batch(tables, b"")?.1.midpoint(newest(tables)), true),
            false => return None,
        };
        Some(Pass {
            index,
            after: Vec::new(),
            is_early,
        })
    }
}

/// The last key and the least index of the next batch of tombstones; `None` at the end.
fn batch(tables: &Tables, after: &[u8]) -> Option<(Vec<u8>, u64)> {
    let mut cursor = tables.tombstones.view().cursor();
    if !after.is_empty() {
        cursor.seek(&[after, &[0]].concat());
    }
    let (mut last, mut least, mut left) = (None, u64::MAX, REAPED_AT_ONCE_MAX);
    while left > 0
        && cursor.scan(|row| {
            (last, least) = (Some(row.clone()), least.min(row.index().0));
            left -= 1;
            left > 0
        })
    {}
    Some((last?.key().to_vec(), least))
}

#[cfg(test)]
mod tests {
    use curia_fsm::{FEATURE_LEVEL, Fsm};
    use curia_state::{IndexRow, KvRow, Store, schema};
    use wire::{Index, KvRowRef, Term};

    use super::*;

    const COUNT: u64 = 2 * REAPED_AT_ONCE_MAX as u64;

    /// A key `a/kept` from index 1, and so many tombstones from index 2 on.
    fn with_tombstones(count: u64) -> Fsm {
        let mut store = Store::new();
        let mut txn = store.begin();
        let kept = KvRowRef {
            key: b"a/kept",
            value: b"",
            flags: 0,
            create_index: Index(1),
            modify_index: Index(1),
            lock_index: 0,
            session: b"",
        };
        txn.put::<schema::Kvs>(KvRow::new(kept, &mut Vec::new()))
            .unwrap();
        for number in 0..count {
            let row = IndexRow::new(format!("a/{number:08}").as_bytes(), Index(number + 2));
            txn.put::<schema::Tombstones>(row).unwrap();
        }
        txn.commit();
        Fsm::from_parts(store, Index(COUNT + 1), Term(1), FEATURE_LEVEL)
    }

    /// Applies the commands of one pass, and returns their number.
    fn reap(reaper: &mut Reaper, now_ns: u64, fsm: &mut Fsm) -> usize {
        let mut commands = 0;
        while let Some(command) = reaper.due(now_ns, fsm.store().tables()) {
            let run = [(Index(fsm.applied().0.0 + 1), Term(1), command)];
            fsm.apply_run(&run, &mut Vec::new()).unwrap();
            commands += 1;
        }
        commands
    }

    #[test]
    fn tombstones_are_reaped_when_they_are_old_also_by_a_new_leader() {
        let (mut reaper, mut fsm) = (Reaper::default(), with_tombstones(COUNT));
        reaper.observe(1, with_tombstones(COUNT - 100).store().tables());
        reaper.observe(TOMBSTONE_GRANULARITY_NS + 1, fsm.store().tables());
        reaper.interrupt();
        assert_eq!(reap(&mut reaper, TOMBSTONE_TTL_NS, &mut fsm), 0);
        assert_eq!(reap(&mut reaper, TOMBSTONE_TTL_NS + 1, &mut fsm), 2);
        assert_eq!(fsm.store().tables().tombstones.len(), 100);
        assert_eq!(fsm.store().kv_prefix_index(b"a/k"), Index(1));
    }

    #[test]
    fn an_early_reap_takes_the_older_half_and_hides_no_deletion() {
        let (mut reaper, mut fsm) = (Reaper::default(), with_tombstones(COUNT));
        let before = fsm.store().kv_prefix_index(b"a/");
        reaper.is_early = true;
        reap(&mut reaper, 1, &mut fsm);
        assert_eq!(fsm.store().tables().tombstones.len() as u64, COUNT / 2);
        while !fsm.store().tables().tombstones.is_empty() {
            assert!(reap(&mut reaper, 1, &mut fsm) > 0);
        }
        assert_eq!(fsm.store().kv_prefix_index(b"a/"), before);
    }
}
