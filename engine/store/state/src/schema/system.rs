//! Declares the tables of cluster metadata, usage counts and the staged pieces of a restore.

use super::{UNIQUE, UNIQUE_PREFIX};
use crate::{
    index::{DeclaredIndex, Field, FunctionalIndex, Write},
    records::{RecordRow, RestorePiece, SystemMetadata, Usage},
};

record_table! {
    /// Cluster metadata. Consul: `system-metadata`.
    SystemMetadatas: SystemMetadata = 17 "system-metadata", by SYSTEM_METADATA_ID, and []
}

/// `system-metadata.id`: the key.
pub const SYSTEM_METADATA_ID: DeclaredIndex<RecordRow<SystemMetadata>> = DeclaredIndex {
    name: "id",
    attributes: UNIQUE_PREFIX,
    fields: &[Field::Lower(|fact| &fact.key)],
};

record_table! {
    /// Usage counts. Consul: `usage`.
    Usages: Usage = 18 "usage", by USAGE_ID, and []
}

/// `usage.id`: what is counted.
pub const USAGE_ID: DeclaredIndex<RecordRow<Usage>> = DeclaredIndex {
    name: "id",
    attributes: UNIQUE_PREFIX,
    fields: &[Field::Lower(|usage| &usage.id)],
};

record_table! {
    /// Pieces of a snapshot archive that is being restored. Not a table in Consul.
    RestorePieces: RestorePiece = 19 "restore-pieces", by RESTORE_PIECES_ID, and []
}

/// `restore-pieces.id`: the number.
pub const RESTORE_PIECES_ID: FunctionalIndex<RecordRow<RestorePiece>, u64> = FunctionalIndex {
    name: "id",
    attributes: UNIQUE,
    read: |number, key| {
        key.unsigned(*number);
    },
    write: Write::One(|piece, key| !key.unsigned(piece.number).as_bytes().is_empty()),
    prefix: None,
};
