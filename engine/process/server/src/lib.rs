//! The agent process: startup, executors, leader tasks, and the tasks between datacenters.
//!
//! This crate opens the ports and the data directory, finds the cluster, and starts the tasks of `curia-datapath`
//! on each executor. It is optimised for size, so no frequent request may run code that is compiled here.
//!
//! Internal to curia: this API may change in any release.

mod executor;
mod ignored_settings;
mod leader;
pub mod reload;
mod signals;
mod standby;
mod start;
pub mod startup;
mod wan;
pub mod watch_handlers;

pub use signals::{Signals, StopSignal};
pub use standby::confine_read_capability;
pub use start::run_agent;
pub use startup::{error::StartError, memory::uses_huge_pages, resident::limit_resident_memory};
