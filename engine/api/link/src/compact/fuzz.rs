//! The check that `bench/fuzz` runs on the frame parser of compact streams.

use bytes::Bytes;
use futures_lite::{future::block_on, stream};
use wire::KvRow;

use super::{
    frames::{self, Decoder, Frame, Frames, KV_REQUEST, KV_RESULT, REQUEST, RESPONSE},
    kv_frames,
    repeats::{Received, Sent},
};
use crate::{LinkBody, LinkRequest};

/// Parses `bytes` as a compact stream. Panics if the frames depend on how it is split, or if a message changes
/// when it is encoded and decoded again.
pub fn check_frames(bytes: &[u8], piece_bytes: usize) {
    let whole = split(bytes, bytes.len());
    assert_eq!(whole, split(bytes, piece_bytes));
    let (mut decoder, mut bodies) = (Decoder::default(), Received::default());
    for Frame { kind, id, payload } in whole {
        match kind {
            REQUEST => check_request(&mut decoder, id, payload),
            RESPONSE => check_response(&mut decoder, &mut bodies, id, payload),
            KV_REQUEST => check_kv_request(id, &payload),
            KV_RESULT => check_kv_result(&mut bodies, id, payload),
            _ => None,
        };
    }
}

/// The frames before the first error.
fn split(bytes: &[u8], piece_bytes: usize) -> Vec<Frame> {
    let pieces = bytes.chunks(piece_bytes.max(1)).map(Bytes::copy_from_slice);
    let pieces: Vec<_> = pieces.map(Ok).collect();
    let mut frames = Frames::new(LinkBody::streamed(stream::iter(pieces)));
    std::iter::from_fn(|| block_on(frames.next()).ok()).collect()
}

fn payload_of(put: impl FnOnce(&mut Vec<u8>)) -> Bytes {
    let mut out = Vec::new();
    put(&mut out);
    split(&out, out.len()).remove(0).payload
}

fn check_request(decoder: &mut Decoder, id: u64, payload: Bytes) -> Option<()> {
    let (mut head, body) = decoder.request(payload)?.into_parts();
    let mut request = LinkRequest::new(head.method.clone(), head.uri.to_string());
    (request.headers, request.body) = (head.headers.clone(), body.clone());
    let line_bytes = head.method.as_str().len() + request.target.len();
    frames::fits(line_bytes, &head.headers, &body).then_some(())?;
    let again = payload_of(|out| frames::put_request(out, id, &request));
    let again = Decoder::default()
        .request(again)
        .expect("it was encoded here");
    head.headers.remove(http::header::CONNECTION);
    assert_eq!((again.method(), again.uri()), (&head.method, &head.uri));
    assert_eq!((again.headers(), again.body()), (&head.headers, &body));
    Some(())
}

fn check_kv_request(id: u64, payload: &[u8]) -> Option<()> {
    let request = kv_frames::request(payload)?;
    kv_frames::request_fits(&request).then_some(())?;
    let again = payload_of(|out| kv_frames::put_request(out, id, &request));
    assert_eq!(again, payload);
    Some(())
}

fn check_kv_result(bodies: &mut Received, id: u64, payload: Bytes) -> Option<()> {
    let result = kv_frames::result(payload, bodies)?;
    let borrowed = result.map(KvRow::borrow);
    kv_frames::result_fits(&borrowed).then_some(())?;
    let again = payload_of(|out| kv_frames::put_result(out, id, &borrowed, &mut Sent::default()));
    let again = kv_frames::result(again, &mut Received::default());
    assert_eq!(again, Some(result));
    Some(())
}

fn check_response(
    decoder: &mut Decoder,
    bodies: &mut Received,
    id: u64,
    payload: Bytes,
) -> Option<()> {
    let (mut response, slot) = decoder.response(payload)?;
    let body = bodies.decode(slot, response.body().clone())?;
    assert!(body == response.body() || (slot > 0 && response.body().is_empty()));
    frames::fits(0, response.headers(), &body).then_some(())?;
    let again = payload_of(|out| frames::put_response(out, id, &response, 0, &body));
    let (again, _) = Decoder::default()
        .response(again)
        .expect("it was encoded here");
    response.headers_mut().remove(http::header::CONNECTION);
    assert_eq!(
        (again.status(), again.headers()),
        (response.status(), response.headers())
    );
    assert_eq!(again.body(), &body);
    Some(())
}
