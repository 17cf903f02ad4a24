//! Serves the requests of one HTTP/1 connection.
//!
//! [Plain requests](crate::request::plain) are read and answered here. Any other input goes to hyper, which has the
//! connection until it has sent a response and needs more input. Both call [`reply_to`].
//!
//! Invariant: a connection that waits for a request, or for the result of a plain one, has no I/O buffer.

use std::{
    cell::Cell,
    convert::Infallible,
    future::poll_fn,
    io,
    mem::MaybeUninit,
    net::SocketAddr,
    pin::Pin,
    rc::Rc,
    task::{self, Poll, ready},
    time::Instant,
};

use curia_budget::{Budget, Charge, ClientId, Kind};
use curia_config::http_limits::{
    BUFFER_BYTES_MAX, HEADERS_MAX, LINGER_BYTES_MAX, USUAL_HEADER_BYTES_MAX,
};
use curia_gateway::Gateway;
use curia_link::HyperIo;
use curia_runtime::{
    fd_limit::Descriptor,
    pacing::{self, Work},
    reactor::yield_round,
    shares::{self, Limit, Rank},
    stream::Stream,
    timer::sleep,
};
use http::{HeaderValue, Request, StatusCode, header};
use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use socket2::Socket;

use crate::{
    beyond_limit,
    connection::{
        detached::{DetachedConnection, Lasting, Mobility},
        socket::{Connection, LentConnection, Phase},
    },
    handler::{context::Context, native::NativeCaller},
    request::{
        body::Upload,
        class,
        plain::{Parser, PlainRequest},
    },
    serve::{HttpService, reply_to, respond, target_of},
};

/// Requests that are served without waiting for input before other tasks run.
const REQUESTS_PER_YIELD: u32 = 16;
/// The memory of hyper's buffers and of the head that it has parsed, bytes.
const HYPER_BYTES: usize = 32 * 1024;
/// The factor by which the room for a long head grows, up to its limit.
const HEADER_GROWTH: usize = 4;
/// The memory of a plain request is rounded down to a multiple of this, bytes. So a short request does not write to the
/// budget, which all executors share.
const COUNTED_STEP_BYTES: usize = 1024;

const FULL: &[u8] = b"HTTP/1.1 503 Service Unavailable\r\n\
    Content-Type: text/plain; charset=utf-8\r\nRetry-After: 1\r\nConnection: close\r\n\
    Content-Length: 63\r\n\r\n\
    Too many connections to this server, try again or elsewhere now";

const NO_MEMORY: &[u8] = b"HTTP/1.1 503 Service Unavailable\r\n\
    Content-Type: text/plain; charset=utf-8\r\nRetry-After: 1\r\nConnection: close\r\n\
    Content-Length: 84\r\n\r\n\
    Too many connections to this server for its memory limit, try again or elsewhere now";

/// The response to a client with too many connections. The text is Consul's.
const TOO_MANY_OF_CLIENT: &[u8] = b"HTTP/1.1 429 Too Many Requests\r\n\
    Content-Type: text/plain\r\nConnection: close\r\nContent-Length: 81\r\n\r\n\
    Your IP is issuing too many concurrent connections, please rate limit your calls\n";

const LATE: &str = "HTTP/1.1 408 Request Timeout\r\n\
    Content-Type: text/plain; charset=utf-8\r\nConnection: close\r\n\
    Content-Length: 40\r\n\r\n\
    Request header was not received in time.";

/// What a connection has received.
#[expect(clippy::large_enum_variant, reason = "the large one is the usual one")]
enum Input {
    /// A request that is handled without hyper, and its length in bytes.
    Plain(PlainRequest, usize),
    /// Input that hyper must parse. It has not been consumed.
    Other,
    /// A request that a front is to serve. It has not been consumed.
    Lasting(Lasting),
    /// The end of the input, with the error that has caused it, if any.
    End(Option<String>),
}

/// A connection that counts for its client, and is not served yet.
pub struct Accepted(Rc<Connection>, Descriptor, ClientId);

impl Accepted {
    /// The connection's client, identified by its address, since no token is known yet.
    pub fn client(&self) -> ClientId {
        self.2
    }
}

impl<G: Gateway> HttpService<G> {
    /// Serves one connection to its end: spawn it as a task of its own. Returns the connection instead if it is
    /// [shed](Self::shed) or [passed on](Self::pass_on_lasting).
    pub fn serve_connection(
        &self,
        stream: Stream,
    ) -> impl Future<Output = Option<DetachedConnection>> + 'static {
        let connection = Connection::new(stream, self.0.connections.clock());
        self.serve_accepted(self.counted(connection, Descriptor::Ordinary))
    }

    /// Counts a connection for its client; [`Self::serve_accepted`] must follow. It does not wait for the
    /// connection's task, because in a flood most connections are those whose tasks have not run yet.
    ///
    /// # Errors
    /// When the kernel gives no ring.
    pub fn accept(
        &self,
        detached: DetachedConnection,
        descriptor: Descriptor,
    ) -> io::Result<Accepted> {
        let connection = detached.attach(self.0.connections.clock())?;
        Ok(self.counted(connection, descriptor))
    }

    fn counted(&self, connection: Connection, descriptor: Descriptor) -> Accepted {
        let connection = Rc::new(connection);
        let account = self.0.meter.account("", connection.client_ip());
        let client = account.id();
        connection.count_for(account);
        Accepted(connection, descriptor, client)
    }

    /// As [`Self::serve_connection`], for a connection that [`Self::accept`] has counted.
    pub fn serve_accepted(
        &self,
        accepted: Accepted,
    ) -> impl Future<Output = Option<DetachedConnection>> + use<G> {
        serve(self.0.clone(), accepted.0, accepted.1)
    }

    /// Serves the requests that a standby in this process relays for `client`.
    pub fn serve_relayed(
        &self,
        stream: Stream,
        client: Option<SocketAddr>,
    ) -> impl Future<Output = Option<DetachedConnection>> + 'static {
        let mut connection = Connection::new(stream, self.0.connections.clock());
        connection.relayed_for = client.map(Box::new);
        connection.mobility.set(Mobility::Fixed);
        self.serve_accepted(self.counted(connection, Descriptor::Ordinary))
    }

    /// Serves a connection that was upgraded on another executor, under the limits and timeouts of this one. Beyond a
    /// limit the connection is closed, because its client no longer reads HTTP.
    pub async fn serve_detached(
        &self,
        detached: DetachedConnection,
        serve: impl AsyncFnOnce(NativeCaller<G>),
    ) -> Option<()> {
        let context = Rc::clone(&self.0);
        let Accepted(connection, descriptor, _) =
            self.accept(detached, Descriptor::Ordinary).ok()?;
        let _registered = context.connections.register(&connection)?;
        if admit(&context, &connection, descriptor).is_err() {
            self.count_refused_connection();
            return None;
        }
        let _charge = Budget::process().charge(Kind::Connections, connection.memory_bytes());
        connection.share.set_rank(Rank::Session);
        connection.keep_client().ok()?;
        serve(NativeCaller {
            context,
            connection,
        })
        .await;
        Some(())
    }

    /// Tells a client that it has too many connections, and ends this one.
    pub fn turn_away(&self, stream: Stream) -> impl Future<Output = ()> + 'static {
        let context = self.0.clone();
        async move {
            let connection = Rc::new(Connection::new(stream, context.connections.clock()));
            if let Some(_registered) = context.connections.register(&connection) {
                refuse(&context, &connection, TOO_MANY_OF_CLIENT).await;
            }
        }
    }

    /// Closes connections of the heaviest client to free a descriptor for `socket`. Returns whether it has freed any.
    pub fn make_room_for(&self, socket: &Socket) -> bool {
        let address = socket.peer_addr().ok().and_then(|it| it.as_socket());
        let ip = address.map(|it| it.ip().to_canonical());
        shares::free_descriptors_for(&self.0.meter.account("", ip))
    }

    /// Counts a connection that its acceptor closes at a limit.
    pub fn count_refused_connection(&self) {
        let refused = &self.0.load.connections_refused;
        refused.set(refused.get() + 1);
    }

    /// Tells a client that the server has too many connections, without waiting. The caller closes the socket.
    pub fn refuse_at_once(&self, socket: &Socket) {
        self.count_refused_connection();
        let flags = libc::MSG_DONTWAIT | libc::MSG_NOSIGNAL;
        // Closing with the request unread would send a reset, which overtakes the response.
        let _ = socket.recv_with_flags(&mut [MaybeUninit::uninit(); 4096], flags);
        let _ = socket.send_with_flags(FULL, flags);
    }
}

/// Makes room for a new connection, or returns the limit that it exceeds.
fn admit<G: Gateway>(
    context: &Context<G>,
    connection: &Rc<Connection>,
    descriptor: Descriptor,
) -> Result<(), Limit> {
    if descriptor == Descriptor::Reserved {
        return Err(Limit::Descriptors);
    }
    let account = || context.meter.account("", connection.client_ip());
    if context.load.connections.get() > context.limits().connections_max
        && !shares::make_room(Limit::HttpConnections, &account(), Rank::Idle, 1)
    {
        return Err(Limit::HttpConnections);
    }
    if !Budget::process().has_room(Kind::Connections)
        && !connection
            .share
            .may_grow(&account(), connection.memory_bytes())
    {
        return Err(Limit::ConnectionMemory);
    }
    Ok(())
}

/// Refuses a connection beyond `limit`, unless its request [may pass](beyond_limit). Returns whether it was refused.
async fn refuse_beyond<G: Gateway>(
    context: &Context<G>,
    connection: &Connection,
    limit: Limit,
) -> bool {
    let account = context.meter.account("", connection.client_ip());
    if beyond_limit::admits(connection, account, limit).await {
        connection.mobility.set(Mobility::Fixed);
        return false;
    }
    connection.share.set_rank(Rank::Idle);
    match limit {
        Limit::ConnectionMemory => refuse(context, connection, NO_MEMORY).await,
        Limit::Descriptors => {
            // The descriptor is one of the few reserved ones, so the server does not wait for the client to close.
            connection.cut_reading();
            refuse(context, connection, FULL).await;
        }
        _ => refuse(context, connection, FULL).await,
    }
    true
}

async fn serve<G: Gateway>(
    context: Rc<Context<G>>,
    connection: Rc<Connection>,
    descriptor: Descriptor,
) -> Option<DetachedConnection> {
    let _registered = context.connections.register(&connection)?;
    let (budget, own_bytes) = (Budget::process(), connection.memory_bytes());
    let exceeded = admit(&context, &connection, descriptor).err();
    if let Some(limit) = exceeded
        && Box::pin(refuse_beyond(&context, &connection, limit)).await
    {
        return None;
    }
    if context.auditor.get().is_some_and(|it| it.covers(true)) {
        connection.keep_client().ok()?;
    }
    let mut charge = budget.charge(Kind::Connections, own_bytes);
    let (mut parser, mut in_a_row) = (Parser::default(), 0);
    let error = 'requests: loop {
        pacing::set(Work::KeyRequest);
        let input = poll_fn(|cx| {
            let polled = poll_input(&context, &connection, &mut parser, cx);
            in_a_row = if polled.is_ready() { in_a_row + 1 } else { 0 };
            polled
        });
        // No other `await` is within the `match`, or the task would keep a second copy of the request.
        let (parts, mut body, is_last) = 'plain: {
            match input.await {
                Input::Plain(request, bytes) => {
                    charge.set(own_bytes + bytes / COUNTED_STEP_BYTES * COUNTED_STEP_BYTES);
                    let body = Upload::sized(request.body, request.missing_bytes);
                    break 'plain (request.parts, body, request.is_last || exceeded.is_some());
                }
                Input::End(error) => break 'requests error,
                Input::Lasting(lasting) => match pass_on(&connection, lasting) {
                    Some(detached) => return Some(detached),
                    None => continue 'requests,
                },
                Input::Other => {}
            }
            let served = Box::pin(serve_other(&context, &connection, &mut charge)).await;
            let Ok(ended) = served else {
                Box::pin(refuse(&context, &connection, NO_MEMORY)).await;
                return None;
            };
            charge.set(own_bytes);
            connection.share.set_bytes(own_bytes);
            let upgraded = connection.upgraded.take();
            if let Some(native) = upgraded.filter(|_| matches!(ended, Some(Ok(())))) {
                connection.share.set_rank(Rank::Session);
                native.await;
                return None;
            }
            if let Some(ended) = ended {
                break 'requests ended.err().map(|error| error.to_string());
            }
            match shed(&context, &connection) {
                Some(detached) => return Some(detached),
                None => continue 'requests,
            }
        };
        let (sending, is_last, is_refused) = {
            let target = target_of(&context, &parts);
            let (mut reply, guards) =
                reply_to(&context, &connection, &parts, &target, &mut body).await;
            if is_last {
                reply = reply.header(header::CONNECTION, HeaderValue::from_static("close"));
            }
            let is_last = reply.ends_connection();
            let is_refused = reply.status == StatusCode::TOO_MANY_REQUESTS;
            (
                context.sender.send(&connection, reply, guards),
                is_last,
                is_refused,
            )
        };
        drop((parts.uri, body));
        parser.recycle(parts.headers);
        let sent = sending.await;
        if is_last || sent.is_err() {
            break sent.err().map(|error| error.to_string());
        }
        connection.flushed();
        if let Some(detached) = shed(&context, &connection) {
            return Some(detached);
        }
        if is_refused {
            sleep(context.load.pause_after_refusal(Instant::now())).await;
        }
        if in_a_row >= REQUESTS_PER_YIELD {
            in_a_row = 0;
            yield_round().await;
        }
    };
    let header_bytes_max = context.rules.borrow().header_bytes_max();
    Box::pin(end(&connection, error, header_bytes_max)).await;
    None
}

fn poll_input<G: Gateway>(
    context: &Context<G>,
    connection: &Connection,
    parser: &mut Parser,
    cx: &mut task::Context<'_>,
) -> Poll<Input> {
    let read = connection.poll_read_with(cx, usize::MAX, |bytes| {
        if bytes.is_empty() {
            return (Input::End(None), 0);
        }
        if context.load.passes_on_lasting.get()
            && connection.mobility.get() == Mobility::Free
            && let Some(lasting) = class::lasting(bytes)
        {
            return (Input::Lasting(lasting), 0);
        }
        match parser
            .parse(bytes)
            .filter(|_| !context.uses_only_hyper.get())
        {
            Some((request, taken)) => (Input::Plain(request, taken), taken),
            None => (Input::Other, 0),
        }
    });
    Poll::Ready(ready!(read).unwrap_or_else(|error| Input::End(Some(error.to_string()))))
}

/// Detaches a connection that is between two requests, if this executor is to pass one to another.
fn shed<G: Gateway>(context: &Context<G>, connection: &Connection) -> Option<DetachedConnection> {
    let to_shed = &context.load.connections_to_shed;
    let may_move = || match connection.mobility.get() {
        Mobility::Free => true,
        Mobility::BetweenFronts => context.load.sheds_to_front.get(),
        Mobility::Fixed => false,
    };
    if to_shed.get() == 0 || !may_move() || !connection.is_at_rest() {
        return None;
    }
    to_shed.set(to_shed.get() - 1);
    connection.detach(None)
}

/// Detaches a connection before its `lasting` request. After `None` this executor serves the request.
#[cold]
fn pass_on(connection: &Connection, lasting: Lasting) -> Option<DetachedConnection> {
    connection.mobility.set(Mobility::BetweenFronts);
    // The front would take it for a new connection, and might refuse the monitor of a lock.
    if !Budget::process().has_room(Kind::Connections) {
        return None;
    }
    connection.detach(Some(lasting))
}

/// Charges hyper's buffers, and lets it serve [`Input::Other`]. The buffers grow only for a long head, because bodies
/// would fill them too.
async fn serve_other<G: Gateway>(
    context: &Rc<Context<G>>,
    connection: &Rc<Connection>,
    charge: &mut Charge,
) -> Result<Option<hyper::Result<()>>, Limit> {
    let longest = context.rules.borrow().header_bytes_max();
    let mut header_bytes_max = longest.min(USUAL_HEADER_BYTES_MAX);
    let mut more_bytes = HYPER_BYTES;
    loop {
        let account = || context.meter.account("", connection.client_ip());
        if !charge.has_room() && !connection.share.may_grow(&account(), more_bytes) {
            return Err(Limit::ConnectionMemory);
        }
        charge.set(charge.bytes() + more_bytes);
        connection.share.set_bytes(charge.bytes());
        let ended = serve_with_hyper(context, connection, header_bytes_max).await;
        if header_bytes_max == longest || !is_head_too_long(&ended) {
            return Ok(ended);
        }
        let larger = longest.min(HEADER_GROWTH * header_bytes_max);
        // In each direction.
        more_bytes = 2 * (larger - header_bytes_max);
        header_bytes_max = larger;
        connection.forget_unreadable();
    }
}

fn is_head_too_long(ended: &Option<hyper::Result<()>>) -> bool {
    matches!(ended, Some(Err(error)) if error.is_parse_too_large())
}

/// Lets hyper serve at least one request. Returns its result if the connection has ended. A head that is too long stays
/// unread.
async fn serve_with_hyper<G: Gateway>(
    context: &Rc<Context<G>>,
    connection: &Rc<Connection>,
    header_bytes_max: usize,
) -> Option<hyper::Result<()>> {
    let (is_kept_alive, waits_for_input) = (&Cell::new(false), &Cell::new(false));
    let service = service_fn(|request: Request<Incoming>| {
        is_kept_alive.set(false);
        async move {
            let (parts, body) = request.into_parts();
            let mut body = Upload::new(body, &parts.headers);
            let target = target_of(context, &parts);
            let response = respond(context, connection, &parts, &target, &mut body).await;
            // Without this header the request's body has been read, so the next byte starts a request.
            is_kept_alive.set(!response.headers().contains_key(header::CONNECTION));
            Ok::<_, Infallible>(response)
        }
    });
    let io = HyperIo(LentConnection {
        connection,
        waits_for_input,
    });
    // hyper's own limit is the same. Setting it would move two arrays to the heap for each request.
    const _: () = assert!(HEADERS_MAX == 100);
    let mut served = http1::Builder::new()
        .title_case_headers(true)
        .auto_date_header(false)
        // A client that has sent its request may close its sending side and still get its response.
        .half_close(true)
        .max_buf_size(header_bytes_max + (BUFFER_BYTES_MAX - USUAL_HEADER_BYTES_MAX))
        .max_header_size(header_bytes_max)
        .header_read_timeout(None)
        .serve_connection(io, service);
    let is_between_requests = || {
        is_kept_alive.get()
            && waits_for_input.get()
            && connection.is_at_rest()
            && !context.uses_only_hyper.get()
    };
    let ended = poll_fn(|cx| {
        waits_for_input.set(false);
        match Pin::new(&mut served).poll(cx) {
            Poll::Pending if is_between_requests() => Poll::Ready(None),
            polled => polled.map(Some),
        }
    });
    let ended = ended.await;
    // After an upgrade, what follows the request is the native protocol's.
    let upgraded = connection.upgraded.take();
    if ended.is_none() || upgraded.is_some() || is_head_too_long(&ended) {
        connection.unread(&served.into_parts().read_buf);
    }
    connection.upgraded.set(upgraded);
    ended
}

async fn refuse<G: Gateway>(context: &Context<G>, connection: &Connection, response: &[u8]) {
    let refused = &context.load.connections_refused;
    refused.set(refused.get() + 1);
    if connection.send([response]).await.is_ok() {
        connection.close(LINGER_BYTES_MAX).await;
    }
}

/// Closes a connection, after a response if its last request was late or malformed.
async fn end(connection: &Connection, error: Option<String>, header_bytes_max: usize) {
    if let Some(error) = &error {
        log::debug!(target: "agent.http", "connection ended: error={error}");
    }
    let response = match (connection.late_in(), connection.unreadable()) {
        (Some(Phase::Header), _) => LATE.into(),
        (_, Some(status)) => malformed(status, &error.unwrap_or_default(), header_bytes_max),
        _ => String::new(),
    };
    if connection.send([response.as_bytes()]).await.is_ok() {
        connection.close(LINGER_BYTES_MAX).await;
    }
}

/// The response to a request that hyper could not parse.
fn malformed(status: u16, why: &str, header_bytes_max: usize) -> String {
    let status = StatusCode::from_u16(status).unwrap_or(StatusCode::BAD_REQUEST);
    let text = match status {
        StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE => format!(
            "Request header too large: at most {header_bytes_max} bytes, request line included, and \
             {HEADERS_MAX} headers. See http_config.max_header_bytes in the agent's configuration."
        ),
        _ => format!("Malformed request: {why}"),
    };
    let length = text.len();
    format!(
        "HTTP/1.1 {status}\r\nContent-Type: text/plain; charset=utf-8\r\nConnection: close\r\n\
         Content-Length: {length}\r\n\r\n{text}"
    )
}
