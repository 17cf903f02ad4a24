//! Passes HTTP requests to Consul's client or to the agent, and holds them in between.
//!
//! Each client connection has one connection onwards, so Consul sees the requests as it would without the standby.
//! Bodies are streamed.
//!
//! Consul limits the connections of one address, by default to 200. Over HTTPS its clients have shared connections by
//! HTTP/2, and remote clients have had an address each. So the reads of both come from many loopback addresses.
//! Writes keep their address, which `allow_write_http_from` judges.
//!
//! Invariant: a write is sent once. It is held before its body is read.

use std::{
    cell::{Cell, RefCell},
    convert::Infallible,
    io::{self, IoSlice},
    mem::MaybeUninit,
    net::{IpAddr, SocketAddr},
    rc::Rc,
    sync::mpsc,
    task::{Context, Poll},
    time::{Duration, Instant},
};

use bytes::Bytes;
use curia_config::{
    HttpAddress,
    http_rules::{HttpRules, admit},
};
use curia_http::{Provenance, escaped_target};
use curia_link::{ByteStream, HyperIo};
use curia_migration::standby::{Kind, Route};
use curia_runtime::{
    dial::connect, owned_task::OwnedTask, security::Security, stream::Stream, timer,
};
use futures_lite::{AsyncReadExt, FutureExt, future::poll_fn};
use http::{HeaderValue, Request, Response, StatusCode, header, request::Parts};
use http_body_util::{BodyExt, Either, Full};
use hyper::{
    body::{Body as _, Incoming},
    client::conn::http1::{Builder, SendRequest},
    server::conn::http1,
    service::service_fn,
};
use socket2::{Domain, SockAddr, Socket, Type};

use super::{
    control::FIRST_ANSWER_TIMEOUT,
    gate::Gate,
    request::{blocks, parameter, read_kind, renewed, with_wait_left},
};
use crate::executor::Relayed;

/// The most bytes of the first read of a connection.
const READ_BYTES_MAX: usize = 16 * 1024;
/// Before a request that Consul has failed during a hold is sent again.
const REPEAT_PAUSE: Duration = Duration::from_millis(100);
/// The loopback addresses that reads are spread over, apart from their last byte.
const SOURCES: [u8; 3] = [127, 88, 0];

/// A body that is passed on, or one of the standby's own.
pub(super) type Body = Either<Incoming, Full<Bytes>>;

/// What the connections share.
pub(super) struct Proxy {
    pub(super) gate: Rc<Gate>,
    pub(super) consul: HttpAddress,
    pub(super) to_agent: mpsc::Sender<Relayed>,
    pub(super) security: Rc<Security>,
    pub(super) rules: RefCell<HttpRules>,
    /// How much longer than the attempt's timeout a request is held.
    pub(super) grace: Duration,
    /// The last byte of the last of the [`SOURCES`] that was used.
    pub(super) sources: Cell<u8>,
    pub(super) _counted: Rc<()>,
}

/// One client's connection.
struct Client {
    stream: Rc<RefCell<Stream>>,
    proxy: Rc<Proxy>,
    address: Option<SocketAddr>,
    /// The local address of its TCP connection, if that has no TLS.
    own: Option<SocketAddr>,
    /// The address of this machine that a remote client has connected to.
    reached_at: Option<IpAddr>,
    /// Whether its reads come from one of the [`SOURCES`].
    is_spread: bool,
    onward: Cell<Option<(Way, Onward)>>,
}

/// Where a connection leads, and from where.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Way {
    Direct(Route),
    /// To Consul's client, from one of the [`SOURCES`].
    Spread,
}

type Answer = Result<Response<Body>, String>;

/// A connection to Consul's client or to the agent. Dropping it cancels its request.
pub(super) struct Onward {
    pub(super) sender: SendRequest<Body>,
    _driver: OwnedTask,
}

impl Onward {
    /// Connects to Consul's client, from the address `from` if there is one.
    pub(super) async fn to_consul(consul: &HttpAddress, from: Option<IpAddr>) -> io::Result<Self> {
        Self::over(match consul {
            HttpAddress::Tcp(address) => connect(*address, from).await.map_err(io::Error::other)?.1,
            HttpAddress::Unix(path) => {
                let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
                socket.set_nonblocking(true)?;
                socket.connect(&SockAddr::unix(path)?)?;
                Stream::new(socket)?
            }
        })
        .await
    }

    async fn over(stream: Stream) -> io::Result<Self> {
        let mut builder = Builder::new();
        let handshake = builder
            .preserve_header_case(true)
            .handshake(HyperIo(SharedStream {
                stream: Rc::new(stream.into()),
                unread: Bytes::new(),
            }));
        let (sender, connection) = handshake.await.map_err(io::Error::other)?;
        // The request that an error concerns gets it too.
        let _driver = OwnedTask::spawn(async { drop(connection.await) });
        Ok(Self { sender, _driver })
    }
}

impl Proxy {
    /// Serves one connection to its end.
    pub(super) async fn serve(self: Rc<Self>, socket: Socket, is_tls: bool) -> Option<()> {
        let canonical = |address: io::Result<SockAddr>| {
            let address = address.ok()?.as_socket()?;
            Some(SocketAddr::new(address.ip().to_canonical(), address.port()))
        };
        let (address, own) = (
            canonical(socket.peer_addr()),
            canonical(socket.local_addr()),
        );
        let is_remote = address.is_some_and(|it| !it.ip().is_loopback());
        // A Unix socket has no such option.
        let _ = socket.set_tcp_nodelay(true);
        let mut stream = match is_tls {
            true => self.security.accept_https(socket).await?.attach().ok()?,
            false => Stream::new(socket).ok()?,
        };
        let first = first_bytes(&mut stream).await.ok()?;
        let stream = Rc::new(RefCell::new(stream));
        let client = &Client {
            stream: Rc::clone(&stream),
            proxy: self,
            address,
            own: own.filter(|_| !is_tls),
            reached_at: own.filter(|_| is_remote).map(|it| it.ip()),
            is_spread: is_tls || is_remote,
            onward: Cell::new(None),
        };
        let service =
            service_fn(|request| async { Ok::<_, Infallible>(client.answer(request).await) });
        let mut builder = http1::Builder::new();
        // A client that has sent its request may close its sending side and still get its response.
        builder.half_close(true);
        builder
            .preserve_header_case(true)
            .title_case_headers(true)
            .auto_date_header(false);
        builder
            .serve_connection(
                HyperIo(SharedStream {
                    stream,
                    unread: first,
                }),
                service,
            )
            .await
            .ok()
    }
}

impl Client {
    async fn answer(&self, request: Request<Incoming>) -> Response<Body> {
        let (parts, body) = request.into_parts();
        let ip = || self.address.map(|it| it.ip());
        let admitted = {
            let rules = self.proxy.rules.borrow();
            // A standby cannot validate a token, so none excuses a foreign `Host`.
            match Provenance::of(&parts, &rules, || self.own).refusal(&parts, &rules) {
                Some(why) => Err(why),
                None => admit(&rules, &parts.method, parts.uri.path(), ip).map_err(String::from),
            }
        };
        let mut response = match admitted {
            Err(why) => refusal(StatusCode::FORBIDDEN, why),
            // It would wait for the end of its own hold.
            Ok(()) if parameter(&parts.uri, "curia-migrate").is_some() => refusal(
                StatusCode::MISDIRECTED_REQUEST,
                "this is a standby; give the address of a server".into(),
            ),
            Ok(()) => (self.pass_on(parts, body).await)
                .unwrap_or_else(|why| refusal(StatusCode::INTERNAL_SERVER_ERROR, why)),
        };
        // The client's next connection goes to the agent itself.
        if self.proxy.gate.route(Kind::Write) == Some(Route::Curia) {
            (response.headers_mut()).insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        response
    }

    async fn pass_on(&self, parts: Parts, body: Incoming) -> Answer {
        let gate = &self.proxy.gate;
        if let Some(kind) = read_kind(&parts.method, &parts.uri) {
            return self.read(kind, parts).await;
        }
        let subject = renewed(&parts.method, &parts.uri, body.size_hint().exact());
        if let Some(subject) = subject.filter(|it| gate.needs_place(it)) {
            return self.renew(&subject, parts, body).await;
        }
        let route = self.route(Kind::Write, Duration::ZERO).await?;
        let _counted = (route == Route::Consul).then(|| gate.send_write());
        let sent = self.send(route, Request::from_parts(parts, Either::Left(body)));
        sent.await
    }

    async fn renew(&self, subject: &str, parts: Parts, body: Incoming) -> Answer {
        let (gate, kind, begun) = (&self.proxy.gate, Kind::Renewal, Instant::now());
        let body = body.collect().await;
        let body = body.map_err(|error| format!("cannot read the request's body: {error}"))?;
        let (body, _place) = (body.to_bytes(), gate.wait_until_first(subject).await);
        let mut failed_at = None;
        loop {
            // The wait in the queue counts, or the queue of a standby that is cut off would grow without end.
            let route = self.route(kind, begun.elapsed()).await?;
            let request = Request::from_parts(parts.clone(), Either::Right(body.clone().into()));
            if route == Route::Curia {
                return self.send(route, request).await;
            }
            // Not at the end of a confirmation: an update that is abandoned could overtake its successor in Consul.
            let interrupted = async {
                gate.consul_is_left().await;
                None
            };
            let sent = self.send_repeatable(kind, route, request, &mut failed_at);
            if let Some(answer) = interrupted.or(sent).await {
                return answer;
            }
        }
    }

    async fn read(&self, kind: Kind, mut parts: Parts) -> Answer {
        let (gate, begun) = (&self.proxy.gate, Instant::now());
        // Consul ignores the body of a read.
        for name in [header::CONTENT_LENGTH, header::TRANSFER_ENCODING] {
            parts.headers.remove(name);
        }
        let mut is_late = gate.route(kind).is_none() || !gate.consul_is_up.is_set();
        let (blocks, mut has_left, mut failed_at) = (blocks(&parts.uri), false, None);
        loop {
            let (route, mut parts) = (self.route(kind, Duration::ZERO).await?, parts.clone());
            if std::mem::replace(&mut is_late, true) {
                let waited = if has_left {
                    Duration::MAX
                } else {
                    begun.elapsed()
                };
                parts.uri = with_wait_left(&parts.uri, waited).unwrap_or(parts.uri);
            }
            let request = Request::from_parts(parts, Either::Right(Full::default()));
            // The blocking query of a client that may be gone is answered at once.
            let left = poll_fn(|cx| match blocks && !has_left {
                true => self
                    .stream
                    .borrow_mut()
                    .poll_ended(cx)
                    .map(|()| has_left = true),
                false => Poll::Pending,
            });
            let interrupted = async {
                gate.other_route(kind, Some(route)).or(left).await;
                None
            };
            let sent = self.send_repeatable(kind, route, request, &mut failed_at);
            if let Some(result) = interrupted.or(sent).await {
                return result;
            }
        }
    }

    /// The longest time for which a request is held.
    fn hold_max(&self) -> Duration {
        let standby = self.proxy.gate.standby();
        let timeout = Duration::from_millis(standby.record().timeout_ms);
        match standby.is_starting() {
            true => timeout.max(FIRST_ANSWER_TIMEOUT) + self.proxy.grace,
            false => timeout + self.proxy.grace,
        }
    }

    /// Waits while requests of this kind are held, or kept for Consul's client. This one has been held for `waited`.
    async fn route(&self, kind: Kind, waited: Duration) -> Result<Route, String> {
        let gate = &self.proxy.gate;
        loop {
            match gate.route(kind) {
                route @ Some(Route::Consul) if !gate.consul_is_up.is_set() => {
                    let rerouted = gate.other_route(kind, route);
                    gate.consul_is_up.wait().or(rerouted).await;
                }
                Some(route) => return Ok(route),
                None => {
                    let limit = self.hold_max();
                    let released =
                        timer::timeout(limit.saturating_sub(waited), gate.other_route(kind, None))
                            .await;
                    released.ok_or_else(|| {
                        format!(
                            "the move from Consul is not decided after {limit:?}, and the request was not applied; \
                             this agent must reach curia's leader"
                        )
                    })?;
                }
            }
        }
    }

    /// Sends a read or a renewal. Returns `None` if it is to be sent again. `failed_at` keeps its first failure.
    async fn send_repeatable(
        &self,
        kind: Kind,
        route: Route,
        request: Request<Body>,
        failed_at: &mut Option<Instant>,
    ) -> Option<Answer> {
        let (gate, answer) = (&self.proxy.gate, self.send(route, request).await);
        let has_failed = !matches!(&answer, Ok(it) if !it.status().is_server_error());
        // Otherwise a request that Consul always fails would last as long as a standby is cut off.
        let is_final = route == Route::Curia
            || has_failed && failed_at.get_or_insert_with(Instant::now).elapsed() > self.hold_max();
        if is_final || !gate.standby().repeats(kind, has_failed, gate.now()) {
            return Some(answer);
        }
        // Its body is unread.
        self.onward.take();
        timer::sleep(REPEAT_PAUSE).await;
        None
    }

    async fn send(&self, route: Route, request: Request<Body>) -> Answer {
        let failed = |error: &dyn std::fmt::Display| match route {
            Route::Consul => format!(
                "no answer from Consul's client at {}: {error}",
                self.proxy.consul
            ),
            Route::Curia => format!("no answer from the client agent: {error}"),
        };
        let (is_read, direct) = (request.method().is_safe(), Way::Direct(route));
        let wanted = match route == Route::Consul && self.is_spread && is_read {
            true => Way::Spread,
            false => direct,
        };
        // A short read is not worth another connection.
        let fits = |way| way == wanted || way == direct && !blocks(request.uri());
        let mut kept = self.onward.take().filter(|it| fits(it.0));
        if let Some((_, onward)) = &mut kept
            && onward.sender.ready().await.is_err()
        {
            kept = None;
        }
        let (way, mut onward) = match kept {
            Some(kept) => kept,
            None => (
                wanted,
                self.connect(wanted).await.map_err(|it| failed(&it))?,
            ),
        };
        let response = onward.sender.send_request(request).await;
        // Its task goes on with the body.
        self.onward.set(Some((way, onward)));
        Ok(response.map_err(|error| failed(&error))?.map(Either::Left))
    }

    async fn connect(&self, way: Way) -> io::Result<Onward> {
        let (consul, sources) = (&self.proxy.consul, &self.proxy.sources);
        match way {
            // So that Consul's rules do not take a remote client for a local one.
            Way::Direct(Route::Consul) => return Onward::to_consul(consul, self.reached_at).await,
            Way::Spread => {
                sources.set(sources.get().wrapping_add(1));
                let [a, b, c] = SOURCES;
                return Onward::to_consul(consul, Some([a, b, c, sources.get()].into())).await;
            }
            Way::Direct(Route::Curia) => {}
        }
        let (ours, theirs) = Socket::pair(Domain::UNIX, Type::STREAM, None)?;
        (self.proxy.to_agent.send((theirs, self.address)))
            .map_err(|_| io::ErrorKind::BrokenPipe)?;
        Onward::over(Stream::new(ours)?).await
    }
}

/// The first input of a connection, with what Consul accepts in a target and hyper does not escaped.
async fn first_bytes(stream: &mut Stream) -> io::Result<Bytes> {
    let mut buffer = vec![0; READ_BYTES_MAX];
    let length = stream.read(&mut buffer).await?;
    let first = &buffer[..length];
    Ok(escaped_target(first)
        .unwrap_or_else(|| first.to_vec())
        .into())
}

fn refusal(status: StatusCode, text: String) -> Response<Body> {
    let mut response = Response::new(Either::Right(Full::from(text)));
    *response.status_mut() = status;
    let text = HeaderValue::from_static("text/plain; charset=utf-8");
    response.headers_mut().insert(header::CONTENT_TYPE, text);
    response
}

/// A stream that hyper shares with the proxy.
struct SharedStream {
    stream: Rc<RefCell<Stream>>,
    /// Bytes that were read from it before.
    unread: Bytes,
}

impl ByteStream for SharedStream {
    fn poll_read<'b>(
        &mut self,
        cx: &mut Context<'_>,
        buffer: &'b mut [MaybeUninit<u8>],
    ) -> Poll<io::Result<&'b [u8]>> {
        if self.unread.is_empty() {
            return ByteStream::poll_read(&mut *self.stream.borrow_mut(), cx, buffer);
        }
        let first = self.unread.split_to(self.unread.len().min(buffer.len()));
        Poll::Ready(Ok(buffer[..first.len()].write_copy_of_slice(&first)))
    }

    fn poll_write(
        &mut self,
        cx: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        ByteStream::poll_write(&mut *self.stream.borrow_mut(), cx, pieces)
    }

    fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream.borrow_mut().poll_flush(cx)
    }

    fn poll_shutdown(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream.borrow_mut().poll_shutdown(cx)
    }
}
