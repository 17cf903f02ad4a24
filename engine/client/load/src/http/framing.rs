//! Follows the framing of HTTP responses and counts their body bytes without keeping them.
//!
//! For answers of a megabyte, copying the body would cost the load generator as much as sending it costs
//! the server. [`BodyCounter::skippable`] says how many of the next bytes the caller may discard unread.
//!
//! Invariant: the summary is the same for every split of the same bytes, skipped or not.

use super::response::{Framing, Malformed, parse_head, trailers_end};

/// What is kept of a response.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Summary {
    /// Status code.
    pub status: u16,
    /// `X-Consul-Index`; 0 where there is none.
    pub index: u64,
    /// Length of the decoded body.
    pub body_bytes: usize,
}

/// What comes next; the numbers are bytes.
#[derive(Clone, Copy, Debug, Default)]
enum Next {
    #[default]
    Head,
    Body(usize),
    ChunkSize,
    /// The rest of a chunk, with its line end.
    Chunk(usize),
    Trailers,
}

/// Reads the responses of a connection that has one request in flight.
#[derive(Debug, Default)]
pub struct BodyCounter {
    next: Next,
    summary: Summary,
    /// An incomplete head, chunk size or trailer section.
    partial: Vec<u8>,
}

impl BodyCounter {
    /// How many of the next bytes need not be seen.
    pub fn skippable(&self) -> usize {
        match self.next {
            Next::Body(bytes) | Next::Chunk(bytes) => bytes,
            Next::Head | Next::ChunkSize | Next::Trailers => 0,
        }
    }

    /// Accounts for `n` discarded bytes, at most [`Self::skippable`]. Returns the response that they end.
    pub fn skipped(&mut self, n: usize) -> Option<Summary> {
        self.next = match self.next {
            Next::Body(bytes) if bytes == n => Next::Head,
            Next::Body(bytes) => Next::Body(bytes - n),
            Next::Chunk(bytes) if bytes == n => Next::ChunkSize,
            Next::Chunk(bytes) => Next::Chunk(bytes - n),
            other => panic!("skipped {n} bytes of {other:?}"),
        };
        matches!(self.next, Next::Head).then_some(self.summary)
    }

    /// Takes the next bytes, and returns the response that they end.
    pub fn received(&mut self, bytes: &[u8]) -> Result<Option<Summary>, Malformed> {
        let mut input = std::mem::take(&mut self.partial);
        input.extend_from_slice(bytes);
        let mut at = 0;
        let mut complete = None;
        while complete.is_none() {
            let Some((n, summary)) = self.step(&input[at..])? else {
                break;
            };
            at += n;
            complete = summary;
        }
        if complete.is_some() && at < input.len() {
            return Err(Malformed("bytes after the response".into()));
        }
        input.drain(..at);
        self.partial = input;
        Ok(complete)
    }

    /// Consumes one element. Returns its length and the response that it ends, or `None` for more bytes.
    fn step(&mut self, bytes: &[u8]) -> Result<Option<(usize, Option<Summary>)>, Malformed> {
        Ok(match self.next {
            Next::Head => parse_head(bytes)?.map(|head| {
                let body_bytes;
                (self.next, body_bytes) = match head.framing {
                    Framing::Length(n) => (Next::Body(n), n),
                    Framing::Chunked => (Next::ChunkSize, 0),
                };
                self.summary = Summary {
                    status: head.status,
                    index: head.index,
                    body_bytes,
                };
                (head.bytes, None)
            }),
            Next::Body(1..) | Next::Chunk(_) if bytes.is_empty() => None,
            Next::Body(left) | Next::Chunk(left) => {
                let n = left.min(bytes.len());
                Some((n, self.skipped(n)))
            }
            Next::ChunkSize => match httparse::parse_chunk_size(bytes) {
                Ok(httparse::Status::Partial) => None,
                Ok(httparse::Status::Complete((n, 0))) => {
                    self.next = Next::Trailers;
                    Some((n, None))
                }
                Ok(httparse::Status::Complete((n, size))) if size <= u32::MAX.into() => {
                    self.summary.body_bytes += size as usize;
                    self.next = Next::Chunk(size as usize + 2);
                    Some((n, None))
                }
                _ => return Err(Malformed("bad chunk size".into())),
            },
            Next::Trailers => trailers_end(bytes)?.map(|n| {
                self.next = Next::Head;
                (n, Some(self.summary))
            }),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RESPONSES: [(&[u8], u16, u64, usize); 3] = [
        (
            b"HTTP/1.1 200 OK\r\nX-Consul-Index: 12\r\nContent-Length: 4\r\n\r\ntrue",
            200,
            12,
            4,
        ),
        (b"HTTP/1.1 204 No Content\r\n\r\n", 204, 0, 0),
        (
            b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nhello\r\n6\r\n world\r\n0\r\n\r\n",
            200,
            0,
            11,
        ),
    ];

    #[test]
    fn every_piece_size_gives_the_same_summary_whether_skipped_or_not() {
        let mut counter = BodyCounter::default();
        for (bytes, status, index, body_bytes) in RESPONSES {
            for (piece, skip) in (1..=bytes.len()).flat_map(|n| [(n, false), (n, true)]) {
                let (mut rest, mut summary) = (bytes, None);
                while !rest.is_empty() {
                    assert_eq!(summary, None, "complete before its last byte");
                    let mut n = piece.min(rest.len());
                    if skip && counter.skippable() > 0 {
                        n = n.min(counter.skippable());
                        summary = counter.skipped(n);
                    } else {
                        summary = counter.received(&rest[..n]).unwrap();
                    }
                    rest = &rest[n..];
                }
                let expected = Summary {
                    status,
                    index,
                    body_bytes,
                };
                assert_eq!(summary, Some(expected));
            }
        }
    }

    #[test]
    fn surplus_bytes_and_bad_chunks_are_refused() {
        let chunked = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n";
        for rest in ["0\r\n\r\nx", "zz\r\n", "100000000\r\n"] {
            let bytes = format!("{chunked}{rest}");
            let result = BodyCounter::default().received(bytes.as_bytes());
            assert!(result.is_err(), "{rest:?}");
        }
    }
}
