//! Counts the durable writes of each executor's log, and the time that its device takes for them.
//!
//! Unlike the timers with Consul's names, that time leaves out the wait for a busy executor.

use std::{
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use curia_membership::status::LogWrites;

use super::{Meter, Meters, add};

/// On cache lines of their own.
#[derive(Debug, Default)]
#[repr(align(128))]
pub(super) struct Counters {
    begun: AtomicU64,
    completed: AtomicU64,
    took_us: AtomicU64,
}

impl Meter {
    /// Counts a write that is submitted.
    #[inline]
    pub fn begin_log_write(&self) {
        add(&self.block().log_writes.begun, 1);
    }

    /// Counts a write that has completed.
    #[inline]
    pub fn end_log_write(&self, took: Duration) {
        let counters = &self.block().log_writes;
        add(&counters.took_us, took.as_micros() as u64);
        add(&counters.completed, 1);
    }
}

impl Meters {
    /// The counters, by executor.
    pub fn log_writes(&self) -> Vec<LogWrites> {
        let read = |counters: &Counters| LogWrites {
            begun: counters.begun.load(Relaxed),
            completed: counters.completed.load(Relaxed),
            took_us: counters.took_us.load(Relaxed),
        };
        self.blocks
            .iter()
            .map(|block| read(&block.log_writes))
            .collect()
    }
}
