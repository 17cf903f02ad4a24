//! The server's logger, its writer thread and its log file.

mod file;
pub mod logger;
mod syslog;
mod writer;
