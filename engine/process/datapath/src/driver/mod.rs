//! Drives an executor's sans-io core: the event loop, its mailbox, devices and cached status.

pub mod ages;
mod backpressure;
pub mod calls;
pub mod client_agents;
pub(crate) mod conditions;
pub mod devices;
pub mod disk_space;
pub mod essential;
pub mod event_loop;
mod front_sink;
mod leader_changes;
mod mailbox;
mod raft_frames;
mod raft_metrics;
pub mod shard_0_role;
mod shared_calls;
pub mod status;
