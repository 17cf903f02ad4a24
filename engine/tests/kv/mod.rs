//! Tests of keys, sessions, transactions and watches.

mod blocking;
mod deleted_prefixes;
mod ended_sessions;
pub mod listings;
mod sessions;
mod txn;
mod watch;
