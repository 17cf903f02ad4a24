//! Turns the replies of a watch into whole transactions, and keeps its cursor.
//!
//! A reply can end inside a transaction, and leaves out the changes that the token may not see. So only the reply's
//! cursor tells whether an index is complete. The changes that wait for that are bounded by the server's history: a
//! larger transaction makes the watch start over.

use std::collections::VecDeque;

use curia_wire::{
    ChangeOp, Cursor, KvChange, KvChanges, Placement, ShardId, WatchCursor, WatchedKeys,
};

use super::{Event, Update};

/// The position of a watch in each of its shards, which are its *parts*.
pub(super) struct Tracker {
    /// After everything that was yielded.
    cursor: WatchCursor,
    parts: Vec<Part>,
    /// Whether the watch is of one key.
    is_exact: bool,
    /// Whether that key is known not to exist.
    is_absent: bool,
}

struct Part {
    shard: ShardId,
    /// After everything that was read.
    next: Cursor,
    /// The changes of an index that is not complete.
    held: VecDeque<KvChange>,
}

impl Tracker {
    /// `None` if the cursor is not one of these shards.
    pub fn new(
        cursor: WatchCursor,
        shards: Vec<ShardId>,
        is_exact: bool,
        is_absent: bool,
    ) -> Option<Self> {
        if cursor.0.len() != shards.len() {
            return None;
        }
        let parts = shards
            .into_iter()
            .zip(&cursor.0)
            .map(|(shard, place)| Part {
                shard,
                next: place.cursor,
                held: VecDeque::new(),
            });
        Some(Self {
            parts: parts.collect(),
            cursor,
            is_exact,
            is_absent,
        })
    }

    /// The shard of a part, and the cursor of its next query.
    pub fn next(&self, part: usize) -> (ShardId, Cursor) {
        (self.parts[part].shard, self.parts[part].next)
    }

    /// How far a part is.
    pub fn progress(&self, part: usize) -> Update {
        let index = self.cursor.0[part].index();
        Update::at(self.parts[part].shard, index, Some(self.cursor.clone()))
    }

    /// Gives a part the origin for that of a reply. False if its place is of another history, or of other keys.
    pub fn adopt_origin(&mut self, part: usize, keys: WatchedKeys, of_reply: u64) -> bool {
        let own = keys.origin(of_reply);
        let stored = std::mem::replace(&mut self.cursor.0[part].origin, own);
        keys.resumes(stored, own)
    }

    /// Whether a reply continues its part. Each shard reports the delete of a prefix that spans them at its own time, and a
    /// cache would also apply it to newer keys of the others.
    pub fn is_continued_by(&self, reply: &KvChanges, placement: &Placement) -> bool {
        let spans = |change: &KvChange| {
            change.op == ChangeOp::DeleteTree && placement.spans_shards(&change.row.key)
        };
        !(reply.gone || self.parts.len() > 1 && reply.changes.iter().any(spans))
    }

    /// Takes a reply that continues a part, and appends the changes of the indexes that are now complete.
    pub fn take(&mut self, part: usize, reply: KvChanges, updates: &mut VecDeque<Update>) {
        let Part { shard, next, held } = &mut self.parts[part];
        *next = reply.next;
        for mut change in reply.changes {
            if self.is_exact {
                let is_deletion = matches!(change.op, ChangeOp::Delete | ChangeOp::DeleteTree);
                if is_deletion && self.is_absent {
                    continue;
                }
                self.is_absent = is_deletion;
                if is_deletion {
                    change.op = ChangeOp::Delete;
                }
            }
            held.push_back(change);
        }
        while let Some(change) = held.pop_front_if(|first| Cursor::behind(first.at.index) <= *next)
        {
            let index = change.at.index;
            let is_last = held.front().is_none_or(|later| later.at.index != index);
            let cursor = is_last.then(|| {
                self.cursor.0[part].cursor = Cursor::behind(index);
                self.cursor.clone()
            });
            updates.push_back(Update {
                is_last,
                is_expiry: change.expired,
                event: Some(event(change)),
                ..Update::at(*shard, index, cursor)
            });
        }
        if next.position == Cursor::ALL {
            self.cursor.0[part].cursor = *next;
        }
    }
}

fn event(change: KvChange) -> Event {
    let index = change.at.index;
    match change.op {
        ChangeOp::Delete => Event::Delete {
            key: change.row.key,
            index,
        },
        ChangeOp::DeleteTree => Event::DeleteTree {
            prefix: change.row.key,
            index,
        },
        ChangeOp::Set | ChangeOp::Lock | ChangeOp::Unlock => Event::Put(change.row),
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use curia_wire::{Index, KvRow};

    use super::*;

    /// The key of a deletion, and its index.
    type Deleted = (&'static str, u64);

    fn tracker(is_exact: bool) -> Tracker {
        let cursor = "0000000000000001-4".parse().unwrap();
        Tracker::new(cursor, vec![ShardId(0)], is_exact, false).unwrap()
    }

    /// The keys that a reply yields, each last one with the index of its cursor.
    fn yielded(tracker: &mut Tracker, deleted: &[Deleted], index: u64, position: u32) -> String {
        let change = |&(key, index): &Deleted| KvChange {
            op: ChangeOp::Delete,
            at: Cursor {
                index: Index(index),
                position: 1,
            },
            row: KvRow {
                key: key.into(),
                value: Bytes::new(),
                flags: 0,
                create_index: Index(0),
                modify_index: Index(index),
                lock_index: 0,
                session: Bytes::new(),
                ttl_ms: 0,
            },
            expired: false,
        };
        let index = Index(index);
        let reply = KvChanges {
            next: Cursor { index, position },
            changes: deleted.iter().map(change).collect(),
            ..KvChanges::default()
        };
        let mut updates = VecDeque::new();
        tracker.take(0, reply, &mut updates);
        let shown = updates.into_iter().map(|update| {
            let Some(Event::Delete { key, .. }) = update.event else {
                panic!("no deletion");
            };
            assert_eq!(update.is_last, update.cursor.is_some());
            let end = update.cursor.map(|end| format!("{} ", end.0[0].index()));
            format!("{}{}", key.escape_ascii(), end.unwrap_or_default())
        });
        shown.collect()
    }

    #[test]
    fn changes_are_held_until_the_cursor_has_passed_their_index() {
        let mut tracker = tracker(false);
        let replies: [(&[Deleted], u64, u32, &str); 6] = [
            (&[("a", 5), ("b", 6)], 6, 1, "a5 "),
            (&[("c", 6)], 6, 2, ""),
            // The rest of the transaction is hidden.
            (&[], 6, 9, ""),
            (&[], 7, 1, "bc6 "),
            (&[("d", 7), ("e", 8)], 8, Cursor::ALL, "d7 e8 "),
            (&[], 9, Cursor::ALL, ""),
        ];
        for (deleted, index, position, expected) in replies {
            assert_eq!(yielded(&mut tracker, deleted, index, position), expected);
        }
        assert_eq!(tracker.progress(0).index, Index(9));
    }

    #[test]
    fn an_exact_watch_marks_the_last_change_that_it_keeps() {
        let deleted = [("k", 5), ("k", 5), ("k", 6)];
        let found = yielded(&mut tracker(true), &deleted, 6, Cursor::ALL);
        assert_eq!(found, "k5 ");
    }
}
