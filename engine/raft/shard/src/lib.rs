//! The sans-io core of an executor: proposals, reads, snapshots and repair.
//!
//! An executor works in turns, the iterations of its event loop. A turn takes everything that happened
//! ([`Event`]), steps each shard's consensus and state machine, and returns everything that must now be
//! done ([`Effects`]). The core depends on no runtime: glommio drives it in production, and the simulator
//! drives the same code.
//!
//! Invariants: a write is answered in one place only, with a proof that it was applied
//! ([`proposals::Applied`]); a message is sent only when what it promises is durable (asserted in
//! [`Effects::send`]); everything that waits here is bounded by admission at the sockets. Builds with
//! assertions check the list in `shard/invariants.rs` after each turn.
//!
//! Internal to curia: this API may change in any release.

pub mod acl_changes;
mod age;
pub mod blocking;
mod core;
pub mod crossing;
mod digests;
pub mod event;
mod history;
pub mod leader_tasks;
mod memory;
mod missed_wake_ups;
mod open;
pub mod proposals;
mod reads;
pub mod reconcile;
pub mod repair;
mod repair_source;
mod replayed;
mod scrub;
mod shard;
mod snapshots;
mod space;
pub mod startup;
#[cfg(test)]
mod tests;
mod work;
mod write_times;

pub use age::{AGE_UNKNOWN_NS, OLD_AFTER_NS, StateAge, behind_ns_max};
pub use curia_budget::ClientId;
pub use event::{
    Answered, CompactionBounds, Effects, Event, Notice, Proof, ReadAnswer, ReadBody, Reply,
    Request, Ticket, Trace, Transfer,
};
pub use history::{CHANGES_BYTES_MAX, CHANGES_SCANNED_MAX, Changes, History};
pub use memory::server::{Enforcement, ServerMemory};
pub use open::{
    FIRST_INDEX, FIRST_TERM, OpenError, OpenedShard, ShardSettings, bootstrap_log, open_shards,
};
pub use reads::{FollowerReadStats, ReadIndex, ReadIndexId, follower_may_answer, status};
pub use repair_source::{same_entries, wire_entry};
pub use replayed::Replayed;
pub use scrub::{ScrubConfig, ScrubStats};
pub use shard::Shard;
pub use snapshots::SnapshotConfig;
pub use work::{TURN_UNITS_MAX, TurnWork, WorkKind};

pub use self::core::{Core, CoreConfig};
pub use memory::capacity::budget_bytes;
