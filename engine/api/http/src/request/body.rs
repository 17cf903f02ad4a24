//! Reads a request body within its size limit, or discards an unwanted one.
//!
//! A body must be consumed before the next request can be read. An unwanted body (of a `GET`, or of a request
//! that was refused for its parameters) is read and discarded up to a limit, as Go's server does. Beyond that
//! limit the connection is closed after the response.

use std::{fmt::Display, pin::Pin, time::Duration};

use bytes::{Bytes, BytesMut};
use curia_config::http_limits::{HttpLimits, UNWANTED_BYTES_MAX};
use curia_runtime::reactor::let_others_run;
use futures_lite::future::poll_fn;
use http::{HeaderMap, StatusCode, header};
use hyper::body::{Body, Frame, Incoming};

use crate::{
    connection::socket::{Connection, Phase},
    error::HttpError,
};

/// Most bytes of a body that are read without letting other tasks run.
const SLICE_BYTES: usize = 128 * 1024;

const LATE: &str = "Request body was not received in time";
/// The same text as hyper's.
const INCOMPLETE: &str = "error reading a body from connection";
const CLOSING: &str =
    "The agent was closing this connection when the request arrived; send it again";

/// The longest body that a request may have.
#[derive(Clone, Copy)]
pub(crate) struct BodyLimit {
    pub(crate) bytes_max: usize,
    /// The configuration key that sets it.
    key: Option<&'static str>,
}

impl BodyLimit {
    /// A limit that cannot be configured.
    pub(crate) fn fixed(bytes_max: usize) -> Self {
        let key = None;
        Self { bytes_max, key }
    }

    /// That of a key's value.
    pub(crate) fn of_value(limits: &HttpLimits) -> Self {
        Self {
            bytes_max: limits.value_bytes_max,
            key: Some("kv_max_value_size"),
        }
    }

    /// That of a transaction.
    pub(crate) fn of_txn(limits: &HttpLimits) -> Self {
        Self {
            bytes_max: limits.txn_bytes_max,
            key: Some("txn_max_req_len"),
        }
    }

    /// Returns `bytes`, or refuses a body of that length with status 413.
    pub(crate) fn check(self, bytes: u64) -> Result<usize, HttpError> {
        match bytes > self.bytes_max as u64 {
            true => Err(self.explain(HttpError::body_too_large(bytes, self.bytes_max))),
            false => Ok(bytes as usize),
        }
    }

    /// Adds the configuration key to the refusal of a body that is too long. Other errors are unchanged.
    pub(crate) fn explain(self, error: HttpError) -> HttpError {
        match self.key {
            Some(key) => error.limited_by(key),
            None => error,
        }
    }
}

/// A request's body.
pub(crate) struct Upload {
    source: Source,
    /// The client waits for `100 Continue`, which the first read sends.
    waits: bool,
    /// The whole body, if it was read and [put back](Self::unread).
    unread: Option<Bytes>,
    /// The bytes that were read or discarded.
    pub(crate) received_bytes: usize,
}

enum Source {
    Hyper(Incoming),
    /// The part that came with the head, and the number of bytes that the connection has yet to yield.
    Sized(Bytes, usize),
}

impl Upload {
    /// A body of known length that hyper does not read.
    pub(crate) fn sized(start: Bytes, missing_bytes: usize) -> Self {
        Self {
            source: Source::Sized(start, missing_bytes),
            waits: false,
            received_bytes: 0,
            unread: None,
        }
    }

    /// The body of a request that hyper has parsed.
    pub(crate) fn new(incoming: Incoming, headers: &HeaderMap) -> Self {
        let waits = headers.contains_key(header::EXPECT);
        Self {
            source: Source::Hyper(incoming),
            waits,
            received_bytes: 0,
            unread: None,
        }
    }

    /// Puts back what [`read`](Self::read) has returned, for the next call.
    pub(crate) fn unread(&mut self, body: Bytes) {
        self.unread = Some(body);
    }

    /// The length of the body; 0 for a chunked one.
    pub(crate) fn announced(&self) -> u64 {
        let unread = self.unread.as_ref().map(|body| body.len() as u64);
        unread.or_else(|| self.source.remaining()).unwrap_or(0)
    }

    /// Reads the whole body. One that arrived with its header is not copied. `charge` gets the length so far before
    /// more is awaited.
    pub(crate) async fn read(
        &mut self,
        connection: &Connection,
        max: usize,
        charge: impl Fn(usize) -> Result<(), HttpError>,
    ) -> Result<Bytes, HttpError> {
        if let Some(body) = self.unread.take() {
            return match body.len() {
                length if length > max => Err(HttpError::body_too_large(length as u64, max)),
                _ => Ok(body),
            };
        }
        self.waits = false;
        let body = &mut self.source;
        let mut whole = match next(body, connection).await? {
            None => return Ok(Bytes::new()),
            Some(first) if body.is_over() && first.len() <= max => {
                self.received_bytes = first.len();
                return charge(first.len()).map(|()| first);
            }
            Some(first) => {
                let length = body.remaining().unwrap_or(0) as usize;
                let mut whole = BytesMut::with_capacity(first.len() + length);
                whole.extend_from_slice(&first);
                whole
            }
        };
        while whole.len() <= max {
            self.received_bytes = whole.len();
            charge(whole.len())?;
            if !append_next(body, connection, &mut whole).await? {
                return Ok(whole.freeze());
            }
        }
        Err(HttpError::body_too_large(whole.len() as u64, max))
    }

    /// The next piece; `None` at the end.
    pub(crate) async fn next_piece(
        &mut self,
        connection: &Connection,
    ) -> Result<Option<Bytes>, HttpError> {
        self.waits = false;
        let piece = next(&mut self.source, connection).await?;
        self.received_bytes += piece.as_ref().map_or(0, Bytes::len);
        Ok(piece)
    }

    /// Whether the whole body has been read.
    pub(crate) fn is_over(&self) -> bool {
        self.source.is_over()
    }

    /// Discards the rest. Returns `false` if it is too long or the client waits for `100 Continue`; the connection must
    /// then be closed.
    pub(crate) async fn discard(&mut self, connection: &Connection) -> bool {
        if self.waits || self.source.remaining() > Some(UNWANTED_BYTES_MAX as u64) {
            return false;
        }
        connection.enter(Phase::Body);
        let mut left = UNWANTED_BYTES_MAX;
        let is_over = loop {
            match next(&mut self.source, connection).await {
                Ok(None) => break true,
                Ok(Some(piece)) if piece.len() <= left => left -= piece.len(),
                _ => break false,
            }
        };
        self.received_bytes += UNWANTED_BYTES_MAX - left;
        connection.enter(Phase::Serving);
        is_over
    }
}

impl Source {
    /// Bytes that are left, unless the body is chunked.
    fn remaining(&self) -> Option<u64> {
        match self {
            Self::Hyper(incoming) => incoming.size_hint().exact(),
            Self::Sized(start, missing) => Some((start.len() + missing) as u64),
        }
    }

    fn is_over(&self) -> bool {
        match self {
            Self::Hyper(incoming) => incoming.is_end_stream(),
            Self::Sized(..) => self.remaining() == Some(0),
        }
    }
}

/// Appends the next piece to `whole`; `false` at the end.
async fn append_next(
    body: &mut Source,
    connection: &Connection,
    whole: &mut BytesMut,
) -> Result<bool, HttpError> {
    let missing = match body {
        Source::Sized(start, missing @ 1..) if start.is_empty() => missing,
        _ => {
            let piece = next(body, connection).await?;
            return Ok(piece.map(|piece| whole.extend_from_slice(&piece)).is_some());
        }
    };
    let bytes_max = SLICE_BYTES.min(*missing);
    match poll_fn(|cx| connection.poll_append(cx, whole, bytes_max)).await {
        Ok(bytes @ 1..) => {
            *missing -= bytes;
            if bytes == SLICE_BYTES {
                let_others_run().await;
            }
            Ok(true)
        }
        _ => Err(broken(connection, &INCOMPLETE)),
    }
}

/// The next piece; `None` at the end.
async fn next(body: &mut Source, connection: &Connection) -> Result<Option<Bytes>, HttpError> {
    let missing = match body {
        Source::Hyper(incoming) => return next_of_hyper(incoming, connection).await,
        Source::Sized(start, _) if !start.is_empty() => return Ok(Some(std::mem::take(start))),
        Source::Sized(_, 0) => return Ok(None),
        Source::Sized(_, missing) => missing,
    };
    let copy = |bytes: &[u8]| (Bytes::copy_from_slice(bytes), bytes.len());
    match poll_fn(|cx| connection.poll_read_with(cx, *missing, copy)).await {
        Ok(piece) if !piece.is_empty() => {
            *missing -= piece.len();
            Ok(Some(piece))
        }
        _ => Err(broken(connection, &INCOMPLETE)),
    }
}

fn broken(connection: &Connection, why: &dyn Display) -> HttpError {
    match connection.late_in() {
        _ if connection.share.gives_way() => HttpError {
            close: true,
            ..HttpError::busy("Too many requests of this client on this server, try again later")
        },
        Some(Phase::Body) => HttpError::timeout(LATE),
        // A stop or the idle timeout has ended the input, so the client is not at fault.
        Some(Phase::Idle) => HttpError {
            close: true,
            retry_after_s: Some(1),
            ..HttpError::new(StatusCode::SERVICE_UNAVAILABLE, CLOSING)
        },
        _ => HttpError {
            close: true,
            ..HttpError::bad(format!("Request body is incomplete or malformed: {why}"))
        },
    }
}

async fn next_within(
    body: &mut Incoming,
    timeout: Duration,
) -> Result<Option<hyper::Result<Frame<Bytes>>>, HttpError> {
    let frame = poll_fn(|cx| Pin::new(&mut *body).poll_frame(cx));
    let frame = curia_runtime::timer::timeout(timeout, frame).await;
    frame.ok_or_else(|| HttpError::timeout(LATE))
}

/// The next piece; trailers are skipped.
async fn next_of_hyper(
    body: &mut Incoming,
    connection: &Connection,
) -> Result<Option<Bytes>, HttpError> {
    loop {
        let frame = match connection.origin() {
            None => poll_fn(|cx| Pin::new(&mut *body).poll_frame(cx)).await,
            Some(origin) => Box::pin(next_within(body, origin.body_timeout)).await?,
        };
        match frame {
            None => return Ok(None),
            Some(Ok(frame)) => {
                if let Ok(data) = frame.into_data() {
                    return Ok(Some(data));
                }
            }
            Some(Err(error)) => return Err(broken(connection, &error)),
        }
    }
}
