//! The failures of the files that record a departure or a fork.

use std::{io, path::PathBuf};

/// Why the file at this path fails an operation.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    /// It cannot be read, written or removed.
    #[error("{0}: {1}")]
    Io(PathBuf, #[source] io::Error),
    /// It cannot be parsed.
    #[error("{0}: {1}; delete the file")]
    Damaged(PathBuf, #[source] serde_json::Error),
    /// It records a fork with this cause.
    #[error(
        "{0}: {1}. If the servers with the other history have been replaced instead, delete this file"
    )]
    Forked(PathBuf, String),
}
