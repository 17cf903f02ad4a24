//! Divides the disk space of an executor among its log, its snapshots and new data.
//!
//! ```text
//!   | log, two segments at least | snapshot | next snapshot | reserve | slack |
//! ```
//!
//! Both snapshots are counted at the estimated size of the state. A snapshot in progress may become the old one
//! at any time, and the next one must fit beside it whether or not it has freed a segment.
//!
//! Invariant: as long as new data stays within [`DiskBudget::room_bytes`] and the log within
//! [`DiskBudget::log_bytes_max`], the slack stays above minus the reserve, so the next snapshot fits.

/// The fixed part of the reserve, bytes. It covers two copies of the last command before the refusals, and of
/// the sessions and locks that are [still admitted](super::credit::COORDINATION_BYTES).
pub const RESERVE_BYTES_MIN: u64 = 3 << 20;
/// The reserve also has this fraction of the space, for file system metadata and errors of the estimate.
const RESERVE_DIVISOR: u64 = 100;
/// The fraction of the space that the log leaves free when no snapshot of the local state fits any more. A smaller
/// snapshot from the leader can then still be installed.
const LAST_RESORT_DIVISOR: u64 = 8;

/// What an executor has and needs on its disk, bytes.
#[derive(Clone, Copy, Debug, Default)]
pub struct Usage {
    /// The free space plus the executor's own files.
    pub usable: u64,
    /// The length of a segment.
    pub segment: u64,
    /// The live and the prepared segments.
    pub log: u64,
    /// The newest snapshots of all shards.
    pub snapshots: u64,
    /// The estimated size of their next snapshots.
    pub state: u64,
    /// Files that may be removed: freed segments, previous snapshots and those of interrupted transfers.
    pub spare: u64,
    /// Whether the last attempt to write a snapshot ran out of space.
    pub snapshot_failed: bool,
}

/// What follows from a [`Usage`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskBudget {
    /// The space without which no data may be added, bytes.
    pub needed_bytes: u64,
    /// Bytes of commands that may be added; negative if there is too much already.
    pub room_bytes: i64,
    /// What the segment files may take, bytes.
    pub log_bytes_max: u64,
    /// Whether the spare files may stay.
    pub keeps_spares: bool,
}

impl Usage {
    /// Divides the space.
    pub fn budget(&self) -> DiskBudget {
        let reserve = RESERVE_BYTES_MIN + self.usable / RESERVE_DIVISOR;
        let beside_log = 2 * self.state + reserve;
        let needed_bytes = beside_log + self.log.max(2 * self.segment);
        let slack = self.usable as i64 - needed_bytes as i64;
        let is_beyond_snapshots =
            self.snapshot_failed && self.usable < self.log + self.snapshots + self.state;
        let kept_from_log = match is_beyond_snapshots {
            // A follower that the quorum has left behind can only continue in its log.
            true => self.snapshots + self.usable / LAST_RESORT_DIVISOR,
            // A new segment must leave the room that was promised before it.
            false => beside_log + self.segment,
        };
        DiskBudget {
            needed_bytes,
            // A byte counts in both snapshots, and in the log if that may still grow.
            room_bytes: match slack > 2 * self.segment as i64 {
                true => slack / 4,
                false => slack.min(self.segment as i64) / 2,
            },
            log_bytes_max: self.usable.saturating_sub(kept_from_log),
            keeps_spares: slack >= (self.spare + 2 * self.segment) as i64,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    /// The worst case: the leader uses all the room of one report, and the log grows whenever it may.
    #[test]
    fn the_next_snapshot_fits_after_any_room_is_used_up() {
        for usable in (70..2000).step_by(7) {
            let mut usage = Usage {
                usable: usable * MIB,
                segment: 32 * MIB,
                log: 64 * MIB,
                ..Usage::default()
            };
            let mut logged = 0;
            while let steps @ 1.. = usage.budget().room_bytes / (64 << 10) {
                for _ in 0..steps {
                    usage.state += 64 << 10;
                    logged += 64 << 10;
                    let grown = usage.log + usage.segment;
                    if logged + usage.segment > usage.log && grown <= usage.budget().log_bytes_max {
                        usage.log = grown;
                    }
                }
                assert!(usage.budget().needed_bytes <= usage.usable, "{usage:?}");
            }
            assert!(
                usage.usable - usage.budget().needed_bytes < MIB,
                "{usage:?}"
            );
        }
    }

    #[test]
    fn the_log_takes_the_room_of_a_snapshot_only_if_that_has_failed_and_cannot_fit() {
        let log_mib = |state: u64, snapshot_failed| {
            let usage = Usage {
                usable: 80 * MIB,
                segment: 4 * MIB,
                log: 8 * MIB,
                snapshots: 30 * MIB,
                state: state * MIB,
                spare: 0,
                snapshot_failed,
            };
            usage.budget().log_bytes_max / MIB
        };
        assert_eq!((log_mib(50, false), log_mib(40, true)), (0, 0));
        assert_eq!(log_mib(50, true), 40);
    }
}
