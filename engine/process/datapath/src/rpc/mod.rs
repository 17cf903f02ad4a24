//! The server port, and the native protocol at HTTP addresses: connections, and dispatch of their frames.

mod authorize;
mod carrier;
mod connection;
pub mod dispatch;
mod displaced;
mod link;
pub mod listener;
mod lost_leader;
mod probe;
pub mod slots;
pub mod upgrade;
mod visible;
