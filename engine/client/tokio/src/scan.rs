//! Scans: the rows of a range, streamed from one view of each shard.
//!
//! A whole prefix is read as a watch reads its first state, one shard on each socket, because only that gives the place
//! in each shard from which a watch goes on. Any other range is one query, whose shards the server merges.

use std::{
    collections::VecDeque,
    pin::Pin,
    task::{Context, Poll, ready},
    time::Instant,
};

use curia_client_core::requests::{self, Encoded, Request};
use curia_wire::{
    Cursor, FailureKind, KeyRange, KvRange, KvRow, Query, QueryBody, ReplyBody, Select, ShardId,
    WatchCursor, WatchFrom, WatchPlace, WatchedKeys,
};
use futures_lite::{Stream, StreamExt};

use crate::{
    Client, Error, Range, Result, Updates,
    error::unexpected_reply,
    hidden::check_readable,
    reader::Reader,
    stream::{Backoff, Source},
};

/// No history has this origin, so a watch from it begins with a new state.
const NO_ORIGIN: u64 = 0;

/// A [`Stream`] of the rows of a range, which ends after an error.
#[derive(Debug)]
#[must_use = "a stream does nothing until it is polled"]
pub struct Scan {
    items: Updates<Item>,
    cursor: Option<WatchCursor>,
    is_filtered: bool,
}

enum Item {
    Row(KvRow),
    End {
        cursor: Option<WatchCursor>,
        is_filtered: bool,
    },
}

impl Scan {
    /// The next row, without an extension trait. Dropping the future loses none.
    pub async fn next(&mut self) -> Option<Result<KvRow>> {
        StreamExt::next(self).await
    }

    /// After the stream's end, the cursor from which a watch of the prefix has exactly the later changes.
    ///
    /// There is none after an error, for a range with bounds, a limit or a reverse order, and if the server's watches
    /// are switched off.
    pub fn cursor(&self) -> Option<&WatchCursor> {
        self.cursor.as_ref()
    }

    /// After the stream's end, whether ACLs may have hidden rows. Without a token, only an empty result is checked.
    pub fn is_filtered(&self) -> bool {
        self.is_filtered
    }
}

impl Stream for Scan {
    type Item = Result<KvRow>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        Poll::Ready(match ready!(Pin::new(&mut self.items).poll_next(cx)) {
            Some(Ok(Item::Row(row))) => Some(Ok(row)),
            Some(Ok(Item::End {
                cursor,
                is_filtered,
            })) => {
                self.is_filtered = is_filtered;
                self.cursor = cursor;
                None
            }
            Some(Err(error)) => Some(Err(error)),
            None => None,
        })
    }
}

impl Client {
    /// Streams the rows of a range in its order, as they were at one moment in each shard.
    ///
    /// The rows are read as fast as the caller takes them, so their number does not matter. That needs a new connection,
    /// or one for each shard that the prefix spans; use [`Self::page`] for a few rows.
    ///
    /// # Errors
    ///
    /// A scan cannot continue on another server. If its own is lost after the first row, or gives up the view of a slow
    /// reader, the stream ends with [`Error::Unavailable`]. A missing permission ends it as it does [`Self::list`].
    pub fn scan(&self, range: Range) -> Scan {
        let scanner = Scanner {
            client: self.clone(),
            range: range.to_query(Select::Rows),
            parts: Vec::new(),
            has_rows: false,
        };
        Scan {
            items: Updates::new(scanner),
            cursor: None,
            is_filtered: false,
        }
    }
}

struct Scanner {
    client: Client,
    range: Box<KvRange>,
    /// Empty until the scan has begun.
    parts: Vec<Part>,
    /// Whether a row was given out.
    has_rows: bool,
}

impl Source for Scanner {
    type Item = Item;
    const RETRIES: bool = false;

    async fn read(&mut self, items: &mut VecDeque<Item>) -> Result<bool> {
        if self.parts.is_empty() {
            self.parts = begin(&self.client, &self.range).await?;
        }
        for part in &mut self.parts {
            part.fill(&self.client).await?;
        }
        while !self.parts.iter().any(Part::needs_rows) {
            let with_rows = self.parts.iter_mut().filter(|part| !part.rows.is_empty());
            let least = with_rows.min_by(|a, b| a.rows[0].key.cmp(&b.rows[0].key));
            let Some(row) = least.and_then(|part| part.rows.pop_front()) else {
                let mut is_filtered = self.parts.iter().any(|part| part.is_filtered);
                if !self.has_rows {
                    is_filtered = self
                        .client
                        .hides_all(&self.range.prefix, is_filtered)
                        .await?;
                }
                let keys = WatchedKeys::new(&self.range.prefix, false);
                let of_prefix = |place: WatchPlace| WatchPlace {
                    origin: keys.origin(place.origin),
                    ..place
                };
                let places = self.parts.iter().map(|part| part.place.map(of_prefix));
                let places: Option<_> = places.collect();
                let cursor = places.map(WatchCursor);
                items.push_back(Item::End {
                    cursor,
                    is_filtered,
                });
                return Ok(false);
            };
            self.has_rows = true;
            items.push_back(Item::Row(row));
        }
        Ok(true)
    }
}

/// Reads the first piece of every part. Until then no row was given out, so an interrupted scan can begin again.
async fn begin(client: &Client, range: &KvRange) -> Result<Vec<Part>> {
    let deadline = Instant::now() + client.settings().options.request_timeout;
    let mut backoff = Backoff::default();
    loop {
        match open_parts(client, range).await {
            Err(error) if error.is_transient() && Instant::now() < deadline => {
                backoff.pause().await;
            }
            parts => return parts,
        }
    }
}

async fn open_parts(client: &Client, range: &KvRange) -> Result<Vec<Part>> {
    let whole = requests::query(client.mode, QueryBody::KvRange(Box::new(range.clone())));
    let shard = Encoded::query(&whole, client.placement())?.shard();
    if range.range() != KeyRange::default() {
        return Ok(vec![Part::open(client, shard, whole, None).await?]);
    }
    let of_shard = client.placement().spans_shards(&range.prefix);
    let watch = |from| {
        let body = QueryBody::KvWatch {
            prefix: range.prefix.clone(),
            from,
            exact: false,
            of_shard,
        };
        requests::query(client.mode, body)
    };
    let shards = if of_shard {
        0..client.placement().shards()
    } else {
        shard.0..shard.0 + 1
    };
    let mut parts = Vec::new();
    for number in shards {
        let now = Some(watch(WatchFrom::Now));
        match Part::open(client, ShardId(number), watch(WatchFrom::Rows), now).await {
            // A server without a history has no cursor.
            Err(Error::Refused(failure)) if failure.kind == FailureKind::Invalid => {
                let list = requests::list(&range.prefix, client.mode);
                return Ok(vec![Part::open(client, shard, list, None).await?]);
            }
            part => parts.push(part?),
        }
    }
    Ok(parts)
}

/// One streamed reply.
struct Part {
    /// `None` after the last piece.
    reader: Option<Reader>,
    query: Query,
    rows: VecDeque<KvRow>,
    /// The query for the origin, and the origin before the rows. Rows do not name theirs, so it is read again after them.
    origin: Option<(Query, u64)>,
    place: Option<WatchPlace>,
    is_filtered: bool,
}

impl Part {
    async fn open(
        client: &Client,
        shard: ShardId,
        query: Query,
        now: Option<Query>,
    ) -> Result<Self> {
        let mut reader = Reader::open(client, shard).await?;
        let mut origin = None;
        if let Some(now) = now {
            let before = read_origin(&mut reader, &now).await?;
            origin = Some((now, before));
        }
        reader.ask(&query).await?;
        let mut part = Self {
            reader: Some(reader),
            query,
            rows: VecDeque::new(),
            origin,
            place: None,
            is_filtered: false,
        };
        part.fill(client).await?;
        Ok(part)
    }

    fn needs_rows(&self) -> bool {
        self.rows.is_empty() && self.reader.is_some()
    }

    /// Reads the next piece, if the last one is used up.
    async fn fill(&mut self, client: &Client) -> Result<()> {
        let Some(reader) = &mut self.reader else {
            return Ok(());
        };
        reader.keep_alive().await;
        if !self.rows.is_empty() {
            return Ok(());
        }
        let piece = reader.piece().await?;
        let warnings = &client.settings().warnings;
        warnings.check_read(&self.query.body, &piece);
        check_readable(prefix_of(&self.query.body), &piece)?;
        let is_last = !piece.more;
        let read = requests::rows(piece)?;
        self.is_filtered |= read.filtered;
        self.rows = read.value.into();
        if is_last {
            if let Some((now, before)) = &self.origin {
                let is_same = read_origin(reader, now).await? == *before;
                self.place = Some(WatchPlace {
                    origin: if is_same { *before } else { NO_ORIGIN },
                    cursor: Cursor::behind(read.index),
                });
            }
            self.reader = None;
        }
        Ok(())
    }
}

fn prefix_of(listing: &QueryBody) -> &[u8] {
    match listing {
        QueryBody::KvList { prefix, .. } | QueryBody::KvWatch { prefix, .. } => prefix,
        QueryBody::KvRange(range) => &range.prefix,
        _ => b"",
    }
}

async fn read_origin(reader: &mut Reader, now: &Query) -> Result<u64> {
    reader.ask(now).await?;
    match reader.piece().await?.body {
        ReplyBody::Changes(changes) => Ok(changes.origin),
        _ => Err(unexpected_reply()),
    }
}
