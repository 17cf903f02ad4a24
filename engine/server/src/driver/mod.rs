//! Drives an executor's sans-io core: the event loop, its mailbox, devices and cached status.

pub(crate) mod client_agents;
pub(crate) mod devices;
pub(crate) mod disk_space;
pub(crate) mod event_loop;
mod leader_changes;
mod mailbox;
mod raft_metrics;
pub(crate) mod status;
