//! The time that one kind of work has used, and its waiting tasks.
//!
//! This is deficit round robin: a poll that exceeds the share is paid for in the following rounds. Otherwise each of
//! the ten rounds of a write could hold one long poll.

use std::{collections::VecDeque, task::Waker};

/// Most rounds in a row that a kind is left out of. A poll may seem long only because its thread lost the CPU.
pub(super) const DEBT_ROUNDS_MAX: u64 = 16;
/// Tasks that are woken for a round beyond those that the last one suggests.
const WOKEN_EXTRA: usize = 16;

/// A task's place in its queue.
#[derive(Clone, Copy)]
pub(super) struct Ticket(u64);

pub(super) struct Queue {
    /// `None` for a task that has left; never the first.
    waiting: VecDeque<Option<Waker>>,
    /// The ticket of the first.
    first: u64,
    debt_ns: u64,
    /// In this round.
    spent_ns: u64,
    polls: usize,
}

impl Queue {
    pub(super) const fn new() -> Self {
        Self {
            waiting: VecDeque::new(),
            first: 0,
            debt_ns: 0,
            spent_ns: 0,
            polls: 0,
        }
    }

    pub(super) fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    pub(super) fn is_idle(&self) -> bool {
        self.debt_ns == 0 && !self.has_waiting()
    }

    /// Whether a task may run. One without a ticket comes after all that wait.
    pub(super) fn is_turn_of(&self, ticket: Option<Ticket>, share_ns: u64) -> bool {
        self.debt_ns + self.spent_ns < share_ns
            && ticket.map_or(!self.has_waiting(), |ticket| ticket.0 == self.first)
    }

    pub(super) fn charge(&mut self, took_ns: u64) {
        self.spent_ns += took_ns;
        self.polls += 1;
    }

    pub(super) fn join(&mut self, waker: Waker) -> Ticket {
        let ticket = Ticket(self.first + self.waiting.len() as u64);
        self.waiting.push_back(Some(waker));
        ticket
    }

    pub(super) fn leave(&mut self, ticket: Ticket) -> Option<Waker> {
        let at = ticket.0.checked_sub(self.first)?;
        let waker = self.waiting[at as usize].take();
        while let Some(None) = self.waiting.front() {
            self.waiting.pop_front();
            self.first += 1;
        }
        waker
    }

    /// Empties the queue without dropping a waker.
    pub(super) fn forget(&mut self) {
        self.first += self.waiting.len() as u64;
        self.waiting.drain(..).for_each(std::mem::forget);
    }

    /// Wakes a few more tasks than are likely to fit into the share; the others keep their places. Returns the time
    /// that the last round has used.
    pub(super) fn begin_round(&mut self, share_ns: u64) -> u64 {
        let (spent_ns, polls) = (self.spent_ns, self.polls);
        (self.spent_ns, self.polls) = (0, 0);
        let debt_ns = (self.debt_ns + spent_ns).saturating_sub(share_ns);
        self.debt_ns = debt_ns.min(share_ns.saturating_mul(DEBT_ROUNDS_MAX));
        if self.debt_ns < share_ns {
            let woken = self.waiting.iter().take(polls + polls / 4 + WOKEN_EXTRA);
            woken.flatten().for_each(Waker::wake_by_ref);
        }
        spent_ns
    }
}
