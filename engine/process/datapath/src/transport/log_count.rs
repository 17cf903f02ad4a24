//! The number of a server's logs, which all its executors share.
//!
//! A new server runs its executors before it knows the number of shards. Until it has joined a cluster the count is
//! a guess, and no shard exists that it could misplace.

use std::sync::{
    Arc,
    atomic::{AtomicU16, Ordering},
};

/// Every request reads the count, so it shares its cache lines with nothing that is written.
#[derive(Debug)]
#[repr(align(128))]
struct Padded(AtomicU16);

/// The number of executors that have a log and shards, at least 1. Shard `s` is on executor `s mod count`.
#[derive(Clone, Debug)]
pub struct LogCount(Arc<Padded>);

impl LogCount {
    /// The count.
    #[inline]
    pub fn get(&self) -> u16 {
        self.0.0.load(Ordering::Acquire)
    }

    /// Sets the final count. Call it before any executor learns of the cluster's shards or servers.
    pub fn set(&self, logs: u16) {
        assert!(logs > 0, "the system shard needs a log");
        self.0.0.store(logs, Ordering::Release);
    }
}

impl From<u16> for LogCount {
    fn from(logs: u16) -> Self {
        Self(Arc::new(Padded(AtomicU16::new(logs.max(1)))))
    }
}
