//! Encodes and decodes the answers to requests forwarded to another executor or server.
//!
//! Answers travel in pieces: a long answer is never in one frame. The requester learns whether the
//! request was settled, or whether no server acted on it and it may be retried.

use std::{future::poll_fn, pin::pin, task::Poll, time::Duration};

use bytes::Bytes;
use curia_budget::{Budget, ClientId, Kind};
use curia_gateway::{
    Answer, AnswerBody, RowBatch, RowStream, Written,
    flow_control::{Piece, ReplyStream},
    json_stream::JsonStream,
    key_stream::{self, KeyStream},
    txn_answer::TxnAnswer,
};
use curia_runtime::{
    shares::{self, Limit},
    timer::sleep,
};
use curia_state::KvRow;
use wire::{
    Failure, FailureKind, Index, KvChange, KvChanges, Reply as WireReply, ReplyBody, limits,
};

use super::rows::{Batch, PIECE_BYTES, Rows};

/// How often to check whether an answer's requester is still there.
const WANTED_POLL: Duration = Duration::from_millis(100);

/// With less room in the budget, a result that is rendered as it is sent has short pieces; bytes.
const LONG_PIECE_ROOM_BYTES: isize = 32 << 20;
/// Changes up to this size take no more than their query did while it waited, bytes.
const UNCOUNTED_CHANGES_BYTES_MAX: usize = 1024;
/// Why a result is dropped for an [overloaded](ReplySink::is_overloaded) requester.
pub(crate) const UNREAD: &str =
    "this connection has too many unread replies; read them, or ask for less at a time";

/// Where the pieces of an answer go.
pub trait ReplySink {
    /// Whether the requester is still there.
    fn is_wanted(&self) -> bool;

    /// Whether the requester has left so much unread that no further copy of a result is kept for it.
    fn is_overloaded(&self) -> bool {
        false
    }

    /// Waits until a piece of about `bytes` may be rendered. Returns `false` if the requester has gone.
    fn ready(&self, bytes: usize) -> impl Future<Output = bool>;

    /// Sends a piece; a long one follows [`Self::ready`]. Returns `false` if the requester has gone.
    fn reply(&self, reply: WireReply) -> impl Future<Output = bool>;

    /// As [`Self::reply`], with `batch` as the body.
    fn reply_with_rows(&self, reply: WireReply, batch: Batch) -> impl Future<Output = bool> {
        let body = ReplyBody::Rows(batch.into_wire());
        self.reply(WireReply { body, ..reply })
    }
}

/// The outcome of one attempt.
pub(crate) enum Attempt<T> {
    /// The final result.
    Settled(Result<T, Failure>),
    /// No server acted on the request, so it may be retried.
    Again,
}

/// The result of a command.
pub enum WriteResult {
    /// A command without a result of its own.
    Written(Written),
    /// A transaction on keys.
    Txn(Index, TxnAnswer),
    /// A command or an operation with a JSON result.
    Document(Index, Bytes),
}

impl WriteResult {
    /// About the bytes of its reply.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Self::Written(_) => 0,
            Self::Txn(_, result) => txn_bytes(result),
            Self::Document(_, json) => json.len(),
        }
    }

    /// Its reply, once `sink` has room for it.
    pub(crate) async fn reply(self, sink: &impl ReplySink) -> WireReply {
        let may_be_dropped = match &self {
            Self::Written(_) => return self.into_wire(),
            // Its rows are shared with the state, or their memory was reserved.
            Self::Txn(..) => false,
            Self::Document(..) => true,
        };
        if may_be_dropped && self.bytes() > PIECE_BYTES && sink.is_overloaded() {
            let why = format!("the command was committed, but its result was dropped: {UNREAD}");
            let failure = Failure::new(FailureKind::OutcomeUnknown, why);
            return without_meta(Index(0), ReplyBody::Failed(failure));
        }
        sink.ready(self.bytes()).await;
        self.into_wire()
    }

    pub(crate) fn into_wire(self) -> WireReply {
        match self {
            Self::Written(Written {
                ok,
                index,
                kept_index,
            }) => without_meta(
                index,
                ReplyBody::Written {
                    ok,
                    index,
                    kept_index,
                },
            ),
            Self::Txn(index, result) => without_meta(index, ReplyBody::Txn(result.into_wire())),
            Self::Document(index, json) => without_meta(index, ReplyBody::Document(json)),
        }
    }
}

pub(crate) fn settle<T>(failure: Failure) -> Attempt<T> {
    match failure.kind {
        // That server did not act on the request, so the leader is looked up again.
        FailureKind::NotLeader | FailureKind::NotMember => Attempt::Again,
        FailureKind::ShuttingDown => Attempt::Again,
        _ => Attempt::Settled(Err(failure)),
    }
}

/// The outcome of a failed read. A blocking query that this server ends at its own shutdown (`waits_here`) is not
/// retried.
pub(crate) fn refused_read<T>(failure: Failure, waits_here: bool) -> Attempt<T> {
    match waits_here && failure.kind == FailureKind::ShuttingDown {
        true => Attempt::Settled(Err(failure)),
        false => settle(failure),
    }
}

pub(crate) fn unexpected_reply() -> Failure {
    Failure::new(
        FailureKind::Internal,
        "the leader's answer does not match the request",
    )
}

async fn remote_answer(first: Piece, mut pieces: ReplyStream) -> Attempt<Answer<Rows>> {
    let Piece {
        reply: first,
        shared,
    } = first;
    let (index, known_leader, last_contact_ms) =
        (first.index, first.known_leader, first.last_contact_ms);
    let body = match first.body {
        ReplyBody::Rows(rows) => {
            let rest = first.more.then_some(pieces);
            AnswerBody::Rows(Rows::Remote {
                first: Some(shared.map_or(Batch::Remote(rows), Batch::Shared)),
                rest,
            })
        }
        ReplyBody::Keys(mut keys) => {
            // A short listing is read whole, so that it can be retried.
            let (mut more, mut bytes) = (first.more, names_bytes(&keys));
            while more && bytes < PIECE_BYTES {
                let known = keys.len();
                match key_stream::read_piece(&mut pieces, &mut keys).await {
                    Ok(further) => more = further,
                    Err(_) => return Attempt::Again,
                }
                bytes += names_bytes(&keys[known..]);
            }
            AnswerBody::Keys(match more {
                true => KeyStream::remote(keys, pieces),
                false => keys.into(),
            })
        }
        ReplyBody::Count(count) => AnswerBody::Count(count),
        ReplyBody::Status(status) => AnswerBody::Status(*status),
        ReplyBody::Txn(result) => AnswerBody::Txn(result.into()),
        ReplyBody::Document(json) => AnswerBody::Document(match first.more {
            true => JsonStream::remote(json, pieces),
            false => json.into(),
        }),
        ReplyBody::Changes(changes) => AnswerBody::Changes(changes),
        ReplyBody::Written { .. } | ReplyBody::Failed(_) => {
            return Attempt::Settled(Err(unexpected_reply()));
        }
    };
    Attempt::Settled(Ok(Answer {
        index,
        known_leader,
        last_contact_ms,
        body,
    }))
}

/// The outcome of a write that was sent elsewhere.
pub(crate) async fn written(mut pieces: ReplyStream) -> Attempt<WriteResult> {
    let reply = pieces.next().await;
    let index = reply.as_ref().map(|reply| reply.index).unwrap_or_default();
    match reply.map(|reply| reply.body) {
        Some(ReplyBody::Written {
            ok,
            index,
            kept_index,
        }) => Attempt::Settled(Ok(WriteResult::Written(Written {
            ok,
            index,
            kept_index,
        }))),
        Some(ReplyBody::Txn(result)) => {
            Attempt::Settled(Ok(WriteResult::Txn(index, result.into())))
        }
        Some(ReplyBody::Document(json)) => Attempt::Settled(Ok(WriteResult::Document(index, json))),
        Some(ReplyBody::Failed(failure)) => settle(failure),
        Some(_) => Attempt::Settled(Err(unexpected_reply())),
        None => Attempt::Settled(Err(Failure::new(
            FailureKind::OutcomeUnknown,
            "leadership lost while committing log",
        ))),
    }
}

/// The answer to a read that was sent elsewhere.
pub(crate) async fn rows_read(mut pieces: ReplyStream, waits_here: bool) -> Attempt<Answer<Rows>> {
    match pieces.next_piece().await {
        None => Attempt::Again,
        Some(first) => match first.reply.body {
            ReplyBody::Failed(failure) => refused_read(failure, waits_here),
            _ => remote_answer(first, pieces).await,
        },
    }
}

/// Runs work for an answer until its requester has gone, and then returns `None`. A filtered list may send no piece
/// whose delivery could fail, so the sink is polled between slices.
pub(crate) async fn while_wanted<T>(
    sink: &impl ReplySink,
    doing: impl Future<Output = T>,
) -> Option<T> {
    let mut doing = pin!(doing);
    let mut gone = pin!(async {
        while sink.is_wanted() {
            sleep(WANTED_POLL).await;
        }
    });
    poll_fn(|cx| {
        if !sink.is_wanted() {
            return Poll::Ready(None);
        }
        match doing.as_mut().poll(cx) {
            Poll::Ready(done) => Poll::Ready(Some(done)),
            Poll::Pending => gone.as_mut().poll(cx).map(|()| None),
        }
    })
    .await
}

fn names_bytes(names: &[Bytes]) -> usize {
    names.iter().map(Bytes::len).sum()
}

fn txn_bytes(result: &TxnAnswer) -> usize {
    let errors = result.errors.iter().map(|error| error.what.len());
    result.bytes() + errors.sum::<usize>()
}

/// Whether a result may hold memory of its own, and does not only refer to this server's state.
pub(crate) fn is_copy(body: &AnswerBody<Rows>) -> bool {
    match body {
        AnswerBody::Rows(Rows::Remote { first, .. }) => !matches!(first, Some(Batch::Shared(_))),
        AnswerBody::Rows(rows) => matches!(rows, Rows::Merged(_)),
        AnswerBody::Changes(changes) => copied_bytes(changes) > UNCOUNTED_CHANGES_BYTES_MAX,
        AnswerBody::Txn(result) => result.is_copy(),
        AnswerBody::Count(_) | AnswerBody::Status(_) => false,
        AnswerBody::Keys(_) | AnswerBody::Document(_) => true,
    }
}

/// The bytes of changes, without the values that they share with the state.
fn copied_bytes(changes: &KvChanges) -> usize {
    let copied = |change: &KvChange| match change.row.value.len() {
        ..KvRow::SHARED_VALUE_BYTES_MIN => change.row.borrow().wire_bytes(),
        shared => change.row.borrow().wire_bytes() - shared,
    };
    changes.changes.iter().map(copied).sum()
}

/// [`JsonStream::piece`]. Many answers are rendered at a time, so only while the budget has room is a piece gathered
/// from several slices. It must not wait for room: the reader holds a charge while it waits for the piece.
async fn next_piece(text: &mut JsonStream, mut bytes_max: usize) -> Result<(Bytes, bool), Failure> {
    let mut _charge = None;
    if !text.is_whole() && text.listing().await.is_none() {
        match Budget::process().room_bytes(Kind::Forwarded) < LONG_PIECE_ROOM_BYTES {
            true => bytes_max = PIECE_BYTES / 4,
            // A buffer that grows takes up to twice its length.
            false => _charge = Some(Budget::process().charge(Kind::Forwarded, 2 * bytes_max)),
        }
    }
    text.piece(bytes_max).await
}

/// Sends an answer in pieces, no faster than the sink takes them, until the requester has gone.
pub async fn relay_answer(answer: Answer<Rows>, sink: &impl ReplySink) {
    let piece = |more, body| WireReply {
        index: answer.index,
        known_leader: answer.known_leader,
        last_contact_ms: answer.last_contact_ms,
        more,
        filtered: false,
        nothing_readable: false,
        body,
    };
    let send = |more, body| sink.reply(piece(more, body));
    if sink.is_overloaded() && is_copy(&answer.body) {
        send(false, ReplyBody::Failed(busy(UNREAD.to_owned()))).await;
        return;
    }
    let last = match answer.body {
        AnswerBody::Count(count) => ReplyBody::Count(count),
        AnswerBody::Status(status) => ReplyBody::Status(status.into()),
        AnswerBody::Txn(result) => match sink.ready(txn_bytes(&result)).await {
            true => ReplyBody::Txn(result.into_wire()),
            false => return,
        },
        AnswerBody::Changes(changes) => {
            let rows = changes
                .changes
                .iter()
                .map(|it| it.row.borrow().wire_bytes());
            match sink.ready(rows.sum()).await {
                true => ReplyBody::Changes(changes),
                false => return,
            }
        }
        AnswerBody::Document(mut text) => {
            // A result that HTTP sends whole travels in one piece, so that it can be retried.
            let mut bytes_max = limits::REPLY_BYTES_MAX;
            loop {
                let bytes = match text.is_whole() {
                    true => text.buffered().min(bytes_max),
                    false => bytes_max,
                };
                if !sink.ready(bytes).await {
                    return;
                }
                match while_wanted(sink, next_piece(&mut text, bytes_max)).await {
                    Some(Ok((piece, true))) => {
                        if !send(true, ReplyBody::Document(piece)).await {
                            return;
                        }
                    }
                    Some(Ok((piece, false))) => break ReplyBody::Document(piece),
                    Some(Err(failure)) => break ReplyBody::Failed(failure),
                    None => return,
                }
                bytes_max = PIECE_BYTES;
            }
        }
        AnswerBody::Keys(mut names) => {
            // Each piece waits for the next, which tells whether it is the last.
            let mut piece = Vec::new();
            loop {
                let next = match names.next().await {
                    Ok(next) => next,
                    Err(failure) => break ReplyBody::Failed(failure),
                };
                if !piece.is_empty() && !sink.ready(names_bytes(&piece)).await {
                    return;
                }
                let Some(next) = next else {
                    break ReplyBody::Keys(piece);
                };
                let piece = std::mem::replace(&mut piece, next);
                if !piece.is_empty() && !send(true, ReplyBody::Keys(piece)).await {
                    return;
                }
            }
        }
        AnswerBody::Rows(mut rows) => loop {
            let batch = match rows.next_batch().await {
                Some(Ok(batch)) => batch,
                Some(Err(failure)) => break ReplyBody::Failed(failure),
                None => break ReplyBody::Rows(Vec::new()),
            };
            let reply = piece(true, ReplyBody::Rows(Vec::new()));
            if !sink.ready(batch.bytes()).await || !sink.reply_with_rows(reply, batch).await {
                return;
            }
        },
    };
    send(false, last).await;
}

/// A reply without the metadata of a read.
pub fn without_meta(index: Index, body: ReplyBody) -> WireReply {
    WireReply {
        index,
        known_leader: true,
        last_contact_ms: 0,
        more: false,
        filtered: false,
        nothing_readable: false,
        body,
    }
}

/// Whether a client gets a piece although the budget has no room for forwarded results: a light one does, up to three
/// times the share.
pub(crate) fn may_exceed_share(client: ClientId) -> bool {
    let budget = Budget::process();
    -3 * budget.room_bytes(Kind::Forwarded) < 2 * budget.used_bytes(Kind::Forwarded) as isize
        && shares::is_light(Limit::Responses, client)
}

/// The failure of a request that exceeds an admission limit.
pub fn over_bounds(what: &str) -> Failure {
    busy(format!(
        "too many {what} on this server; try again later, or at another one"
    ))
}

pub(crate) fn busy(why: String) -> Failure {
    let mut failure = Failure::new(FailureKind::Busy, why);
    failure.retry_after_ms = 100;
    failure
}

#[cfg(test)]
#[path = "../../../../api/gateway/src/json_stream/long_list.rs"]
mod long_list;

#[cfg(test)]
mod tests {
    use std::{cell::Cell, rc::Rc};

    use curia_gateway::flow_control::{Window, Windows};

    use super::{long_list::list, *};

    /// A requester that may disconnect.
    struct Caller(Window<u8>);

    impl ReplySink for Caller {
        fn is_wanted(&self) -> bool {
            self.0.is_wanted()
        }

        async fn ready(&self, _: usize) -> bool {
            self.0.ready().await
        }

        async fn reply(&self, _: wire::Reply) -> bool {
            self.0.take().await
        }
    }

    /// A list of which a filter leaves nothing stops when its client has gone, although it has no piece
    /// whose delivery could fail.
    #[test]
    fn a_list_is_made_no_further_when_nobody_wants_it() {
        let run = || async {
            for stays in [true, false] {
                let windows = Rc::new(Windows::new());
                let responder = Caller(windows.open(7).unwrap());
                let looks = Rc::new(Cell::new(0));
                let counted = Rc::clone(&looks);
                let nothing = move |_: Bytes| -> Result<Bytes, Failure> {
                    counted.set(counted.get() + 1);
                    if !stays {
                        windows.credit(7, 0);
                    }
                    Ok("[]".into())
                };
                let text = list().through(nothing).unwrap();
                let answer = Answer {
                    index: wire::Index(1),
                    known_leader: true,
                    last_contact_ms: 0,
                    body: AnswerBody::Document(text),
                };
                relay_answer(answer, &responder).await;
                assert_eq!(looks.get() > 1, stays, "{} looks", looks.get());
            }
        };
        curia_runtime::executor::spawn_thread(run).join().unwrap();
    }
}
