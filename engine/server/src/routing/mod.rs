//! Routes a request to its shard, its executor or the leader.

pub mod agent_rpc;
pub(crate) mod operations;
mod placement;
pub(crate) mod router;
pub mod upstream;
