//! The query for a shard's position among the others, which only servers send.

use bytes::Bytes;
use curia_fsm::{
    prefix_part,
    watermark::{self, IndexRaise},
};
use curia_state::{Store, Tables};
use serde::{Deserialize, Serialize};
use wire::{Index, Query, QueryBody, ReadMode, ShardId, Wait};

use crate::{Document, QueryFamily, TooLong, json, list::Made};

/// Asks a shard for its [`Position`]. The answer's index is the shard's part for the prefix.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PositionQuery {
    /// A prefix that spans shards.
    pub prefix: Bytes,
}

/// What a watermark depends on in one shard, beside its part.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    /// The applied client index.
    pub applied: u64,
    /// The part for the empty prefix, which no other part exceeds.
    pub greatest_part: u64,
    /// Always true. A server of 0.10 starts no watermark without it.
    pub has_level: bool,
    /// [`watermark::start`].
    pub start: Option<u64>,
    /// Whether it stages a restore.
    pub is_restoring: bool,
    /// [`watermark::raise_max_in_restore`].
    pub raise_max_in_restore: Option<u64>,
}

impl PositionQuery {
    /// The query as a shard takes it.
    pub fn query(&self, mode: ReadMode) -> Query {
        let body = QueryFamily::Position.tagged(&self.prefix);
        Query {
            mode,
            min_index: Index(0),
            wait: Wait::default(),
            body: QueryBody::Record(body),
        }
    }

    pub(crate) fn index(&self, tables: &Tables) -> Index {
        prefix_part::in_tables(tables, &self.prefix)
    }

    /// The result in a state whose client index is `applied`.
    pub fn begin(self, store: &Store, applied: Index) -> Result<Document, TooLong> {
        Made::Whole(json(&Position::of(store, applied))).begin(store.tables())
    }
}

impl Position {
    pub(super) fn of(store: &Store, applied: Index) -> Self {
        Self {
            applied: applied.0,
            greatest_part: prefix_part::index(store, b"").0,
            has_level: true,
            start: watermark::start(store.tables()).map(|it| it.0),
            is_restoring: watermark::is_restoring(store.tables()),
            raise_max_in_restore: watermark::raise_max_in_restore(store.tables(), true),
        }
    }

    /// Whether the shard takes a raise to `to`.
    pub(super) fn takes_raise(&self, to: Index) -> bool {
        !self.is_restoring || self.raise_max_in_restore.is_some_and(|max| to.0 <= max)
    }

    /// Decodes the result of a [`PositionQuery`].
    pub fn parse(document: &[u8]) -> Option<Self> {
        serde_json::from_slice(document).ok()
    }
}

/// The commands that start the watermark above every sum that a listing has reported, given all shards' positions.
pub fn start_raises(positions: &[Position]) -> Vec<(ShardId, IndexRaise)> {
    let parts = positions.iter().map(|it| it.greatest_part);
    // The part of a shard that has started contains the sum already.
    let started = positions.iter().filter_map(|it| it.start).max();
    let to = started.unwrap_or_else(|| parts.fold(1, u64::saturating_add));
    let shards = (0..).map(ShardId).zip(positions);
    let due = shards.filter(|(_, it)| it.start.is_none() && !it.is_restoring);
    due.map(|(shard, _)| (shard, IndexRaise::Start(to)))
        .collect()
}
