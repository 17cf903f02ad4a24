//! Records of cluster configuration: config entries, prepared queries and autopilot settings.

use serde::{Deserialize, Serialize};
use wire::Index;

use super::{JsonText, Record};
use crate::index::Key;

/// A configuration entry: stored and served, not interpreted. Consul: `structs.ConfigEntry`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default, deny_unknown_fields)]
pub struct ConfigEntry {
    /// What it configures: `service-defaults`, `proxy-defaults`, ….
    pub kind: String,
    /// Its name within the kind.
    pub name: String,
    /// The complete entry as JSON, without the indexes.
    pub body: JsonText,
    /// Index of the command that created the record.
    pub create_index: u64,
    /// Index of the last command that changed the record.
    pub modify_index: u64,
}

impl Record for ConfigEntry {
    fn primary_key(&self, key: &mut Key) {
        key.lower(&self.kind).lower(&self.name);
    }
    fn modify_index(&self) -> Index {
        Index(self.modify_index)
    }
}

/// Makes a prepared query a template, which matches every name that starts with the query's name. Consul:
/// `structs.QueryTemplateOptions`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default, deny_unknown_fields)]
pub struct QueryTemplate {
    /// `name_prefix_match`, or empty for no template.
    #[serde(rename = "Type")]
    pub kind: String,
}

/// A stored query for a service. Consul: `structs.PreparedQuery`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default, deny_unknown_fields)]
pub struct PreparedQuery {
    /// UUID as text.
    #[serde(rename = "ID")]
    pub id: String,
    /// Name to execute it by; may be empty.
    pub name: String,
    /// The session whose invalidation deletes the query; empty for none.
    pub session: String,
    /// Template options.
    pub template: QueryTemplate,
    /// The complete query as JSON, without the indexes.
    pub body: JsonText,
    /// Index of the command that created the record.
    pub create_index: u64,
    /// Index of the last command that changed the record.
    pub modify_index: u64,
}

impl PreparedQuery {
    /// Whether the query is a template, matched by name prefix.
    pub fn is_template(&self) -> bool {
        !self.template.kind.is_empty()
    }
}

impl Record for PreparedQuery {
    fn primary_key(&self, key: &mut Key) {
        crate::schema::uuid_key(&self.id, key);
    }
    fn modify_index(&self) -> Index {
        Index(self.modify_index)
    }
}

/// The autopilot configuration; one row. Consul: `structs.AutopilotConfig`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default, deny_unknown_fields)]
pub struct AutopilotConfig {
    /// Whether dead servers are removed.
    pub cleanup_dead_servers: bool,
    /// Longest time that a healthy server may be without contact to the leader, ns.
    pub last_contact_threshold: u64,
    /// Most entries that a healthy server may lag behind.
    pub max_trailing_logs: u64,
    /// Fewest servers that removals must leave; 0 for no minimum.
    pub min_quorum: u64,
    /// For how long a server must be healthy before it votes, ns.
    pub server_stabilization_time: u64,
    /// Key of the node meta that names a server's redundancy zone; empty for none.
    pub redundancy_zone_tag: String,
    /// Whether servers of a new version are promoted at once.
    pub disable_upgrade_migration: bool,
    /// Key of the node meta that names a server's version; empty for the build's.
    pub upgrade_version_tag: String,
    /// Index of the command that created the record.
    pub create_index: u64,
    /// Index of the last command that changed the record.
    pub modify_index: u64,
}

impl Default for AutopilotConfig {
    /// Consul's defaults.
    fn default() -> Self {
        Self {
            cleanup_dead_servers: true,
            last_contact_threshold: 200_000_000,
            max_trailing_logs: 250,
            min_quorum: 0,
            server_stabilization_time: 10_000_000_000,
            redundancy_zone_tag: String::new(),
            disable_upgrade_migration: false,
            upgrade_version_tag: String::new(),
            create_index: 0,
            modify_index: 0,
        }
    }
}

impl AutopilotConfig {
    /// Primary key of the one row.
    pub const KEY: &'static [u8] = &[1];
}

impl Record for AutopilotConfig {
    fn primary_key(&self, key: &mut Key) {
        key.flag(true);
    }
    fn modify_index(&self) -> Index {
        Index(self.modify_index)
    }
}
