//! Routes a request to its shard, its executor or the leader.

pub mod agent_rpc;
mod placement;
pub(crate) mod router;
