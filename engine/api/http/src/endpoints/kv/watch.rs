//! `GET /v1/kv/<prefix>?watch`: streams each change once, in order, as it is applied.
//!
//! A watch repeatedly queries this server's own state for the changes after a cursor. A cursor older than the retained
//! history gets a reset, and nothing is buffered for a client that does not read. A slow client therefore costs one
//! result of bounded size for each shard, and never delays a write. Long values are shared with the state, and their
//! text with the other watches.
//!
//! ```text
//! starting point                          freshness of the start
//!   nothing given   rows, `synced`          default, consistent   this server has applied the leader's
//!   ?index=N        after N                                       index before it sends anything
//!   Last-Event-ID   after that event        stale                 this server's current state
//! ```
//!
//! A watch survives a leader change, and a client can resume it on any other server.

mod parts;
mod source;

use std::{rc::Rc, time::Duration};

use bytes::Bytes;
use curia_acl::{Access, Resource};
use curia_config::http_limits::ANSWER_PIECE_BYTES;
use curia_gateway::{
    ClusterRequests, Gateway, RowBatch, RowStream,
    auth::{WatchScope, scope_changed},
};
use curia_runtime::{reactor::let_others_run, timer::sleep};
use curia_syntax::go_compat::{parse_uint, quote};
use futures_lite::{FutureExt, stream};
use http::{HeaderMap, HeaderName, HeaderValue};
use parts::Parts;
use source::{Source, Update};
use wire::{
    ChangeOp, Cursor, Failure, FailureKind, Index, KvChange, ReadMode, ShardId, WatchCursor,
    WatchPlace, limits,
};

use crate::{
    auth,
    auth::{AclResolver, Principal, Rights},
    connection::socket::Connection,
    error::HttpError,
    handler::context::Context,
    request::params::{Freshness, Params},
    response::{
        reply::{Meta, Reply},
        row_text::RowText,
        rows::Incomplete,
        sse,
        sse::EventsBody,
    },
};

const LAST_EVENT_ID: HeaderName = HeaderName::from_static("last-event-id");
/// Says that the stream marks the last change of each index, and obeys `?exact`. Consul ignores `?watch`.
const MARKS_LAST: HeaderName = HeaderName::from_static("x-curia-marks-last");
/// Between the last event and the end of a stream that breaks off, which drops what is not sent yet.
const LAST_EVENT_PAUSE: Duration = Duration::from_millis(50);

/// Where a watch starts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Begin {
    /// With the current rows.
    Rows,
    /// After this index.
    Index(Index),
    /// After this event.
    Cursor(WatchCursor),
}

impl Begin {
    pub(crate) fn parse(params: &Params<'_>, headers: &HeaderMap) -> Result<Self, HttpError> {
        for (given, name) in [
            (params.keys, "keys"),
            (params.raw, "raw"),
            (params.separator.is_some(), "separator"),
            (params.limit.is_some(), "limit"),
            (params.start_after.is_some(), "start-after"),
            (params.get("start").is_some(), "start"),
            (params.get("end").is_some(), "end"),
            (params.get("reverse").is_some(), "reverse"),
            (params.get("count").is_some(), "count"),
            (params.recurse && is_exact(params), "recurse and ?exact"),
        ] {
            if given {
                let text = format!("?watch cannot be combined with ?{name}");
                return Err(HttpError::bad(text));
            }
        }
        params.wait()?;
        // A reconnecting client repeats its original URL, so the header has precedence.
        if let Some(id) = headers.get(LAST_EVENT_ID).filter(|id| !id.is_empty()) {
            let cursor = id.to_str().ok().and_then(|text| text.parse().ok());
            let bad = || {
                let text = quote(&String::from_utf8_lossy(id.as_bytes()));
                HttpError::bad(format!(
                    "Invalid Last-Event-ID {text}: send the id of an event of a watch, or none to start over"
                ))
            };
            return cursor.map(Self::Cursor).ok_or_else(bad);
        }
        match params.index_text().map(parse_uint) {
            Some(Err(_)) => Err(HttpError::bad("Invalid index")),
            None | Some(Ok(0)) => Ok(Self::Rows),
            Some(Ok(index)) => Ok(Self::Index(Index(index.min(limits::INDEX_MAX)))),
        }
    }
}

/// Whether a watch is of one key.
pub(crate) fn is_exact(params: &Params<'_>) -> bool {
    params.get("exact").is_some()
}

/// Responds with the first events of a watch, or with the reason why it cannot start.
pub(crate) async fn watch<G: Gateway>(
    context: &Context<G>,
    connection: &Rc<Connection>,
    rights: Rights<G>,
    prefix: Bytes,
    params: &Params<'_>,
    begin: Begin,
) -> Result<Reply<G::Rows>, HttpError> {
    let freshness = params.freshness()?;
    let mut source = Source {
        gateway: context.gateway.clone(),
        prefix,
        exact: is_exact(params),
        spans: false,
        is_stale: freshness.mode == ReadMode::Stale,
        hold_ms: context.info.hold.as_millis() as u64,
    };
    // The router knows whether the prefix spans shards, and waits for the cluster if need be.
    let now = match source.now(ShardId(0), freshness).await {
        Err(failure) if failure.kind == FailureKind::SpansShards && !source.exact => {
            source.spans = true;
            source.now(ShardId(0), freshness).await?
        }
        now => now?,
    };
    let mut meta = Meta::of(&now);
    let now = source::changes(now)?;
    let principal = rights.now().await?;
    let scope = WatchScope::of(&principal, &source.prefix, source.exact);
    let marks = scope.marks(&principal, &source.prefix);
    let mut feed = Feed {
        scope,
        source,
        connection: Rc::clone(connection),
        principal,
        rights,
        acl_resolver: context.acl_resolver.clone(),
        parts: Parts::new(context.limits().watch_progress),
        batch: None,
        rows: None,
        unsent: RowText::default(),
        over: false,
        broken: None,
    };
    feed.add_parts(now, freshness).await?;
    if let Some(index) = feed.begin(begin).await? {
        meta.index = index.0;
    }
    let body = EventsBody::of(stream::unfold(feed, Feed::next));
    let mut reply = Reply::events(body, "text/event-stream; charset=utf-8").meta(meta);
    let yes = HeaderValue::from_static("true");
    reply.headers.insert(MARKS_LAST, yes);
    Ok(reply.marked(marks))
}

const OTHER_HISTORY: &str = "this id is of another cluster, another shard or another prefix, or the token's permissions have changed: start over";
const OTHER_SCOPE: &str = "the token's permissions under this prefix have changed: start over";
const AHEAD: &str =
    "this index is ahead of the cluster's, which was restored or is another one: start over";
const GONE: &str = "the history of this server begins later: start over";
const SEVERAL_INDEXES: &str = "the prefix spans shards, and each has its own index: start over";
const SPANNING_DELETE: &str = "a prefix that spans shards was deleted: start over";

type Batch<G> = <<G as ClusterRequests>::Rows as RowStream>::Batch;

/// The state of a watch.
struct Feed<G: Gateway> {
    source: Source<G>,
    connection: Rc<Connection>,
    /// The caller, as last resolved.
    principal: Principal,
    /// What the caller could read at the start. The watch ends when that changes.
    scope: WatchScope,
    rights: Rights<G>,
    acl_resolver: Rc<AclResolver>,
    parts: Parts,
    /// Initial rows of the current part that are not sent yet: the current batch, and the remaining stream.
    batch: Option<(Batch<G>, usize)>,
    rows: Option<G::Rows>,
    /// The events that are sent with the headers, and later what a piece has left of others.
    unsent: RowText,
    /// The watch has ended.
    over: bool,
    /// Why the stream breaks off after the events that were returned last.
    broken: Option<String>,
}

impl<G: Gateway> Feed<G> {
    /// Adds each part at its present cursor, once this server has applied that. `now` is that of the first.
    async fn add_parts(
        &mut self,
        mut now: wire::KvChanges,
        freshness: Freshness,
    ) -> Result<(), Failure> {
        let gateway = &self.source.gateway;
        let shards = self.source.spans.then(|| gateway.info().shards);
        for shard in 0..shards.unwrap_or(1) {
            if shard > 0 {
                now = source::changes(self.source.now(ShardId(shard), freshness).await?)?;
            }
            self.parts.push(WatchPlace {
                origin: self.keys().origin(self.scope.origin(now.origin)),
                cursor: now.next,
            });
            let gone = async {
                self.connection.ended().await;
                Err(Failure::new(FailureKind::Internal, "the client left"))
            };
            // This also holds if `max_stale` sent the read to the leader.
            self.source.catch_up(self.parts.reader()).or(gone).await?;
        }
        Ok(())
    }

    /// Writes the first events. Returns the index that they are of, unless they are only a reset.
    async fn begin(&mut self, begin: Begin) -> Result<Option<Index>, Failure> {
        let cursors = match &begin {
            Begin::Rows => return self.start().await.map(Some),
            Begin::Index(_) if self.source.spans => {
                sse::reset(&mut self.unsent.tail, SEVERAL_INDEXES);
                return self.start().await.map(Some);
            }
            Begin::Index(index) => vec![Cursor::behind(*index)],
            Begin::Cursor(WatchCursor(places)) => {
                if !self.keys().resumes_all(places, self.parts.places()) {
                    return Ok(self.refuse(OTHER_HISTORY));
                }
                places.iter().map(|place| place.cursor).collect()
            }
        };
        let is_ahead = |(cursor, now): (&Cursor, WatchPlace)| cursor.index > now.cursor.index;
        if !self.source.is_stale && cursors.iter().zip(self.parts.places()).any(is_ahead) {
            return Ok(self.refuse(AHEAD));
        }
        self.parts.resume(cursors.into_iter());
        let reader = self.parts.reader();
        let update = self.source.ask(&reader, ReadMode::Stale, 0).await?;
        let index = update.changes.next.index;
        let mut first = RowText::default();
        self.write_changes(&mut first, update);
        self.unsent = first;
        // The index of a rarely changed prefix may be older than the history, and another listing would return the
        // same index.
        if self.over && matches!(begin, Begin::Index(_)) {
            self.over = false;
            return self.start().await.map(Some);
        }
        Ok(Some(index))
    }

    fn keys(&self) -> wire::WatchedKeys {
        wire::WatchedKeys::new(&self.source.prefix, self.source.exact)
    }

    /// Makes a reset the only event.
    fn refuse(&mut self, reason: &str) -> Option<Index> {
        sse::reset(&mut self.unsent.tail, reason);
        self.over = true;
        None
    }

    /// Starts with the current rows, after the unsent events. Returns the index of the first part's.
    async fn start(&mut self) -> Result<Index, Failure> {
        let index = self.list(ShardId(0)).await?;
        let mut first = std::mem::take(&mut self.unsent);
        self.write_rows(&mut first).await?;
        self.unsent = first;
        Ok(index)
    }

    async fn list(&mut self, shard: ShardId) -> Result<Index, Failure> {
        let (rows, index) = self.source.rows(shard).await?;
        self.parts.listed(shard, index);
        self.rows = Some(rows);
        Ok(index)
    }

    /// Writes the events of an update, and advances the cursor.
    ///
    /// Only this method and [`Self::write_rows`] send data to the client. Both authorize each key with the current
    /// permissions, and the cursor skips hidden ones. A recursive delete is sent if any key under its prefix is
    /// readable.
    fn write_changes(&mut self, out: &mut RowText, mut update: Update) {
        let changes = &mut update.changes.changes;
        changes.retain(|change| auth::may_read_change(&self.principal, change));
        let reason = if update.changes.gone {
            GONE
        } else if self.source.spans && self.has_spanning_delete(changes) {
            SPANNING_DELETE
        } else {
            return self.parts.write(out, update);
        };
        sse::reset(&mut out.tail, reason);
        self.over = true;
    }

    /// Each shard reports such a delete at its own time, and a client would also apply it to newer keys of the others.
    #[cold]
    fn has_spanning_delete(&self, changes: &[KvChange]) -> bool {
        let mut trees = changes
            .iter()
            .filter(|change| change.op == ChangeOp::DeleteTree);
        let gateway = &self.source.gateway;
        trees.any(|tree| gateway.info().placement().spans_shards(&tree.row.key))
    }

    /// Resolves the token again. If it is refused, or may read other keys than before, writes a reset and ends the watch.
    async fn is_still_allowed(&mut self, out: &mut RowText) -> Result<bool, Failure> {
        let principal = self.rights.now().await;
        let Source { prefix, exact, .. } = &self.source;
        let principal = principal.and_then(|principal| match self.acl_resolver.enabled() {
            None => Ok(principal),
            Some(acl_resolver) => {
                auth::must_read(acl_resolver, &principal, prefix, !exact).map(|()| principal)
            }
        });
        let reason = match principal {
            Ok(now)
                if now.is(&self.principal)
                    || WatchScope::of(&now, prefix, *exact) == self.scope =>
            {
                self.principal = now;
                return Ok(true);
            }
            Ok(_) => OTHER_SCOPE.into(),
            // The client can resume on another server.
            Err(failure) if failure.kind == FailureKind::NoLeader => return Err(failure),
            Err(refusal) => refusal.message,
        };
        sse::reset(&mut out.tail, &reason);
        self.over = true;
        Ok(false)
    }

    /// Writes initial rows, shard by shard, until a piece is full or all are written.
    async fn write_rows(&mut self, out: &mut RowText) -> Result<(), Failure> {
        while out.len() < ANSWER_PIECE_BYTES {
            if let Some((batch, at)) = self.batch.as_mut().filter(|(batch, at)| *at < batch.len()) {
                let row = batch.row(*at);
                if self.principal.may(Resource::Key, row.key, Access::Read) {
                    sse::row(out, batch, *at);
                }
                *at += 1;
                continue;
            }
            let Some(rows) = &mut self.rows else { break };
            self.batch = rows.next_batch().await.transpose()?.map(|batch| (batch, 0));
            if self.batch.is_some() {
                continue;
            }
            if let Some(shard) = self.parts.next_shard() {
                // Boxed, so that it does not enlarge other watches.
                Box::pin(self.list(shard)).await?;
            } else {
                self.rows = None;
                let index = self.parts.places().map(WatchPlace::index).max();
                sse::synced(
                    &mut out.tail,
                    index.unwrap_or_default(),
                    self.parts.places(),
                );
            }
        }
        Ok(())
    }

    /// The next events; none when the watch is over.
    async fn events(&mut self) -> Result<Option<RowText>, Failure> {
        let mut out = std::mem::take(&mut self.unsent);
        if out.len() > 0 {
            return Ok(Some(out));
        }
        if self.over {
            return Ok(None);
        }
        if self.rows.is_some() {
            let_others_run().await;
            if self.is_still_allowed(&mut out).await? {
                self.write_rows(&mut out).await?;
            }
            return Ok(Some(out));
        }
        while out.len() == 0 {
            let source = &self.source;
            let asked = async { self.parts.follow(source).await.map(Some) };
            let changed = async {
                let resolve = || self.rights.now();
                scope_changed(&self.principal, &source.prefix, source.exact, resolve).await;
                Ok(None)
            };
            let update = match asked.or(changed).await {
                Ok(update) => update,
                // The client resumes on another server with its last event id.
                Err(failure) if failure.kind == FailureKind::ShuttingDown => return Ok(None),
                Err(failure) => return Err(failure),
            };
            if self.is_still_allowed(&mut out).await?
                && let Some(update) = update
            {
                self.write_changes(&mut out, update);
            }
        }
        Ok(Some(out))
    }

    /// The next events, unless the client leaves first.
    async fn next(mut self) -> Option<(Result<Bytes, Incomplete>, Self)> {
        if let Some(why) = self.broken.take() {
            Box::pin(sleep(LAST_EVENT_PAUSE)).await;
            return Some((Err(Incomplete(why)), self));
        }
        let connection = Rc::clone(&self.connection);
        let gone = async {
            connection.ended().await;
            Ok(None)
        };
        let failure = match self.events().or(gone).await {
            Ok(Some(events)) => {
                self.unsent = events;
                return Some((Ok(self.unsent.take_piece()), self));
            }
            Ok(None) => return None,
            Err(failure) => failure,
        };
        self.over = true;
        if failure.kind != FailureKind::NoLeader || self.rows.is_some() {
            return Some((Err(Incomplete(failure.message)), self));
        }
        let mut out = Vec::new();
        let age_ms = self.parts.reader().age_ms;
        self.parts.write_progress(&mut out, false, age_ms);
        self.broken = Some(failure.message);
        Some((Ok(out.into()), self))
    }
}
