//! The server port: connections of peers and native clients, and dispatch of their frames.

mod authorize;
pub(crate) mod dispatch;
mod heartbeat;
pub(crate) mod link;
pub(crate) mod listener;
pub(crate) mod slots;
