//! An HTTP response: headers, and a body that is empty, complete or streamed.
//!
//! A stream is written as it is read, [`curia_config::http_limits::ANSWER_PIECE_BYTES`] at a time, and the
//! next piece is produced only when the socket has taken the previous one. A slow client therefore costs one
//! piece of memory, not a whole listing. If the stream fails, the connection is closed without the last
//! chunk, so the client sees an incomplete response and not a shorter one.
//!
//! A piece that no other reader shares draws on the memory budget until it is sent. While that has no room, the
//! streams of the heaviest clients pause, and the readers that have stalled are disconnected.

use std::{
    borrow::Cow,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::Bytes;
use curia_budget::{Budget, HELD_BYTES_MIN, Kind};
use curia_gateway::RowStream;
use curia_link::{Broken, LinkBody, LocalFuture, STREAM_WINDOW_BYTES};
use curia_query::shared::SharedText;
use curia_runtime::{
    pacing::{self, Account},
    shares::{self, Limit},
    timer::sleep,
};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Response, StatusCode, header};
use hyper::body::{Body, Frame, SizeHint};
use wire::{Index, ReadMode, TxnError};

use super::{
    error_codes,
    head::{Common, Media},
    json::Style,
    json_body::JsonBody,
    reader::Reader,
    row_text::RowText,
    rows::{Incomplete, RowsBody},
    sse::EventsBody,
};
use crate::{
    auth::ListingMarks,
    connection::{access_log::AccessLogLine, admission::Permit, socket::Serving},
    error::HttpError,
};

const X_CONSUL_EFFECTIVE_CONSISTENCY: HeaderName =
    HeaderName::from_static("x-consul-effective-consistency");
const X_ACCEL_BUFFERING: HeaderName = HeaderName::from_static("x-accel-buffering");
const X_CONSUL_FILTERED: HeaderName = HeaderName::from_static("x-consul-results-filtered-by-acls");
const X_CURIA_NOTHING_READABLE: HeaderName = HeaderName::from_static("x-curia-nothing-readable");

/// Bytes of a result that are rendered before its response starts. The rest is streamed.
pub(crate) const WHOLE_BYTES_MAX: usize = 256 * 1024;

/// How long a stream pauses before it asks the memory budget again.
const PAUSE: Duration = Duration::from_millis(100);

/// What the headers of every read report.
#[derive(Clone, Copy, Debug)]
pub struct Meta {
    /// `X-Consul-Index`.
    pub index: u64,
    /// `X-Consul-KnownLeader`.
    pub known_leader: bool,
    /// `X-Consul-LastContact`.
    pub last_contact_ms: u64,
}

/// Consul's word for a mode.
pub(crate) fn level(mode: ReadMode) -> &'static str {
    match mode {
        ReadMode::Default => "leader",
        ReadMode::Consistent => "consistent",
        ReadMode::Stale => "stale",
    }
}

/// A response under construction.
pub struct Reply<R: RowStream> {
    /// Its status code.
    pub status: StatusCode,
    pub(crate) common: Common,
    /// All other headers.
    pub headers: HeaderMap,
    pub(crate) content: Content<R>,
}

/// The body of a response.
pub enum Content<R: RowStream> {
    /// No body.
    Empty,
    /// Rendered already.
    Whole(Bytes),
    /// The text of a cached result.
    Shared(SharedText),
    /// Of known length, and rendered as it is read.
    Deferred(Box<RowText>),
    /// A streamed listing of keys.
    Rows(RowsBody<R>),
    /// A streamed JSON document.
    Text(JsonBody),
    /// A stream without an end.
    Events(EventsBody),
    /// Another agent's response.
    Forwarded(Box<LinkBody>),
}

impl<R: RowStream> Content<R> {
    /// The body's length, if it is known in advance.
    pub(crate) fn length(&self) -> Option<u64> {
        match self {
            Self::Empty => Some(0),
            Self::Whole(bytes) => Some(bytes.len() as u64),
            Self::Shared(shared) => Some(shared.text().len() as u64),
            Self::Deferred(text) => Some(text.len() as u64),
            Self::Forwarded(body) => body.size_hint().exact(),
            Self::Rows(_) | Self::Text(_) | Self::Events(_) => None,
        }
    }
}

impl<R: RowStream> From<RowText> for Content<R> {
    fn from(text: RowText) -> Self {
        match text.is_rendered() {
            true => Self::Whole(text.whole()),
            false => Self::Deferred(Box::new(text)),
        }
    }
}

impl<R: RowStream> Reply<R> {
    /// A response with this status and body.
    pub fn new(status: StatusCode, content: Content<R>) -> Self {
        Self {
            status,
            common: Common {
                acl_policy: Some("allow"),
                varies: true,
                ..Common::default()
            },
            headers: HeaderMap::new(),
            content,
        }
    }

    /// A 200 with a JSON body.
    pub fn json(content: Content<R>) -> Self {
        let mut reply = Self::new(StatusCode::OK, content);
        reply.common.media = Some(Media::Json);
        reply
    }

    /// A stream without an end. Unless it is told not to, nginx holds the events back until its buffer is full.
    pub fn events(body: EventsBody, content_type: &'static str) -> Self {
        Self::new(StatusCode::OK, Content::Events(body))
            .header(header::CONTENT_TYPE, HeaderValue::from_static(content_type))
            .header(header::CACHE_CONTROL, HeaderValue::from_static("no-store"))
            .header(X_ACCEL_BUFFERING, HeaderValue::from_static("no"))
    }

    /// `true` or `false`, and the index that decided it.
    pub fn written(ok: bool, index: u64, style: Style) -> Self {
        let text = match (ok, style) {
            (true, Style::Compact) => "true",
            (true, Style::Pretty) => "true\n",
            (false, Style::Compact) => "false",
            (false, Style::Pretty) => "false\n",
        };
        Self::json(Content::Whole(Bytes::from_static(text.as_bytes()))).index(index)
    }

    /// A value as it is, for `?raw`.
    pub(crate) fn raw(value: Content<R>) -> Self {
        let mut reply = Self::new(StatusCode::OK, value);
        reply.common.media = Some(Media::Raw);
        reply
    }

    pub(crate) fn text(status: StatusCode, text: Cow<'static, str>) -> Self {
        let content = match text {
            text if text.is_empty() => Content::Empty,
            text => Content::Whole(match text {
                Cow::Borrowed(text) => Bytes::from_static(text.as_bytes()),
                Cow::Owned(text) => text.into(),
            }),
        };
        let mut reply = Self::new(status, content);
        reply.common.media = Some(Media::Text);
        reply
    }

    /// The response for an error.
    pub fn refusal(refusal: HttpError) -> Self {
        let mut reply = Self::text(refusal.status, refusal.text);
        if let Some(code) = refusal.code {
            error_codes::set(&mut reply.headers, code.name());
        }
        if let Some(seconds) = refusal.retry_after_s {
            reply
                .headers
                .insert(header::RETRY_AFTER, HeaderValue::from(seconds));
        }
        if let Some(line) = refusal.line {
            let line = HeaderValue::from(line.get());
            reply.headers.insert("x-curia-error-line", line);
        }
        if refusal.close {
            reply
                .headers
                .insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        reply
    }

    /// Makes it the response to a transaction that has failed.
    pub(crate) fn failed_txn(mut self, errors: &[TxnError]) -> Self {
        self.status = StatusCode::CONFLICT;
        error_codes::set_of_txn(&mut self.headers, errors);
        self
    }

    /// Sets a header.
    pub fn header(mut self, name: HeaderName, value: HeaderValue) -> Self {
        self.headers.insert(name, value);
        self
    }

    /// Sets `X-Consul-Index` to the index of a write.
    pub fn index(mut self, index: u64) -> Self {
        self.common.index = Some(index);
        self
    }

    /// Sets `X-Curia-Modify-Index`, unless the index is 0.
    pub(crate) fn modify_index(mut self, index: Index) -> Self {
        self.common.modify_index = index.0;
        self
    }

    /// Sets the header that says that ACLs have filtered the result.
    pub fn filtered(self, is_filtered: bool) -> Self {
        match is_filtered {
            true => self.header(X_CONSUL_FILTERED, HeaderValue::from_static("true")),
            false => self,
        }
    }

    /// Sets the headers that say what the token's rules hide from a listing of keys.
    pub(crate) fn marked(mut self, marks: ListingMarks) -> Self {
        if marks.nothing_readable {
            self = self.header(X_CURIA_NOTHING_READABLE, HeaderValue::from_static("true"));
        }
        self.filtered(marks.filtered)
    }

    /// Sets `X-Consul-Effective-Consistency`, as some of Consul's endpoints do.
    pub fn level(self, mode: ReadMode) -> Self {
        let level = HeaderValue::from_static(level(mode));
        self.header(X_CONSUL_EFFECTIVE_CONSISTENCY, level)
    }

    /// Sets the headers of a read.
    pub fn meta(mut self, meta: Meta) -> Self {
        // A blocking query with index 0 would not block.
        self.common.index = Some(meta.index.max(1));
        self.common.leader = Some((meta.known_leader, meta.last_contact_ms));
        self
    }

    /// Whether it has `Connection: close`, the only value that a response has in that header.
    pub(crate) fn ends_connection(&self) -> bool {
        !self.headers.is_empty() && self.headers.contains_key(header::CONNECTION)
    }

    /// Ready for hyper; `guards` is dropped when the body has been taken.
    pub(crate) fn into_response(mut self, guards: ReplyGuards) -> Response<ReplyBody<R>> {
        self.common.add_to(&mut self.headers);
        let mut response = Response::new(ReplyBody::new(self.content, guards));
        *response.status_mut() = self.status;
        *response.headers_mut() = self.headers;
        response
    }
}

/// What remains of a finished request. Dropping it releases the permit, and writes the line of the access log.
pub(crate) type Finished = (Option<Permit>, Option<Box<AccessLogLine>>);

/// Guards that are held until the response body has been produced.
pub(crate) type ReplyGuards = (Serving, Finished);

/// A response body, produced piece by piece.
pub(crate) struct ReplyBody<R: RowStream> {
    content: Content<R>,
    /// Whether the last piece drew on the memory budget.
    is_charged: bool,
    pause: Option<LocalFuture<'static, ()>>,
    /// A link polls the body in another task than that of its request.
    account: Arc<Account>,
    /// Present from the first long piece on.
    reader: Option<Box<Reader>>,
    guards: ReplyGuards,
}

impl<R: RowStream> ReplyBody<R> {
    pub(crate) fn new(content: Content<R>, guards: ReplyGuards) -> Self {
        Self {
            content,
            is_charged: false,
            pause: None,
            account: pacing::account(),
            reader: None,
            guards,
        }
    }

    fn tail_bytes(&self) -> usize {
        self.reader.as_ref().map_or(0, |it| it.tail.len())
    }

    fn must_pause(&self) -> bool {
        self.is_charged
            && !Budget::process().has_room(Kind::Responses)
            && !self.is_end_stream()
            && !shares::is_light(Limit::Responses, self.account.id())
    }

    /// Whether it is a forwarded watch that gives way. The endpoint ends any other.
    fn gives_way(&self, cx: &Context<'_>) -> bool {
        let (Serving(connection), (permit, _)) = &self.guards;
        permit.as_ref().is_some_and(Permit::is_watch)
            && connection.share.poll_gives_way(cx).is_ready()
    }

    /// Counts a piece that is about to be sent.
    fn counted(&mut self, mut piece: Bytes, may_be_shared: bool) -> Bytes {
        self.account.count_sent(piece.len());
        let is_long = piece.len() >= HELD_BYTES_MIN;
        self.is_charged = is_long && (!may_be_shared || piece.is_unique());
        if self.is_charged {
            piece = curia_runtime::unsent::keep(piece);
        }
        if is_long && (!self.is_end_stream() || piece.len() > STREAM_WINDOW_BYTES as usize) {
            self.reader
                .get_or_insert_with(|| Reader::new(&self.account));
        }
        match &mut self.reader {
            Some(reader) => reader.take(piece),
            None => piece,
        }
    }

    fn poll_content(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Incomplete>>> {
        match &mut self.content {
            Content::Empty => Poll::Ready(None),
            Content::Deferred(text) => text
                .poll_piece(cx)
                .map(|piece| piece.map(|piece| Ok(Frame::data(piece)))),
            Content::Rows(rows) => rows
                .poll_piece(cx)
                .map(|piece| piece.map(|piece| piece.map(Frame::data))),
            Content::Text(text) => text
                .poll_piece(cx)
                .map(|piece| piece.map(|piece| piece.map(Frame::data))),
            Content::Events(events) => events
                .poll_piece(cx)
                .map(|piece| piece.map(|piece| piece.map(Frame::data))),
            Content::Forwarded(body) => Pin::new(&mut **body)
                .poll_frame(cx)
                .map_err(|Broken(why)| Incomplete(why)),
            Content::Shared(shared) => {
                let bytes = shared.text().clone();
                self.content = Content::Empty;
                Poll::Ready(Some(Ok(Frame::data(bytes))))
            }
            Content::Whole(bytes) => {
                let bytes = std::mem::take(bytes);
                self.content = Content::Empty;
                Poll::Ready(Some(Ok(Frame::data(bytes))))
            }
        }
    }
}

// Nothing in it is pinned in place: what must be is boxed.
impl<R: RowStream> Unpin for ReplyBody<R> {}

impl<R: RowStream> Body for ReplyBody<R> {
    type Data = Bytes;
    type Error = Incomplete;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Incomplete>>> {
        if let Some(reader) = self.reader.as_mut().filter(|it| !it.tail.is_empty()) {
            return Poll::Ready(Some(Ok(Frame::data(std::mem::take(&mut reader.tail)))));
        }
        let is_forwarded = matches!(self.content, Content::Forwarded(_));
        if is_forwarded && self.gives_way(cx) {
            let why = "the watch has given way to another client's";
            return Poll::Ready(Some(Err(Incomplete(why.into()))));
        }
        while self.must_pause() {
            let pause = self.pause.get_or_insert_with(|| Box::pin(sleep(PAUSE)));
            ready!(pause.as_mut().poll(cx));
            self.pause = None;
        }
        let may_be_shared = matches!(
            self.content,
            Content::Whole(_) | Content::Shared(_) | Content::Text(_) | Content::Events(_)
        );
        let polled = self.poll_content(cx);
        let polled = polled.map_ok(|frame| frame.map_data(|it| self.counted(it, may_be_shared)));
        if let Some(reader) = &mut self.reader {
            reader.set_behind(is_forwarded && polled.is_ready());
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        match &self.content {
            _ if self.tail_bytes() > 0 => false,
            Content::Deferred(text) => text.len() == 0,
            content => matches!(content, Content::Empty),
        }
    }

    fn size_hint(&self) -> SizeHint {
        let length = self
            .content
            .length()
            .map(|it| it + self.tail_bytes() as u64);
        length.map_or_else(SizeHint::default, SizeHint::with_exact)
    }
}

/// Answers OPTIONS, and methods that the endpoint does not know; HEAD is one of them, as in Consul.
pub(crate) fn not_allowed<R: RowStream>(method: &Method, allowed: &[Method]) -> Option<Reply<R>> {
    if allowed.contains(method) {
        return None;
    }
    let reply = match *method {
        Method::OPTIONS => Reply::new(StatusCode::OK, Content::Empty),
        _ => {
            let text = format!("method {method} not allowed");
            Reply::refusal(HttpError::new(StatusCode::METHOD_NOT_ALLOWED, text))
        }
    };
    let names = allowed.iter().fold("OPTIONS".to_string(), |names, method| {
        names + "," + method.as_str()
    });
    let names = HeaderValue::try_from(names).expect("method names are header text");
    Some(reply.header(header::ALLOW, names))
}
