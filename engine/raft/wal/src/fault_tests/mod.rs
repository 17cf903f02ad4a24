//! Fault tests that check that acknowledged writes survive.
//!
//! They run the production log on a [`MemDisk`] and compare the result of recovery with a recorder that
//! knows what was acknowledged. The unit tests run short versions; `curia-bench images`, `flips` and
//! `nth-fault` run long ones. The module is always compiled and is hidden from the documentation. It adds
//! code and changes none.
//!
//! | file | purpose |
//! |---|---|
//! | [`workload`] | a random workload on a log, and the recorder |
//! | [`crash`] | every kind of power failure at every write boundary of a workload |
//! | [`repair`] | the same while a damaged log is repaired from its peers |
//! | [`flips`] | every bit of a log flipped, detected, and repaired from peers |
//! | [`nth_fault`] | the N-th operation fails, for every N |
//!
//! Invariant: the expected state is recorded separately and is never derived from the log under test.

pub mod crash;
pub mod flips;
pub mod nth_fault;
pub mod repair;
pub mod workload;

use std::ops::AddAssign;

use bytes::Bytes;
pub use curia_fault::Rng;
use curia_io::{LogOp, mem::MemDisk};
use wire::{Index, Lsn, ShardId, Term};

use crate::{Checkpoint, EntryRef, HardState, Log, LogConfig, LogError, LogIdentity, Recovered};

/// Whose log it is.
pub const IDENTITY: LogIdentity = LogIdentity {
    log_id: 0x1122_3344_5566_7788,
    salt: 0x99AA_BBCC_DDEE_FF00,
};

/// Segments of 64 KiB, of which a script fills many.
pub fn small() -> LogConfig {
    LogConfig {
        segment_bytes: 64 * 1024,
        batch_bytes_max: 16 * 1024,
        log_bytes_max: 16 * 64 * 1024,
        free_segments_max: 8,
        ..LogConfig::default()
    }
}

/// How a promise was broken.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Breach(pub String);

impl Breach {
    /// The violation at this seed, bit or operation.
    pub fn at(self, at: impl Into<String>) -> Violation {
        let at = at.into();
        let what = self.0;
        Violation { at, what }
    }
}

impl From<String> for Breach {
    fn from(what: String) -> Self {
        Self(what)
    }
}

/// A promise was broken.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{at}: {what}")]
pub struct Violation {
    /// The seed, bit or operation that shows it again.
    pub at: String,
    /// What happened.
    pub what: String,
}

/// Says what is wrong unless `condition` holds.
#[macro_export]
macro_rules! ensure {
    ($condition:expr, $($text:tt)+) => {
        if !$condition {
            return Err($crate::fault_tests::Breach(format!($($text)+)));
        }
    };
}
pub use ensure;

/// Counts by name, in the order in which they were declared: what a run has really seen.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tally(pub Vec<(&'static str, u64)>);

impl Tally {
    /// Adds to a count.
    pub fn add(&mut self, name: &'static str, more: u64) {
        match self.0.iter_mut().find(|count| count.0 == name) {
            Some(count) => count.1 += more,
            None => self.0.push((name, more)),
        }
    }

    /// A count; 0 when it was never added to.
    pub fn get(&self, name: &str) -> u64 {
        let count = self.0.iter().find(|count| count.0 == name);
        count.map_or(0, |count| count.1)
    }
}

impl AddAssign for Tally {
    fn add_assign(&mut self, other: Self) {
        other
            .0
            .into_iter()
            .for_each(|(name, more)| self.add(name, more));
    }
}

/// A log on a disk in memory, driven to rest after each step.
#[derive(Debug)]
pub struct Rig {
    /// The disk.
    pub disk: MemDisk,
    /// The log on it.
    pub log: Log,
    /// What the log is told of the time, nanoseconds.
    pub now: u64,
}

impl Rig {
    /// A new log.
    ///
    /// # Panics
    /// When the sizes contradict each other.
    pub fn new(config: LogConfig) -> Self {
        let disk = MemDisk::new();
        let log = Log::create(&disk, config, IDENTITY).expect("an empty disk");
        Self { disk, log, now: 0 }
    }

    /// Recovers the log of a disk.
    ///
    /// # Errors
    /// As [`Log::recover`].
    pub fn reopen(
        disk: MemDisk,
        config: LogConfig,
        lone: bool,
    ) -> Result<(Self, Recovered), LogError> {
        let (log, recovered) = Log::recover(&disk, config, IDENTITY, lone)?;
        Ok((Self { disk, log, now: 0 }, recovered))
    }

    /// What the log wants done now.
    pub fn ops(&mut self) -> Vec<LogOp> {
        let mut ops = Vec::new();
        self.log.take_ops(self.now, &mut ops);
        ops
    }

    /// Executes everything that the log asks for, until it asks for nothing.
    ///
    /// # Panics
    /// When a write fails.
    pub fn run(&mut self) {
        loop {
            let ops = self.ops();
            if ops.is_empty() {
                return;
            }
            for op in ops {
                let done = self.disk.execute(op);
                self.log
                    .done(self.now, done)
                    .expect("the disk does not fail");
            }
        }
    }

    /// Appends an entry; returns the batch it went into.
    pub fn append(&mut self, shard: ShardId, index: u64, term: u64, data: &[u8]) -> Lsn {
        let entry = EntryRef {
            index: Index(index),
            term: Term(term),
            kind: 0,
            data,
        };
        self.log.append(shard, entry);
        self.log.open_lsn()
    }

    /// Index, term and data of the shard's entries `first..=last`, read back.
    ///
    /// # Errors
    /// When one cannot be read.
    pub fn read(
        &self,
        shard: ShardId,
        first: u64,
        last: u64,
    ) -> Result<Vec<(u64, u64, Bytes)>, LogError> {
        let mut all = Vec::new();
        let mut next = first;
        while next <= last {
            let read =
                self.log
                    .read_blocking(&self.disk, shard, Index(next), Index(last), 20_000)?;
            for entry in read {
                assert_eq!(entry.index.0, next, "a read returns what was asked for");
                next += 1;
                all.push((entry.index.0, entry.term.0, entry.data));
            }
        }
        Ok(all)
    }
}

/// A hard state from plain numbers.
pub fn hard_state(term: u64, vote: u64, commit: u64) -> HardState {
    HardState {
        term: Term(term),
        vote,
        commit: Index(commit),
    }
}

/// A checkpoint from plain numbers.
pub fn checkpoint(hard_state: HardState, index: u64, term: u64) -> Checkpoint {
    Checkpoint {
        hard_state,
        snapshot_index: Index(index),
        snapshot_term: Term(term),
        configuration: Bytes::from_static(b"members"),
    }
}

/// Data that says which entry it is.
pub fn data(index: u64, term: u64, bytes: usize) -> Vec<u8> {
    let mut out = format!("{index}/{term}:").into_bytes();
    out.resize(bytes.max(out.len()), index as u8);
    out
}
