//! The shard and its turn, for benchmarks and tests.

pub use curia_shard::{
    Answered, CHANGES_BYTES_MAX, CHANGES_SCANNED_MAX as CHANGES_LOOKED_AT_MAX, Changes,
    CompactionBounds, Core, CoreConfig, Effects, Event, FIRST_INDEX, FIRST_TERM, History, Notice,
    OpenError, OpenedShard, ReadAnswer, ReadBody, Reply, Request, Shard as Member, ShardSettings,
    SnapshotConfig as ImageConfig, Ticket, Trace, Transfer, bootstrap_log, open_shards,
    same_entries, status, wire_entry as travelling,
};
pub use curia_state::HISTORY_BYTES_DEFAULT;

/// The same as [`wire::Failure::new`].
pub fn failure(kind: wire::FailureKind, message: impl Into<String>) -> wire::Failure {
    wire::Failure::new(kind, message)
}
pub mod duties {
    pub use curia_shard::leader_tasks::{
        EARLY_INTERVALS_MAX, INTERVAL_NS_MAX, INTERVAL_NS_MIN, LeaderTasks as Duties, LeaseClock,
        REAPED_AT_ONCE_MAX, REFUSED_PAUSE_NS, RESTORE_SILENCE_NS_MAX, Reaper, Staging,
        TICK_INTERVALS_MAX, TICKS_PER_TTL, TOMBSTONE_GRANULARITY_NS, TOMBSTONE_TTL_NS,
    };
}

pub mod reconcile {
    pub use curia_shard::reconcile::{
        CHECK_GAP_NS_MAX as LOOK_NS_MAX, CHECK_INTERVAL_NS as LOOK_INTERVAL_NS, Contact,
        FIRST_CHECK_INTERVAL_NS as FIRST_LOOKS_NS, GRACE_NS as HEARING_NS, Reconciler,
    };
    pub use curia_state::records::catalog::{CONSUL_VERSION, SERF_HEALTH, SILENCE_NS_MAX};
}

pub mod tickets {
    pub use curia_shard::proposals::{Applied, Proposals as Tickets};
}

pub mod watch {
    pub use curia_shard::blocking::{BlockingQueries as Watches, Waiter};
}
