//! What the benchmarks add to the load generator: other products' protocols, and the record of acknowledged writes.

mod grpc;
mod ledger;
pub mod nats;
pub mod oxia;
mod prober;
pub mod protobuf;
pub mod read_back;
pub(super) mod received;
#[cfg(test)]
mod tests;
pub mod zookeeper;

pub use curia_load::{
    Consistency, DRAIN_MAX, Event, Flow, Frames, Keys, Load, Mux, Op, Outcome, Rung, Schedule,
    Session, Sessions, ShardedFrames, Ticket, Transactions, Until, Unwatched, Verdict, Watch,
    http::{Dialect, Http},
    new_histogram, quantile_ms,
};
pub use grpc::{Calls, Grpc, KvCalls};
pub use ledger::{Ledger, Shape};
pub use prober::Prober;

/// A load of writes, or of reads in the default consistency mode.
pub const fn rung(op: Op, in_flight: usize, until: Until) -> Rung {
    Rung {
        op,
        consistency: Consistency::Default,
        in_flight,
        until,
    }
}
