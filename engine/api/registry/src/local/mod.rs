//! The agent's local services, checks and check statuses, without sockets, clocks or file I/O.
//!
//! ```text
//! limits       limits on counts
//! status       results in a row; output truncation
//! state        the registrations, and the effect of each request on them
//! aliases      the status of an alias of a node or an instance in the catalog
//! scripts      which script checks may be registered and run
//! timers       TTL check deadlines, and reaping of critical services
//! files        the format of registrations in the data directory
//! rows         the JSON that clients receive
//! ```
//!
//! Invariants: a service's check exists only while the service does. [`Local::take_dirty`] reports every
//! change until its file is written, so that nothing is acknowledged before it is on disk. Times are
//! milliseconds of a monotonic clock that the caller passes in.

mod aliases;
mod files;
mod limits;
mod rows;
mod scripts;
mod state;
mod status;
#[cfg(test)]
mod tests;
mod timers;

pub use aliases::{NodeChecks, RemoteAlias};
pub use curia_definitions::registration::{
    AgentError, AliasTarget, CHECK_OUTPUT_BYTES, CheckDefinition, CheckKind, DecodeError,
    GrpcCheck, HttpCheck, ID_BYTES_MAX, OUTPUT_BYTES_MAX, ServiceDefinition, Status,
    TAGS_BYTES_MAX, TAGS_MAX, TcpCheck, TlsOptions, Weights,
};
pub use curia_state::metadata::{META_KEY_BYTES_MAX, META_PAIRS_MAX, META_VALUE_BYTES_MAX};
pub(crate) use files::check_document;
pub use files::{FileError, Item, Kept, Place, Stored, content_hash};
pub use limits::{CHECKS_MAX, SERVICES_MAX};
pub use rows::{CheckRow, HealthRow, ServiceHealth, ServiceRow, go_duration, worst};
pub use scripts::script_refusal;
pub use state::{Check, Local, NODE_MAINTENANCE, Origin, SERVICE_MAINTENANCE, Service};
pub use status::Standing;
