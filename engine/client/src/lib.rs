//! The client of the native protocol.
//!
//! The client keeps many requests in flight on one connection to the leader, and sends those of one
//! executor turn together. It finds the leader by itself and reconnects when the connection is lost.
//! With several shards it has such a connection to each executor that has shards.
//!
//! The documentation of `engine::client` has an example. The sans-io part is `curia-client-core`.
//!
//! | file | purpose |
//! |---|---|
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
//! Internal to curia: this API may change in any release.

mod dial;
mod driver;
#[cfg(feature = "fuzzing")]
pub mod fuzz;
mod handle;
mod timer;

pub mod blocking;

pub use curia_client_core::{ClientError, ClientOptions, ClientTls, PutOptions, Read, Written};
use curia_client_core::{clusters, error, requests, route, session, tls};
pub use handle::Client;
