//! Client connections: listeners, sockets, timeouts, admission and the access log.

pub(crate) mod access_log;
pub(crate) mod admission;
pub(crate) mod detached;
pub(crate) mod listen;
pub(crate) mod redact;
pub(crate) mod request_target;
mod share;
pub(crate) mod socket;
pub(crate) mod timeouts;
pub(crate) mod unix;
