//! Reads a shard's position, on which the index of a listing across shards depends (`curia_query::spanning`).

use curia_query::spanning::{Position, PositionQuery};
use wire::{Failure, FailureKind, ReadMode, ShardId};

use crate::{AnswerBody, ServerRequests};

/// Asks a shard for its position. The cluster must have `Feature::Watermark`.
///
/// # Errors
/// Those of the query.
pub async fn position(
    server: &impl ServerRequests,
    shard: ShardId,
    mode: ReadMode,
) -> Result<Position, Failure> {
    let query = PositionQuery::default().query(mode);
    position_in(server.read_shard(shard, query).await?.body).await
}

/// Decodes the answer to a [`PositionQuery`].
///
/// # Errors
/// If it is another answer, or incomplete.
pub async fn position_in<S>(body: AnswerBody<S>) -> Result<Position, Failure> {
    let position = match body {
        AnswerBody::Document(json) => Position::parse(&json.whole().await?),
        _ => None,
    };
    position.ok_or_else(|| Failure::new(FailureKind::Internal, "a shard's position cannot be read"))
}
