//! Counts the work of commands and queries, so that the shard can limit a turn without a clock.
//!
//! A unit is roughly a microsecond. The counter belongs to the thread, which spares every caller a parameter. Only
//! the difference across a call has a meaning. It is deterministic, but no outcome may depend on it.

use std::cell::Cell;

use crate::tree::Keyed;

/// Memory of a record that is copied, indexed or freed for one unit, bytes.
const RECORD_BYTES_PER_UNIT: usize = 1024;

thread_local! {
    static SPENT: Cell<u64> = const { Cell::new(0) };
}

/// The units of work that were done on this thread.
#[inline]
pub fn spent() -> u64 {
    SPENT.get()
}

/// Counts rows that were looked up.
#[inline]
pub fn visited(rows: usize) {
    SPENT.set(SPENT.get() + rows as u64);
}

/// Counts a record that was copied, indexed or freed. A short command may name a large one.
#[inline]
pub fn handled(record: &impl Keyed) {
    visited(record.heap_bytes() / RECORD_BYTES_PER_UNIT);
}
