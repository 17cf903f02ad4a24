//! Connections to peers, channels between executors, and per-client connection limits.

pub(crate) mod connection_limit;
pub mod cross_core;
mod forwarder;
pub mod greeter;
pub(crate) mod lines;
pub mod link;
pub(crate) mod peers;
