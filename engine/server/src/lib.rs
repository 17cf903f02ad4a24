//! The server process: executors, peer transport, routing and startup.
//!
//! This crate connects the sans-io core to glommio and to sockets: it runs the event loop, starts the
//! HTTP API, serves the native protocol, keeps connections to peers, and admits and forwards requests.
//!
//! Internal to curia: this API may change in any release. Programs use the `engine` package.

mod driver;
mod executor;
mod leader;
pub mod reload;
pub mod reply;
pub mod routing;
mod rpc;
mod signals;
mod start;
pub mod startup;
pub mod transport;
mod wan;
pub mod watch_handlers;

pub use rpc::slots::{CLIENTS_MAX, PEER_CONNECTIONS_MAX, STRANGERS_MAX};
pub use signals::{Signals, StopSignal};
pub use start::run_agent;
