//! The row source of a listing: a cursor over the local state, pieces from the leader, or a merge of the shards' rows.
//!
//! The reader cannot tell them apart, and never holds more than one piece of each shard in memory.

use std::{rc::Rc, vec};

use curia_budget::Charge;
use curia_gateway::{
    RowBatch, RowStream,
    flow_control::{Piece, ReplyStream, SharedRows},
    open_views::OpenView,
    timed_rows::TimedRows,
};
use curia_query::spanning::Merge;
use curia_runtime::reactor::let_others_run;
use curia_state::{KvList, KvRow};
use wire::{Failure, FailureKind, KeyRange, KvRow as WireRow, KvRowRef, ReplyBody};

/// The rows of an answer.
pub enum Rows {
    /// One row or none, already in memory.
    Few(Option<Batch>),
    /// A cursor over this server's state.
    List(OpenView<KvList>),
    /// Pieces from the leader or from another executor.
    Remote {
        /// The first piece.
        first: Option<Batch>,
        /// The remaining pieces; `None` at the end.
        rest: Option<ReplyStream>,
    },
    /// The rows of all shards, in key order.
    Merged(Box<Merged>),
    /// The batches of a [shared result](super::shared_result).
    Gathered(vec::IntoIter<Rc<GatheredBatch>>),
}

impl Rows {
    /// The result of a get.
    #[inline]
    pub(crate) fn of_key(row: Option<KvRow>, ttl_ms: u64) -> Self {
        let ttls_ms = if ttl_ms == 0 {
            Vec::new()
        } else {
            vec![ttl_ms]
        };
        Self::Few(row.map(|row| Batch::local(vec![row], ttls_ms)))
    }

    /// The rows of all `shards`, in the order and up to the limit of `range`.
    pub(crate) fn merged(shards: Vec<Self>, range: KeyRange<'_>) -> Self {
        let merge = Merge::new(shards.len(), range.limit).with_reverse(range.reverse);
        Self::Merged(Box::new(Merged { shards, merge }))
    }
}

/// The rows of each shard, and their merge.
pub struct Merged {
    shards: Vec<Rows>,
    merge: Merge<WireRow>,
}

impl Merged {
    async fn next_batch(&mut self) -> Result<Option<Batch>, Failure> {
        while !self.merge.has_ended() {
            while let Some(shard) = self.merge.needs() {
                // Each piece is a slice of work, and there may be one for every shard.
                let_others_run().await;
                let piece = self.shards[shard].next_batch().await.transpose()?;
                self.merge.supply(shard, piece.map(Batch::into_wire));
            }
            let (mut count, mut bytes) = (0, 0);
            let rows = self.merge.take(|row| {
                count += 1;
                bytes += row.borrow().wire_bytes();
                count == ROWS_PER_SLICE || bytes >= PIECE_BYTES
            });
            if !rows.is_empty() {
                return Ok(Some(Batch::Remote(rows)));
            }
        }
        Ok(None)
    }
}

/// One batch of rows.
pub enum Batch {
    /// From this server's state.
    Local(Vec<KvRow>),
    /// The same if a row may have a TTL.
    Timed(Box<TimedRows>),
    /// From this server's state on another executor.
    Shared(Box<SharedRows>),
    /// From the leader, or from a merge.
    Remote(Vec<WireRow>),
    /// From a [shared result](super::shared_result).
    Gathered(Rc<GatheredBatch>),
}

/// A batch that several readers have. It counts until the last has sent it.
pub struct GatheredBatch {
    pub(super) batch: Batch,
    pub(super) _charge: Charge,
}

impl Batch {
    #[inline]
    fn local(rows: Vec<KvRow>, ttls_ms: Vec<u64>) -> Self {
        if ttls_ms.is_empty() {
            return Self::Local(rows);
        }
        Self::Timed(Box::new(TimedRows { rows, ttls_ms }))
    }

    pub(crate) fn into_wire(self) -> Vec<WireRow> {
        match self {
            Self::Remote(rows) => rows,
            _ => (0..self.len()).map(|at| self.to_row(at)).collect(),
        }
    }
}

impl RowStream for Rows {
    type Batch = Batch;

    async fn next_batch(&mut self) -> Option<Result<Batch, Failure>> {
        match self {
            Self::Few(batch) => batch.take().map(Ok),
            Self::List(list) => {
                let mut rows = Vec::new();
                let (has_more, ttls_ms) = match list.get() {
                    Ok(mut list) => {
                        let has_more = list.next_rows(ROWS_PER_SLICE, PIECE_BYTES, &mut rows);
                        (has_more, list.ttls_ms(&rows))
                    }
                    Err(closed) => return Some(Err(closed)),
                };
                // A reader that hides these rows has nothing to send, and would ask again without a pause.
                if has_more {
                    let_others_run().await;
                }
                (!rows.is_empty()).then(|| Ok(Batch::local(rows, ttls_ms)))
            }
            Self::Gathered(batches) => {
                if batches.len() > 1 {
                    let_others_run().await;
                }
                batches.next().map(|batch| Ok(Batch::Gathered(batch)))
            }
            Self::Merged(merged) => Box::pin(merged.next_batch()).await.transpose(),
            Self::Remote { first, rest } => loop {
                if let Some(batch) = first.take().filter(|batch| batch.len() > 0) {
                    return Some(Ok(batch));
                }
                let piece = rest.as_mut()?.next_piece().await;
                let failure =
                    match piece.map(|Piece { reply, shared }| (reply.body, reply.more, shared)) {
                        Some((ReplyBody::Rows(rows), more, shared)) => {
                            *first = Some(shared.map_or(Batch::Remote(rows), Batch::Shared));
                            if !more {
                                *rest = None;
                            }
                            continue;
                        }
                        Some((ReplyBody::Failed(failure), ..)) => failure,
                        _ => {
                            let why = "the connection to the leader broke while it was listing";
                            Failure::new(FailureKind::Internal, why)
                        }
                    };
                *rest = None;
                return Some(Err(failure));
            },
        }
    }
}

impl RowBatch for Batch {
    fn len(&self) -> usize {
        match self {
            Self::Local(rows) => rows.len(),
            Self::Timed(timed) => timed.len(),
            Self::Shared(shared) => shared.rows.len(),
            Self::Remote(rows) => rows.len(),
            Self::Gathered(gathered) => gathered.batch.len(),
        }
    }

    fn row(&self, at: usize) -> KvRowRef<'_> {
        match self {
            Self::Local(rows) => rows[at].as_ref(),
            Self::Timed(timed) => timed.row(at),
            Self::Shared(shared) => shared.rows.row(at),
            Self::Remote(rows) => rows[at].borrow(),
            Self::Gathered(gathered) => gathered.batch.row(at),
        }
    }

    #[inline]
    fn ttl_ms(&self, at: usize) -> u64 {
        match self {
            Self::Local(_) => 0,
            Self::Timed(timed) => timed.ttl_ms(at),
            Self::Shared(shared) => shared.rows.ttl_ms(at),
            Self::Remote(rows) => rows[at].ttl_ms,
            Self::Gathered(gathered) => gathered.batch.ttl_ms(at),
        }
    }

    fn to_row(&self, at: usize) -> WireRow {
        match self {
            Self::Local(rows) => rows[at].to_wire(),
            Self::Timed(timed) => timed.to_row(at),
            Self::Shared(shared) => shared.rows.to_row(at),
            Self::Remote(rows) => rows[at].clone(),
            Self::Gathered(gathered) => gathered.batch.to_row(at),
        }
    }
}

/// Rows evaluated at a time: bounds a slice's time well under half a millisecond.
pub const ROWS_PER_SLICE: usize = 512;
/// Bytes after which a piece of a long answer ends. A client that does not read costs a few pieces.
pub const PIECE_BYTES: usize = 128 * 1024;

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use curia_runtime::executor::block_on;
    use curia_state::{KvQuery, Store, schema::Kvs};
    use futures_lite::future::poll_once;
    use wire::Index;

    use super::*;

    /// How often a reader that takes all of so many rows lets other tasks run.
    async fn pauses(count: usize) -> usize {
        let mut store = Store::new();
        let mut txn = store.begin();
        for number in 0..count {
            let row = KvRowRef {
                key: &number.to_be_bytes(),
                value: b"",
                flags: 0,
                create_index: Index(1),
                modify_index: Index(1),
                lock_index: 0,
                session: b"",
            };
            txn.put::<Kvs>(KvRow::new(row, &mut Vec::new())).unwrap();
        }
        txn.commit();
        let mut rows = Rows::List(OpenView::new(store.kv_rows(&KvQuery::default())));
        let mut reading = pin!(async { while rows.next_batch().await.is_some() {} });
        let mut pauses = 0;
        while poll_once(&mut reading).await.is_none() {
            pauses += 1;
        }
        pauses
    }

    #[test]
    fn other_tasks_run_between_the_slices_of_a_local_listing() {
        block_on(async {
            assert_eq!(pauses(10).await, 0);
            assert_eq!(pauses(3 * ROWS_PER_SLICE + 10).await, 3);
        });
    }
}
