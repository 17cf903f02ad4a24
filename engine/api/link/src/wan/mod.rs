//! A server's way to other datacenters.
//!
//! [`WanState`] is what all executors know of them, and [`Wan`] is one executor's links to them. A request is
//! authorized in the datacenter that answers it. The probes, the routes below `wan/` and the replication task are in
//! `curia-server`.
//!
//! Invariant: a token leaves this server only for a member of the WAN pool, and a local token never does.

mod failover;
mod links;
mod primary;
mod state;

pub use failover::{EXECUTE_ROUTE, RemoteExecution};
pub use links::is_local_token;
pub use links::{PING_ROUTE, PROBE_INTERVAL, PROBE_ROUTE, PROBE_TIMEOUT, Wan, WanControl};
pub use primary::{
    LAST_RESTORE_ROUTE, OBJECTS_ROUTE, ObjectsRequest, Pending, RESOLVE_ROUTE, STATUS_ROUTE,
    Version, parse, read,
};
pub use state::{ReplicationStatus, WanState};
