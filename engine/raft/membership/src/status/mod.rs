//! The verdict of `curia status`: what the servers measure, and the rules that turn it into problems.
//!
//! Each server keeps its [`Recent`] measurements, and reports them as [`Figures`]. The server that is asked collects
//! an [`Observation`] of each member, and [`assess`] makes the [`Status`]. No step needs a leader.
//!
//! Invariant: an unknown figure is `None`, and causes no problem.

mod cluster_rules;
mod document;
mod figures;
mod recent;
mod server_rules;
#[cfg(test)]
mod tests;

pub use cluster_rules::{assess, quorum_round_trip_ms};
pub use document::{Client, Problem, ServerRow, Status, Verdict, bytes_text, ms_text};
pub use figures::{
    Certificate, ClientRate, Figures, Flush, KnownLeader, Observation, Refusals, Response,
};
pub use recent::{LogWrites, Recent, SAMPLE_INTERVAL, Sample};
