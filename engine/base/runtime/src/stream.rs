//! A connection of an executor, with or without TLS.
//!
//! Without TLS each call passes to the socket after one branch. With TLS a write is complete only when its
//! ciphertext has reached the kernel, so callers need not flush. In return, a write that was pending must be
//! repeated with the same bytes at its start.

use std::{
    cell::RefCell,
    io,
    io::IoSlice,
    mem::MaybeUninit,
    net::Shutdown,
    pin::Pin,
    rc::Rc,
    sync::Arc,
    task::{Context, Poll, ready},
};

use curia_tls::{Session, nonblocking::pending, pem::Certificate};
use futures_lite::{AsyncRead, AsyncWrite, future::poll_fn};
use socket2::Socket;

pub use crate::raw_stream::Outgoing;
use crate::{
    raw_stream::{NoWait, Polled, RawStream},
    security::Admitted,
    unsent,
};

/// Bytes that the kernel may hold without sending them, on a connection that [limits](Stream::limit_unsent) them.
const UNSENT_BYTES_MAX: u32 = 128 * 1024;

/// The TLS session of a connection's read and write halves.
pub(crate) type SharedSession = Rc<RefCell<Box<Session>>>;

/// A connected socket of this executor.
pub struct Stream {
    raw: RawStream,
    tls: Option<SharedSession>,
    /// Plaintext bytes that a pending write has encrypted.
    encrypted: usize,
    /// Counts their ciphertext, if it is long.
    ciphertext: Option<Box<curia_budget::Charge>>,
    admitted: Option<Arc<Admitted>>,
}

/// A connection that belongs to no executor, and can be sent to any.
#[derive(Debug)]
pub struct Detached {
    socket: Arc<Socket>,
    tls: Option<Box<Session>>,
    admitted: Option<Arc<Admitted>>,
}

impl From<Socket> for Detached {
    fn from(socket: Socket) -> Self {
        Self {
            socket: Arc::new(socket),
            tls: None,
            admitted: None,
        }
    }
}

impl Detached {
    /// The connection as a stream of the executor that this runs on.
    ///
    /// # Errors
    /// When the kernel gives no ring.
    pub fn attach(self) -> io::Result<Stream> {
        Ok(Stream {
            raw: RawStream::new(self.socket)?,
            tls: self.tls.map(|session| Rc::new(RefCell::new(session))),
            encrypted: 0,
            ciphertext: None,
            admitted: self.admitted,
        })
    }
}

impl Stream {
    /// The connection as a stream of the executor that this runs on.
    ///
    /// # Errors
    /// When the kernel gives no ring.
    pub fn new(socket: Socket) -> io::Result<Self> {
        Detached::from(socket).attach()
    }

    /// Moves the connection to a new descriptor, with its TLS session. On success the stream must be dropped.
    ///
    /// # Errors
    /// When the process has no descriptor left.
    ///
    /// # Panics
    /// If a write half shares the session.
    pub fn detach(&mut self) -> io::Result<Detached> {
        let socket = Arc::new(self.socket().try_clone()?);
        let admitted = self.admitted.take();
        if let Some(admitted) = &admitted {
            admitted.follow(&socket);
        }
        let owned = |session| Rc::into_inner(session).expect("no write half shares the session");
        let tls = self.tls.take().map(owned).map(RefCell::into_inner);
        Ok(Detached {
            socket,
            tls,
            admitted,
        })
    }

    /// The socket itself.
    pub fn socket(&self) -> &Socket {
        self.raw.socket()
    }

    /// Lets another task shut the socket down, without a descriptor of its own.
    pub(crate) fn weak_socket(&self) -> std::sync::Weak<Socket> {
        self.raw.weak_socket()
    }

    /// Makes writes wait for the reader. The kernel would otherwise take megabytes for one that never reads.
    /// Bytes in transit do not count, so a distant reader is no slower.
    pub fn limit_unsent(&self) {
        // A Unix socket has no such option, and a small buffer.
        let _ = self.socket().set_tcp_notsent_lowat(UNSENT_BYTES_MAX);
    }

    /// Whether TLS is in use.
    pub fn is_encrypted(&self) -> bool {
        self.tls.is_some()
    }

    pub(crate) fn session(&self) -> Option<&SharedSession> {
        self.tls.as_ref()
    }

    pub(crate) fn encrypt_with(&mut self, session: SharedSession) {
        self.tls = Some(session);
    }

    /// Keeps the connection's credentials for as long as it is open.
    pub(crate) fn keep(&mut self, admitted: Arc<Admitted>) {
        self.admitted = Some(admitted);
    }

    pub(crate) fn remote_certificate(&self) -> Option<Certificate> {
        self.tls.as_ref()?.borrow().remote_certificate().cloned()
    }

    /// The next byte in the socket, which stays unread; `None` at the end.
    pub(crate) async fn peek(&mut self) -> io::Result<Option<u8>> {
        poll_fn(|cx| self.raw.poll_peek(cx)).await
    }

    /// Sends the ciphertext of a session that is still in its handshake.
    pub(crate) async fn flush_session(&mut self, session: &mut Session) -> io::Result<()> {
        poll_fn(|cx| poll_flush(session, &mut self.raw, cx)).await
    }

    /// Reads what there is; 0 is the end.
    pub fn poll_read(&mut self, cx: &mut Context<'_>, buf: &mut [u8]) -> Poll<io::Result<usize>> {
        // SAFETY: the bytes are initialised, and only initialised bytes are written over them.
        let buf = unsafe { &mut *(std::ptr::from_mut(buf) as *mut [MaybeUninit<u8>]) };
        self.poll_read_into(cx, buf)
    }

    /// As [`Self::poll_read`]; so much of the beginning of `buf` is initialised then.
    pub fn poll_read_into(
        &mut self,
        cx: &mut Context<'_>,
        buf: &mut [MaybeUninit<u8>],
    ) -> Poll<io::Result<usize>> {
        let Some(session) = &self.tls else {
            return self.raw.poll_read_into(cx, buf);
        };
        poll_plaintext(&mut session.borrow_mut(), &mut self.raw, cx, buf)
    }

    /// Ready when the peer has closed its sending side or is gone. Never while something that it
    /// sent before is unread.
    pub fn poll_ended(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let has_input = match &self.tls {
            None => matches!(ready!(self.raw.poll_peek(cx)), Ok(Some(_))),
            Some(session) => {
                let mut session = session.borrow_mut();
                ready!(poll_plaintext(&mut session, &mut self.raw, cx, &mut [])).is_ok()
                    && !session.plaintext().is_empty()
            }
        };
        match has_input {
            true => Poll::Pending,
            false => Poll::Ready(()),
        }
    }

    /// Begins to send a short message, which may share a system call with those of other streams.
    ///
    /// # Errors
    /// When the TLS session has failed.
    pub fn begin_send(&mut self, mut bytes: Vec<u8>) -> io::Result<Outgoing> {
        if let Some(session) = &self.tls {
            let mut session = session.borrow_mut();
            while !bytes.is_empty() {
                match session.encrypt(&[IoSlice::new(&bytes)])? {
                    0 => return Err(io::ErrorKind::WriteZero.into()),
                    taken => drop(bytes.drain(..taken)),
                }
            }
            session.flush_vectored(&mut bytes)?;
        }
        Ok(self.raw.begin_send(bytes))
    }

    /// Ready when the kernel has all of `message`.
    pub fn poll_send(
        &mut self,
        cx: &mut Context<'_>,
        message: &mut Outgoing,
    ) -> Poll<io::Result<()>> {
        self.raw.poll_send(cx, message)
    }

    /// Writes what the kernel takes at once, in one call.
    pub fn poll_write(
        &mut self,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let Some(session) = &self.tls else {
            return self.raw.poll_write(cx, bufs);
        };
        let mut session = session.borrow_mut();
        if self.encrypted == 0 {
            self.encrypted = unsent::encrypt(&mut session, bufs)?;
        } else if self.encrypted > bufs.iter().map(|buf| buf.len()).sum() {
            let error = io::Error::other("an earlier write was abandoned");
            return Poll::Ready(Err(error));
        }
        let flushed = poll_flush(&mut session, &mut self.raw, cx);
        self.ciphertext =
            unsent::charge_ciphertext(usize::from(flushed.is_pending()) * self.encrypted);
        ready!(flushed)?;
        Poll::Ready(Ok(std::mem::take(&mut self.encrypted)))
    }

    /// Closes the sending side. Does not wait.
    ///
    /// # Errors
    /// When the connection is gone.
    pub fn shutdown_write(&self) -> io::Result<()> {
        if let Some(session) = &self.tls {
            let mut session = session.borrow_mut();
            session.close();
            // A peer that does not read misses only the alert.
            let _ = session.flush_vectored(&mut NoWait(self.socket()));
        }
        self.socket().shutdown(Shutdown::Write)
    }

    /// Ready when the kernel may take more.
    pub async fn writable(&mut self) {
        self.raw.writable().await;
    }
}

/// Ready when the session has plaintext or has ended. Returns how much of it was moved to `buf`.
fn poll_plaintext(
    session: &mut Session,
    raw: &mut RawStream,
    cx: &mut Context<'_>,
    buf: &mut [MaybeUninit<u8>],
) -> Poll<io::Result<usize>> {
    loop {
        let read = session.read_once(&mut Polled(raw, cx), buf.len(), |at, part| {
            buf[at..][..part.len()].write_copy_of_slice(part);
        });
        let count = ready!(pending(read))?;
        if count > 0 || !session.awaits_input() {
            return Poll::Ready(Ok(count));
        }
    }
}

/// Ready when the kernel has all of the session's ciphertext.
fn poll_flush(
    session: &mut Session,
    raw: &mut RawStream,
    cx: &mut Context<'_>,
) -> Poll<io::Result<()>> {
    pending(session.flush_vectored(&mut Polled(raw, cx)))
}

impl AsyncRead for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        Stream::poll_read(&mut self, cx, buf)
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        Stream::poll_write(&mut self, cx, &[IoSlice::new(buf)])
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Self { raw, tls, .. } = self.get_mut();
        match tls {
            None => Poll::Ready(Ok(())),
            Some(session) => poll_flush(&mut session.borrow_mut(), raw, cx),
        }
    }

    fn poll_close(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(self.shutdown_write())
    }
}
