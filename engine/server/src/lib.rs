//! The server process: executors, peer transport, routing and startup.
//!
//! Sockets and the glommio side of an executor: the HTTP API, the native protocol, links to
//! peers, admission, forwarding. The only part of the engine, with `cli`, that names a runtime.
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
pub mod watch_handlers;

pub use rpc::slots::{CLIENTS_MAX, PEER_CONNECTIONS_MAX, STRANGERS_MAX};
pub use signals::{Signals, StopSignal};
pub use start::run_agent;
