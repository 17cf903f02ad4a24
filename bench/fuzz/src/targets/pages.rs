//! Fuzzes the pages of a listing that spans shards: following their cursors gives every name once, in order.
//!
//! Names of any bytes are spread over shards, some over several, as a folder's name can be. Each page is merged from
//! pieces of the shards' results, and its cursor goes through the header and the query string.

use std::collections::BTreeSet;

use bytes::Bytes;
use curia_http::fuzz::next_page_start;
use curia_query::spanning::Merge;

use crate::feed::Feed;

/// Lists.
pub fn run(data: &[u8]) {
    let mut feed = Feed::new(data);
    let mut shards = vec![BTreeSet::new(); 1 + feed.below(5)];
    let (limit, piece, slice) = (1 + feed.below(9), 1 + feed.below(4), 1 + feed.below(4));
    while !feed.is_empty() {
        let (holders, name) = (feed.byte(), Bytes::copy_from_slice(feed.bytes(7)));
        for (at, shard) in shards.iter_mut().enumerate() {
            if holders >> at & 1 == 1 && !name.is_empty() {
                shard.insert(name.clone());
            }
        }
    }
    let expected = Vec::from_iter(BTreeSet::from_iter(shards.iter().flatten().cloned()));
    let (mut listed, mut start_after) = (Vec::new(), Bytes::new());
    loop {
        let page = page(&shards, &start_after, limit, piece, slice);
        assert_eq!(page.len(), limit.min(expected.len() - listed.len()));
        let Some(last) = page.last() else { break };
        start_after = next_page_start(last).expect("the cursor is accepted");
        listed.extend(page);
    }
    assert_eq!(listed, expected);
}

/// The shards send `piece` names at a time, and `slice` names are taken at a time.
fn page(
    shards: &[BTreeSet<Bytes>],
    start_after: &Bytes,
    limit: usize,
    piece: usize,
    slice: usize,
) -> Vec<Bytes> {
    let mut results = Vec::from_iter(shards.iter().map(|shard| {
        let names = shard.iter().filter(|name| *name > start_after);
        names.take(limit).cloned()
    }));
    let (mut merge, mut page) = (Merge::new(shards.len(), limit as u64), Vec::new());
    while !merge.has_ended() {
        if let Some(at) = merge.needs() {
            let names = Vec::from_iter(results[at].by_ref().take(piece));
            merge.supply(at, Some(names).filter(|names| !names.is_empty()));
        }
        let mut taken = 0;
        page.extend(merge.take(|_| {
            taken += 1;
            taken == slice
        }));
    }
    page
}
