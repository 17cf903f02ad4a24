//! Elects a successor without the election timeout, when the leader's process has ended.
//!
//! The caller reports a leader that has closed its connection and does not answer a new one. The follower then
//! forgets that leader, and asks for pre-votes as soon as its [promise](crate::promise) has ended. The voters ask one
//! after another, and repeat that until one has a quorum: the first may have the shorter log, or ask before the
//! promise of another has ended. That other voter's own request then makes the first ask again at once. A follower
//! that still hears the leader refuses.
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
    pub fn report_lost(&mut self, now_ns: u64, server: ServerId) {
        if self.is_leader() || self.leader() != Some(server) {
            return;
        }
        // raft-rs refuses all votes while it knows a leader.
        self.node.raft.leader_id = raft::INVALID_ID;
        if mutant!(HintEndsPromise) {
            self.lease.plant_broken_promise();
        }
        let free_ns = match mutant!(CampaignWithinPromise) {
            true => now_ns,
            false => now_ns.max(self.lease.own_promise_ends_ns()),
        };
        let is_before = |id: &&u64| **id != server.0 && **id < self.config.id.0;
        let voters_before = self.voters.iter().filter(is_before).count();
        self.election.begin_vacancy(free_ns, voters_before);
    }

    /// When [`Self::campaign_if_due`] must be called next, ns.
    pub fn campaign_due_ns(&self) -> Option<u64> {
        self.election.campaign_due_ns()
    }

    /// Asks for pre-votes if the leader was lost and this server is next. Call it after a turn's messages.
    #[inline]
    pub fn campaign_if_due(&mut self, now_ns: u64) {
        if !self.election.has_vacancy() {
            return;
        }
        let has_leader = self.leader().is_some();
        self.election.end_vacancy_if_over(now_ns, has_leader);
        if self.campaign_due_ns().is_some_and(|it| now_ns >= it) {
            self.election.postpone_campaign(now_ns, self.voters.len());
            // raft-rs's `campaign` would also elect a non-voter.
            let is_voter = self.node.raft.promotable() || mutant!(NonVoterCampaigns);
            if is_voter && self.can_take_over() && !self.election.is_disk_stalled() {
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
        self.election.has_vacancy()
            && self.node.raft.state == StateRole::PreCandidate
            && own > theirs
    }

    /// Lets a server go first, if raft-rs has just granted its pre-vote.
    pub(super) fn yield_if_granted(&mut self, now_ns: u64) {
        let raft = &mut self.node.raft;
        let is_granted = raft.msgs.last().is_some_and(|answer| {
            answer.get_msg_type() == MessageType::MsgRequestPreVoteResponse && !answer.reject
        });
        if !self.election.has_vacancy() || !is_granted {
            return;
        }
        if raft.state == StateRole::PreCandidate {
            raft.become_follower(raft.term, raft::INVALID_ID);
        }
        self.election.postpone_campaign(now_ns, self.voters.len());
    }
}
