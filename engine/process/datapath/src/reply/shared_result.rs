//! One result for all blocking queries that share a call.
//!
//! It is unfiltered: each reader applies its own rights. A reader makes its copy only when its task runs, and has its own
//! position in it, so a slow one delays no other. A listing is first read into memory, unless it is long or the budget
//! has little room.

use std::{cell::OnceCell, rc::Rc};

use bytes::Bytes;
use curia_budget::{Budget, Charge, Kind};
use curia_gateway::{Answer, AnswerBody, RowBatch, RowStream, key_stream::KeyStream};
use curia_query::shared::Listing;
use wire::{KvChanges, ReplyBody, ReplyMeta};

use super::{
    forwarded::Attempt,
    native::with_meta,
    response::{Response, Whole, WholeBody, answer},
    rows::{Batch, GatheredBatch, Rows},
};

/// Most batches of a shared listing: 4,096 rows, or about 1 MiB.
const BATCHES_MAX: usize = 8;
/// No further listing is shared once responses take their share divided by this.
const GATHERED_DIVISOR: usize = 2;
/// Changes up to this size are encoded once for all native clients, bytes.
const ENCODED_BYTES_MAX: usize = 8 * 1024;

/// The source of each member's response.
pub(crate) enum Copies {
    /// An answer whose copy costs no more than a reference.
    Whole(Whole),
    Shared(Rc<SharedResult>),
}

/// A result that several readers have.
pub struct SharedResult {
    meta: ReplyMeta,
    body: Body,
}

enum Body {
    Changes {
        changes: KvChanges,
        short_reply: OnceCell<Option<Bytes>>,
    },
    Rows(Vec<Rc<GatheredBatch>>),
    Names {
        names: Vec<Bytes>,
        _charge: Charge,
    },
    Listing(Listing),
    Document(Bytes),
}

impl Copies {
    /// `None` if the response cannot be shared.
    pub(crate) async fn of(response: Response) -> Option<Self> {
        let response = match response {
            Response::Whole(whole) if copy(&whole).is_some() => return Some(Self::Whole(whole)),
            response => response,
        };
        let Attempt::Settled(Ok(answer)) = response.into_read(false).await else {
            return None;
        };
        let body = match answer.body {
            AnswerBody::Changes(changes) => Body::Changes {
                changes,
                short_reply: OnceCell::new(),
            },
            AnswerBody::Rows(rows) => gather_rows(rows).await?,
            AnswerBody::Keys(names) => gather_names(names).await?,
            AnswerBody::Document(mut text) => match text.listing().await {
                Some(listing) => Body::Listing(listing.clone()),
                None => Body::Document(text.as_whole()?.clone()),
            },
            AnswerBody::Count(_) | AnswerBody::Status(_) | AnswerBody::Txn(_) => return None,
        };
        let meta = ReplyMeta {
            index: answer.index,
            known_leader: answer.known_leader,
            last_contact_ms: answer.last_contact_ms,
            ..ReplyMeta::default()
        };
        Some(Self::Shared(Rc::new(SharedResult { meta, body })))
    }

    /// The response for one member.
    pub(crate) fn next(&self) -> Response {
        match self {
            Self::Whole(whole) => Response::Whole(copy(whole).expect("it was copied before")),
            Self::Shared(result) => Response::Shared(Rc::clone(result)),
        }
    }
}

impl SharedResult {
    /// The answer for one reader.
    pub(super) fn answer(&self) -> Answer<Rows> {
        let body = match &self.body {
            Body::Changes { changes, .. } => AnswerBody::Changes(changes.clone()),
            Body::Rows(batches) => AnswerBody::Rows(Rows::Gathered(batches.clone().into_iter())),
            Body::Names { names, .. } => AnswerBody::Keys(names.clone().into()),
            Body::Listing(listing) => AnswerBody::Document(listing.clone().into()),
            Body::Document(text) => AnswerBody::Document(text.clone().into()),
        };
        answer(&self.meta, body)
    }

    /// The length of its JSON about records, bytes.
    pub(super) fn document_bytes(&self) -> usize {
        match &self.body {
            Body::Listing(listing) => listing.text_bytes(),
            Body::Document(text) => text.len(),
            _ => 0,
        }
    }

    /// The encoded reply for a native client from which nothing is hidden, if the result is a short list of changes.
    pub(super) fn short_reply(&self) -> Option<&Bytes> {
        let Body::Changes {
            changes,
            short_reply,
        } = &self.body
        else {
            return None;
        };
        let encode = || {
            let rows = changes.changes.iter().map(|change| change.row.borrow());
            let is_short = rows.map(|row| row.wire_bytes()).sum::<usize>() <= ENCODED_BYTES_MAX;
            is_short.then(|| with_meta(self.meta, ReplyBody::Changes(changes.clone())).encode())
        };
        short_reply.get_or_init(encode).as_ref()
    }
}

fn copy(whole: &Whole) -> Option<Whole> {
    Some(match whole {
        Whole::Failed(failure) => Whole::Failed(failure.clone()),
        Whole::Released(failure) => Whole::Released(failure.clone()),
        Whole::Read(meta, WholeBody::Row(row, ttl_ms)) => {
            Whole::Read(*meta, WholeBody::Row(row.clone(), *ttl_ms))
        }
        Whole::Read(meta, WholeBody::Count(count)) => Whole::Read(*meta, WholeBody::Count(*count)),
        Whole::Read(meta, WholeBody::Document(text)) => {
            Whole::Read(*meta, WholeBody::Document(text.clone()))
        }
        Whole::Read(..) | Whole::Write(_) => return None,
    })
}

async fn gather_rows(mut rows: Rows) -> Option<Body> {
    let mut batches = Vec::new();
    while let Some(batch) = rows.next_batch().await {
        if batches.len() == BATCHES_MAX {
            return None;
        }
        let batch = match batch.ok()? {
            // Their charge as pieces would slow the listings of other clients.
            Batch::Shared(shared) => Batch::Timed(Box::new(shared.rows)),
            batch => batch,
        };
        let _charge = charge(batch.bytes())?;
        batches.push(Rc::new(GatheredBatch { batch, _charge }));
    }
    Some(Body::Rows(batches))
}

/// Only one slice of names is shared, because each reader copies their handles.
async fn gather_names(mut stream: KeyStream) -> Option<Body> {
    let names = stream.next().await.ok()?.unwrap_or_default();
    if stream.next().await.ok()?.is_some() {
        return None;
    }
    let _charge = charge(names.iter().map(Bytes::len).sum())?;
    Some(Body::Names { names, _charge })
}

fn charge(bytes: usize) -> Option<Charge> {
    let budget = Budget::process();
    let has_room = !budget.is_used_beyond(Kind::Responses, GATHERED_DIVISOR);
    has_room.then(|| budget.charge(Kind::Responses, bytes))
}
