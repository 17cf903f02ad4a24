//! Ranges of keys: pages and counts.

use bytes::Bytes;
use curia_wire::{KvRange, KvRow, QueryBody, Reply, ReplyBody, Select};

use crate::{
    Client, Result,
    error::unexpected_reply,
    hidden::{least_key, listed},
};

/// Keys that begin with a prefix, in byte order. Bounds are whole keys, and an empty bound is none.
///
/// ```no_run
/// # async fn example(client: curia_client::Client) -> curia_client::Result<()> {
/// use curia_client::Range;
///
/// let newest = client.page(Range::prefix("events/").reverse().limit(10)).await?.rows;
/// let in_may = client.count(Range::prefix("days/").start("days/05").end("days/06")).await?;
/// # Ok(()) }
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[must_use]
pub struct Range {
    query: KvRange,
    /// It becomes a bound only when the order is known.
    after: Bytes,
}

impl Range {
    /// All keys that begin with `prefix`, in ascending order.
    pub fn prefix(prefix: impl AsRef<[u8]>) -> Self {
        let mut range = Self::default();
        range.query.prefix = Bytes::copy_from_slice(prefix.as_ref());
        range
    }

    /// Only keys that are not less than `key`.
    pub fn start(mut self, key: impl AsRef<[u8]>) -> Self {
        self.query.start = Bytes::copy_from_slice(key.as_ref());
        self
    }

    /// Only keys that are less than `key`.
    pub fn end(mut self, key: impl AsRef<[u8]>) -> Self {
        self.query.end = Bytes::copy_from_slice(key.as_ref());
        self
    }

    /// Only keys that follow `key` in the range's order.
    pub fn after(mut self, key: impl AsRef<[u8]>) -> Self {
        self.after = Bytes::copy_from_slice(key.as_ref());
        self
    }

    /// In descending order. The bounds keep their meaning.
    pub fn reverse(mut self) -> Self {
        self.query.reverse = true;
        self
    }

    /// At most so many rows; 0 for no limit.
    pub fn limit(mut self, rows: usize) -> Self {
        self.query.limit = rows as u64;
        self
    }

    pub(crate) fn to_query(&self, select: Select) -> Box<KvRange> {
        let mut query = Box::new(self.query.clone());
        query.select = select;
        query.continue_after(&self.after);
        query
    }
}

/// The first rows of a range.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Page {
    /// The rows, in the range's order.
    pub rows: Vec<KvRow>,
    /// The rest of the range, if the page has reached its limit. The rest may be empty.
    pub next: Option<Range>,
    /// Whether ACLs may have hidden rows. Without a token, only an empty result is checked.
    pub is_filtered: bool,
}

impl Client {
    /// Reads the rows of a range, up to its limit. Each page is read at a moment of its own; [`Self::scan`] reads any
    /// number of rows at one moment.
    ///
    /// # Errors
    ///
    /// As [`Self::list`].
    pub async fn page(&self, range: Range) -> Result<Page> {
        let reply = self.query_range(&range, Select::Rows).await?;
        let mut is_filtered = reply.filtered;
        let rows = listed(&range.query.prefix, reply)?;
        if rows.is_empty() {
            is_filtered = self.hides_all(&range.query.prefix, is_filtered).await?;
        }
        let is_full = rows.len() as u64 == range.query.limit;
        let last = rows.last().filter(|_| is_full);
        let next = last.map(|last| range.after(&last.key));
        Ok(Page {
            rows,
            next,
            is_filtered,
        })
    }

    /// Counts the keys of a range that the token may read. The range's limit does not apply.
    ///
    /// # Errors
    ///
    /// [`Error::Refused`](crate::Error::Refused) in place of 0, if the token may not read the prefix itself.
    pub async fn count(&self, range: Range) -> Result<u64> {
        let range = range.limit(0);
        let prefix = &range.query.prefix;
        let reply = self.query_range(&range, Select::Count).await?;
        match reply.body {
            ReplyBody::Count(0) if reply.filtered || self.effective_token().is_none() => self
                .check_permission(prefix, least_key(prefix))
                .await
                .map(|()| 0),
            ReplyBody::Count(count) => Ok(count),
            _ => Err(unexpected_reply()),
        }
    }

    async fn query_range(&self, range: &Range, select: Select) -> Result<Reply> {
        self.query(QueryBody::KvRange(range.to_query(select))).await
    }
}
