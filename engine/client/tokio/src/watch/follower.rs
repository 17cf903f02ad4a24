//! Drives a watch: its start, one query at a time for each shard, and word of progress and of silence.

use std::{
    collections::VecDeque,
    future::poll_fn,
    pin::Pin,
    task::{Context, Poll, ready},
    time::{Duration, Instant},
};

use curia_wire::{Index, Reply, WatchCursor, WatchedKeys};
use tokio::time::{Sleep, sleep};

use super::{
    Event, Update, Watch,
    queries::{Queries, State, changes},
    tracker::Tracker,
};
use crate::{Client, Error, Result, stream::Source};

/// The time without an answer after which a watch says that it has no leader.
const SILENCE_MAX: Duration = Duration::from_secs(10);
/// Least time between an update of a shard and its next one without an event. Hidden changes end queries early.
const PROGRESS_PAUSE: Duration = Duration::from_secs(1);

/// A request that outlives the calls of [`Follower::read`].
struct Pending<T> {
    answer: Pin<Box<dyn Future<Output = Result<T>> + Send>>,
    silence: Option<Pin<Box<Sleep>>>,
}

impl<T> Pending<T> {
    fn new(answer: impl Future<Output = Result<T>> + Send + 'static) -> Self {
        Self {
            answer: Box::pin(answer),
            silence: None,
        }
    }

    /// The answer, or `None` after each [`SILENCE_MAX`] without one.
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<T>>> {
        if let Poll::Ready(answer) = self.answer.as_mut().poll(cx) {
            return Poll::Ready(Some(answer));
        }
        let timer = || Box::pin(sleep(SILENCE_MAX));
        ready!(self.silence.get_or_insert_with(timer).as_mut().poll(cx));
        self.silence = None;
        Poll::Ready(None)
    }
}

/// The queries for one shard.
struct Asking {
    query: Option<Pending<Reply>>,
    /// Whether the last reply had all that there was. Until then no query waits, or it would delay held changes.
    is_caught_up: bool,
    /// The time of the last update; `None` while one is due.
    told_at: Option<Instant>,
}

pub(super) struct Follower {
    pub queries: Queries,
    keys: WatchedKeys,
    /// `None` while a state is due.
    tracker: Option<Tracker>,
    parts: Vec<Asking>,
    /// The part that had the last reply.
    turn: usize,
    start: Option<Pending<(State, WatchCursor)>>,
}

impl Follower {
    pub fn new(client: Client, watch: Watch) -> Self {
        let mut follower = Self {
            keys: WatchedKeys::new(&watch.prefix, watch.is_key),
            queries: Queries {
                client,
                prefix: watch.prefix,
                is_key: watch.is_key,
                must_read: false,
            },
            tracker: None,
            parts: Vec::new(),
            turn: 0,
            start: None,
        };
        if let Some(cursor) = watch.after {
            follower.follow_from(cursor, false, None);
        }
        follower
    }

    fn follow_from(&mut self, cursor: WatchCursor, is_absent: bool, told_at: Option<Instant>) {
        let shards = self.queries.shards();
        let asking = |_| Asking {
            query: None,
            is_caught_up: told_at.is_some(),
            told_at,
        };
        self.parts = shards.iter().map(asking).collect();
        self.tracker = Tracker::new(cursor, shards, self.queries.is_key, is_absent);
    }

    fn start_over(&mut self) {
        self.tracker = None;
        self.parts.clear();
    }

    async fn read_state(&mut self) -> Result<Update> {
        if self.queries.is_key && self.queries.prefix.is_empty() {
            return Err(Error::Invalid("the key is empty".into()));
        }
        let start = || Pending::new(self.queries.clone().start());
        let start = self.start.get_or_insert_with(start);
        let answer = poll_fn(|cx| start.poll(cx)).await;
        let mut update = Update::at(self.queries.shards()[0], Index(0), None);
        let Some(answer) = answer else {
            update.has_leader = false;
            return Ok(update);
        };
        self.start = None;
        match answer {
            Ok((state, cursor)) => {
                update.index = cursor.0[0].index();
                update.cursor = Some(cursor.clone());
                self.follow_from(cursor, state.rows.is_empty(), Some(Instant::now()));
                update.is_filtered = state.is_filtered;
                update.event = Some(Event::State(state.rows));
            }
            Err(error) if error.is_transient() => update.has_leader = false,
            Err(error) => return Err(error),
        }
        Ok(update)
    }

    /// The next part with a reply or a silence. They take turns, so that a busy shard starves no other.
    fn poll_parts(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Reply>>> {
        let tracker = self.tracker.as_ref().expect("the watch has started");
        for turn in 1..=self.parts.len() {
            let at = (self.turn + turn) % self.parts.len();
            let part = &mut self.parts[at];
            let query = part.query.get_or_insert_with(|| {
                let (shard, after) = tracker.next(at);
                Pending::new(self.queries.clone().follow(shard, after, part.is_caught_up))
            });
            if let Poll::Ready(reply) = query.poll(cx) {
                self.turn = at;
                return Poll::Ready(reply);
            }
        }
        Poll::Pending
    }

    async fn read_changes(&mut self, updates: &mut VecDeque<Update>) -> Result<()> {
        let reply = poll_fn(|cx| self.poll_parts(cx)).await;
        let at = self.turn;
        let part = &mut self.parts[at];
        let tracker = self.tracker.as_mut().expect("the watch has started");
        let Some(reply) = reply else {
            part.told_at = None;
            updates.push_back(Update {
                has_leader: false,
                ..tracker.progress(at)
            });
            return Ok(());
        };
        part.query = None;
        let reply = reply?;
        let changes = changes(reply.body)?;
        // A leader is behind the cursor only if an outage recovery has cut the log.
        let is_cut = !self.queries.is_stale() && reply.index < tracker.next(at).1.index;
        let is_continued = tracker.adopt_origin(at, self.keys, changes.origin)
            && tracker.is_continued_by(&changes, self.queries.client.placement());
        if is_cut || !is_continued {
            self.start_over();
            return Ok(());
        }
        part.is_caught_up = changes.caught_up;
        tracker.take(at, changes, updates);
        let is_due = part.told_at.is_none_or(|at| at.elapsed() >= PROGRESS_PAUSE);
        if updates.is_empty() && is_due && part.is_caught_up {
            updates.push_back(Update {
                has_leader: reply.known_leader,
                ..tracker.progress(at)
            });
        }
        if !updates.is_empty() {
            part.told_at = Some(Instant::now());
        }
        Ok(())
    }
}

impl Source for Follower {
    type Item = Update;

    async fn read(&mut self, updates: &mut VecDeque<Update>) -> Result<bool> {
        if self.tracker.is_some() {
            self.read_changes(updates).await?;
        } else {
            updates.push_back(self.read_state().await?);
        }
        Ok(true)
    }
}
