//! Applies the rules of the HTTP API to the native protocol at an HTTP address.
//!
//! Each request counts as its [equivalent] of the HTTP API, so a configuration needs no rule about the native protocol.
//! As with HTTP, a request that a client agent carries is admitted there, and again by its server.

mod equivalent;

use std::{
    io,
    net::SocketAddr,
    pin::Pin,
    rc::Rc,
    task::{self, Poll},
};

use curia_acl::ANONYMOUS_SECRET;
use curia_config::http_limits::HttpLimits;
use curia_fsm::Refusal;
use curia_gateway::Gateway;
use curia_link::LocalFuture;
use curia_runtime::{
    pacing::{self, Work},
    write_buffer::WriteBuffer,
};
use equivalent::{Equivalent, invalid};
use futures_lite::AsyncRead;
use http::StatusCode;
use wire::{Command, Failure, FailureKind, Frame, FrameKind, Query, QueryBody, Token, WireError};

use super::{
    context::Context, forward::must_stay_local, rate_limit, refused_tokens::NO_SUCH_SECRET,
};
use crate::{
    connection::{
        admission::{Demand, Permit},
        socket::Connection,
    },
    error::HttpError,
    request::class::Class,
};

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

/// What an admitted request is.
#[derive(Clone, Copy, Debug)]
pub struct NativeClass {
    class: Class,
    /// Whether it asks for the cluster's status, which needs no token.
    pub is_status: bool,
}

impl NativeClass {
    /// Whether it is a blocking query.
    pub fn waits(self) -> bool {
        self.class.work == Work::BlockingQuery
    }
}

/// A request's share of the limits of the HTTP API, until it is dropped.
#[derive(Debug)]
pub struct NativePermit {
    _permit: Permit,
}

impl<G: Gateway> NativeCaller<G> {
    /// Its address; `None` on a Unix socket.
    pub fn address(&self) -> Option<SocketAddr> {
        self.connection.address().ok().flatten()
    }

    /// The present limits of the HTTP API.
    pub fn limits(&self) -> HttpLimits {
        self.context.limits()
    }

    /// The write half of an upgraded connection.
    pub fn write_buffer(&self) -> io::Result<Rc<WriteBuffer>> {
        self.connection.write_buffer()
    }

    /// The read half of an upgraded connection. It ends when the service stops, and after the idle timeout.
    pub fn input(&self) -> impl AsyncRead + Unpin + use<G> {
        Input(Rc::clone(&self.context), Rc::clone(&self.connection))
    }

    /// Applies `http_config` and the rate limit to a request with this token, and lets the running task work for its
    /// client.
    pub fn admit(&self, frame: &Frame, token: &Token) -> Result<NativeClass, Failure> {
        let context = &*self.context;
        let counts = context.acl_resolver.is_some() && !token.is_none();
        let account = context.account_of(&self.connection, counts.then(|| token.expose()));
        pacing::set_account(Some(account));
        let (mut is_status, mut query) = (false, None);
        let equivalent = match frame.kind {
            FrameKind::Propose => {
                Equivalent::of_command(&Command::decode(&frame.payload).map_err(invalid)?)?
            }
            FrameKind::Query => {
                let query = query.insert(Query::decode(&frame.payload).map_err(invalid)?);
                is_status = query.body == QueryBody::Status;
                Equivalent::of_query(query)?
            }
            other => return Err(invalid(WireError::Kind(other as u8))),
        };
        // Only blocked endpoints need the path.
        let path = match context.rules.borrow().block_endpoints.is_empty() {
            true => String::new(),
            false => equivalent.path(),
        };
        (context.check_rules(&self.connection, &equivalent.method, &path)).map_err(failure)?;
        if let Some(rated) = equivalent.rated {
            rate_limit::take(context, rated).map_err(failure)?;
        }
        let class = equivalent.class;
        Ok(NativeClass { class, is_status })
    }

    /// On a client agent: acquires the permit of a request of `bytes`.
    pub fn acquire(&self, class: NativeClass, bytes: usize) -> Result<NativePermit, Failure> {
        let demand = match class.waits() {
            true => Demand::BlockingQuery,
            false => Demand::Request(bytes),
        };
        let _permit = self.context.permit(class.class, demand).map_err(failure)?;
        Ok(NativePermit { _permit })
    }

    /// On a client agent: the token with which a request leaves, by the rules for a forwarded HTTP request.
    pub async fn forwarded_token(&self, brought: Token) -> Token {
        let Context { info, gateway, .. } = &*self.context;
        let token = match info.tokens.as_ref() {
            Some(own) if brought.is_none() => {
                (own.now().default).map_or(brought, |default| default.expose().into())
            }
            _ if must_stay_local(info, brought.expose()) => ANONYMOUS_SECRET.into(),
            _ => brought,
        };
        match &self.context.acl_resolver {
            Some(resolver) if resolver.is_unknown(token.expose()) => {
                let found = Box::pin(resolver.bearer_of(gateway, token.expose())).await;
                found.map_or(NO_SUCH_SECRET.into(), |_| token.clone())
            }
            _ => token,
        }
    }

    /// On a client agent: learns from a server's refusal of a request that has left with `token`.
    pub async fn note_refusal(&self, token: &Token, refusal: &Failure) {
        let (gateway, secret) = (&self.context.gateway, token.expose());
        if let Some(resolver) = &self.context.acl_resolver
            && refusal.kind == FailureKind::Forbidden
            && !["", NO_SUCH_SECRET].contains(&secret)
        {
            if Refusal::of(&refusal.message) == Refusal::TokenNotFound("") {
                resolver.note_unknown(gateway, secret).await;
            }
            resolver.note_refused(gateway, secret).await;
        }
    }
}

/// The failure for a refusal by a rule or by a limit.
fn failure(error: HttpError) -> Failure {
    let kind = match error.status {
        StatusCode::FORBIDDEN => FailureKind::Forbidden,
        _ => FailureKind::Busy,
    };
    Failure {
        retry_after_ms: error.retry_after_s.unwrap_or(0) * 1000,
        ..Failure::new(kind, error.text)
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
