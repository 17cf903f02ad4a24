//! Connections to peers, channels between executors, and per-client connection limits.

pub(crate) mod connection_limit;
pub mod cross_core;
pub mod greeter;
pub(crate) mod lines;
pub mod link;
pub(crate) mod peers;
