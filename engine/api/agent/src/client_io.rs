//! The connection of a health check, unencrypted or with TLS, for hyper's client.

use std::{
    io::{self, IoSlice},
    mem::MaybeUninit,
    pin::Pin,
    task::{Context, Poll, ready},
};

use curia_link::{ByteStream, HyperIo};
use futures_lite::{AsyncRead, AsyncWrite};

trait Duplex: AsyncRead + AsyncWrite {}

impl<S: AsyncRead + AsyncWrite> Duplex for S {}

/// A connection to a service.
pub(crate) struct ClientIo {
    /// Behind `dyn`, so that hyper's client is not compiled for each kind of stream.
    stream: Pin<Box<dyn Duplex>>,
    /// Nothing is read before the request begins: some services answer as soon as they accept, and hyper
    /// refuses a response that precedes its request.
    written: bool,
}

impl ClientIo {
    pub(crate) fn new(stream: impl AsyncRead + AsyncWrite + 'static) -> HyperIo<Self> {
        HyperIo(Self {
            stream: Box::pin(stream),
            written: false,
        })
    }
}

impl ByteStream for ClientIo {
    const IS_VECTORED: bool = false;

    fn poll_read<'b>(
        &mut self,
        cx: &mut Context<'_>,
        buffer: &'b mut [MaybeUninit<u8>],
    ) -> Poll<io::Result<&'b [u8]>> {
        if !self.written {
            return Poll::Pending;
        }
        buffer.fill(MaybeUninit::new(0));
        // SAFETY: it was just filled.
        let buffer = unsafe { buffer.assume_init_mut() };
        let read = ready!(self.stream.as_mut().poll_read(cx, buffer))?;
        Poll::Ready(Ok(&buffer[..read]))
    }

    fn poll_write(
        &mut self,
        cx: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if !std::mem::replace(&mut self.written, true) {
            // The same task reads, and has not yet registered for that.
            cx.waker().wake_by_ref();
        }
        self.stream.as_mut().poll_write_vectored(cx, pieces)
    }

    fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream.as_mut().poll_flush(cx)
    }

    fn poll_shutdown(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream.as_mut().poll_close(cx)
    }
}
