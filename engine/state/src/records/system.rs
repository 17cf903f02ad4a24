//! System records: cluster metadata, usage counts and the staged pieces of a restore.

use serde::{Deserialize, Serialize};
use wire::Index;

use super::Record;
use crate::index::Key;

/// A fact about the cluster. Consul: `structs.SystemMetadataEntry`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default, deny_unknown_fields)]
pub struct SystemMetadata {
    /// Its name.
    pub key: String,
    /// Its value.
    pub value: String,
    /// Index of the command that made it.
    pub create_index: u64,
    /// Index of the last command that changed it.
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

/// A piece of an archive that is being restored. Number 0 is empty, and says which restore it is. Ours.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default, deny_unknown_fields)]
pub struct RestorePiece {
    /// The restore it belongs to.
    pub restore: String,
    /// Its place.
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

/// How many of something there are. Consul: `state.UsageEntry`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default, deny_unknown_fields)]
pub struct Usage {
    /// Of what: a table's name, `service-names`, `config-entries-<kind>`, ….
    #[serde(rename = "ID")]
    pub id: String,
    /// Index of the last command that changed the count.
    pub index: u64,
    /// How many.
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
