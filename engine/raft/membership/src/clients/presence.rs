//! One server's record of the clients that it hears, and its reports to the leader.
//!
//! A closed connection is silence like any other, so a client that restarts in time is never reported.

use std::time::Duration;

use ahash::{AHashMap, AHashSet};
use wire::{NodeId, ServerId};

use super::{ABSENT_AFTER, PresenceReport, SERVER_LOST_AFTER, TICK_MAX};

/// The clients that one server hears.
#[derive(Debug, Default)]
pub struct Presence {
    silences: AHashMap<NodeId, Duration>,
    /// The clients that were reported to the leader. While there are none, a report is a full one.
    reported: AHashSet<NodeId>,
    leader: Option<ServerId>,
    sequence: u64,
    /// Time since the leader last accepted a report.
    unanswered: Duration,
}

impl Presence {
    /// A client has sent a heartbeat.
    pub fn record_heartbeat(&mut self, client: NodeId) {
        self.silences.insert(client, Duration::ZERO);
    }

    /// The leader has accepted a report.
    pub fn accepted(&mut self) {
        self.unanswered = Duration::ZERO;
    }

    /// The leader needs a full report.
    pub fn resend(&mut self) {
        self.reported.clear();
    }

    /// Whether the leader hears of this server's clients.
    pub fn reaches_leader(&self) -> bool {
        self.unanswered < SERVER_LOST_AFTER
    }

    /// Lets time pass, and returns the report for `leader`. A server without clients sends none.
    pub fn tick(&mut self, passed: Duration, leader: Option<ServerId>) -> Option<PresenceReport> {
        let passed = passed.min(TICK_MAX);
        self.unanswered += passed;
        self.silences.retain(|_, silence| {
            *silence += passed;
            *silence <= ABSENT_AFTER
        });
        if std::mem::replace(&mut self.leader, leader) != leader {
            self.resend();
        }
        leader?;
        if self.silences.is_empty() && self.reported.is_empty() {
            self.accepted();
            return None;
        }
        self.sequence += 1;
        let is_full = self.reported.is_empty();
        let is_absent = |client: &NodeId| !self.silences.contains_key(client);
        let absent = sorted(self.reported.extract_if(is_absent));
        let is_new = |client: &NodeId| self.reported.insert(*client);
        let present = sorted(self.silences.keys().copied().filter(is_new));
        assert_eq!(
            self.reported.len(),
            self.silences.len(),
            "the leader is told of exactly the clients that are heard"
        );
        Some(PresenceReport {
            sequence: self.sequence,
            is_full,
            present,
            absent,
        })
    }
}

/// Sorts the ids, so that a report does not depend on the hash seed.
fn sorted(clients: impl Iterator<Item = NodeId>) -> Vec<[u8; 16]> {
    let mut ids: Vec<_> = clients.map(|id| id.0).collect();
    ids.sort_unstable();
    ids
}
