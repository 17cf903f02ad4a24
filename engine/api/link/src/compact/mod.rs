//! The compact stream: one long-lived HTTP/2 stream of a link that carries many short requests and responses.
//!
//! An HTTP/2 stream per request costs more than the request itself: a task, header compression and a write at each
//! end. Here all frames of one round of tasks leave in one write. The dialler opens the stream with a request to
//! [`OPEN_ROUTE`]. Until that is answered, each request gets an HTTP/2 stream.
//!
//! A server that accepts the stream with [`TAKES_KV`] also takes single-key requests as commands and queries.
//!
//! Invariant: the dialler always reads this stream, so a slow reader stalls no other request. A long or streamed
//! response is therefore not sent on it. The server holds it, and the dialler fetches it from [`FETCH_ROUTE`], on a
//! stream with flow control of its own.

pub(crate) mod client;
mod frame_queue;
mod frames;
#[cfg(feature = "fuzzing")]
pub(crate) mod fuzz;
mod kv_frames;
pub(crate) mod repeats;
pub(crate) mod server;

use http::HeaderName;

/// The internal route whose request and response bodies are the frames.
pub(crate) const OPEN_ROUTE: &str = "compact";
/// The internal route that returns a held response. The request's id follows it.
pub(crate) const FETCH_ROUTE: &str = "compact/";
/// In the response that opens the stream: the server takes `KV_REQUEST` frames. Tests compare it with one that does not.
pub(crate) const TAKES_KV: HeaderName = HeaderName::from_static("x-curia-kv-frames");
/// In the request that opens the stream: asks a server of 0.10 for results with a modify index. Later ones always send it.
pub(crate) const TAKES_STORED: HeaderName = HeaderName::from_static("x-curia-kv-stored");

/// Requests in flight on one compact stream, with those whose responses are held.
pub(crate) const COMPACT_REQUESTS_MAX: usize = 4096;
/// The longest body in a frame.
pub(crate) const COMPACT_BODY_BYTES_MAX: usize = 64 * 1024;
/// Beyond so many unsent bytes, further requests and responses take streams of their own.
pub(crate) const COMPACT_UNSENT_BYTES_MAX: usize = 1024 * 1024;
