//! How much of what has happened does one turn take?
//!
//! All of it, so that one flush and one message serve many; but of what clients ask no more than
//! [`REQUESTS_MAX`]. The rest waits for the turns after it, between which heartbeats leave and others
//! are read: a hundred thousand blocking queries at once, as when everybody connects again, would
//! otherwise cost the leader its followers.
//!
//! Invariant: requests and what cancels them keep their order.

use std::collections::VecDeque;

use curia_shard::Event;

/// Most requests and cancellations in one turn.
pub const REQUESTS_MAX: usize = 2048;

/// What waits for the next turns.
#[derive(Debug, Default)]
pub struct Mailbox {
    next: Vec<Event>,
    /// Requests and cancellations within `next`.
    asked: usize,
    /// Those that `next` has no place for.
    later: VecDeque<Event>,
}

/// How many requests an event is about; `None` for what no client caused.
fn dispatcher(event: &Event) -> Option<usize> {
    match event {
        Event::Request { .. } => Some(1),
        Event::Cancel { tickets, .. } => Some(tickets.len()),
        _ => None,
    }
}

impl Mailbox {
    /// Something happened.
    pub fn put(&mut self, event: Event) {
        match dispatcher(&event) {
            Some(_) if self.asked >= REQUESTS_MAX => self.later.push_back(event),
            dispatcher => {
                self.asked += dispatcher.unwrap_or(0);
                self.next.push(event);
            }
        }
    }

    /// Whether nothing waits.
    pub fn is_empty(&self) -> bool {
        self.next.is_empty()
    }

    /// Moves what the next turn takes into `events`, which are empty. True if more was asked than that.
    pub fn take(&mut self, events: &mut Vec<Event>) -> bool {
        std::mem::swap(&mut self.next, events);
        self.asked = 0;
        while self.asked < REQUESTS_MAX
            && let Some(event) = self.later.pop_front()
        {
            self.asked += dispatcher(&event).unwrap_or(0);
            self.next.push(event);
        }
        !self.next.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use curia_shard::{Request, Ticket};
    use wire::ShardId;

    use super::*;

    fn request(number: usize) -> Event {
        Event::Request {
            ticket: Ticket(number as u64),
            shard: ShardId(0),
            request: Request::Write(bytes::Bytes::new()),
        }
    }

    fn cancel(number: usize) -> Event {
        Event::Cancel {
            shard: ShardId(0),
            tickets: vec![Ticket(number as u64)],
        }
    }

    /// Found by `curia-bench waiters`: 100,000 blocking queries that came at once were taken in one turn of
    /// 0.7 s, in which the followers elected another leader; there they came at once again.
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
                .filter(|e| dispatcher(e).is_some())
                .collect();
            turns.push(asked.len());
            if turns.len() == 1 {
                // What comes in between stands behind what waits already.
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
