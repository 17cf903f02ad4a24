//! Takes the requests of callers, and fails those that are pending when the server stops.

use curia_budget::ClientId;
use curia_fault::mutant;
use wire::{Failure, FailureKind, ReadMode};

use super::{Shard, level};
use crate::{
    event::{Effects, Request, Ticket},
    reads::{Asked, ReadContext, decode_record, follower_may_answer, not_leader},
    space::LogRoom,
};

/// When a refused client should try again, ms.
const RETRY_AFTER_MS: u32 = 100;

impl Shard {
    /// Handles a request. Its answer appears in the effects of this turn or a later one, under `ticket`.
    pub fn request(
        &mut self,
        now_ns: u64,
        (ticket, client): (Ticket, ClientId),
        request: Request,
        room: &mut LogRoom,
        effects: &mut Effects,
    ) {
        if let Some(deferred) = self.transfer_queue(&request) {
            return deferred.push((ticket, request));
        }
        match request {
            Request::Operator(_) if self.stopping => effects.fail(ticket, stopping()),
            Request::Operator(operation) => self.operate(now_ns, ticket, *operation, effects),
            Request::Read(query) if self.stopping && query.waits() => {
                effects.fail(ticket, stopping());
            }
            // Until a new server has applied the entry that added it, its state may be empty or far too old.
            Request::Read(query) if query.mode == ReadMode::Stale && self.is_catching_up() => {
                effects.fail(ticket, not_leader(&self.replica));
            }
            Request::Read(query) if self.awaits_level() && !level::is_for_operators(&query) => {
                effects.fail(ticket, self.not_serving());
            }
            Request::Read(query) => {
                let as_follower = !self.replica.is_leader()
                    && !self.stopping
                    && follower_may_answer(&query)
                    && !mutant!(FollowerAnswersDefault);
                let asked = match decode_record(&query) {
                    Ok(record) => Asked::new(now_ns, ticket, client, query, record),
                    Err(why) => {
                        let why = Failure::new(FailureKind::Invalid, why.to_string());
                        return effects.fail(ticket, why);
                    }
                };
                let read_context = ReadContext::new(
                    now_ns,
                    &self.replica,
                    &self.fsm,
                    &self.age,
                    &self.history,
                    &self.catalog_cache,
                );
                match as_follower {
                    true => self.follower_reads.take(asked, read_context, effects),
                    false => {
                        (self.reads).take(asked, read_context, &mut self.blocking_queries, effects)
                    }
                }
            }
            Request::Write(_) if !self.replica.is_leader() || self.awaits_gap() => {
                effects.fail(ticket, not_leader(&self.replica));
            }
            Request::Write(command) => {
                if let Some(failure) = self.above_level(&command) {
                    return effects.fail(ticket, failure);
                }
                let admission = &mut self.admission;
                if !admission.deferred.is_empty()
                    || !admission.admits_any(&command, &self.fsm, room)
                {
                    return admission
                        .deferred
                        .push_back((now_ns, ticket, client, command));
                }
                self.commands.push(command.into_bytes());
                self.proposers.push(Some(ticket));
            }
        }
    }

    /// Drops reads whose callers have stopped waiting.
    pub fn cancel(&mut self, tickets: &[Ticket]) {
        for ticket in tickets {
            self.blocking_queries.take(*ticket);
        }
        self.reads.cancel(tickets);
        self.follower_reads.cancel(tickets);
        self.cancel_deferred(tickets);
    }

    /// Fails the pending requests, because the server is stopping.
    pub fn shut_down(&mut self, effects: &mut Effects) {
        self.stopping = true;
        self.abandon_operations(&stopping(), effects);
        self.proposals.deposed(effects);
        self.reads.refuse_all(&stopping(), effects);
        self.follower_reads.refuse_all(&self.replica, effects);
        for ticket in self.blocking_queries.take_all() {
            effects.fail(ticket, stopping());
        }
        let deferred = self
            .admission
            .deferred
            .drain(..)
            .map(|(_, ticket, ..)| ticket);
        for proposer in self.proposers.drain(..).flatten().chain(deferred) {
            effects.fail(proposer, stopping());
        }
        self.commands.clear();
    }
}

fn stopping() -> Failure {
    Failure::new(FailureKind::ShuttingDown, "this server is shutting down")
}

pub(crate) fn busy(why: &str) -> Failure {
    let mut failure = Failure::new(FailureKind::Busy, why);
    failure.retry_after_ms = RETRY_AFTER_MS;
    failure
}
