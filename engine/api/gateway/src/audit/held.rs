//! Holds the start events of open requests, for `audit.omit_starts`.
//!
//! The end of a request repeats its start, so the start matters only if the end is late or never comes. The writer's
//! thread releases the events that have waited, so they reach the file even if their executor hangs.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use curia_budget::{Budget, Charge, Kind};

use super::event::{Calendar, Event, FRAME_BYTES, Protocol, id_of};

/// Room for events that an idle executor keeps.
const SLOTS_KEPT: usize = 512;

/// A start event that is not rendered yet. It shares its fields with its request.
#[derive(Debug, Default)]
pub(super) struct Start {
    /// The halves of its id.
    pub(super) id: [u64; 2],
    pub(super) protocol: Protocol,
    /// Since 1970.
    pub(super) time: Duration,
    pub(super) auth: Arc<[u8]>,
    pub(super) request: Arc<[u8]>,
}

impl Start {
    pub(super) fn append_to(&self, calendar: &Calendar, out: &mut Vec<u8>) {
        let event = Event {
            id: id_of(self.id),
            protocol: self.protocol,
            time: &calendar.format(self.time),
            auth: &self.auth,
            request: &self.request,
            end: None,
        };
        event.append_to(out);
    }

    /// About the length of its line.
    fn bytes(&self) -> usize {
        FRAME_BYTES + self.auth.len() + self.request.len()
    }
}

/// Names a held event.
#[derive(Clone, Copy, Debug)]
pub(super) struct Ticket(u64);

/// The held events of one executor.
#[derive(Debug)]
pub(super) struct Held {
    /// In the order of their tickets. A withdrawn event leaves `None`, but never in the first place.
    starts: VecDeque<Option<Start>>,
    /// The ticket of the first event.
    first: u64,
    /// The tickets below this one were given before the last call of [`Self::age`].
    aged: u64,
    bytes: usize,
    charge: Charge,
}

impl Default for Held {
    fn default() -> Self {
        Self {
            starts: VecDeque::new(),
            first: 0,
            aged: 0,
            bytes: 0,
            charge: Budget::process().charge(Kind::Log, 0),
        }
    }
}

impl Held {
    pub(super) fn is_empty(&self) -> bool {
        self.starts.is_empty()
    }

    /// The number of events.
    pub(super) fn count(&self) -> usize {
        self.starts.iter().flatten().count()
    }

    /// About the length of their lines.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn insert(&mut self, start: Start) -> Ticket {
        let ticket = Ticket(self.first + self.starts.len() as u64);
        self.bytes += start.bytes();
        self.starts.push_back(Some(start));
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
    pub(super) fn age(&mut self, mut release: impl FnMut(Start)) {
        while self.first < self.aged {
            release(self.remove(0));
        }
        self.aged = self.first + self.starts.len() as u64;
        self.starts.shrink_to(SLOTS_KEPT.max(4 * self.starts.len()));
        self.count_memory();
    }

    fn remove(&mut self, at: usize) -> Start {
        let start = self.starts[at].take().expect("an event is removed once");
        self.bytes -= start.bytes();
        while self.starts.front().is_some_and(Option::is_none) {
            self.starts.pop_front();
            self.first += 1;
        }
        start
    }

    fn count_memory(&mut self) {
        let slots_bytes = self.starts.capacity() * size_of::<Option<Start>>();
        self.charge.follow(self.bytes + slots_bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn start(request: &[u8]) -> Start {
        Start {
            request: request.into(),
            ..Start::default()
        }
    }

    fn released(held: &mut Held) -> Vec<u8> {
        let mut lines = Vec::new();
        held.age(|start| lines.extend_from_slice(&start.request));
        lines
    }

    #[test]
    fn an_event_is_released_at_its_second_aging_unless_it_was_withdrawn() {
        let mut held = Held::default();
        let [a, b, c, _] = [b"a", b"b", b"c", b"d"].map(|request| held.insert(start(request)));
        held.withdraw(c);
        assert_eq!(released(&mut held), b"");
        held.withdraw(a);
        held.insert(start(b"e"));
        assert_eq!(held.count(), 3);
        assert_eq!(released(&mut held), b"bd");
        held.withdraw(b);
        assert_eq!(released(&mut held), b"e");
        assert!(held.is_empty() && held.bytes() == 0);
    }
}
