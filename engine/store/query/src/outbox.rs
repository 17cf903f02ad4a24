//! Queries about the session outbox (`curia_fsm::sessions::shards`). Only servers send them.

use curia_fsm::{
    records::packed,
    sessions::shards::{Cursor, inbox, outbox},
};
use curia_state::{Tables, schema::SystemMetadatas, table::TableDef};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use wire::{Index, Query, QueryBody, ReadMode, Wait};

use crate::{Document, QueryFamily, Subject, TooLong, json, list::Made};

/// A query about the session outbox.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OutboxQuery {
    /// To shard 0: its [`outbox::OutboxState`].
    State,
    /// To shard 0: the result of [`outbox::next`]. Its index rises with each new number.
    Next {
        /// The recovery epoch.
        epoch: u64,
        /// The cursor of the shard that the step is for.
        cursor: Cursor,
        /// Most sessions in the step.
        most: usize,
    },
    /// To another shard: its [`Cursor`]. It never waits.
    Cursor,
}

impl OutboxQuery {
    /// The query as a shard takes it.
    pub fn query(&self, mode: ReadMode, wait: Wait) -> Query {
        let body = QueryFamily::Outbox.tagged(&packed(self));
        Query {
            mode,
            min_index: Index(0),
            wait,
            body: QueryBody::Record(body),
        }
    }

    pub(crate) fn index(&self, tables: &Tables) -> Index {
        match self {
            Self::Next { .. } => Index(outbox::get(tables).map_or(0, |it| it.last_index)),
            Self::State | Self::Cursor => outbox::modify_index(tables),
        }
    }

    /// The result.
    pub fn begin(self, tables: &Tables) -> Result<Document, TooLong> {
        let document = match self {
            Self::State => json(&outbox::get(tables).unwrap_or_default()),
            Self::Next {
                epoch,
                cursor,
                most,
            } => json(&outbox::next(tables, epoch, &cursor, most)),
            Self::Cursor => json(&inbox::cursor(tables)),
        };
        Made::Whole(document).begin(tables)
    }
}

/// The subject of all these queries.
pub(crate) fn subject() -> Subject {
    Subject::named(SystemMetadatas::ID, "session-outbox")
}

/// Decodes the result of a query.
pub fn parse<T: DeserializeOwned>(document: &[u8]) -> Option<T> {
    serde_json::from_slice(document).ok()
}
