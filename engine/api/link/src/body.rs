//! The body of a request or response on a link.
//!
//! It is one type for all sources, so that HTTP/2 is compiled once.

use std::{
    fmt::Display,
    io,
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::{Buf, Bytes, BytesMut};
use curia_budget::{Budget, Charge, HELD_BYTES_MIN, Kind};
use curia_gateway::json_stream::JsonStream;
use futures_lite::{AsyncRead, Stream, StreamExt, stream};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::{Body, Frame, SizeHint};
use wire::{Failure, FailureKind};

/// No body is read ahead of its client once responses take their share of the budget divided by this.
const BUFFERED_DIVISOR: usize = 2;

/// Why a body ended early.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{0}")]
pub struct Broken(pub String);

/// A body: the bytes in memory, followed by those still to come.
#[derive(Default)]
pub struct LinkBody {
    buffered: Bytes,
    rest: Option<Pin<Box<dyn Body<Data = Bytes, Error = Broken>>>>,
}

impl From<Bytes> for LinkBody {
    fn from(buffered: Bytes) -> Self {
        Self {
            buffered,
            rest: None,
        }
    }
}

impl LinkBody {
    /// A body that consists of the pieces of a stream.
    pub fn streamed(pieces: impl Stream<Item = Result<Bytes, Broken>> + 'static) -> Self {
        Self::of(StreamBody::new(pieces.map(|piece| piece.map(Frame::data))))
    }

    /// Wraps any body, such as a received one.
    pub fn of(body: impl Body<Data = Bytes, Error: Display> + 'static) -> Self {
        Self {
            buffered: Bytes::new(),
            rest: Some(Box::pin(body.map_err(|error| Broken(error.to_string())))),
        }
    }

    /// The next piece, which is not empty; `None` at the end.
    pub async fn next(&mut self) -> Result<Option<Bytes>, Broken> {
        while let Some(frame) = self.frame().await {
            if let Ok(piece) = frame?.into_data() {
                return Ok(Some(piece));
            }
        }
        Ok(None)
    }

    /// Reads into memory until the body ends or exceeds `bytes_max`. The body still yields all its bytes.
    pub fn buffer(&mut self, bytes_max: usize) -> impl Future<Output = Result<(), Broken>> {
        self.buffer_while(bytes_max, |_| true)
    }

    /// As [`Self::buffer`], for a body that may be passed on instead: it also stops when the memory budget has too little
    /// room. What it has read is charged until it is sent.
    pub async fn buffer_if_room(&mut self, bytes_max: usize) -> Result<(), Broken> {
        let budget = Budget::process();
        let length = self.size_hint().lower() as usize;
        let mut charge: Option<Charge> = None;
        let may_grow = |read_bytes: usize| {
            let bytes = length.max(read_bytes);
            if bytes < HELD_BYTES_MIN || charge.as_ref().is_some_and(|held| held.bytes() >= bytes) {
                return true;
            }
            if budget.is_used_beyond(Kind::Responses, BUFFERED_DIVISOR) {
                return false;
            }
            charge = Some(budget.charge(Kind::Responses, bytes));
            true
        };
        self.buffer_while(bytes_max, may_grow).await?;
        // A buffer that is not unique has its charge.
        if self.buffered.len() >= HELD_BYTES_MIN && self.buffered.is_unique() {
            self.buffered =
                budget.charge_buffer(Kind::Responses, std::mem::take(&mut self.buffered));
        }
        Ok(())
    }

    /// `may_grow` gets the bytes that have been read, before each further piece.
    async fn buffer_while(
        &mut self,
        bytes_max: usize,
        mut may_grow: impl FnMut(usize) -> bool,
    ) -> Result<(), Broken> {
        if self.rest.is_none()
            || self.size_hint().lower() > bytes_max as u64
            || !may_grow(self.buffered.len())
        {
            return Ok(());
        }
        let mut buffered = BytesMut::new();
        while buffered.len() <= bytes_max && may_grow(buffered.len()) {
            match self.next().await? {
                // Most bodies are one piece, which needs no copy.
                Some(piece)
                    if buffered.is_empty() && piece.len() <= bytes_max && self.is_end_stream() =>
                {
                    *self = piece.into();
                    return Ok(());
                }
                Some(piece) => buffered.extend_from_slice(&piece),
                None => {
                    self.rest = None;
                    break;
                }
            }
        }
        self.buffered = buffered.freeze();
        Ok(())
    }

    /// Whether all of it is in memory.
    pub fn is_complete(&self) -> bool {
        self.rest.is_none()
    }

    /// The whole body, if all of it is in memory.
    pub fn complete(&self) -> Option<Bytes> {
        self.rest.is_none().then(|| self.buffered.clone())
    }

    /// Reads the whole body, which must not exceed `bytes_max`.
    pub async fn whole(&mut self, bytes_max: usize) -> Result<Bytes, Broken> {
        self.buffer(bytes_max).await?;
        let too_long = || Broken(format!("the body is longer than {bytes_max} bytes"));
        self.complete().ok_or_else(too_long)
    }
}

impl From<LinkBody> for JsonStream {
    fn from(body: LinkBody) -> Self {
        let next_piece = |mut body: LinkBody| async move {
            let piece = body.next().await;
            let piece = piece.map_err(|broken| Failure::new(FailureKind::Internal, broken.0))?;
            Ok(piece.map(|piece| (piece, body)))
        };
        match body.complete() {
            Some(text) => text.into(),
            None => Self::made(stream::try_unfold(body, next_piece)),
        }
    }
}

impl AsyncRead for LinkBody {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        while self.buffered.is_empty() {
            let Some(frame) = ready!(self.as_mut().poll_frame(cx)) else {
                return Poll::Ready(Ok(0));
            };
            self.buffered = (frame.map_err(io::Error::other)?.into_data()).unwrap_or_default();
        }
        let length = buffer.len().min(self.buffered.len());
        self.buffered.copy_to_slice(&mut buffer[..length]);
        Poll::Ready(Ok(length))
    }
}

impl Body for LinkBody {
    type Data = Bytes;
    type Error = Broken;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Broken>>> {
        if !self.buffered.is_empty() {
            return Poll::Ready(Some(Ok(Frame::data(std::mem::take(&mut self.buffered)))));
        }
        let Some(rest) = &mut self.rest else {
            return Poll::Ready(None);
        };
        loop {
            match ready!(rest.as_mut().poll_frame(cx)) {
                // The receiver closes the whole link after a hundred empty DATA frames.
                Some(Ok(frame)) if frame.data_ref().is_some_and(Bytes::is_empty) => {}
                frame => return Poll::Ready(frame),
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        self.buffered.is_empty() && self.rest.as_ref().is_none_or(|rest| rest.is_end_stream())
    }

    fn size_hint(&self) -> SizeHint {
        let rest = (self.rest.as_ref()).map_or(Some(0), |rest| rest.size_hint().exact());
        rest.map_or_else(SizeHint::default, |rest| {
            SizeHint::with_exact(self.buffered.len() as u64 + rest)
        })
    }
}

#[cfg(test)]
mod tests {
    use futures_lite::future::block_on;
    use http_body_util::Full;

    use super::*;

    #[test]
    fn no_frame_is_empty() {
        let pieces = ["", "a", "", ""].map(|piece| Ok(Bytes::from(piece)));
        let mut body = LinkBody::streamed(stream::iter(pieces));
        let frame = block_on(body.frame()).unwrap().unwrap();
        assert_eq!(frame.data_ref().unwrap(), "a");
        assert!(block_on(body.frame()).is_none());
    }

    #[test]
    fn a_body_that_is_known_to_be_too_long_is_not_buffered() {
        let mut body = LinkBody::of(Full::new(Bytes::from("four")));
        block_on(body.buffer(3)).unwrap();
        assert!(body.buffered.is_empty());
        assert_eq!(block_on(body.whole(4)).unwrap(), "four");
    }
}
