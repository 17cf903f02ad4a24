//! The dialling end of a link, which sends requests.

use std::{cell::OnceCell, rc::Rc, time::Duration};

use bytes::Bytes;
use curia_runtime::{LocalFuture, latch::Latch, owned_task::OwnedTask, stream::Stream, timer};
use futures_lite::FutureExt;
use http::{HeaderValue, Response};
use http_body_util::BodyExt;
use hyper::client::conn::http2::SendRequest;
use wire::{Failure, FailureKind, KvRow};

use super::{
    body::LinkBody,
    compact::{
        FETCH_ROUTE, OPEN_ROUTE, TAKES_KV, TAKES_STORED,
        client::{Client, Outcome},
    },
    io::{LinkIo, client},
    kv::{KvRequest, KvResult},
    request::{LinkRequest, X_CURIA_NOT_ACTED_ON},
    traffic::{PING_ROUTE, Traffic},
};

/// How long a link may be quiet before its server is [in doubt](Link::is_in_doubt).
pub(super) const DOUBTED_AFTER: Duration = Duration::from_millis(500);

/// Why a request has no response. The text is for the user.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LinkError {
    /// No server has acted on the request, so it may be sent again.
    #[error("{0}")]
    NotActedOn(String),
    /// The server may have acted on the request.
    #[error("{0}")]
    OutcomeUnknown(String),
}

impl From<LinkError> for Failure {
    fn from(error: LinkError) -> Self {
        match error {
            LinkError::NotActedOn(why) => Self::new(FailureKind::NotMember, why),
            LinkError::OutcomeUnknown(why) => Self::new(FailureKind::OutcomeUnknown, why),
        }
    }
}

/// What a server answers.
pub enum Answer {
    /// An HTTP response.
    Response(Response<LinkBody>),
    /// The result of a [`KvRequest`], which the caller renders.
    Kv(KvResult<KvRow>),
}

impl Answer {
    /// The answer to a request that was sent as HTTP.
    pub(super) fn into_response(self) -> Result<Response<LinkBody>, LinkError> {
        match self {
            Self::Response(response) => Ok(response),
            Self::Kv(_) => Err(LinkError::OutcomeUnknown(
                "the server answered an HTTP request with the result of a KV command".into(),
            )),
        }
    }
}

/// A link to one server, for the tasks of one executor. Clones share it. It closes when all clones are
/// dropped and its requests have ended.
///
/// A link does not notice a server that hangs. Its owner watches its [`Traffic`], and retires it.
#[derive(Clone)]
pub struct Link(Rc<Inner>);

impl PartialEq for Link {
    fn eq(&self, other: &Self) -> bool {
        Rc::ptr_eq(&self.0, &other.0)
    }
}

struct Inner {
    sender: SendRequest<LinkBody>,
    server: String,
    retired: Latch,
    closed: Latch,
    traffic: Rc<Traffic>,
    compact: Rc<Client>,
    /// The task that reads the compact stream.
    compact_task: OnceCell<OwnedTask>,
}

impl Drop for Inner {
    fn drop(&mut self) {
        // An open stream would keep the connection.
        self.compact.close();
    }
}

impl Link {
    /// Starts HTTP/2 on a stream whose Hello exchange is complete. `server` names the other end in errors.
    pub fn over(stream: Stream, server: String) -> LocalFuture<'static, Result<Self, String>> {
        Box::pin(async move {
            let closed = Latch::default();
            let traffic = Rc::new(Traffic::new());
            let mut io = LinkIo::new(stream, closed.clone());
            io.0.traffic = Some(Rc::clone(&traffic));
            let handshake = client().handshake(io);
            let (sender, connection) = handshake.await.map_err(|error| error.to_string())?;
            // Each request reports the connection's error itself.
            curia_runtime::spawn_local(connection).detach();
            Ok(Self(Rc::new(Inner {
                sender,
                server,
                retired: Latch::default(),
                closed,
                traffic,
                compact: Rc::default(),
                compact_task: OnceCell::new(),
            })))
        })
    }

    /// Opens the compact stream, which short requests take once the server has accepted it. They then share one
    /// flow-control window, which suits a near server only.
    pub fn open_compact_stream(&self) {
        let (compact, closed) = (Rc::clone(&self.0.compact), self.0.closed.clone());
        self.0.compact_task.get_or_init(|| {
            let mut request = LinkRequest::internal(OPEN_ROUTE, Bytes::new(), false);
            let yes = HeaderValue::from_static("true");
            request.headers.insert(TAKES_STORED, yes);
            let request = request.to_http(compact.requests()).expect("a valid path");
            let opened = self.0.sender.clone().send_request(request);
            OwnedTask::spawn(async move {
                match opened.await {
                    Ok(response) if response.status().is_success() => {
                        let takes_kv = response.headers().contains_key(TAKES_KV);
                        let responses = LinkBody::of(response.into_body());
                        compact.run(responses, takes_kv).await;
                        closed.set();
                    }
                    _ => compact.close(),
                }
            })
        });
    }

    /// The server's name in errors.
    pub fn server(&self) -> &str {
        &self.0.server
    }

    /// What waits on this link.
    pub fn traffic(&self) -> &Traffic {
        &self.0.traffic
    }

    /// Sends a ping unless one is unanswered, and waits until the server sends anything.
    pub async fn ping(&self) {
        let unanswered = self.0.traffic.ping.borrow().clone();
        let answered = unanswered.unwrap_or_else(|| {
            let request = LinkRequest::internal(PING_ROUTE, Bytes::new(), true);
            let request = request.to_http(LinkBody::default()).expect("a valid path");
            let sent = self.0.sender.clone().send_request(request);
            curia_runtime::spawn_local(async { drop(sent.await) }).detach();
            self.0
                .traffic
                .ping
                .borrow_mut()
                .insert(Latch::default())
                .clone()
        });
        answered.wait().await;
    }

    /// Sends a ping, and waits for its own response, whereas any received byte ends [`Self::ping`].
    pub async fn round_trip(&self) -> Result<(), LinkError> {
        let request = LinkRequest::internal(PING_ROUTE, Bytes::new(), true);
        self.send_streamed(&request, LinkBody::default())
            .await
            .map(drop)
    }

    /// Whether the server may have fallen silent unnoticed. A write that is sent to it could not go to another.
    pub fn is_in_doubt(&self) -> bool {
        self.0.traffic.ping.borrow().is_some() || self.0.traffic.quiet_for() >= DOUBTED_AFTER
    }

    /// Waits until the server answers a ping or the link is unusable, but at most for `patience`.
    pub async fn resolve_doubt(&self, patience: Duration) {
        let _in_flight = self.0.traffic.begin_short_request();
        timer::timeout(patience, self.unusable().or(self.ping())).await;
    }

    /// Whether new requests should use this link: it is neither retired nor closed.
    pub fn is_usable(&self) -> bool {
        !self.0.retired.is_set() && !self.0.closed.is_set()
    }

    /// Waits until the link is no longer usable.
    pub async fn unusable(&self) {
        self.0.retired.wait().or(self.0.closed.wait()).await;
    }

    /// Moves the reads of [`exchange`](super::exchange) to another link. Writes in flight keep waiting for
    /// their responses.
    pub fn retire(&self) {
        self.0.retired.set();
    }

    /// Closes the connection, which fails all requests in flight.
    pub fn close(&self) {
        self.0.closed.set();
    }

    /// Sends a request once, and returns when the head of its response has arrived. Dropping the future or
    /// the response cancels a read.
    pub async fn send(&self, request: &LinkRequest) -> Result<Response<LinkBody>, LinkError> {
        self.ask(request, None).await?.into_response()
    }

    /// As [`send`](Self::send). `kv` says the same as `request`, and is sent in its place if the server takes it.
    pub async fn ask(
        &self,
        request: &LinkRequest,
        kv: Option<&KvRequest<'_>>,
    ) -> Result<Answer, LinkError> {
        // Many blocking queries end at once, and streams of their own share a result instead of copying it.
        let is_short = request.wait_until.is_none() && !self.0.closed.is_set();
        let _in_flight = is_short.then(|| self.0.traffic.begin_short_request());
        let Some(mut call) = is_short.then(|| self.0.compact.call(request, kv)).flatten() else {
            let body = LinkBody::from(Bytes::clone(&request.body));
            let sent = Box::pin(self.send_streamed(request, body));
            return sent.await.map(Answer::Response);
        };
        let response = match call.outcome().await {
            Outcome::Kv(result) => return Ok(Answer::Kv(result)),
            Outcome::Response(response) => response,
            Outcome::Held => Box::pin(self.fetch(call.id)).await?,
            Outcome::NotSent => return Err(self.closed()),
            Outcome::Lost(why) => return Err(self.lost(&why)),
        };
        self.unless_refused(response).map(Answer::Response)
    }

    /// As [`send`](Self::send), with `body` in place of the request's own.
    pub async fn send_streamed(
        &self,
        request: &LinkRequest,
        body: LinkBody,
    ) -> Result<Response<LinkBody>, LinkError> {
        self.unless_refused(self.on_own_stream(request, body).await?)
    }

    /// Fetches a held response. The server has acted on its request, whatever happens to this one.
    async fn fetch(&self, id: u64) -> Result<Response<LinkBody>, LinkError> {
        let request = LinkRequest::internal(&format!("{FETCH_ROUTE}{id}"), Bytes::new(), false);
        match self.on_own_stream(&request, LinkBody::default()).await {
            Err(LinkError::NotActedOn(why)) => Err(self.lost(&why)),
            fetched => fetched,
        }
    }

    async fn on_own_stream(
        &self,
        request: &LinkRequest,
        body: LinkBody,
    ) -> Result<Response<LinkBody>, LinkError> {
        if self.0.closed.is_set() {
            return Err(self.closed());
        }
        let request = request.to_http(body)?;
        let in_flight = self.0.traffic.begin_stream();
        let counted = move |error: hyper::Error| {
            let _until_the_body_is_dropped = &in_flight;
            error
        };
        match self.0.sender.clone().try_send_request(request).await {
            Ok(response) => Ok(response.map(|body| LinkBody::of(body.map_err(counted)))),
            Err(error) if error.message().is_some() => {
                self.close();
                Err(self.closed())
            }
            Err(error) => Err(self.lost(&error.into_error())),
        }
    }

    /// Turns the refusal of a stopping server into an error, and retires the link.
    fn unless_refused(
        &self,
        response: Response<LinkBody>,
    ) -> Result<Response<LinkBody>, LinkError> {
        if response.status().is_success() || !response.headers().contains_key(X_CURIA_NOT_ACTED_ON)
        {
            return Ok(response);
        }
        self.retire();
        let why = format!("server {} is shutting down", self.0.server);
        Err(LinkError::NotActedOn(why))
    }

    fn closed(&self) -> LinkError {
        LinkError::NotActedOn(format!("the link to server {} is closed", self.0.server))
    }

    /// The error of a request that was sent and not answered completely.
    pub(super) fn lost(&self, cause: &dyn std::fmt::Display) -> LinkError {
        LinkError::OutcomeUnknown(format!(
            "rpc error making call: server {} did not answer ({cause}); it may have acted on the request",
            self.0.server
        ))
    }
}
