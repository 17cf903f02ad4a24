//! Routes a request to its shard, its executor or the leader.

pub mod agent_rpc;
mod first_executor;
pub mod http;
pub(crate) mod operations;
mod placement;
pub mod router;
mod sessions;
mod spanning;
pub mod token_refresh;
pub mod upstream;
