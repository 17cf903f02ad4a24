//! Listings of a prefix that spans shards: what each shard is asked, and which index the result has.
//!
//! Clients take the rows above their last index as the changes. So the index is a *watermark*: every change that
//! the listing does not show has a greater index. It is the greatest [part](curia_fsm::prefix_part), but at most
//! the least client index that a shard had applied. Shards that lag are [raised](curia_fsm::watermark).
//!
//! [`Rounds`] decides on the requests, and [`Merge`] joins the results.

mod merge;
mod position;
mod rounds;
#[cfg(test)]
mod tests;

use bytes::Bytes;
use curia_fsm::Feature;
pub use merge::{Merge, Named};
pub use position::{Position, PositionQuery, start_raises};
pub use rounds::{Call, Next, Part, Rounds, Until};
use wire::{Failure, FailureKind, Index, Query, QueryBody, spans_shards};

/// The prefix of a listing that needs all of `shards` shards; `None` for any other query.
pub fn prefix_of(body: &QueryBody, shards: u16) -> Option<&Bytes> {
    match body {
        QueryBody::KvList { prefix, .. } | QueryBody::KvKeys { prefix, .. } => {
            Some(prefix).filter(|prefix| shards > 1 && spans_shards(prefix, shards))
        }
        _ => None,
    }
}

/// The refusal of a cluster whose shards do not all keep their parts yet.
pub fn below_level() -> Failure {
    let why = format!(
        "a prefix without a complete first segment spans shards, which needs feature level {}; upgrade and start \
         all servers, or end the first segment with \"/\"",
        Feature::SpanningPrefixes.level()
    );
    Failure::new(FailureKind::SpansShards, why)
}

/// The cheapest query whose answer has a shard's part for `prefix`.
pub fn probe(prefix: Bytes) -> QueryBody {
    QueryBody::KvKeys {
        prefix,
        separator: Bytes::new(),
        start_after: Bytes::new(),
        limit: 1,
    }
}

/// Why a shard at `feature_level` does not answer its part of a listing; `None` if it does, or for another query.
///
/// A server that still adds up the parts names no `min_index`. It gets `Refused` from the level of the watermark
/// on, and starts again with that. So no sum has a part from after the raise of the level.
#[inline]
pub fn refusal(query: &Query, shards: u16, feature_level: u32) -> Option<Failure> {
    prefix_of(&query.body, shards)?;
    if !Feature::SpanningPrefixes.is_on(feature_level) {
        return Some(below_level());
    }
    let is_for_sum = query.min_index == Index(0);
    (is_for_sum && Feature::Watermark.is_on(feature_level)).then(|| {
        let why = "the index of a listing across shards is no longer a sum; ask an upgraded server";
        Failure::new(FailureKind::Refused, why)
    })
}
