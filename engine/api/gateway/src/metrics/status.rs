//! The counters that `curia status` reads.
//!
//! Unlike the timers with Consul's names, the time of a write to the log leaves out the wait for a busy executor.

use std::{
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use curia_membership::status::TimedWrites;
use wire::FailureKind;

use super::{Block, Counted, Meter, Meters, Timed, add};

/// On cache lines of their own.
#[derive(Debug, Default)]
#[repr(align(128))]
pub(super) struct Counters {
    begun: AtomicU64,
    completed: AtomicU64,
    took_us: AtomicU64,
    forwarded: AtomicU64,
    forwarded_us: AtomicU64,
    failed_writes: AtomicU64,
    refused_registrations: AtomicU64,
}

impl Meter {
    /// Counts a write that is submitted.
    #[inline]
    pub fn begin_log_write(&self) {
        add(&self.block().status.begun, 1);
    }

    /// Counts a write that has completed.
    #[inline]
    pub fn end_log_write(&self, took: Duration) {
        let counters = &self.block().status;
        add(&counters.took_us, took.as_micros() as u64);
        add(&counters.completed, 1);
    }

    /// Counts a write that a client agent has forwarded to its server.
    pub fn count_forwarded_write(&self, took: Duration) {
        let counters = &self.block().status;
        add(&counters.forwarded_us, took.as_micros() as u64);
        add(&counters.forwarded, 1);
    }

    /// Counts a client's write that has ended with `kind`, if that shows trouble which no other counter has.
    ///
    /// The server that answers the client or its agent calls this, and not the leader behind it. A client agent calls it
    /// only if no server has answered. Refusals at the limits of an HTTP address are [counted apart](Meters::http_refusals).
    #[cold]
    pub fn count_failed_write(&self, kind: FailureKind) {
        use FailureKind::*;
        match kind {
            NoLeader | OutcomeUnknown | Busy => add(&self.block().status.failed_writes, 1),
            // The shard counts these by their cause.
            DiskFull => {}
            // These send the client to another server, as in each planned restart.
            NotLeader | NotMember | ShuttingDown => {}
            // These concern one request.
            Invalid | TooLarge | SpansShards | Refused | Forbidden | Internal => {}
        }
    }

    /// Sets the number of the agent's services and checks that the catalog refuses.
    pub fn set_refused_registrations(&self, count: usize) {
        self.block()
            .status
            .refused_registrations
            .store(count as u64, Relaxed);
    }
}

impl Meters {
    fn total(&self, cell: impl Fn(&Block) -> &AtomicU64) -> u64 {
        self.blocks.iter().map(|it| cell(it).load(Relaxed)).sum()
    }

    /// The totals of [`Meter::count_forwarded_write`].
    pub fn forwarded_writes(&self) -> TimedWrites {
        let completed = self.total(|it| &it.status.forwarded);
        TimedWrites {
            begun: completed,
            completed,
            took_us: self.total(|it| &it.status.forwarded_us),
        }
    }

    /// The total of [`Meter::count_failed_write`].
    pub fn failed_writes(&self) -> u64 {
        self.total(|it| &it.status.failed_writes)
    }

    /// The value of [`Meter::set_refused_registrations`].
    pub fn refused_registrations(&self) -> u64 {
        self.total(|it| &it.status.refused_registrations)
    }

    /// The snapshot archives made since the start.
    pub fn archives(&self) -> u64 {
        self.total(|it| &it.counts.0[Counted::Archive as usize])
    }

    /// The completed commits of a leader, and the requests that include the way to the leader and back.
    pub fn commits(&self) -> Vec<TimedWrites> {
        let read = |timer: Timed| {
            let completed = self.total(|it| &it.times[timer as usize].count);
            let took_us = self.total(|it| &it.times[timer as usize].sum_us);
            TimedWrites {
                begun: completed,
                completed,
                took_us,
            }
        };
        [
            Timed::Commit,
            Timed::KvsApply,
            Timed::TxnApply,
            Timed::SessionApply,
        ]
        .map(read)
        .to_vec()
    }

    /// The writes to the log, by executor.
    pub fn log_writes(&self) -> Vec<TimedWrites> {
        let read = |counters: &Counters| TimedWrites {
            begun: counters.begun.load(Relaxed),
            completed: counters.completed.load(Relaxed),
            took_us: counters.took_us.load(Relaxed),
        };
        self.blocks
            .iter()
            .map(|block| read(&block.status))
            .collect()
    }
}
