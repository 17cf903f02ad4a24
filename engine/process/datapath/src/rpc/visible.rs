//! The rows, names and changes that a native client with hidden keys gets.
//!
//! Invariant: the replies are cut by their visible content alone. A piece without rows, or a watch that returns without a
//! change, would tell that a hidden key has the prefix.

use std::time::{Duration, Instant};

use bytes::Bytes;
use curia_acl::{Access, Resource};
use curia_gateway::{
    Answer, AnswerBody, RowBatch, RowStream,
    auth::{Folders, ListingMarks, Principal, may_read_change},
    key_stream::KeyStream,
};
use curia_shard::CHANGES_BYTES_MAX;
use wire::{Cursor, Failure, QueryBody, Reply, ReplyBody, Wait};

use crate::reply::{forwarded::ReplySink, rows::Rows};

/// The rows from which a piece is sent, bytes. Until then they are copies that no budget counts.
const PIECE_BYTES_MIN: usize = 8 * 1024;

/// Sends up to `limit` readable rows. `piece` makes a reply of whether more follows, and a body.
pub(super) async fn relay_rows(
    principal: &Principal,
    mut rows: Rows,
    mut limit: u64,
    piece: impl Fn(bool, ReplyBody) -> Reply,
    sink: &impl ReplySink,
) {
    let mut held = Vec::new();
    let mut bytes = 0;
    while limit > 0 && sink.is_wanted() {
        let batch = match rows.next_batch().await {
            Some(Ok(batch)) => batch,
            Some(Err(failure)) => {
                sink.reply(piece(false, ReplyBody::Failed(failure))).await;
                return;
            }
            None => break,
        };
        for at in 0..batch.len() {
            if limit == 0 || !principal.may(Resource::Key, batch.row(at).key, Access::Read) {
                continue;
            }
            limit -= 1;
            bytes += batch.row(at).wire_bytes();
            if bytes < PIECE_BYTES_MIN {
                held.push(batch.to_row(at));
                continue;
            }
            if !sink.ready(std::mem::take(&mut bytes)).await {
                return;
            }
            held.push(batch.to_row(at));
            let body = ReplyBody::Rows(std::mem::take(&mut held));
            if !sink.reply(piece(true, body)).await {
                return;
            }
        }
    }
    drop(rows);
    if sink.ready(bytes).await {
        sink.reply(piece(false, ReplyBody::Rows(held))).await;
    }
}

/// Up to `limit` visible names. `read` looks into folders.
pub(super) async fn names<F>(
    principal: &Principal,
    folders: &Folders,
    mut names: KeyStream,
    limit: u64,
    read: impl Fn(QueryBody) -> F,
) -> Result<Vec<Bytes>, Failure>
where
    F: Future<Output = Result<Answer<Rows>, Failure>>,
{
    let mut seen = Vec::new();
    while let Some(some) = names.next().await? {
        for name in some {
            if seen.len() as u64 == limit {
                return Ok(seen);
            }
            if folders.sees(principal, &name, &read).await? {
                seen.push(name);
            }
        }
    }
    Ok(seen)
}

/// The visible changes after a cursor. It repeats `ask` while hidden ones end the wait or fill the answer.
pub(super) async fn changes<F>(
    principal: &Principal,
    mut after: Cursor,
    mut wait: Wait,
    ask: impl Fn(Wait, Cursor) -> F,
) -> Result<Answer<Rows>, Failure>
where
    F: Future<Output = Result<Answer<Rows>, Failure>>,
{
    let deadline = Instant::now() + Duration::from_millis(wait.ms.into());
    let mut seen = Vec::new();
    let mut bytes = 0;
    // The shard's index when the search fell behind. Writers cannot keep it from getting there.
    let mut goal = None;
    loop {
        let mut answer = ask(wait, after).await?;
        let found = match &mut answer.body {
            AnswerBody::Changes(found) if !found.gone => found,
            _ => return Ok(answer),
        };
        let was_woken = !found.changes.is_empty() || !found.caught_up;
        for change in std::mem::take(&mut found.changes) {
            if !may_read_change(principal, &change) {
                continue;
            }
            bytes += change.row.borrow().wire_bytes();
            let at = change.at;
            seen.push(change);
            if bytes >= CHANGES_BYTES_MAX {
                found.next = at;
                found.caught_up = false;
                found.changes = seen;
                return Ok(answer);
            }
        }
        let left = deadline.saturating_duration_since(Instant::now());
        wait.ms = if seen.is_empty() {
            left.as_millis() as u32
        } else {
            0
        };
        let has_arrived = found.caught_up || found.next.index > *goal.get_or_insert(answer.index);
        if has_arrived && (wait.ms == 0 || wait.index.0 == 0 || !was_woken) {
            found.changes = seen;
            return Ok(answer);
        }
        after = found.next;
    }
}

/// A sink that sets the marks of each reply.
pub(super) struct MarkedSink<'s, S> {
    pub sink: &'s S,
    pub marks: ListingMarks,
}

impl<S: ReplySink> ReplySink for MarkedSink<'_, S> {
    fn is_wanted(&self) -> bool {
        self.sink.is_wanted()
    }

    fn is_overloaded(&self) -> bool {
        self.sink.is_overloaded()
    }

    async fn ready(&self, bytes: usize) -> bool {
        self.sink.ready(bytes).await
    }

    async fn reply(&self, mut reply: Reply) -> bool {
        reply.filtered = self.marks.filtered;
        reply.nothing_readable = self.marks.nothing_readable;
        self.sink.reply(reply).await
    }
}
