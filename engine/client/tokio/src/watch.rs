//! Watches of a key or a prefix.
//!
//! A cursor means the same on every server, so a watch resumes anywhere. Invariant: the last [`Event::State`] and the
//! events after it add up to the rows at the cursor.

mod follower;
mod queries;
mod tracker;

use std::collections::VecDeque;

use bytes::Bytes;
use curia_wire::{Index, KvRow, ReadMode, ShardId, WatchCursor};
use follower::Follower;

use crate::{Client, Result, Updates, stream::Source};

/// An item of a watch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// All watched rows, which replace what the consumer knows. It comes first, and again when the changes since the
    /// last event are no longer known, such as after a restore, or when the token may read other keys than before.
    State(Vec<KvRow>),
    /// A row was written, locked or released.
    Put(KvRow),
    /// A key was deleted.
    Delete {
        /// The key.
        key: Bytes,
        /// The index of the deletion.
        index: Index,
    },
    /// All keys with a prefix were deleted. A watch of one key gets a `Delete` instead.
    DeleteTree {
        /// The prefix, which is no shorter than the watched one.
        prefix: Bytes,
        /// The index of the deletion.
        index: Index,
    },
}

/// What [`Client::watch_with`] follows, and from where.
#[derive(Clone, Debug)]
#[must_use]
pub struct Watch {
    prefix: Bytes,
    is_key: bool,
    after: Option<WatchCursor>,
}

impl Watch {
    /// Exactly one key.
    pub fn key(key: impl AsRef<[u8]>) -> Self {
        Self {
            is_key: true,
            ..Self::prefix(key)
        }
    }

    /// The keys that begin with `prefix`.
    pub fn prefix(prefix: impl AsRef<[u8]>) -> Self {
        Self {
            prefix: Bytes::copy_from_slice(prefix.as_ref()),
            is_key: false,
            after: None,
        }
    }

    /// Goes on after the cursor of an earlier watch of the same keys. An [`Event::State`] comes only if the changes
    /// since then are no longer known, or if the cursor is of other keys.
    pub fn after(self, cursor: WatchCursor) -> Self {
        Self {
            after: Some(cursor),
            ..self
        }
    }
}

/// An item of [`Client::watch_with`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Update {
    /// `None` if the update only says how far the watch is. Each shard has an update at least every 10 s.
    pub event: Option<Event>,
    /// The shard that the update is of. A state has all shards, and names the first.
    pub shard: ShardId,
    /// The index of the change, or else how far the watch is in that shard.
    pub index: Index,
    /// False while further changes of the same transaction follow. The client has them already.
    pub is_last: bool,
    /// Whether the event is the deletion of a key whose TTL has ended.
    pub is_expiry: bool,
    /// Whether the event is a state from which ACLs may hide rows. **A missing key may then still exist.** Without a
    /// token, only an empty state is checked.
    pub is_filtered: bool,
    /// False if the watch has reached no leader for 10 s, or a stale one is at a server without a leader. Changes may
    /// then be late. The watch keeps trying, and [`Client::states`] has the cause.
    pub has_leader: bool,
    /// Where to [resume](Watch::after). It is absent unless `is_last` is set, and before the first state.
    pub cursor: Option<WatchCursor>,
}

impl Update {
    /// An update without an event.
    fn at(shard: ShardId, index: Index, cursor: Option<WatchCursor>) -> Self {
        Self {
            event: None,
            shard,
            index,
            is_last: true,
            is_expiry: false,
            is_filtered: false,
            has_leader: true,
            cursor,
        }
    }
}

impl Client {
    /// Watches one key, as [`Self::watch_prefix`] does.
    pub fn watch(&self, key: impl AsRef<[u8]>) -> Updates<Event> {
        self.events(Watch::key(key))
    }

    /// The rows whose keys begin with `prefix`, and then each change of them once, in the order of its shard. The stream
    /// waits through outages and changes of the leader, and has all changes of a transaction before it yields the first.
    ///
    /// # Errors
    ///
    /// The stream ends with [`Error::Refused`](crate::Error::Refused) in place of an empty state, if the token may read
    /// no key with the prefix, or has lost those that were shown. [`Self::watch_with`] [marks](Update::is_filtered) such
    /// a state, and goes on.
    pub fn watch_prefix(&self, prefix: impl AsRef<[u8]>) -> Updates<Event> {
        self.events(Watch::prefix(prefix))
    }

    /// The events of [`Self::watch_prefix`], with what a cache needs: the end of each transaction, a cursor to store, and
    /// word of progress and of outages. With [`ReadMode::Stale`] it also starts while the cluster has no leader.
    ///
    /// ```no_run
    /// # async fn example(client: curia_client::Client, stored: &str) -> Result<(), Box<dyn std::error::Error>> {
    /// use curia_client::Watch;
    ///
    /// let mut updates = client.watch_with(Watch::prefix("routes/").after(stored.parse()?));
    /// let mut events = Vec::new();
    /// while let Some(update) = updates.next().await.transpose()? {
    ///     events.extend(update.event);
    ///     if update.is_last {
    ///         println!("apply {events:?}, and store {:?}", update.cursor);
    ///         events.clear();
    ///     }
    /// }
    /// # Ok(()) }
    /// ```
    pub fn watch_with(&self, watch: Watch) -> Updates<Update> {
        let mode = match self.mode {
            ReadMode::Stale => ReadMode::Stale,
            ReadMode::Default | ReadMode::Consistent => ReadMode::Default,
        };
        Updates::new(Follower::new(self.with_read_mode(mode), watch))
    }

    /// Whether a watch of `key` that is at `cursor` has yielded the write of that key at `index`.
    pub fn has_reached(&self, cursor: &WatchCursor, key: impl AsRef<[u8]>, index: Index) -> bool {
        let place = match &cursor.0[..] {
            [only] => Some(only),
            places => places.get(usize::from(self.placement().shard_of(key.as_ref()).0)),
        };
        place.is_some_and(|place| place.index() >= index)
    }

    fn events(&self, watch: Watch) -> Updates<Event> {
        let client = self.with_read_mode(ReadMode::Default);
        let mut follower = Follower::new(client, watch);
        follower.queries.must_read = true;
        Updates::new(Events {
            follower,
            shown: None,
        })
    }
}

/// A watch without the updates that have no event.
struct Events {
    follower: Follower,
    /// A key that the token was allowed to read. Only a read of it shows a lost permission at a server of release 0.10.
    shown: Option<Bytes>,
}

impl Source for Events {
    type Item = Event;

    async fn read(&mut self, events: &mut VecDeque<Event>) -> Result<bool> {
        let mut updates = VecDeque::new();
        self.follower.read(&mut updates).await?;
        for event in updates.into_iter().filter_map(|update| update.event) {
            match (&event, &self.shown) {
                (Event::State(rows), _) if !rows.is_empty() => {
                    self.shown = Some(Bytes::copy_from_slice(&rows[0].key));
                }
                (Event::State(_), Some(key)) => {
                    let queries = &self.follower.queries;
                    queries.check_permission(key).await?;
                }
                (Event::Put(row), None) => self.shown = Some(Bytes::copy_from_slice(&row.key)),
                _ => {}
            }
            events.push_back(event);
        }
        Ok(true)
    }
}
