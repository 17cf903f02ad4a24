//! The JSON documents of `kv export` and `kv import`, in Consul's format.
//!
//! ```text
//!   GET /v1/kv/PREFIX?recurse ──► export ──► document ──► Import ──► transaction ──► PUT /v1/txn
//! ```
//!
//! A document is an array of entries. It may be longer than the memory, so it is read one entry at a time.
//! The work on each key is here and not in the command line, which is optimised for size.
//!
//! Internal to curia: this API may change in any release.

mod entry;
mod import;
mod items;
mod listing;
#[cfg(test)]
mod tests;

use std::io;

pub use entry::{Entry, from_base64, transaction, ttl_of_copy};
pub use import::Import;
pub use listing::export;

/// What is read or written at a time, bytes.
const PIECE_BYTES: usize = 128 * 1024;

/// Why keys cannot be exported or imported.
#[derive(Debug, thiserror::Error)]
pub enum ExportError {
    /// The input cannot be read.
    #[error(transparent)]
    Input(io::Error),
    /// The temporary file cannot be written or read.
    #[error(transparent)]
    Spool(io::Error),
    /// The input is not a list of entries.
    #[error("{0}")]
    Malformed(String),
    /// A key would lose its name.
    #[error("{0}")]
    Key(String),
}
