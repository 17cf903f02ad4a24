//! The tasks and internal routes by which a server takes part in a federation of datacenters.
//!
//! ```text
//! probes        joins, and probes the members of the WAN pool
//! pool_file     remembers the members across a restart
//! routes        answers the internal routes below wan/
//! replication   copies ACL objects and config entries from the primary, on the leader
//! ```

pub(crate) mod pool_file;
pub(crate) mod probes;
pub(crate) mod replication;
pub(crate) mod routes;
