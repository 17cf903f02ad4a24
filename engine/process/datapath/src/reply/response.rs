//! A shard's answer on its way to the task or connection that waits for it.
//!
//! Most answers are [`Whole`], and cross to another executor as they are: rows and documents are shared, not
//! copied. A cursor over the state stays on its executor, which sends it in pieces.

use std::rc::Rc;

use bytes::Bytes;
use curia_gateway::{
    Answer, AnswerBody, Written, flow_control::ReplyStream, open_views::OpenView,
    txn_answer::TxnAnswer,
};
use curia_query::{Document, shared::Listing};
use curia_runtime::pacing;
use curia_shard::{Changes, Proof, ReadAnswer, ReadBody, Reply, event::Outcome};
use curia_state::KvRow;
use wire::{ClusterStatus, Failure, ReplyMeta};

use super::{
    forwarded::{Attempt, WriteResult, refused_read, rows_read, settle, unexpected_reply},
    rows::Rows,
    shared_result::SharedResult,
};

/// The answer of one of this server's shards.
pub enum Response {
    /// A complete answer.
    Whole(Whole),
    /// A result that is read from this executor's state piece by piece.
    Cursor(Box<Answer<Rows>>),
    /// A result that another executor sends in pieces.
    Pieces(ReplyStream),
    /// A result that other blocking queries of this executor have too.
    Shared(Rc<SharedResult>),
}

/// An answer that any executor can hold.
pub enum Whole {
    /// The request was refused, or its outcome is unknown.
    Failed(Failure),
    /// A blocking query was parked, and has then lost its leader.
    Released(Failure),
    /// The result of a command or an operation.
    Write(WriteResult),
    /// The result of a read.
    Read(ReplyMeta, WholeBody),
}

/// A result that has no cursor.
pub enum WholeBody {
    /// One key, and its remaining time to live in ms; 0 for none.
    Row(Option<KvRow>, u64),
    /// A number of keys.
    Count(u64),
    /// The cluster's status.
    Status(Box<ClusterStatus>),
    /// A transaction that only reads.
    Txn(TxnAnswer),
    /// JSON about records.
    Document(Bytes),
    /// The same as shared rows.
    Listing(Box<Listing>),
    /// The changes for a watch.
    Changes(Box<Changes>),
}

impl From<Outcome> for Response {
    fn from(outcome: Outcome) -> Self {
        Self::Whole(match outcome {
            Err(failure) => Whole::Failed(failure),
            Ok(Reply::Written {
                ok,
                index,
                kept_index,
            }) => Whole::Write(WriteResult::Written(Written {
                ok,
                index,
                kept_index,
            })),
            Ok(Reply::Txn { index, outcome }) => {
                Whole::Write(WriteResult::Txn(index, (*outcome).into()))
            }
            Ok(Reply::Document { index, json }) => Whole::Write(WriteResult::Document(index, json)),
            Ok(Reply::Read(read)) => return read.into(),
        })
    }
}

impl From<ReadAnswer> for Response {
    fn from(read: ReadAnswer) -> Self {
        let meta = ReplyMeta {
            index: read.index,
            known_leader: read.known_leader,
            last_contact_ms: read.last_contact_ms,
            more: false,
            filtered: false,
            nothing_readable: false,
        };
        let cursor = |body| Self::Cursor(Box::new(answer(&meta, body)));
        let body = match read.body {
            ReadBody::Row(row, ttl_ms) => WholeBody::Row(row, ttl_ms),
            ReadBody::Count(count) => WholeBody::Count(count),
            ReadBody::Status(status) => WholeBody::Status(Box::new(status)),
            ReadBody::Txn(outcome) => WholeBody::Txn(outcome.into()),
            ReadBody::Document(Document { text, rest: None }) => WholeBody::Document(text),
            ReadBody::Changes(changes) => WholeBody::Changes(Box::new(changes)),
            ReadBody::Document(mut document) => {
                match document.rest.as_mut().and_then(|rest| rest.listing()) {
                    Some(listing) => WholeBody::Listing(Box::new(listing.clone())),
                    None => return cursor(AnswerBody::Document(document.into())),
                }
            }
            ReadBody::List(list) => {
                return cursor(AnswerBody::Rows(Rows::List(OpenView::new(list))));
            }
            ReadBody::Keys(keys) => return cursor(AnswerBody::Keys(keys.into())),
        };
        Self::Whole(Whole::Read(meta, body))
    }
}

pub(super) fn answer(meta: &ReplyMeta, body: AnswerBody<Rows>) -> Answer<Rows> {
    Answer {
        index: meta.index,
        known_leader: meta.known_leader,
        last_contact_ms: meta.last_contact_ms,
        body,
    }
}

impl Whole {
    /// Waits for the shared rows of an answer; `None` if it has none.
    pub(crate) async fn of_shared_rows(answer: &mut Answer<Rows>) -> Option<Self> {
        let AnswerBody::Document(text) = &mut answer.body else {
            return None;
        };
        let listing = Box::new(text.listing().await?.clone());
        let meta = ReplyMeta {
            index: answer.index,
            known_leader: answer.known_leader,
            last_contact_ms: answer.last_contact_ms,
            more: false,
            filtered: false,
            nothing_readable: false,
        };
        Some(Self::Read(meta, WholeBody::Listing(listing)))
    }
}

impl WholeBody {
    pub(crate) fn into_answer(self, meta: &ReplyMeta) -> Answer<Rows> {
        let body = match self {
            Self::Row(row, ttl_ms) => AnswerBody::Rows(Rows::of_key(row, ttl_ms)),
            Self::Count(count) => AnswerBody::Count(count),
            Self::Status(status) => AnswerBody::Status(*status),
            Self::Txn(result) => AnswerBody::Txn(result),
            Self::Document(text) => AnswerBody::Document(text.into()),
            Self::Listing(listing) => AnswerBody::Document((*listing).into()),
            Self::Changes(changes) => AnswerBody::Changes(changes.to_wire()),
        };
        answer(meta, body)
    }
}

impl Response {
    /// The response for a shard's answer.
    #[inline]
    pub(crate) fn new(outcome: Outcome, proof: Proof) -> Self {
        match outcome {
            Err(failure) if proof == Proof::Parked => Self::Whole(Whole::Released(failure)),
            outcome => outcome.into(),
        }
    }

    /// The result of a write.
    pub(crate) fn into_written(self) -> Attempt<WriteResult> {
        match self {
            Self::Whole(Whole::Write(result)) => Attempt::Settled(Ok(result)),
            Self::Whole(Whole::Failed(failure)) => settle(failure),
            _ => Attempt::Settled(Err(unexpected_reply())),
        }
    }

    /// The length of its JSON about records, bytes; `None` if that is still to be rendered.
    fn document_bytes(&self) -> Option<usize> {
        match self {
            Self::Whole(Whole::Read(_, WholeBody::Document(text))) => Some(text.len()),
            Self::Whole(Whole::Read(_, WholeBody::Listing(listing))) => Some(listing.text_bytes()),
            Self::Cursor(answer) if matches!(answer.body, AnswerBody::Document(_)) => None,
            Self::Shared(result) => Some(result.document_bytes()),
            _ => Some(0),
        }
    }

    /// The result of a read; `waits`: it is a blocking query.
    pub(crate) async fn into_read(self, waits: bool) -> Attempt<Answer<Rows>> {
        if waits {
            pacing::enter_result(self.document_bytes()).await;
        }
        match self {
            Self::Whole(Whole::Read(meta, body)) => Attempt::Settled(Ok(body.into_answer(&meta))),
            Self::Whole(Whole::Failed(failure) | Whole::Released(failure)) => {
                refused_read(failure, waits)
            }
            Self::Whole(Whole::Write(_)) => Attempt::Settled(Err(unexpected_reply())),
            Self::Cursor(answer) => Attempt::Settled(Ok(*answer)),
            Self::Pieces(pieces) => Box::pin(rows_read(pieces, waits)).await,
            Self::Shared(result) => Attempt::Settled(Ok(result.answer())),
        }
    }
}
