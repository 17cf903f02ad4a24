//! The server port: connections of peers and native clients, and dispatch of their frames.

mod authorize;
pub mod dispatch;
mod link;
pub mod listener;
pub mod slots;
