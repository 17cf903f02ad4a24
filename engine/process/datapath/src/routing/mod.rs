//! Routes a request to its shard, its executor or the leader.

mod agent_figures;
pub mod agent_rpc;
pub mod any_router;
pub mod client_router;
mod costly_writes;
mod figures;
mod first_executor;
mod force_leave;
mod forwarded_queries;
pub mod http;
mod may_stop;
pub(crate) mod operations;
mod placement;
pub mod process;
mod raises;
mod readiness;
pub mod router;
mod sessions;
mod shared_task;
mod spanning;
mod survey;
pub mod token_refresh;
pub mod upstream;
