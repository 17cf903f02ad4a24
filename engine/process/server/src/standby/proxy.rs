//! Passes HTTP requests to Consul's client or to the agent, and holds them in between.
//!
//! Each client connection has one connection onwards, so Consul sees the requests as it would without the standby.
//! Bodies are streamed.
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
use curia_http::escaped_target;
use curia_link::{ByteStream, HyperIo};
use curia_migration::standby::{Kind, Route};
use curia_runtime::{
    dial::connect, owned_task::OwnedTask, security::Security, stream::Stream, timer,
};
use curia_syntax::durations::parse_duration;
use futures_lite::{AsyncReadExt, FutureExt, future::poll_fn};
use http::{HeaderValue, Request, Response, StatusCode, Uri, header, request::Parts};
use http_body_util::{Either, Full};
use hyper::{
    body::Incoming,
    client::conn::http1::{Builder, SendRequest},
    server::conn::http1,
    service::service_fn,
};
use percent_encoding::percent_decode_str;
use socket2::{Domain, SockAddr, Socket, Type};

use super::gate::Gate;
use crate::executor::Relayed;

/// The most bytes of the first read of a connection.
const READ_BYTES_MAX: usize = 16 * 1024;
/// The wait of a blocking query that names none.
const WAIT_DEFAULT: Duration = Duration::from_secs(300);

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
    pub(super) _counted: Rc<()>,
}

/// One client's connection.
struct Client {
    stream: Rc<RefCell<Stream>>,
    proxy: Rc<Proxy>,
    address: Option<SocketAddr>,
    /// The address of this machine that a remote client has connected to.
    reached_at: Option<IpAddr>,
    onward: Cell<Option<(Route, Onward)>>,
}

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
            reached_at: own.filter(|_| is_remote).map(|it| it.ip()),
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
        let admitted = admit(
            &self.proxy.rules.borrow(),
            &parts.method,
            parts.uri.path(),
            ip,
        );
        let mut response = match admitted {
            Err(why) => refusal(StatusCode::FORBIDDEN, why.into()),
            // It would wait for the end of its own hold.
            Ok(()) if parameter(&parts.uri, "curia-migrate").is_some() => refusal(
                StatusCode::MISDIRECTED_REQUEST,
                "this is a standby; give the address of a server".into(),
            ),
            Ok(()) => (self.pass_on(parts, body).await)
                .unwrap_or_else(|why| refusal(StatusCode::INTERNAL_SERVER_ERROR, why)),
        };
        // The client's next connection goes to the agent itself.
        if self.proxy.gate.standby().route(Kind::Write) == Some(Route::Curia) {
            (response.headers_mut()).insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        response
    }

    async fn pass_on(&self, mut parts: Parts, body: Incoming) -> Result<Response<Body>, String> {
        let (gate, kind, begun) = (&self.proxy.gate, kind_of(&parts), Instant::now());
        if kind == Kind::Write {
            let route = self.route(kind).await?;
            let _counted = (route == Route::Consul).then(|| gate.send_write());
            let sent = self.send(route, Request::from_parts(parts, Either::Left(body)));
            return sent.await;
        }
        // Consul ignores the body of a read.
        for name in [header::CONTENT_LENGTH, header::TRANSFER_ENCODING] {
            parts.headers.remove(name);
        }
        let (mut is_late, mut has_left) = (gate.standby().route(kind).is_none(), false);
        let blocks = with_wait_left(&parts.uri, Duration::ZERO).is_some();
        loop {
            let (route, mut parts) = (self.route(kind).await?, parts.clone());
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
            let rerouted = async { _ = gate.other_route(kind, Some(route)).await };
            let interrupted = async {
                rerouted.or(left).await;
                None
            };
            let sent = async { Some(self.send(route, request).await) };
            if let Some(result) = interrupted.or(sent).await {
                return result;
            }
        }
    }

    /// Waits while requests of this kind are held.
    async fn route(&self, kind: Kind) -> Result<Route, String> {
        let gate = &self.proxy.gate;
        let limit = Duration::from_millis(gate.standby().record().timeout_ms) + self.proxy.grace;
        let route = timer::timeout(limit, gate.other_route(kind, None)).await;
        route.flatten().ok_or_else(|| {
            format!(
                "the move from Consul is not decided after {limit:?}, and the request was not applied; \
                 this agent must reach curia's leader"
            )
        })
    }

    async fn send(&self, route: Route, request: Request<Body>) -> Result<Response<Body>, String> {
        let failed = |error: &dyn std::fmt::Display| match route {
            Route::Consul => format!(
                "no answer from Consul's client at {}: {error}",
                self.proxy.consul
            ),
            Route::Curia => format!("no answer from the client agent: {error}"),
        };
        let mut kept = self.onward.take().filter(|it| it.0 == route).map(|it| it.1);
        if let Some(onward) = &mut kept
            && onward.sender.ready().await.is_err()
        {
            kept = None;
        }
        let mut onward = match kept {
            Some(onward) => onward,
            None => self.connect(route).await.map_err(|error| failed(&error))?,
        };
        let response = onward.sender.send_request(request).await;
        // Its task goes on with the body.
        self.onward.set(Some((route, onward)));
        Ok(response.map_err(|error| failed(&error))?.map(Either::Left))
    }

    async fn connect(&self, route: Route) -> io::Result<Onward> {
        if route == Route::Consul {
            // So that Consul's rules do not take a remote client for a local one.
            return Onward::to_consul(&self.proxy.consul, self.reached_at).await;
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

fn pairs(uri: &Uri) -> impl Iterator<Item = &str> {
    uri.query().unwrap_or_default().split('&')
}

fn parameter<'u>(uri: &'u Uri, name: &str) -> Option<&'u str> {
    let mut all = pairs(uri).map(|pair| pair.split_once('=').unwrap_or((pair, "")));
    all.find(|pair| pair.0 == name).map(|pair| pair.1)
}

fn kind_of(parts: &Parts) -> Kind {
    match parts.method.is_safe() {
        false => Kind::Write,
        true if parameter(&parts.uri, "stale").is_some() => Kind::StaleRead,
        true => Kind::Read,
    }
}

/// The target of a blocking query that has waited for `waited`, so that it ends before its client gives up.
fn with_wait_left(uri: &Uri, waited: Duration) -> Option<Uri> {
    parameter(uri, "index").or(parameter(uri, "hash"))?;
    let wait = match parameter(uri, "wait").filter(|it| !it.is_empty()) {
        Some(text) => parse_duration(&percent_decode_str(text).decode_utf8_lossy())?,
        None => 0,
    };
    let wait = u64::try_from(wait)
        .ok()
        .filter(|ns| *ns > 0)
        .map_or(WAIT_DEFAULT, Duration::from_nanos);
    let left_ms = wait.saturating_sub(waited).as_millis().max(1);
    let others = Vec::from_iter(pairs(uri).filter(|pair| !pair.starts_with("wait=")));
    format!("{}?{}&wait={left_ms}ms", uri.path(), others.join("&"))
        .parse()
        .ok()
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_blocking_query_that_is_sent_again_waits_for_the_rest_of_its_time() {
        for (target, expected) in [
            ("/k?wait=1m&index=7", Some("/k?index=7&wait=58000ms")),
            ("/k?index=7", Some("/k?index=7&wait=298000ms")),
            ("/k?hash=a&wait=1s", Some("/k?hash=a&wait=1ms")),
            ("/k?index=7&wait=soon", None),
            ("/k?wait=1m", None),
        ] {
            let uri = with_wait_left(&Uri::from_static(target), Duration::from_secs(2));
            assert_eq!(uri.map(|it| it.to_string()).as_deref(), expected);
        }
    }
}
