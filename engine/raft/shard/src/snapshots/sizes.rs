//! What a shard's snapshots take on disk, and when another one would make room.
//!
//! The size of the state is not tracked, which would cost every write. It is estimated as the newest snapshot
//! plus all commands since, and the next snapshot corrects the estimate.

use super::Snapshots;
use crate::{event::Effects, space::budget::Usage};

/// Bytes of commands after which a shard without room writes a snapshot although nothing was deleted. Renewals and
/// locks raise the estimate and not the state.
const UNMEASURED_BYTES_MAX: u64 = 64 << 10;
/// Snapshots for a peer without room are written at no more than this rate on average, bytes per second.
const FOR_PEER_BYTES_PER_SECOND: u64 = 10 << 20;

impl Snapshots {
    /// Adds this shard's files and its estimated state to `usage`.
    pub fn add_usage(&self, usage: &mut Usage) {
        let newest = self.kept.last().map_or(0, |(_, bytes)| *bytes);
        let kept: u64 = self.kept.iter().map(|(_, bytes)| bytes).sum();
        let arriving = self.receiving.as_ref().map(|it| it.total);
        let arriving = arriving.filter(|total| *total != u64::MAX).unwrap_or(0);
        usage.snapshots += newest;
        usage.state += arriving.max(self.begun_bytes + self.applied_bytes);
        usage.spare += kept - newest + self.partial.map_or(0, |(_, bytes)| bytes);
        usage.snapshot_failed |= self.out_of_space;
    }

    /// The newest snapshot and what has been written of the next, bytes.
    pub fn stored_bytes(&self) -> u64 {
        let newest = self.kept.last().map_or(0, |(_, bytes)| *bytes);
        newest + self.writing.as_ref().map_or(0, |writing| writing.offset)
    }

    /// Bytes of all commands applied since the start.
    pub fn applied_bytes_total(&self) -> u64 {
        self.applied_bytes_total
    }

    /// Gives up the previous snapshot and the file of an interrupted transfer.
    pub fn drop_spares(&mut self, effects: &mut Effects) {
        self.keep_at_most(1);
        self.drop_partial(effects);
    }

    /// Records that something may have been deleted since the last snapshot began.
    pub fn may_have_shrunk(&mut self) {
        self.shrunk = true;
    }

    /// Whether a snapshot should correct the estimate, with `room_bytes` left for new data.
    pub fn would_make_room(&self, room_bytes: u64) -> bool {
        self.applied_bytes >= room_bytes
            && (self.shrunk || self.applied_bytes >= UNMEASURED_BYTES_MAX)
    }

    /// Whether a peer without room should be offered a snapshot of the state after the last deletions.
    pub fn would_help_peer(&self, now_ns: u64) -> bool {
        let by_size_ns = self.newest_bytes / FOR_PEER_BYTES_PER_SECOND * 1_000_000_000;
        self.shrunk && now_ns >= self.written_ns + self.config.idle_ns_max.max(by_size_ns)
    }
}
