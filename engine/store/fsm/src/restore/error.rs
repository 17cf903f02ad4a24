//! Why a step of a restore is refused.
//!
//! The texts are outcomes of logged commands, so they change only behind a feature level.

use curia_state::{index::IndexError, records::RecordError, row::RowError, txn::PutError};

/// Why a step of a restore is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RestoreError {
    /// The step does not fit the restore that is in progress, or no longer fits the state.
    #[error("{0}")]
    Step(String),
    /// Rows of the archive are invalid, or contradict each other.
    #[error("{0}")]
    Rows(String),
    /// A row cannot be decoded.
    #[error(transparent)]
    Decode(#[from] RowError),
    /// A row cannot be stored.
    #[error(transparent)]
    Put(#[from] PutError),
}

impl From<IndexError> for RestoreError {
    fn from(error: IndexError) -> Self {
        Self::Put(error.into())
    }
}

impl From<RecordError> for RestoreError {
    fn from(error: RecordError) -> Self {
        Self::Put(error.into())
    }
}
