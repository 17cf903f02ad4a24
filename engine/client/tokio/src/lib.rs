//! The tokio client of curia, a coordination store with Consul's API.
//!
//! ```no_run
//! # async fn write_report(token: u64) {}
//! # async fn example() -> curia_client::Result<()> {
//! use curia_client::{Client, Config};
//!
//! let client = Client::connect(Config::from_env()?).await?;
//! let lock = client.lock("jobs/nightly/.lock").await?;
//! tokio::select! {
//!     () = write_report(lock.fencing_token()) => {}
//!     why = lock.lost() => eprintln!("stopped: {why}"),
//! }
//! lock.unlock().await?;
//! # Ok(()) }
//! ```
//!
//! That lock excludes `curia lock jobs/nightly` and `consul lock jobs/nightly`. A process can be paused at any time, so
//! the resource should refuse a [fencing token](Lock::fencing_token) below the greatest that it has seen.
//!
//! | to | use |
//! |---|---|
//! | read and write keys | [`Client::get`], [`Client::put`], [`Client::cas`], [`Client::commit`] |
//! | let a key expire | [`Client::put_with_ttl`], [`Client::expire`], [`Txn::with_ttl`] |
//! | count, or fill a queue | [`Client::add`], [`Client::append`] |
//! | read many keys | [`Client::page`], [`Client::count`], [`Client::scan`] |
//! | follow changes | [`Client::watch`], [`Client::watch_prefix`], [`Client::watch_with`] |
//! | take a lock | [`Client::lock`], [`Client::try_lock`], [`Client::with_ordered_waiters`] |
//! | elect a leader | [`Client::campaign`], [`Client::observe`], [`Lock::set_value`], [`Lock::resign`] |
//! | tie keys to a process | [`Client::session`] |
//! | find a service | [`Client::instances`], [`Client::watch_instances`] |
//! | be found | [`Client::register`] |
//! | know of outages | [`Client::states`], and the lines of the crate `log` |
//!
//! The client speaks the native protocol, through an agent's HTTP address or to the servers' port 8300. It sends
//! concurrent requests together. It repeats a caller's write only if a server says that it had no effect: otherwise one
//! that has left ends with its reply or with [`Error::OutcomeUnknown`]. Every future may be dropped at any time; a dropped
//! write may still be applied.
//!
//! # Outages
//!
//! The client reconnects by itself. While one of its agents or servers can serve, a call succeeds within
//! [`Config::timeout`], except a write whose answer is lost. Streams other than `pages` and `scan` wait through outages;
//! [`Client::states`] tells of these, and why each address fails. The client follows an outage recovery once its own
//! cluster is gone, which can take 10 s to tell. Through agents, it follows to a rebuilt cluster with as many shards in the
//! same way. If another cluster has replaced the servers that it names, every call ends with [`Error::Invalid`].
//!
//! # Warnings
//!
//! The client logs a warning if ACLs hide rows from its token, if a setting has no effect, or if its TLS files cannot be
//! read again. It also warns of a key that begins with `/`, which other clients drop.

mod agent;
mod attempt;
mod client;
mod committed;
mod config;
mod connection;
mod driver;
mod election;
mod error;
mod health;
mod hidden;
mod http;
mod kv;
mod lease;
mod lock;
mod name;
mod queue;
mod range;
mod reader;
mod registration;
mod scan;
mod search;
mod services;
mod session;
mod socket;
mod stream;
mod supervisor;
mod take;
mod targets;
mod txn;
mod warnings;
mod watch;
mod writes;

pub use client::Client;
pub use committed::Committed;
pub use config::Config;
pub use curia_client_core::{ClientTls, Written};
pub use curia_wire::{
    Failure, FailureKind, Index, InvalidCursor, KvRow, ReadMode, RefusalCode, ShardId, Token,
    TxnError, TxnErrorCode, WatchCursor,
};
pub use election::Leader;
pub use error::{Error, Result};
pub use health::ConnectionState;
pub use lease::Lost;
pub use lock::Lock;
pub use range::{Page, Range};
pub use registration::{Registration, Service};
pub use scan::Scan;
pub use services::Instance;
pub use session::{Session, SessionOptions};
pub use stream::Updates;
pub use txn::Txn;
pub use watch::{Event, Update, Watch};
pub use writes::{Added, Appended};
