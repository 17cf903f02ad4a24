//! Queries about a move from Consul (`curia_fsm::migration`). Only servers send them.

use bytes::Bytes;
use curia_fsm::{migration, records::packed, system::MigrationAttempt};
use curia_state::{Tables, schema::SystemMetadatas, table::TableDef};
use serde::{Deserialize, Serialize};
use wire::Index;

use crate::{Document, QueryFamily, Subject, TooLong, json, list::Made};

/// A query about the move. Only a change of the attempt ends a wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MigrationQuery {
    /// The last [`migration::Attempt`].
    Attempt,
    /// `Attempt`, and the [`migration::Report`] of each of the `Standbys`.
    Status,
}

impl MigrationQuery {
    /// The body of a record query.
    pub fn encode(self) -> Bytes {
        QueryFamily::Migration.tagged(&packed(&self))
    }

    pub(crate) fn index(tables: &Tables) -> Index {
        // A client cannot wait with the index 0.
        tables.system_index(MigrationAttempt).unwrap_or(Index(1))
    }

    pub(crate) fn begin(self, tables: &Tables) -> Result<Document, TooLong> {
        let mut document = json(&migration::attempt(tables));
        if self == Self::Status {
            document = [br#"{"Attempt":"#, &document[..], br#","Standbys":["#].concat();
            migration::each_standby(tables, |row| {
                document.extend_from_slice(row.value.as_bytes());
                document.push(b',');
            });
            document.pop_if(|last| *last == b',');
            document.extend_from_slice(b"]}");
        }
        Made::Whole(document).begin(tables)
    }
}

/// The subject of these queries.
pub(crate) fn subject() -> Subject {
    Subject::named(SystemMetadatas::ID, "migration")
}
