//! The wire format of a watch's events.
//!
//! These are server-sent events (WHATWG HTML §9.2), each with one JSON object on one `data:` line:
//!
//! ```text
//! event: row        data: {…,"Op":"set"}                     a row of the initial listing
//! event: synced     data: {"Index":41}              id: C    the initial listing is complete
//! event: change     data: {…,"Op":"lock"}           id: C    one change
//! event: progress   data: {"Index":57,"KnownLeader":true,"LastContact":0}    id: C    nothing new
//! event: reset      data: {"Reason":"…"}            id:      start over: with the rows that follow, or
//!                                                            with a new request if the stream ends
//! ```
//!
//! A `set`, `lock` or `unlock` holds Consul's KV entry. A `delete` or `delete-tree` holds `Key` (a prefix for
//! the latter) and `ModifyIndex`, the index of the deletion. `Expired` and `Last` follow where they are true.
//! `C` is a [`wire::WatchCursor`], which the client sends back as `Last-Event-ID`. Initial rows have no id, so a
//! client that loses its connection before `synced` starts over. The empty id of a `reset` clears the client's last id.

use std::pin::Pin;

use bytes::Bytes;
use curia_config::http_limits::ANSWER_PIECE_BYTES;
use curia_gateway::RowBatch;
use futures_lite::Stream;
use wire::{ChangeOp, Cursor, Index, KvChange, ShardId, WatchPlace};

use super::{json, row_text::RowText};
use crate::response::rows::Incomplete;

/// About what an event has beside its row, bytes.
const EVENT_BYTES: usize = 80;

/// How far a watch has come in one shard.
pub(crate) struct Progress {
    /// Every change up to this index was sent.
    pub(crate) index: Index,
    pub(crate) known_leader: bool,
    pub(crate) last_contact_ms: u64,
    /// Present if the prefix spans shards.
    pub(crate) shard: Option<ShardId>,
}

/// An initial row.
pub(crate) fn row(text: &mut RowText, batch: &impl RowBatch, at: usize) {
    open(&mut text.tail, "row");
    text.tail.push(b'{');
    text.push_members(&batch.row(at), || batch.to_row(at));
    text.tail.extend_from_slice(b",\"Op\":\"set\"}\n\n");
}

/// Marks the end of the initial rows.
pub(crate) fn synced(out: &mut Vec<u8>, index: Index, id: impl Iterator<Item = WatchPlace>) {
    open(out, "synced");
    out.extend_from_slice(b"{\"Index\":");
    json::number(out, index.0);
    close(out, id);
}

/// One change. `is_last`: no further change of its index follows.
pub(crate) fn change(
    text: &mut RowText,
    change: &KvChange,
    is_last: bool,
    id: impl Iterator<Item = WatchPlace>,
) {
    let row = change.row.borrow();
    let out = &mut text.tail;
    if row.value.len() <= ANSWER_PIECE_BYTES {
        out.reserve(json::row_size_hint(&row) + EVENT_BYTES);
    }
    open(out, "change");
    out.push(b'{');
    match change.op {
        ChangeOp::Set | ChangeOp::Lock | ChangeOp::Unlock => {
            text.push_members(&row, || change.row.clone());
        }
        ChangeOp::Delete | ChangeOp::DeleteTree => {
            out.extend_from_slice(b"\"Key\":");
            json::string(out, row.key);
            out.extend_from_slice(b",\"ModifyIndex\":");
            json::number(out, change.at.index.0);
        }
    }
    let out = &mut text.tail;
    out.extend_from_slice(b",\"Op\":\"");
    out.extend_from_slice(change.op.name().as_bytes());
    out.push(b'"');
    if change.expired {
        out.extend_from_slice(b",\"Expired\":true");
    }
    if is_last {
        out.extend_from_slice(b",\"Last\":true");
    }
    close(out, id);
}

/// No change up to this position.
pub(crate) fn progress(
    out: &mut Vec<u8>,
    progress: &Progress,
    id: impl Iterator<Item = WatchPlace>,
) {
    open(out, "progress");
    let members = format!(
        "{{\"Index\":{},\"KnownLeader\":{},\"LastContact\":{}",
        progress.index.0, progress.known_leader, progress.last_contact_ms
    );
    out.extend_from_slice(members.as_bytes());
    if let Some(shard) = progress.shard {
        out.extend_from_slice(b",\"Shard\":");
        json::number(out, shard.0.into());
    }
    close(out, id);
}

/// The watch cannot resume, and starts over.
pub(crate) fn reset(out: &mut Vec<u8>, reason: &str) {
    open(out, "reset");
    out.extend_from_slice(b"{\"Reason\":");
    json::string(out, reason.as_bytes());
    close(out, std::iter::empty());
}

fn open(out: &mut Vec<u8>, event: &str) {
    out.extend_from_slice(b"event: ");
    out.extend_from_slice(event.as_bytes());
    out.extend_from_slice(b"\ndata: ");
}

/// Ends the object, and writes the id as [`wire::WatchCursor`] does, but without a formatter.
fn close(out: &mut Vec<u8>, id: impl Iterator<Item = WatchPlace>) {
    out.extend_from_slice(b"}\nid:");
    let mut separator = b' ';
    for WatchPlace { origin, cursor } in id {
        out.push(std::mem::replace(&mut separator, b','));
        let digit = |at: usize| b"0123456789abcdef"[(origin >> (4 * at)) as usize & 15];
        out.extend((0..16).rev().map(digit));
        out.push(b'-');
        json::number(out, cursor.index.0);
        if cursor.position != Cursor::ALL {
            out.push(b'.');
            json::number(out, cursor.position.into());
        }
    }
    out.extend_from_slice(b"\n\n");
}

/// An open-ended response body.
pub struct EventsBody(Pin<Box<dyn Stream<Item = Result<Bytes, Incomplete>>>>);

impl EventsBody {
    /// A body of these pieces. An error breaks the response off.
    pub fn of(pieces: impl Stream<Item = Result<Bytes, Incomplete>> + 'static) -> Self {
        Self(Box::pin(pieces))
    }

    /// The next events.
    pub(crate) fn poll_piece(
        &mut self,
        cx: &mut std::task::Context<'_>,
    ) -> std::task::Poll<Option<Result<Bytes, Incomplete>>> {
        self.0.as_mut().poll_next(cx)
    }
}

#[cfg(test)]
mod tests {
    use std::iter::once;

    use bytes::Bytes;
    use proptest::prelude::*;
    use wire::{WatchCursor, limits::INDEX_MAX};

    use super::*;

    const AT: Cursor = Cursor {
        index: Index(57),
        position: 2,
    };
    const PLACE: WatchPlace = WatchPlace {
        origin: 0x00c0_ffee_0000_0001,
        cursor: AT,
    };

    fn written(write: impl FnOnce(&mut Vec<u8>)) -> String {
        let mut out = Vec::new();
        write(&mut out);
        String::from_utf8(out).unwrap()
    }

    fn with_row(write: impl FnOnce(&mut RowText)) -> String {
        let mut text = RowText::default();
        write(&mut text);
        String::from_utf8(text.whole().into()).unwrap()
    }

    fn change_of(op: ChangeOp) -> KvChange {
        KvChange {
            op,
            at: AT,
            row: wire::KvRow {
                key: Bytes::from_static(b"a/\n\xff"),
                value: Bytes::from_static(b"line\nid: 1"),
                flags: 42,
                create_index: Index(11),
                modify_index: Index(57),
                lock_index: 1,
                session: Bytes::from_static(b"adf4"),
                ttl_ms: 0,
            },
            expired: false,
        }
    }

    #[test]
    fn events_are_written_as_documented() {
        assert_eq!(
            with_row(|out| change(out, &change_of(ChangeOp::Lock), false, once(PLACE))),
            "event: change\n\
             data: {\"LockIndex\":1,\"Key\":\"a/\\n\\ufffd\",\"Flags\":42,\"Value\":\"bGluZQppZDogMQ==\",\
             \"Session\":\"adf4\",\"CreateIndex\":11,\"ModifyIndex\":57,\"Op\":\"lock\"}\n\
             id: 00c0ffee00000001-57.2\n\n"
        );
        assert_eq!(
            with_row(|out| change(out, &change_of(ChangeOp::DeleteTree), false, once(PLACE))),
            "event: change\n\
             data: {\"Key\":\"a/\\n\\ufffd\",\"ModifyIndex\":57,\"Op\":\"delete-tree\"}\n\
             id: 00c0ffee00000001-57.2\n\n"
        );
        assert!(
            with_row(|out| row(out, &vec![change_of(ChangeOp::Set).row], 0))
                .ends_with("\"ModifyIndex\":57,\"Op\":\"set\"}\n\n"),
            "without an id"
        );
        let behind = WatchPlace {
            cursor: Cursor::behind(Index(57)),
            ..PLACE
        };
        let expiry = KvChange {
            expired: true,
            ..change_of(ChangeOp::Delete)
        };
        assert!(
            with_row(|out| change(out, &expiry, true, once(behind))).ends_with(
                "\"Op\":\"delete\",\"Expired\":true,\"Last\":true}\nid: 00c0ffee00000001-57\n\n"
            )
        );
        let quiet = Progress {
            index: Index(57),
            known_leader: true,
            last_contact_ms: 3,
            shard: None,
        };
        assert_eq!(
            written(|out| synced(out, Index(57), once(behind))),
            "event: synced\ndata: {\"Index\":57}\nid: 00c0ffee00000001-57\n\n"
        );
        assert_eq!(
            written(|out| progress(out, &quiet, once(behind))),
            "event: progress\ndata: {\"Index\":57,\"KnownLeader\":true,\"LastContact\":3}\n\
             id: 00c0ffee00000001-57\n\n"
        );
        assert_eq!(
            written(|out| reset(out, "why \"so\"")),
            "event: reset\ndata: {\"Reason\":\"why \\\"so\\\"\"}\nid:\n\n"
        );
    }

    proptest! {
        #[test]
        fn ids_are_read_back(origin: u64, index in 0..=INDEX_MAX, position: u32, count in 1..4usize) {
            let cursor = Cursor { index: Index(index), position };
            let places = vec![WatchPlace { origin, cursor }; count];
            let text = written(|out| close(out, places.iter().copied()));
            let id = text.strip_prefix("}\nid: ").unwrap().trim_end();
            prop_assert_eq!(id.parse(), Ok(WatchCursor(places)));
        }
    }
}
