//! The adapter from curia's streams to hyper's I/O traits.

use std::{
    io::{self, IoSlice},
    mem::MaybeUninit,
    pin::Pin,
    task::{Context, Poll, ready},
};

use curia_runtime::stream::Stream;
use futures_lite::AsyncWrite;
use hyper::rt::{Read, ReadBufCursor, Write};

/// A connection that hyper can use through [`HyperIo`].
pub trait ByteStream: Unpin {
    /// Whether [`Self::poll_write`] takes several pieces at once. Otherwise hyper joins them first.
    const IS_VECTORED: bool = true;

    /// Reads into the beginning of `buffer`, and returns that part of it. No bytes mean the end of the input. It must
    /// not write uninitialised bytes.
    fn poll_read<'b>(
        &mut self,
        cx: &mut Context<'_>,
        buffer: &'b mut [MaybeUninit<u8>],
    ) -> Poll<io::Result<&'b [u8]>>;

    /// Writes the beginning of `pieces`, and returns its length.
    fn poll_write(
        &mut self,
        cx: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>>;

    /// Sends what has been written.
    fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>>;

    /// Closes the sending side.
    fn poll_shutdown(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>>;
}

impl ByteStream for Stream {
    fn poll_read<'b>(
        &mut self,
        cx: &mut Context<'_>,
        buffer: &'b mut [MaybeUninit<u8>],
    ) -> Poll<io::Result<&'b [u8]>> {
        let length = ready!(self.poll_read_into(cx, buffer))?;
        // SAFETY: so much was just read into it.
        Poll::Ready(Ok(unsafe { buffer[..length].assume_init_ref() }))
    }

    fn poll_write(
        &mut self,
        cx: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Stream::poll_write(self, cx, pieces)
    }

    fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        AsyncWrite::poll_flush(Pin::new(self), cx)
    }

    fn poll_shutdown(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(self).poll_close(cx)
    }
}

/// A [`ByteStream`] as hyper takes it.
pub struct HyperIo<S>(pub S);

impl<S: ByteStream> Read for HyperIo<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        mut cursor: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        // SAFETY: a stream writes no uninitialised bytes.
        let buffer = unsafe { cursor.as_mut() };
        let start = buffer.as_ptr().cast::<u8>();
        let read = ready!(self.0.poll_read(cx, buffer))?;
        assert_eq!(read.as_ptr(), start, "a read fills the start of its buffer");
        let length = read.len();
        // SAFETY: `read` shows that so many bytes at the start are initialised.
        unsafe { cursor.advance(length) };
        Poll::Ready(Ok(()))
    }
}

impl<S: ByteStream> Write for HyperIo<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn is_write_vectored(&self) -> bool {
        S::IS_VECTORED
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.0.poll_write(cx, pieces)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.0.poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.0.poll_shutdown(cx)
    }
}
