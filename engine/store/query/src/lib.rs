//! Queries on records and their JSON results.
//!
//! A [`RecordQuery`] is sent to a shard as MessagePack. Its result is the JSON that Consul's HTTP API
//! returns, produced where the state is, so that it travels in its final form. Each family of tables
//! has a module of queries. A query defines three things: its result, its index (`X-Consul-Index`, by
//! Consul's rules for the endpoint), and its *subject*: the one row, node, service or table whose
//! changes can change the result. A blocking query waits for its subject, and every applied change
//! names the subjects it [touches](subjects::touched).
//!
//! A list may have any number of rows, and is produced a slice at a time. The catalog's lists are
//! cached as [shared rows](shared).
//!
//! Invariant: a change that alters a query's result touches the query's subject. (A change that only
//! raises its index need not.)
//!
//! Internal to curia: this API may change in any release.

use bytes::Bytes;
use curia_fsm::{
    autopilot,
    records::packed,
    txn_catalog::{MixedTxn, read_only},
};
use curia_state::{
    Tables, msgpack,
    schema::{AutopilotConfigs, Checks, Kvs, Nodes, Services},
    table::TableDef,
};
use serde::{Deserialize, Serialize};
use wire::{Index, WireError, limits};

pub mod acl;
pub mod agent;
pub mod batch;
pub mod catalog;
pub mod config;
pub mod coordinates;
mod document;
mod family;
pub mod keys;
mod list;
pub mod login;
pub mod migration;
pub mod outbox;
pub mod prepared;
pub mod renewable;
pub mod sessions;
mod shard_query;
pub mod shared;
pub mod spanning;
pub mod subjects;
pub mod txn;
pub mod usage;
pub mod wan;
pub mod work;

pub use acl::AclQuery;
pub use agent::{AgentQuery, NodeHealth, NodeRows};
pub use catalog::{CatalogCache, CatalogQuery};
pub use config::ConfigQuery;
pub use coordinates::CoordinatesQuery;
pub use document::{Document, Rest};
pub use family::QueryFamily;
use list::Made;
pub use prepared::PreparedQueryRead;
pub use sessions::SessionQuery;
pub use shard_query::ShardQuery;
pub use subjects::Subject;
pub use usage::UsageQuery;

/// A query on records.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum RecordQuery {
    /// About tokens, policies and roles.
    Acl(AclQuery),
    /// An agent's queries on its node.
    Agent(AgentQuery),
    /// What all of the state is: the rows of a snapshot archive, which are no JSON. It never waits.
    Archive,
    /// Autopilot's configuration; `null` until its first change.
    Autopilot,
    /// About nodes, services and checks.
    Catalog(CatalogQuery),
    /// A transaction that only reads; it never waits.
    Txn(MixedTxn),
    /// About config entries.
    Config(ConfigQuery),
    /// About coordinates.
    Coordinates(CoordinatesQuery),
    /// About prepared queries.
    Queries(PreparedQueryRead),
    /// About sessions.
    Session(SessionQuery),
    /// About how much is registered.
    Usage(UsageQuery),
}

impl RecordQuery {
    /// Decodes a query. `Malformed` for one that this build does not know, and for a transaction that
    /// writes.
    pub fn decode(bytes: &[u8]) -> Result<Self, WireError> {
        let malformed = |why: String| WireError::Malformed {
            what: "question",
            why,
        };
        match msgpack::decode(bytes).map_err(|error| malformed(error.to_string()))? {
            Self::Txn(ops) if !ops.reads_only() => Err(malformed(
                "a transaction that writes cannot be sent as a query".to_owned(),
            )),
            query => Ok(query),
        }
    }

    /// As it travels.
    pub fn encode(&self) -> Bytes {
        packed(self).into()
    }

    /// Whose changes can change the answer.
    pub fn subject(&self) -> Subject {
        match self {
            Self::Acl(query) => query.subject(),
            Self::Agent(query) => query.subject(),
            Self::Autopilot => Subject::table(AutopilotConfigs::ID),
            Self::Catalog(query) => query.subject(),
            Self::Archive | Self::Txn(_) => Subject::table(Nodes::ID),
            Self::Config(query) => query.subject(),
            Self::Coordinates(query) => query.subject(),
            Self::Queries(query) => query.subject(),
            Self::Session(query) => query.subject(),
            Self::Usage(query) => query.subject(),
        }
    }

    /// `X-Consul-Index` of the answer.
    pub fn index(&self, tables: &Tables) -> Index {
        match self {
            Self::Acl(query) => query.index(tables),
            Self::Agent(query) => query.index(tables),
            Self::Archive => curia_archive::index(tables),
            Self::Autopilot => tables.max_index(&[AutopilotConfigs::NAME]),
            Self::Catalog(query) => query.index(tables),
            Self::Txn(_) => {
                tables.max_index(&[Kvs::NAME, Nodes::NAME, Services::NAME, Checks::NAME])
            }
            Self::Config(query) => query.index(tables),
            Self::Coordinates(query) => query.index(tables),
            Self::Queries(query) => query.index(tables),
            Self::Session(query) => query.index(tables),
            Self::Usage(query) => query.index(tables),
        }
    }

    /// The first slice of the document, as compact JSON. `Err` for one that is no list, and would be longer than
    /// [`limits::DOCUMENT_BYTES_MAX`].
    pub fn begin(self, tables: &Tables) -> Result<Document, TooLong> {
        self.made(tables).begin(tables)
    }

    /// The whole document, made in one go: for tests and tools.
    pub fn answer(&self, tables: &Tables) -> Result<Vec<u8>, TooLong> {
        self.clone().begin(tables).map(Document::whole)
    }

    /// A result that is rendered in one step is truncated just beyond the size limit.
    fn made(self, tables: &Tables) -> Made {
        match self {
            Self::Acl(query) => query.made(tables),
            Self::Agent(query) => query.made(tables),
            Self::Archive => Made::Listed(Box::new(curia_archive::Stream::new(tables))),
            Self::Autopilot => Made::Whole(json(&autopilot::get(tables))),
            Self::Catalog(query) => query.made(tables),
            Self::Txn(ops) => Made::Whole(txn::result(&read_only(tables, &ops))),
            Self::Config(query) => query.made(tables),
            Self::Coordinates(query) => query.made(tables),
            Self::Queries(query) => query.made(tables),
            Self::Session(query) => query.made(tables),
            Self::Usage(query) => Made::Whole(query.answer(tables)),
        }
    }
}

/// An answer in one piece that is longer than a shard may take the time to make.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the answer is over the limit of {} bytes; ask for less, such as with ?filter=",
    limits::DOCUMENT_BYTES_MAX
)]
pub struct TooLong;

/// A document that stops to grow behind the limit, so that one without end takes no time without end.
#[derive(Default)]
struct Bounded(Vec<u8>);

impl std::io::Write for Bounded {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.extend_from_slice(bytes);
        match self.0.len() > limits::DOCUMENT_BYTES_MAX {
            true => Err(std::io::ErrorKind::FileTooLarge.into()),
            false => Ok(bytes.len()),
        }
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

/// JSON as Go's encoder writes it, compact. One that is too long is cut behind the limit.
pub fn json(value: &impl Serialize) -> Vec<u8> {
    let mut bounded = Bounded::default();
    if serde_json::to_writer(&mut bounded, value).is_err() {
        assert!(bounded.0.len() > limits::DOCUMENT_BYTES_MAX, "plain data");
        return bounded.0;
    }
    let Bounded(mut unescaped) = bounded;
    escape(&mut unescaped, 0);
    unescaped
}

/// Appends JSON as Go's encoder writes it, compact: an element of a longer document.
fn append(value: &impl Serialize, out: &mut Vec<u8>) {
    let start = out.len();
    serde_json::to_writer(&mut *out, value).expect("plain data into memory");
    escape(out, start);
}

/// Escapes, in JSON from `start` on, what Go escapes and serde does not. It stands in strings only.
fn escape(json: &mut Vec<u8>, start: usize) {
    let is_rare = |byte: &u8| matches!(byte, b'<' | b'>' | b'&' | 0xe2);
    // Without an early exit the compiler vectorises the scan.
    if !json[start..]
        .iter()
        .fold(false, |any, byte| any | is_rare(byte))
    {
        return;
    }
    let unescaped = String::from_utf8(json.split_off(start)).expect("JSON is UTF-8");
    json.reserve(unescaped.len() + 64);
    let mut utf8 = [0; 4];
    for c in unescaped.chars() {
        let escaped: &str = match c {
            '<' => "\\u003c",
            '>' => "\\u003e",
            '&' => "\\u0026",
            '\u{2028}' => "\\u2028",
            '\u{2029}' => "\\u2029",
            c => c.encode_utf8(&mut utf8),
        };
        json.extend_from_slice(escaped.as_bytes());
    }
}

impl From<SessionQuery> for RecordQuery {
    fn from(query: SessionQuery) -> Self {
        Self::Session(query)
    }
}

impl From<ConfigQuery> for RecordQuery {
    fn from(query: ConfigQuery) -> Self {
        Self::Config(query)
    }
}

#[cfg(test)]
mod tests {
    use curia_state::{
        KvRow, Store,
        records::{ConfigEntry, JsonText, RecordRow},
        schema::ConfigEntries,
    };

    use super::*;

    /// A native client can send a transaction that writes as a query. Executing it would stop the
    /// server, and then each server that it is passed on to.
    #[test]
    fn a_transaction_that_changes_something_is_no_question() {
        use curia_fsm::txn_catalog::{KvOp, MixedOp};
        use wire::{KvVerb, TxnVerb};
        let txn = |verb| {
            let op = KvOp {
                verb,
                key: b"k".to_vec(),
                value: Vec::new(),
                flags: 0,
                index: 0,
                session: Vec::new(),
                args: None,
            };
            let ops = vec![MixedOp::Kv(op)];
            RecordQuery::decode(&RecordQuery::Txn(MixedTxn { ops }).encode())
        };
        assert!(txn(TxnVerb::Get).is_ok());
        assert!(txn(TxnVerb::Kv(KvVerb::Set)).is_err());
    }

    #[test]
    fn document_bytes_max_is_reached_and_what_is_longer_in_one_piece_is_refused() {
        let length = |bytes: usize| {
            let quoted = Made::Whole(json(&"x".repeat(bytes - 2)));
            Ok(quoted.begin(Store::new().tables())?.text.len())
        };
        assert_eq!(
            length(limits::DOCUMENT_BYTES_MAX),
            Ok(limits::DOCUMENT_BYTES_MAX)
        );
        assert_eq!(length(limits::DOCUMENT_BYTES_MAX + 1), Err(TooLong));
    }

    /// A list was made in one go in the shard's turn, and refused beyond 16 MiB, where Consul answers.
    #[test]
    fn a_list_has_any_length_and_goes_on_from_the_state_that_it_was_begun_with() {
        const ENTRIES: usize = 36;
        let mut store = Store::new();
        let write = |store: &mut Store, text: &str| {
            let mut txn = store.begin();
            for number in 0..ENTRIES {
                let entry = ConfigEntry {
                    kind: "service-defaults".into(),
                    name: format!("{number:04}"),
                    body: JsonText::parse(&format!("{{\"a\":\"{text}\"}}")).unwrap(),
                    ..ConfigEntry::default()
                };
                txn.put::<ConfigEntries>(RecordRow::new(entry).unwrap())
                    .unwrap();
            }
            txn.commit();
        };
        let long = "x".repeat(512 * 1024);
        write(&mut store, &format!("<{long}"));
        let kind = "service-defaults".to_owned();
        let list = RecordQuery::Config(ConfigQuery::List { kind });
        let begun = list.clone().begin(store.tables()).expect("a list");
        assert!(begun.rest.is_some() && begun.text.len() < limits::DOCUMENT_BYTES_MAX / 4);
        write(&mut store, "x");
        let all = begun.whole();
        assert!(all.len() > limits::DOCUMENT_BYTES_MAX);
        let entry = format!(r#"{{"CreateIndex":0,"ModifyIndex":0,"a":"\u003c{long}"}}"#);
        let expected = format!("[{}]", vec![entry; ENTRIES].join(","));
        assert!(all == expected.as_bytes());
        assert!(list.answer(store.tables()).expect("a list").len() < 4096);
    }

    /// The view that a long list reads holds no keys. Otherwise each overwritten value would stay in
    /// memory until the slowest client has received its list.
    #[test]
    fn an_unfinished_list_keeps_no_old_values_of_keys() {
        let mut store = Store::new();
        let row = |value: &[u8]| {
            let row = wire::KvRowRef {
                key: b"k",
                value,
                flags: 0,
                create_index: Index(1),
                modify_index: Index(1),
                lock_index: 0,
                session: b"",
            };
            KvRow::new(row, &mut Vec::new())
        };
        let old = row(b"old");
        let held = old.watched();
        let mut txn = store.begin();
        txn.put::<Kvs>(old).unwrap();
        for number in 0..8 {
            let entry = ConfigEntry {
                kind: "service-defaults".into(),
                name: number.to_string(),
                body: JsonText::parse("{}").unwrap(),
                ..ConfigEntry::default()
            };
            txn.put::<ConfigEntries>(RecordRow::new(entry).unwrap())
                .unwrap();
        }
        txn.commit();
        let kind = "service-defaults".to_owned();
        let list = RecordQuery::Config(ConfigQuery::List { kind });
        let begun = list.begin(store.tables()).expect("a list");
        assert!(begun.rest.is_some());
        let mut txn = store.begin();
        txn.put::<Kvs>(row(b"new")).unwrap();
        txn.commit();
        while store.release_some(1024) {}
        assert_eq!(held.strong_count(), 0);
        drop(begun);
    }
}
