//! The queries of `kv history` and `kv usage`, which only servers send.
//!
//! Their results are MessagePack, because the HTTP handler joins several of them into one response.

pub mod history;
pub mod usage;

use curia_fsm::records::packed;
use curia_state::{
    Tables, msgpack,
    schema::{Kvs, Tombstones},
    table::TableDef,
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use wire::{Index, Query, QueryBody, ReadMode, Wait};

use crate::QueryFamily;

/// A query about the keys of one shard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeysQuery {
    /// Results in a [`history::StepResult`].
    History(history::HistoryQuery),
    /// Results in a [`usage::Usage`].
    Usage(usage::FoldersQuery),
}

impl KeysQuery {
    /// The query as a shard takes it.
    pub fn query(&self, mode: ReadMode) -> Query {
        Query {
            mode,
            min_index: Index(0),
            wait: Wait::default(),
            body: QueryBody::Record(QueryFamily::Keys.tagged(&packed(self))),
        }
    }

    pub(crate) fn index(tables: &Tables) -> Index {
        tables.max_index(&[Kvs::NAME, Tombstones::NAME])
    }
}

/// Decodes the result of a [`KeysQuery`].
pub fn parse<T: DeserializeOwned>(document: &[u8]) -> Option<T> {
    msgpack::decode(document).ok()
}
