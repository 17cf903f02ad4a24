//! The queries of a watch, each repeated while the cluster is unavailable.

use std::time::Duration;

use bytes::Bytes;
use curia_client_core::requests;
use curia_wire::{
    Cursor, FailureKind, Index, KvChanges, KvRow, QueryBody, ReadMode, Reply, ReplyBody, ShardId,
    WatchCursor, WatchFrom, WatchPlace, WatchedKeys,
};
use tokio::{
    select,
    time::{sleep, timeout},
};

use crate::{
    Client, Error, Result, client::Seen, error::unexpected_reply, hidden::check_readable,
    stream::Backoff,
};

/// How long a query waits for a change. Each reply moves the cursor, so a quiet watch stays within the history.
const WAIT: Duration = Duration::from_secs(8);
/// When a waiting query is given up for one that does not wait. After a reconnect it would wait anew.
const WAIT_MAX: Duration = Duration::from_secs(9);
/// Before a listing that may return at once, as that of a missing key does after every other write.
const LISTING_PAUSE: Duration = Duration::from_millis(25);

/// What a watch asks for.
#[derive(Clone)]
pub(super) struct Queries {
    pub client: Client,
    pub prefix: Bytes,
    pub is_key: bool,
    /// Whether a prefix under which the token may read nothing is an error, and not an empty state.
    pub must_read: bool,
}

/// The rows that a watch starts with.
#[derive(Clone, Default, PartialEq, Eq)]
pub(super) struct State {
    pub rows: Vec<KvRow>,
    pub is_filtered: bool,
}

/// A state, and how the watch goes on from it.
pub(super) enum Start {
    /// Changes follow from this cursor.
    At(State, WatchCursor),
    /// The server gives no changes of these keys, because it is of release 0.9 and they may span shards.
    Listing(State, Seen),
}

impl Queries {
    /// The shards that have the watched keys.
    pub fn shards(&self) -> Vec<ShardId> {
        let placement = self.client.placement();
        if self.spans() {
            return (0..placement.shards()).map(ShardId).collect();
        }
        vec![placement.shard_of(&self.prefix)]
    }

    pub fn is_stale(&self) -> bool {
        self.client.mode == ReadMode::Stale
    }

    fn spans(&self) -> bool {
        !self.is_key && self.client.placement().spans_shards(&self.prefix)
    }

    /// The rows of all shards. `listed` is the position of the last [`Start::Listing`], after which the next one waits.
    pub async fn start(self, listed: Seen) -> Result<Start> {
        let mut state = State::default();
        let mut places = Vec::new();
        for shard in self.shards() {
            match self.rows(shard).await {
                Ok((found, place)) => {
                    state.rows.extend(found.rows);
                    state.is_filtered |= found.is_filtered;
                    places.push(place);
                }
                Err(error) if spans_shards(&error) => return self.list(listed).await,
                Err(error) => return Err(error),
            }
        }
        if state.rows.is_empty() && !self.is_key {
            state.is_filtered = self
                .client
                .hides_all(&self.prefix, state.is_filtered)
                .await?;
        }
        state.rows.sort_by(|one, other| one.key.cmp(&other.key));
        Ok(Start::At(state, WatchCursor(places)))
    }

    /// Rows do not name their origin, so it is read before and after them.
    async fn rows(&self, shard: ShardId) -> Result<(State, WatchPlace)> {
        let mut before = self.origin(shard).await?;
        loop {
            let rows = self.ask(shard, WatchFrom::Rows).await?;
            let origin = self.origin(shard).await?;
            if origin == before {
                let origin = WatchedKeys::new(&self.prefix, self.is_key).origin(origin);
                let cursor = Cursor::behind(rows.index);
                return Ok((self.state(rows)?, WatchPlace { origin, cursor }));
            }
            before = origin;
        }
    }

    fn state(&self, reply: Reply) -> Result<State> {
        if self.must_read {
            check_readable(&self.prefix, &reply)?;
        }
        let is_filtered = (reply.filtered || reply.nothing_readable) && !self.is_key;
        let mut rows = requests::rows(reply)?.value;
        // Release 0.9 answers for an exact key as for a prefix.
        rows.retain(|row| !self.is_key || row.key == self.prefix);
        Ok(State { rows, is_filtered })
    }

    /// Fails if the token may no longer read `key`, which the watch has shown.
    pub async fn check_permission(&self, key: &[u8]) -> Result<()> {
        let mut backoff = Backoff::default();
        loop {
            match self.client.check_permission(&self.prefix, key).await {
                Err(error) if error.is_transient() => backoff.after("a watch", &error).await,
                checked => return checked,
            }
        }
    }

    async fn origin(&self, shard: ShardId) -> Result<u64> {
        Ok(changes(self.ask(shard, WatchFrom::Now).await?.body)?.origin)
    }

    async fn list(&self, mut seen: Seen) -> Result<Start> {
        let query = if self.is_key {
            requests::get
        } else {
            requests::list
        };
        sleep(LISTING_PAUSE).await;
        let body = query(&self.prefix, self.client.mode).body;
        let reply = self.client.wait(body, &mut seen, WAIT).await?;
        Ok(Start::Listing(self.state(reply)?, seen))
    }

    /// The next changes of a shard. With `waits`, the server holds the query until there are any.
    pub async fn follow(self, shard: ShardId, after: Cursor, waits: bool) -> Result<Reply> {
        let from = WatchFrom::Cursor(after);
        if waits {
            let health = self.client.health();
            let waited = self
                .client
                .wait_at(Some(shard), self.body(from), Index(1), WAIT);
            select! {
                biased;
                () = health.moved_from(health.epoch()) => {}
                reply = timeout(WAIT_MAX, waited) => match reply {
                    Ok(Err(error)) if error.is_transient() => Backoff::default().pause().await,
                    Ok(reply) => return reply,
                    Err(_) => {}
                },
            }
        }
        self.ask(shard, from).await
    }

    async fn ask(&self, shard: ShardId, from: WatchFrom) -> Result<Reply> {
        let mut backoff = Backoff::default();
        loop {
            let body = self.body(from);
            let reply = self
                .client
                .wait_at(Some(shard), body, Index(0), Duration::ZERO);
            match reply.await {
                Err(error) if error.is_transient() => backoff.after("a watch", &error).await,
                reply => return reply,
            }
        }
    }

    fn body(&self, from: WatchFrom) -> QueryBody {
        QueryBody::KvWatch {
            prefix: self.prefix.clone(),
            from,
            exact: self.is_key,
            of_shard: self.spans(),
        }
    }
}

/// Whether the server has refused a watch because its keys may lie in several shards.
pub(super) fn spans_shards(error: &Error) -> bool {
    matches!(error, Error::Refused(failure) if failure.kind == FailureKind::SpansShards)
}

pub(super) fn changes(body: ReplyBody) -> Result<KvChanges> {
    match body {
        ReplyBody::Changes(changes) => Ok(changes),
        _ => Err(unexpected_reply()),
    }
}
