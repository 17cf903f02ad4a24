//! The row source of a listing: a cursor over the local state, or pieces from the leader.
//!
//! The reader cannot tell the two apart, and never holds more than one piece in memory.

use curia_gateway::{RowBatch, RowStream, flow_control::ReplyStream};
use curia_state::{KvList, KvRow};
use wire::{Failure, FailureKind, KvRow as WireRow, KvRowRef, Reply as WireReply, ReplyBody};

/// Rows of an answer, wherever they come from.
pub enum Rows {
    /// All of them.
    Few(Vec<KvRow>),
    /// A cursor over this server's state.
    List(KvList),
    /// Pieces from the leader.
    Remote {
        /// The piece that came first.
        first: Option<Vec<WireRow>>,
        /// Where the others come from; `None` at the end.
        rest: Option<ReplyStream>,
    },
}

/// A piece of them.
pub enum Batch {
    /// From this server's state.
    Local(Vec<KvRow>),
    /// From the leader.
    Remote(Vec<WireRow>),
}

impl Batch {
    pub(crate) fn into_wire(self) -> Vec<WireRow> {
        match self {
            Self::Remote(rows) => rows,
            Self::Local(rows) => rows.iter().map(|row| row.as_ref().to_row()).collect(),
        }
    }
}

impl RowStream for Rows {
    type Batch = Batch;

    async fn next_batch(&mut self) -> Option<Result<Batch, Failure>> {
        match self {
            Self::Few(rows) if rows.is_empty() => None,
            Self::Few(rows) => Some(Ok(Batch::Local(std::mem::take(rows)))),
            Self::List(list) => {
                let mut rows = Vec::new();
                list.next_rows(ROWS_PER_SLICE, PIECE_BYTES, &mut rows);
                (!rows.is_empty()).then_some(Ok(Batch::Local(rows)))
            }
            Self::Remote { first, rest } => {
                if let Some(rows) = first.take().filter(|rows| !rows.is_empty()) {
                    return Some(Ok(Batch::Remote(rows)));
                }
                loop {
                    let piece = rest.as_mut()?.next().await;
                    match piece {
                        Some(WireReply {
                            body: ReplyBody::Rows(rows),
                            more,
                            ..
                        }) => {
                            if !more {
                                *rest = None;
                            }
                            if !rows.is_empty() {
                                return Some(Ok(Batch::Remote(rows)));
                            }
                        }
                        Some(WireReply {
                            body: ReplyBody::Failed(failure),
                            ..
                        }) => {
                            *rest = None;
                            return Some(Err(failure));
                        }
                        _ => {
                            *rest = None;
                            let why = "the connection to the leader broke while it was listing";
                            return Some(Err(Failure::new(FailureKind::Internal, why)));
                        }
                    }
                }
            }
        }
    }
}

impl RowBatch for Batch {
    fn len(&self) -> usize {
        match self {
            Self::Local(rows) => rows.len(),
            Self::Remote(rows) => rows.len(),
        }
    }

    fn row(&self, at: usize) -> KvRowRef<'_> {
        match self {
            Self::Local(rows) => rows[at].as_ref(),
            Self::Remote(rows) => rows[at].borrow(),
        }
    }
}

/// Rows evaluated at a time: bounds a slice's time well under half a millisecond.
pub const ROWS_PER_SLICE: usize = 512;
/// Bytes after which a piece of a long answer ends. A client that does not read costs a few pieces.
pub const PIECE_BYTES: usize = 128 * 1024;
