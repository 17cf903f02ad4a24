//! Tests of keys, sessions, transactions and watches.

mod blocking;
pub mod listings;
mod sessions;
mod txn;
mod watch;
