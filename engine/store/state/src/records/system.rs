//! System records: cluster metadata, usage counts and the staged pieces of a restore.

use serde::{Deserialize, Serialize};
use wire::Index;

use super::Record;
use crate::index::Key;

/// An entry of cluster metadata. Consul: `structs.SystemMetadataEntry`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default, deny_unknown_fields)]
pub struct SystemMetadata {
    /// The key.
    pub key: String,
    /// The value.
    pub value: String,
    /// Index of the command that created the record.
    pub create_index: u64,
    /// Index of the last command that changed the record.
    pub modify_index: u64,
}

impl Record for SystemMetadata {
    fn primary_key(&self, key: &mut Key) {
        key.lower(&self.key);
    }
    fn modify_index(&self) -> Index {
        Index(self.modify_index)
    }
}

/// A staged piece of a snapshot archive. Piece 0 is empty and identifies the restore. Not in Consul.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default, deny_unknown_fields)]
pub struct RestorePiece {
    /// Id of the restore.
    pub restore: String,
    /// Sequence number of the piece.
    pub number: u64,
    /// Rows, split at arbitrary offsets (`curia_fsm::restore`).
    #[serde(with = "serde_bytes")]
    pub bytes: Vec<u8>,
}

impl Record for RestorePiece {
    fn primary_key(&self, key: &mut Key) {
        key.unsigned(self.number);
    }
}

/// A usage count. Consul: `state.UsageEntry`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default, deny_unknown_fields)]
pub struct Usage {
    /// What is counted: a table's name, `service-names`, `config-entries-<kind>`, ….
    #[serde(rename = "ID")]
    pub id: String,
    /// Index of the last command that changed the count.
    pub index: u64,
    /// The count.
    pub count: u64,
}

impl Record for Usage {
    fn primary_key(&self, key: &mut Key) {
        key.lower(&self.id);
    }
    fn modify_index(&self) -> Index {
        Index(self.index)
    }
}
