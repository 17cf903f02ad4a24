//! Adapts our plain and TLS connections to hyper's client.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll, ready},
};

use futures_lite::{AsyncRead, AsyncWrite};
use hyper::rt::{Read, ReadBufCursor, Write};

/// A connection, as hyper's client takes it.
pub(crate) struct ClientIo<S> {
    stream: S,
    /// Nothing is read before the request begins: some services answer as soon as they accept, and hyper
    /// refuses a response that precedes its request.
    written: bool,
}

impl<S> ClientIo<S> {
    pub(crate) fn new(stream: S) -> Self {
        Self {
            stream,
            written: false,
        }
    }
}

impl<S: AsyncRead + Unpin> Read for ClientIo<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        mut cursor: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        if !self.written {
            return Poll::Pending;
        }
        let read = Pin::new(&mut self.stream).poll_read(cx, cursor.initialize_unfilled());
        let read = ready!(read)?;
        // SAFETY: the whole rest of the buffer is initialised, and `read` is at most its length.
        unsafe { cursor.advance(read) };
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> Write for ClientIo<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        if !std::mem::replace(&mut self.written, true) {
            // The same task reads, and has not yet registered for that.
            cx.waker().wake_by_ref();
        }
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_close(cx)
    }
}
