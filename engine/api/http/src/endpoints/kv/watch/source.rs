//! The queries of an HTTP watch.
//!
//! The changes are those of committed entries, which every server applies in the same order, so they come from this
//! server in every read mode. While its state is old, a watch that is not `stale` makes `default` reads, which reach
//! the leader or fail.

use std::time::Duration;

use bytes::Bytes;
use curia_gateway::{Answer, AnswerBody, Gateway, ServerRequests};
use curia_runtime::timer::timeout;
use wire::{
    Cursor, Failure, FailureKind, Index, KvChanges, Query, QueryBody, ReadMode, ShardId, Wait,
    WatchFrom,
};

use crate::request::params::Freshness;

/// The age of this server's state from which it no longer shows that nothing has changed, ms. It is below the age from
/// which tokens need the leader, so that the two waits for a leader do not add up.
const QUIET_AGE_MS_MAX: u64 = 2000;
/// The age by which a watch has turned to the leader, ms, unless the hold time is shorter.
const AGE_MS_MAX: u64 = 5000;
/// Least time that the leader then has to answer, ms.
const LEADER_WAIT_MS_MIN: u64 = 1500;

/// What a watch follows, and where it asks.
#[derive(Clone)]
pub(super) struct Source<G> {
    pub gateway: G,
    pub prefix: Bytes,
    /// The prefix is one key.
    pub exact: bool,
    /// The prefix spans shards, so each query names one.
    pub spans: bool,
    pub is_stale: bool,
    /// `rpc_hold_timeout`.
    pub hold_ms: u64,
}

/// How far the queries for one shard have come.
#[derive(Clone, Copy)]
pub(super) struct Reader {
    /// Unused unless the prefix spans shards.
    pub shard: ShardId,
    /// After everything that was read.
    pub next: Cursor,
    /// The age of this server's state at the last query.
    pub age_ms: u64,
}

/// The result of one query for changes.
pub(super) struct Update {
    pub changes: KvChanges,
    pub known_leader: bool,
    pub last_contact_ms: u64,
}

impl<G: Gateway> Source<G> {
    /// The present cursor of a shard, as fresh as the request demands.
    pub async fn now(
        &self,
        shard: ShardId,
        freshness: Freshness,
    ) -> Result<Answer<G::Rows>, Failure> {
        let mut mode = freshness.mode;
        loop {
            let answer = self
                .read(shard, self.query(mode, WatchFrom::Now, 0))
                .await?;
            let most = freshness.max_stale_ms.filter(|_| mode == ReadMode::Stale);
            if most.is_none_or(|most| answer.last_contact_ms <= most) {
                return Ok(answer);
            }
            mode = ReadMode::Default;
        }
    }

    /// Waits until this server has applied the reader's index, for as long as a read waits for its `min_index`.
    pub async fn catch_up(&self, reader: Reader) -> Result<(), Failure> {
        let query = Query {
            min_index: reader.next.index,
            ..self.query(ReadMode::Stale, WatchFrom::Now, 1)
        };
        self.read(reader.shard, query).await.map(drop)
    }

    /// The rows of a shard on this server, and their index.
    pub async fn rows(&self, shard: ShardId) -> Result<(G::Rows, Index), Failure> {
        let query = self.query(ReadMode::Stale, WatchFrom::Rows, 0);
        let answer = self.read(shard, query).await?;
        match answer.body {
            AnswerBody::Rows(rows) => Ok((rows, answer.index)),
            _ => Err(unexpected()),
        }
    }

    /// The next changes, from the leader if this server's state is too old. It may return none before `wait_ms` is over.
    pub async fn follow(&self, reader: &mut Reader, wait_ms: u32) -> Result<Update, Failure> {
        let age_ms_max = self.hold_ms.clamp(QUIET_AGE_MS_MAX, AGE_MS_MAX);
        let wait_here_ms = if self.is_stale {
            wait_ms
        } else if reader.age_ms >= QUIET_AGE_MS_MAX {
            0
        } else {
            wait_ms.min((age_ms_max - reader.age_ms) as u32)
        };
        let here = self.ask(reader, ReadMode::Stale, wait_here_ms).await?;
        let age_ms = here.last_contact_ms;
        reader.age_ms = age_ms;
        let has_changes = !here.changes.changes.is_empty();
        if self.is_stale || age_ms < QUIET_AGE_MS_MAX || has_changes && age_ms < age_ms_max {
            return Ok(here);
        }
        // Boxed, because it is rare and would enlarge every watch.
        Box::pin(self.follow_leader(reader, wait_ms - wait_here_ms)).await
    }

    /// The next changes by `default` reads. The first has only what the state's age leaves of the hold time.
    async fn follow_leader(&self, reader: &Reader, wait_ms: u32) -> Result<Update, Failure> {
        let left_ms = self.hold_ms.saturating_sub(reader.age_ms);
        let left = Duration::from_millis(left_ms.max(LEADER_WAIT_MS_MIN));
        let Some(update) = timeout(left, self.ask(reader, ReadMode::Default, 0)).await else {
            return Err(Failure::new(FailureKind::NoLeader, wire::texts::NO_LEADER));
        };
        let update = update?;
        if update.changes.changes.is_empty() {
            return self.ask(reader, ReadMode::Default, wait_ms).await;
        }
        Ok(update)
    }

    /// The changes after the reader's cursor; blocks for at most `wait_ms`.
    pub async fn ask(
        &self,
        reader: &Reader,
        mode: ReadMode,
        wait_ms: u32,
    ) -> Result<Update, Failure> {
        let query = self.query(mode, WatchFrom::Cursor(reader.next), wait_ms);
        let answer = self.read(reader.shard, query).await?;
        Ok(Update {
            known_leader: answer.known_leader,
            last_contact_ms: answer.last_contact_ms,
            changes: changes(answer)?,
        })
    }

    fn query(&self, mode: ReadMode, from: WatchFrom, wait_ms: u32) -> Query {
        let index = Index(u64::from(wait_ms > 0));
        Query {
            mode,
            min_index: Index(0),
            wait: Wait { index, ms: wait_ms },
            body: QueryBody::KvWatch {
                prefix: self.prefix.clone(),
                from,
                exact: self.exact,
                of_shard: self.spans,
            },
        }
    }

    async fn read(&self, shard: ShardId, query: Query) -> Result<Answer<G::Rows>, Failure> {
        if self.spans {
            // Boxed, so that it does not enlarge other watches.
            return Box::pin(self.gateway.server()?.read_shard(shard, query)).await;
        }
        self.gateway.read(query).await
    }
}

pub(super) fn changes<S>(answer: Answer<S>) -> Result<KvChanges, Failure> {
    match answer.body {
        AnswerBody::Changes(changes) => Ok(changes),
        _ => Err(unexpected()),
    }
}

fn unexpected() -> Failure {
    let why = "internal error: the wrong answer for a watch";
    Failure::new(FailureKind::Internal, why)
}
