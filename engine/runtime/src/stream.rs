//! Non-blocking socket streams on the executor's ring.
//!
//! Reads and writes are non-blocking calls, and wait in the executor's ring when they would block. What
//! glommio's own streams do through its reactor takes one submission here, which shares the executor's
//! next system call (see [`reactor`](crate::reactor)).

use std::{
    io,
    io::{ErrorKind, IoSlice},
    mem::MaybeUninit,
    os::fd::{AsRawFd, RawFd},
    pin::Pin,
    rc::Rc,
    task::{Context, Poll, ready},
};

use curia_io::{Interest, Readiness, Ring};
use futures_lite::{AsyncRead, AsyncWrite};
use socket2::Socket;

use crate::reactor;

/// A connected socket of this executor.
pub struct Stream {
    // Before the socket: a watch is cancelled before its descriptor is closed.
    readable: Readiness,
    writable: Readiness,
    ring: Rc<Ring>,
    /// The last read took all there was.
    drained: bool,
    socket: Socket,
}

impl Stream {
    /// The connection as a stream of the executor that this runs on.
    ///
    /// # Errors
    /// When the kernel gives no ring.
    pub fn new(socket: Socket) -> io::Result<Self> {
        let ring = reactor::ring()?;
        Ok(Self {
            readable: Readiness::new(Rc::clone(&ring), Interest::Read),
            writable: Readiness::new(Rc::clone(&ring), Interest::Write),
            ring,
            drained: false,
            socket,
        })
    }

    /// The socket itself.
    pub fn socket(&self) -> &Socket {
        &self.socket
    }

    fn fd(&self) -> RawFd {
        self.socket.as_raw_fd()
    }

    /// Reads what there is; 0 is the end.
    pub fn poll_read(&mut self, cx: &mut Context<'_>, buf: &mut [u8]) -> Poll<io::Result<usize>> {
        // SAFETY: the bytes are initialised, and the kernel only writes initialised bytes over them.
        let buf = unsafe { &mut *(std::ptr::from_mut(buf) as *mut [MaybeUninit<u8>]) };
        self.poll_read_into(cx, buf)
    }

    /// As [`Self::poll_read`]; so much of the beginning of `buf` is initialised then.
    pub fn poll_read_into(
        &mut self,
        cx: &mut Context<'_>,
        buf: &mut [MaybeUninit<u8>],
    ) -> Poll<io::Result<usize>> {
        loop {
            if !self.drained {
                match self.socket.recv_with_flags(buf, libc::MSG_DONTWAIT) {
                    Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                    Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                    read => {
                        self.drained = matches!(read, Ok(read) if read > 0 && read < buf.len());
                        self.ring.stir();
                        return Poll::Ready(read);
                    }
                }
            }
            self.drained = true;
            ready!(self.readable.poll(self.fd(), cx));
            self.drained = false;
        }
    }

    /// Ready when the peer has closed its sending side or is gone. Never while something that it
    /// sent before is unread.
    pub fn poll_ended(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        loop {
            let peeked = self.socket.recv_with_flags(
                &mut [MaybeUninit::uninit()],
                libc::MSG_PEEK | libc::MSG_DONTWAIT,
            );
            match peeked {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    ready!(self.readable.poll(self.fd(), cx));
                }
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Ok(1..) => {
                    self.drained = false;
                    return Poll::Pending;
                }
                Ok(0) | Err(_) => {
                    self.drained = false;
                    return Poll::Ready(());
                }
            }
        }
    }

    /// Writes what the kernel takes at once, in one call.
    pub fn poll_write(
        &mut self,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let flags = libc::MSG_DONTWAIT | libc::MSG_NOSIGNAL;
        loop {
            match self.socket.send_vectored_with_flags(bufs, flags) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    ready!(self.writable.poll(self.fd(), cx));
                }
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                sent => {
                    self.ring.stir();
                    return Poll::Ready(sent);
                }
            }
        }
    }

    /// Ready when the kernel may take more.
    pub async fn writable(&mut self) {
        let fd = self.fd();
        self.writable.ready(fd).await;
    }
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

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_close(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(self.socket.shutdown(std::net::Shutdown::Write))
    }
}
