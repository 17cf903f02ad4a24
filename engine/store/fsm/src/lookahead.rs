//! Decodes a run of commands in groups, and prefetches the rows that each group will write.

use std::collections::VecDeque;

use curia_state::{Txn, index::Keys};
use wire::{Command, Index, Term, TxnVerb, WireError};

use crate::{sessions::renewal::renewed_id, txn_writes::usual_suffix};

/// An entry and its command; `None` for an entry without one.
pub(crate) type Decoded<'a> = (Index, Term, Result<Option<Command<'a>>, WireError>);

/// Commands of a group, or operations of a transaction. Their rows and leaves must fit the first-level cache.
pub(crate) const GROUP_KEYS: usize = 16;

/// Prefetches the rows of the next [`GROUP_KEYS`] keys.
#[inline]
pub(crate) fn prefetch<'k>(txn: &Txn<'_>, keys: impl Iterator<Item = &'k [u8]>) {
    with_group(keys, |keys| txn.prefetch_keys(keys));
}

/// The same for sessions. An id in lower case is the start of its primary key, which suffices for a hint.
#[inline]
pub(crate) fn prefetch_sessions<'k>(txn: &Txn<'_>, ids: impl Iterator<Item = &'k [u8]>) {
    with_group(ids, |ids| txn.tables().sessions.prefetch_from_tree(ids));
}

/// Returns the number of keys in the group.
#[inline]
fn with_group<'k>(keys: impl Iterator<Item = &'k [u8]>, prefetch: impl FnOnce(&[&[u8]])) -> usize {
    let (mut group, mut count) = ([&[][..]; GROUP_KEYS], 0);
    for key in keys.take(GROUP_KEYS) {
        group[count] = key;
        count += 1;
    }
    // A single key has nothing to overlap with.
    if count > 1 {
        prefetch(&group[..count]);
    }
    count
}

/// Yields the commands of a run in order.
pub(crate) struct Lookahead<'a, I> {
    rest: I,
    group: VecDeque<Decoded<'a>>,
    /// Scratch space for the keys that a group will append.
    appended: Keys,
}

impl<'a, I: Iterator<Item = Decoded<'a>>> Lookahead<'a, I> {
    pub(crate) fn new(commands: I) -> Self {
        Self {
            rest: commands,
            group: VecDeque::new(),
            appended: Keys::default(),
        }
    }

    pub(crate) fn next(&mut self, txn: &Txn<'_>) -> Option<Decoded<'a>> {
        if self.group.is_empty() {
            self.group.extend(self.rest.by_ref().take(GROUP_KEYS));
            let keys = self.group.iter().filter_map(|(.., command)| match command {
                Ok(Some(Command::Kv(kv))) => Some(kv.key),
                _ => None,
            });
            if with_group(keys, |keys| txn.prefetch_keys(keys)) + 1 < self.group.len() {
                prefetch_others(txn, &self.group, &mut self.appended);
            }
        }
        self.group.pop_front()
    }
}

/// Prefetches for the renewals of a group, and for its transactions of one operation. A longer one does that itself.
#[inline(never)]
fn prefetch_others(txn: &Txn<'_>, group: &VecDeque<Decoded<'_>>, appended: &mut Keys) {
    let commands = group
        .iter()
        .filter_map(|(index, _, command)| Some((*index, command.as_ref().ok()?.as_ref()?)));
    let ids = commands
        .clone()
        .filter_map(|(_, command)| renewed_id(command));
    prefetch_sessions(txn, ids);
    let ops = commands.filter_map(|(index, command)| match command {
        Command::Txn(ops) if ops.len() == 1 => Some((index, ops.keys().next()?)),
        _ => None,
    });
    appended.clear();
    let keys = ops.filter_map(|(index, (verb, key))| {
        if verb != TxnVerb::Append {
            return Some(key);
        }
        let suffix = usual_suffix(Index(index.0 + txn.index_offset()), 0);
        appended.add(|new| _ = new.raw(key).raw(&suffix));
        None
    });
    prefetch(txn, keys);
    // The leaf of an append is that of the last one, so only the point index is cold.
    with_group(appended.iter(), |keys| txn.tables().kvs.prefetch_rows(keys));
}
