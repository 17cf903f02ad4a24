//! Evaluates each kind of query against the state: its result and its index.

use curia_fsm::read_only;
use curia_query::{ShardQuery, TooLong, keys::KeysQuery};
use curia_state::{KvQuery, Store};
use wire::{Command, Failure, FailureKind, Index, Query, QueryBody, ReadMode, Select, WatchFrom};

use super::{Asked, ReadContext, cluster_status::status};
use crate::{
    event::{ReadAnswer, ReadBody},
    history::Changes,
};

/// The `X-Consul-Index` of a record query. A restore does not raise the index of each service and node.
fn record_index(query: &ShardQuery, store: &Store) -> Index {
    query.index(store.tables()).max(store.switch_index())
}

const DECODED: &str = "a record query is decoded when it is taken";
const LISTING: &str = "the query is a listing";

/// The changes for a watch; `None` if the query does not request changes.
pub(super) fn changes(
    query: &Query,
    read_context: ReadContext<'_>,
) -> Result<Option<Changes>, wire::Failure> {
    let QueryBody::KvWatch {
        prefix,
        from,
        exact,
        ..
    } = &query.body
    else {
        return Ok(None);
    };
    if !read_context.history.is_on() {
        return Err(Failure::new(FailureKind::Invalid, WATCHES_ARE_OFF));
    }
    let applied = read_context.applied;
    Ok(match from {
        WatchFrom::Now => Some(read_context.history.now(applied)),
        WatchFrom::Cursor(after) if *exact => {
            Some(read_context.history.since_of_key(prefix, *after, applied))
        }
        WatchFrom::Cursor(after) => Some(read_context.history.since(prefix, *after, applied)),
        WatchFrom::Rows => None,
    })
}

/// The error message for watches on a server whose history is disabled.
const WATCHES_ARE_OFF: &str =
    "watches are switched off on this server (limits.watch_history_bytes is 0)";

/// The `X-Consul-Index` that a query would return now.
pub(super) fn index_of(asked: &Asked, read_context: ReadContext<'_>) -> Index {
    match &asked.query.body {
        QueryBody::KvGet { key } => read_context.store.kv_get(key).0,
        body @ (QueryBody::KvList { .. } | QueryBody::KvKeys { .. } | QueryBody::KvRange(_)) => {
            let prefix = KvQuery::of(body).expect(LISTING).prefix;
            let part = read_context.prefix_part(body);
            part.unwrap_or_else(|| read_context.store.kv_prefix_index(prefix))
        }
        QueryBody::Status => read_context.client_index(read_context.replica.commit()),
        // These queries do not block on an index.
        QueryBody::Txn(_) | QueryBody::KvWatch { .. } => read_context.applied,
        QueryBody::Record(_) => {
            record_index(asked.record.as_ref().expect(DECODED), read_context.store)
        }
    }
}

pub(super) fn evaluate(
    query: &Query,
    record: Option<Box<ShardQuery>>,
    read_context: ReadContext<'_>,
) -> Result<ReadAnswer, TooLong> {
    let ReadContext { replica, store, .. } = read_context;
    let (index, body) = match &query.body {
        QueryBody::KvGet { key } => {
            let (index, row) = store.kv_get(key);
            let ttl_ms = store.tables().ttl_ms(key).map_or(0, u64::from);
            (index, ReadBody::Row(row, ttl_ms))
        }
        QueryBody::KvList { .. } | QueryBody::KvKeys { .. } | QueryBody::KvRange(_) => {
            let (index, body) = listing(store, &KvQuery::of(&query.body).expect(LISTING));
            (read_context.prefix_part(&query.body).unwrap_or(index), body)
        }
        QueryBody::Status => (
            read_context.client_index(replica.commit()),
            ReadBody::Status(status(replica, read_context.now_ns)),
        ),
        QueryBody::Txn(command) => {
            let outcome = match Command::decode(command) {
                Ok(Command::Txn(ops)) => read_only(store.tables(), &ops),
                _ => unreachable!("the query was checked when it was decoded"),
            };
            (read_context.applied, ReadBody::Txn(outcome))
        }
        QueryBody::Record(encoded) => {
            let (question, tables) = (*record.expect(DECODED), store.tables());
            let index = record_index(&question, store);
            let document = match question {
                ShardQuery::Position(question) => question.begin(store, read_context.applied),
                ShardQuery::Keys(KeysQuery::History(question)) => {
                    let step =
                        (read_context.history).of_key(&question, store, read_context.applied);
                    Ok(curia_query::keys::history::document(&step))
                }
                question => read_context.catalog_cache.begin(encoded, question, tables),
            };
            (index, ReadBody::Document(document?))
        }
        // Watches for changes were answered earlier: this watch starts with the current rows.
        QueryBody::KvWatch {
            prefix,
            exact: true,
            ..
        } => {
            let ttl_ms = store.tables().ttl_ms(prefix).map_or(0, u64::from);
            let row = ReadBody::Row(store.kv_get(prefix).1, ttl_ms);
            (read_context.applied, row)
        }
        QueryBody::KvWatch { prefix, .. } => {
            let list = store.kv_list(prefix, b"", 0);
            (read_context.applied, ReadBody::List(list))
        }
    };
    Ok(answer(query.mode, read_context, index, body))
}

/// The result of a listing or a count, with the index of its whole prefix.
fn listing(store: &Store, query: &KvQuery<'_>) -> (Index, ReadBody) {
    match query.select {
        Select::Rows => {
            let list = store.kv_rows(query);
            (list.index(), ReadBody::List(list))
        }
        Select::Names => {
            let keys = store.kv_names(query);
            (keys.index(), ReadBody::Keys(keys))
        }
        Select::Count => (
            store.kv_prefix_index(query.prefix),
            ReadBody::Count(store.kv_count(query)),
        ),
    }
}

pub(super) fn answer(
    mode: ReadMode,
    read_context: ReadContext<'_>,
    index: Index,
    body: ReadBody,
) -> ReadAnswer {
    let ReadContext {
        now_ns, replica, ..
    } = read_context;
    assert!(
        read_context.applied >= read_context.client_index(replica.applied_index()),
        "the state that answers a read holds every entry that counts as applied"
    );
    let last_contact_ms = match mode {
        ReadMode::Stale => read_context.age.reported_ms(now_ns, replica.is_leader()),
        ReadMode::Default | ReadMode::Consistent => 0,
    };
    ReadAnswer {
        index: Index(index.0.max(1)),
        known_leader: replica.leader().is_some(),
        last_contact_ms,
        applied: read_context.applied,
        body,
    }
}
