//! The server's logger and its writer threads.

pub mod logger;
mod syslog;
mod writer;
