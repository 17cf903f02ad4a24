//! A server's last contact with a leader.

use wire::{Index, ServerId};

/// No append has told how much was missed. Every applied index is below it.
const UNKNOWN: Index = Index(u64::MAX);

/// The last contact, and what was missed before it.
#[derive(Debug)]
pub(crate) struct Contact {
    /// After a longer silence this server counts as cut off: an election timeout.
    silence_ns_max: u64,
    leader: ServerId,
    /// 0 for never.
    last_ns: u64,
    /// The leader's commit index when contact began or resumed.
    missed: Index,
}

impl Contact {
    pub(crate) fn new(silence_ns_max: u64) -> Self {
        Self {
            silence_ns_max,
            leader: ServerId::default(),
            last_ns: 0,
            missed: UNKNOWN,
        }
    }

    /// Records a message of the current leader, with the leader's commit index if the message tells it.
    pub(crate) fn note_message(&mut self, now_ns: u64, leader: ServerId, commit: Option<Index>) {
        let was_cut_off = now_ns > self.last_ns + self.silence_ns_max;
        if was_cut_off || self.missed == UNKNOWN {
            self.missed = commit.unwrap_or(UNKNOWN);
        }
        self.leader = leader;
        self.last_ns = now_ns;
    }

    /// Records that this server was deposed, and knows no successor. Another leader may have committed writes since a
    /// quorum last confirmed this one.
    pub(crate) fn note_deposed(&mut self, own_id: ServerId, confirmed_ns: u64) {
        self.leader = own_id;
        self.last_ns = confirmed_ns;
    }

    /// The leader and the time of the last contact, ns.
    #[inline]
    pub(crate) fn last(&self) -> Option<(ServerId, u64)> {
        (self.last_ns != 0).then_some((self.leader, self.last_ns))
    }

    /// The time of the last contact, ns; 0 for never.
    #[inline]
    pub(crate) fn last_ns(&self) -> u64 {
        self.last_ns
    }

    /// Whether a state at `applied` may lack what was committed while this server had no contact.
    #[inline]
    pub(crate) fn is_behind(&self, applied: Index) -> bool {
        applied < self.missed
    }
}
