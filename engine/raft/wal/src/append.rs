//! Appends entries, hard states and checkpoints to the open batch.
//!
//! Records of all shards go into the one open batch. A batch closes when the device is free to take it,
//! or when the next record does not fit and *spills* into a new batch. If the end of the segment was the
//! reason, the batch *closes the segment* (a flag in its header), so recovery always knows where the next
//! batch must be.
//!
//! Hard states are held back and written as the last records of the batch that closes next, so of several
//! updates only the newest takes space. An update of only the commit index never opens a batch.
//!
//! Invariant: the open batch always has room for a hard state of every shard ([`KEPT_BYTES`]), so
//! closing cannot fail.

use bytes::Bytes;
use curia_fault::{buggify, mutant};
use curia_io::{BLOCK_BYTES, sector::Stamp};
use wire::{Index, ShardId};

use crate::{
    Log,
    batch::Batch,
    format::{CHECKPOINT_FIXED_BYTES, FLAG_CLOSES, FLAG_MARK, Place, RecordHeader, RecordKind},
    index::{Dirty, RecordAt, ShardIndex},
    types::{Checkpoint, Entry, EntryRef, HardState, KEPT_BYTES},
};

impl Log {
    /// Adds an entry to the open batch. An index at or below the last one truncates what follows
    /// (a raft conflict). Durable with [`open_lsn`](Self::open_lsn) as of after the call.
    ///
    /// # Panics
    /// When the index is not above the snapshot and at most one above the last entry, or the data
    /// is longer than [`entry_bytes_max`](crate::LogConfig::entry_bytes_max).
    pub fn append(&mut self, shard: ShardId, entry: EntryRef<'_>) {
        self.make_room(entry.data.len());
        let index = self.shards.entry(shard);
        let batch = self.open.as_mut().expect("make_room opens one");
        assert!(
            entry.index.0 > index.snapshot_index && entry.index.0 <= index.last_index() + 1,
            "shard {shard}: entry {} does not continue a log of {}..={}",
            entry.index,
            index.first_index(),
            index.last_index()
        );
        let record = RecordHeader {
            length: entry.data.len() as u32,
            shard,
            kind: RecordKind::Entry,
            sub: entry.kind,
            term: entry.term.0,
            index: entry.index.0,
            prev: index.term(entry.index.0 - 1),
        };
        batch.note_entry(shard, entry.index.0 <= index.last_index());
        index.append(
            entry.index.0,
            entry.term.0,
            batch.next_record(entry.data.len()),
        );
        batch.push(record, entry.data, &mut self.buffers);
        if index.doubt_bits() != 0 {
            // To recovery an entry says where the log ended. This one does not, and its own batch has to
            // say so: any other may be lost without it.
            self.note_dirty(shard, false);
        }
    }

    /// New hard state of a shard. A term or vote goes before the entries that it belongs to, a commit
    /// index after them: they may need more than one batch, and only the first may be there after a
    /// power cut. With `start_batch` it becomes durable with
    /// [`open_lsn`](Self::open_lsn); without (the commit index only) it rides in the next batch.
    /// A change of term or vote always starts one.
    pub fn put_hard_state(&mut self, shard: ShardId, state: HardState, start_batch: bool) {
        let index = self.shards.entry(shard);
        let voted = (state.term, state.vote) != (index.hard_state.term, index.hard_state.vote);
        index.hard_state = state;
        self.note_dirty(shard, voted || start_batch);
    }

    /// Ends the doubt about a shard's hard state and tail: the caller has followed a leader that
    /// was elected without this server, or has every other voter's term. Starts a batch.
    pub fn settle_hard_state(&mut self, shard: ShardId) {
        let configuration = self.shards.entry(shard).configuration.len();
        self.make_room_for_checkpoint(configuration);
        let index = self.shards.entry(shard);
        index.hard_state_in_doubt = false;
        index.tail_in_doubt = false;
        // A checkpoint says where the log ends as well, which a hard state does not.
        self.write_checkpoint(shard, false);
    }

    /// Drops the entries from `first` on, and gaps among them, so that a leader's log can be taken in
    /// their place. Starts a batch.
    ///
    /// # Panics
    /// When `first` is not above the snapshot.
    pub fn cut(&mut self, shard: ShardId, first: Index) {
        let index = self.shards.entry(shard);
        assert!(
            first.0 > index.snapshot_index,
            "shard {shard}: entry {first} is not above the snapshot at {}",
            index.snapshot_index
        );
        if first.0 <= index.last_index() {
            let configuration = index.configuration.len();
            self.make_room_for_checkpoint(configuration);
            self.shards.entry(shard).truncate_from(first.0);
            self.write_checkpoint(shard, true);
        }
    }

    /// Declares a shard's hard state doubtful: for a shard that should be in a log of which
    /// recovery reports [`unlisted_in_doubt`](crate::RecoveryReport::unlisted_in_doubt) and is not,
    /// and before entries that this server may have acknowledged are given up. Starts a batch.
    pub fn doubt_hard_state(&mut self, shard: ShardId) {
        self.shards.entry(shard).hard_state_in_doubt = true;
        self.note_dirty(shard, true);
    }

    /// Moves the start of a shard's log, once a snapshot up to there is durable: entries up to
    /// `snapshot_index` go, and segments that nobody needs are freed when the record is durable.
    /// When the log has another entry at the snapshot's index, or none, all entries go (an
    /// installed snapshot, Raft paper §7). Also the way to introduce a shard, with index 0.
    ///
    /// # Panics
    /// When the snapshot would move back.
    pub fn put_checkpoint(&mut self, shard: ShardId, checkpoint: Checkpoint) {
        let (at, term) = (checkpoint.snapshot_index.0, checkpoint.snapshot_term.0);
        let before = self
            .shards
            .get(shard)
            .map_or(0, |index| index.snapshot_index);
        assert!(
            at >= before,
            "shard {shard}: snapshot {at} is before {before}"
        );
        // A segment that begins meanwhile lists the shards that there are: a new one as it is to be.
        let is_known = self.shards.get(shard).is_some();
        let configuration_bytes = checkpoint.configuration.len();
        if is_known {
            self.make_room_for_checkpoint(configuration_bytes);
        }
        let index = self.shards.entry(shard);
        // A missing entry does not contradict the snapshot; what follows it was appended to the
        // log that it belonged to.
        let keep =
            index.term(at) == term || index.is_missing(at) || mutant!(ConflictKeptBehindSnapshot);
        index.hard_state = checkpoint.hard_state;
        index.configuration = checkpoint.configuration;
        index.compact(at, term, keep);
        if !is_known {
            self.make_room_for_checkpoint(configuration_bytes);
        }
        // If no entry is kept, the log's last index changes, even if it held no entries before.
        self.write_checkpoint(shard, !keep);
        self.find_oldest();
        if at > before {
            self.carry_after_snapshot();
        }
        if mutant!(SegmentFreedEarly) {
            self.segments.free_below(self.oldest);
        }
    }

    /// Replaces the configuration in a shard's checkpoint, and leaves the rest of it as it is. Starts a batch.
    pub fn put_configuration(&mut self, shard: ShardId, configuration: Bytes) {
        self.make_room_for_checkpoint(configuration.len());
        self.shards.entry(shard).configuration = configuration;
        self.write_checkpoint(shard, false);
    }

    /// Restores missing entries, fetched from a peer that proved by (index, term) that it has
    /// them. Those that are not missing are ignored.
    pub fn fill_gap(&mut self, shard: ShardId, entries: &[Entry]) {
        for entry in entries {
            let index = self.shards.entry(shard);
            if index.tail_in_doubt && entry.index.0 == index.last_index() + 1 {
                self.append(shard, entry.as_ref());
                continue;
            }
            if index.is_missing(entry.index.0) {
                let at = self.write_fill(shard, entry);
                let index = self.shards.entry(shard);
                index.fill(entry.index.0, entry.term.0, at);
            }
        }
    }

    /// Writes an entry that takes the place of a missing one, or of an older copy.
    pub(crate) fn write_fill(&mut self, shard: ShardId, entry: &Entry) -> RecordAt {
        self.make_room(entry.data.len());
        let batch = self.open.as_mut().expect("make_room opens one");
        let at = batch.next_record(entry.data.len());
        let record = RecordHeader {
            length: entry.data.len() as u32,
            shard,
            kind: RecordKind::Fill,
            sub: entry.kind,
            term: entry.term.0,
            index: entry.index.0,
            prev: 0,
        };
        batch.note_entry(shard, false);
        batch.push(record, &entry.data, &mut self.buffers);
        at
    }

    /// Ensures that the open batch has room for a record with a body of this length.
    #[inline]
    fn make_room(&mut self, body_bytes: usize) {
        let has_something = |batch: &Batch| !batch.is_empty() || !self.dirty.is_empty();
        if buggify!(BatchClosed) && self.open.as_ref().is_some_and(has_something) {
            self.close(0);
        }
        if let Some(batch) = &self.open
            && batch.fits(body_bytes, KEPT_BYTES)
        {
            return;
        }
        self.make_room_again(body_bytes);
    }

    #[cold]
    fn make_room_again(&mut self, body_bytes: usize) {
        assert!(
            body_bytes <= self.config.entry_bytes_max(),
            "a record of {body_bytes} bytes is beyond entry_bytes_max"
        );
        self.ensure_open();
        while !self
            .open
            .as_ref()
            .is_some_and(|batch| batch.fits(body_bytes, KEPT_BYTES))
        {
            let left = self.segments.active().bytes - self.tail.offset;
            let at_segment_end = left <= self.config.batch_bytes_max as u64;
            self.close(if at_segment_end { FLAG_CLOSES } else { 0 });
            self.ensure_open();
        }
    }

    pub(crate) fn ensure_open(&mut self) {
        if self.open.is_some() {
            return;
        }
        let left = self.segments.active().bytes - self.tail.offset;
        debug_assert!(left >= BLOCK_BYTES as u64);
        let stamp = Stamp {
            incarnation: self.incarnation,
            lsn: self.next_lsn,
        };
        self.next_lsn += 1;
        let longest = left.min(self.config.batch_bytes_max as u64);
        let buf = self.buffers.take_for_batch();
        self.open = Some(Batch::open(self.tail, stamp, longest, buf));
        if self.tail.offset == 0 {
            self.write_segment_head();
        }
    }

    /// The first batch of a segment repeats all that must survive when older segments go.
    fn write_segment_head(&mut self) {
        let record = RecordHeader {
            length: 0,
            shard: ShardId(0),
            kind: RecordKind::SegmentHead,
            sub: 0,
            term: 0,
            index: self.segments.active().bytes,
            prev: 0,
        };
        let batch = self.open.as_mut().expect("just opened");
        batch.push(record, &[], &mut self.buffers);
        let shards: Vec<ShardId> = self.shards.iter().map(|(shard, _)| shard).collect();
        for shard in shards {
            if mutant!(VoteFreedWithSegment) {
                break;
            }
            let batch = self.open.as_mut().expect("just opened");
            let index = self.shards.entry(shard);
            push_checkpoint(batch, shard, index, &mut self.scratch, &mut self.buffers);
        }
        self.dirty.clear();
    }

    /// To be called before anything is changed that the checkpoint tells of: a batch that closes for
    /// want of room holds the shard's hard state, which must not be ahead of its entries.
    fn make_room_for_checkpoint(&mut self, configuration_bytes: usize) {
        self.make_room(CHECKPOINT_FIXED_BYTES + configuration_bytes);
    }

    /// Into the open batch, which has room for it.
    fn write_checkpoint(&mut self, shard: ShardId, cuts: bool) {
        let batch = self.open.as_mut().expect("make_room opens one");
        let index = self.shards.entry(shard);
        push_checkpoint(batch, shard, index, &mut self.scratch, &mut self.buffers);
        batch.note_state(shard);
        if cuts {
            batch.note_cut(shard);
        }
        self.dirty.retain(|dirty| *dirty != shard);
    }

    fn note_dirty(&mut self, shard: ShardId, start_batch: bool) {
        if start_batch {
            self.ensure_open();
        }
        let index = self.shards.entry(shard);
        if index.dirty == Dirty::No {
            self.dirty.push(shard);
        }
        if start_batch {
            index.dirty = Dirty::TermOrVote;
        } else if index.dirty == Dirty::No {
            index.dirty = Dirty::Commit;
        }
    }

    /// Completes the open batch: it can be issued, and the next one opens behind it.
    pub(crate) fn close(&mut self, flags: u16) {
        let Some(mut batch) = self.open.take() else {
            return;
        };
        for shard in self.dirty.drain(..) {
            let index = self.shards.entry(shard);
            let record = hard_state_record(shard, RecordKind::HardState, 0, index);
            batch.push(record, &[], &mut self.buffers);
            if std::mem::take(&mut index.dirty) == Dirty::TermOrVote {
                batch.note_state(shard);
            }
        }
        batch.flags |= flags;
        self.buffers.last_batch_bytes = batch.disk_bytes() as usize;
        let active = self.segments.active();
        let end = batch.place.offset + batch.disk_bytes();
        if active.bytes - end < self.config.close_below_bytes().max(BLOCK_BYTES as u64)
            || buggify!(SegmentClosed)
        {
            batch.flags |= FLAG_CLOSES;
        }
        // Its own segment holds the last head that is durable by then.
        assert!(
            self.oldest <= batch.place.segment,
            "a batch frees the head it relies on"
        );
        batch.oldest = self.oldest;
        self.carry.batch_closed(&self.config, &batch);
        self.tail.offset = end;
        if batch.flags & FLAG_CLOSES != 0 {
            let next = self.segments.roll(&self.config);
            self.tail = Place {
                segment: next.no,
                offset: 0,
            };
            self.find_oldest();
            self.carry_if_short();
        }
        self.needs_mark = batch.flags & FLAG_MARK == 0;
        self.closed.push_back(batch);
    }

    /// The first segment that a shard's entries pin; the active one when none does.
    pub(crate) fn find_oldest(&mut self) {
        let pins = self.shards.iter().filter_map(|(_, index)| index.pin());
        let oldest = pins.min().unwrap_or(self.tail.segment);
        self.oldest = oldest.max(self.oldest);
    }
}

fn hard_state_record(
    shard: ShardId,
    kind: RecordKind,
    length: usize,
    index: &ShardIndex,
) -> RecordHeader {
    RecordHeader {
        length: length as u32,
        shard,
        kind,
        sub: index.doubt_bits(),
        term: index.hard_state.term.0,
        index: index.hard_state.commit.0,
        prev: match mutant!(VoteNotWritten) {
            true => 0,
            false => index.hard_state.vote,
        },
    }
}

fn push_checkpoint(
    batch: &mut Batch,
    shard: ShardId,
    index: &mut ShardIndex,
    scratch: &mut Vec<u8>,
    buffers: &mut crate::buffers::Buffers,
) {
    scratch.clear();
    index.checkpoint_body().encode(scratch);
    let record = hard_state_record(shard, RecordKind::Checkpoint, scratch.len(), index);
    batch.push(record, scratch, buffers);
    if std::mem::take(&mut index.dirty) == Dirty::TermOrVote {
        batch.note_state(shard);
    }
}
