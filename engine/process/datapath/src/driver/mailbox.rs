//! Queues the events of an executor, and limits the client requests in one turn.
//!
//! A turn takes all events, so that one flush and one message serve many, but at most [`REQUESTS_MAX`]
//! client requests. The rest waits for later turns, between which heartbeats are sent and read. Otherwise
//! a hundred thousand blocking queries at once, as when all clients reconnect, would cost the leader its
//! followers.
//!
//! Invariant: requests and their cancellations keep their order.

use std::collections::VecDeque;

use curia_shard::{Event, Request, crossing::weight};
use wire::ReadMode;

/// Most requests and cancellations in one turn, by their [`weight`]: at most 8 MiB of commands.
pub const REQUESTS_MAX: usize = 2048;
/// So many new requests in one round of the executor's tasks show that a reader has yielded within a burst.
const BURST_REQUESTS_MIN: usize = 16;

/// The events for the next turns.
#[derive(Debug, Default)]
pub struct Mailbox {
    next: Vec<Event>,
    /// Requests and cancellations within `next`.
    asked: usize,
    /// Whether one of them needs a round trip to a quorum.
    needs_quorum: bool,
    /// Requests and cancellations that do not fit into `next`.
    later: VecDeque<Event>,
}

/// How many requests an event counts as; `None` if no client caused it.
fn requests_in(event: &Event) -> Option<usize> {
    match event {
        Event::Request { request, .. } => Some(weight(request)),
        Event::Cancel { tickets, .. } => Some(tickets.len()),
        _ => None,
    }
}

/// Whether an event is a write or a `consistent` read. Those of one turn share a round trip to a quorum.
fn needs_quorum(event: &Event) -> bool {
    match event {
        Event::Request {
            request: Request::Read(query),
            ..
        } => query.mode == ReadMode::Consistent,
        event => matches!(event, Event::Request { .. }),
    }
}

impl Mailbox {
    /// Queues an event.
    pub fn put(&mut self, event: Event) {
        match requests_in(&event) {
            Some(_) if self.asked >= REQUESTS_MAX => self.later.push_back(event),
            requests => {
                self.asked += requests.unwrap_or(0);
                self.needs_quorum |= needs_quorum(&event);
                self.next.push(event);
            }
        }
    }

    /// Whether the next turn should wait one round for the rest of a burst. `seen` keeps the count between calls.
    ///
    /// Other reads gain nothing from a larger turn, and their client would be idle while it waits for the first answer.
    pub fn is_filling(&self, seen: &mut usize) -> bool {
        let added = self.asked - std::mem::replace(seen, self.asked);
        self.needs_quorum && added >= BURST_REQUESTS_MIN && self.asked < REQUESTS_MAX / 2
    }

    /// Whether no event is queued.
    pub fn is_empty(&self) -> bool {
        self.next.is_empty()
    }

    /// Moves the next turn's events into `events`, which must be empty. Returns whether more are queued.
    pub fn take(&mut self, events: &mut Vec<Event>) -> bool {
        std::mem::swap(&mut self.next, events);
        (self.asked, self.needs_quorum) = (0, false);
        while self.asked < REQUESTS_MAX
            && let Some(event) = self.later.pop_front()
        {
            self.put(event);
        }
        !self.next.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use curia_shard::{Ticket, crossing::BYTES_PER_REQUEST};
    use wire::{Query, QueryBody, ShardId};

    use super::*;

    fn request(number: usize) -> Event {
        Event::Request {
            ticket: Ticket(number as u64),
            client: Default::default(),
            shard: ShardId(0),
            request: Request::write(bytes::Bytes::new()),
        }
    }

    fn cancel(number: usize) -> Event {
        Event::Cancel {
            shard: ShardId(0),
            tickets: vec![Ticket(number as u64)],
        }
    }

    #[test]
    fn a_turn_waits_only_while_many_requests_arrive_and_up_to_a_limit() {
        let rounds_waited = |arrivals: &[usize]| {
            let mut mailbox = Mailbox::default();
            let mut seen = 0;
            let waits = arrivals.iter().take_while(|count| {
                (0..**count).for_each(|number| mailbox.put(request(number)));
                mailbox.is_filling(&mut seen)
            });
            waits.count()
        };
        assert_eq!(rounds_waited(&[1, 64]), 0);
        assert_eq!(rounds_waited(&[64, 64, 3, 64]), 2);
        assert_eq!(rounds_waited(&[64; 100]), REQUESTS_MAX / 2 / 64 - 1);
    }

    #[test]
    fn a_turn_waits_for_more_reads_only_if_they_are_consistent() {
        let mut mailbox = Mailbox::default();
        for mode in ReadMode::ALL {
            for number in 0..64 {
                mailbox.put(Event::Request {
                    ticket: Ticket(number),
                    client: Default::default(),
                    shard: ShardId(0),
                    request: Request::Read(Query {
                        mode,
                        min_index: Default::default(),
                        wait: Default::default(),
                        body: QueryBody::Status,
                    }),
                });
            }
            let waits = mailbox.is_filling(&mut 0);
            assert_eq!(waits, mode == ReadMode::Consistent, "{mode:?}");
            mailbox.take(&mut Vec::new());
        }
    }

    #[test]
    fn large_commands_are_spread_over_turns() {
        let mut mailbox = Mailbox::default();
        let command = bytes::Bytes::from(vec![0; 127 * BYTES_PER_REQUEST]);
        for number in 0..100 {
            mailbox.put(Event::Request {
                ticket: Ticket(number),
                client: Default::default(),
                shard: ShardId(0),
                request: Request::write(command.clone()),
            });
        }
        let mut events = Vec::new();
        assert!(mailbox.take(&mut events));
        assert_eq!(events.len(), REQUESTS_MAX / 128);
    }

    /// A burst of requests is spread over turns. One turn for 100,000 blocking queries would last so long
    /// that the followers elect another leader, where the burst would repeat.
    #[test]
    fn a_turn_takes_requests_max_and_everything_else() {
        let mut mailbox = Mailbox::default();
        for number in 0..2 * REQUESTS_MAX {
            mailbox.put(request(number));
        }
        mailbox.put(cancel(0));
        mailbox.put(Event::Wake);
        let (mut seen, mut turns) = (Vec::new(), Vec::new());
        while !mailbox.is_empty() {
            let mut events = Vec::new();
            let more = mailbox.take(&mut events);
            assert_eq!(more, !mailbox.is_empty());
            let woken = events.iter().any(|event| matches!(event, Event::Wake));
            assert_eq!(woken, turns.is_empty(), "it waits behind no request");
            let asked: Vec<Event> = events
                .into_iter()
                .filter(|e| requests_in(e).is_some())
                .collect();
            turns.push(asked.len());
            if turns.len() == 1 {
                // A later event queues behind the deferred ones.
                mailbox.put(cancel(1));
            }
            seen.extend(asked);
        }
        assert_eq!(turns, [REQUESTS_MAX, REQUESTS_MAX, 2]);
        let last = &seen[2 * REQUESTS_MAX..];
        let first_ticket = |event: &Event| match event {
            Event::Cancel { tickets, .. } => tickets[0].0,
            other => panic!("{other:?}"),
        };
        assert_eq!((first_ticket(&last[0]), first_ticket(&last[1])), (0, 1));
    }
}
