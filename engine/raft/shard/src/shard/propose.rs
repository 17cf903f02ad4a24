//! Proposes the writes of a turn and the due leader tasks as one batch.

use arrayvec::ArrayVec;
use curia_consensus::ProposeError;
use wire::{Command, Failure, Index, ServerId};

use super::{Shard, busy};
use crate::{
    event::Effects, leader_tasks::REAPED_AT_ONCE_MAX, reads::not_leader, space::LogRoom,
    work::WorkKind,
};

impl Shard {
    /// Proposes this turn's writes, the deferred writes that now fit, and the due leader tasks, as one batch.
    ///
    /// With a full log, leader tasks are skipped. The remaining space is reserved for terms, votes and compaction, and
    /// even an idle cluster would use it up at one entry per second.
    pub fn propose(&mut self, now_ns: u64, room: &mut LogRoom, effects: &mut Effects) {
        self.measure_memory_if_due();
        self.end_transfer(now_ns, room, effects);
        self.step_membership(now_ns, room.full.is_some(), effects);
        if !self.admission.deferred.is_empty() {
            self.admit_deferred(now_ns, room, effects);
        }
        if room.full.is_none() {
            self.queue_leader_tasks(now_ns, effects);
        }
        if self.commands.is_empty() {
            return;
        }
        self.append_digest_check();
        let term = self.replica.term();
        match self.replica.propose(&mut self.commands) {
            Ok(indexes) => {
                for (index, proposer) in indexes.zip(self.proposers.drain(..)) {
                    if let (Some(trace), Some(ticket)) = (&mut effects.trace, proposer) {
                        trace
                            .proposed
                            .push((self.shard, ticket, Index(index), term));
                    }
                    self.proposals.push(Index(index), term, proposer);
                }
            }
            Err(why) => {
                self.commands.clear();
                self.leader_tasks.refused(now_ns);
                let refusal = self.refusal(why);
                for proposer in self.proposers.drain(..).flatten() {
                    effects.fail(proposer, refusal.clone());
                }
            }
        }
        self.admission.memory.proposed(self.replica.last_index());
    }

    pub(super) fn refusal(&self, why: ProposeError) -> Failure {
        match why {
            ProposeError::NotLeader | ProposeError::Transferring => not_leader(&self.replica),
            ProposeError::Backlog => busy("too many writes are proposed and not yet committed"),
        }
    }

    /// Queues the commands of due leader tasks. A new leader first applies everything that its predecessor
    /// committed.
    fn queue_leader_tasks(&mut self, now_ns: u64, effects: &mut Effects) {
        if !self.runs_leader_tasks() {
            return;
        }
        let may_reap = || {
            let may = self.replica.applied_index() >= self.reap_index
                && effects.work.grants(WorkKind::LeaderTask);
            if may {
                (effects.work).spend(WorkKind::LeaderTask, REAPED_AT_ONCE_MAX as u64 / 8);
                self.reap_index = self.replica.last_index();
            }
            may
        };
        let mut due = (self.leader_tasks).due(now_ns, self.fsm.store().tables(), may_reap);
        due.extend(self.reconcile_servers(now_ns));
        // Validate like a client's command: an undecodable command would stop every server that applies it.
        due.retain(|command| Command::decode(command).is_ok());
        self.proposers.extend(due.iter().map(|_| None));
        self.commands.extend(due);
    }

    /// See [`LeaderTasks::keep_restore`].
    pub(crate) fn keep_restore(&mut self) {
        self.leader_tasks.keep_restore();
    }

    /// Not below the serving level, where sessions would expire while their renewals are refused.
    pub(crate) fn runs_leader_tasks(&self) -> bool {
        self.replica.reads_ready()
            && !self.stopping
            && !self.is_transferring()
            && !self.awaits_gap()
            && !self.awaits_level()
    }

    /// When the next leader task is due, ns.
    pub fn next_leader_task_ns(&self) -> Option<u64> {
        let next = self.leader_tasks.next_ns();
        next.into_iter()
            .chain(self.reconciler.next_ns())
            .min()
            .filter(|_| self.runs_leader_tasks())
    }

    /// Adds a check of the state's digest to the batch, if most voters have reported the same one. A server with another
    /// digest stops when it applies the check.
    fn append_digest_check(&mut self) {
        let voters = self.replica.configuration().voters();
        let voters: ArrayVec<ServerId, { wire::limits::MEMBERS_MAX }> =
            voters.map(|member| member.raft_id).collect();
        let agreed = self.digests.agreed(&self.fsm, self.replica.id(), &voters);
        if let Some((index, digest)) = agreed {
            self.commands
                .push(Command::DigestCheck { index, digest }.encode());
            self.proposers.push(None);
        }
    }
}
