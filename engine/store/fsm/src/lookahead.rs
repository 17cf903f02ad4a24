//! Decodes a run of commands in groups, and prefetches the rows that each group will write.

use std::collections::VecDeque;

use curia_state::Txn;
use wire::{Command, Index, Term, WireError};

/// An entry and its command; `None` for an entry without one.
pub(crate) type Decoded<'a> = (Index, Term, Result<Option<Command<'a>>, WireError>);

/// Commands of a group. Their rows and leaves must fit the first-level cache.
const GROUP_COMMANDS: usize = 16;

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
            self.group.extend(self.rest.by_ref().take(GROUP_COMMANDS));
            let (mut keys, mut count) = ([&[][..]; GROUP_COMMANDS], 0);
            for (_, _, command) in &self.group {
                if let Ok(Some(Command::Kv(kv))) = command {
                    keys[count] = kv.key;
                    count += 1;
                }
            }
            // A single key has nothing to overlap with.
            if count > 1 {
                txn.prefetch_keys(&keys[..count]);
            }
        }
        self.group.pop_front()
    }
}
