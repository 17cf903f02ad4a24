//! Queries for Consul's config entry endpoints.
//!
//! An entry is returned as it was written, with its indexes. The result's index is the table's; a
//! blocking query wakes for its own entry, or for the entries of its kind.

use curia_fsm::config;
use curia_state::{
    Tables, index::Key, records::ConfigEntry, schema::ConfigEntries, table::TableDef,
};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use wire::Index;

use crate::{
    Subject, append, json,
    list::{Made, Rows},
};

/// A query on config entries.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ConfigQuery {
    /// One: `GET /v1/config/<kind>/<name>`. `null` where there is none.
    Get {
        /// The kind.
        kind: String,
        /// The name.
        name: String,
    },
    /// All of a kind: `GET /v1/config/<kind>`.
    List {
        /// The kind.
        kind: String,
    },
}

impl ConfigQuery {
    pub(crate) fn subject(&self) -> Subject {
        match self {
            Self::Get { kind, name } => of_entry(kind, name),
            Self::List { kind } => of_kind(kind),
        }
    }

    pub(crate) fn index(&self, tables: &Tables) -> Index {
        tables.max_index(&[ConfigEntries::NAME])
    }

    pub(crate) fn made(self, tables: &Tables) -> Made {
        match self {
            Self::Get { kind, name } => {
                let found = config::get(tables, &kind, &name);
                Made::Whole(json(&found.map(|row| shown(row))))
            }
            Self::List { kind } => {
                // Keys begin with the kind.
                let mut key = Key::default();
                key.lower(&kind);
                let rows = tables.config_entries.view().prefix(key.as_bytes());
                let rows = Rows::<ConfigEntries>::Keyed(rows);
                Made::of(rows, |_, entry, out| append(&shown(entry), out))
            }
        }
    }
}

fn shown(entry: &ConfigEntry) -> Value {
    let body = serde_json::from_str(entry.body.as_str());
    let mut shown: Map<String, Value> = body.unwrap_or_default();
    if entry.kind == "mesh" {
        // Consul's form of this kind has no name, and Consul refuses a write with one.
        shown.remove("Name");
    }
    shown.insert("CreateIndex".to_owned(), entry.create_index.into());
    shown.insert("ModifyIndex".to_owned(), entry.modify_index.into());
    Value::Object(shown)
}

/// The subjects of an entry that was added, removed or changed.
pub(crate) fn touched(entry: &ConfigEntry, each: &mut dyn FnMut(Subject)) {
    each(of_entry(&entry.kind, &entry.name));
    each(of_kind(&entry.kind));
    each(Subject::table(ConfigEntries::ID));
}

fn of_entry(kind: &str, name: &str) -> Subject {
    Subject::named(ConfigEntries::ID, &format!("entry/{kind}/{name}"))
}

fn of_kind(kind: &str) -> Subject {
    Subject::named(ConfigEntries::ID, &format!("kind/{kind}"))
}
