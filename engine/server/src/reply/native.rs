//! Writes answers to a native connection.
//!
//! Short answers are encoded straight into the connection's buffer and sent with the turn. Long listings
//! are streamed in pieces by a task of their own, no faster than the client reads them; to another
//! server, no faster than that server's client reads (see [`curia_gateway::flow_control`]).

use std::{rc::Rc, time::Duration};

use curia_gateway::flow_control::Window;
use curia_query::Document;
use curia_runtime::{cancellation::Entered, reactor::let_others_run, write_buffer::Outbox};
use curia_shard::{ReadAnswer, ReadBody, Reply, event::Outcome};
use curia_state::KvRow;
use glommio::timer::sleep;
use wire::{
    Index, Reply as WireReply, ReplyBody, ReplyMeta, RequestId, ShardId, encode_rows_reply, limits,
};

use super::{
    admission::Permit,
    forwarded::{ReplySink, local_answer, relay_answer},
};
use crate::reply::{forwarded::plain, rows::ROWS_PER_SLICE};

/// A request of a native connection.
pub struct NativeResponder {
    /// Where the answer goes.
    pub outbox: Rc<Outbox>,
    /// Its name there.
    pub request: RequestId,
    /// Its shard.
    pub shard: ShardId,
    /// How far a long answer to another server may be ahead.
    pub window: Option<Window<RequestId>>,
    /// Its place among the requests in flight, given back when the answer is out.
    pub _permit: Permit,
    /// Its place among the connection's blocking queries, if it is one.
    pub _waiting: Option<Entered<RequestId>>,
}

impl NativeResponder {
    /// Encodes the answer, or starts streaming it. `dirty` collects connections to be flushed.
    pub fn answer(self, outcome: Outcome, dirty: &mut Vec<Rc<Outbox>>) {
        match outcome {
            Ok(Reply::Written { ok, index }) => {
                self.push(&plain(index, ReplyBody::Written { ok, index }));
            }
            Ok(Reply::Txn { index, outcome }) => {
                self.push(&plain(index, ReplyBody::Txn(outcome.to_wire())));
            }
            Ok(Reply::Document { index, json }) => {
                self.push(&plain(index, ReplyBody::Document(json)));
            }
            Ok(Reply::Read(read)) => {
                if let Some(rest) = self.short(read) {
                    glommio::spawn_local(self.stream(rest)).detach();
                    return;
                }
            }
            Err(failure) => self.push(&plain(Index(0), ReplyBody::Failed(failure))),
        }
        if !dirty.iter().any(|other| Rc::ptr_eq(other, &self.outbox)) {
            dirty.push(Rc::clone(&self.outbox));
        }
    }

    fn push(&self, reply: &WireReply) {
        // A clogged peer is cut off: it did not read what it asked for.
        if self
            .outbox
            .push(|out| reply.encode_frame(self.shard, self.request, out))
            .is_err()
        {
            self.outbox.close();
        }
    }

    /// Answers what fits one frame; gives back what does not.
    fn short(&self, read: ReadAnswer) -> Option<ReadAnswer> {
        let meta = meta(&read, false);
        match &read.body {
            ReadBody::Row(row) => {
                let rows = row.as_ref().map(KvRow::as_ref);
                let pushed = self
                    .outbox
                    .push(|out| encode_rows_reply(self.shard, self.request, &meta, rows, out));
                if pushed.is_err() {
                    self.outbox.close();
                }
                None
            }
            ReadBody::Status(status) => {
                self.push(&with_meta(
                    meta,
                    ReplyBody::Status(Box::new(status.clone())),
                ));
                None
            }
            ReadBody::Txn(outcome) => {
                self.push(&with_meta(meta, ReplyBody::Txn(outcome.to_wire())));
                None
            }
            ReadBody::Document(Document { text, rest: None })
                if text.len() <= limits::REPLY_BYTES_MAX =>
            {
                self.push(&with_meta(meta, ReplyBody::Document(text.clone())));
                None
            }
            ReadBody::Changes(changes) => {
                self.push(&with_meta(meta, ReplyBody::Changes(changes.to_wire())));
                None
            }
            ReadBody::List(_) | ReadBody::Keys(_) | ReadBody::Document(_) => Some(read),
        }
    }

    async fn stream(self, read: ReadAnswer) {
        if let ReadBody::Document(_) = read.body {
            // As one that comes from elsewhere. What this request holds it holds until then.
            let Self {
                outbox,
                shard,
                request,
                window,
                _permit,
                _waiting,
            } = self;
            let sink = OutboxSink {
                outbox,
                shard,
                request,
                window,
            };
            return relay_answer(local_answer(read), &sink).await;
        }
        let (last, more) = (meta(&read, false), meta(&read, true));
        let mut rows = Vec::new();
        let mut body = read.body;
        let mut unfinished = true;
        while unfinished && self.may_send().await {
            match &mut body {
                ReadBody::List(list) => {
                    rows.clear();
                    unfinished = list.next_rows(ROWS_PER_SLICE, limits::REPLY_BYTES_MAX, &mut rows);
                    let meta = if unfinished { &more } else { &last };
                    let rows = rows.iter().map(KvRow::as_ref);
                    let pushed = self
                        .outbox
                        .push(|out| encode_rows_reply(self.shard, self.request, meta, rows, out));
                    if pushed.is_err() {
                        self.outbox.close();
                    }
                }
                ReadBody::Keys(keys) => {
                    let mut names = Vec::new();
                    unfinished = keys.next_keys(ROWS_PER_SLICE, &mut names);
                    let meta = if unfinished { more } else { last };
                    self.push(&with_meta(meta, ReplyBody::Keys(names)));
                }
                ReadBody::Row(_)
                | ReadBody::Status(_)
                | ReadBody::Txn(_)
                | ReadBody::Document(_)
                | ReadBody::Changes(_) => {
                    unreachable!("answered in one frame, or above")
                }
            }
            self.outbox.flush();
            if unfinished {
                let_others_run().await;
            }
        }
    }

    async fn may_send(&self) -> bool {
        may_send(self.window.as_ref(), &self.outbox).await
    }
}

/// Waits until the next piece may be sent: until whoever takes the answer has given credit for it,
/// if it does, and the connection has taken most of what was sent. False when either is gone.
async fn may_send(window: Option<&Window<RequestId>>, outbox: &Outbox) -> bool {
    if let Some(window) = window
        && !window.take().await
    {
        return false;
    }
    while outbox.pending() > limits::REPLY_BYTES_MAX && !outbox.is_closed() {
        sleep(Duration::from_millis(1)).await;
    }
    !outbox.is_closed()
}

/// A native connection that a relayed answer goes to.
pub struct OutboxSink {
    /// The connection.
    pub outbox: Rc<Outbox>,
    /// The shard.
    pub shard: ShardId,
    /// Its name for the request.
    pub request: RequestId,
    /// How far a long answer to another server may be ahead.
    pub window: Option<Window<RequestId>>,
}

impl ReplySink for OutboxSink {
    fn is_wanted(&self) -> bool {
        let window = self.window.as_ref();
        !self.outbox.is_closed() && window.is_none_or(Window::is_wanted)
    }

    async fn reply(&self, reply: WireReply) -> bool {
        let long = reply.more || self.window.is_some();
        if long && !may_send(self.window.as_ref(), &self.outbox).await {
            return false;
        }
        if self
            .outbox
            .push(|out| reply.encode_frame(self.shard, self.request, out))
            .is_err()
        {
            self.outbox.close();
        }
        self.outbox.flush_soon();
        if reply.more {
            let_others_run().await;
        }
        !self.outbox.is_closed()
    }
}

fn meta(read: &ReadAnswer, more: bool) -> ReplyMeta {
    ReplyMeta {
        index: read.index,
        known_leader: read.known_leader,
        last_contact_ms: read.last_contact_ms,
        more,
        filtered: false,
    }
}

fn with_meta(meta: ReplyMeta, body: ReplyBody) -> WireReply {
    WireReply {
        index: meta.index,
        known_leader: meta.known_leader,
        last_contact_ms: meta.last_contact_ms,
        more: meta.more,
        filtered: meta.filtered,
        body,
    }
}
