//! The dialling end of a link, which sends requests.

use std::rc::Rc;

use bytes::Bytes;
use curia_runtime::{latch::Latch, stream::Stream};
use futures_lite::FutureExt;
use http::Response;
use hyper::client::conn::http2::SendRequest;
use wire::{Failure, FailureKind};

use super::{
    body::LinkBody,
    io::{LinkIo, client},
    request::{LinkRequest, X_CURIA_NOT_ACTED_ON},
};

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

/// A link to one server, for the tasks of one executor. Clones share it. It closes when all clones are
/// dropped and its requests have ended.
///
/// A link does not notice a server that hangs. Its owner sends requests at intervals, and retires it.
#[derive(Clone)]
pub struct Link(Rc<Inner>);

struct Inner {
    sender: SendRequest<LinkBody>,
    server: String,
    retired: Latch,
    closed: Latch,
}

impl Link {
    /// Starts HTTP/2 on a stream whose Hello exchange is complete. `server` names the other end in errors.
    pub async fn over(stream: Stream, server: String) -> Result<Self, String> {
        let closed = Latch::default();
        let handshake = client().handshake(LinkIo::new(stream, closed.clone()));
        let (sender, connection) = handshake.await.map_err(|error| error.to_string())?;
        // Each request reports the connection's error itself.
        glommio::spawn_local(connection).detach();
        Ok(Self(Rc::new(Inner {
            sender,
            server,
            retired: Latch::default(),
            closed,
        })))
    }

    /// The server's name in errors.
    pub fn server(&self) -> &str {
        &self.0.server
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
        let body = LinkBody::from(Bytes::clone(&request.body));
        self.send_streamed(request, body).await
    }

    /// As [`send`](Self::send), with `body` in place of the request's own.
    pub async fn send_streamed(
        &self,
        request: &LinkRequest,
        body: LinkBody,
    ) -> Result<Response<LinkBody>, LinkError> {
        let server = &self.0.server;
        let closed = || LinkError::NotActedOn(format!("the link to server {server} is closed"));
        if self.0.closed.is_set() {
            return Err(closed());
        }
        let request = request.to_http(body)?;
        match self.0.sender.clone().try_send_request(request).await {
            Ok(response) if response.headers().contains_key(X_CURIA_NOT_ACTED_ON) => {
                self.retire();
                let why = format!("server {server} is shutting down");
                Err(LinkError::NotActedOn(why))
            }
            Ok(response) => Ok(response.map(LinkBody::of)),
            Err(error) if error.message().is_some() => {
                self.close();
                Err(closed())
            }
            Err(error) => Err(self.lost(&error.into_error())),
        }
    }

    /// The error of a request that was sent and not answered completely.
    pub(super) fn lost(&self, cause: &dyn std::fmt::Display) -> LinkError {
        LinkError::OutcomeUnknown(format!(
            "rpc error making call: server {} did not answer ({cause}); it may have acted on the request",
            self.0.server
        ))
    }
}
