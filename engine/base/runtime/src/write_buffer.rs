//! The buffered write half of a connection, which sends the output of a turn in one system call.
//!
//! A turn's output gathers in one buffer and is sent with one non-blocking `send`. Only when the kernel's
//! buffer is full does a task take over and wait. With TLS the whole buffer is encrypted at the flush,
//! not frame by frame.
//!
//! A full buffer slows its writers: they wait for [room](WriteBuffer::room) before they encode a frame. Short frames
//! have more room than long ones, and so pass those that wait. Only a [client's](WriteBuffer::of_client) connection
//! is ever ended, when it does not read while the memory budget has no room for responses.
//!
//! A long frame for a client is counted as soon as it is pushed. While responses crowd the budget, it is replaced by
//! [blocks that equal frames share](unsent), and without any room such frames are encoded one by one.
//!
//! A connection that a link [carries](WriteBuffer::carried) has no socket. The link takes its bytes from the buffer.

use std::{
    cell::{Cell, RefCell},
    collections::VecDeque,
    future::poll_fn,
    io,
    io::{ErrorKind, IoSlice},
    pin::Pin,
    rc::{Rc, Weak},
    task::{Context, Poll, Waker},
    time::{Duration, Instant},
};

use bytes::{Buf, Bytes, BytesMut};
use curia_budget::{Budget, Charge, HELD_BYTES_MIN, Kind};
use futures_lite::{AsyncWriteExt, FutureExt};
use socket2::Socket;

use crate::{
    raw_stream::NoWait,
    reactor::yield_round,
    send_queue::{Position, SendQueue},
    shares::GiveWay,
    stream::{SharedSession, Stream},
    timer::sleep,
    unsent::{self, BLOCK_BYTES},
};

/// Unsent bytes below which a long frame is taken.
const ROOM_BYTES: usize = 128 * 1024;
/// Longest frame that counts as short, bytes.
const SHORT_FRAME_BYTES_MAX: usize = 16 * 1024;
/// Unsent bytes below which a short frame is taken: the answers of a turn fit.
const SHORT_ROOM_BYTES: usize = 2 << 20;

/// The start of a frame that is not shared, bytes. It has the request's id, and the fields that differ between replies.
const OWN_START_BYTES_MIN: usize = 1024;
/// The time between two long frames for an executor's clients while there is no room for responses. They cannot all wait
/// for room, which slow readers could keep from the others.
const PAUSE: Duration = Duration::from_millis(25);
/// Empty buffers are kept only while responses take at most their share divided by this.
const KEPT_DIVISOR: usize = 8;

/// How long a client may take nothing while there is no room for responses.
pub const STALL_MAX: Duration = Duration::from_secs(1);

/// Write half of a connection.
#[derive(Debug)]
pub struct WriteBuffer {
    /// `None` if a link carries the connection.
    socket: Option<Socket>,
    /// The task that waits in [`Output`].
    taker: RefCell<Option<Waker>>,
    /// Whether [`Output`] has taken anything since the last check for a stall.
    has_progress: Cell<bool>,
    /// Shared with the read half.
    tls: Option<SharedSession>,
    /// Output that precedes the buffer. Each long piece has a charge of its own.
    pieces: RefCell<VecDeque<Bytes>>,
    /// Their unsent bytes, including those of the piece that the waiting task has taken.
    pieces_bytes: Cell<usize>,
    buffer: RefCell<BytesMut>,
    /// A task is waiting for the kernel to take more.
    waiting: Cell<bool>,
    /// A task will flush after the others have run.
    flush_scheduled: Cell<bool>,
    closed: Cell<bool>,
    queue: RefCell<SendQueue>,
    kind: Kind,
    /// Counts the buffer.
    charge: RefCell<Charge>,
    is_client: bool,
}

/// A task that waits for room; dropping it passes the turn on.
struct Queued<'o>(&'o WriteBuffer, Position);

impl Drop for Queued<'_> {
    fn drop(&mut self) {
        self.0.queue.borrow_mut().leave(self.1);
        self.0.wake_next();
    }
}

/// The bytes of a [carried](WriteBuffer::carried) connection. They end after the buffer is closed, and dropping them
/// closes it.
pub struct Output(Rc<WriteBuffer>);

impl futures_lite::Stream for Output {
    type Item = Bytes;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Bytes>> {
        let write_buffer = &*self.0;
        let piece = write_buffer.take_output();
        write_buffer.count();
        if !piece.is_empty() {
            write_buffer.has_progress.set(true);
            write_buffer.wake_next();
            return Poll::Ready(Some(piece));
        }
        if write_buffer.is_closed() {
            return Poll::Ready(None);
        }
        write_buffer.taker.replace(Some(cx.waker().clone()));
        Poll::Pending
    }
}

impl Drop for Output {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl WriteBuffer {
    /// The write half of a connection that many clients share.
    pub fn new(stream: &Stream) -> io::Result<Rc<Self>> {
        Self::with(stream, Kind::Responses, false)
    }

    /// The write half of one client's connection.
    pub fn of_client(stream: &Stream) -> io::Result<Rc<Self>> {
        Self::with(stream, Kind::Responses, true)
    }

    /// The write half of a connection for Raft's messages.
    pub fn of_raft(stream: &Stream) -> io::Result<Rc<Self>> {
        Self::with(stream, Kind::Log, false)
    }

    /// The write half of one client's connection that a link carries, and what is written to it.
    pub fn carried(kind: Kind) -> (Rc<Self>, Output) {
        let write_buffer = Self::on(None, None, kind, true);
        (Rc::clone(&write_buffer), Output(write_buffer))
    }

    fn with(stream: &Stream, kind: Kind, is_client: bool) -> io::Result<Rc<Self>> {
        let (socket, tls) = (stream.socket().try_clone()?, stream.session().cloned());
        Ok(Self::on(Some(socket), tls, kind, is_client))
    }

    fn on(
        socket: Option<Socket>,
        tls: Option<SharedSession>,
        kind: Kind,
        is_client: bool,
    ) -> Rc<Self> {
        Rc::new(Self {
            charge: Budget::process().charge(kind, 0).into(),
            kind,
            is_client,
            socket,
            taker: RefCell::default(),
            has_progress: Cell::new(false),
            tls,
            buffer: RefCell::default(),
            waiting: Cell::new(false),
            flush_scheduled: Cell::new(false),
            closed: Cell::new(false),
            pieces: RefCell::default(),
            pieces_bytes: Cell::new(0),
            queue: RefCell::default(),
        })
    }

    /// Lets `write` append whole frames, with or without room. They leave at the next [`Self::flush`].
    pub fn push(&self, write: impl FnOnce(&mut BytesMut)) {
        if self.closed.get() {
            return;
        }
        let mut buffer = self.buffer.borrow_mut();
        let before = buffer.len();
        write(&mut buffer);
        let pushed = buffer.len() - before;
        drop(buffer);
        if pushed >= HELD_BYTES_MIN && self.has_responses() {
            self.keep_long(pushed, unsent::is_crowded());
        }
    }

    /// Whether it has the responses to one client.
    fn has_responses(&self) -> bool {
        self.is_client && self.kind == Kind::Responses
    }

    /// Counts the frame of `frame_bytes` at the end of the buffer, or shares it.
    #[cold]
    fn keep_long(&self, frame_bytes: usize, is_shared: bool) {
        if is_shared {
            let buffer = self.buffer.take();
            let blocks = (frame_bytes - OWN_START_BYTES_MIN) / BLOCK_BYTES;
            let (own, shared) = buffer.split_at(buffer.len() - blocks * BLOCK_BYTES);
            self.add_piece(Budget::process().charge_buffer(self.kind, Bytes::copy_from_slice(own)));
            for block in shared.chunks(BLOCK_BYTES) {
                self.add_piece(unsent::share(block));
            }
        } else if self.socket.is_none() {
            // What the link takes of the buffer would keep all of it, uncounted.
            self.set_aside(0);
        }
        self.count();
    }

    fn add_piece(&self, piece: Bytes) {
        self.pieces_bytes.update(|bytes| bytes + piece.len());
        self.pieces.borrow_mut().push_back(piece);
    }

    /// Makes a piece of the buffer, without its first `sent` bytes.
    fn set_aside(&self, sent: usize) {
        let buffer = self.buffer.take();
        let allocated = buffer.capacity();
        let mut piece = buffer.freeze();
        if allocated >= HELD_BYTES_MIN {
            piece = Budget::process().charge(self.kind, allocated).attach(piece);
        }
        piece.advance(sent);
        if !piece.is_empty() {
            self.add_piece(piece);
        }
    }

    /// The next bytes for [`Output`]; none if there are none.
    fn take_output(&self) -> Bytes {
        let mut pieces = self.pieces.borrow_mut();
        if let Some(first) = pieces.front_mut() {
            let piece = first.split_to(first.len().min(OUTPUT_PIECE_BYTES_MAX));
            if first.is_empty() {
                pieces.pop_front();
            }
            self.pieces_bytes.update(|bytes| bytes - piece.len());
            return piece;
        }
        let mut buffer = self.buffer.borrow_mut();
        let length = buffer.len().min(OUTPUT_PIECE_BYTES_MAX);
        let piece = buffer.split_to(length).freeze();
        if buffer.is_empty() && buffer.capacity() > ROOM_BYTES {
            *buffer = BytesMut::new();
        }
        piece
    }

    /// Bytes not yet taken by the kernel.
    pub fn pending(&self) -> usize {
        self.buffer.borrow().len() + self.pieces_bytes.get()
    }

    /// The pending bytes, and those of the frames that wait for room.
    pub fn backlog(&self) -> usize {
        self.pending() + self.queue.borrow().bytes()
    }

    /// Whether `unsent` bytes are more than `bytes_max`, or more than a little while the budget has no room.
    pub fn exceeds(&self, unsent: usize, bytes_max: usize) -> bool {
        unsent > bytes_max || unsent > ROOM_BYTES && !self.charge.borrow().has_room()
    }

    /// Whether a frame of about `bytes` need not wait.
    pub fn has_room(&self, bytes: usize) -> bool {
        match bytes <= SHORT_FRAME_BYTES_MAX {
            true if self.is_client => !self.exceeds(self.pending(), SHORT_ROOM_BYTES - 1),
            true => self.pending() < SHORT_ROOM_BYTES,
            false => {
                self.pending() < ROOM_BYTES
                    && self.queue.borrow().first().is_none()
                    && !self.must_pause()
            }
        }
    }

    fn must_pause(&self) -> bool {
        self.has_responses() && !self.closed.get() && !self.charge.borrow().has_room()
    }

    /// Waits for room in the budget, or for this connection's turn without it.
    async fn pause(&self) {
        thread_local! {
            static WAITING: Cell<u32> = const { Cell::new(0) };
        }
        struct Waiting;
        impl Drop for Waiting {
            fn drop(&mut self) {
                WAITING.set(WAITING.get() - 1);
            }
        }
        WAITING.set(WAITING.get() + 1);
        let (_waiting, turn) = (Waiting, Instant::now() + PAUSE * WAITING.get());
        while self.must_pause() && Instant::now() < turn {
            sleep(PAUSE).await;
        }
    }

    /// Waits until a frame of about `bytes` may be pushed, or the connection is gone. One waiting task goes on
    /// at a time, so other tasks run between their frames.
    pub async fn room(&self, bytes: usize) {
        if self.has_room(bytes) {
            return;
        }
        let queued = Queued(self, self.queue.borrow_mut().join(bytes));
        poll_fn(|cx| {
            let mut queue = self.queue.borrow_mut();
            if queue.first() == Some(queued.1) && self.takes_next() {
                return Poll::Ready(());
            }
            queue.park(queued.1, cx.waker());
            Poll::Pending
        })
        .await;
        if bytes > SHORT_FRAME_BYTES_MAX && self.must_pause() {
            Box::pin(self.pause()).await;
        }
    }

    fn takes_next(&self) -> bool {
        self.closed.get() || self.pending() < ROOM_BYTES
    }

    fn wake_next(&self) {
        if self.takes_next() {
            let waker = self.queue.borrow_mut().take_first_waker();
            waker.into_iter().for_each(std::task::Waker::wake);
        }
    }

    /// Whether the connection is gone.
    pub fn is_closed(&self) -> bool {
        self.closed.get()
    }

    /// Writes as much as the socket accepts now; the rest follows when it is writable.
    pub fn flush(self: &Rc<Self>) {
        let Some(socket) = &self.socket else {
            return self.offer();
        };
        if self.waiting.get() || self.closed.get() {
            return self.count();
        }
        if self.pieces_bytes.get() > 0 {
            return self.send_later(0);
        }
        let mut buffer = self.buffer.borrow_mut();
        let mut rest = &buffer[..];
        let sent = match &self.tls {
            None => send(socket, &mut rest),
            Some(session) => send_encrypted(socket, &mut rest, session),
        };
        let taken = buffer.len() - rest.len();
        // Not `advance`, after which the capacity would be less than the allocation.
        if sent.is_ok() {
            buffer.clear();
            if buffer.capacity() >= HELD_BYTES_MIN && !self.may_keep(buffer.capacity()) {
                *buffer = BytesMut::new();
            }
        }
        // glommio runs a new task at once up to its first wait, and it must not find the buffer borrowed.
        drop(buffer);
        match sent {
            Ok(()) => self.count(),
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                self.set_aside(taken);
                self.send_later(usize::from(self.tls.is_some()) * taken);
            }
            Err(_) => self.abort(),
        }
        self.wake_next();
    }

    /// Whether an empty buffer of `bytes` is kept for the next turn. An idle connection would keep it for ever.
    fn may_keep(&self, bytes: usize) -> bool {
        if self.kind == Kind::Responses {
            return bytes <= BUFFER_KEPT_BYTES_MAX
                && !Budget::process().is_used_beyond(self.kind, KEPT_DIVISOR);
        }
        !self.exceeds(bytes, BUFFER_KEPT_BYTES_MAX)
    }

    /// Starts the task that waits for the kernel. At most `ciphertext_bytes` are in the TLS session.
    fn send_later(self: &Rc<Self>, ciphertext_bytes: usize) {
        self.count();
        self.waiting.set(true);
        crate::spawn_local(Rc::clone(self).wait(ciphertext_bytes)).detach();
    }

    /// Lets [`Output`] take the buffer.
    fn offer(self: &Rc<Self>) {
        self.count();
        self.taker.take().into_iter().for_each(Waker::wake);
        if self.pending() >= ROOM_BYTES && !self.waiting.replace(true) {
            crate::spawn_local(Self::end_if_stalled(Rc::downgrade(self))).detach();
        }
    }

    /// [`Self::stalled`] for a carried connection, for as long as its buffer is full.
    async fn end_if_stalled(write_buffer: Weak<Self>) {
        loop {
            sleep(STALL_MAX).await;
            let Some(it) = write_buffer.upgrade() else {
                return;
            };
            if it.pending() < ROOM_BYTES {
                return it.waiting.set(false);
            }
            if !it.has_progress.take() && it.charge.borrow().budget().has_too_much_unread() {
                return it.abort();
            }
        }
    }

    /// Closes the connection, and drops what is unsent.
    fn abort(&self) {
        self.buffer.take();
        self.pieces.take();
        self.pieces_bytes.set(0);
        self.count();
        self.close();
    }

    fn count(&self) {
        let bytes = self.buffer.borrow().capacity();
        // The charge of the connection covers the remainder.
        self.charge.borrow_mut().set(bytes - bytes % HELD_BYTES_MIN);
    }

    /// Ends when a client has stalled while there is no room.
    async fn stalled<T>(&self) -> io::Result<T> {
        loop {
            sleep(STALL_MAX).await;
            if self.is_client && self.charge.borrow().budget().has_too_much_unread() {
                return Err(ErrorKind::TimedOut.into());
            }
        }
    }

    /// Flushes after the tasks that are ready have run, so that their frames share one system call.
    pub fn flush_soon(self: &Rc<Self>) {
        if self.flush_scheduled.replace(true) {
            return;
        }
        let write_buffer = Rc::clone(self);
        crate::spawn_unboxed(async move {
            yield_round().await;
            write_buffer.flush_scheduled.set(false);
            write_buffer.flush();
        })
        .detach();
    }

    async fn wait(self: Rc<Self>, ciphertext_bytes: usize) {
        let ciphertext = unsent::charge_ciphertext(ciphertext_bytes);
        let socket = self.socket.as_ref().map(Socket::try_clone);
        let Some(Ok(mut stream)) = socket.map(|socket| Stream::new(socket?)) else {
            return self.close();
        };
        if let Some(session) = &self.tls {
            stream.encrypt_with(Rc::clone(session));
        }
        if stream.flush().or(self.stalled()).await.is_err() {
            self.close();
        }
        drop(ciphertext);
        let mut piece = Bytes::new();
        while !self.closed.get() {
            if piece.is_empty() {
                if self.pieces_bytes.get() == 0 {
                    self.set_aside(0);
                }
                piece = self.pieces.borrow_mut().pop_front().unwrap_or_default();
            }
            self.count();
            self.wake_next();
            if piece.is_empty() {
                break;
            }
            match stream.write(&piece).or(self.stalled()).await {
                Ok(sent @ 1..) => {
                    piece.advance(sent);
                    self.pieces_bytes.update(|bytes| bytes - sent);
                }
                _ => self.close(),
            }
        }
        if self.closed.get() {
            self.abort();
        }
        self.waiting.set(false);
    }

    /// Waits, for at most `patience`, until all other holders of this buffer have answered and the peer has taken the
    /// data: a peer that closed its sending side still gets its answers. `own` counts the connection's own handles,
    /// which send no answer.
    pub async fn drained(self: &Rc<Self>, own: usize, patience: Duration) {
        // The [`Output`] of a carried connection has a handle too.
        let (own, mut waited) = (own + usize::from(self.socket.is_none()), Duration::ZERO);
        while waited < patience && !self.is_closed() && Rc::strong_count(self) > own {
            sleep(DRAIN_POLL_INTERVAL).await;
            waited += DRAIN_POLL_INTERVAL;
        }
    }

    /// Closes both directions: the reading task ends too.
    pub fn close(&self) {
        if !self.closed.replace(true) {
            if let Some(socket) = &self.socket {
                let _ = socket.shutdown(std::net::Shutdown::Both);
            }
            self.taker.take().into_iter().for_each(Waker::wake);
            self.wake_next();
        }
    }
}

impl GiveWay for WriteBuffer {
    fn give_way(&self, _: u64) {
        self.close();
    }
}

fn send(socket: &Socket, buffer: &mut &[u8]) -> io::Result<()> {
    while !buffer.is_empty() {
        match socket.send_with_flags(buffer, libc::MSG_DONTWAIT | libc::MSG_NOSIGNAL) {
            Ok(sent) => buffer.advance(sent),
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

fn send_encrypted(socket: &Socket, buffer: &mut &[u8], session: &SharedSession) -> io::Result<()> {
    let mut session = session.borrow_mut();
    while !buffer.is_empty() {
        let taken = unsent::encrypt(&mut session, &[IoSlice::new(buffer)])?;
        buffer.advance(taken);
        session.flush_vectored(&mut NoWait(socket))?;
    }
    Ok(())
}

/// Longest piece of an [`Output`], bytes. HTTP/2 takes a whole piece beyond its window.
const OUTPUT_PIECE_BYTES_MAX: usize = 64 * 1024;
/// Interval between checks of a half-closed connection.
const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// An empty buffer larger than this is given back, bytes.
const BUFFER_KEPT_BYTES_MAX: usize = 4 << 20;

#[cfg(test)]
mod tests {
    use futures_lite::{AsyncReadExt, StreamExt, future::poll_once};
    use socket2::{Domain, Type};

    use super::*;

    const FRAME_BYTES: usize = 1 << 20;

    fn connection() -> (Rc<WriteBuffer>, Stream) {
        let (near, far) = Socket::pair(Domain::UNIX, Type::STREAM, None).unwrap();
        let write_buffer = WriteBuffer::new(&Stream::new(near).unwrap()).unwrap();
        (write_buffer, Stream::new(far).unwrap())
    }

    #[test]
    fn long_frames_are_written_as_fast_as_they_are_read_and_short_ones_pass() {
        crate::executor::block_on(async {
            let (write_buffer, mut far) = connection();
            for number in 1..=40 {
                let write_buffer = Rc::clone(&write_buffer);
                let write = async move {
                    write_buffer.room(FRAME_BYTES).await;
                    assert!(write_buffer.pending() < ROOM_BYTES);
                    write_buffer.push(|out| out.resize(out.len() + FRAME_BYTES, number));
                    write_buffer.flush();
                };
                crate::spawn_local(write).detach();
            }
            yield_round().await;
            assert!(
                write_buffer.pending() <= FRAME_BYTES && write_buffer.backlog() > 39 * FRAME_BYTES
            );
            assert!(write_buffer.has_room(SHORT_FRAME_BYTES_MAX));
            assert!(!write_buffer.has_room(SHORT_FRAME_BYTES_MAX + 1));
            let mut frame = vec![0; FRAME_BYTES];
            for number in 1..=40 {
                far.read_exact(&mut frame).await.unwrap();
                assert_eq!((frame[0], frame[FRAME_BYTES - 1]), (number, number));
            }
        });
    }

    #[test]
    fn a_carried_connection_is_written_as_fast_as_its_output_is_taken() {
        crate::executor::block_on(async {
            let (write_buffer, mut output) = WriteBuffer::carried(Kind::Responses);
            assert!(poll_once(output.next()).await.is_none());
            write_buffer.push(|out| out.resize(FRAME_BYTES, 7));
            write_buffer.flush();
            let (mut room, mut taken) = (Box::pin(write_buffer.room(FRAME_BYTES)), 0);
            while poll_once(&mut room).await.is_none() {
                let piece = output.next().await.unwrap();
                assert_eq!(piece.len(), OUTPUT_PIECE_BYTES_MAX);
                taken += piece.len();
            }
            assert!(FRAME_BYTES - taken < ROOM_BYTES);
            write_buffer.close();
            let rest = output.fold(0, |sum, piece| sum + piece.len()).await;
            assert_eq!(taken + rest, FRAME_BYTES);

            let (write_buffer, output) = WriteBuffer::carried(Kind::Responses);
            drop(output);
            assert!(write_buffer.is_closed());
        });
    }

    #[test]
    fn frames_that_differ_only_at_their_start_share_the_rest_and_keep_their_order() {
        crate::executor::block_on(async {
            let body = Vec::from_iter((0..100_000).map(|at| (at % 251) as u8));
            let connections = [&b"one"[..], b"another"].map(|start| {
                let (write_buffer, far) = connection();
                let frame = [start, &body].concat();
                write_buffer.push(|out| out.extend_from_slice(b"before"));
                write_buffer.push(|out| out.extend_from_slice(&frame));
                write_buffer.keep_long(frame.len(), true);
                write_buffer.push(|out| out.extend_from_slice(b"after"));
                (
                    write_buffer,
                    far,
                    [b"before", &frame[..], b"after"].concat(),
                )
            });
            let [first, second] = connections.each_ref().map(|(write_buffer, ..)| {
                let pieces = write_buffer.pieces.borrow();
                Vec::from_iter(pieces.iter().skip(1).map(|piece| piece.as_ptr()))
            });
            assert_eq!(first.len(), body.len() / BLOCK_BYTES);
            assert_eq!(first, second);
            for (write_buffer, mut far, expected) in connections {
                assert_eq!(write_buffer.pending(), expected.len());
                write_buffer.flush();
                let mut received = vec![0; expected.len()];
                far.read_exact(&mut received).await.unwrap();
                assert!(received == expected);
            }
        });
    }

    #[test]
    fn short_frames_wait_too_and_closing_ends_all_waits() {
        crate::executor::block_on(async {
            let (write_buffer, _far) = connection();
            write_buffer.push(|out| out.resize(SHORT_ROOM_BYTES, 0));
            let mut waits = [1, 1, FRAME_BYTES].map(|bytes| Box::pin(write_buffer.room(bytes)));
            for wait in &mut waits {
                assert!(poll_once(wait).await.is_none());
            }
            let [first, cancelled, last] = waits;
            drop(cancelled);
            write_buffer.close();
            futures_lite::future::zip(last, first).await;
            assert_eq!(write_buffer.backlog(), SHORT_ROOM_BYTES);
        });
    }
}
