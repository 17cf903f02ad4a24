//! Tests of keys, sessions, transactions and watches.

mod blocking;
mod counters;
mod deleted_prefixes;
mod ended_sessions;
mod history;
pub mod listings;
mod ranges;
mod sessions;
mod shared_calls;
mod signals;
pub mod ttls;
mod txn;
mod usage;
mod watch;
