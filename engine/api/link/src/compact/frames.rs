//! The frames of a compact stream.
//!
//! Numbers are big-endian. A new kind of frame must be announced, and a change of an existing one needs another route.
//!
//! ```text
//! frame     length of the rest: u32 │ kind: u8 │ request id: u64 │ payload
//!
//! REQUEST   method: text │ target: text │ headers │ body
//! CANCEL    (empty)
//! RESPONSE  status: u16 │ headers │ slot: u8 │ body                  see `repeats` for the slot
//! HELD      (empty)
//! KV_REQUEST, KV_RESULT                                              see `kv_frames`
//!
//! headers   count: u8 │ count × (name: text │ value: text)
//! text      length: u16 │ bytes
//! ```

use bytes::{Buf, BufMut, Bytes, BytesMut};
use http::{
    HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode, Uri, Version, header,
};

use super::COMPACT_BODY_BYTES_MAX;
use crate::{Broken, LinkBody, LinkRequest};

/// From the dialler: a whole request.
pub(super) const REQUEST: u8 = 1;
/// From the dialler: it no longer wants the response.
pub(super) const CANCEL: u8 = 2;
/// From the server: a whole response.
pub(super) const RESPONSE: u8 = 3;
/// From the server: the response is ready to be fetched.
pub(super) const HELD: u8 = 4;
/// From the dialler: a single-key request. Any frame of the server may answer it.
pub(super) const KV_REQUEST: u8 = 5;
/// From the server: the result of such a request.
pub(super) const KV_RESULT: u8 = 6;

const LENGTH_BYTES: usize = 4;
/// The kind and the id.
const HEAD_BYTES: usize = 9;
/// Bytes of a target and headers as they are encoded. Each text in them thus fits its length field.
pub(super) const FIELDS_BYTES_MAX: usize = 32 * 1024;
const FRAME_BYTES_MAX: usize = COMPACT_BODY_BYTES_MAX + 2 * FIELDS_BYTES_MAX;
/// Header names that a decoder keeps, so that it need not validate and copy them again.
const NAMES_MAX: usize = 32;

#[derive(Debug, PartialEq)]
pub(super) struct Frame {
    pub(super) kind: u8,
    pub(super) id: u64,
    pub(super) payload: Bytes,
}

/// Whether a message with these parts fits a frame.
pub(super) fn fits(line_bytes: usize, headers: &HeaderMap, body: &[u8]) -> bool {
    let field = |(name, value): (&HeaderName, &HeaderValue)| 4 + name.as_str().len() + value.len();
    body.len() <= COMPACT_BODY_BYTES_MAX
        && headers.len() <= u8::MAX.into()
        && line_bytes + headers.iter().map(field).sum::<usize>() <= FIELDS_BYTES_MAX
}

/// Appends a frame, whose payload `fill` appends.
pub(super) fn put(out: &mut Vec<u8>, kind: u8, id: u64, fill: impl FnOnce(&mut Vec<u8>)) {
    let start = out.len();
    out.put_u32(0);
    out.put_u8(kind);
    out.put_u64(id);
    fill(out);
    let length = (out.len() - start - LENGTH_BYTES) as u32;
    out[start..start + LENGTH_BYTES].copy_from_slice(&length.to_be_bytes());
}

/// Appends a request that [`fits`].
pub(super) fn put_request(out: &mut Vec<u8>, id: u64, request: &LinkRequest) {
    put(out, REQUEST, id, |out| {
        put_text(out, request.method.as_str().as_bytes());
        put_text(out, request.target.as_bytes());
        put_headers(out, &request.headers);
        out.extend_from_slice(&request.body);
    });
}

/// Appends a response that [`fits`].
pub(super) fn put_response<B>(
    out: &mut Vec<u8>,
    id: u64,
    head: &Response<B>,
    slot: u8,
    body: &[u8],
) {
    put(out, RESPONSE, id, |out| {
        out.put_u16(head.status().as_u16());
        put_headers(out, head.headers());
        out.put_u8(slot);
        out.extend_from_slice(body);
    });
}

pub(super) fn put_text(out: &mut Vec<u8>, text: &[u8]) {
    out.extend_from_slice(&(text.len() as u16).to_be_bytes());
    out.extend_from_slice(text);
}

fn put_headers(out: &mut Vec<u8>, headers: &HeaderMap) {
    let count_at = out.len();
    out.push(0);
    // As in HTTP/2, `Connection` is not passed on.
    for (name, value) in headers.iter().filter(|it| it.0 != header::CONNECTION) {
        put_text(out, name.as_str().as_bytes());
        put_text(out, value.as_bytes());
        out[count_at] += 1;
    }
}

/// Splits a body into frames.
pub(super) struct Frames {
    body: LinkBody,
    piece: Bytes,
}

impl Frames {
    pub(super) fn new(body: LinkBody) -> Self {
        let piece = Bytes::new();
        Self { body, piece }
    }

    /// The next frame. The end of the body is an error.
    pub(super) async fn next(&mut self) -> Result<Frame, Broken> {
        let length = self.take(LENGTH_BYTES).await?.get_u32() as usize;
        if !(HEAD_BYTES..=FRAME_BYTES_MAX).contains(&length) {
            return Err(Broken(format!("a frame has the invalid length {length}")));
        }
        let mut payload = self.take(length).await?;
        let (kind, id) = (payload.get_u8(), payload.get_u64());
        Ok(Frame { kind, id, payload })
    }

    /// The next `count` bytes, which are copied only if they span pieces.
    async fn take(&mut self, count: usize) -> Result<Bytes, Broken> {
        let mut joined = BytesMut::new();
        loop {
            if joined.is_empty() && self.piece.len() >= count {
                return Ok(self.piece.split_to(count));
            }
            if !self.piece.is_empty() {
                let missing = count - joined.len();
                joined.reserve(missing);
                joined.put((&mut self.piece).take(missing));
                if joined.len() == count {
                    return Ok(joined.freeze());
                }
            }
            // An empty piece may still keep its buffer.
            self.piece = Bytes::new();
            let piece = self.body.next().await?;
            self.piece = piece.ok_or_else(|| Broken("the stream has ended".into()))?;
        }
    }
}

/// Decodes payloads. `None` means that one is malformed.
#[derive(Default)]
pub(super) struct Decoder {
    names: Vec<HeaderName>,
}

impl Decoder {
    pub(super) fn request(&mut self, mut payload: Bytes) -> Option<Request<Bytes>> {
        let method = Method::from_bytes(&text(&mut payload)?).ok()?;
        let uri = Uri::from_maybe_shared(text(&mut payload)?).ok()?;
        let headers = self.headers(&mut payload)?;
        let mut request = Request::new(payload);
        *request.method_mut() = method;
        *request.uri_mut() = uri;
        *request.version_mut() = Version::HTTP_2;
        *request.headers_mut() = headers;
        Some(request)
    }

    /// A response and its slot.
    pub(super) fn response(&mut self, mut payload: Bytes) -> Option<(Response<Bytes>, u8)> {
        let status = StatusCode::from_u16(payload.try_get_u16().ok()?).ok()?;
        let headers = self.headers(&mut payload)?;
        let slot = payload.try_get_u8().ok()?;
        let mut response = Response::new(payload);
        *response.status_mut() = status;
        *response.headers_mut() = headers;
        Some((response, slot))
    }

    fn headers(&mut self, payload: &mut Bytes) -> Option<HeaderMap> {
        let count = usize::from(payload.try_get_u8().ok()?);
        // The receiver adds a header or two.
        let mut headers = HeaderMap::with_capacity(count + 2);
        for _ in 0..count {
            let length = payload.try_get_u16().ok()?.into();
            let name = self.name(payload.get(..length)?)?;
            payload.advance(length);
            headers.append(name, HeaderValue::from_maybe_shared(text(payload)?).ok()?);
        }
        Some(headers)
    }

    fn name(&mut self, text: &[u8]) -> Option<HeaderName> {
        if let Some(known) = self.names.iter().find(|it| it.as_str().as_bytes() == text) {
            return Some(known.clone());
        }
        let name = HeaderName::from_bytes(text).ok()?;
        if self.names.len() < NAMES_MAX {
            self.names.push(name.clone());
        }
        Some(name)
    }
}

pub(super) fn text(payload: &mut Bytes) -> Option<Bytes> {
    let length = payload.try_get_u16().ok()?.into();
    (length <= payload.len()).then(|| payload.split_to(length))
}

#[cfg(test)]
mod tests {
    use futures_lite::{future::block_on, stream};

    use super::*;

    const GOLDEN_REQUEST: &[u8] =
        b"\0\0\0\x29\x01\0\0\0\0\0\0\0\x07\0\x03PUT\0\x04/a?b\x01\0\x0ex-consul-token\0\x01tv";
    const GOLDEN_RESPONSE: &[u8] =
        b"\0\0\0\x18\x03\0\0\0\0\0\0\0\x07\0\xc8\x01\0\x04vary\0\x01*\0ok";

    fn frames(bytes: &[u8], piece_bytes: usize) -> Frames {
        let pieces = bytes.chunks(piece_bytes).map(Bytes::copy_from_slice);
        Frames::new(LinkBody::streamed(stream::iter(
            pieces.map(Ok).collect::<Vec<_>>(),
        )))
    }

    #[test]
    fn frames_have_their_golden_bytes_and_are_read_from_pieces_of_any_size() {
        let mut request = LinkRequest::new(Method::PUT, "/a?b".into()).with_token("t");
        request.body = "v".into();
        let head = Response::builder().header("vary", "*");
        let head = head.header("connection", "close").body(()).unwrap();
        let mut out = Vec::new();
        put_request(&mut out, 7, &request);
        put_response(&mut out, 7, &head, 0, b"ok");
        assert_eq!(out, [GOLDEN_REQUEST, GOLDEN_RESPONSE].concat());

        for piece_bytes in 1..=out.len() {
            let (mut frames, mut decoder) = (frames(&out, piece_bytes), Decoder::default());
            let frame = block_on(frames.next()).unwrap();
            assert_eq!((frame.kind, frame.id), (REQUEST, 7));
            let read = decoder.request(frame.payload).unwrap();
            assert!(read.method() == Method::PUT && read.uri() == "/a?b" && read.body() == "v");
            assert_eq!(read.headers(), &request.headers);
            let frame = block_on(frames.next()).unwrap();
            let (read, slot) = decoder.response(frame.payload).unwrap();
            assert!(read.status() == 200 && read.headers()["vary"] == "*" && read.body() == "ok");
            assert!(slot == 0 && block_on(frames.next()).is_err());
        }
    }

    #[test]
    fn truncated_payloads_and_invalid_lengths_are_refused() {
        let start = LENGTH_BYTES + HEAD_BYTES;
        for end in start..GOLDEN_REQUEST.len() - "v".len() {
            let payload = Bytes::from_static(&GOLDEN_REQUEST[start..end]);
            assert!(Decoder::default().request(payload).is_none(), "{end}");
        }
        for end in start..GOLDEN_RESPONSE.len() - "ok".len() {
            let payload = Bytes::from_static(&GOLDEN_RESPONSE[start..end]);
            assert!(Decoder::default().response(payload).is_none(), "{end}");
        }
        for length in [HEAD_BYTES - 1, FRAME_BYTES_MAX + 1] {
            let error = block_on(frames(&(length as u32).to_be_bytes(), 4).next()).err();
            assert!(error.unwrap().0.contains("invalid length"));
        }
    }

    #[test]
    fn a_message_beyond_a_limit_does_not_fit() {
        let (mut headers, body) = (HeaderMap::new(), vec![0; COMPACT_BODY_BYTES_MAX + 1]);
        assert!(fits(FIELDS_BYTES_MAX, &headers, &body[1..]));
        assert!(!fits(FIELDS_BYTES_MAX + 1, &headers, &[]) && !fits(0, &headers, &body));
        for _ in 0..=u8::MAX {
            assert!(fits(0, &headers, &[]));
            headers.append("a", HeaderValue::from_static("b"));
        }
        assert!(!fits(0, &headers, &[]));
    }
}
