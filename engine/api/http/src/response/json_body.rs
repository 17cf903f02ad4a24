//! A response body that streams a JSON result which is too long to buffer.
//!
//! The next piece is produced when the socket has taken the previous one. Production stops when the client
//! disconnects.

use std::{
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use curia_budget::{Budget, Charge, Kind};
use curia_config::http_limits::ANSWER_PIECE_BYTES;
use curia_gateway::json_stream::JsonStream;
use curia_runtime::unsent;
use wire::Failure;

use super::{
    json::{Indenter, Style},
    reply::WHOLE_BYTES_MAX,
    rows::Incomplete,
};

/// Counts a text that is rendered before its response starts. Returns whether it may grow, or must be streamed.
pub(crate) fn may_gather(text: &Vec<u8>, charge: &mut Option<Charge>) -> bool {
    let charge = charge.get_or_insert_with(|| Budget::process().charge(Kind::Responses, 0));
    charge.follow(text.capacity());
    text.len() <= ANSWER_PIECE_BYTES || text.len() <= WHOLE_BYTES_MAX && !unsent::is_crowded()
}

/// The future of the next piece, which also returns the stream.
type Taking = Pin<Box<dyn Future<Output = (JsonStream, Option<Result<Bytes, Failure>>)>>>;

/// A long JSON result as a response body.
pub struct JsonBody {
    /// `None` at the end.
    taking: Option<Taking>,
    /// `None` for compact output.
    indenter: Option<Indenter>,
    /// Input that is not indented yet.
    compact: Bytes,
}

impl JsonBody {
    /// A body that sends `text` in `style`.
    pub fn new(text: JsonStream, style: Style) -> Self {
        Self {
            taking: Some(take(text)),
            indenter: (style == Style::Pretty).then(Indenter::default),
            compact: Bytes::new(),
        }
    }

    /// The next piece. Its one allocation is negligible at this size.
    pub(crate) fn poll_piece(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Bytes, Incomplete>>> {
        if !self.compact.is_empty() {
            let compact = std::mem::take(&mut self.compact);
            return Poll::Ready(Some(Ok(self.styled(compact))));
        }
        let Some(taking) = &mut self.taking else {
            return Poll::Ready(None);
        };
        let (text, piece) = ready!(taking.as_mut().poll(cx));
        self.taking = None;
        Poll::Ready(match piece {
            Some(Ok(piece)) => {
                self.taking = Some(take(text));
                Some(Ok(self.styled(piece)))
            }
            Some(Err(failure)) => Some(Err(Incomplete(failure.message))),
            None => {
                let mut end = Vec::new();
                if self.indenter.is_some() {
                    Style::Pretty.end(&mut end);
                }
                (!end.is_empty()).then(|| Ok(end.into()))
            }
        })
    }

    fn styled(&mut self, mut piece: Bytes) -> Bytes {
        let Some(indenter) = &mut self.indenter else {
            return piece;
        };
        self.compact = piece.split_off(piece.len().min(ANSWER_PIECE_BYTES));
        let mut out = Vec::with_capacity(piece.len() * 2);
        indenter.write(&piece, &mut out);
        out.into()
    }
}

fn take(mut text: JsonStream) -> Taking {
    Box::pin(async move {
        let piece = text.next().await;
        (text, piece)
    })
}
