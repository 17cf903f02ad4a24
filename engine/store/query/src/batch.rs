//! Several queries with short results in one read, for the authorization of a command.

use bytes::Bytes;
use curia_fsm::records::packed;
use curia_state::{Tables, msgpack};
use serde::{Deserialize, Serialize};

use crate::{Document, QueryFamily, RecordQuery, TooLong, list::Made};

/// Most queries in a batch. It is one step of a shard.
pub const BATCH_QUERIES_MAX: usize = 256;

/// Queries whose result is the array of their results. Only servers send it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct BatchQuery(#[serde(serialize_with = "msgpack::list")] pub Vec<RecordQuery>);

impl BatchQuery {
    /// The body of a record query.
    pub fn encode(&self) -> Bytes {
        QueryFamily::Batch.tagged(&packed(self))
    }

    pub(crate) fn begin(self, tables: &Tables) -> Result<Document, TooLong> {
        if self.0.len() > BATCH_QUERIES_MAX {
            return Err(TooLong);
        }
        let mut results = Vec::with_capacity(self.0.len());
        for query in self.0 {
            match query.begin(tables)? {
                Document { text, rest: None } => results.push(text),
                _ => return Err(TooLong),
            }
        }
        Made::Whole([b"[", &results.join(&b',')[..], b"]"].concat()).begin(tables)
    }
}
