//! Counts the writes to counters that all executors share.
//!
//! Each such write moves a cache line between processors, so their number for each request bounds the rate of a large
//! server. Code that writes to such a counter on the path of requests calls [`count`].

use std::{
    cell::Cell,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
};

/// A thread adds to the total after this many writes, since the total is shared too.
const BATCH: u64 = 64;

static TOTAL: AtomicU64 = AtomicU64::new(0);

thread_local! {
    static PENDING: Cell<u64> = const { Cell::new(0) };
}

/// Counts `writes` of this thread.
#[inline]
pub fn count(writes: u64) {
    PENDING.set(PENDING.get() + writes);
    if PENDING.get() >= BATCH {
        TOTAL.fetch_add(PENDING.take() + 1, Relaxed);
    }
}

/// The writes since the start of the process, but for the last batch of each thread.
pub fn total() -> u64 {
    TOTAL.load(Relaxed)
}
