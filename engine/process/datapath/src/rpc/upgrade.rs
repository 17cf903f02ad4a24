//! Serves the native protocol at a server's HTTP address, and on the links that carry it for client agents.
//!
//! ```text
//! client ── upgrade ──► server's HTTP address ────────────────────────────────► Dispatcher
//! client ── upgrade ──► client agent (carrier.rs) ── POST /link/native ───────► Dispatcher
//! ```
//!
//! As at the server port, a client's Hello may name a *lane*. Its connection then moves to an executor of that lane.
//!
//! Invariant: the sender is a client, whatever its Hello claims. It learns no server's address but the leader's.

use std::{
    io,
    pin::Pin,
    rc::{Rc, Weak},
    task::{Context, Poll},
};

use curia_acl::ANONYMOUS_SECRET;
use curia_budget::{Budget, Charge, Kind};
use curia_http::{DetachedConnection, NativeCaller, NativeService};
use curia_link::{LinkBody, LinkCall, LinkRoutes, LocalFuture};
use curia_runtime::{
    dial,
    pacing::{self, Work},
    requester::Requester,
    shares, timer,
    write_buffer::WriteBuffer,
};
use futures_lite::{AsyncRead, StreamExt};
use wire::{Failure, FailureKind, Frame, FrameDecoder, FrameKind, Hello, Role, Token, limits};

use super::{
    carrier::Carrier,
    connection::{client_decoder, next_limited},
    dispatch::{Dispatcher, Serving, refuse},
    listener::{End, HELLO_TIMEOUT, Phase, RpcListener, not_serving},
};
use crate::{reply::forwarded::over_bounds, routing::any_router::AnyRouter, transport::lane::Lane};

/// The internal route that carries one client's frames, after the server's Hello.
pub(super) const ROUTE: &str = "native";
/// The memory of a connection's buffers and tasks, beside that of HTTP; bytes.
pub(super) const CONNECTION_BYTES: usize = 16 * 1024;

type Caller = NativeCaller<AnyRouter>;

/// What serves the upgraded connections of an executor with this gateway and server port.
pub fn service(gateway: &AnyRouter, port: &Rc<RpcListener>) -> NativeService<AnyRouter> {
    match gateway.clone() {
        AnyRouter::Client(router) => Box::new(move |caller, token| {
            let router = router.clone();
            Box::pin(async move { Carrier::open(&router, caller, token).await })
        }),
        AnyRouter::Server(_) => {
            let port = Rc::downgrade(port);
            Box::new(move |caller, token| {
                Box::pin(std::future::ready(accept(&port, caller, token)))
            })
        }
    }
}

fn accept(
    port: &Weak<RpcListener>,
    caller: Caller,
    token: Token,
) -> Result<LocalFuture<'static, ()>, Failure> {
    let stopping = || Failure::new(FailureKind::ShuttingDown, not_serving(&Phase::Stopping));
    let port = port.upgrade().ok_or_else(stopping)?;
    let (_, mut hello) = port.serving_with_hello()?;
    // Each lane would count against that limit, and a client that fits with one connection could exceed it.
    if caller.limits().client_connections_max == usize::MAX {
        hello.lanes = (port.greeter.hello)().lanes;
    }
    let charge = charge()?;
    Ok(Box::pin(async move {
        let address = caller.address();
        let served = async {
            let upgraded = Upgraded {
                opening: Opening::read(&mut caller.input()).await?,
                own: hello,
                token,
                _charge: charge,
            };
            let Some(executor) = port.other_executor_for(&upgraded) else {
                return port.serve_upgraded(caller, upgraded).await;
            };
            if let Some(detached) = caller.detach() {
                let resume = move |port: Rc<RpcListener>| port.spawn_detached(detached, upgraded);
                port.channels.run_on(executor, resume);
            }
            Ok(())
        };
        port.log_end(address, served.await);
    }))
}

/// What a server knows of an upgraded connection before it sends its Hello.
struct Upgraded {
    opening: Opening,
    own: Hello,
    /// The token of the upgrade request.
    token: Token,
    _charge: Charge,
}

/// Draws one connection on the memory budget.
pub(super) fn charge() -> Result<Charge, Failure> {
    let has_room = shares::has_memory_for_connection(&pacing::account(), CONNECTION_BYTES);
    let charge = has_room.then(|| Budget::process().charge(Kind::Connections, CONNECTION_BYTES));
    charge.ok_or_else(|| over_bounds("connections for the memory limit"))
}

/// The first frame of an upgraded connection, and what has arrived after it.
pub(super) struct Opening {
    first: Frame,
    /// `None` unless `first` is the Hello of a client that speaks this protocol version.
    hello: Option<Hello>,
    decoder: FrameDecoder,
}

impl Opening {
    pub(super) async fn read(input: &mut (impl AsyncRead + Unpin)) -> Result<Self, End> {
        pacing::set(Work::Native);
        let mut decoder = client_decoder();
        let first = timer::timeout(HELLO_TIMEOUT, next_limited(input, &mut decoder)).await;
        let ended = || End::Io(std::io::ErrorKind::UnexpectedEof.into());
        let first = first.ok_or(End::Late)??.ok_or_else(ended)?;
        let hello = (first.kind == FrameKind::Hello).then(|| Hello::decode(&first.payload));
        let hello = hello.transpose()?.filter(|hello| {
            hello.role == Role::Client && hello.protocol == limits::PROTOCOL_VERSION
        });
        Ok(Self {
            first,
            hello,
            decoder,
        })
    }

    /// Sends the `own` Hello, or a refusal. Returns what has arrived since the client's Hello, and the token of that
    /// Hello, or else `token`.
    pub(super) fn answer(
        self,
        write_buffer: &Rc<WriteBuffer>,
        own: &Hello,
        token: Token,
    ) -> Result<(FrameDecoder, Token), End> {
        let Some(theirs) = self.hello else {
            let why = format!(
                "an HTTP address takes only the Hello of a client with protocol version {}",
                limits::PROTOCOL_VERSION
            );
            let failure = Failure::new(FailureKind::Forbidden, &*why);
            refuse(write_buffer, &self.first, failure);
            write_buffer.flush();
            return Err(End::Refused(why));
        };
        send_hello(write_buffer, own);
        let brought = Some(theirs.token).filter(|token| !token.is_none());
        Ok((self.decoder, brought.unwrap_or(token)))
    }
}

fn send_hello(write_buffer: &Rc<WriteBuffer>, hello: &Hello) {
    write_buffer.push(|out| dial::frame(FrameKind::Hello, hello.encode()).encode(out));
    write_buffer.flush();
}

impl RpcListener {
    /// Fails unless this server takes clients.
    fn serving_with_hello(&self) -> Result<(Serving, Hello), Failure> {
        let serving = match &*self.phase() {
            Phase::Serving(serving) => serving.clone(),
            phase => return Err(Failure::new(FailureKind::NotMember, not_serving(phase))),
        };
        serving.router.accepts_clients()?;
        let own = self.greeter.greeting(Role::Client).hello;
        let hello = Hello {
            protocol: own.protocol,
            name: own.name,
            datacenter: own.datacenter,
            cluster_id: own.cluster_id,
            shards: own.shards,
            depths: own.depths,
            has_state: true,
            affiliation: self.affiliation(),
            ..Hello::default()
        };
        Ok((serving, hello))
    }

    /// An executor for the lane that a client has named, unless it is this one or no lanes are offered.
    fn other_executor_for(&self, upgraded: &Upgraded) -> Option<u16> {
        let theirs = upgraded.opening.hello.as_ref()?;
        let Lane::Chosen(chosen) = Lane::of_client(theirs) else {
            return None;
        };
        let executor = (upgraded.own.lanes > 1).then(|| self.fronts.for_client_lane(chosen));
        executor.filter(|executor| *executor != self.channels.index())
    }

    /// Starts the task of a connection that another executor has passed on.
    fn spawn_detached(self: Rc<Self>, detached: DetachedConnection, upgraded: Upgraded) {
        let Phase::Serving(serving) = &*self.phase() else {
            return;
        };
        let service = serving.service.clone();
        pacing::spawn(Work::Native, async move {
            let serve = async |caller: Caller| {
                let address = caller.address();
                self.log_end(address, self.serve_upgraded(caller, upgraded).await);
            };
            service.serve_detached(detached, serve).await;
        });
    }

    async fn serve_upgraded(&self, caller: Caller, upgraded: Upgraded) -> Result<(), End> {
        let Upgraded {
            opening,
            own,
            token,
            _charge,
        } = upgraded;
        let input = caller.input();
        let write_buffer = caller.write_buffer()?;
        let (decoder, token) = opening.answer(&write_buffer, &own, token)?;
        let dispatcher = Dispatcher::of_caller(write_buffer, token, caller.requester(), caller);
        self.serve_caller(input, decoder, dispatcher).await
    }

    async fn serve_caller(
        &self,
        mut input: impl AsyncRead + Unpin,
        mut decoder: FrameDecoder,
        dispatcher: Dispatcher,
    ) -> Result<(), End> {
        let result = self.client(&mut input, &mut decoder, &dispatcher).await;
        dispatcher.waiting.cancel_all();
        dispatcher.write_buffer.close();
        result
    }

    /// `others` and [`ROUTE`].
    pub(super) fn with_native_route(
        self: &Rc<Self>,
        others: Rc<dyn LinkRoutes>,
    ) -> Rc<dyn LinkRoutes> {
        let port = Rc::clone(self);
        Rc::new(Routes { port, others })
    }

    /// Answers a call of [`ROUTE`].
    fn carry(self: Rc<Self>, call: LinkCall) -> Result<LinkBody, Failure> {
        pacing::set_account(Some(self.account_at(call.peer.address)));
        let not_linked = || Failure::new(FailureKind::Invalid, "this route needs a link");
        let requester = Requester::behind(call.peer.requester.as_ref().ok_or_else(not_linked)?);
        let ((serving, hello), charge) = (self.serving_with_hello()?, charge()?);
        let (write_buffer, output) = WriteBuffer::carried(Kind::Responses);
        send_hello(&write_buffer, &hello);
        let caller = serving.service.native_caller_of(&call.peer);
        // This server's default token never applies on a link.
        let token = ANONYMOUS_SECRET.into();
        let dispatcher = Dispatcher::of_caller(write_buffer, token, Rc::clone(&requester), caller);
        pacing::spawn(Work::Native, async move {
            let _charge = charge;
            let input = CarriedInput(call.body, requester);
            let served = self.serve_caller(input, client_decoder(), dispatcher).await;
            self.log_end(call.peer.address, served);
        });
        Ok(LinkBody::streamed(output.map(Ok)))
    }
}

/// The requests that a link carries. A read takes all that has arrived, so that an end of the stream is known before the
/// writes in front of it are dispatched.
struct CarriedInput(LinkBody, Rc<Requester>);

impl AsyncRead for CarriedInput {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        let mut filled = 0;
        while filled < buffer.len() {
            match Pin::new(&mut self.0).poll_read(cx, &mut buffer[filled..]) {
                Poll::Pending if filled == 0 => return Poll::Pending,
                Poll::Pending => break,
                Poll::Ready(Ok(read @ 1..)) => filled += read,
                Poll::Ready(end) => {
                    self.1.leave();
                    return Poll::Ready(end.map(|_| filled));
                }
            }
        }
        Poll::Ready(Ok(filled))
    }
}

struct Routes {
    port: Rc<RpcListener>,
    others: Rc<dyn LinkRoutes>,
}

impl LinkRoutes for Routes {
    fn answer(self: Rc<Self>, call: LinkCall) -> LocalFuture<'static, Result<LinkBody, Failure>> {
        match call.name == ROUTE {
            true => Box::pin(std::future::ready(Rc::clone(&self.port).carry(call))),
            false => Rc::clone(&self.others).answer(call),
        }
    }
}
