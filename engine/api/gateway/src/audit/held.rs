//! Holds the start events of open requests, for `audit.omit_starts`.
//!
//! The end of a request repeats its start, so the start matters only if the end is late or never comes. The writer's
//! thread releases the events that have waited, so they reach the file even if their executor hangs.

use std::collections::VecDeque;

use curia_budget::{Budget, Charge, Kind};

/// Names a held event.
#[derive(Clone, Copy, Debug)]
pub(super) struct Ticket(u64);

/// The held events of one executor.
#[derive(Debug)]
pub(super) struct Held {
    /// In the order of their tickets. A withdrawn line is empty, and the first one never is.
    lines: VecDeque<Vec<u8>>,
    /// The ticket of the first line.
    first: u64,
    /// The tickets below this one were given before the last call of [`Self::age`].
    aged: u64,
    bytes: usize,
    charge: Charge,
}

impl Default for Held {
    fn default() -> Self {
        Self {
            lines: VecDeque::new(),
            first: 0,
            aged: 0,
            bytes: 0,
            charge: Budget::process().charge(Kind::Log, 0),
        }
    }
}

impl Held {
    pub(super) fn is_empty(&self) -> bool {
        self.lines.is_empty()
    }

    /// The number of events.
    pub(super) fn count(&self) -> usize {
        self.lines.iter().filter(|line| !line.is_empty()).count()
    }

    /// The memory of the events.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn insert(&mut self, line: Vec<u8>) -> Ticket {
        let ticket = Ticket(self.first + self.lines.len() as u64);
        self.bytes += line.capacity();
        self.lines.push_back(line);
        self.count_memory();
        ticket
    }

    /// Removes an event, unless it has been released.
    pub(super) fn withdraw(&mut self, ticket: Ticket) {
        if let Some(at) = ticket.0.checked_sub(self.first) {
            self.remove(at as usize);
        }
    }

    /// Releases the events that were held at the last call already.
    pub(super) fn age(&mut self, mut release: impl FnMut(&[u8])) {
        while self.first < self.aged {
            release(&self.remove(0));
        }
        self.aged = self.first + self.lines.len() as u64;
        self.lines.shrink_to(2 * self.lines.len());
        self.count_memory();
    }

    fn remove(&mut self, at: usize) -> Vec<u8> {
        let line = std::mem::take(&mut self.lines[at]);
        self.bytes -= line.capacity();
        while self.lines.front().is_some_and(Vec::is_empty) {
            self.lines.pop_front();
            self.first += 1;
        }
        line
    }

    fn count_memory(&mut self) {
        let slots_bytes = self.lines.capacity() * size_of::<Vec<u8>>();
        self.charge.follow(self.bytes + slots_bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn released(held: &mut Held) -> Vec<u8> {
        let mut lines = Vec::new();
        held.age(|line| lines.extend_from_slice(line));
        lines
    }

    #[test]
    fn an_event_is_released_at_its_second_aging_unless_it_was_withdrawn() {
        let mut held = Held::default();
        let [a, b, c, _] = [b"a", b"b", b"c", b"d"].map(|line| held.insert(line.to_vec()));
        held.withdraw(c);
        assert_eq!(released(&mut held), b"");
        held.withdraw(a);
        held.insert(b"e".to_vec());
        assert_eq!(held.count(), 3);
        assert_eq!(released(&mut held), b"bd");
        held.withdraw(b);
        assert_eq!(released(&mut held), b"e");
        assert!(held.is_empty() && held.bytes() == 0);
    }
}
