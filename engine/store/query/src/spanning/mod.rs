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
pub use merge::{Merge, Named};
pub use position::{Position, PositionQuery, start_raises};
pub use rounds::{Call, Next, Part, Rounds, Until};
use wire::{Placement, QueryBody};

/// The prefix of a listing that needs all shards; `None` for any other query.
#[inline]
pub fn prefix_of<'b>(body: &'b QueryBody, placement: &Placement) -> Option<&'b Bytes> {
    let prefix = match body {
        QueryBody::KvList { prefix, .. } | QueryBody::KvKeys { prefix, .. } => prefix,
        QueryBody::KvRange(range) => &range.prefix,
        _ => return None,
    };
    placement.spans_shards(prefix).then_some(prefix)
}

/// The limit of a listing; `None` for any other query.
pub fn limit_of(body: &mut QueryBody) -> Option<&mut u64> {
    match body {
        QueryBody::KvList { limit, .. } | QueryBody::KvKeys { limit, .. } => Some(limit),
        QueryBody::KvRange(range) => Some(&mut range.limit),
        _ => None,
    }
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
