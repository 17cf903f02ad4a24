//! The requests of native clients, and their connections to an HTTP address.
//!
//! As with HTTP, a request that a client agent carries is admitted there, and again by its server.

pub(crate) mod admit;
mod audit;
mod equivalent;
pub(crate) mod request;

use std::{
    io,
    net::SocketAddr,
    pin::Pin,
    rc::Rc,
    task::{self, Poll},
};

use curia_config::http_limits::HttpLimits;
use curia_gateway::{Gateway, metrics::Meter};
use curia_link::LocalFuture;
use curia_runtime::{requester::Requester, write_buffer::WriteBuffer};
use futures_lite::AsyncRead;
use wire::{Failure, Token};

use super::{context::Context, outgoing_token::OutgoingToken};
use crate::connection::{detached::DetachedConnection, socket::Connection};

/// Decides on an upgrade with the token of its request, and returns what then serves the connection. A failure of
/// the kind `Invalid` means that the servers are too old for it.
pub type NativeService<G> = Box<
    dyn Fn(
        NativeCaller<G>,
        Token,
    ) -> LocalFuture<'static, Result<LocalFuture<'static, ()>, Failure>>,
>;

/// The sender of native requests on an upgraded connection, or on a link that carries one.
pub struct NativeCaller<G: Gateway> {
    pub(crate) context: Rc<Context<G>>,
    pub(crate) connection: Rc<Connection>,
}

impl<G: Gateway> NativeCaller<G> {
    /// Takes an upgraded connection for [another executor](crate::HttpService::serve_detached); `None` if the process has
    /// no descriptor left.
    ///
    /// # Panics
    /// If the connection has TLS and a [write half](Self::write_buffer).
    pub fn detach(self) -> Option<DetachedConnection> {
        self.connection.detach(None)
    }

    /// Its address; `None` on a Unix socket.
    pub fn address(&self) -> Option<SocketAddr> {
        self.connection.address().ok().flatten()
    }

    /// The present limits of the HTTP API.
    pub fn limits(&self) -> HttpLimits {
        self.context.limits()
    }

    /// The metrics of its executor.
    pub fn meter(&self) -> &Meter {
        &self.context.meter
    }

    /// The write half of an upgraded connection.
    pub fn write_buffer(&self) -> io::Result<Rc<WriteBuffer>> {
        self.connection.write_buffer()
    }

    /// Tells whether the client of an upgraded connection is gone.
    pub fn requester(&self) -> Rc<Requester> {
        self.connection.native_requester()
    }

    /// The read half of an upgraded connection. It ends when the service stops, and after the idle timeout.
    pub fn input(&self) -> impl AsyncRead + Unpin + use<G> {
        Input(Rc::clone(&self.context), Rc::clone(&self.connection))
    }

    /// On a client agent: the token with which a request leaves.
    pub fn outgoing_token(&self, brought: Option<&str>) -> Token {
        let token = OutgoingToken::choose(&self.context.info, brought, false);
        token.map_or_else(Token::none, |it| it.expose().into())
    }
}

struct Input<G: Gateway>(Rc<Context<G>>, Rc<Connection>);

impl<G: Gateway> AsyncRead for Input<G> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut task::Context<'_>,
        buffer: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        match self.0.stopping.has_begun() {
            true => Poll::Ready(Ok(0)),
            false => self.1.poll_read_upgraded(cx, buffer),
        }
    }
}
