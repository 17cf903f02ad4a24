//! Compresses responses with gzip.
//!
//! This applies to clients on other machines that accept gzip, and to bodies of at least [`GZIP_BYTES_MIN`] in which a
//! sample repeats itself. On loopback, and for ciphertext, compression costs both sides more than it saves. Only bodies of
//! known length are compressed: a streamed listing, a watch or the log would need its own compressor for as long as its
//! client reads, and there may be thousands of them.
//!
//! Each executor has one compressor (about 300 KiB, allocated on first use). It compresses one slice at a
//! time and yields in between. A response is sent uncompressed if the compressor is busy with a long one, or
//! if it does not get shorter. An idle connection costs no extra memory. The text of a cached result is compressed
//! once for all executors. Any other body is found again by its content, for as long as the memory budget has room.

use std::cell::{Cell, RefCell};

use bytes::Bytes;
use curia_budget::{Budget, Kind, Lru};
use curia_gateway::RowStream;
use curia_runtime::reactor::let_others_run;
use flate2::{Compress, CompressError, Compression, Crc, FlushCompress, Status};
use http::{HeaderMap, HeaderValue, header};

use super::reply::{Content, Reply};
use crate::connection::socket::Connection;

/// Shortest body that is compressed, bytes, as in Consul.
pub const GZIP_BYTES_MIN: usize = 1400;
/// Bytes that are compressed between two yields, which takes under a millisecond.
const SLICE_BYTES: usize = 32 * 1024;
/// The length of a sample by which a body is judged, bytes.
const SAMPLE_BYTES: usize = 2048;
/// RFC 1952: deflate, no name, no time, fastest, made on Unix.
const HEADER: [u8; 10] = [0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 4, 3];

/// A body and its compressed form.
type Compressed = (Box<[u8]>, Bytes);

/// One executor's compressor.
pub(crate) struct Gzip {
    idle: Cell<Option<Box<Compress>>>,
    made: Cell<bool>,
    /// By the digest of the body.
    recent: RefCell<Lru<u64, Compressed>>,
}

impl Default for Gzip {
    fn default() -> Self {
        Self {
            idle: Cell::default(),
            made: Cell::default(),
            recent: Lru::bounded(Budget::process(), Kind::Compression).into(),
        }
    }
}

/// A guard that returns the compressor when it is dropped.
struct Borrowed<'g> {
    gzip: &'g Gzip,
    deflate: Option<Box<Compress>>,
}

impl Drop for Borrowed<'_> {
    fn drop(&mut self) {
        self.gzip.idle.set(self.deflate.take());
    }
}

/// Whether a client gets compressed responses.
pub(crate) fn is_for(connection: &Connection, asked: &HeaderMap) -> bool {
    connection.client_ip().is_some_and(|ip| !ip.is_loopback()) && is_accepted(asked)
}

/// Whether a response qualifies for compression.
pub(crate) fn is_wanted<R: RowStream>(
    reply: &Reply<R>,
    connection: &Connection,
    asked: &HeaderMap,
) -> bool {
    let qualifies = |bytes| bytes >= GZIP_BYTES_MIN && is_for(connection, asked);
    match &reply.content {
        Content::Whole(body) => {
            qualifies(body.len()) && is_compressible(body.len(), |offset| &body[offset..])
        }
        Content::Shared(shared) => qualifies(shared.text().len()),
        Content::Deferred(text) => {
            qualifies(text.len())
                && is_compressible(text.len(), |offset| text.sample(offset, SAMPLE_BYTES))
        }
        _ => false,
    }
}

/// Judges a body by its start and its middle, because a listing of settings may begin with a key or a certificate.
fn is_compressible<S: AsRef<[u8]>>(body_bytes: usize, sample_at: impl Fn(usize) -> S) -> bool {
    [0, body_bytes / 2]
        .into_iter()
        .any(|offset| is_repetitive(sample_at(offset).as_ref()))
}

/// Whether at least one in 32 sequences of four bytes at the start of `body` has occurred before. Deflate saves little
/// on other bodies. Text and its Base64 are far above this bound, and random bytes and their Base64 far below.
fn is_repetitive(body: &[u8]) -> bool {
    let sample = &body[..body.len().min(SAMPLE_BYTES)];
    let mut seen = [0_u32; 1024];
    let repeats = sample.array_windows().filter(|window| {
        let sequence = u32::from_le_bytes(**window);
        // Fibonacci hashing.
        let slot = (sequence.wrapping_mul(0x9e37_79b1) >> 22) as usize;
        std::mem::replace(&mut seen[slot], sequence) == sequence
    });
    repeats.count() >= sample.len() / 32
}

/// Whether compressing a reply costs no more than a few requests for a key.
pub(crate) fn is_quick<R: RowStream>(reply: &Reply<R>) -> bool {
    matches!(&reply.content, Content::Whole(body) if body.len() <= SLICE_BYTES / 4)
}

/// Whether the client accepts gzip.
fn is_accepted(asked: &HeaderMap) -> bool {
    let all = asked.get_all(header::ACCEPT_ENCODING).iter();
    let mut all = all
        .filter_map(|value| value.to_str().ok())
        .flat_map(|list| list.split(','));
    all.any(|coding| {
        let mut parts = coding.split(';').map(str::trim);
        let is_gzip = parts
            .next()
            .is_some_and(|name| name.eq_ignore_ascii_case("gzip"));
        // A weight of zero is a refusal.
        let weight = parts.find_map(|part| part.strip_prefix("q="));
        is_gzip && weight.is_none_or(|weight| weight.parse().is_ok_and(|weight: f32| weight > 0.0))
    })
}

impl Gzip {
    /// As [`Lru::sweep`].
    pub(crate) fn sweep(&self) {
        self.recent.borrow_mut().sweep();
    }

    /// Compresses an answer, unless the compressor is busy or it does not get shorter.
    pub(crate) async fn compress<R: RowStream>(&self, reply: &mut Reply<R>) {
        let deflated = match &reply.content {
            Content::Whole(body) => self.remembered(body).await,
            // The copy lasts only as long as the compressor works on it.
            Content::Deferred(text) => self.remembered(&text.clone().whole()).await,
            Content::Shared(shared) => match shared.compressed() {
                Some(known) => Some(known.clone()),
                None => (self.compressed(shared.text()).await)
                    .map(|text| shared.keep_compressed(text).clone()),
            },
            _ => None,
        };
        let Some(deflated) = deflated else {
            return;
        };
        reply.content = Content::Whole(deflated);
        let gzip = HeaderValue::from_static("gzip");
        reply.headers.insert(header::CONTENT_ENCODING, gzip);
    }

    async fn remembered(&self, body: &[u8]) -> Option<Bytes> {
        let digest = xxhash_rust::xxh3::xxh3_64(body);
        if let Some((known, text)) = self.recent.borrow_mut().get(&digest)
            && **known == *body
        {
            return Some(text.clone());
        }
        let text = self.compressed(body).await?;
        let text = (Budget::process().charge(Kind::Compression, text.len())).attach(text);
        let mut recent = self.recent.borrow_mut();
        // A copy, because the body may be part of a much larger buffer.
        recent.insert(digest, (body.into(), text.clone()), body.len());
        Some(text)
    }

    async fn compressed(&self, body: &[u8]) -> Option<Bytes> {
        let mut borrowed = self.borrow()?;
        let deflate = borrowed.deflate.as_deref_mut()?;
        let text = deflated(deflate, body).await.ok()?;
        (text.len() < body.len()).then(|| Bytes::copy_from_slice(&text))
    }

    /// The compressor, reset; `None` while it is busy.
    fn borrow(&self) -> Option<Borrowed<'_>> {
        let deflate = match self.idle.take() {
            Some(mut deflate) => {
                deflate.reset();
                deflate
            }
            None if self.made.replace(true) => return None,
            None => Box::new(Compress::new(Compression::fast(), false)),
        };
        Some(Borrowed {
            gzip: self,
            deflate: Some(deflate),
        })
    }
}

async fn deflated(deflate: &mut Compress, body: &[u8]) -> Result<Vec<u8>, CompressError> {
    let mut out = Vec::with_capacity(body.len() / 4 + HEADER.len());
    out.extend_from_slice(&HEADER);
    let mut crc = Crc::new();
    let mut slices = body.chunks(SLICE_BYTES).peekable();
    while let Some(mut slice) = slices.next() {
        crc.update(slice);
        let is_last = slices.peek().is_none();
        let flush = match is_last {
            true => FlushCompress::Finish,
            false => FlushCompress::None,
        };
        loop {
            // The compressor writes only into spare capacity.
            out.reserve(slice.len() / 2 + 64);
            let before = deflate.total_in();
            let status = deflate.compress_vec(slice, &mut out, flush)?;
            slice = &slice[(deflate.total_in() - before) as usize..];
            if status == Status::StreamEnd || (slice.is_empty() && !is_last) {
                break;
            }
        }
        if !is_last {
            let_others_run().await;
        }
    }
    out.extend_from_slice(&crc.sum().to_le_bytes());
    out.extend_from_slice(&crc.amount().to_le_bytes());
    Ok(out)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gzip_is_used_if_accept_encoding_names_and_allows_it() {
        for (asked, accepted) in [
            ("gzip", true),
            ("gzip, deflate, br", true),
            ("deflate, GZIP;q=0.5", true),
            ("br;q=1.0, gzip;q=0.8, *;q=0.1", true),
            ("gzip;q=0", false),
            ("gzip; q=0.0", false),
            ("gzip;q=x", false),
            ("identity", false),
            ("*", false),
            ("", false),
        ] {
            let mut headers = HeaderMap::new();
            headers.insert(header::ACCEPT_ENCODING, HeaderValue::from_static(asked));
            assert_eq!(is_accepted(&headers), accepted, "{asked}");
        }
        assert!(!is_accepted(&HeaderMap::new()));
    }

    #[test]
    fn text_is_repetitive_and_ciphertext_is_not_also_in_base64() {
        let mut random = fastrand::Rng::with_seed(1);
        let ciphertext = Vec::from_iter((0..SAMPLE_BYTES).map(|_| random.u8(..)));
        let prose = include_bytes!("mod.rs");
        for (value, repeats) in [(&ciphertext[..], false), (prose, true)] {
            let mut base64 = Vec::new();
            crate::response::json::base64(&mut base64, value);
            assert_eq!(is_repetitive(value), repeats);
            assert_eq!(is_repetitive(&base64), repeats);
        }
    }

    #[test]
    fn one_compressor_is_lent_once_and_comes_back_as_new() {
        let gzip = Gzip::default();
        let first = gzip.borrow();
        assert!(first.is_some() && gzip.borrow().is_none());
        drop(first);
        assert!(gzip.borrow().is_some());
        assert!(gzip.borrow().is_some());
    }
}
