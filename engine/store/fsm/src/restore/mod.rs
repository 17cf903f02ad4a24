//! Restores a snapshot archive into the state.
//!
//! From feature level 3 a restore takes the steps of `piecewise`. The steps described here are those of the
//! lower levels, and of their logs.
//!
//! A restore goes through the log like every other change, so servers need no other source for it, the
//! log has no gap, and cluster membership stays as it is. The server that receives an archive validates
//! all of it and converts it to curia's rows (`curia_archive`). The rows arrive in pieces and
//! are staged in a table of their own, so that Raft snapshots and digests include them, until one
//! command installs them:
//!
//! ```text
//!   Begin ──► Stage 1 ──► … ──► Stage n ──► Commit {n, digest}        or Abort
//!
//!   +-----------+------------+---------------------+-----
//!   | table u16 | length u32 | canonical row       | …        little-endian, cut into pieces anywhere;
//!   +-----------+------------+---------------------+-----     keys last, in their order
//! ```
//!
//! A restore writes everything that differs. An identical row is left alone, with its indexes. A row
//! that differs is written at the current index, whatever index the archive gives it. A row that the
//! archive lacks is deleted at the current index. So no index falls or lies in the future, a
//! check-and-set with an index from before a change fails as it should, and a watch receives every
//! change to a key. (Consul adopts the archive's indexes, and a query that is blocked on a greater
//! index misses the restore.) Clients of the archive's source cluster hold such greater indexes, so the
//! state records how great they can be ([`restored_index`]).
//!
//! The lease clock, which keeps running, and the tombstones are not taken from the archive. Restored
//! sessions that only Consul's gossip would invalidate are invalidated at once.

mod keys;
mod locks;
#[doc(hidden)]
pub mod piecewise;
mod records;
mod staged;
#[cfg(test)]
mod tests;

use curia_state::{
    Store, Tables, Txn,
    records::RestorePiece,
    schema::{Change, Indexes, Kvs, RestorePieces},
    table::TableDef,
};
use locks::Locks;
use records::Records;
use serde::{Deserialize, Serialize};
use staged::Staged;
pub use staged::stage;
use wire::{Index, limits};
use xxhash_rust::xxh3::xxh3_64;

use crate::{
    access::Kept,
    acl, sessions,
    system::{LastRestore, RestoredIndex, SystemRow},
    usage,
};

/// Bytes of rows in one piece; leaves room for the other fields of the command.
pub const PIECE_BYTES: usize = 512 * 1024;

/// A step of a restore. Each restore has a unique id.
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
#[doc(hidden)]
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
pub fn try_out(rows: &[u8]) -> Result<(), String> {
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
    apply(&mut txn, Index(1), &commit)?;
    txn.commit();
    Ok(())
}

/// Applies a step at `index`. The transaction must be settled. On an error the caller must roll back.
pub(crate) fn apply(txn: &mut Txn<'_>, index: Index, step: &RestoreStep) -> Result<bool, String> {
    match step {
        RestoreStep::Begin { id } => {
            txn.remove_prefix::<RestorePieces>(b"");
            keep(txn, id, 0, Vec::new())?;
        }
        RestoreStep::Stage { id, number, bytes } => {
            if !is_under_way(txn.tables(), id) || *number == 0 {
                return Err(format!("restore {id} is not under way: another has begun"));
            }
            keep(txn, id, *number, bytes.clone())?;
        }
        // A caller that missed the reply retries the commit.
        RestoreStep::Commit { id, .. } if was_last(txn.tables(), id) => {}
        RestoreStep::Commit {
            id,
            pieces,
            digest,
            servers,
            last_index,
        } => {
            let mut staged = Staged::new(txn.tables(), id, *pieces, *digest)?;
            txn.remove_prefix::<RestorePieces>(b"");
            if Index(*last_index) > restored_index(txn.tables()) {
                txn.set_system(RestoredIndex, last_index, index);
            }
            let kept = Kept::before_restore(txn);
            commit(txn, index, id, servers, &mut staged)?;
            kept.put_back(txn, index);
        }
        RestoreStep::Abort { id } => {
            if is_under_way(txn.tables(), id) {
                txn.remove_prefix::<RestorePieces>(b"");
            }
        }
    }
    Ok(true)
}

pub(crate) fn is_under_way(tables: &Tables, id: &str) -> bool {
    let first = tables.restore_pieces.get(&0u64.to_be_bytes());
    first.is_some_and(|first| first.restore == id)
}

fn was_last(tables: &Tables, id: &str) -> bool {
    tables.system(LastRestore) == Some(id)
}

fn keep(txn: &mut Txn<'_>, id: &str, number: u64, bytes: Vec<u8>) -> Result<(), String> {
    let piece = RestorePiece {
        restore: id.to_owned(),
        number,
        bytes,
    };
    txn.put_record::<RestorePieces, _>(piece)
        .map_err(|error| error.to_string())
}

fn commit(
    txn: &mut Txn<'_>,
    index: Index,
    id: &str,
    servers: &[String],
    staged: &mut Staged,
) -> Result<(), String> {
    txn.try_set_system(LastRestore, &id, index)
        .map_err(|error| error.to_string())?;
    let locks = Locks::of(txn);
    let mut records = Records::default();
    let mut bootstrapped = false;
    while staged.next()? {
        match staged.table {
            Kvs::ID => break,
            Indexes::ID => bootstrapped = true,
            _ => records.take(staged.table, &staged.row)?,
        }
    }
    records.replace(txn, index, servers)?;
    sessions::bind_all(txn, index)?;
    keys::replace(txn, index, staged)?;
    if let Some(locks) = locks {
        locks.protect(txn, index);
    }
    records::end_endless(txn, index, servers);
    usage::recount(txn, index);
    records::raise_names(txn, index)?;
    match (acl::bootstrapped_index(txn.tables()).0 > 0, bootstrapped) {
        (false, true) => txn.touch_named(acl::BOOTSTRAPPED, index),
        (true, false) => txn.forget_named(acl::BOOTSTRAPPED),
        _ => {}
    }
    // The next command may be in the same run, and must see it.
    txn.settle();
    Ok(())
}

// A piece must fit in one command and in one row.
const _: () = assert!(PIECE_BYTES + 1024 <= limits::RECORD_BYTES_MAX);
