//! Keeps the summaries of services for a token that may read only some nodes.
//!
//! The rows that it may read are counted in blocks, which follow the chunks of the inventory and divide no node. A new
//! version costs its changed blocks and the sum of all, and an unchanged one no counting.

use std::{mem, ops::Range};

use ahash::AHashMap;
use curia_budget::{Budget, Charge, Kind};
use curia_gateway::auth::{AclFilter, Principal};
use curia_query::{
    catalog::ServiceSummary,
    shared::{ARRAY, Hidden, Listing, Row, RowsBuilder, Selection},
};
use curia_runtime::pacing::wait_for_slice;

use super::services::{Counter, Summaries};

/// Rows and summaries that are handled between two yields.
const SLICE_ROWS: usize = 1024;
/// The text that counts as one row, bytes.
const ROW_BYTES: usize = 256;
/// The memory of a block beside its summaries, bytes.
const BLOCK_BYTES: usize = 256;

/// The ids of some chunks, which stand for their rows.
type ChunkIds = Vec<u64>;

struct Block {
    summaries: Vec<(String, ServiceSummary)>,
    _charge: Charge,
}

/// What is kept for one token and one kind of summary.
#[derive(Default)]
pub(super) struct KeptSummaries {
    selection: Selection,
    blocks: AHashMap<ChunkIds, Block>,
    last: Option<(ChunkIds, Listing)>,
}

impl KeptSummaries {
    /// Its memory that has no charge, bytes.
    pub(super) fn bytes(&self) -> usize {
        self.selection.bytes()
    }

    /// Removes the rows of the inventory that the token may not read; `None` if memory is short.
    pub(super) async fn select(
        &mut self,
        principal: &Principal,
        inventory: &mut Listing,
    ) -> Option<Hidden> {
        // As in a list of checks, a row without a service needs only its node.
        AclFilter::Checks
            .select(principal, &mut self.selection, inventory)
            .await
    }

    /// The summaries of the services in the selected rows. `None` if memory is short or a row is not readable.
    pub(super) async fn services(&mut self, visible: &Listing, is_brief: bool) -> Option<Listing> {
        let version = ChunkIds::from_iter(visible.chunks()?.map(|(id, _)| id));
        if let Some((_, last)) = self.last.as_ref().filter(|it| it.0 == version) {
            return Some(last.clone());
        }
        let mut known = mem::take(&mut self.blocks);
        let mut sums = Summaries::new();
        let mut pace = Pace::default();
        for (ids, rows) in blocks(visible)? {
            let block = match known.remove(&ids) {
                Some(block) => block,
                None => count(visible, rows, is_brief, &mut pace).await?,
            };
            for (name, summary) in &block.summaries {
                pace.step().await?;
                match sums.get_mut(name) {
                    Some(sum) => sum.merge(summary),
                    None => drop(sums.insert(name.clone(), summary.clone())),
                }
            }
            self.blocks.insert(ids, block);
        }
        let mut list = RowsBuilder::new(ARRAY);
        let mut text = Vec::new();
        for (name, summary) in sums {
            pace.step().await?;
            text.clear();
            summary.write(&name, is_brief, &mut text);
            list.push(Row {
                node: "",
                service: "",
                text: &text,
            });
        }
        Some(self.last.insert((version, list.finish().into())).1.clone())
    }
}

/// Each block reaches from the first node that begins in a chunk to the first that begins in a later one.
fn blocks(visible: &Listing) -> Option<Vec<(ChunkIds, Range<usize>)>> {
    let mut blocks = Vec::new();
    let mut ids = ChunkIds::new();
    let mut start = 0;
    for (id, mut rows) in visible.chunks()? {
        ids.push(id);
        if let Some(end @ 1..) = rows.find(|at| visible.row(*at).service.is_empty()) {
            blocks.push((mem::replace(&mut ids, vec![id]), start..end));
            start = end;
        }
    }
    blocks.push((ids, start..visible.len()));
    Some(blocks)
}

async fn count(
    visible: &Listing,
    rows: Range<usize>,
    is_brief: bool,
    pace: &mut Pace,
) -> Option<Block> {
    let mut counter = Counter::default();
    for at in rows {
        let text = visible.row(at).text;
        for _ in 0..text.len().div_ceil(ROW_BYTES) {
            pace.step().await?;
        }
        counter
            .add(serde_json::from_slice(text).ok()?, is_brief)
            .ok()?;
    }
    let mut summaries = Vec::from_iter(counter.summaries);
    summaries.shrink_to_fit();
    let bytes = summaries
        .iter()
        .map(|(name, it)| size_of_val(name) + name.len() + it.bytes());
    Some(Block {
        _charge: Budget::process().try_charge(Kind::Views, BLOCK_BYTES + bytes.sum::<usize>())?,
        summaries,
    })
}

/// Counts the rows since the last yield.
#[derive(Default)]
struct Pace(usize);

impl Pace {
    /// `None` if memory is short.
    async fn step(&mut self) -> Option<()> {
        self.0 += 1;
        if self.0 < SLICE_ROWS {
            return Some(());
        }
        self.0 = 0;
        wait_for_slice().await;
        Budget::process().has_room(Kind::Views).then_some(())
    }
}
