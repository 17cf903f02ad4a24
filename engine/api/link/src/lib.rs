//! The link: HTTP/2 on a connection to a server port, which carries requests of the HTTP API.
//!
//! HTTP/2 multiplexes, streams, flow-controls and cancels the requests, and the server answers them with its
//! ordinary endpoints. So a request is authorized and filtered where it is answered, and its sender needs no
//! trust. `curia_datapath::transport::link::dial` opens a link, and [`serve`] is its other end. The short requests of
//! a client agent share one HTTP/2 stream (`compact`).
//!
//! - [`Link::send`] sends one request on one link.
//! - [`exchange`] sends it on the current one of a set of [`Links`], and again on the next where that is safe.
//! - [`call`] does that for an internal route, which exists only on links ([`LinkRoutes`]).
//! - [`relay`] does it for a request that this process has received, whose client may be slow to read.
//! - [`relay_kv`] does that for a single-key request, which crosses the link as a command or query.
//! - [`lists`] does it for a list of the catalog, of which only the changes cross the link.
//!
//! Invariant: a write is sent again only after [`LinkError::NotActedOn`], or a refusal that precedes its only command.
//!
//! Internal to curia: this API may change in any release.

mod body;
mod compact;
mod handler;
mod hyper_io;
mod io;
mod kv;
pub mod lists;
mod receiver;
mod request;
mod reset;
mod routes;
mod sender;
#[cfg(test)]
mod tests;
mod traffic;
pub mod wan;
mod window;

pub use body::{Broken, LinkBody};
#[cfg(feature = "fuzzing")]
pub use compact::fuzz::check_frames;
pub use compact::repeats::sweep_sent_bodies;
pub use compact::server::{KvCall, KvHandler};
pub use handler::{Handler, RequestBody};
pub use hyper_io::{ByteStream, HyperIo};
pub use io::{STREAM_WINDOW_BYTES, STREAMS_MAX};
pub use kv::{KvOp, KvOutcome, KvRequest, KvResult, KvWrite};
pub use receiver::serve;
pub use request::{BUFFERED_BYTES_MAX, LinkRequest, Links, LocalFuture, exchange, relay, relay_kv};
pub use request::{
    X_CONSUL_TOKEN, X_CURIA_APPLICATION, X_CURIA_DNS, X_CURIA_NODE, X_CURIA_NOT_ACTED_ON,
    X_CURIA_VERSION,
};
pub use reset::stream_reset;
pub use routes::{LinkCall, LinkPeer, LinkRoutes, call, check_rules, open};
pub use routes::{ROUTES_PREFIX, internal_response};
pub use sender::{Answer, Link, LinkError};
pub use traffic::{InFlight, Traffic};
pub use window::{fit_response_window, response_window_bytes};
