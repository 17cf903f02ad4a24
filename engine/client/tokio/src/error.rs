//! The errors of the client, which say whether a request took effect.

use curia_client_core::ClientError;
use curia_wire::{Failure, FailureKind, TxnError, TxnErrorCode};

/// The result of a call of the client.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// Why a call has no result.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The write was sent, and may have been applied. It may also be applied later, even after a read that does not
    /// show it and after a newer write.
    ///
    /// Unless it may be applied twice, make each write conditional, by [`Client::cas`](crate::Client::cas) or
    /// [`Txn::check`](crate::Txn::check). Repeated with the same index, it changes the key at most once, and any other
    /// change of the key makes it fail.
    #[error("outcome unknown: {0}")]
    OutcomeUnknown(String),
    /// No server could serve the request in time. Nothing was changed, and the call may be repeated.
    #[error("{0}")]
    Unavailable(String),
    /// The request was refused, for the reason in [`Failure::kind`]. Nothing was changed.
    #[error("{}", .0.message)]
    Refused(Failure),
    /// These operations of a transaction failed or were denied. Nothing was changed.
    #[error("the transaction was not applied: {}", list(.0))]
    Aborted(Vec<TxnError>),
    /// The key holds other data or a semaphore, which locking it would overwrite.
    #[error("key {0:?} exists and is not a lock: delete it, or lock another key")]
    NotALock(String),
    /// The request or the configuration cannot be used, or another cluster has replaced the servers.
    #[error("{0}")]
    Invalid(String),
    /// The runtime that the client was connected on has shut down. A write may have been applied.
    #[error("the runtime of the client has shut down: connect again")]
    Closed,
}

impl Error {
    /// Why the first failed operation of an [aborted](Self::Aborted) transaction or write has failed.
    pub fn code(&self) -> Option<TxnErrorCode> {
        match self {
            Self::Aborted(errors) => errors.first().map(|error| error.code),
            _ => None,
        }
    }

    /// Whether ACLs or the agent's `http_config` have refused the request.
    pub(crate) fn is_denial(&self) -> bool {
        matches!(self, Self::Refused(failure) if failure.kind == FailureKind::Forbidden)
    }

    /// Whether the cause may pass by itself.
    pub(crate) fn is_transient(&self) -> bool {
        matches!(self, Self::OutcomeUnknown(_) | Self::Unavailable(_))
    }
}

fn list(errors: &[TxnError]) -> String {
    let each = errors.iter();
    let each = each.map(|error| format!("operation {}: {}", error.op, error.what));
    Vec::from_iter(each).join("; ")
}

impl From<ClientError> for Error {
    fn from(error: ClientError) -> Self {
        use FailureKind::{Busy, NoLeader, ShuttingDown};
        match error {
            ClientError::OutcomeUnknown(why) => Self::OutcomeUnknown(why),
            ClientError::Refused(failure) => match failure.kind {
                Busy | NoLeader | ShuttingDown => Self::Unavailable(failure.message),
                _ => Self::Refused(failure),
            },
            ClientError::Timeout { .. } | ClientError::NoServer { .. } => {
                Self::Unavailable(error.to_string())
            }
            ClientError::AnswerTooLong { max } => {
                let why = format!(
                    "the answer is longer than {max} bytes: read a longer prefix, or read in pages"
                );
                Self::Refused(Failure::new(FailureKind::TooLarge, why))
            }
            ClientError::Invalid(why) => Self::Invalid(why),
            ClientError::Closed => Self::Closed,
        }
    }
}

/// The error for a reply whose type does not match the request.
pub(crate) fn unexpected_reply() -> Error {
    curia_client_core::requests::unexpected_reply().into()
}
