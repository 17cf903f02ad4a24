//! The position of an HTTP watch in each of its shards, and the events that move it.
//!
//! An answer can end inside a transaction, and the rest may be hidden from the token. So the newest change is held
//! back until it is known whether it is the last of its index.
//!
//! Invariants: each place is after everything that was sent of its shard, and before everything that was not. No
//! change of another shard comes between those of one transaction.

use std::{
    future::poll_fn,
    task::Poll,
    time::{Duration, Instant},
};

use curia_gateway::Gateway;
use curia_link::LocalFuture;
use wire::{Cursor, Failure, Index, KvChange, ShardId, WatchPlace};

use super::source::{Reader, Source, Update};
use crate::response::{row_text::RowText, sse};

/// A watch in one shard.
struct Part {
    reader: Reader,
    place: WatchPlace,
    /// The newest change that was read, if its entry may have more.
    held: Option<KvChange>,
    /// Whether the last answer had all that there was.
    is_caught_up: bool,
    /// The time of its last event; `None` while one is due.
    told_at: Option<Instant>,
    /// With several shards: its query, which stays parked while the others have changes.
    asked: Option<LocalFuture<'static, (Reader, Result<Update, Failure>)>>,
}

impl Part {
    /// The time until a progress event is due.
    fn patience_left(&self, patience: Duration) -> Duration {
        let left = |at: Instant| patience.saturating_sub(at.elapsed());
        self.told_at.map_or(Duration::ZERO, left)
    }

    /// A held change must not wait for the next one that concerns the watch.
    fn wait_ms(&self, patience: Duration) -> u32 {
        if self.held.is_some() && !self.is_caught_up {
            return 0;
        }
        self.patience_left(patience).as_millis() as u32 + 1
    }
}

/// The parts of a watch: one, or one for each shard. One of them is *current*.
pub(super) struct Parts {
    parts: Vec<Part>,
    current: usize,
    /// Idle time of a part after which it has a progress event.
    patience: Duration,
}

impl Parts {
    pub fn new(patience: Duration) -> Self {
        Self {
            parts: Vec::new(),
            current: 0,
            patience,
        }
    }

    /// Adds the part of the next shard, as the current one.
    pub fn push(&mut self, place: WatchPlace) {
        self.current = self.parts.len();
        self.parts.reserve_exact(1);
        self.parts.push(Part {
            reader: Reader {
                shard: ShardId(self.current as u16),
                next: place.cursor,
                age_ms: 0,
            },
            place,
            held: None,
            is_caught_up: true,
            told_at: None,
            asked: None,
        });
    }

    pub fn places(&self) -> impl ExactSizeIterator<Item = WatchPlace> {
        self.parts.iter().map(|part| part.place)
    }

    /// The reader of the current part.
    pub fn reader(&self) -> Reader {
        self.parts[self.current].reader
    }

    /// Moves each part to a cursor. The one that is inside a transaction becomes current, or else the first.
    pub fn resume(&mut self, cursors: impl Iterator<Item = Cursor>) {
        for (part, cursor) in self.parts.iter_mut().zip(cursors) {
            part.reader.next = cursor;
            part.place.cursor = cursor;
        }
        self.current = self.inside_transaction().unwrap_or(0);
    }

    /// Moves a part to the index of its rows, and makes it current.
    pub fn listed(&mut self, shard: ShardId, index: Index) {
        self.current = shard.0.into();
        let part = &mut self.parts[self.current];
        part.reader.next = Cursor::behind(index);
        part.place.cursor = part.reader.next;
        part.told_at = Some(Instant::now());
    }

    /// The shard after the current one.
    pub fn next_shard(&self) -> Option<ShardId> {
        Some(self.parts.get(self.current + 1)?.reader.shard)
    }

    fn inside_transaction(&self) -> Option<usize> {
        self.places()
            .position(|place| place.cursor.position != Cursor::ALL)
    }

    /// The next answer of any part, which becomes current.
    pub async fn follow<G: Gateway>(&mut self, source: &Source<G>) -> Result<Update, Failure> {
        if let [part] = &mut self.parts[..] {
            let wait_ms = part.wait_ms(self.patience);
            return source.follow(&mut part.reader, wait_ms).await;
        }
        let (first, count) = match self.inside_transaction() {
            Some(at) => (at, 1),
            // They take turns, so that a busy shard starves no other.
            None => (self.current + 1, self.parts.len()),
        };
        poll_fn(|cx| {
            for turn in first..first + count {
                let at = turn % self.parts.len();
                let part = &mut self.parts[at];
                if part.asked.is_none() {
                    let source = source.clone();
                    let mut reader = part.reader;
                    let wait_ms = part.wait_ms(self.patience);
                    part.asked = Some(Box::pin(async move {
                        let update = source.follow(&mut reader, wait_ms).await;
                        (reader, update)
                    }));
                }
                if let Some(asked) = &mut part.asked
                    && let Poll::Ready((reader, update)) = asked.as_mut().poll(cx)
                {
                    part.asked = None;
                    part.reader = reader;
                    self.current = at;
                    return Poll::Ready(update);
                }
            }
            Poll::Pending
        })
        .await
    }

    /// Writes the events of an update of the current part, which has only the changes that the client may see.
    ///
    /// A hidden change ends a query early. A progress event at that moment would reveal it, so they come by the clock.
    pub fn write(&mut self, out: &mut RowText, update: Update) {
        let at = self.current;
        let next = update.changes.next;
        let length = out.len();
        let held = self.parts[at].held.take();
        let mut changes = held.into_iter().chain(update.changes.changes).peekable();
        while let Some(change) = changes.next() {
            let end = Cursor::behind(change.at.index);
            let is_last = match changes.peek() {
                Some(later) => later.at > end,
                None if next >= end => true,
                None => {
                    self.parts[at].held = Some(change);
                    break;
                }
            };
            self.parts[at].place.cursor = if is_last { end } else { change.at };
            sse::change(out, &change, is_last, self.places());
        }
        let part = &mut self.parts[at];
        part.reader.next = next;
        part.is_caught_up = update.changes.caught_up;
        if next.position == Cursor::ALL {
            part.place.cursor = next;
        }
        if out.len() == length {
            if !part.is_caught_up || !part.patience_left(self.patience).is_zero() {
                return;
            }
            self.write_progress(&mut out.tail, update.known_leader, update.last_contact_ms);
        }
        self.parts[at].told_at = Some(Instant::now());
    }

    /// Writes how far the current part is.
    pub fn write_progress(&self, out: &mut Vec<u8>, known_leader: bool, last_contact_ms: u64) {
        let part = &self.parts[self.current];
        let progress = sse::Progress {
            index: part.place.index(),
            known_leader,
            last_contact_ms,
            shard: (self.parts.len() > 1).then_some(part.reader.shard),
        };
        sse::progress(out, &progress, self.places());
    }
}
