//! Relocates old entries that keep a log full of votes from freeing its segments.
//!
//! Segments are freed in order, so an entry that no snapshot covers pins its segment and all later ones.
//! Each election that ends without a commit writes a vote and nothing that could be compacted. Such
//! elections would fill the log, and a server that cannot write its vote cannot end them. So when the log
//! is near its size limit and at least two segments' worth of it is unneeded, the entries of the oldest
//! segment are *relocated* (`carry` in identifiers): read, and written again at the end as fill records.
//! For a recovery that no longer finds the old segment, those records fill the gap.
//!
//! At most one log's length is relocated for each segment of other records, and one segment's worth for
//! each snapshot, so that a log full of needed entries does not rewrite itself endlessly.
//!
//! Relocating half a segment frees nothing. So relocation uses the reserve only if all remaining entries
//! fit into it. Otherwise it waits for the next segment and leaves the reserve of a full disk to votes
//! and checkpoints.
//!
//! Invariants: an entry is read from its old position until the new one is durable, and the old one is
//! not freed before that. A relocated record never waits for a segment, because all later records would
//! wait too.

use std::collections::VecDeque;

use curia_io::{BLOCK_BYTES, LogOp, SegmentNo};
use wire::{Index, ShardId};

use crate::{
    Log, LogConfig,
    batch::Batch,
    format::{HEADER_BYTES, blocks_for},
    index::{Extent, RecordAt},
};

/// What relocation leaves of a reserve, blocks: for the hard states written with it, the batch that says
/// that a segment is free, and a vote or two meanwhile.
const SPARE_BLOCKS: u64 = 4;

/// Entries under way to the end of the log.
#[derive(Debug, Default)]
pub(crate) struct Carry {
    /// The segment that is being emptied.
    from: Option<SegmentNo>,
    /// Entries before this one are done.
    next: (ShardId, u64),
    /// The read under way.
    pub reading: Option<u64>,
    /// The last read failed. It is tried once more: in a full log nothing else may restart the relocation.
    read_failed: bool,
    /// It has no room, and wants the next segment however long the log is. It checks again when the
    /// background thread has answered.
    pub waiting: bool,
    /// Written again, and not durable yet.
    written: VecDeque<Written>,
    /// What may still be relocated, bytes; other records add to it.
    allowance: u64,
}

#[derive(Debug)]
struct Written {
    shard: ShardId,
    index: u64,
    term: u64,
    at: RecordAt,
}

impl Carry {
    pub fn new(config: &LogConfig) -> Self {
        Self {
            allowance: config.log_bytes_max,
            ..Self::default()
        }
    }

    /// A batch is complete. Relocated entries add nothing to the allowance, nor do the segment heads and
    /// marks that relocation causes.
    pub fn batch_closed(&mut self, config: &LogConfig, batch: &Batch) {
        let newest = self.written.back().map(|written| written.at.stamp);
        if batch.has_news() && newest != Some(batch.stamp) {
            let more = batch.disk_bytes() * (config.log_bytes_max / config.segment_bytes);
            self.allowance = (self.allowance + more).min(config.log_bytes_max);
        }
    }

    fn is_busy(&self) -> bool {
        self.from.is_some() || !self.written.is_empty()
    }
}

impl Log {
    /// A snapshot has made entries needless, perhaps most of a log that is full: and there no segment ends.
    pub(crate) fn carry_after_snapshot(&mut self) {
        self.carry.allowance = self.carry.allowance.max(self.config.segment_bytes);
        self.carry_if_short();
    }

    /// Begins with the oldest segment, if the log is nearly full and relocation would free it. This walks
    /// all extents then, so it is for when a segment ends or is emptied, a snapshot is made, or the log is
    /// opened.
    pub(crate) fn carry_if_short(&mut self) {
        let two_segments = 2 * self.config.segment_bytes;
        let live = self.segments.live_bytes_from(self.oldest);
        let short = live + two_segments > self.config.log_bytes_max;
        let may = !self.carry.is_busy() && self.carry.allowance > 0 && !self.shutting_down;
        if !short || !may || self.oldest == self.tail.segment {
            return;
        }
        let needed: u64 = self.shards.iter().map(|(_, index)| index.bytes()).sum();
        if needed + two_segments <= live {
            self.carry.from = Some(self.oldest);
            self.carry.next = (ShardId(0), 0);
            self.carry.read_failed = false;
        }
    }

    /// Reads what is to be relocated next.
    pub(crate) fn read_to_carry(&mut self, ops: &mut Vec<LogOp>) {
        let (Some(from), None) = (self.carry.from, self.carry.reading) else {
            return;
        };
        if self.carry.waiting {
            return;
        }
        let next = self.left_to_carry(from).next();
        let Some((shard, first, _)) = next else {
            self.carry.from = None;
            return self.segment_carried();
        };
        self.carry.next = (shard, first);
        if !self.has_room_to_carry(from) {
            self.carry.waiting = true;
            return;
        }
        let (last, bytes_max) = (self.last_index(shard), self.config.batch_bytes_max);
        match self.start_read(shard, Index(first), last, bytes_max, ops) {
            Ok(token) => self.carry.reading = Some(token),
            // It stays where it is.
            Err(_) => self.carry.from = None,
        }
    }

    /// The extents that are not done, each with its shard and its first entry that is not.
    fn left_to_carry(&self, from: SegmentNo) -> impl Iterator<Item = (ShardId, u64, &Extent)> {
        let (shard, next) = self.carry.next;
        let shards = self.shards.iter().filter(move |(no, _)| *no >= shard);
        shards.flat_map(move |(no, index)| {
            let extents = index.extents_in(from, if no == shard { next } else { 0 });
            extents.map(move |(first, extent)| (no, first, extent))
        })
    }

    /// Whether one more read fits in front of the reserve, or all that is left into it: at worst each extent
    /// makes a batch of its own.
    fn has_room_to_carry(&self, from: SegmentNo) -> bool {
        let has_room = |bytes| self.segments.has_room(self.used_bytes(), bytes);
        if has_room(self.config.batch_bytes_max as u64 + self.config.reserve_bytes()) {
            return true;
        }
        let batch = |extent: &Extent| blocks_for(HEADER_BYTES + (extent.end - extent.at) as usize);
        let blocks: u64 = self.left_to_carry(from).map(|left| batch(left.2)).sum();
        has_room((blocks + SPARE_BLOCKS) * BLOCK_BYTES as u64 + self.config.close_below_bytes())
    }

    /// Writes again what was read.
    pub(crate) fn write_carried(&mut self, token: u64) {
        self.carry.reading = None;
        let Ok(entries) = self.finish_read(token) else {
            if std::mem::replace(&mut self.carry.read_failed, true) {
                self.carry.from = None;
            }
            return;
        };
        self.carry.read_failed = false;
        let from = self.carry.from.unwrap_or_default();
        // Other records may have taken the room meanwhile.
        if !self.has_room_to_carry(from) {
            return;
        }
        let (shard, _) = self.carry.next;
        for entry in entries {
            self.carry.next.1 = entry.index.0 + 1;
            // It may have been replaced or compacted meanwhile.
            let index = self.shards.entry(shard);
            let first = index.extents_in(from, entry.index.0).next();
            if first.is_none_or(|(first, _)| first != entry.index.0)
                || index.term(entry.index.0) != entry.term.0
            {
                continue;
            }
            let at = self.write_fill(shard, &entry);
            self.carry.allowance = self.carry.allowance.saturating_sub(at.end - at.at);
            self.carry.written.push_back(Written {
                shard,
                index: entry.index.0,
                term: entry.term.0,
                at,
            });
        }
    }

    /// More is durable: relocated entries are read from their new position from now on.
    pub(crate) fn settle_carried(&mut self) {
        while let Some(written) = self.carry.written.front()
            && written.at.stamp.lsn <= self.durable
        {
            let index = self.shards.entry(written.shard);
            index.fill(written.index, written.term, written.at);
            self.carry.written.pop_front();
            if self.carry.written.is_empty() {
                self.segment_carried();
            }
        }
    }

    /// Nothing is read or written any more: the segment can go.
    fn segment_carried(&mut self) {
        if self.carry.is_busy() {
            return;
        }
        self.find_oldest();
        if self.segments.oldest() < self.oldest {
            // The next batch says so; it may be the one that waits for the space.
            self.ensure_open();
        }
        self.carry_if_short();
    }
}
