//! The agent's local services, checks and check statuses, without sockets, clocks or file I/O.
//!
//! ```text
//! definition   service and check definitions
//! parser       the one parser of definitions, for requests and files
//! limits       limits on metadata, names and counts
//! status       passing, warning, critical; thresholds; output truncation
//! state        the registrations, and the effect of each request on them
//! scripts      which script checks may be registered and run
//! timers       TTL check deadlines, and reaping of critical services
//! files        the format of registrations in the data directory
//! rows         the JSON that clients receive
//! ```
//!
//! Invariants: a service's check exists only while the service does. [`Local::take_dirty`] reports every
//! change until its file is written, so that nothing is acknowledged before it is on disk. Times are
//! milliseconds of a monotonic clock that the caller passes in.

mod definition;
mod files;
mod limits;
pub(crate) mod parser;
mod rows;
mod scripts;
mod state;
mod status;
#[cfg(test)]
mod tests;
mod timers;

pub use definition::{
    CheckDefinition, CheckKind, GrpcCheck, HttpCheck, ServiceDefinition, TcpCheck, TlsOptions,
    Weights,
};
pub use files::{FileError, Item, Kept, Place, Stored, content_hash};
pub use limits::{
    CHECK_OUTPUT_BYTES, CHECKS_MAX, ID_BYTES_MAX, META_KEY_BYTES_MAX, META_PAIRS_MAX,
    META_VALUE_BYTES_MAX, OUTPUT_BYTES_MAX, SERVICES_MAX, TAGS_BYTES_MAX, TAGS_MAX,
};
pub use parser::DecodeError;
pub use rows::{CheckRow, HealthRow, ServiceHealth, ServiceRow, go_duration, worst};
pub use scripts::script_refusal;
pub use state::{AgentError, Check, Local, NODE_MAINTENANCE, Origin, SERVICE_MAINTENANCE, Service};
pub use status::{Standing, Status};
