//! The sans-io rules that decide which client agents are alive, and which cluster a client belongs to.
//!
//! ```text
//! client ── heartbeat ──► its server ── changes ──► leader ── Verdict ──► log
//!                          Presence                 Liveness
//! ```
//!
//! A client's own server registers it as alive, after [`admission`]. The leader only marks clients as failed,
//! and removes them later.
//!
//! Invariant: silence counts only while a server was listening. After a change of leader, the loss of a client's
//! server or a snapshot restore, the client has the whole of [`Timeouts::failed_after`] to reach a server. While the
//! fleet is still attaching, the count stops for a bounded time.

pub mod admission;
pub mod advice;
mod attaching;
pub mod backoff;
pub mod choice;
mod cluster_updates;
pub mod dial_timeouts;
mod duration_checks;
mod heartbeat_deadlines;
mod known_servers;
mod last_heard;
mod liveness;
mod messages;
mod nodes;
mod presence;
mod shared_map;
#[cfg(test)]
mod tests;

use std::time::Duration;

pub use cluster_updates::{CHANGED_TAGS_MAX, ClusterUpdates, PendingUpdate, UpdateCursor};
pub use known_servers::{Choice, KNOWN_SERVERS_FILE, KnownServers, ServerAnswer};
pub use last_heard::LastHeard;
pub use liveness::{Fleet, Liveness, Timeouts, Verdict};
pub use messages::{
    AddressClaim, AliveAt, CatalogWrite, ClusterNews, FLAG_PRESENCE, News, PresenceMessage,
    PresenceReport, ServerReport, StaleReads, Standing, TokenChanges, token_tag,
};
pub use nodes::{ClientNode, ClientNodes, RECONNECT_TIMEOUT_KEY, Scan, serf_health};
pub use presence::Presence;
pub use wire::incarnation::Incarnation;

/// The time between two heartbeats of a client.
pub const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(3);
/// Time after which a client gives up a server that has not answered a heartbeat.
pub const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(2);
/// The time between two calls of [`Presence::tick`], and between two of [`Liveness::tick`].
pub const TICK: Duration = Duration::from_millis(500);
/// The most that one tick adds to a silence. If more time has passed, the server was paused and could not have heard a
/// heartbeat.
pub const TICK_MAX: Duration = Duration::from_secs(1);
/// Silence after which a server reports a client as absent.
pub const ABSENT_AFTER: Duration = Duration::from_secs(5);
/// Time for which a granted [`AddressClaim`] excludes all others, so that its registration can be committed.
pub const RESERVED_FOR: Duration = Duration::from_secs(2);
/// Silence after which a client is marked as failed, unless `client_failure_timeout` says otherwise.
pub const FAILED_AFTER: Duration = Duration::from_secs(8);
/// The least `client_failure_timeout`.
pub const FAILED_AFTER_MIN: Duration = Duration::from_secs(6);
/// Silence between a server and the leader after which the leader discards the server's reports, and the
/// server tells its clients to look for another server.
pub const SERVER_LOST_AFTER: Duration = Duration::from_secs(3);
/// Most clients that are visited before other tasks run, and most in one [`PresenceReport`].
pub const SLICE_CLIENTS_MAX: usize = 1024;
