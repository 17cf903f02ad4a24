//! The errors that prevent all load. A failed request is part of an outcome instead.

use std::io;

use crate::Address;

/// The result of an operation of the load generator.
pub type Result<T> = std::result::Result<T, Error>;

/// Why no load can be generated.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A connection was not opened.
    #[error("{address}: {cause}")]
    Connect {
        /// Where it was to go.
        address: Address,
        /// Why its last attempt failed.
        cause: String,
    },
    /// No more of the keys can be written, for these reasons.
    #[error("cannot write the keys: {0}")]
    Fill(String),
    /// A system call failed.
    #[error("cannot {what}: {source}")]
    Io {
        /// What was being done.
        what: &'static str,
        /// The kernel's answer.
        source: io::Error,
    },
}

impl Error {
    pub(crate) fn io(what: &'static str) -> impl Fn(io::Error) -> Self {
        move |source| Self::Io { what, source }
    }
}
