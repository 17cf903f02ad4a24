//! What precedes serving: cluster bootstrap, recovery and repair.

pub(crate) mod bootstrap;
pub(crate) mod discovery;
pub(crate) mod host;
pub(crate) mod outage;
pub(crate) mod recover;
mod retry_join;
pub(crate) mod systemd;
