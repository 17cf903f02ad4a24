//! The server port: connections of peers and native clients, and dispatch of their frames.

mod audit;
mod authorize;
mod connection;
pub mod dispatch;
mod link;
pub mod listener;
mod probe;
pub mod slots;
