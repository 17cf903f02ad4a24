//! The [work](curia_state::work) of record queries.

pub use curia_state::work::spent;
pub(crate) use curia_state::work::visited;

/// Counts text that was rendered, or records that a filter has read.
pub(crate) fn rendered(bytes: usize) {
    visited(bytes / 256);
}

/// Counts rendered rows that were copied or compared.
pub(crate) fn copied(rows: usize, bytes: usize) {
    visited(rows / 32 + bytes / 8192);
}

/// Counts regular expressions that were compiled.
pub(crate) fn compiled(regexes: usize) {
    visited(regexes * 256);
}
