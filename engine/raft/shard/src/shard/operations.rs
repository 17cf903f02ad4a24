//! Queues operations on the peer set, and carries them out one at a time on the leader.
//!
//! An operation is decided only after a round of heartbeats that began when it arrived: each member has answered
//! that round, or is silent. A server that died a moment before therefore never counts towards a quorum.

use bytes::Bytes;
use curia_membership::operations::{Decision, decide};
use curia_membership::operator::Operation;
use wire::{Failure, FailureKind};

use super::{Shard, busy};
use crate::{
    event::{Effects, Ticket},
    reads::not_leader,
};

/// Most operations that wait on a leader.
pub(crate) const OPERATIONS_QUEUED_MAX: usize = 64;
/// Election timeouts for which an operation may wait for its turn.
const WAIT_ELECTIONS_MAX: u64 = 12;

/// An operation that waits.
pub(super) struct Queued {
    pub(super) ticket: Ticket,
    operation: Operation,
    arrived_ns: u64,
    /// What it waited for last.
    obstacle: &'static str,
}

impl Queued {
    pub(super) fn is_removal(&self) -> bool {
        matches!(self.operation, Operation::Remove(_))
    }
}

impl Shard {
    /// Takes an operation.
    pub(super) fn operate(
        &mut self,
        now_ns: u64,
        ticket: Ticket,
        operation: Operation,
        effects: &mut Effects,
    ) {
        let applied = self.fsm.applied().0;
        if operation == Operation::StepDown {
            self.membership.roster.stopping = true;
            self.report_to_all(effects);
            if self.attach_to_transfer(ticket) {
                return;
            }
            if !self.replica.is_leader() {
                return effects.document(ticket, applied, Bytes::new());
            }
        } else if !self.replica.is_leader() {
            return effects.fail(ticket, not_leader(&self.replica));
        }
        if matches!(operation, Operation::State | Operation::StepDown) {
            let decision = decide(&self.view(now_ns), self.replica.term().0, &operation);
            self.carry_out(now_ns, ticket, decision, effects);
        } else if self.membership.queue.len() == OPERATIONS_QUEUED_MAX {
            let why = format!(
                "{OPERATIONS_QUEUED_MAX} operations on the peer set are waiting; try again"
            );
            effects.fail(ticket, busy(&why));
        } else {
            self.replica.confirm_leadership();
            self.membership.queue.push_back(Queued {
                ticket,
                operation,
                arrived_ns: now_ns,
                obstacle: "an earlier change of the peer set is not yet committed",
            });
        }
    }

    /// Decides the operations whose turn has come.
    pub(super) fn serve_operations(&mut self, now_ns: u64, effects: &mut Effects) {
        if self.membership.queue.is_empty() || self.is_transferring() {
            return;
        }
        if !self.replica.is_leader() {
            return self.abandon_operations(&not_leader(&self.replica), effects);
        }
        while let Some(mut queued) = self.membership.queue.pop_front() {
            let deadline_ns = queued.arrived_ns + WAIT_ELECTIONS_MAX * self.membership.election_ns;
            if now_ns > deadline_ns {
                let why = format!("{}; try again", queued.obstacle);
                effects.fail(queued.ticket, busy(&why));
                continue;
            }
            let decision = self.decide(now_ns, &queued);
            if let Some(Decision::Wait(obstacle)) = decision {
                queued.obstacle = obstacle;
            }
            if !decision.is_some_and(|it| self.carry_out(now_ns, queued.ticket, it, effects)) {
                return self.membership.queue.push_front(queued);
            }
        }
    }

    /// The decision, once the previous step is complete and the heartbeat round has ended.
    fn decide(&self, now_ns: u64, queued: &Queued) -> Option<Decision> {
        let view = self.may_step().then(|| self.view(now_ns))?;
        let is_known = view.servers.iter().all(|server| {
            let echoed_ns = self.replica.echoed_ns(server.id());
            // A starting server has no vote, and must not hold up operations.
            let is_exempt = server.member.leader || server.silent || server.starting;
            is_exempt || echoed_ns >= Some(queued.arrived_ns)
        });
        is_known.then(|| decide(&view, self.replica.term().0, &queued.operation))
    }

    /// Returns whether the ticket has been dealt with.
    fn carry_out(
        &mut self,
        now_ns: u64,
        ticket: Ticket,
        decision: Decision,
        effects: &mut Effects,
    ) -> bool {
        match decision {
            Decision::Done(json) => effects.document(ticket, self.fsm.applied().0, json),
            Decision::Refuse(why) => effects.fail(ticket, Failure::new(FailureKind::Refused, why)),
            Decision::Last(step) => self.take_step(now_ns, step, Some(ticket), effects),
            Decision::First(step) => {
                self.take_step(now_ns, step, None, effects);
                return false;
            }
            Decision::Wait(_) => return false,
        }
        true
    }

    /// Fails all operations that have not been proposed, and all requests that wait for a transfer.
    pub(super) fn abandon_operations(&mut self, failure: &Failure, effects: &mut Effects) {
        let handover = self.membership.handover.take();
        let queued = self.membership.queue.drain(..).map(|queued| queued.ticket);
        for ticket in queued.chain(handover.iter().flat_map(|it| it.tickets())) {
            effects.fail(ticket, failure.clone());
        }
    }
}
