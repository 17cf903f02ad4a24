//! Snapshot archives: the complete state in Consul's file format.
//!
//! An archive saved by curia can be restored in Consul and the reverse, so users can migrate in both
//! directions. It is a [`container`] of three files, one of which holds the rows: a header, then for
//! each row a byte for its kind and the row in MessagePack (`consul`).
//!
//! ```text
//!   state  ──► write ──► rows ──► container::pack ──► archive
//!   state  ◄── curia_fsm::restore ◄── read::convert ◄── rows ◄── container::unpack ◄── archive
//! ```
//!
//! The rows are requested like any other long result (`RecordQuery::Archive`). This crate does not
//! know where they are stored.
//!
//! Internal to curia: this API may change in any release.

mod auth_methods;
mod consul;
pub mod container;
mod convert;
pub mod decode;
mod enterprise;
mod export;
pub mod guard;
pub mod inspect;
pub mod keys;
mod losses;
mod merge;
mod read;
mod rows;
mod shapes;
mod skip;
pub mod summary;
#[cfg(test)]
mod tests;
mod values;
mod write;

use std::io;

use curia_state::Tables;
pub use losses::{GossipSessions, is_routine};
pub use merge::merge;
pub use read::{ConvertError, Converted, Held, Records, conflict, convert, convert_for};
use wire::Index;
pub use write::Stream;

/// What is wrong with an archive, in Consul's words where it has some.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ArchiveError(pub String);

impl From<io::Error> for ArchiveError {
    fn from(error: io::Error) -> Self {
        Self(error.to_string())
    }
}

/// Index of the last change of anything.
pub fn index(tables: &Tables) -> Index {
    let names: Vec<&str> = Tables::ALL.iter().map(|(_, name)| *name).collect();
    // A listing across shards reports at least these two indexes, which are no table's.
    let start = curia_fsm::watermark::start(tables).unwrap_or_default();
    let gap_end = curia_fsm::index_gap::end(tables);
    tables.max_index(&names).max(start).max(gap_end)
}
