//! Elects a successor without the election timeout, when the leader's process has ended.
//!
//! The caller reports a leader that has closed its connection and does not answer a new one. The follower then
//! forgets that leader, and asks for pre-votes as soon as its [promise](crate::promise) has ended. The voters ask one
//! after another, and repeat that until one has a quorum: the first may have the shorter log, or ask before the
//! promise of another has ended. A follower that still hears the leader refuses.
//!
//! Invariant: the report is only a hint, because a firewall also resets the connections of a leader that serves reads.
//! It never shortens a promise, and leads to no campaign that a tick could not begin.

use std::cmp::Reverse;

use curia_fault::mutant;
use raft::{
    StateRole,
    eraftpb::{Message, MessageType},
};
use wire::ServerId;

use super::Replica;

/// The voters ask this part of the shortest promise apart: 5 ms in a server.
const STAGGER_DIVISOR: u64 = 24;

/// A term whose leader is presumed dead.
#[derive(Clone, Copy, Debug)]
pub(super) struct Vacancy {
    term: u64,
    /// When this server next asks for pre-votes, ns.
    due_ns: u64,
    /// From then on only the election timeout begins a campaign, ns.
    ends_ns: u64,
}

/// A request for a pre-vote, ordered by its claim: the newer log, and then the lower id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Claim(u64, u64, Reverse<u64>);

impl Claim {
    pub(super) fn of(message: &Message) -> Option<Self> {
        (message.get_msg_type() == MessageType::MsgRequestPreVote).then_some(Self(
            message.log_term,
            message.index,
            Reverse(message.from),
        ))
    }
}

impl Replica {
    /// Reports that `server` has closed its connection, and has not answered a new one.
    #[doc(hidden)]
    pub fn report_lost(&mut self, now_ns: u64, server: ServerId) {
        if self.is_leader() || self.leader() != Some(server) {
            return;
        }
        // raft-rs refuses all votes while it knows a leader.
        self.node.raft.leader_id = raft::INVALID_ID;
        if mutant!(HintEndsPromise) {
            self.silent_until_ns = 0;
        }
        let free_ns = match mutant!(CampaignWithinPromise) {
            true => now_ns,
            false => now_ns.max(self.silent_until_ns),
        };
        let is_before = |id: &&u64| **id != server.0 && **id < self.config.id.0;
        let place = 1 + self.voters.iter().filter(is_before).count() as u64;
        self.vacancy = Some(Vacancy {
            term: self.node.raft.term,
            due_ns: free_ns + place * self.stagger_ns(),
            ends_ns: free_ns + self.config.election_ticks as u64 * self.config.tick_ns,
        });
    }

    /// When [`Self::campaign_if_due`] must be called next, ns.
    #[doc(hidden)]
    pub fn campaign_due_ns(&self) -> Option<u64> {
        self.vacancy.map(|vacancy| vacancy.due_ns)
    }

    /// Asks for pre-votes if the leader was lost and it is this server's turn. Call it after a turn's messages.
    #[doc(hidden)]
    #[inline]
    pub fn campaign_if_due(&mut self, now_ns: u64) {
        let Some(vacancy) = self.vacancy else { return };
        // In a later term an election is under way, which further requests would disturb.
        let is_filled = self.leader().is_some() || self.node.raft.term != vacancy.term;
        if is_filled || now_ns >= vacancy.ends_ns {
            self.vacancy = None;
        } else if now_ns >= vacancy.due_ns {
            self.postpone_campaign(now_ns);
            // raft-rs's `campaign` would also elect a non-voter.
            let is_voter = self.node.raft.promotable() || mutant!(NonVoterCampaigns);
            if is_voter && self.can_take_over() && !self.disk_stalled {
                self.campaign();
                self.after_input(0);
            }
        }
    }

    /// Whether a request for a pre-vote is ignored, because this server asks too and has the better claim. Two servers
    /// that grant each other's pre-votes would split the votes, and wait for the election timeout.
    pub(super) fn outranks(&self, theirs: Claim) -> bool {
        let (index, term) = self.last_entry();
        let own = Claim(term.0, index.0, Reverse(self.config.id.0));
        self.vacancy.is_some() && self.node.raft.state == StateRole::PreCandidate && own > theirs
    }

    /// Lets a server go first, if raft-rs has just granted its pre-vote.
    pub(super) fn yield_if_granted(&mut self, now_ns: u64) {
        let raft = &mut self.node.raft;
        let is_granted = raft.msgs.last().is_some_and(|answer| {
            answer.get_msg_type() == MessageType::MsgRequestPreVoteResponse && !answer.reject
        });
        if self.vacancy.is_none() || !is_granted {
            return;
        }
        if raft.state == StateRole::PreCandidate {
            raft.become_follower(raft.term, raft::INVALID_ID);
        }
        self.postpone_campaign(now_ns);
    }

    /// Waits until each other voter has had its turn.
    fn postpone_campaign(&mut self, now_ns: u64) {
        let round_ns = self.voters.len() as u64 * self.stagger_ns();
        if let Some(vacancy) = &mut self.vacancy {
            vacancy.due_ns = vacancy.due_ns.max(now_ns + round_ns);
        }
    }

    fn stagger_ns(&self) -> u64 {
        self.promise.range().shortest_ns / STAGGER_DIVISOR
    }
}
