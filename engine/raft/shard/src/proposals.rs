//! Tracks proposed writes by log index, and answers them when they are applied.
//!
//! This is the only place that answers writes. An answer needs an [`Applied`], which only the apply step
//! can create. So by construction no write is answered before it is durable on a quorum and applied.

use std::collections::VecDeque;

use curia_fault::mutant;
use curia_fsm::Outcome;
use curia_query::txn;
use wire::{Failure, FailureKind, Index, Term};

use crate::event::{Answered, Effects, Proof, Reply, Ticket};

/// Proof that the entry at this index was committed and applied. Made by the apply step alone.
#[derive(Debug)]
pub struct Applied {
    index: Index,
    client_index: Index,
    term: Term,
    outcome: Outcome,
}

impl Applied {
    /// To be called for each entry of a committed run that the state machine has applied, and
    /// nowhere else.
    pub(crate) fn new(index: Index, client_index: Index, term: Term, outcome: Outcome) -> Self {
        Self {
            index,
            client_index,
            term,
            outcome,
        }
    }
}

#[derive(Debug)]
struct Waiting {
    index: u64,
    term: Term,
    ticket: Option<Ticket>,
}

/// Writes that were proposed here and are not yet applied, in index order.
#[derive(Debug, Default)]
pub struct Proposals {
    waiting: VecDeque<Waiting>,
}

impl Proposals {
    /// Records a proposal's index and term. `ticket` is `None` if no client waits for it.
    pub fn proposed(&mut self, index: u64, term: Term, ticket: Option<Ticket>) {
        assert!(
            (self.waiting.back()).is_none_or(|last| (last.term, last.index) < (term, index)),
            "a leader gives each index to one write"
        );
        self.waiting.push_back(Waiting {
            index,
            term,
            ticket,
        });
    }

    /// Answers the request that waits for this entry, if any.
    pub fn applied(&mut self, applied: Applied, effects: &mut Effects) {
        while let Some(front) = self.waiting.front() {
            if front.index > applied.index.0 {
                return;
            }
            let front = self.waiting.pop_front().expect("it was there");
            let Some(ticket) = front.ticket else { continue };
            let ours = front.term == applied.term || mutant!(TicketTermIgnored);
            if front.index < applied.index.0 || !ours {
                // Another leader's entry has this index: the proposal is not in the log.
                effects.fail(ticket, lost());
                continue;
            }
            let result = match applied.outcome {
                Outcome::Done { ok } => Ok(Reply::Written {
                    ok,
                    index: applied.client_index,
                }),
                Outcome::Txn(outcome) => Ok(Reply::Txn {
                    index: applied.client_index,
                    outcome,
                }),
                Outcome::Mixed(outcome) => Ok(Reply::Document {
                    index: applied.client_index,
                    json: txn::result(&outcome).into(),
                }),
                Outcome::Refused(why) => Err(Failure::new(FailureKind::Refused, why)),
            };
            effects.answers.push(Answered {
                ticket,
                result,
                proof: Proof::None,
            });
            return;
        }
    }

    /// Fails all pending writes after leadership was lost: this server will not learn their outcome.
    pub fn deposed(&mut self, effects: &mut Effects) {
        if mutant!(TicketTermIgnored) {
            return;
        }
        self.abandon(&lost(), effects);
    }

    /// Answers all pending writes with `failure`, which must say that their outcome is unknown.
    pub fn abandon(&mut self, failure: &Failure, effects: &mut Effects) {
        for waiting in self.waiting.drain(..) {
            if let Some(ticket) = waiting.ticket {
                effects.fail(ticket, failure.clone());
            }
        }
    }

    /// The indexes of the oldest and the newest pending proposal.
    #[cfg(debug_assertions)]
    pub(crate) fn first_and_last(&self) -> Option<(Index, Index)> {
        let (first, last) = (self.waiting.front()?, self.waiting.back()?);
        Some((Index(first.index), Index(last.index)))
    }

    /// Number of pending proposals.
    pub fn len(&self) -> usize {
        self.waiting.len()
    }

    /// Whether no proposal is pending.
    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }
}

fn lost() -> wire::Failure {
    let kind = match mutant!(UnknownSaidRefused) {
        true => FailureKind::NotLeader,
        false => FailureKind::OutcomeUnknown,
    };
    Failure::new(kind, "leadership lost while committing log")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn done(index: u64, term: u64, ok: bool) -> Applied {
        Applied::new(Index(index), Index(index), Term(term), Outcome::Done { ok })
    }

    #[test]
    fn a_write_succeeds_only_with_the_entry_that_it_proposed() {
        let mut proposals = Proposals::default();
        let mut effects = Effects::default();
        proposals.proposed(5, Term(2), Some(Ticket(1)));
        proposals.proposed(6, Term(2), None);
        proposals.proposed(7, Term(2), Some(Ticket(2)));
        proposals.applied(done(4, 1, true), &mut effects);
        assert!(effects.answers.is_empty());
        proposals.applied(done(5, 2, true), &mut effects);
        proposals.applied(done(6, 2, true), &mut effects);
        proposals.applied(done(7, 3, true), &mut effects);
        let kinds: Vec<_> = effects
            .answers
            .iter()
            .map(|a| (a.ticket.0, a.result.is_ok()))
            .collect();
        assert_eq!(
            kinds,
            [(1, true), (2, false)],
            "the entry of another term is not ours"
        );
        assert!(proposals.is_empty());
    }

    #[test]
    fn a_deposed_leader_fails_its_writes_with_an_unknown_outcome() {
        let mut proposals = Proposals::default();
        let mut effects = Effects::default();
        proposals.proposed(5, Term(2), Some(Ticket(1)));
        proposals.deposed(&mut effects);
        let failure = effects.answers.pop().unwrap().result.unwrap_err();
        assert_eq!(failure.kind, FailureKind::OutcomeUnknown);
    }
}
