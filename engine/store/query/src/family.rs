//! The families of queries on records, and the tags that tell their encodings apart.
//!
//! Each family other than [`RecordQuery`](crate::RecordQuery) starts with
//! `0xc1`, which MessagePack never uses, and native clients cannot send it. Tags travel between releases, and never
//! change.
//!
//! ```text
//!   +----------------------+-----------------------------------------------+
//!   | tag of 0 to 2 bytes  | the query as MessagePack; a position's prefix |
//!   +----------------------+-----------------------------------------------+
//! ```

use bytes::Bytes;

/// A family of queries. Each is a variant of [`ShardQuery`](crate::ShardQuery).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QueryFamily {
    /// The session outbox.
    Outbox,
    /// Auth methods and binding rules.
    Login,
    /// A shard's position in a listing across shards.
    Position,
    /// The summaries of the catalog.
    Inventory,
    /// A move from Consul.
    Migration,
    /// The endpoints of a service, for DNS.
    Endpoints,
    /// Several queries in one.
    Batch,
    /// The history of a key, and the usage of a prefix.
    Keys,
    /// The sessions that are about to be renewed.
    Renewable,
    /// Queries for other datacenters.
    Wan,
    /// The queries that clients can send too.
    Record,
}

/// The tags, in the order of the variants. The first that matches counts. A second byte is one that no
/// [`WanQuery`](crate::wan::WanQuery) starts with, which is a string or a map.
const TAGS: [(QueryFamily, &[u8]); 11] = [
    (QueryFamily::Outbox, &[0xc1, 0xc0]),
    (QueryFamily::Login, &[0xc1, 0xc1]),
    (QueryFamily::Position, &[0xc1, 0xc2]),
    (QueryFamily::Inventory, &[0xc1, 0xc3]),
    (QueryFamily::Migration, &[0xc1, 0xc4]),
    (QueryFamily::Endpoints, &[0xc1, 0xc5]),
    (QueryFamily::Batch, &[0xc1, 0xc6]),
    (QueryFamily::Keys, &[0xc1, 0xc8]),
    (QueryFamily::Renewable, &[0xc1, 0xc9]),
    (QueryFamily::Wan, &[0xc1]),
    (QueryFamily::Record, &[]),
];

impl QueryFamily {
    /// The family of an encoded query.
    #[inline]
    pub fn of(query: &[u8]) -> Self {
        Self::split(query).0
    }

    /// The family of an encoded query, and the bytes after its tag.
    #[inline]
    pub(crate) fn split(query: &[u8]) -> (Self, &[u8]) {
        // Most queries have no tag.
        if query.first() != Self::Wan.tag().first() {
            return (Self::Record, query);
        }
        let mut tags = TAGS.iter();
        let found = tags.find_map(|(family, tag)| Some((*family, query.strip_prefix(*tag)?)));
        found.expect("the last tag is empty")
    }

    /// The encoded query of this family with this body.
    pub(crate) fn tagged(self, body: &[u8]) -> Bytes {
        [self.tag(), body].concat().into()
    }

    #[inline]
    fn tag(self) -> &'static [u8] {
        TAGS[self as usize].1
    }
}

#[cfg(test)]
mod tests {
    use wire::{QueryBody, ReadMode, Wait};

    use super::*;
    use crate::{
        RecordQuery, ShardQuery,
        catalog::{EndpointsQuery, InventoryQuery},
        keys::{KeysQuery, history::HistoryQuery},
        login::LoginQuery,
        migration::MigrationQuery,
        outbox::OutboxQuery,
        renewable::RenewableQuery,
        spanning::PositionQuery,
        wan::WanQuery,
    };

    #[test]
    fn each_family_keeps_its_released_bytes() {
        let body = |query: wire::Query| match query.body {
            QueryBody::Record(bytes) => bytes,
            other => panic!("{other:?} is no query on records"),
        };
        let position = PositionQuery { prefix: "a".into() };
        let endpoints = EndpointsQuery {
            service: "a".into(),
            connect: false,
        };
        let keys = KeysQuery::History(HistoryQuery {
            key: b"a".to_vec(),
            from: Some((1, 2)),
        });
        let outbox = OutboxQuery::State.query(ReadMode::Default, Wait::default());
        let cases: [(ShardQuery, Bytes, &[u8]); TAGS.len()] = [
            (
                ShardQuery::Outbox(OutboxQuery::State),
                body(outbox),
                b"\xc1\xc0\xa5State",
            ),
            (
                ShardQuery::Login(LoginQuery::Methods),
                LoginQuery::Methods.encode(),
                b"\xc1\xc1\xa7Methods",
            ),
            (
                ShardQuery::Position(position.clone()),
                body(position.query(ReadMode::Default)),
                b"\xc1\xc2a",
            ),
            (
                ShardQuery::Inventory(InventoryQuery::Brief),
                InventoryQuery::Brief.encode(),
                b"\xc1\xc3\xa5Brief",
            ),
            (
                ShardQuery::Migration(MigrationQuery::Status),
                MigrationQuery::Status.encode(),
                b"\xc1\xc4\xa6Status",
            ),
            (
                ShardQuery::Endpoints(endpoints.clone()),
                endpoints.encode(),
                b"\xc1\xc5\x82\xa7service\xa1a\xa7connect\xc2",
            ),
            (
                ShardQuery::Batch(crate::batch::BatchQuery(Vec::new())),
                crate::batch::BatchQuery(Vec::new()).encode(),
                b"\xc1\xc6\x90",
            ),
            (
                ShardQuery::Keys(keys.clone()),
                body(keys.query(ReadMode::Default)),
                b"\xc1\xc8\x81\xa7History\x82\xa3key\xc4\x01a\xa4from\x92\x01\x02",
            ),
            (
                ShardQuery::Renewable(RenewableQuery(vec!["a".into()])),
                RenewableQuery(vec!["a".into()]).encode(),
                b"\xc1\xc9\x91\xa1a",
            ),
            (
                ShardQuery::Wan(WanQuery::State),
                WanQuery::State.encode(),
                b"\xc1\xa5State",
            ),
            (
                ShardQuery::Record(RecordQuery::Archive),
                RecordQuery::Archive.encode(),
                b"\xa7Archive",
            ),
        ];
        for ((family, tag), (query, encoded, released)) in TAGS.into_iter().zip(cases) {
            assert_eq!(encoded, released, "{family:?}");
            assert_eq!((QueryFamily::of(released), family.tag()), (family, tag));
            assert_eq!(ShardQuery::decode(released), Ok(query));
        }
    }
}
