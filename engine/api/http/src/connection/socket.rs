//! One client's socket, its use by hyper, and the phase that timeouts use.
//!
//! [`Connection`] records the connection's current phase
//! and when it began. One sweeper task per executor checks all connections a few times a second and shuts
//! down the sockets that have timed out, which wakes their tasks with an end-of-stream. No request ever
//! starts a timer or reads a clock.

use std::{
    cell::{Cell, OnceCell, RefCell},
    io,
    io::IoSlice,
    mem::MaybeUninit,
    net::{IpAddr, Shutdown, SocketAddr},
    rc::Rc,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::BytesMut;
use curia_link::{ByteStream, LocalFuture};
use curia_runtime::{
    pacing::Account,
    requester::{self, Requester},
    stream::Stream,
    write_buffer::WriteBuffer,
};
use futures_lite::future::poll_fn;

use super::{detached::Mobility, request_target, share::Share};

/// Most bytes of one read that is not hyper's. The buffer is on the stack.
const READ_BYTES_MAX: usize = 8 * 1024;
// Or a plain request could have a longer head than hyper accepts.
const _: () = assert!(READ_BYTES_MAX <= curia_config::http_limits::USUAL_HEADER_BYTES_MAX);

/// The memory of a connection's task, and of its socket in the kernel; bytes.
const CONNECTION_BYTES: usize = 5 * 1024;
/// What a TLS session adds, bytes.
const SESSION_BYTES: usize = 12 * 1024;

/// Coarse time: ticks of the sweeper since the service started.
pub(crate) type Tick = u64;

/// The state of the connection, which selects its deadline.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    /// Between requests.
    Idle,
    /// Some bytes of a request's header have arrived.
    Header,
    /// The header is complete, the body is not.
    Body,
    /// The request is complete and being handled; the cluster's own deadlines apply.
    Serving,
    /// Refused; further input is discarded.
    Linger,
}

/// The origin of a request that arrived over a link.
pub(crate) struct LinkOrigin {
    pub(crate) address: Option<SocketAddr>,
    pub(crate) is_authenticated: bool,
    /// The node of the agent that received the request.
    pub(crate) node: Option<String>,
    /// How long the next piece of the body may take. The sweeper does not see the requests of a link.
    pub(crate) body_timeout: Duration,
}

enum Transport {
    Socket(RefCell<Stream>),
    Link(LinkOrigin),
}

/// A client's address and port, for the log.
pub(crate) fn address_text(address: Option<SocketAddr>) -> String {
    address.map_or_else(|| "unix".to_owned(), |address| address.to_string())
}

/// One client's socket, or one request of a link.
pub struct Connection {
    transport: Transport,
    pub(crate) share: Share,
    clock: Rc<Cell<Tick>>,
    phase: Cell<Phase>,
    since: Cell<Tick>,
    write_blocked_since: Cell<Option<Tick>>,
    late_in: Cell<Option<Phase>>,
    ended: Cell<bool>,
    /// The response to a parsed request is being sent.
    answering: Cell<bool>,
    /// The status with which hyper refused a malformed request.
    unreadable: Cell<Option<u16>>,
    /// Whether any input has been read.
    pub(super) begun: Cell<bool>,
    /// Bytes that were read from the socket but not consumed yet.
    kept: Cell<Option<Box<[u8]>>>,
    /// The result of [`Self::client`], which takes a system call.
    client: OnceCell<Box<str>>,
    /// The same for [`Self::client_ip`].
    ip: OnceCell<Option<IpAddr>>,
    /// The result of [`Self::requester`].
    requester: OnceCell<Rc<Requester>>,
    /// The account of the last request with a valid token, and the digest of that token.
    pub(crate) account: RefCell<Option<(u64, Arc<Account>)>>,
    /// The client's address, if a standby relays its requests.
    pub(crate) relayed_for: Option<Box<SocketAddr>>,
    pub(crate) mobility: Cell<Mobility>,
    /// Serves the native protocol, once the response to an upgrade has been sent.
    pub(crate) upgraded: Cell<Option<LocalFuture<'static, ()>>>,
}

impl Connection {
    pub(crate) fn new(stream: Stream, clock: Rc<Cell<Tick>>) -> Self {
        // Responses are written whole, so Nagle's algorithm would only delay them.
        let _ = stream.socket().set_tcp_nodelay(true);
        stream.limit_unsent();
        Self::on(Transport::Socket(RefCell::new(stream)), clock)
    }

    /// Stands in for the socket of a request that arrived over a link.
    pub(crate) fn of_link(origin: LinkOrigin, clock: Rc<Cell<Tick>>) -> Self {
        Self::on(Transport::Link(origin), clock)
    }

    fn on(transport: Transport, clock: Rc<Cell<Tick>>) -> Self {
        Self {
            transport,
            share: Share::default(),
            since: Cell::new(clock.get()),
            clock,
            phase: Cell::new(Phase::Idle),
            write_blocked_since: Cell::new(None),
            late_in: Cell::new(None),
            ended: Cell::new(false),
            answering: Cell::new(false),
            unreadable: Cell::new(None),
            begun: Cell::new(false),
            kept: Cell::default(),
            client: OnceCell::new(),
            ip: OnceCell::new(),
            requester: OnceCell::new(),
            account: RefCell::default(),
            relayed_for: None,
            mobility: Cell::new(Mobility::Free),
            upgraded: Cell::new(None),
        }
    }

    pub(super) fn stream(&self) -> &RefCell<Stream> {
        match &self.transport {
            Transport::Socket(stream) => stream,
            Transport::Link(_) => unreachable!("HTTP/2 does the I/O of a link"),
        }
    }

    /// What a connection with a socket draws on the memory budget.
    pub(crate) fn memory_bytes(&self) -> usize {
        CONNECTION_BYTES + usize::from(self.stream().borrow().is_encrypted()) * SESSION_BYTES
    }

    /// Where the request comes from, if it arrived over a link.
    pub(crate) fn origin(&self) -> Option<&LinkOrigin> {
        match &self.transport {
            Transport::Socket(_) => None,
            Transport::Link(origin) => Some(origin),
        }
    }

    /// The node of the agent that received the request: `own`, unless another agent has forwarded it.
    pub(crate) fn origin_node<'a>(&'a self, own: &'a str) -> &'a str {
        let node = self.origin().and_then(|origin| origin.node.as_deref());
        node.unwrap_or(own)
    }

    pub(crate) fn address(&self) -> io::Result<Option<SocketAddr>> {
        let address = match &self.transport {
            _ if self.relayed_for.is_some() => self.relayed_for.as_deref().copied(),
            Transport::Socket(stream) => stream.borrow().socket().peer_addr()?.as_socket(),
            Transport::Link(origin) => origin.address,
        };
        Ok(address.map(|at| SocketAddr::new(at.ip().to_canonical(), at.port())))
    }

    /// The local address of a TCP connection without TLS.
    pub(crate) fn reached_at(&self) -> Option<SocketAddr> {
        match &self.transport {
            Transport::Socket(stream) if stream.borrow().is_encrypted() => None,
            Transport::Socket(stream) => stream.borrow().socket().local_addr().ok()?.as_socket(),
            Transport::Link(_) => None,
        }
    }

    pub(crate) fn enter(&self, phase: Phase) {
        if phase == Phase::Serving {
            self.answering.set(true);
        }
        self.phase.set(phase);
        self.since.set(self.clock.get());
    }

    /// The client's IP address; `None` on a Unix socket.
    pub(crate) fn client_ip(&self) -> Option<IpAddr> {
        *(self.ip).get_or_init(|| self.address().ok()?.map(|address| address.ip()))
    }

    /// The client's address and port, for the log.
    pub(crate) fn client(&self) -> &str {
        (self.client).get_or_init(|| address_text(self.address().ok().flatten()).into())
    }

    /// Keeps the result of [`Self::client`], because a socket that was reset still yields its requests, but no address.
    /// Fails if it is reset already.
    pub(crate) fn keep_client(&self) -> io::Result<()> {
        let address = self.address()?;
        self.client.get_or_init(|| address_text(address).into());
        Ok(())
    }

    pub(crate) fn phase(&self) -> Phase {
        self.phase.get()
    }

    /// When the current phase began.
    pub(crate) fn since(&self) -> Tick {
        self.since.get()
    }

    /// Since when a write has been blocked by the client.
    pub(crate) fn write_blocked_since(&self) -> Option<Tick> {
        self.write_blocked_since.get()
    }

    /// The phase in which the client timed out.
    pub(crate) fn late_in(&self) -> Option<Phase> {
        self.late_in.get()
    }

    /// Shuts down reading after a timeout; the task wakes and reads an end-of-stream.
    pub(crate) fn cut_reading(&self) {
        self.late_in.set(Some(self.phase.get()));
        let _ = self.stream().borrow().socket().shutdown(Shutdown::Read);
    }

    /// Disconnects a client that does not read its response.
    pub(crate) fn cut(&self) {
        let _ = self.stream().borrow().socket().shutdown(Shutdown::Both);
    }

    /// The status for a malformed request. The response is still to be sent: hyper's own, which gives no reason, was
    /// discarded.
    pub(crate) fn unreadable(&self) -> Option<u16> {
        self.unreadable.get()
    }

    /// Forgets that hyper has refused a request, before another attempt.
    pub(crate) fn forget_unreadable(&self) {
        self.unreadable.set(None);
    }

    /// Whether a response has been sent completely, and nothing has been read since.
    pub(crate) fn is_at_rest(&self) -> bool {
        let kept = self.kept.take();
        let is_drained = kept.is_none();
        self.kept.set(kept);
        is_drained && self.begun.get() && self.phase.get() == Phase::Idle && !self.answering.get()
    }

    /// Takes the bytes that were read from the socket, but not consumed.
    pub(super) fn take_unread(&self) -> Box<[u8]> {
        self.kept.take().unwrap_or_default()
    }

    /// Puts bytes back, so that the next read yields them again.
    pub(crate) fn unread(&self, bytes: &[u8]) {
        if !bytes.is_empty() {
            let later = self.kept.take().unwrap_or_default();
            self.kept.set(Some([bytes, &later].concat().into()));
        }
    }

    fn between_requests(&self) -> bool {
        matches!(self.phase.get(), Phase::Idle | Phase::Header)
    }

    /// Discards a response of hyper's own, and notes its status. Between two requests, hyper writes only to
    /// refuse one that it cannot parse.
    fn hold_back(&self, bufs: &[IoSlice<'_>]) -> Option<usize> {
        if self.answering.get() || !self.between_requests() {
            return None;
        }
        if self.unreadable.get().is_none() {
            let head = bufs.iter().find(|buf| !buf.is_empty())?;
            let status = head.get("HTTP/1.1 ".len()..)?.get(..3)?;
            let status = std::str::from_utf8(status).ok()?.parse().ok()?;
            self.unreadable.set(Some(status));
        }
        Some(bufs.iter().map(|buf| buf.len()).sum())
    }

    /// Notes that all output has been written.
    pub(crate) fn flushed(&self) {
        if self.between_requests() {
            self.answering.set(false);
        }
    }

    /// Reads at most `bytes_max` bytes and passes them to `take`, which also returns how many it has used. The others
    /// are read again. No bytes mean the end of the input.
    pub(crate) fn poll_read_with<T>(
        &self,
        cx: &mut Context<'_>,
        bytes_max: usize,
        take: impl FnOnce(&[u8]) -> (T, usize),
    ) -> Poll<io::Result<T>> {
        let mut buf = [const { MaybeUninit::uninit() }; READ_BYTES_MAX];
        let buf = &mut buf[..bytes_max.min(READ_BYTES_MAX)];
        let read = ready!(self.poll_read(cx, buf))?;
        // SAFETY: so much was just read into it.
        let bytes = unsafe { buf[..read].assume_init_ref() };
        let (taken, used) = take(bytes);
        self.unread(&bytes[used..]);
        Poll::Ready(Ok(taken))
    }

    /// Appends at most `bytes_max` bytes to `buffer`, and returns their number; 0 at the end of the input.
    pub(crate) fn poll_append(
        &self,
        cx: &mut Context<'_>,
        buffer: &mut BytesMut,
        bytes_max: usize,
    ) -> Poll<io::Result<usize>> {
        buffer.reserve(bytes_max);
        let read = ready!(self.poll_read(cx, &mut buffer.spare_capacity_mut()[..bytes_max]))?;
        // SAFETY: so much was just read into it.
        unsafe { buffer.set_len(buffer.len() + read) };
        Poll::Ready(Ok(read))
    }

    /// Reads into the beginning of `buf`, which need not be initialised.
    fn poll_read(
        &self,
        cx: &mut Context<'_>,
        buf: &mut [MaybeUninit<u8>],
    ) -> Poll<io::Result<usize>> {
        if let Some(kept) = self.kept.take() {
            return Poll::Ready(Ok(self.hand_out(&kept, buf)));
        }
        let read = ready!(self.stream().borrow_mut().poll_read_into(cx, buf))?;
        if read == 0 {
            self.ended.set(true);
        } else if self.phase.get() == Phase::Idle {
            self.enter(Phase::Header);
        }
        if !self.begun.replace(true) {
            // SAFETY: so much was just read into it.
            let first = unsafe { buf[..read].assume_init_ref() };
            if let Some(escaped) = request_target::escaped(first) {
                return Poll::Ready(Ok(self.hand_out(&escaped, buf)));
            }
        }
        Poll::Ready(Ok(read))
    }

    /// The write half of an upgraded connection.
    pub(crate) fn write_buffer(&self) -> io::Result<Rc<WriteBuffer>> {
        WriteBuffer::of_client(&self.stream().borrow())
    }

    /// Reads from an upgraded connection, which is idle whenever it waits for input.
    pub(crate) fn poll_read_upgraded(
        &self,
        cx: &mut Context<'_>,
        buf: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        if let Some(kept) = self.kept.take() {
            let (now, later) = kept.split_at(kept.len().min(buf.len()));
            buf[..now.len()].copy_from_slice(now);
            self.unread(later);
            return Poll::Ready(Ok(now.len()));
        }
        let read = self.stream().borrow_mut().poll_read(cx, buf);
        match (read.is_ready(), self.phase.get()) {
            (true, _) => self.enter(Phase::Serving),
            (false, Phase::Idle) => {}
            (false, _) => self.enter(Phase::Idle),
        }
        read
    }

    /// Copies what fits into `buf`, and keeps the rest for the next read.
    fn hand_out(&self, bytes: &[u8], buf: &mut [MaybeUninit<u8>]) -> usize {
        let (now, later) = bytes.split_at(bytes.len().min(buf.len()));
        buf[..now.len()].write_copy_of_slice(now);
        self.kept.set(match later {
            [] => None,
            later => Some(later.into()),
        });
        now.len()
    }

    fn poll_write(&self, cx: &mut Context<'_>, bufs: &[IoSlice<'_>]) -> Poll<io::Result<usize>> {
        let sent = self.stream().borrow_mut().poll_write(cx, bufs);
        self.note_write(sent.is_pending());
        sent
    }

    fn note_write(&self, is_blocked: bool) {
        (self.write_blocked_since)
            .update(|since| is_blocked.then(|| since.unwrap_or(self.clock.get())));
    }

    /// Waits until the client has closed its sending side, is gone or gives way. A link drops the future of a cancelled
    /// request instead.
    pub(crate) async fn ended(&self) {
        poll_fn(|cx| self.poll_ended(cx)).await;
    }

    /// The client of HTTP requests; `None` on a link, which gives each write its own.
    pub(crate) fn requester(&self) -> Option<&Rc<Requester>> {
        let Transport::Socket(stream) = &self.transport else {
            return None;
        };
        Some((self.requester).get_or_init(|| Requester::until_reset(&stream.borrow())))
    }

    /// The client of an upgraded connection.
    pub(crate) fn native_requester(&self) -> Rc<Requester> {
        Requester::until_end(&self.stream().borrow())
    }

    /// Waits until the client has reset the connection. Never ends once it has only closed its sending side.
    pub(crate) async fn reset(&self) {
        self.ended().await;
        requester::note_wait();
        if !(self.requester()).is_some_and(|requester| requester.is_gone()) {
            std::future::pending::<()>().await;
        }
    }

    /// Polls [`Self::ended`].
    pub(crate) fn poll_ended(&self, cx: &mut Context<'_>) -> Poll<()> {
        if self.share.poll_gives_way(cx).is_ready() {
            return Poll::Ready(());
        }
        match &self.transport {
            Transport::Socket(stream) => stream.borrow_mut().poll_ended(cx),
            Transport::Link(_) => Poll::Pending,
        }
    }

    /// Sends a short response, in a system call that it may share with other connections.
    pub(crate) async fn send_short(&self, response: Vec<u8>) -> io::Result<()> {
        let mut message = self.stream().borrow_mut().begin_send(response)?;
        poll_fn(|cx| {
            let sent = self.stream().borrow_mut().poll_send(cx, &mut message);
            self.note_write(sent.is_pending() && !message.is_batched());
            sent
        })
        .await
    }

    /// Sends all of `parts`, in one system call if the kernel has room.
    pub(crate) async fn send<const N: usize>(&self, parts: [&[u8]; N]) -> io::Result<()> {
        let mut parts = parts.map(IoSlice::new);
        let count = parts.iter().rposition(|part| !part.is_empty());
        let mut parts = &mut parts[..count.map_or(0, |last| last + 1)];
        while !parts.is_empty() {
            let sent = poll_fn(|cx| self.poll_write(cx, parts)).await?;
            IoSlice::advance_slices(&mut parts, sent);
        }
        Ok(())
    }

    /// Shuts down writing, then discards up to `bytes_max` of input. Closing a socket with unread input would reset it,
    /// and the client would lose the last response.
    pub(crate) async fn close(&self, bytes_max: usize) {
        let _ = self.stream().borrow().shutdown_write();
        self.enter(Phase::Linger);
        let mut dropped = 0;
        while !self.ended.get() && dropped < bytes_max {
            let count = |bytes: &[u8]| (bytes.len(), bytes.len());
            match poll_fn(|cx| self.poll_read_with(cx, usize::MAX, count)).await {
                Ok(read) => dropped += read,
                Err(_) => break,
            }
        }
    }
}

/// A connection while hyper serves it.
pub(crate) struct LentConnection<'c> {
    pub(crate) connection: &'c Connection,
    /// Whether hyper's last read found no input.
    pub(crate) waits_for_input: &'c Cell<bool>,
}

impl ByteStream for LentConnection<'_> {
    fn poll_read<'b>(
        &mut self,
        cx: &mut Context<'_>,
        buffer: &'b mut [MaybeUninit<u8>],
    ) -> Poll<io::Result<&'b [u8]>> {
        let polled = self.connection.poll_read(cx, buffer);
        self.waits_for_input.set(polled.is_pending());
        let read = ready!(polled)?;
        // SAFETY: so much was just read into it.
        let bytes = unsafe { buffer[..read].assume_init_ref() };
        Poll::Ready(Ok(bytes))
    }

    fn poll_write(
        &mut self,
        cx: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match self.connection.hold_back(pieces) {
            Some(held) => Poll::Ready(Ok(held)),
            None => self.connection.poll_write(cx, pieces),
        }
    }

    fn poll_flush(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.connection.flushed();
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        // The connection's owner closes it, with `Connection::close`.
        Poll::Ready(Ok(()))
    }
}

/// Marks the connection as serving a request until the response body has been produced.
pub(crate) struct Serving(pub(crate) Rc<Connection>);

impl Drop for Serving {
    fn drop(&mut self) {
        self.0.enter(Phase::Idle);
    }
}
