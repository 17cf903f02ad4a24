//! The kind of [work](crate::work) that a read is, and its units.

use curia_query::{
    AclQuery, RecordQuery, SessionQuery, ShardQuery, migration::MigrationQuery, wan::WanQuery,
};
use curia_state::Tables;
use wire::{Query, QueryBody, Select, WatchFrom};

use crate::{event::ReadBody, work::WorkKind};

/// Units for parking a query, or for taking it out again.
pub const PARK_UNITS: u64 = 2;
/// Most instances, checks or keys of a short result.
pub const SHORT_RESULT_ROWS_MAX: usize = 8;

/// The kind of a read. `blocks`: it is a blocking query, or was one until its wait ended.
#[inline]
pub(super) fn kind_of(query: &Query, record: Option<&ShardQuery>, blocks: bool) -> WorkKind {
    match &query.body {
        QueryBody::KvGet { .. } => WorkKind::KeyRead,
        // The shard only makes a cursor, or counts by subtrees.
        QueryBody::KvList { .. } | QueryBody::KvKeys { .. } | QueryBody::KvRange(_) if !blocks => {
            WorkKind::KeyRead
        }
        QueryBody::Status => WorkKind::Lookup,
        QueryBody::KvWatch { .. } => WorkKind::BlockingRead,
        _ if record.is_some_and(is_lookup) => WorkKind::Lookup,
        _ if blocks => WorkKind::BlockingRead,
        _ => WorkKind::LongRead,
    }
}

/// Whether the result of a blocking query is likely to be short. It reads no row, and needs no earlier result, which a
/// server lacks after a failover.
pub(super) fn is_short(query: &Query, record: Option<&ShardQuery>, tables: &Tables) -> bool {
    match (&query.body, record) {
        (QueryBody::KvWatch { from, .. }, _) if !matches!(from, WatchFrom::Rows) => true,
        (
            QueryBody::KvList { prefix, .. }
            | QueryBody::KvKeys { prefix, .. }
            | QueryBody::KvWatch { prefix, .. },
            _,
        ) => tables.kvs.view().count_prefix(prefix) <= SHORT_RESULT_ROWS_MAX,
        (QueryBody::KvRange(range), _) => {
            range.select == Select::Count
                || (1..=SHORT_RESULT_ROWS_MAX as u64).contains(&range.limit)
                || tables.kvs.view().count_prefix(&range.prefix) <= SHORT_RESULT_ROWS_MAX
        }
        (_, Some(ShardQuery::Record(RecordQuery::Catalog(query)))) => {
            query.reads_at_most(SHORT_RESULT_ROWS_MAX, tables)
        }
        (_, Some(ShardQuery::Endpoints(query))) => {
            query.health().reads_at_most(SHORT_RESULT_ROWS_MAX, tables)
        }
        _ => false,
    }
}

/// Whether renewals, locks, authorization, a listing across shards or the liveness of agents wait for this query.
fn is_lookup(query: &ShardQuery) -> bool {
    matches!(
        query,
        ShardQuery::Outbox(_)
            | ShardQuery::Batch(_)
            | ShardQuery::Renewable(_)
            | ShardQuery::Position(_)
            | ShardQuery::Migration(MigrationQuery::Attempt)
            | ShardQuery::Wan(WanQuery::State)
            | ShardQuery::Record(
                RecordQuery::Session(SessionQuery::Info { .. })
                    | RecordQuery::Acl(
                        AclQuery::Resolve { .. }
                            | AclQuery::SessionNode { .. }
                            | AclQuery::Duties { .. }
                    )
                    | RecordQuery::Agent(_)
                    | RecordQuery::Autopilot
            )
    )
}

/// The units that a result has taken, beside those that [`curia_query::work`] counts.
#[inline]
pub(super) fn units_of(body: &ReadBody) -> u64 {
    match body {
        ReadBody::Row(..) => 1,
        ReadBody::List(_)
        | ReadBody::Keys(_)
        | ReadBody::Count(_)
        | ReadBody::Status(_)
        | ReadBody::Document(_) => 4,
        ReadBody::Txn(outcome) => 4 + (outcome.rows().len() + outcome.errors.len()) as u64,
        ReadBody::Changes(changes) => changes.units(),
    }
}
