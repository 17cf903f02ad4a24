//! Counts the work of record queries, so that the shard can limit a turn without a clock.
//!
//! A unit is roughly a microsecond. The counter belongs to the thread, which spares every list a parameter. Only
//! the difference across a call has a meaning, and it is deterministic.

use std::cell::Cell;

thread_local! {
    static SPENT: Cell<u64> = const { Cell::new(0) };
}

/// The units of work that queries have done on this thread.
pub fn spent() -> u64 {
    SPENT.get()
}

/// Counts rows that were looked up.
pub(crate) fn visited(rows: usize) {
    SPENT.set(SPENT.get() + rows as u64);
}

/// Counts text that was rendered, or records that a filter has read.
pub(crate) fn rendered(bytes: usize) {
    visited(bytes / 256);
}

/// Counts rendered rows that were copied or compared.
pub(crate) fn copied(rows: usize, bytes: usize) {
    visited(rows / 32 + bytes / 8192);
}

/// Counts regular expressions that were compiled.
pub(crate) fn compiled(regexes: usize) {
    visited(regexes * 256);
}
