//! Parses a plain HTTP/1.1 request, which is served without hyper.
//!
//! A request is plain if its whole head has arrived, and at most one `Content-Length` frames its body. This
//! module refuses nothing: hyper gets the bytes of every other request, and decides whether they are valid.
//!
//! Invariant: hyper would find the same head and the same end of a plain request. Both use `httparse`.

use std::{mem::MaybeUninit, ops::Range};

use bytes::{Buf, Bytes, BytesMut};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Uri, header, request::Parts};

/// Most headers of a plain request.
const HEADERS_MAX: usize = 32;
/// Longest body of a plain request, bytes. It covers the largest value.
const BODY_BYTES_MAX: usize = 1024 * 1024;
/// Longest request, bytes, and most headers, whose memory an idle connection keeps.
const REUSED_BYTES_MAX: usize = 1024;
const REUSED_HEADERS_MAX: usize = 6;

/// A plain request, as far as it has arrived.
pub(crate) struct PlainRequest {
    pub(crate) parts: Parts,
    /// The start of the body.
    pub(crate) body: Bytes,
    /// Bytes of the body that have not arrived.
    pub(crate) missing_bytes: usize,
    /// The client has sent `Connection: close`.
    pub(crate) is_last: bool,
}

/// Parses the plain requests of one connection. A short request reuses the memory of the one before it.
#[derive(Default)]
pub(crate) struct Parser {
    buffer: BytesMut,
    headers: HeaderMap,
}

impl Parser {
    /// The plain request at the start of `input`, and the number of its bytes there.
    pub(crate) fn parse(&mut self, input: &[u8]) -> Option<(PlainRequest, usize)> {
        let mut fields = [const { MaybeUninit::uninit() }; HEADERS_MAX];
        let mut head = httparse::Request::new(&mut []);
        let httparse::Status::Complete(head_bytes) =
            head.parse_with_uninit_headers(input, &mut fields).ok()?
        else {
            return None;
        };
        let method = match head.method? {
            "GET" => Method::GET,
            "PUT" => Method::PUT,
            "DELETE" => Method::DELETE,
            "POST" => Method::POST,
            _ => return None,
        };
        let target = head.path.filter(|target| target.starts_with('/'))?;
        if head.version != Some(1) {
            return None;
        }
        let (body_bytes, is_last) = framing(head.headers)?;
        let taken = input.len().min(head_bytes + body_bytes);
        // Target, header values and body share this copy.
        let mut own = self.copy(&input[..taken]);
        let share = |part: &[u8]| own.slice(range_in(input, part));
        let (mut parts, ()) = Request::new(()).into_parts();
        parts.method = method;
        parts.uri = Uri::from_maybe_shared(share(target.as_bytes())).ok()?;
        parts.headers = std::mem::take(&mut self.headers);
        for field in &*head.headers {
            let name = HeaderName::from_bytes(field.name.as_bytes()).ok()?;
            let value = HeaderValue::from_maybe_shared(share(field.value)).ok()?;
            parts.headers.append(name, value);
        }
        own.advance(head_bytes);
        let request = PlainRequest {
            parts,
            missing_bytes: body_bytes - own.len(),
            body: own,
            is_last,
        };
        Some((request, taken))
    }

    fn copy(&mut self, bytes: &[u8]) -> Bytes {
        if bytes.len() > REUSED_BYTES_MAX {
            return Bytes::copy_from_slice(bytes);
        }
        if !self.buffer.try_reclaim(bytes.len()) {
            self.buffer = BytesMut::with_capacity(bytes.len().next_multiple_of(128));
        }
        self.buffer.extend_from_slice(bytes);
        self.buffer.split().freeze()
    }

    /// Takes back the headers of a request that has been handled.
    pub(crate) fn recycle(&mut self, mut headers: HeaderMap) {
        if headers.len() <= REUSED_HEADERS_MAX {
            headers.clear();
            self.headers = headers;
        }
    }
}

/// The length of the body, and whether the connection ends after this request.
fn framing(fields: &[httparse::Header<'_>]) -> Option<(usize, bool)> {
    let (mut length, mut is_last) = (None, false);
    for field in fields {
        let is = |name: HeaderName| field.name.eq_ignore_ascii_case(name.as_str());
        // The lengths tell most names apart without a comparison.
        match field.name.len() {
            14 if is(header::CONTENT_LENGTH) => match length {
                None => length = Some(body_length(field.value)?),
                Some(_) => return None,
            },
            10 if is(header::CONNECTION) => match field.value {
                value if value.eq_ignore_ascii_case(b"close") => is_last = true,
                value if value.eq_ignore_ascii_case(b"keep-alive") => {}
                _ => return None,
            },
            17 if is(header::TRANSFER_ENCODING) => return None,
            6 if is(header::EXPECT) => return None,
            7 if is(header::UPGRADE) => return None,
            _ => {}
        }
    }
    Some((length.unwrap_or(0), is_last))
}

fn body_length(digits: &[u8]) -> Option<usize> {
    digits.first()?;
    digits.iter().try_fold(0, |length, digit| {
        let length = length * 10 + char::from(*digit).to_digit(10)? as usize;
        (length <= BODY_BYTES_MAX).then_some(length)
    })
}

/// Where `part` is in `whole`. An empty one may be anywhere.
fn range_in(whole: &[u8], part: &[u8]) -> Range<usize> {
    if part.is_empty() {
        return 0..0;
    }
    let start = part.as_ptr().addr() - whole.as_ptr().addr();
    start..start + part.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_plain(head: &str) -> bool {
        let request = format!("{head}\r\n\r\n");
        Parser::default().parse(request.as_bytes()).is_some()
    }

    #[test]
    fn the_requests_of_common_clients_are_plain() {
        for head in [
            "GET /v1/kv/a?index=7&wait=60000ms HTTP/1.1\r\nHost: h\r\nUser-Agent: Go-http-client/1.1\r\n\
             X-Consul-Token: t\r\nAccept-Encoding: gzip",
            "PUT /v1/kv/a?cas=0 HTTP/1.1\r\nHost: h\r\nUser-Agent: curl/8.5.0\r\nAccept: */*\r\n\
             Content-Length: 5\r\nContent-Type: application/x-www-form-urlencoded",
            "DELETE /v1/kv/a HTTP/1.1\r\nHost: h\r\nUser-Agent: python-requests/2.31.0\r\n\
             Accept-Encoding: gzip, deflate\r\nConnection: keep-alive\r\nContent-Length: 0",
            "GET /v1/health/service/web HTTP/1.1\r\nHost: h\r\nConnection: close",
        ] {
            assert!(is_plain(head), "{head}");
        }
    }

    #[test]
    fn headers_max_and_body_bytes_max_are_reached() {
        let with_headers = |count| format!("GET / HTTP/1.1{}", "\r\nA: b".repeat(count));
        assert!(is_plain(&with_headers(HEADERS_MAX)));
        assert!(!is_plain(&with_headers(HEADERS_MAX + 1)));
        let with_body = |bytes| format!("PUT / HTTP/1.1\r\nContent-Length: {bytes}");
        assert!(is_plain(&with_body(BODY_BYTES_MAX)));
        assert!(!is_plain(&with_body(BODY_BYTES_MAX + 1)));
    }

    #[test]
    fn a_request_reuses_the_memory_of_the_last_and_none_of_its_headers() {
        let mut parser = Parser::default();
        let first = b"GET /a HTTP/1.1\r\nHost: h\r\nUser-Agent: Go-http-client/1.1\r\nX-Consul-Token: t\r\n\r\n";
        let PlainRequest { parts, body, .. } = parser.parse(first).unwrap().0;
        let address = parts.uri.path().as_ptr();
        drop((parts.uri, body));
        parser.recycle(parts.headers);
        let second = b"GET /b HTTP/1.1\r\nHost: a-host-with-a-rather-long-name.example\r\n\r\n";
        let parts = parser.parse(second).unwrap().0.parts;
        assert_eq!((parts.uri.path(), parts.headers.len()), ("/b", 1));
        assert_eq!(parts.uri.path().as_ptr(), address);
    }

    #[test]
    fn any_other_framing_is_left_to_hyper() {
        for rest in [
            "HTTP/1.0",
            "HTTP/1.1\r\nContent-Length: 1\r\ncontent-length: 1",
            "HTTP/1.1\r\nContent-Length: +1",
            "HTTP/1.1\r\nContent-Length: 1, 1",
            "HTTP/1.1\r\nContent-Length:",
            "HTTP/1.1\r\nContent-Length : 1",
            "HTTP/1.1\r\nTRANSFER-ENCODING: chunked",
            "HTTP/1.1\r\nExpect: 100-continue",
            "HTTP/1.1\r\nUpgrade: h2c",
            "HTTP/1.1\r\nConnection: keep-alive, close",
        ] {
            assert!(!is_plain(&format!("PUT /v1/kv/a {rest}")), "{rest}");
        }
    }
}
