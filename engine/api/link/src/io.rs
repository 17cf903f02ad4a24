//! Runs hyper's HTTP/2 on a stream and on the tasks of this executor, with the settings of a link.

use std::{
    io::{self, IoSlice},
    mem::MaybeUninit,
    rc::Rc,
    task::{Context, Poll},
};

use curia_config::http_limits::CONNECTIONS_MAX;
use curia_runtime::{
    latch::{Latch, LatchWait},
    pacing::{self, Work},
    stream::Stream,
};
use futures_lite::FutureExt;
use hyper::rt::Executor;

use super::{
    hyper_io::{ByteStream, HyperIo},
    reset::StreamSpawner,
    traffic::Traffic,
};

/// Requests in flight on one link. A client agent cannot reach it: it has one request per HTTP connection.
pub const STREAMS_MAX: u32 = 2 * CONNECTIONS_MAX as u32;
/// Bytes of one body that may be unread at the receiver, and again unsent at the sender.
pub const STREAM_WINDOW_BYTES: u32 = 256 * 1024;
/// The largest window that HTTP/2 allows, so that slow readers of some bodies do not block the others.
const CONNECTION_WINDOW_BYTES: u32 = i32::MAX as u32;
/// Size of a header list as HTTP/2 counts it, which adds 32 bytes per header.
const HEADER_LIST_BYTES_MAX: u32 = 64 * 1024;
/// The longest frame that this end takes, and the most bytes per read. Each DATA frame costs its sender a write.
const FRAME_BYTES_MAX: usize = 64 * 1024;

/// Spawns hyper's tasks on this executor.
#[derive(Clone, Copy)]
pub(super) struct Spawner;

impl<F: Future<Output = ()> + 'static> Executor<F> for Spawner {
    fn execute(&self, task: F) {
        pacing::spawn(Work::Link, task);
    }
}

/// The settings of the dialling end.
pub(super) fn client() -> hyper::client::conn::http2::Builder<Spawner> {
    let mut builder = hyper::client::conn::http2::Builder::new(Spawner);
    builder
        .initial_stream_window_size(crate::response_window_bytes())
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_send_buf_size(STREAM_WINDOW_BYTES as usize)
        .max_frame_size(FRAME_BYTES_MAX as u32)
        .max_header_list_size(HEADER_LIST_BYTES_MAX)
        // Responses to cancelled requests count as such errors, over the whole life of the connection.
        .max_local_error_reset_streams(None);
    builder
}

/// The settings of the accepting end.
pub(super) fn server() -> hyper::server::conn::http2::Builder<StreamSpawner> {
    let mut builder = hyper::server::conn::http2::Builder::new(StreamSpawner);
    builder
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_send_buf_size(STREAM_WINDOW_BYTES as usize)
        .max_frame_size(FRAME_BYTES_MAX as u32)
        .max_header_list_size(HEADER_LIST_BYTES_MAX)
        .max_concurrent_streams(STREAMS_MAX)
        // An application that exits cancels all its blocking queries at once.
        .max_pending_accept_reset_streams(STREAMS_MAX as usize)
        .max_local_error_reset_streams(None)
        .auto_date_header(false);
    builder
}

/// The stream of a link. Setting its latch fails all I/O, and dropping the stream sets the latch.
pub(super) struct LinkIo {
    stream: Stream,
    closed: Latch,
    closing: LatchWait,
    /// At the dialling end.
    pub(super) traffic: Option<Rc<Traffic>>,
}

impl LinkIo {
    /// Wraps a connection. `closed` is set when it ends.
    pub(super) fn new(stream: Stream, closed: Latch) -> HyperIo<Self> {
        HyperIo(Self {
            stream,
            closing: closed.wait(),
            closed,
            traffic: None,
        })
    }

    fn open_stream(&mut self, cx: &mut Context<'_>) -> io::Result<&mut Stream> {
        match self.closing.poll(cx) {
            Poll::Ready(()) => Err(io::ErrorKind::ConnectionAborted.into()),
            Poll::Pending => Ok(&mut self.stream),
        }
    }
}

impl Drop for LinkIo {
    fn drop(&mut self) {
        self.closed.set();
    }
}

impl ByteStream for LinkIo {
    fn poll_read<'b>(
        &mut self,
        cx: &mut Context<'_>,
        buffer: &'b mut [MaybeUninit<u8>],
    ) -> Poll<io::Result<&'b [u8]>> {
        let length = buffer.len().min(FRAME_BYTES_MAX);
        let read = ByteStream::poll_read(self.open_stream(cx)?, cx, &mut buffer[..length]);
        if let (Poll::Ready(Ok([_, ..])), Some(traffic)) = (&read, &self.traffic) {
            traffic.note_received();
        }
        read
    }

    fn poll_write(
        &mut self,
        cx: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.open_stream(cx)?.poll_write(cx, pieces)
    }

    fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.open_stream(cx)?.poll_flush(cx)
    }

    fn poll_shutdown(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.open_stream(cx)?.poll_shutdown(cx)
    }
}
