//! How native clients give way at the [shared limits](curia_runtime::shares): a blocking query fails with `Busy`.

use std::{
    cell::RefCell,
    rc::{Rc, Weak},
};

use curia_runtime::{
    cancellation::Cancels,
    notify::Signal,
    shares::{GiveWay, Owner},
    write_buffer::WriteBuffer,
};
use wire::{Index, ReplyBody, RequestId, ShardId};

use crate::reply::forwarded::{over_bounds, without_meta};

/// Answers a blocking query that has given way.
pub(super) fn refuse(write_buffer: &Rc<WriteBuffer>, shard: ShardId, id: RequestId) {
    let why = over_bounds("blocking queries of this client");
    let reply = without_meta(Index(0), ReplyBody::Failed(why));
    write_buffer.push(|out| reply.encode_frame(shard, id, out));
    write_buffer.flush_soon();
}

/// On a server: one connection's blocking queries for one shard.
pub(super) struct ShardQueries {
    pub(super) shard: ShardId,
    pub(super) waiting: Cancels<RequestId>,
    pub(super) write_buffer: Weak<WriteBuffer>,
}

impl GiveWay for ShardQueries {
    fn give_way(&self, id: u64) {
        self.waiting.cancel(&RequestId(id));
        if let Some(write_buffer) = self.write_buffer.upgrade() {
            refuse(&write_buffer, self.shard, RequestId(id));
        }
    }
}

/// On a client agent: the requests of one connection that are to give way.
#[derive(Default)]
pub(super) struct Displaced {
    ids: RefCell<Vec<RequestId>>,
    added: Signal,
}

impl Displaced {
    pub(super) fn owner(self: &Rc<Self>, id: RequestId) -> Owner {
        Owner::new(self, id.0)
    }

    /// Passes each to `end`. Never returns.
    pub(super) async fn for_each<T>(&self, end: impl Fn(RequestId)) -> T {
        loop {
            self.added.notified().await;
            self.ids.take().into_iter().for_each(&end);
        }
    }
}

impl GiveWay for Displaced {
    fn give_way(&self, id: u64) {
        self.ids.borrow_mut().push(RequestId(id));
        self.added.notify();
    }
}
