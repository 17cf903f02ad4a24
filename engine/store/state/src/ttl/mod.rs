//! The TTLs of keys, in two tables beside `kvs`, so that a key without one costs nothing.
//!
//! A write puts a TTL into `pending-ttls`. A later tick of the lease clock moves it to `deadlines`
//! (`curia_fsm::expiry`). Both are ordered by key, so a recursive delete cuts them as it cuts the keys. Neither has a
//! further index: the summaries of the tree lead to the oldest pending TTL and to the earliest deadline.
//!
//! Invariant: a key is in at most one of the tables. It then exists, has no holder, and shares its row with that table.

mod row;

use std::num::NonZeroU64;

pub use row::{Deadline, PendingTtl, TTL_BYTES, TtlRow};
use wire::Index;

use crate::{
    KvRow, Tables, Txn,
    schema::{Deadlines, InSchema, PendingTtls},
    system::LeaseClock,
    tree::View,
};

const NO_INDEX: &str = "no index can refuse a TTL";

/// The TTLs of keys at one point in time; may be held across awaits while writes continue.
#[derive(Clone, Debug)]
pub struct TtlView {
    deadlines: View<Deadline>,
    pending: View<PendingTtl>,
    clock_ms: u64,
}

impl TtlView {
    /// As [`Tables::ttl_ms`].
    pub fn ttl_ms(&self, key: &[u8]) -> Option<NonZeroU64> {
        match self.deadlines.get(key) {
            Some(deadline) => Some(left_ms(deadline, self.clock_ms)),
            None => NonZeroU64::new(self.pending.get(key)?.ttl_ms()),
        }
    }
}

fn left_ms(deadline: &Deadline, clock_ms: u64) -> NonZeroU64 {
    NonZeroU64::new(deadline.at_ms().saturating_sub(clock_ms)).unwrap_or(NonZeroU64::MIN)
}

impl Tables {
    /// Whether any key has a TTL.
    #[inline]
    pub fn has_ttls(&self) -> bool {
        !self.deadlines.is_empty() || !self.pending_ttls.is_empty()
    }

    /// The time that a key has left as of the last tick, ms; `None` if it has no TTL.
    #[inline]
    pub fn ttl_ms(&self, key: &[u8]) -> Option<NonZeroU64> {
        if self.has_ttls() {
            self.find_ttl_ms(key)
        } else {
            None
        }
    }

    #[cold]
    fn find_ttl_ms(&self, key: &[u8]) -> Option<NonZeroU64> {
        match self.deadlines.get(key) {
            Some(deadline) => Some(left_ms(deadline, self.system(LeaseClock).unwrap_or(0))),
            None => NonZeroU64::new(self.pending_ttls.get(key)?.ttl_ms()),
        }
    }

    /// The TTLs as they are now, for a reader of `prefix`; `None` if no key under it has one.
    #[inline]
    pub fn ttl_view(&self, prefix: &[u8]) -> Option<Box<TtlView>> {
        if self.has_ttls() {
            self.open_ttl_view(prefix)
        } else {
            None
        }
    }

    #[cold]
    fn open_ttl_view(&self, prefix: &[u8]) -> Option<Box<TtlView>> {
        let deadlines = self.deadlines.view();
        let pending = self.pending_ttls.view();
        let has_any = deadlines.count_prefix(prefix) > 0 || pending.count_prefix(prefix) > 0;
        has_any.then(|| {
            Box::new(TtlView {
                deadlines,
                pending,
                clock_ms: self.system(LeaseClock).unwrap_or(0),
            })
        })
    }

    /// The earliest deadline of a key on the lease clock, ms.
    pub fn next_deadline_ms(&self) -> Option<u64> {
        self.deadlines.earliest()
    }

    /// The index of the oldest write whose TTL has yet to start.
    pub fn oldest_pending_ttl(&self) -> Option<Index> {
        self.pending_ttls.earliest().map(Index)
    }
}

impl Txn<'_> {
    /// Gives a key a new TTL at `index`. `row` must be its current row, and have no holder.
    pub fn set_ttl(&mut self, row: KvRow, index: Index, ttl_ms: u64) {
        if row.create_index() != index {
            self.remove::<Deadlines>(row.key());
        }
        let pending = PendingTtl::new(row, index, ttl_ms);
        self.put::<PendingTtls>(pending).expect(NO_INDEX);
    }

    /// Lets the TTL of a key, if it has one, go on for its new row.
    pub fn keep_ttl(&mut self, row: &KvRow) {
        if self.tables().has_ttls() && !self.relink::<Deadlines, 1>(row) {
            self.relink::<PendingTtls, 2>(row);
        }
    }

    /// Returns whether the table has the key.
    fn relink<D: InSchema<Row = TtlRow<N>>, const N: usize>(&mut self, row: &KvRow) -> bool {
        let Some(old) = self.get::<D>(row.key()) else {
            return false;
        };
        let new = old.with_row(row.clone());
        self.put::<D>(new).expect(NO_INDEX);
        true
    }

    /// Removes the TTL of a key, if it has one.
    #[inline]
    pub fn remove_ttl(&mut self, key: &[u8]) {
        if self.tables().has_ttls() {
            self.find_and_remove_ttl(key);
        }
    }

    #[cold]
    fn find_and_remove_ttl(&mut self, key: &[u8]) {
        if !self.remove::<Deadlines>(key) {
            self.remove::<PendingTtls>(key);
        }
    }

    /// Removes the TTLs of all keys that start with `prefix`.
    pub fn remove_ttls(&mut self, prefix: &[u8]) {
        if self.tables().has_ttls() {
            self.remove_prefix::<Deadlines>(prefix);
            self.remove_prefix::<PendingTtls>(prefix);
        }
    }

    /// Starts TTLs that were set up to index `last`, the oldest first, at `now_ms` on the lease clock. Ends once `is_enough`
    /// returns true for a key, or a few keys later. No rollback undoes this, and [`Self::changes`] omits it.
    pub fn begin_ttls(
        &mut self,
        last: Index,
        now_ms: u64,
        mut is_enough: impl FnMut(&KvRow) -> bool,
    ) {
        let tables = self.without_undo();
        let mut taken = Vec::new();
        let mut is_done = false;
        while !is_done && tables.pending_ttls.take_due(last.0, &mut taken) {
            for pending in taken.drain(..) {
                is_done |= is_enough(pending.row());
                let at_ms = now_ms.saturating_add(pending.ttl_ms());
                let deadline = Deadline::new(pending.into_row(), at_ms);
                tables.deadlines.put(deadline).expect(NO_INDEX);
            }
        }
    }

    /// Removes deadlines up to `last_ms`, the earliest first, and returns the rows of their keys, which the caller must
    /// delete. It ends, and is final, as [`Self::begin_ttls`].
    pub fn take_deadlines(
        &mut self,
        last_ms: u64,
        mut is_enough: impl FnMut(&KvRow) -> bool,
    ) -> Vec<KvRow> {
        let tables = self.without_undo();
        let mut rows = Vec::new();
        let mut taken = Vec::new();
        let mut is_done = false;
        while !is_done && tables.deadlines.take_due(last_ms, &mut taken) {
            for deadline in taken.drain(..) {
                is_done |= is_enough(deadline.row());
                rows.push(deadline.into_row());
            }
        }
        rows
    }
}
