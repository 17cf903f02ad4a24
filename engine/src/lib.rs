//! curia: a Raft-replicated state store with Consul's API.
//!
//! This crate is a facade. The code is in the internal `curia-*` crates below `engine/`, and this crate
//! re-exports it under the paths and names that were released, which never change. Most programs need
//! only [`client`], and can leave the rest out with `default-features = false`.
//!
//! Modules that are hidden from the documentation connect the server's own layers. They are public for
//! benchmarks and tests, and their shape may change.

#[cfg(feature = "server")]
mod facade;
#[cfg(feature = "server")]
mod released_config;

#[cfg(feature = "server")]
pub use facade::*;

/// The client of the native protocol: pipelined requests on one connection to the leader.
///
/// ```no_run
/// # async fn example() -> Result<(), engine::client::ClientError> {
/// use engine::client::{Client, ClientOptions, PutOptions};
/// use wire::ReadMode;
///
/// let seeds = vec!["127.0.0.1:8300".parse().unwrap()];
/// let client = Client::connect(ClientOptions { seeds, ..ClientOptions::default() }).await?;
/// client.put(b"config/size", b"7", PutOptions::default()).await?;
/// let row = client.get(b"config/size", ReadMode::Default).await?.value;
/// assert_eq!(row.unwrap().value, &b"7"[..]);
/// # Ok(()) }
/// ```
///
/// A write that has left the client is never sent again: it ends in its reply or in
/// [`ClientError::OutcomeUnknown`](client::ClientError::OutcomeUnknown). Reads and unsent writes follow
/// the leader until their timeout. [`blocking`](client::blocking) works without a glommio executor.
pub mod client {
    pub use curia_native::{
        Client, ClientError, ClientOptions, ClientTls, PutOptions, Read, Written, blocking,
        fuzz as doors,
    };
}
