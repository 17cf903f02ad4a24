//! A non-blocking socket on the executor's ring, below any encryption.
//!
//! Reads and writes are non-blocking calls, and wait in the executor's ring when they would block. What
//! glommio's own streams do through its reactor takes one submission here, which shares the executor's
//! next system call (see [`reactor`](crate::reactor)).

use std::{
    io,
    io::{ErrorKind, IoSlice},
    mem::MaybeUninit,
    os::fd::{AsRawFd, RawFd},
    rc::Rc,
    sync::{Arc, Weak},
    task::{Context, Poll, ready},
};

use curia_io::{Interest, Readiness, Ring, sends::QueuedSend};
use curia_tls::nonblocking::would_block;
use socket2::{Protocol, Socket};

use crate::{clock::boottime_ns, reactor, requester};

/// A short message that is being sent. It must be polled to its end before the next write.
pub struct Outgoing {
    queued: Option<QueuedSend>,
    unsent: Vec<u8>,
}

impl Outgoing {
    /// Whether it waits for its batch, and not for the reader.
    pub fn is_batched(&self) -> bool {
        self.queued.is_some()
    }
}

/// A connected socket of this executor.
pub(crate) struct RawStream {
    // Before the socket: a watch is cancelled before its descriptor is closed.
    readable: Readiness,
    writable: Readiness,
    ring: Rc<Ring>,
    /// The last read was short or found nothing, so the next one waits first.
    drained: bool,
    socket: Arc<Socket>,
}

impl RawStream {
    /// The connection as a stream of the executor that this runs on.
    ///
    /// # Errors
    /// When the kernel gives no ring.
    pub(crate) fn new(socket: impl Into<Arc<Socket>>) -> io::Result<Self> {
        let socket = socket.into();
        let ring = reactor::ring()?;
        let is_tcp = || matches!(socket.protocol(), Ok(Some(Protocol::TCP)));
        Ok(Self {
            readable: Readiness::of_socket(Rc::clone(&ring), is_tcp),
            writable: Readiness::new(Rc::clone(&ring), Interest::Write),
            ring,
            drained: false,
            socket,
        })
    }

    /// The socket itself.
    pub(crate) fn socket(&self) -> &Socket {
        &self.socket
    }

    pub(crate) fn weak_socket(&self) -> Weak<Socket> {
        Arc::downgrade(&self.socket)
    }

    fn fd(&self) -> RawFd {
        self.socket.as_raw_fd()
    }

    /// Reads what there is; 0 is the end.
    pub(crate) fn poll_read(
        &mut self,
        cx: &mut Context<'_>,
        buf: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        // SAFETY: the bytes are initialised, and the kernel only writes initialised bytes over them.
        let buf = unsafe { &mut *(std::ptr::from_mut(buf) as *mut [MaybeUninit<u8>]) };
        self.poll_read_into(cx, buf)
    }

    /// As [`Self::poll_read`]; so much of the beginning of `buf` is initialised then.
    pub(crate) fn poll_read_into(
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
                        // The process may have been frozen since its task was woken.
                        requester::note_time(boottime_ns());
                        self.ring.mark_busy();
                        return Poll::Ready(read);
                    }
                }
            }
            self.drained = true;
            ready!(self.readable.poll(self.fd(), cx));
            self.drained = false;
        }
    }

    /// The next byte, which stays unread; `None` at the end.
    pub(crate) fn poll_peek(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Option<u8>>> {
        let mut byte = [MaybeUninit::new(0)];
        loop {
            if self.drained {
                ready!(self.readable.poll(self.fd(), cx));
                self.drained = false;
            }
            match (self.socket).recv_with_flags(&mut byte, libc::MSG_PEEK | libc::MSG_DONTWAIT) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => self.drained = true,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                peeked => {
                    // SAFETY: the byte was initialised above.
                    let byte = unsafe { byte[0].assume_init() };
                    return Poll::Ready(peeked.map(|count| (count > 0).then_some(byte)));
                }
            }
        }
    }

    /// Writes what the kernel takes at once, in one call.
    pub(crate) fn poll_write(
        &mut self,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        loop {
            match send(&self.socket, bufs) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    ready!(self.writable.poll(self.fd(), cx));
                }
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                sent => {
                    self.ring.mark_busy();
                    return Poll::Ready(sent);
                }
            }
        }
    }

    /// See [`Stream::begin_send`](crate::stream::Stream::begin_send).
    pub(crate) fn begin_send(&self, mut unsent: Vec<u8>) -> Outgoing {
        let queued = QueuedSend::new(&self.ring, &self.socket, &mut unsent);
        Outgoing { queued, unsent }
    }

    /// See [`Stream::poll_send`](crate::stream::Stream::poll_send).
    pub(crate) fn poll_send(
        &mut self,
        cx: &mut Context<'_>,
        message: &mut Outgoing,
    ) -> Poll<io::Result<()>> {
        if let Some(queued) = &message.queued {
            message.unsent = ready!(queued.poll(&self.ring, cx)).to_vec();
            message.queued = None;
            // A pass of a busy executor has gone by, so the next request has often arrived. Trying saves a poll and a wake-up.
            self.drained &= self.readable.is_armed();
            self.ring.mark_busy();
        }
        while !message.unsent.is_empty() {
            let sent = ready!(self.poll_write(cx, &[IoSlice::new(&message.unsent)]))?;
            message.unsent.drain(..sent);
        }
        Poll::Ready(Ok(()))
    }

    /// Ready when the kernel may take more.
    pub(crate) async fn writable(&mut self) {
        let fd = self.fd();
        self.writable.ready(fd).await;
    }
}

/// Sends what the kernel takes at once.
#[inline]
fn send(socket: &Socket, bufs: &[IoSlice<'_>]) -> io::Result<usize> {
    let flags = libc::MSG_DONTWAIT | libc::MSG_NOSIGNAL;
    match bufs {
        // Cheaper than `sendmsg`, which copies a header and a vector into the kernel.
        [buf] => socket.send_with_flags(buf, flags),
        bufs => socket.send_vectored_with_flags(bufs, flags),
    }
}

/// A [`RawStream`] for a TLS session, which takes `WouldBlock` for [`Poll::Pending`].
pub(crate) struct Polled<'a, 'b>(pub(crate) &'a mut RawStream, pub(crate) &'a mut Context<'b>);

impl io::Read for Polled<'_, '_> {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        would_block(self.0.poll_read(self.1, buf))
    }
}

impl io::Write for Polled<'_, '_> {
    fn write(&mut self, buf: &[u8]) -> io::Result<usize> {
        self.write_vectored(&[IoSlice::new(buf)])
    }

    fn write_vectored(&mut self, bufs: &[IoSlice<'_>]) -> io::Result<usize> {
        would_block(self.0.poll_write(self.1, bufs))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Writes what the kernel takes at once, and never waits.
pub(crate) struct NoWait<'a>(pub(crate) &'a Socket);

impl io::Write for NoWait<'_> {
    fn write(&mut self, buf: &[u8]) -> io::Result<usize> {
        self.write_vectored(&[IoSlice::new(buf)])
    }

    fn write_vectored(&mut self, bufs: &[IoSlice<'_>]) -> io::Result<usize> {
        send(self.0, bufs)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::{
        future::poll_fn,
        io::Read,
        net::{TcpListener, TcpStream},
        os::unix::net::UnixDatagram,
        time::Duration,
    };

    use futures_lite::{FutureExt, future::poll_once};

    use super::*;
    use crate::{test_executors::on_both, timer::sleep};

    async fn read(stream: &mut RawStream) -> Vec<u8> {
        let mut buf = [0; 16];
        let count = poll_fn(|cx| stream.poll_read(cx, &mut buf)).await;
        buf[..count.unwrap()].to_vec()
    }

    /// `send` sends `ab` and `cd` while the stream waits, so that they are one event and two short reads.
    async fn reads_both_parts(socket: Socket, send: impl Fn()) {
        let mut stream = RawStream::new(socket).unwrap();
        assert_eq!(poll_once(read(&mut stream)).await, None);
        for _ in 0..2 {
            send();
            for part in [b"ab", b"cd"] {
                let stalled = async {
                    sleep(Duration::from_secs(20)).await;
                    Vec::new()
                };
                assert_eq!(read(&mut stream).or(stalled).await, part);
            }
        }
    }

    #[test]
    fn queued_writes_keep_their_order_through_a_full_socket_and_fail_on_a_closed_one() {
        on_both(async || {
            let listener = TcpListener::bind("127.0.0.1:0").unwrap();
            let near = Socket::from(TcpStream::connect(listener.local_addr().unwrap()).unwrap());
            near.set_send_buffer_size(64 << 10).unwrap();
            let mut far = listener.accept().unwrap().0;
            let content = Vec::from_iter((0..1_000_000).map(|at| (at % 251) as u8));
            let mut received = vec![0; content.len()];
            let reader = std::thread::spawn(move || {
                std::thread::sleep(Duration::from_millis(200));
                far.read_exact(&mut received).map(|()| received)
            });
            let mut stream = RawStream::new(near).unwrap();
            let mut write = async |bytes: &[u8]| {
                let mut message = stream.begin_send(bytes.to_vec());
                poll_fn(|cx| stream.poll_send(cx, &mut message)).await
            };
            for message in content.chunks(3001) {
                write(message).await.unwrap();
            }
            assert!(reader.join().unwrap().unwrap() == content);
            while write(b"x").await.is_ok() {}
            for _ in 0..2 {
                assert_eq!(write(b"x").await.unwrap_err().kind(), ErrorKind::BrokenPipe);
            }
        });
    }

    #[test]
    fn a_read_goes_on_after_the_urgent_mark() {
        on_both(async || {
            let listener = TcpListener::bind("127.0.0.1:0").unwrap();
            let near = Socket::from(TcpStream::connect(listener.local_addr().unwrap()).unwrap());
            near.set_tcp_nodelay(true).unwrap();
            let send = || {
                near.send_out_of_band(b"ab!").unwrap();
                near.send(b"cd").unwrap();
            };
            reads_both_parts(listener.accept().unwrap().0.into(), send).await;
        });
    }

    #[test]
    fn a_read_goes_on_after_a_message_boundary() {
        on_both(async || {
            let (near, far) = UnixDatagram::pair().unwrap();
            let send = || {
                near.send(b"ab").unwrap();
                near.send(b"cd").unwrap();
            };
            reads_both_parts(far.into(), send).await;
        });
    }
}
