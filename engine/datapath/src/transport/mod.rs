//! Connections to peers, channels between executors, and per-client connection limits.

pub mod connection_limit;
pub mod cross_core;
mod forwarder;
pub mod greeter;
pub mod lines;
pub mod link;
pub mod peers;
