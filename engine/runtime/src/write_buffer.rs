//! The buffered write half of a connection, which sends the output of a turn in one system call.
//!
//! A turn's output gathers in one buffer and is sent with one non-blocking `send`. Only when the kernel's
//! buffer is full does a task take over and wait. The buffer is bounded: further output for a peer that
//! does not read is refused. With TLS the whole buffer is encrypted at the flush, not frame by frame.

use std::{
    cell::{Cell, OnceCell, RefCell},
    io,
    io::{ErrorKind, IoSlice},
    rc::Rc,
    time::Duration,
};

use bytes::{Buf, BytesMut};
use futures_lite::AsyncWriteExt;
use glommio::timer::sleep;
use socket2::Socket;

use crate::{
    raw_stream::NoWait,
    reactor::let_others_run,
    stream::{SharedSession, Stream},
};

/// A refusal to buffer more for a peer that does not read.
#[derive(Debug, PartialEq, Eq)]
pub struct BufferFull;

/// Write half of a connection.
#[derive(Debug)]
pub struct Outbox {
    socket: Socket,
    /// Shared with the read half.
    tls: OnceCell<SharedSession>,
    buffer: RefCell<BytesMut>,
    /// A task is waiting for the kernel to take more.
    waiting: Cell<bool>,
    /// A task will flush after the others have run.
    flush_scheduled: Cell<bool>,
    closed: Cell<bool>,
    bytes_max: usize,
}

impl Outbox {
    /// The write half of `stream`, holding at most `bytes_max` bytes that the kernel did not take yet.
    pub fn new(stream: &Stream, bytes_max: usize) -> io::Result<Rc<Self>> {
        let outbox = Rc::new(Self {
            socket: stream.socket().try_clone()?,
            tls: OnceCell::new(),
            buffer: RefCell::default(),
            waiting: Cell::new(false),
            flush_scheduled: Cell::new(false),
            closed: Cell::new(false),
            bytes_max,
        });
        outbox.share_session(stream);
        Ok(outbox)
    }

    /// Encrypts from now on if `stream` does. For a stream that began TLS after its write half was made.
    pub fn share_session(&self, stream: &Stream) {
        if let Some(session) = stream.session() {
            self.tls.get_or_init(|| Rc::clone(session));
        }
    }

    /// Lets `write` append whole frames. They leave at the next [`Self::flush`].
    pub fn push(&self, write: impl FnOnce(&mut BytesMut)) -> Result<(), BufferFull> {
        let mut buffer = self.buffer.borrow_mut();
        if self.closed.get() || buffer.len() > self.bytes_max {
            return Err(BufferFull);
        }
        write(&mut buffer);
        Ok(())
    }

    /// Bytes not yet taken by the kernel.
    pub fn pending(&self) -> usize {
        self.buffer.borrow().len()
    }

    /// Whether the connection is gone.
    pub fn is_closed(&self) -> bool {
        self.closed.get()
    }

    /// Gives the kernel what it takes now; the rest follows when it takes more.
    pub fn flush(self: &Rc<Self>) {
        if self.waiting.get() || self.closed.get() {
            return;
        }
        let mut buffer = self.buffer.borrow_mut();
        let sent = match self.tls.get() {
            None => send(&self.socket, &mut buffer),
            Some(session) => send_encrypted(&self.socket, &mut buffer, session),
        };
        match sent {
            Ok(()) if buffer.capacity() > BUFFER_KEPT_BYTES_MAX => *buffer = BytesMut::new(),
            Ok(()) => {}
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                self.waiting.set(true);
                // glommio runs a new task at once up to its first wait, so it may not find
                // the buffer borrowed.
                drop(buffer);
                glommio::spawn_local(Rc::clone(self).wait()).detach();
            }
            Err(_) => self.close(),
        }
    }

    /// Flushes after the tasks that are ready have run, so that their frames share one system call.
    pub fn flush_soon(self: &Rc<Self>) {
        if self.flush_scheduled.replace(true) {
            return;
        }
        let outbox = Rc::clone(self);
        glommio::spawn_local(async move {
            let_others_run().await;
            outbox.flush_scheduled.set(false);
            outbox.flush();
        })
        .detach();
    }

    async fn wait(self: Rc<Self>) {
        let Ok(mut stream) = self.socket.try_clone().and_then(Stream::new) else {
            return self.close();
        };
        if let Some(session) = self.tls.get() {
            stream.encrypt_with(Rc::clone(session));
        }
        if stream.flush().await.is_err() {
            self.close();
        }
        loop {
            let piece = self.buffer.borrow_mut().split();
            if piece.is_empty() || self.closed.get() {
                break;
            }
            if stream.write_all(&piece).await.is_err() {
                self.close();
                break;
            }
        }
        self.waiting.set(false);
    }

    /// Waits until whoever still holds this write half has answered, and the peer has taken it all:
    /// a peer that closed its sending side still gets its answers. `own`: how many of the handles are
    /// the connection's own, and answer nothing. Not longer than `patience`.
    pub async fn drained(self: &Rc<Self>, own: usize, patience: Duration) {
        let mut waited = Duration::ZERO;
        while waited < patience && !self.is_closed() && Rc::strong_count(self) > own {
            sleep(DRAIN_LOOK).await;
            waited += DRAIN_LOOK;
        }
    }

    /// Closes both directions: the reading task ends too.
    pub fn close(&self) {
        if !self.closed.replace(true) {
            let _ = self.socket.shutdown(std::net::Shutdown::Both);
        }
    }
}

fn send(socket: &Socket, buffer: &mut BytesMut) -> io::Result<()> {
    while !buffer.is_empty() {
        match socket.send_with_flags(buffer, libc::MSG_DONTWAIT | libc::MSG_NOSIGNAL) {
            Ok(sent) => buffer.advance(sent),
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

fn send_encrypted(
    socket: &Socket,
    buffer: &mut BytesMut,
    session: &SharedSession,
) -> io::Result<()> {
    let mut session = session.borrow_mut();
    while !buffer.is_empty() {
        let taken = session.encrypt(&[IoSlice::new(buffer)])?;
        buffer.advance(taken);
        session.flush(&mut NoWait(socket))?;
    }
    Ok(())
}

/// Between two looks at a half-closed connection.
const DRAIN_LOOK: Duration = Duration::from_millis(10);
/// An empty buffer larger than this is given back, bytes.
const BUFFER_KEPT_BYTES_MAX: usize = 4 << 20;
