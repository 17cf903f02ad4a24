//! Sends the pieces of a long answer to the executor that serves its client, within the memory budget.

use std::{mem, rc::Rc, sync::Arc, time::Duration};

use curia_budget::{Budget, Charge, ClientId, HELD_BYTES_MIN, Kind};
use curia_gateway::{
    flow_control::{Piece, SharedRows, Window},
    timed_rows::TimedRows,
};
use curia_runtime::{reactor::let_others_run, sync::Semaphore, timer::sleep, unsent::Registry};
use curia_shard::crossing::CallId;
use wire::{Reply, ReplyBody};

use crate::{
    reply::{
        forwarded::{ReplySink, may_exceed_share},
        rows::Batch,
    },
    transport::cross_core::{CoreChannels, CoreMessage},
};

/// The time between two pieces of an executor while the budget has no room. They cannot all wait for room: a listing
/// across shards frees none of its pieces before it has one of each shard.
const PAUSE: Duration = Duration::from_millis(25);

/// The way of one answer to its front.
pub(super) struct FrontSink {
    pub(super) channels: Rc<CoreChannels>,
    /// Has one permit. Pieces queue for it while the budget has no room.
    pub(super) queue: Rc<Semaphore>,
    pub(super) front: u16,
    pub(super) id: CallId,
    pub(super) client: ClientId,
    pub(super) window: Window<(u16, CallId)>,
}

impl ReplySink for FrontSink {
    fn is_wanted(&self) -> bool {
        self.window.is_wanted()
    }

    async fn ready(&self, bytes: usize) -> bool {
        self.window.ready().await;
        let must_wait = || self.is_wanted() && !Budget::process().has_room(Kind::Forwarded);
        if bytes >= HELD_BYTES_MIN && must_wait() && !may_exceed_share(self.client) {
            let _first = self.queue.acquire_permit(1).await;
            if must_wait() {
                sleep(PAUSE).await;
            }
        }
        self.is_wanted()
    }

    async fn reply(&self, mut reply: Reply) -> bool {
        charge(&mut reply.body);
        self.send(reply.into()).await
    }

    async fn reply_with_rows(&self, mut reply: Reply, batch: Batch) -> bool {
        let rows = match batch {
            Batch::Local(rows) => TimedRows {
                rows,
                ttls_ms: Vec::new(),
            },
            Batch::Timed(rows) => *rows,
            copies => {
                reply.body = ReplyBody::Rows(copies.into_wire());
                return self.reply(reply).await;
            }
        };
        let charges = charge_rows(&rows);
        let shared = Some(Box::new(SharedRows { rows, charges }));
        self.send(Piece { reply, shared }).await
    }
}

impl FrontSink {
    async fn send(&self, piece: Piece) -> bool {
        if !self.window.take().await {
            return false;
        }
        let more = piece.reply.more;
        let piece = CoreMessage::Piece(self.channels.index(), self.id, Box::new(piece));
        self.channels.send(self.front, piece);
        if more {
            let_others_run().await;
        }
        true
    }
}

/// Counts rows of this executor's state. A long one counts once, however many readers hold it.
fn charge_rows(rows: &TimedRows) -> Vec<Arc<Charge>> {
    thread_local! {
        static LONG_ROWS: Registry<*const u8, Charge> = Registry::default();
    }
    let charge = |bytes| Budget::process().charge(Kind::Forwarded, bytes);
    let mut charges = Vec::new();
    let mut own_bytes = size_of_val(&*rows.rows) + size_of_val(&*rows.ttls_ms);
    for row in &rows.rows {
        if row.bytes() < HELD_BYTES_MIN {
            own_bytes += row.bytes();
            continue;
        }
        let address = row.key().as_ptr();
        charges.push(LONG_ROWS.with(|long_rows| {
            let known = long_rows.get(&address);
            known.unwrap_or_else(|| long_rows.insert(address, charge(row.bytes())))
        }));
    }
    charges.push(Arc::new(charge(own_bytes)));
    charges
}

/// Counts a piece until its reader has dropped its last part.
fn charge(body: &mut ReplyBody) {
    let (bytes, last) = match body {
        ReplyBody::Rows(rows) => (
            rows.iter()
                .map(|row| size_of_val(row) + row.key.len() + row.value.len())
                .sum(),
            rows.last_mut().map(|row| &mut row.key),
        ),
        ReplyBody::Keys(names) => (
            names
                .iter()
                .map(|name| size_of_val(name) + name.len())
                .sum(),
            names.last_mut(),
        ),
        ReplyBody::Document(text) => (text.len(), Some(text)),
        _ => return,
    };
    if let Some(last) = last.filter(|_| bytes >= HELD_BYTES_MIN) {
        *last = Budget::process()
            .charge(Kind::Forwarded, bytes)
            .attach(mem::take(last));
    }
}
