//! Streams a KV listing of any length in pieces of bounded size.
//!
//! [`Listing`] turns batches of rows into JSON. A short listing is buffered and sent with a `Content-Length`.
//! For a longer one, the first piece is written before the response starts, so a failure up to that point
//! still gets its proper status.

use std::{
    future::Future,
    pin::Pin,
    rc::Rc,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use curia_acl::{Access, Resource};
use curia_budget::{Budget, Kind};
use curia_config::http_limits::ANSWER_PIECE_BYTES;
use curia_gateway::{RowBatch, RowStream};
use curia_runtime::reactor::let_others_run;
use wire::Failure;

use super::{json::Style, reply::WHOLE_BYTES_MAX, row_text::RowText};
use crate::auth::Principal;

/// The error of a listing or watch whose response had begun. The connection is closed.
#[derive(Debug, thiserror::Error)]
#[error("the stream failed after the response had started: {0}")]
pub struct Incomplete(pub(crate) String);

/// Writes rows as a JSON array.
pub(crate) struct Listing<R: RowStream> {
    stream: R,
    batch: Option<(Rc<R::Batch>, usize)>,
    style: Style,
    out: RowText,
    empty: bool,
    seen: RowFilter,
}

/// The ACL filter for rows. `None` if all are visible.
pub(crate) struct RowFilter(Option<Principal>);

impl RowFilter {
    /// The filter for `principal`. `hides`: some rows may be hidden from it.
    pub(crate) fn new(principal: &Principal, hides: bool) -> Self {
        Self(hides.then(|| principal.clone()))
    }

    /// The next visible row of a batch, from `at` on.
    pub(crate) fn next(&self, batch: &impl RowBatch, at: usize) -> Option<usize> {
        let Some(principal) = &self.0 else {
            return (at < batch.len()).then_some(at);
        };
        (at..batch.len()).find(|at| principal.may(Resource::Key, batch.row(*at).key, Access::Read))
    }
}

impl<R: RowStream> Listing<R> {
    /// A listing that starts with the batch that has already been read.
    pub(crate) fn new(stream: R, first: R::Batch, style: Style, seen: RowFilter) -> Self {
        let out = RowText::from(&b"["[..]);
        Self {
            stream,
            batch: Some((Rc::new(first), 0)),
            style,
            out,
            empty: true,
            seen,
        }
    }

    /// Writes rows until a piece is full or the stream ends; returns whether it has ended.
    pub(crate) async fn gather(&mut self) -> Result<bool, Failure> {
        self.gather_up_to(ANSWER_PIECE_BYTES).await
    }

    /// As [`Self::gather`], and goes on up to [`WHOLE_BYTES_MAX`] if the memory budget has room. Only a listing that is
    /// complete before its response starts can be compressed.
    pub(crate) async fn gather_whole(&mut self) -> Result<bool, Failure> {
        let has_ended = self.gather().await?;
        if has_ended || curia_runtime::unsent::is_crowded() {
            return Ok(has_ended);
        }
        let Some(charge) = Budget::process().try_charge(Kind::Responses, WHOLE_BYTES_MAX) else {
            return Ok(false);
        };
        self.out.charge = Some(Rc::new(charge));
        self.gather_up_to(WHOLE_BYTES_MAX).await
    }

    async fn gather_up_to(&mut self, bytes_max: usize) -> Result<bool, Failure> {
        loop {
            if self.write_batch(bytes_max) {
                return Ok(false);
            }
            match self.stream.next_batch().await {
                Some(batch) => self.batch = Some((Rc::new(batch?), 0)),
                None => {
                    self.style.end_array(&mut self.out.tail, self.empty);
                    return Ok(true);
                }
            }
        }
    }

    /// Writes what is left of the current batch; returns whether the text has reached `bytes_max`.
    fn write_batch(&mut self, bytes_max: usize) -> bool {
        let Some((batch, at)) = &mut self.batch else {
            return false;
        };
        while let Some(next) = self.seen.next(&**batch, *at) {
            if self.out.len() >= bytes_max {
                return true;
            }
            self.out.push_row(self.style, batch, next, self.empty);
            self.empty = false;
            *at = next + 1;
        }
        self.batch = None;
        false
    }

    /// The text written so far.
    pub(crate) fn into_text(self) -> RowText {
        self.out
    }
}

type Gathering<R> = Pin<Box<dyn Future<Output = (Listing<R>, Result<bool, Failure>)>>>;

enum State<R: RowStream> {
    /// A piece is ready; the flag marks the last.
    Written(Listing<R>, bool),
    /// The next piece is being written.
    Gathering(Gathering<R>),
    Ended,
}

/// A listing as a response body.
pub struct RowsBody<R: RowStream>(State<R>);

impl<R: RowStream> RowsBody<R> {
    /// A body whose first piece is written and is not the last.
    pub(crate) fn new(listing: Listing<R>) -> Self {
        Self(State::Written(listing, false))
    }

    /// The next piece. Its one allocation is negligible at this size.
    pub(crate) fn poll_piece(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Bytes, Incomplete>>> {
        if let State::Gathering(gathering) = &mut self.0 {
            let (listing, ended) = ready!(gathering.as_mut().poll(cx));
            match ended {
                Ok(last) => self.0 = State::Written(listing, last),
                Err(failure) => {
                    self.0 = State::Ended;
                    return Poll::Ready(Some(Err(Incomplete(failure.message))));
                }
            }
        }
        match std::mem::replace(&mut self.0, State::Ended) {
            State::Written(mut listing, last) => {
                let piece = listing.out.take_piece();
                if !last || listing.out.len() > 0 {
                    self.0 = State::Gathering(Box::pin(async move {
                        let_others_run().await;
                        let ended = if last {
                            Ok(true)
                        } else {
                            listing.gather().await
                        };
                        (listing, ended)
                    }));
                }
                Poll::Ready(Some(Ok(piece)))
            }
            _ => Poll::Ready(None),
        }
    }
}
