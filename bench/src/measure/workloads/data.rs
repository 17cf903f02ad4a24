//! The keys and values of a workload, and the check of what is read back.
//!
//! A value is ciphertext as far as a compressor can tell. It starts with the number of its key and that of its write.

use std::{cell::Cell, rc::Rc, thread};

use super::{Call, FILL_IN_FLIGHT, Workload};
use crate::{
    Result,
    measure::load::{Keys, Ticket, Verdict},
};

/// The two numbers at the start of a value, bytes.
const STAMP_BYTES: usize = 8;

/// A key and its value, as a response has them.
pub(super) type Entry<'a> = (&'a [u8], &'a [u8]);

/// Names the keys or sessions of a workload in turn.
pub(super) struct Data {
    names: Vec<Vec<u8>>,
    next: usize,
    expected: Expected,
}

/// What a read must return.
#[derive(Clone)]
pub(super) struct Expected {
    workload: Workload,
    /// A value after its stamp.
    filler: Rc<[u8]>,
    /// The number of the last write.
    writes: Rc<Cell<u32>>,
}

impl Data {
    pub(super) fn new(workload: &Workload) -> Self {
        let mut filler = vec![0; workload.value_bytes.saturating_sub(STAMP_BYTES)];
        fastrand::Rng::with_seed(1).fill(&mut filler);
        let name = |number| format!("{}/{number:08}", workload.name).into_bytes();
        Self {
            names: (0..workload.keys).map(name).collect(),
            next: 0,
            expected: Expected {
                workload: *workload,
                filler: filler.into(),
                writes: Rc::default(),
            },
        }
    }

    pub(super) fn expected(&self) -> Expected {
        self.expected.clone()
    }

    pub(super) fn first_name(&self) -> &[u8] {
        &self.names[0]
    }

    /// Names sessions instead of keys. `create` makes one, and returns its id.
    pub(super) fn replace_names(
        &mut self,
        create: impl Fn() -> Result<String> + Sync,
    ) -> Result<()> {
        let replace = &|names: &mut [Vec<u8>]| -> Result<()> {
            for name in names {
                *name = create()?.into_bytes();
            }
            Ok(())
        };
        let share = self.names.len().div_ceil(FILL_IN_FLIGHT);
        let shares = self.names.chunks_mut(share);
        thread::scope(|scope| {
            let threads = Vec::from_iter(shares.map(|names| scope.spawn(move || replace(names))));
            threads
                .into_iter()
                .try_for_each(|it| it.join().expect("a request does not panic"))
        })
    }

    fn append_name(&mut self, out: &mut Vec<u8>) -> u32 {
        let number = self.next;
        self.next = (number + 1) % self.names.len();
        out.extend_from_slice(&self.names[number]);
        number as u32
    }
}

impl Keys for Data {
    fn put(
        &mut self,
        _: usize,
        _: usize,
        key: &mut Vec<u8>,
        value: &mut Vec<u8>,
    ) -> Option<Ticket> {
        self.expected.writes.update(|writes| writes + 1);
        let (key, sequence) = (self.append_name(key), self.expected.writes.get());
        value.extend_from_slice(&key.to_le_bytes());
        value.extend_from_slice(&sequence.to_le_bytes());
        value.extend_from_slice(&self.expected.filler);
        Some(Ticket { key, sequence })
    }

    fn get(&mut self, key: &mut Vec<u8>) -> Option<()> {
        let workload = self.expected.workload;
        if matches!(workload.call, Call::List | Call::Names) {
            key.extend_from_slice(workload.name.as_bytes());
            key.push(b'/');
        } else {
            self.append_name(key);
        }
        Some(())
    }

    fn ended(&mut self, _: Ticket, _: bool) {}
}

impl Expected {
    /// Checks the entries of a response: their number and order, and that each has a current value of its own key.
    pub(super) fn check<'a>(&self, entries: impl Iterator<Item = Entry<'a>>) -> Verdict {
        let Workload { call, keys, .. } = self.workload;
        let is_listing = matches!(call, Call::List | Call::Names);
        let mut count = 0;
        for (key, value) in entries {
            let Some(number) = self.number_of(key).filter(|it| !is_listing || *it == count) else {
                return Verdict::Failed("a key is unknown or out of order".into());
            };
            if call != Call::Names && !self.is_current(number, value) {
                return Verdict::Failed("a value is wrong or old".into());
            }
            count += 1;
        }
        let wanted = if is_listing { keys } else { 1 };
        verdict(count as usize == wanted, || {
            format!("{count} keys instead of {wanted}")
        })
    }

    /// For the last write: the number of its key, and how often that key was written before.
    pub(super) fn last_write(&self) -> (usize, usize) {
        let earlier = self.writes.get() as usize - 1;
        (earlier % self.workload.keys, earlier / self.workload.keys)
    }

    fn number_of(&self, key: &[u8]) -> Option<u32> {
        let rest = str::from_utf8(key).ok()?.strip_prefix(self.workload.name)?;
        rest.strip_prefix('/')?.parse().ok()
    }

    /// Keys are written in turn, so the current value of each is from one of the last so many writes.
    fn is_current(&self, number: u32, value: &[u8]) -> bool {
        let Some((&[a, b, c, d, write @ ..], filler)) = value.split_first_chunk::<STAMP_BYTES>()
        else {
            return false;
        };
        let age = self.writes.get().wrapping_sub(u32::from_le_bytes(write));
        u32::from_le_bytes([a, b, c, d]) == number
            && (age as usize) < self.workload.keys
            && *filler == *self.filler
    }
}

/// `Done` if a response is right, and otherwise a failure that says `why`.
pub(super) fn verdict(is_right: bool, why: impl FnOnce() -> String) -> Verdict {
    if is_right {
        Verdict::Done
    } else {
        Verdict::Failed(why())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    type Entries = Vec<(Vec<u8>, Vec<u8>)>;

    fn fill(data: &mut Data) -> Entries {
        let write = |_| {
            let (mut key, mut value) = (Vec::new(), Vec::new());
            data.put(0, 1, &mut key, &mut value);
            (key, value)
        };
        (0..100).map(write).collect()
    }

    #[test]
    fn a_listing_must_be_complete_ordered_current_and_undamaged() {
        let mut data = Data::new(&Workload::named("list-100").unwrap());
        let (old, current) = (fill(&mut data), fill(&mut data));
        let is_right = |change: &dyn Fn(&mut Entries)| {
            let mut entries = current.clone();
            change(&mut entries);
            let entries = entries.iter().map(|(key, value)| (&key[..], &value[..]));
            data.expected.check(entries) == Verdict::Done
        };
        assert!(is_right(&|_| {}));
        assert!(!is_right(&|entries| entries.truncate(99)));
        assert!(!is_right(&|entries| entries.swap(3, 4)));
        assert!(!is_right(&|entries| entries[99] = old[99].clone()));
        assert!(!is_right(&|entries| entries[3].1 = current[4].1.clone()));
        assert!(!is_right(&|entries| entries[3].1[100] ^= 1));
    }
}
