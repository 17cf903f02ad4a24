//! Decodes a run of commands in groups, and prefetches the rows that each group will write.

use std::collections::VecDeque;

use curia_state::Txn;
use wire::{Command, Index, Term, WireError};

use crate::sessions::renewal::renewed_id;

/// An entry and its command; `None` for an entry without one.
pub(crate) type Decoded<'a> = (Index, Term, Result<Option<Command<'a>>, WireError>);

/// Commands of a group, or operations of a transaction. Their rows and leaves must fit the first-level cache.
pub(crate) const GROUP_KEYS: usize = 16;

/// Prefetches the rows of the next [`GROUP_KEYS`] keys.
#[inline]
pub(crate) fn prefetch<'k>(txn: &Txn<'_>, keys: impl Iterator<Item = &'k [u8]>) {
    with_group(keys, |keys| txn.prefetch_keys(keys));
}

#[inline]
fn with_group<'k>(keys: impl Iterator<Item = &'k [u8]>, prefetch: impl FnOnce(&[&[u8]])) {
    let (mut group, mut count) = ([&[][..]; GROUP_KEYS], 0);
    for key in keys.take(GROUP_KEYS) {
        group[count] = key;
        count += 1;
    }
    // A single key has nothing to overlap with.
    if count > 1 {
        prefetch(&group[..count]);
    }
}

/// Yields the commands of a run in order.
pub(crate) struct Lookahead<'a, I> {
    rest: I,
    group: VecDeque<Decoded<'a>>,
}

impl<'a, I: Iterator<Item = Decoded<'a>>> Lookahead<'a, I> {
    pub(crate) fn new(commands: I) -> Self {
        Self {
            rest: commands,
            group: VecDeque::new(),
        }
    }

    pub(crate) fn next(&mut self, txn: &Txn<'_>) -> Option<Decoded<'a>> {
        if self.group.is_empty() {
            self.group.extend(self.rest.by_ref().take(GROUP_KEYS));
            let keys = self.group.iter().filter_map(|(.., command)| match command {
                Ok(Some(Command::Kv(kv))) => Some(kv.key),
                _ => None,
            });
            prefetch(txn, keys);
            let ids = self.group.iter().filter_map(|(.., command)| match command {
                Ok(Some(command)) => renewed_id(command),
                _ => None,
            });
            // An id in lower case is the start of its primary key, which suffices for a hint.
            with_group(ids, |ids| txn.tables().sessions.prefetch_from_tree(ids));
        }
        self.group.pop_front()
    }
}
