//! Any query on records, as one decoded type.

use bytes::Bytes;
use curia_state::{Tables, msgpack, table::TableDef};
use wire::{Index, WireError};

use crate::{
    Document, QueryFamily, RecordQuery, SessionQuery, Subject, TooLong,
    batch::BatchQuery,
    catalog::{self, EndpointsQuery, InventoryQuery},
    keys::KeysQuery,
    login::LoginQuery,
    migration::{self, MigrationQuery},
    outbox::{self, OutboxQuery},
    renewable::RenewableQuery,
    spanning::PositionQuery,
    wan::WanQuery,
};

/// Any query on records that a shard answers.
#[derive(Clone, Debug, PartialEq)]
#[allow(
    clippy::large_enum_variant,
    reason = "there is one at a time, where it is read"
)]
pub enum ShardQuery {
    /// One that clients can send too.
    Record(RecordQuery),
    /// One that only servers send.
    Wan(WanQuery),
    /// One about the session outbox, which only servers send.
    Outbox(OutboxQuery),
    /// One on auth methods, which only servers send too.
    Login(LoginQuery),
    /// One for a listing across shards, which only servers send too.
    Position(PositionQuery),
    /// One for the summaries of the catalog, which only servers send too.
    Inventory(InventoryQuery),
    /// One about a move from Consul, which only servers send too.
    Migration(MigrationQuery),
    /// The endpoints of a service, for DNS.
    Endpoints(EndpointsQuery),
    /// The lookups that authorize a command.
    Batch(BatchQuery),
    /// One of `kv history` or `kv usage`, which only servers send.
    Keys(KeysQuery),
    /// The lookup that precedes renewals.
    Renewable(RenewableQuery),
}

impl ShardQuery {
    /// Decodes a query, with the errors of [`RecordQuery::decode`]. Inlined, it would compile all decoders again.
    #[inline(never)]
    pub fn decode(bytes: &[u8]) -> Result<Self, WireError> {
        let (family, body) = QueryFamily::split(bytes);
        let query = match family {
            QueryFamily::Record => return RecordQuery::decode(body).map(Self::Record),
            QueryFamily::Position => {
                let prefix = Bytes::copy_from_slice(body);
                return Ok(Self::Position(PositionQuery { prefix }));
            }
            QueryFamily::Renewable => return RenewableQuery::decode(body).map(Self::Renewable),
            QueryFamily::Outbox => msgpack::decode(body).map(Self::Outbox),
            QueryFamily::Login => msgpack::decode(body).map(Self::Login),
            QueryFamily::Inventory => msgpack::decode(body).map(Self::Inventory),
            QueryFamily::Migration => msgpack::decode(body).map(Self::Migration),
            QueryFamily::Endpoints => msgpack::decode(body).map(Self::Endpoints),
            QueryFamily::Batch => msgpack::decode(body).map(Self::Batch),
            QueryFamily::Keys => msgpack::decode(body).map(Self::Keys),
            QueryFamily::Wan => msgpack::decode(body).map(Self::Wan),
        };
        query.map_err(|error| WireError::Malformed {
            what: "question",
            why: error.to_string(),
        })
    }

    /// The first slice of the result. Panics for a position, which needs [`PositionQuery::begin`], and for a history.
    pub fn begin(self, tables: &Tables) -> Result<Document, TooLong> {
        match self {
            Self::Record(query) => query.begin(tables),
            Self::Wan(query) => query.begin(tables),
            Self::Outbox(query) => query.begin(tables),
            Self::Login(query) => query.begin(tables),
            Self::Inventory(query) => query.begin(tables),
            Self::Migration(query) => query.begin(tables),
            Self::Endpoints(query) => query.plan().made(tables).begin(tables),
            Self::Batch(query) => query.begin(tables),
            Self::Renewable(query) => query.begin(tables),
            Self::Keys(KeysQuery::Usage(query)) => query.begin(tables),
            Self::Keys(KeysQuery::History(_)) => unreachable!("a history is not in the tables"),
            Self::Position(_) => unreachable!("a position is not in the tables"),
        }
    }

    /// Whose changes can change the result.
    pub fn subject(&self) -> Subject {
        match self {
            Self::Record(query) => query.subject(),
            Self::Wan(query) => query.subject(),
            Self::Outbox(_) => outbox::subject(),
            Self::Login(query) => query.subject(),
            Self::Migration(_) => migration::subject(),
            Self::Inventory(_) | Self::Batch(_) => catalog::everything(),
            Self::Endpoints(query) => query.health().subject(),
            Self::Renewable(_) => SessionQuery::List.subject(),
            // They wait only for their `min_index`.
            Self::Position(_) | Self::Keys(_) => Subject::table(curia_state::schema::Kvs::ID),
        }
    }

    /// The index of the result.
    #[inline]
    pub fn index(&self, tables: &Tables) -> Index {
        match self {
            Self::Record(query) => query.index(tables),
            Self::Wan(query) => query.index(tables),
            Self::Outbox(query) => query.index(tables),
            Self::Login(query) => query.index(tables),
            Self::Migration(_) => MigrationQuery::index(tables),
            Self::Inventory(_) | Self::Batch(_) => InventoryQuery::index(tables),
            Self::Endpoints(query) => query.health().index(tables),
            Self::Renewable(_) => SessionQuery::List.index(tables),
            Self::Keys(_) => KeysQuery::index(tables),
            Self::Position(query) => query.index(tables),
        }
    }
}
