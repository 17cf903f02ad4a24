//! Computes how many bytes a leader may propose, from the room that the voters report.
//!
//! An entry that no quorum can store would block all later ones, including the deletions that make room. Reports
//! are some hundred milliseconds old, in which clients can write more than a small disk holds. So each report
//! names the index that it applies to, and everything after that index is subtracted.

use std::collections::VecDeque;

use curia_membership::Disk;

/// Bytes by which new sessions and locks may exceed the credit.
pub const COORDINATION_BYTES: i64 = 1 << 20;
/// The credit where no limit is known.
pub const UNLIMITED: i64 = i64::MAX / 2;
/// The credit where the log is full.
pub const EXHAUSTED: i64 = i64::MIN / 2;
/// Samples that are kept, one per tick with writes. An older report is compared with the oldest.
const SAMPLES_MAX: usize = 64;

/// The bytes that a replica had applied at some recent indexes.
#[derive(Debug)]
pub struct AppliedBytes(VecDeque<(u64, u64)>);

impl Default for AppliedBytes {
    fn default() -> Self {
        Self(VecDeque::with_capacity(SAMPLES_MAX))
    }
}

impl AppliedBytes {
    /// Records that `total` bytes had been applied at `index`.
    pub fn sample(&mut self, index: u64, total: u64) {
        if self.0.back().is_some_and(|(last, _)| *last == index) {
            return;
        }
        if self.0.len() == SAMPLES_MAX {
            self.0.pop_front();
        }
        self.0.push_back((index, total));
    }

    /// What is left of a reported room at the last sample, bytes.
    pub fn left_of(&self, disk: &Disk) -> i64 {
        if disk.full && !disk.awaits_segment() {
            return EXHAUSTED;
        }
        let (Some(room), Some((_, now))) = (disk.room_bytes, self.0.back()) else {
            return UNLIMITED;
        };
        let later = self.0.partition_point(|(index, _)| *index <= disk.applied);
        let (_, then) = self.0[later.saturating_sub(1)];
        room.clamp(EXHAUSTED / 2, UNLIMITED) - (now - then) as i64
    }
}

/// The most that a quorum can take, given what is `left` on each voter that reports. If fewer than a quorum
/// report, each of them counts.
pub fn of_quorum(left: &mut [i64], quorum: usize) -> i64 {
    left.sort_unstable();
    let decisive = left.get(left.len().saturating_sub(quorum));
    decisive.copied().unwrap_or(UNLIMITED)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_applied_after_a_report_is_subtracted() {
        let mut applied = AppliedBytes::default();
        for (index, total) in [(10, 100), (20, 300), (30, 700)] {
            applied.sample(index, total);
        }
        let left = |index| {
            applied.left_of(&Disk {
                room_bytes: Some(1000),
                applied: index,
                ..Disk::default()
            })
        };
        assert_eq!([5, 19, 20, 30, 35].map(left), [400, 400, 600, 1000, 1000]);
        assert_eq!(applied.left_of(&Disk::default()), UNLIMITED);
    }

    #[test]
    fn a_full_log_is_exhausted_unless_it_reports_room() {
        let mut applied = AppliedBytes::default();
        applied.sample(0, 0);
        let left = |room_bytes| {
            applied.left_of(&Disk {
                full: true,
                room_bytes,
                ..Disk::default()
            })
        };
        let found = [None, Some(0), Some(9)].map(left);
        assert_eq!(found, [EXHAUSTED, EXHAUSTED, 9]);
    }

    #[test]
    fn a_minority_without_room_decides_only_while_the_quorum_needs_it() {
        assert_eq!(of_quorum(&mut [9, EXHAUSTED, 5], 2), 5);
        assert_eq!(of_quorum(&mut [9, -1], 2), -1);
        assert_eq!(of_quorum(&mut [9, 7], 3), 7);
    }
}
