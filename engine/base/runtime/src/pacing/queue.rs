//! The time that one kind of work has used, and its waiting tasks.
//!
//! This is deficit round robin: a poll that exceeds the share is paid for in the following rounds. Otherwise each of
//! the rounds of a write could hold one long poll.

use std::task::Waker;

use curia_budget::{ClientId, FairQueue, Place};

/// Most rounds in a row that a kind is left out of. A poll may seem long only because its thread lost the CPU.
pub(super) const DEBT_ROUNDS_MAX: u64 = 16;
/// Tasks that are woken for a round beyond those that the last one suggests.
const WOKEN_EXTRA: usize = 16;

pub(super) struct Queue {
    waiting: FairQueue<Waker>,
    /// The last task that was woken for this round.
    last_woken: Option<Place>,
    debt_ns: u64,
    /// In this round.
    spent_ns: u64,
    polls: usize,
}

impl Queue {
    pub(super) const fn new() -> Self {
        Self {
            waiting: FairQueue::new(),
            last_woken: None,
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

    /// Whether a task may run. One without a place comes after all that wait.
    pub(super) fn may_run(&self, place: Option<Place>, share_ns: u64) -> bool {
        self.debt_ns + self.spent_ns < share_ns
            && place.map_or(!self.has_waiting(), |place| Some(place) <= self.last_woken)
    }

    pub(super) fn charge(&mut self, took_ns: u64) {
        self.spent_ns += took_ns;
        self.polls += 1;
    }

    pub(super) fn join(&mut self, client: ClientId, waker: Waker) -> Place {
        self.waiting.push(client, waker)
    }

    pub(super) fn leave(&mut self, place: Place, is_served: bool) -> Option<Waker> {
        match is_served {
            true => self.waiting.serve(place),
            false => self.waiting.remove(place),
        }
    }

    /// Empties the queue without dropping a waker.
    pub(super) fn forget(&mut self) {
        std::iter::from_fn(|| self.waiting.pop()).for_each(std::mem::forget);
    }

    /// Wakes a few more tasks than are likely to fit into the share; the others keep their places. Returns the time
    /// that the last round has used.
    pub(super) fn begin_round(&mut self, share_ns: u64) -> u64 {
        let (spent_ns, polls) = (self.spent_ns, self.polls);
        (self.spent_ns, self.polls) = (0, 0);
        let debt_ns = (self.debt_ns + spent_ns).saturating_sub(share_ns);
        self.debt_ns = debt_ns.min(share_ns.saturating_mul(DEBT_ROUNDS_MAX));
        self.last_woken = None;
        if self.debt_ns < share_ns {
            for (place, waker) in self.waiting.iter().take(polls + polls / 4 + WOKEN_EXTRA) {
                waker.wake_by_ref();
                self.last_woken = Some(place);
            }
        }
        spent_ns
    }
}
