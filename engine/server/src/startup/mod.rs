//! What precedes serving: cluster bootstrap, recovery and repair.

pub(crate) mod bootstrap;
pub(crate) mod host;
pub(crate) mod recover;
pub mod repair;
mod retry_join;
pub(crate) mod systemd;
