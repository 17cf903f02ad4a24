//! The load generator of `curia benchmark` and `curia-bench`.
//!
//! A [`Mux`] runs a [`Rung`] on one thread. It takes its requests from [`Keys`], and a [`Session`] encodes them.
//! [`benchmark`] runs several of them against an agent's HTTP address.
//!
//! Internal to curia: this API may change in any release.

pub mod benchmark;
mod connection;
mod error;
mod frames;
pub mod http;
mod keys;
mod mux;
mod rung;
mod schedule;
mod session;
mod socket;

pub use error::{Error, Result};
pub use frames::{Frames, ShardedFrames, Transactions};
pub use keys::{Keys, Ticket, VALUE_BYTES_MIN, append_decimal, xorshift};
pub use mux::Mux;
pub use rung::{
    Consistency, DRAIN_MAX, Flow, LATENCY_NS_MAX, Load, Op, Outcome, Rung, Until, Unwatched, Watch,
    new_histogram, quantile_ms,
};
pub use schedule::Schedule;
pub use session::{Event, Session, Sessions, Verdict};
pub use socket::Address;
