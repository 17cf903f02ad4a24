//! The queries of a watch, each repeated while the cluster is unavailable.

use std::time::Duration;

use bytes::Bytes;
use curia_client_core::requests;
use curia_wire::{
    Cursor, Index, KvChanges, KvRow, QueryBody, ReadMode, Reply, ReplyBody, ShardId, WatchCursor,
    WatchFrom, WatchPlace, WatchedKeys,
};
use tokio::{select, time::timeout};

use crate::{Client, Result, error::unexpected_reply, hidden::check_readable, stream::Backoff};

/// How long a query waits for a change. Each reply moves the cursor, so a quiet watch stays within the history.
const WAIT: Duration = Duration::from_secs(8);
/// When a waiting query is given up for one that does not wait. After a reconnect it would wait anew.
const WAIT_MAX: Duration = Duration::from_secs(9);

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
#[derive(Default)]
pub(super) struct State {
    pub rows: Vec<KvRow>,
    pub is_filtered: bool,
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

    /// The rows of all shards, and the cursor from which changes follow.
    pub async fn start(self) -> Result<(State, WatchCursor)> {
        let mut state = State::default();
        let mut places = Vec::new();
        for shard in self.shards() {
            let (found, place) = self.rows(shard).await?;
            state.rows.extend(found.rows);
            state.is_filtered |= found.is_filtered;
            places.push(place);
        }
        if state.rows.is_empty() && !self.is_key {
            state.is_filtered = self
                .client
                .hides_all(&self.prefix, state.is_filtered)
                .await?;
        }
        state.rows.sort_by(|one, other| one.key.cmp(&other.key));
        Ok((state, WatchCursor(places)))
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
        let rows = requests::rows(reply)?.value;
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

pub(super) fn changes(body: ReplyBody) -> Result<KvChanges> {
    match body {
        ReplyBody::Changes(changes) => Ok(changes),
        _ => Err(unexpected_reply()),
    }
}
