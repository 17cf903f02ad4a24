//! A fixed set of keys, which is written once and then used at random.
//!
//! Invariant: no failure adds a key, so a benchmark never takes more room than it has announced.

use crate::{Keys, Ticket, append_decimal, xorshift};

/// The keys of a benchmark. Each is one of the prefixes, followed by a number.
#[derive(Clone, Debug)]
pub struct KeySet {
    /// At least one. For HTTP, they are escaped.
    pub prefixes: Vec<String>,
    /// The width of the numbers, which suffices for all.
    pub digits: usize,
    /// The number of keys, at least 1.
    pub count: u32,
    /// The length of each value.
    pub value_bytes: usize,
}

/// One thread's choice among the keys.
pub(super) struct Chooser {
    set: KeySet,
    random: u64,
    /// The thread's share of the keys, as far as they were unwritten when this pass began, and whether they still are.
    /// Sorted by key.
    unwritten: Vec<(u32, bool)>,
    /// How many of them this pass has sent.
    sent: usize,
}

impl Chooser {
    pub(super) fn new(set: KeySet, thread: u32, threads: u32) -> Self {
        let share = (thread..set.count).step_by(threads as usize);
        Self {
            set,
            random: 0x9E37_79B9_7F4A_7C15_u64.wrapping_mul(u64::from(thread) + 1),
            unwritten: share.map(|key| (key, true)).collect(),
            sent: 0,
        }
    }

    /// Begins a pass over the unwritten keys, and returns their number. At 0, writes take any key from now on.
    pub(super) fn begin_pass(&mut self) -> u32 {
        self.unwritten.retain(|(_, is_unwritten)| *is_unwritten);
        self.sent = 0;
        self.unwritten.len() as u32
    }

    fn next_random(&mut self) -> u32 {
        self.random = xorshift(self.random);
        (self.random >> 32) as u32
    }

    fn append_key(&self, number: u32, out: &mut Vec<u8>) {
        let prefixes = &self.set.prefixes;
        out.extend_from_slice(prefixes[number as usize % prefixes.len()].as_bytes());
        append_decimal(number, self.set.digits, out);
    }
}

impl Keys for Chooser {
    fn put(
        &mut self,
        _: usize,
        _: usize,
        key: &mut Vec<u8>,
        value: &mut Vec<u8>,
    ) -> Option<Ticket> {
        let number = if self.unwritten.is_empty() {
            self.next_random() % self.set.count
        } else {
            self.unwritten.get(self.sent)?.0
        };
        self.sent += 1;
        // Each value differs from the last, because a write that changes nothing is cheaper.
        let ticket = Ticket {
            key: number,
            sequence: self.next_random(),
        };
        self.append_key(number, key);
        ticket.append_value(self.set.value_bytes, value);
        Some(ticket)
    }

    fn get(&mut self, key: &mut Vec<u8>) -> Option<()> {
        let number = self.next_random() % self.set.count;
        self.append_key(number, key);
        Some(())
    }

    fn ended(&mut self, ticket: Ticket, is_acknowledged: bool) {
        if let Ok(at) = self.unwritten.binary_search_by_key(&ticket.key, |it| it.0) {
            self.unwritten[at].1 = !is_acknowledged;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn put(chooser: &mut Chooser, is_acknowledged: bool) -> Option<String> {
        let mut key = Vec::new();
        let ticket = chooser.put(0, 1, &mut key, &mut Vec::new())?;
        chooser.ended(ticket, is_acknowledged);
        Some(String::from_utf8(key).unwrap())
    }

    #[test]
    fn one_of_many_callers_writes_below_all_prefixes() {
        let set = KeySet {
            prefixes: vec!["a/".into(), "b/".into()],
            digits: 1,
            count: 4,
            value_bytes: 16,
        };
        let chooser = &mut Chooser::new(set, 0, 1);
        while put(chooser, true).is_some() {}
        assert_eq!(chooser.begin_pass(), 0);
        let keys = (0..100).map(|_| {
            let mut key = Vec::new();
            chooser.put(7, 4096, &mut key, &mut Vec::new());
            String::from_utf8(key).unwrap()
        });
        let keys = Vec::from_iter(BTreeSet::from_iter(keys));
        assert_eq!(keys, ["a/0", "a/2", "b/1", "b/3"]);
    }

    #[test]
    fn a_failed_write_is_repeated_and_adds_no_key() {
        let set = KeySet {
            prefixes: vec!["a/".into(), "b/".into()],
            digits: 2,
            count: 4,
            value_bytes: 16,
        };
        let chooser = &mut Chooser::new(set, 0, 3);
        assert_eq!(chooser.begin_pass(), 2);
        assert_eq!(put(chooser, true).unwrap(), "a/00");
        assert_eq!(put(chooser, false).unwrap(), "b/03");
        assert_eq!(put(chooser, true), None);
        assert_eq!(chooser.begin_pass(), 1);
        assert_eq!(put(chooser, true).unwrap(), "b/03");
        assert_eq!(chooser.begin_pass(), 0);
        let used = BTreeSet::from_iter((0..1000).map(|_| put(chooser, false).unwrap()));
        assert_eq!(Vec::from_iter(used), ["a/00", "a/02", "b/01", "b/03"]);
    }
}
