//! The sans-io rules for peer set changes, autopilot and peer admission.
//!
//! Servers send each other [`Report`]s. A [`Roster`] keeps them, and gives the leader a [`View`] of the
//! cluster. Pure functions turn a view into the next single [`MembershipStep`]: [`autopilot`] by itself,
//! [`operations`] for an operator, and [`next_handover`] when the leader should hand over. The [`Directory`] decides
//! which connections are those of peers, and [`recovery`] forces the peer set of a [`peers_file`] after an
//! outage. [`clients`] decides which client agents are alive, and [`wan`] tracks the servers of other datacenters.
//! [`events`] is the list of what has happened to the cluster, and [`ended_sessions`] that of the sessions that have ended.
//! [`status`] finds its present problems, and [`readiness`] answers an orchestrator's probe. A [`hold`] keeps the feature
//! level from rising, and [`floor`] refuses agents that are too old.
//!
//! Invariant: a change adds or removes at most one voter, and leaves a quorum of live voters.
//!
//! Internal to curia: this API may change in any release.

pub mod autopilot;
mod change;
pub mod clients;
mod directory;
mod divergence;
pub mod ended_sessions;
pub mod events;
pub mod floor;
pub mod gather;
pub mod handover;
pub mod hold;
pub mod leave;
mod messages;
mod newer_cluster;
pub mod next_handover;
pub mod operations;
pub mod operator;
mod other_clusters;
pub mod peers_file;
pub mod reach;
pub mod readiness;
pub mod recovery;
mod roster;
pub mod status;
pub mod survey;
#[cfg(test)]
mod tests;
mod view;
pub mod wan;

pub use change::{Change, MembershipStep, describe_changes};
pub use directory::{Admission, Directory, PeerSets, Twin};
pub use messages::{
    AgentToken, CertificateRequest, Details, Disk, Greeting, LinkDetails, Memory, Profile, Report,
};
pub use newer_cluster::{LEADERLESS_HOLD, NewerCluster};
pub use roster::{Progress, Roster, Settings};
pub use view::{Server, View, quorum};
