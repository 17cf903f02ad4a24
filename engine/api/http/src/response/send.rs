//! Sends the response to a plain request.
//!
//! A short response or chunk is one write, whose system call the executor's connections share. A streamed response is
//! sent piece by piece, and its head does not wait for the first piece.

use std::{io, io::Write, pin::Pin, time::SystemTime};

use curia_gateway::RowStream;
use curia_runtime::{pacing, reactor::let_others_run, unsent};
use futures_lite::future::{poll_fn, poll_once};
use hyper::body::Body;

use super::{
    date::Date,
    head::{self, Framing},
    reply::{Content, Reply, ReplyBody, ReplyGuards},
};
use crate::connection::socket::Connection;

/// Room for the head and a short value, bytes.
const USUAL_RESPONSE_BYTES: usize = 1024;
/// Longest body that is copied behind its head, bytes. A longer one is a second part of the same write.
const COPIED_BYTES_MAX: usize = 4096;
/// The length of a short chunk and two line ends, bytes.
const CHUNK_FRAMING_BYTES: usize = 8;
/// Pieces of a stream after which other tasks run.
const PIECES_PER_YIELD: usize = 16;

/// Sends the responses of one executor.
#[derive(Default)]
pub(crate) struct Sender {
    date: Date,
}

impl Sender {
    /// The current value of the `Date` header.
    pub(crate) fn date(&self) -> http::HeaderValue {
        self.date.at(SystemTime::now()).clone()
    }

    /// Sends `reply`, and drops `guards` when the last of its body has been produced. After an error the client has an
    /// incomplete response, and the connection must end.
    pub(crate) fn send<'a, R: RowStream>(
        &'a self,
        connection: &'a Connection,
        reply: Reply<R>,
        guards: ReplyGuards,
    ) -> impl Future<Output = io::Result<()>> + 'a {
        let mut out = Vec::with_capacity(USUAL_RESPONSE_BYTES);
        let framing = Framing::of(reply.status, reply.content.length());
        let headers = (&reply.common, &reply.headers);
        let date = self.date.at(SystemTime::now());
        head::write(&mut out, reply.status, headers, date.as_bytes(), framing);
        drop(date);
        let (mut long, mut stream) = (bytes::Bytes::new(), None);
        let head_bytes = out.len();
        match reply.content {
            _ if framing == Framing::NoBody => {}
            Content::Empty => {}
            Content::Whole(body) if body.len() <= COPIED_BYTES_MAX => out.extend_from_slice(&body),
            Content::Whole(body) if body.is_unique() => long = unsent::keep(body),
            Content::Whole(body) => long = body,
            Content::Shared(shared) => long = shared.text().clone(),
            content => {
                let (head, body) = (std::mem::take(&mut out), ReplyBody::new(content, guards));
                stream = Some(Box::pin(send_stream(connection, head, body, framing)));
            }
        }
        pacing::count_sent(out.len().saturating_sub(head_bytes) + long.len());
        async move {
            match stream {
                Some(stream) => stream.await,
                None if long.is_empty() => connection.send_short(out).await,
                None => connection.send([&out, &long]).await,
            }
        }
    }
}

/// Sends a streamed response. `pending` is its head, which leaves with the first piece of `body` if that is ready.
async fn send_stream<R: RowStream>(
    connection: &Connection,
    mut pending: Vec<u8>,
    mut body: ReplyBody<R>,
    framing: Framing,
) -> io::Result<()> {
    let mut sent_bytes = 0;
    for count in 1.. {
        let mut next = poll_fn(|cx| Pin::new(&mut body).poll_frame(cx));
        let frame = if pending.is_empty() {
            next.await
        } else if let Some(frame) = poll_once(&mut next).await {
            frame
        } else {
            connection.send([&std::mem::take(&mut pending)]).await?;
            next.await
        };
        let piece = match frame {
            None => break,
            // Trailers are dropped.
            Some(Ok(frame)) => frame.into_data().unwrap_or_default(),
            Some(Err(incomplete)) => {
                connection.send([&pending]).await?;
                return Err(io::Error::other(incomplete));
            }
        };
        sent_bytes += piece.len() as u64;
        match framing {
            Framing::Length(length) if sent_bytes > length => break,
            Framing::Chunked if piece.is_empty() => {}
            Framing::Chunked if piece.len() <= COPIED_BYTES_MAX => {
                pending.reserve(piece.len() + CHUNK_FRAMING_BYTES);
                write!(pending, "{:X}\r\n", piece.len())?;
                pending.extend_from_slice(&piece);
                pending.extend_from_slice(b"\r\n");
                connection.send_short(std::mem::take(&mut pending)).await?;
            }
            Framing::Chunked => {
                write!(pending, "{:X}\r\n", piece.len())?;
                connection.send([&pending, &piece, b"\r\n"]).await?;
                pending.clear();
            }
            _ => (connection.send([&std::mem::take(&mut pending), &piece])).await?,
        }
        if count % PIECES_PER_YIELD == 0 {
            drop(piece);
            let_others_run().await;
        }
    }
    drop(body);
    match framing {
        Framing::Length(length) if sent_bytes != length => {
            let why = format!("a body of {length} bytes was announced, and {sent_bytes} produced");
            Err(io::Error::other(why))
        }
        Framing::Chunked => connection.send([&pending, b"0\r\n\r\n"]).await,
        _ => connection.send([&pending]).await,
    }
}
