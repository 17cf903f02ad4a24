//! The client of the native protocol.
//!
//! The client keeps many requests in flight on one connection to the leader, and sends those of one
//! executor turn together. It finds the leader by itself and reconnects when the connection is lost.
//! With several shards it has such a connection to each executor that has shards.
//!
//! The documentation of `engine::client` has an example.
//!
//! | file | purpose |
//! |---|---|
//! | `session` | sans-io: frames in and out, requests in flight, which of them may be retried |
//! | `route` | sans-io: selects the next server |
//! | `requests` | encodes requests as frames, converts replies to results |
//! | `tls` | the [`ClientTls`] settings; encrypts a connection |
//! | `handle` | the [`Client`] on a glommio executor |
//! | `driver` | its I/O task: connects, sends, receives |
//! | [`blocking`] | the same client over a plain socket, one request at a time |
//!
//! When ACLs are enabled, [`ClientOptions::token`] identifies the caller; [`Client::with_token`]
//! overrides it for single requests. A denied request returns [`ClientError::Refused`] with
//! `FailureKind::Forbidden` and Consul's message.
//!
//! *Guarantee for writes*: the client never resends a write whose outcome it does not know. A write that
//! was sent ends with its reply or with [`ClientError::OutcomeUnknown`]. Unsent writes and all reads are
//! retried on the next server until the request times out.
//!
//! Internal to curia: this API may change in any release. Programs use the `engine` package.

mod dial;
mod driver;
mod error;
#[doc(hidden)]
pub mod fuzz;
mod handle;
mod requests;
mod route;
mod session;
mod tls;

pub mod blocking;

use std::{
    net::{IpAddr, SocketAddr},
    time::Duration,
};

pub use error::ClientError;
pub use handle::Client;
pub use requests::{PutOptions, Read, Written};
pub use tls::ClientTls;
use wire::Token;

/// Connection settings and limits of a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientOptions {
    /// Server addresses to begin with; one that answers is enough.
    pub seeds: Vec<SocketAddr>,
    /// Local address of outgoing connections; any for `None`.
    pub bind: Option<IpAddr>,
    /// The client's name in its Hello.
    pub name: String,
    /// The default ACL token of requests; see [`Client::with_token`].
    pub token: Token,
    /// How long `connect` looks for a server. One attempt may take a third of it, at most 1 s.
    pub connect_timeout: Duration,
    /// Total time limit of a request, including reconnects and redirects. Servers hold requests for up to 7 s
    /// while there is no leader; with a shorter timeout the client gives up first.
    pub request_timeout: Duration,
    /// Most requests in flight; further requests wait, for at most `request_timeout`.
    pub requests_in_flight_max: usize,
    /// Most bytes of requests in flight; a request counts as 1/`requests_in_flight_max` of it at least.
    pub bytes_in_flight_max: usize,
    /// Longest answer to one read, bytes.
    pub answer_bytes_max: usize,
}

impl Default for ClientOptions {
    fn default() -> Self {
        Self {
            seeds: Vec::new(),
            bind: None,
            name: String::new(),
            token: Token::none(),
            connect_timeout: Duration::from_secs(5),
            request_timeout: Duration::from_secs(10),
            requests_in_flight_max: 4096,
            bytes_in_flight_max: 32 << 20,
            answer_bytes_max: 256 << 20,
        }
    }
}
