//! Replaces a response body that a compact stream has carried recently with a reference to it.
//!
//! Applications ask for the same results again and again, and encrypting and copying those costs more than the rest of
//! the request. Deltas cover only lists of the catalog; this covers any body, such as a key's value.
//!
//! The dialler keeps [`SLOTS`] bodies. The slot of a response is 0, or the number from 1 of the slot that stores its
//! body, or, if the body is empty, of the slot that has it.
//!
//! Invariant: a reference stands for exactly the bytes that the endpoint has just produced for this request. They are
//! compared, not hashed. The server keeps the bodies once per executor, so a link costs it only their numbers.

use std::{cell::RefCell, cmp::Reverse};

use bytes::Bytes;
use curia_budget::{Budget, Kind, Lru};

/// Bodies that the dialler keeps.
const SLOTS: usize = 16;
/// The shortest body that is kept. Shorter ones are cheap to send, and would evict the others.
const KEPT_BYTES_MIN: usize = 4096;
/// Most bodies that an executor of the server keeps.
const RECENT_BODIES_MAX: usize = 64;

thread_local! {
    static RECENT: RefCell<Recent> = RefCell::new(Recent::new(Budget::process()));
}

/// As [`Lru::sweep`], for the bodies that this executor has sent on compact streams.
pub fn sweep_sent_bodies() {
    RECENT.with_borrow_mut(|recent| recent.bodies.sweep());
}

/// The bodies that this executor has sent last, newest first, with numbers from 1 that are never used again.
struct Recent {
    bodies: Lru<Reverse<u64>, Box<[u8]>>,
    last_number: u64,
}

impl Recent {
    fn new(budget: &Budget) -> Self {
        Self {
            bodies: Lru::new(budget, Kind::Compression),
            last_number: 0,
        }
    }

    fn number_of(&mut self, body: &[u8]) -> u64 {
        let found = self.bodies.iter().find(|(_, known)| ***known == *body);
        if let Some((&number, _)) = found {
            // This makes it the most recently used.
            self.bodies.get(&number);
            return number.0;
        }
        self.last_number += 1;
        (self.bodies).insert(Reverse(self.last_number), body.into(), body.len());
        while self.bodies.len() > self.bodies_max() {
            self.bodies.pop();
        }
        self.last_number
    }

    /// Fewer once half of the share is used, because the cache of compressed responses cannot evict these bodies.
    fn bodies_max(&self) -> usize {
        let budget = self.bodies.budget();
        match budget.room_bytes(Kind::Compression) < budget.used_bytes(Kind::Compression) as isize {
            true => SLOTS,
            false => RECENT_BODIES_MAX,
        }
    }
}

/// The server's record of what the dialler's slots hold.
#[derive(Default)]
pub(super) struct Sent {
    numbers: [u64; SLOTS],
    oldest: usize,
}

impl Sent {
    /// The slot and the bytes to send for a body. They must be the next response on the stream.
    pub(super) fn encode<'b>(&mut self, body: &'b [u8]) -> (u8, &'b [u8]) {
        if body.len() < KEPT_BYTES_MIN {
            return (0, body);
        }
        let number = RECENT.with_borrow_mut(|recent| recent.number_of(body));
        if let Some(at) = self.numbers.iter().position(|held| *held == number) {
            return (at as u8 + 1, &[]);
        }
        let at = self.oldest;
        self.oldest = (at + 1) % SLOTS;
        self.numbers[at] = number;
        (at as u8 + 1, body)
    }
}

/// The dialler's slots.
#[derive(Default)]
pub(super) struct Received([Bytes; SLOTS]);

impl Received {
    /// The body of a response; `None` if its slot is invalid. It must see every response of the stream.
    pub(super) fn decode(&mut self, slot: u8, sent: Bytes) -> Option<Bytes> {
        let Some(at) = slot.checked_sub(1) else {
            return Some(sent);
        };
        let kept = self.0.get_mut(usize::from(at))?;
        if !sent.is_empty() {
            // A copy, because the body may be part of a larger buffer.
            let charge = Budget::process().charge(Kind::Connections, sent.len());
            *kept = charge.attach(Bytes::copy_from_slice(&sent));
        }
        (!kept.is_empty()).then(|| kept.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_body_is_sent_again_only_after_its_eviction_at_either_end() {
        let mut links: [(Sent, Received); 2] = Default::default();
        let mut is_sent = |link: usize, number: usize| {
            let mut body = vec![0; KEPT_BYTES_MIN];
            body[KEPT_BYTES_MIN - 1] = number as u8;
            let (slot, sent) = links[link].0.encode(&body);
            let decoded = links[link].1.decode(slot, Bytes::copy_from_slice(sent));
            assert_eq!(decoded.unwrap(), body);
            !sent.is_empty()
        };
        assert!((0..SLOTS).all(|number| is_sent(0, number)));
        assert!((0..SLOTS).all(|number| !is_sent(0, number)));
        assert!(is_sent(0, SLOTS) && is_sent(0, 0) && !is_sent(0, 0));
        assert!(is_sent(1, 0), "each link has slots of its own");
        assert!((0..RECENT_BODIES_MAX).all(|number| is_sent(1, 100 + number)));
        assert!(is_sent(0, 0));
    }

    #[test]
    fn the_bodies_of_a_server_draw_on_the_budget() {
        let budget = Budget::new(4 << 20);
        let half = budget.room_bytes(Kind::Compression) as usize / 2;
        let mut recent = Recent::new(&budget);
        let mut number_of = |byte| recent.number_of(&[byte; KEPT_BYTES_MIN]);
        for byte in 0..=u8::MAX {
            number_of(byte);
            assert_eq!(number_of(0), 1, "a body in use stays");
        }
        assert!((half / 2..=half).contains(&budget.used_bytes(Kind::Compression)));

        budget.set_bytes(0);
        assert!(number_of(1) < number_of(1), "it is sent each time");
        assert_eq!(budget.used_bytes(Kind::Compression), 0);
    }

    #[test]
    fn a_reference_to_no_body_is_refused() {
        for slot in [1, SLOTS as u8 + 1] {
            assert_eq!(Received::default().decode(slot, Bytes::new()), None);
        }
    }
}
