//! Keeps the most recent key changes of a shard, in log order, for watches and for [`kv history`](of_key).
//!
//! Each change is the row handle that the state holds anyway, and its [`Cursor`]: the index of its entry
//! and its position among the entry's changes. The changes of an entry depend only on the state, so every
//! server keeps the same sequence and a watch can resume at any server.
//!
//! Watchers are not stored here. A watcher that has seen everything is parked like any blocking query
//! ([`BlockingQueries`](crate::blocking::BlockingQueries)). A slow watcher reads from its cursor when it
//! can, and learns that the history has moved past it if it was too slow. So a write costs one push here
//! regardless of the number and speed of watchers, and memory is bounded by
//! [`History::bytes_max`](History::new).
//!
//! Invariant: every change after `begin` is in `changes`, in order, and `bytes` is their total size with
//! that of the [replaced rows](replaced), which take at most half of the limit. A
//! prefix delete is one change that names the prefix, however many rows it removed: a view of those rows
//! would keep a whole state alive.

mod of_key;
mod replaced;

use std::collections::VecDeque;

use curia_fault::mutant;
use curia_fsm::{expiry::is_expiry, index_gap::is_gap};
use curia_state::{
    KvRow, is_switch,
    schema::{Change, RowChange},
};
use replaced::{BURST_ROWS_MAX, ReplacedRows};
use wire::{
    ChangeOp, ClusterId, Cursor, Index, KvChange, KvChanges, KvRowRef, Query, QueryBody, ShardId,
    WatchFrom,
};
use xxhash_rust::xxh3::xxh3_64;

/// Size limit of the rows in one answer, bytes. The first row is included whatever its length. So an answer can
/// end inside an entry, and clients hold its changes back until they have the rest.
pub const CHANGES_BYTES_MAX: usize = 32 << 10;
/// Changes that one query examines, including those of other keys: limits its time.
pub const CHANGES_SCANNED_MAX: usize = 4096;

/// Changes that are examined for one unit of work.
const SCANNED_PER_UNIT: usize = 16;
/// Reference counts in front of a shared row.
const SHARED_BYTES: usize = 16;
/// How many evictions ahead a row is prefetched.
const PREFETCH_DISTANCE: usize = 4;

/// The target of a change.
#[derive(Clone, Debug)]
enum What {
    /// The new row, or the removed row.
    Row(KvRow),
    /// All rows with this prefix.
    Prefix(Box<[u8]>),
}

/// A change and the cursor just after it.
#[derive(Clone, Debug)]
struct Kept {
    at: Cursor,
    op: ChangeOp,
    /// A deletion by the key's TTL.
    expired: bool,
    what: What,
}

impl Kept {
    fn of(at: Cursor, change: &RowChange<KvRow>, expiry_index: Index) -> Self {
        let mut expired = false;
        let (op, what) = match change {
            RowChange::Put { old, new } => (put_op(old.as_ref(), new), What::Row(new.clone())),
            RowChange::Removed { old } => {
                expired = at.index == expiry_index;
                (ChangeOp::Delete, What::Row(old.clone()))
            }
            RowChange::PrefixRemoved { prefix, .. } => {
                (ChangeOp::DeleteTree, What::Prefix(prefix.clone()))
            }
        };
        Self {
            at,
            op,
            expired,
            what,
        }
    }

    /// Upper bound on the memory used: the row may be shared with the state.
    fn bytes(&self) -> usize {
        size_of::<Self>()
            + match &self.what {
                What::Row(row) => SHARED_BYTES + row.bytes(),
                What::Prefix(prefix) => prefix.len(),
            }
    }

    /// Whether the change affects, or may affect, a row with `prefix`.
    fn concerns(&self, prefix: &[u8]) -> bool {
        match &self.what {
            What::Row(row) => row.key().starts_with(prefix),
            What::Prefix(gone) => gone.starts_with(prefix) || prefix.starts_with(gone),
        }
    }

    /// Whether the change affects, or may affect, the row of `key`.
    fn covers(&self, key: &[u8]) -> bool {
        match &self.what {
            What::Row(row) => row.key() == key,
            What::Prefix(prefix) => key.starts_with(prefix),
        }
    }

    /// The change as sent to a watcher of `prefix`; it reveals nothing about rows outside the prefix.
    fn to_wire(&self, prefix: &[u8]) -> KvChange {
        let gone = |key| {
            let row = KvRowRef {
                key,
                value: b"",
                flags: 0,
                create_index: Index(0),
                modify_index: self.at.index,
                lock_index: 0,
                session: b"",
            };
            row.to_row()
        };
        let row = match &self.what {
            What::Row(row) if self.op == ChangeOp::Delete => gone(row.key()),
            What::Row(row) => row.to_wire(),
            What::Prefix(tree) if tree.len() < prefix.len() => gone(prefix),
            What::Prefix(tree) => gone(tree),
        };
        KvChange {
            op: self.op,
            at: self.at,
            row,
            expired: self.expired,
        }
    }
}

fn put_op(old: Option<&KvRow>, new: &KvRow) -> ChangeOp {
    let before = old.map_or(&b""[..], KvRow::session);
    match new.session() {
        now if now == before => ChangeOp::Set,
        b"" => ChangeOp::Unlock,
        _ => ChangeOp::Lock,
    }
}

/// An answer to a watch, with handles of the changed rows.
#[derive(Debug)]
pub struct Changes {
    prefix: Box<[u8]>,
    origin: u64,
    next: Cursor,
    caught_up: bool,
    gone: bool,
    kept: Vec<Kept>,
    scanned: usize,
}

impl Changes {
    /// Whether there is something to report: a change, more to read, or lost history.
    pub fn is_news(&self) -> bool {
        !self.caught_up || self.gone || !self.kept.is_empty()
    }

    /// A cursor up to which the watched keys have not changed; `None` if the history does not reach back that far.
    pub fn quiet_until(&self) -> Option<Cursor> {
        let before = |first: &Kept| Cursor::behind(Index(first.at.index.0 - 1));
        (!self.gone).then(|| self.kept.first().map_or(self.next, before))
    }

    /// The [work](crate::work) of finding them.
    pub(crate) fn units(&self) -> u64 {
        (2 + self.kept.len() / 4 + self.scanned / SCANNED_PER_UNIT) as u64
    }

    /// Converts the answer to its wire format.
    pub fn to_wire(&self) -> KvChanges {
        KvChanges {
            origin: self.origin,
            next: self.next,
            caught_up: self.caught_up,
            gone: self.gone,
            changes: self
                .kept
                .iter()
                .map(|kept| kept.to_wire(&self.prefix))
                .collect(),
        }
    }
}

/// The newest changes of one shard.
#[derive(Debug)]
pub struct History {
    origin: u64,
    bytes_max: usize,
    bytes: usize,
    /// The history is complete after this cursor.
    begin: Cursor,
    /// The end of the last [gap](curia_fsm::index_gap). A watch from before it may have seen changes that are lost.
    gap_end: Index,
    /// The last entry in which keys have expired. Its deletions after the [marker](is_expiry) are expiries.
    expiry_index: Index,
    changes: VecDeque<Kept>,
    replaced_rows: ReplacedRows,
    /// The changes up to this index will be forgotten soon, so their rows count as missing already.
    older_half: Index,
    /// Every woken query that awaits re-evaluation was woken by this entry or a later one.
    woken_by: Index,
    changes_total: u64,
}

impl History {
    /// Creates an empty history for a shard whose state is at `applied`. It keeps `bytes_max` bytes of
    /// changes; 0 disables it.
    pub fn new(cluster: ClusterId, shard: ShardId, applied: Index, bytes_max: usize) -> Self {
        let name = [&cluster.0[..], &shard.0.to_le_bytes()].concat();
        Self {
            origin: xxh3_64(&name).max(1),
            bytes_max,
            bytes: 0,
            begin: Cursor::behind(applied),
            gap_end: Index(0),
            expiry_index: Index(0),
            changes: VecDeque::new(),
            replaced_rows: ReplacedRows::default(),
            older_half: Index(0),
            woken_by: Index(0),
            changes_total: 0,
        }
    }

    /// Whether the history is enabled.
    pub fn is_on(&self) -> bool {
        self.bytes_max > 0
    }

    /// Bytes of the changes and replaced rows kept.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// [`Self::bytes`], counted again from the changes.
    #[cfg(any(test, debug_assertions))]
    pub(crate) fn recount_bytes(&self) -> usize {
        self.changes.iter().map(Kept::bytes).sum::<usize>() + self.replaced_rows.recount_bytes()
    }

    /// The limit of [`Self::bytes`].
    #[cfg(debug_assertions)]
    pub(crate) fn bytes_max(&self) -> usize {
        self.bytes_max
    }

    /// The cursor at which the history begins, and then that of each change.
    #[cfg(debug_assertions)]
    pub(crate) fn cursors(&self) -> impl DoubleEndedIterator<Item = Cursor> {
        std::iter::once(self.begin).chain(self.changes.iter().map(|kept| kept.at))
    }

    #[cfg(all(test, debug_assertions))]
    pub(crate) fn miscount(&mut self) {
        self.bytes += 1;
    }

    /// How many changes are kept.
    pub fn len(&self) -> usize {
        self.changes.len()
    }

    /// How many changes of keys this history was given, also if it is disabled.
    pub fn changes_total(&self) -> u64 {
        self.changes_total
    }

    /// Whether no change is kept.
    pub fn is_empty(&self) -> bool {
        self.changes.is_empty()
    }

    /// Sets the time of the next changes, which limits how many of them keep the row that they replace.
    #[inline]
    pub(crate) fn set_time(&mut self, now_ns: u64) {
        if self.replaced_rows.refill(now_ns) {
            self.find_older_half();
        }
    }

    /// As [`Self::set_time`], before a piece of a replay that `entries_after` entries follow. The log has no times,
    /// so only its end keeps rows.
    pub(crate) fn replays(&mut self, entries_after: u64) {
        if entries_after < BURST_ROWS_MAX {
            self.replaced_rows.allowance = u64::MAX;
            self.find_older_half();
        }
    }

    fn find_older_half(&mut self) {
        if self.bytes > self.bytes_max / 2 {
            self.older_half = self.changes[self.changes.len() / 2].at.index;
        }
    }

    /// Records an entry's changes, or its next ones. Entries come in order; those without changes may be omitted. The
    /// switch to a restored state clears the history.
    pub fn record(&mut self, index: Index, changes: &[Change]) {
        if !self.is_on() {
            let is_of_key = |change: &&Change| matches!(change, Change::Kvs(_));
            self.changes_total += changes.iter().filter(is_of_key).count() as u64;
            return;
        }
        let last = self.changes.back().map_or(self.begin, |kept| kept.at);
        let mut position = if last.index == index {
            last.position
        } else {
            0
        };
        for change in changes {
            if let Change::Kvs(change) = change {
                position += 1;
                self.changes_total += 1;
                let kept = Kept::of(Cursor { index, position }, change, self.expiry_index);
                self.bytes += kept.bytes();
                if self.replaced_rows.allowance > 0
                    && let RowChange::Put { old: Some(old), .. } = change
                    && old.modify_index() <= self.older_half.max(self.begin.index)
                {
                    self.keep_replaced(kept.at, kept.bytes(), old);
                }
                self.changes.push_back(kept);
                // After each change, because one entry may have hundreds of thousands.
                self.evict();
            } else if is_switch(change) {
                return self.replaced(index);
            } else if is_gap(change) {
                self.gap_end = index;
            } else if is_expiry(change) {
                self.expiry_index = index;
            }
        }
    }

    #[cold]
    fn keep_replaced(&mut self, at: Cursor, change_bytes: usize, old: &KvRow) {
        let bytes = replaced::bytes_of(old);
        // A larger row would displace all others, or its own change.
        if bytes <= self.bytes_max / 2 && bytes + change_bytes <= self.bytes_max {
            self.bytes += bytes;
            self.bytes -= self.replaced_rows.push(at, old, self.bytes_max / 2);
        }
    }

    #[inline]
    fn evict(&mut self) {
        while self.bytes > self.bytes_max && !mutant!(HistoryUnbounded) {
            let oldest = self.changes.pop_front().expect("bytes are of changes");
            self.bytes -= oldest.bytes();
            self.begin = oldest.at;
            if self.replaced_rows.begins_at(oldest.at) {
                self.bytes -= self.replaced_rows.drop_oldest();
            }
            // Freeing a row writes to it, and so does the next write, which gets its memory.
            if let Some(What::Row(row)) = self.changes.get(PREFETCH_DISTANCE).map(|it| &it.what) {
                row.prefetch();
            }
        }
    }

    /// Clears the history: the state was replaced by that at `applied`, so the row changes are unknown.
    pub fn replaced(&mut self, applied: Index) {
        self.changes.clear();
        self.replaced_rows.clear();
        self.bytes = 0;
        self.expiry_index = Index(0);
        self.begin = Cursor::behind(applied);
    }

    /// An empty answer whose cursor is just after `applied`.
    pub fn now(&self, applied: Index) -> Changes {
        Changes {
            prefix: Box::default(),
            origin: self.origin,
            next: Cursor::behind(applied),
            caught_up: true,
            gone: false,
            kept: Vec::new(),
            scanned: 0,
        }
    }

    /// The changes of rows with `prefix` that follow `after`, as many as one answer holds.
    ///
    /// A cursor beyond `applied` comes from a server that is further ahead; the changes that it delivered are
    /// not repeated.
    pub fn since(&self, prefix: &[u8], after: Cursor, applied: Index) -> Changes {
        self.select(prefix, after, applied, |kept| kept.concerns(prefix))
    }

    /// As [`Self::since`], for exactly one key.
    pub fn since_of_key(&self, key: &[u8], after: Cursor, applied: Index) -> Changes {
        self.select(key, after, applied, |kept| kept.covers(key))
    }

    fn select(
        &self,
        prefix: &[u8],
        after: Cursor,
        applied: Index,
        is_wanted: impl Fn(&Kept) -> bool,
    ) -> Changes {
        let mut found = self.now(applied);
        found.next = found.next.max(after);
        if after < self.begin || after.index < self.gap_end {
            found.gone = true;
            return found;
        }
        let first = self.changes.partition_point(|kept| kept.at <= after);
        let mut bytes = 0;
        for (scanned, kept) in self.changes.range(first..).enumerate() {
            if scanned == CHANGES_SCANNED_MAX || bytes >= CHANGES_BYTES_MAX {
                found.caught_up = false;
                found.next = self.changes[first + scanned - 1].at;
                break;
            }
            found.scanned += 1;
            if is_wanted(kept) {
                bytes += kept.bytes();
                found.kept.push(kept.clone());
            }
        }
        if !found.kept.is_empty() {
            found.prefix = prefix.into();
        }
        found
    }

    /// Records that entries from `first` on may wake watchers. All earlier woken queries have been
    /// re-evaluated.
    pub fn wakes_from(&mut self, first: Index) {
        self.woken_by = first;
    }

    /// Advances a woken watch's cursor to just before `woken_by`: no earlier change since it was parked
    /// affected it.
    pub fn skip_to_wake(&self, query: &mut Query) {
        advance(
            query,
            Cursor::behind(Index(self.woken_by.0.saturating_sub(1))),
        );
    }

    /// Advances the cursor of a watch that timed out to `applied`: no change affected it.
    pub fn skip_to_end(&self, query: &mut Query, applied: Index) {
        advance(query, Cursor::behind(applied));
    }
}

/// Moves the cursor of a watch ahead to `to`.
pub(crate) fn advance(query: &mut Query, to: Cursor) {
    if let QueryBody::KvWatch {
        from: WatchFrom::Cursor(after),
        ..
    } = &mut query.body
    {
        *after = to.max(*after);
    }
}

#[cfg(test)]
mod tests;
