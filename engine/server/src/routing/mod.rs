//! Routes a request to its shard, its executor or the leader.

pub mod agent_rpc;
pub(crate) mod operations;
mod placement;
pub(crate) mod router;
pub(crate) mod token_refresh;
pub mod upstream;
