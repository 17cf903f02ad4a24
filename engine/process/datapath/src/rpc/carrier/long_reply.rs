//! Receives a long reply for a carried connection within the memory budget.
//!
//! The replies to all waiters of a change arrive side by side, so each would need a buffer of its full length at once.

use bytes::Bytes;
use curia_budget::{Budget, Kind};
use curia_link::LinkBody;
use curia_runtime::unsent::{self, BLOCK_BYTES};
use futures_lite::AsyncReadExt;

/// The frame of `length` bytes that begins with `start`.
pub(super) async fn receive(
    replies: &mut LinkBody,
    mut start: Vec<u8>,
    length: usize,
) -> std::io::Result<Bytes> {
    let received = start.len();
    let is_shared = unsent::is_crowded();
    let blocks = usize::from(is_shared) * ((length - received) / BLOCK_BYTES);
    let own_bytes = length - blocks * BLOCK_BYTES;
    // The charge of the connection covers a short start.
    let _charge =
        Budget::process().charge(Kind::Responses, own_bytes.saturating_sub(2 * BLOCK_BYTES));
    start.reserve_exact(own_bytes - received);
    start.resize(own_bytes, 0);
    replies.read_exact(&mut start[received..]).await?;
    let mut shared = Vec::with_capacity(blocks);
    for _ in 0..blocks {
        let mut block = vec![0; BLOCK_BYTES];
        replies.read_exact(&mut block).await?;
        shared.push(unsent::share(&block));
    }
    start.reserve_exact(length - own_bytes);
    for block in shared {
        start.extend_from_slice(&block);
    }
    Ok(start.into())
}
