//! Writes answers to a native connection, no faster than it takes them.
//!
//! An answer that finds room in the connection's buffer is encoded straight into it and sent with the turn. Any
//! other waits in a task of its own, unencoded, so that its rows stay shared with the state. Listings are streamed
//! in pieces; to another server, no faster than that server's client reads (see [`curia_gateway::flow_control`]).
//!
//! Invariant: no answer closes a connection that clients share.

use std::{
    cell::{Cell, RefMut},
    rc::Rc,
};

use bytes::Bytes;
use curia_gateway::{
    Answer, AnswerBody,
    audit::{Audited, Effect},
    deletions::Deletions,
    flow_control::Window,
    metrics::Meter,
    open_views::OpenView,
};
use curia_runtime::{
    cancellation::Entered,
    pacing::{self, Work},
    reactor::let_others_run,
    write_buffer::WriteBuffer,
};
use curia_state::{KvList, KvRow};
use futures_channel::mpsc::UnboundedSender;
use wire::{
    Failure, Frame, FrameKind, Index, Reply as WireReply, ReplyBody, ReplyMeta, RequestId, ShardId,
    encode_rows_reply_with_ttls,
};

use super::{
    admission::Permits,
    forwarded::{Attempt, ReplySink, WriteResult, relay_answer, unexpected_reply, without_meta},
    response::{Response, Whole, WholeBody},
    rows::{PIECE_BYTES, ROWS_PER_SLICE, Rows},
};

/// Unread answers of a client beyond which its further requests are not read, bytes.
pub const BACKLOG_PAUSE_BYTES: usize = 16 << 20;
/// Unread answers of a client beyond which further results are dropped, unless they share the state's memory; bytes.
/// Only the answers to requests that were read before [`BACKLOG_PAUSE_BYTES`] was reached can fill this.
pub const BACKLOG_BYTES_MAX: usize = 64 << 20;

/// Receives the answer to one request of a native connection.
pub struct NativeResponder {
    /// Where the answer goes.
    pub sink: NativeSink,
    /// Its entry among the connection's blocking queries, if it is one.
    pub _waiting: Option<Entered<RequestId>>,
}

impl NativeResponder {
    /// Encodes the answer, or leaves it to a task. `dirty` collects connections to be flushed.
    pub fn answer(self, response: Response, dirty: &mut Vec<Rc<WriteBuffer>>) {
        let write_buffer = &self.sink.write_buffer;
        if let Err(later) = self.sink.push_now(response) {
            let work = match *later {
                Response::Whole(
                    Whole::Write(_) | Whole::Read(_, WholeBody::Row(..) | WholeBody::Count(_)),
                ) => Work::Native,
                _ => Work::Read,
            };
            pacing::spawn(work, self.stream(*later));
        } else if !dirty.iter().any(|other| Rc::ptr_eq(other, write_buffer)) {
            dirty.push(Rc::clone(write_buffer));
        }
    }

    /// Sends an answer that has several pieces, or has found no room.
    async fn stream(self, response: Response) {
        let sink = &self.sink;
        match response {
            Response::Whole(Whole::Write(result)) => {
                sink.reply(result.reply(sink).await).await;
            }
            Response::Whole(Whole::Read(meta, WholeBody::Row(row, ttl_ms))) => {
                sink.rows(&meta, row.as_slice(), &[ttl_ms]).await;
            }
            response => match response.into_read(false).await {
                Attempt::Settled(Ok(answer)) => sink.read(answer).await,
                Attempt::Settled(Err(failure)) => sink.fail(failure).await,
                Attempt::Again => sink.fail(unexpected_reply()).await,
            },
        }
        drop(self);
    }
}

/// A native connection that an answer goes to.
pub struct NativeSink {
    /// The connection.
    pub write_buffer: Rc<WriteBuffer>,
    /// The shard.
    pub shard: ShardId,
    /// The request's id on that connection.
    pub request: RequestId,
    /// Flow control of a long answer to another server.
    pub window: Option<Window<RequestId>>,
    /// Whether the connection is one client's, and not shared by those of another server.
    pub is_client: bool,
    /// The request's permits. They are released when the answer begins, so that a client that does not read cannot
    /// block others.
    pub permits: Cell<Option<Permits>>,
    /// For a read of records: makes the connection's later writes wait until the answer begins.
    pub before_writes: Cell<Option<UnboundedSender<()>>>,
    /// The request's entry in the audit log, which is completed when the answer begins.
    pub audited: Cell<Option<Audited>>,
    /// The request's recursive deletes, which are recorded as cluster events when the answer begins.
    pub deletions: Cell<Deletions>,
    /// Counts the failure of a client's write; `None` for other requests.
    pub write_meter: Option<Rc<Meter>>,
}

impl NativeSink {
    fn push(&self, reply: &WireReply) {
        if let (ReplyBody::Failed(failure), Some(meter)) = (&reply.body, &self.write_meter) {
            meter.count_failed_write(failure.kind);
        }
        self.deletions.take().finish(|| was_applied(reply));
        if let Some(audited) = self.audited.take() {
            complete_audit(audited, reply);
        }
        (self.write_buffer).push(|out| reply.encode_frame(self.shard, self.request, out));
    }

    /// `ttls_ms` may be empty if no row has a TTL.
    fn push_rows(&self, meta: &ReplyMeta, rows: &[KvRow], ttls_ms: &[u64]) {
        if let Some(audited) = self.audited.take() {
            audited.complete(200);
        }
        let rows = rows.iter().enumerate();
        let rows = rows.map(|(at, row)| (row.as_ref(), ttls_ms.get(at).copied().unwrap_or(0)));
        (self.write_buffer)
            .push(|out| encode_rows_reply_with_ttls(self.shard, self.request, meta, rows, out));
    }

    /// Sends the encoded reply of a read that has succeeded.
    fn push_encoded(&self, payload: Bytes) {
        if let Some(audited) = self.audited.take() {
            audited.complete(200);
        }
        let frame = Frame {
            kind: FrameKind::Reply,
            shard: self.shard,
            request: self.request,
            flags: 0,
            payload,
            blob: Bytes::new(),
        };
        self.write_buffer.push(|out| frame.encode(out));
    }

    /// Encodes an answer that fits into one frame and into the buffer; returns any other.
    fn push_now(&self, response: Response) -> Result<(), Box<Response>> {
        let has_room = |bytes| self.write_buffer.has_room(bytes);
        match response {
            Response::Whole(Whole::Failed(failure) | Whole::Released(failure)) => {
                self.push(&without_meta(Index(0), ReplyBody::Failed(failure)));
            }
            Response::Whole(Whole::Write(result))
                if matches!(result, WriteResult::Written(_)) || has_room(result.bytes()) =>
            {
                self.push(&result.into_wire());
            }
            Response::Whole(Whole::Read(meta, WholeBody::Row(row, ttl_ms)))
                if has_room(rows_bytes(row.as_slice())) =>
            {
                self.push_rows(&meta, row.as_slice(), &[ttl_ms]);
            }
            Response::Whole(Whole::Read(meta, WholeBody::Count(count))) => {
                self.push(&with_meta(meta, ReplyBody::Count(count)));
            }
            Response::Whole(Whole::Read(meta, WholeBody::Document(text)))
                if text.len() <= PIECE_BYTES && has_room(text.len()) =>
            {
                self.push(&with_meta(meta, ReplyBody::Document(text)));
            }
            Response::Whole(Whole::Read(meta, WholeBody::Status(status))) => {
                self.push(&with_meta(meta, ReplyBody::Status(status)));
            }
            Response::Shared(result) => match result.short_reply() {
                Some(payload) if has_room(payload.len()) => self.push_encoded(payload.clone()),
                _ => return Err(Box::new(Response::Shared(result))),
            },
            response => return Err(Box::new(response)),
        }
        Ok(())
    }

    async fn fail(&self, failure: Failure) {
        (self.reply(without_meta(Index(0), ReplyBody::Failed(failure)))).await;
    }

    async fn read(&self, answer: Answer<Rows>) {
        let meta = ReplyMeta {
            index: answer.index,
            known_leader: answer.known_leader,
            last_contact_ms: answer.last_contact_ms,
            more: false,
            filtered: false,
            nothing_readable: false,
        };
        match answer.body {
            AnswerBody::Rows(Rows::List(list)) => self.list(meta, list).await,
            body => relay_answer(Answer { body, ..answer }, self).await,
        }
    }

    /// Sends rows of this executor's state as one piece. Returns `false` if the requester has gone.
    async fn rows(&self, meta: &ReplyMeta, rows: &[KvRow], ttls_ms: &[u64]) -> bool {
        if !(self.ready(rows_bytes(rows)).await && self.take_credit().await) {
            return false;
        }
        self.push_rows(meta, rows, ttls_ms);
        self.write_buffer.flush();
        true
    }

    async fn list(&self, mut meta: ReplyMeta, list: OpenView<KvList>) {
        let mut rows = Vec::new();
        loop {
            rows.clear();
            let next = |mut list: RefMut<'_, KvList>| {
                meta.more = list.next_rows(ROWS_PER_SLICE, PIECE_BYTES, &mut rows);
                list.ttls_ms(&rows)
            };
            let ttls_ms = match list.get().map(next) {
                Ok(ttls_ms) => ttls_ms,
                Err(closed) => return self.fail(closed).await,
            };
            if !self.rows(&meta, &rows, &ttls_ms).await || !meta.more {
                return;
            }
            let_others_run().await;
        }
    }

    async fn take_credit(&self) -> bool {
        match &self.window {
            Some(window) => window.take().await,
            None => true,
        }
    }
}

impl ReplySink for NativeSink {
    fn is_wanted(&self) -> bool {
        let window = self.window.as_ref();
        !self.write_buffer.is_closed() && window.is_none_or(Window::is_wanted)
    }

    fn is_overloaded(&self) -> bool {
        self.is_client
            && (self.write_buffer).exceeds(self.write_buffer.backlog(), BACKLOG_BYTES_MAX)
    }

    async fn ready(&self, bytes: usize) -> bool {
        self.permits.take();
        self.before_writes.take();
        // Credit comes before room in the buffer. A piece that waits for one slow client must not block the other
        // answers on a shared connection.
        if let Some(window) = &self.window {
            window.ready().await;
        }
        if self.is_wanted() {
            self.write_buffer.room(bytes).await;
        }
        self.is_wanted()
    }

    async fn reply(&self, reply: WireReply) -> bool {
        if !self.take_credit().await {
            return false;
        }
        self.push(&reply);
        self.write_buffer.flush_soon();
        let more = reply.more;
        drop(reply);
        if more {
            let_others_run().await;
        }
        !self.write_buffer.is_closed()
    }
}

/// Completes a request's entry in the audit log with the HTTP status and the effect of its reply.
pub fn complete_audit(audited: Audited, reply: &WireReply) {
    let status = match &reply.body {
        ReplyBody::Failed(failure) => curia_http::status_of(failure),
        ReplyBody::Txn(result) if !result.errors.is_empty() => 409,
        ReplyBody::Document(json) if curia_query::txn::is_failure(json) => 409,
        _ => 200,
    };
    audited.note(match &reply.body {
        ReplyBody::Written { ok, index, .. } => Effect::of(*ok, index.0),
        ReplyBody::Failed(failure) if curia_http::is_rejection(failure) => Effect::Rejected(0),
        ReplyBody::Failed(_) => Effect::Write,
        _ => Effect::of(status == 200, reply.index.0),
    });
    audited.complete(status);
}

/// Whether the write with this reply has taken effect.
fn was_applied(reply: &WireReply) -> Result<bool, &Failure> {
    match &reply.body {
        ReplyBody::Failed(failure) => Err(failure),
        ReplyBody::Txn(result) => Ok(result.errors.is_empty()),
        ReplyBody::Document(json) => Ok(!curia_query::txn::is_failure(json)),
        body => Ok(matches!(body, ReplyBody::Written { ok: true, .. })),
    }
}

fn rows_bytes(rows: &[KvRow]) -> usize {
    rows.iter().map(|row| row.as_ref().wire_bytes()).sum()
}

pub(super) fn with_meta(meta: ReplyMeta, body: ReplyBody) -> WireReply {
    WireReply {
        index: meta.index,
        known_leader: meta.known_leader,
        last_contact_ms: meta.last_contact_ms,
        more: meta.more,
        filtered: meta.filtered,
        nothing_readable: meta.nothing_readable,
        body,
    }
}
