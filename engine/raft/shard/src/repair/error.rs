//! The error of a startup or of a repair.

use std::io;

use curia_snapshot::format::SnapshotError;
use curia_wal::LogFailure;
use wire::{Index, ShardId, Term};

use crate::OpenError;

/// Why a log cannot be repaired or opened. The three kinds of a failed fetch end only that fetch.
#[derive(Debug, thiserror::Error)]
pub enum RepairError {
    /// A snapshot file, or their folder, cannot be used.
    #[error("{file}: {source}")]
    Io {
        /// Its name.
        file: String,
        /// What the file system reports.
        source: io::Error,
    },
    /// The log cannot be written.
    #[error("{0}")]
    Log(#[from] LogFailure),
    /// A shard cannot be opened, and no peer can help.
    #[error("{0}")]
    Open(#[from] OpenError),
    /// The log and a snapshot disagree about a committed entry.
    #[error(
        "shard {shard}: entry {index} is committed here with term {own} and in a snapshot with term {theirs}: these \
         are two histories, and this server cannot tell which is damaged; set its data directory aside"
    )]
    Forked {
        /// The shard.
        shard: ShardId,
        /// The entry.
        index: Index,
        /// Its term in the log.
        own: Term,
        /// Its term in the snapshot.
        theirs: Term,
    },
    /// The peer has removed the snapshot that was being fetched.
    #[error("the peer no longer has it")]
    FetchGone,
    /// The fetched snapshot fails its checks.
    #[error("it is damaged: {0}")]
    FetchDamaged(#[from] SnapshotError),
    /// The fetched snapshot is of another cluster, shard or index.
    #[error("it is not the one that was asked for")]
    FetchMismatched,
}

impl RepairError {
    pub(super) fn io(file: impl Into<String>) -> impl FnOnce(io::Error) -> Self {
        |source| Self::Io {
            file: file.into(),
            source,
        }
    }
}
