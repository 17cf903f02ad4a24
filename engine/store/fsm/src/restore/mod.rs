//! Restores a snapshot archive into the state.
//!
//! A restore goes through the log like every other change, so servers need no other source for it, the
//! log has no gap, and cluster membership stays as it is. The server that receives an archive validates
//! all of it and converts it to curia's rows (`curia_archive`). `piecewise` has the steps.

mod error;
pub(crate) mod locks;
pub mod piecewise;
pub(crate) mod records;
pub(crate) mod staged;
#[cfg(test)]
mod tests;

use curia_state::{
    Store, Tables, Txn,
    records::RestorePiece,
    schema::{Change, RestorePieces},
    txn::PutError,
};
pub use error::RestoreError;
use serde::{Deserialize, Serialize};
pub use staged::stage;
use wire::{Index, limits};
use xxhash_rust::xxh3::xxh3_64;

use crate::{
    legacy,
    system::{LastRestore, RestoredIndex, SystemRow},
};

/// Bytes of rows in one piece; leaves room for the other fields of the command.
pub const PIECE_BYTES: usize = 512 * 1024;

/// A step of a restore below feature level 3, or `Abort`. Each restore has a unique id.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all_fields = "PascalCase", deny_unknown_fields)]
pub enum RestoreStep {
    /// Starts a restore and drops the pieces that any other restore has staged.
    Begin {
        /// Id of the restore.
        id: String,
    },
    /// Stages a piece.
    Stage {
        /// Id of the restore.
        id: String,
        /// Sequence number of the piece, from 1.
        number: u64,
        /// Rows, split at arbitrary offsets.
        #[serde(with = "serde_bytes")]
        bytes: Vec<u8>,
    },
    /// Installs the staged rows. Refused, without a change, if a piece is missing. Repeating a completed
    /// commit changes nothing.
    Commit {
        /// Id of the restore.
        id: String,
        /// Number of pieces.
        pieces: u64,
        /// XXH3-64 of the concatenated pieces.
        digest: u64,
        /// Node ids of this cluster's servers.
        servers: Vec<String>,
        /// Index of the last change in the archive.
        #[serde(default)]
        last_index: u64,
    },
    /// Drops the staged pieces, or the staged state, if they belong to this restore.
    Abort {
        /// Id of the restore.
        id: String,
    },
}

/// Whether a change marks a completed restore, after which every blocked query must be evaluated again.
pub fn is_done(change: &Change) -> bool {
    LastRestore.is_set_by(change)
}

/// Index of the last completed restore; 0 for none.
pub fn completed_index(tables: &Tables) -> Index {
    tables.system_index(LastRestore).unwrap_or_default()
}

/// The greatest index of any restored archive. A blocking query whose index is at most this, but beyond this
/// cluster's, got it from the source cluster and would wait in vain.
pub fn restored_index(tables: &Tables) -> Index {
    Index(tables.system(RestoredIndex).unwrap_or(0))
}

/// Restores `rows` (without the KV rows) into an empty store, to find conflicts such as duplicate names that
/// only the commit would reject. An empty store suffices because a restore replaces all records.
///
/// # Errors
/// The conflict, with the name of the record.
pub fn try_out(rows: &[u8]) -> Result<(), RestoreError> {
    let mut store = Store::new();
    let mut txn = store.begin();
    let mut pieces = 0;
    // As `Begin` and `Stage` do.
    keep(&mut txn, "", 0, Vec::new())?;
    for bytes in rows.chunks(PIECE_BYTES) {
        pieces += 1;
        keep(&mut txn, "", pieces, bytes.to_vec())?;
    }
    let commit = RestoreStep::Commit {
        id: String::new(),
        pieces,
        digest: xxh3_64(rows),
        servers: Vec::new(),
        last_index: 0,
    };
    legacy::restore::apply(&mut txn, Index(1), &commit)?;
    txn.commit();
    Ok(())
}

/// Drops what the restore `id` has staged, if it is in progress.
pub(crate) fn abort(txn: &mut Txn<'_>, id: &str) {
    if is_under_way(txn.tables(), id) {
        txn.remove_prefix::<RestorePieces>(b"");
    }
}

pub(crate) fn is_under_way(tables: &Tables, id: &str) -> bool {
    let first = tables.restore_pieces.get(&0u64.to_be_bytes());
    first.is_some_and(|first| first.restore == id)
}

pub(crate) fn was_last(tables: &Tables, id: &str) -> bool {
    tables.system(LastRestore) == Some(id)
}

pub(crate) fn keep(
    txn: &mut Txn<'_>,
    id: &str,
    number: u64,
    bytes: Vec<u8>,
) -> Result<(), PutError> {
    let piece = RestorePiece {
        restore: id.to_owned(),
        number,
        bytes,
    };
    txn.put_record::<RestorePieces, _>(piece)
}

// A piece must fit in one command and in one row.
const _: () = assert!(PIECE_BYTES + 1024 <= limits::RECORD_BYTES_MAX);
