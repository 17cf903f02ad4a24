//! Replies and failures that a server returns.
//!
//! A long reply is sent in pieces of limited size under one request id, so neither side has to hold all
//! of it. Rows are encoded from where they are stored directly into the connection's send buffer.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use flatbuffers::{ForwardsUOffset, UnionWIPOffset, Vector, WIPOffset};

use crate::{
    ClusterStatus, Index, KvChanges, RefusalCode, RequestId, ShardId, TxnResult, WireError,
    codec::{self, Builder},
    frame::{FrameHead, FrameKind},
    generated::wire as fb,
    limits, written,
};

const WHAT: &str = "reply";
/// A row is a table with two vectors at least, and the offset to it.
const ROW_BYTES_MIN: usize = 24;
/// A key name is a table with a vector, and the offset to it.
const KEY_NAME_BYTES_MIN: usize = 16;

/// Why a request failed, and what the client may assume about its effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum FailureKind {
    /// No leader within the hold time. Nothing happened.
    NoLeader = 0,
    /// This server is not the leader and was asked not to forward. Nothing happened.
    NotLeader = 1,
    /// The write may or may not have happened: the leader was lost while it was in flight.
    OutcomeUnknown = 2,
    /// Over a limit on bytes or requests in flight. Nothing happened; retry after `retry_after_ms`.
    Busy = 3,
    /// The request is invalid. Nothing happened.
    Invalid = 4,
    /// Over a size limit. Nothing happened.
    TooLarge = 5,
    /// The disk or the memory has no room for the write ([`Self::NO_ROOM`]). Nothing happened; reads still work.
    DiskFull = 6,
    /// This server is not in the peer set.
    NotMember = 7,
    /// The server is stopping.
    ShuttingDown = 8,
    /// The request spans shards, which is not supported for it.
    SpansShards = 9,
    /// The state machine refused the command; it is in the log and changed nothing.
    Refused = 10,
    /// An unexpected error on the server.
    Internal = 11,
    /// The token lacks the permission or does not exist. Nothing happened.
    Forbidden = 12,
}

impl FailureKind {
    /// The disk or the memory has no room. [`Self::DiskFull`] is the same kind, whose name covers only the first.
    pub const NO_ROOM: Self = Self::DiskFull;

    /// Every kind, in the order of their numbers.
    pub const ALL: [Self; 13] = [
        Self::NoLeader,
        Self::NotLeader,
        Self::OutcomeUnknown,
        Self::Busy,
        Self::Invalid,
        Self::TooLarge,
        Self::DiskFull,
        Self::NotMember,
        Self::ShuttingDown,
        Self::SpansShards,
        Self::Refused,
        Self::Internal,
        Self::Forbidden,
    ];

    /// The kind with this number. A kind from a later version decodes as [`Self::Internal`]: the message
    /// still describes the failure, and the connection is not at fault.
    fn from_number(number: u8) -> Self {
        let known = Self::ALL.get(usize::from(number)).copied();
        known.unwrap_or(Self::Internal)
    }

    /// Whether a failure of this kind is sent with its [`RefusalCode`].
    pub(crate) fn has_refusal(self) -> bool {
        matches!(self, Self::Refused | Self::Forbidden)
    }
}

/// A refusal or a failure.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// The kind of failure.
    pub kind: FailureKind,
    /// One sentence: what is wrong and what to do.
    pub message: String,
    /// Server address of the leader where known; otherwise empty.
    pub leader: String,
    /// Delay before a retry, ms; 0 for no advice.
    pub retry_after_ms: u32,
    /// The cause, for code that acts on it.
    pub refusal: RefusalCode,
}

impl Failure {
    /// A failure without a leader address or retry delay.
    pub fn new(kind: FailureKind, message: impl Into<String>) -> Self {
        Self {
            kind,
            message: message.into(),
            leader: String::new(),
            retry_after_ms: 0,
            refusal: RefusalCode::Other,
        }
    }
}

/// One KV row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KvRow {
    /// The key.
    pub key: Bytes,
    /// The value.
    pub value: Bytes,
    /// Opaque flags set by the client.
    pub flags: u64,
    /// Index of the write that created the row.
    pub create_index: Index,
    /// Index of the last write that changed the row.
    pub modify_index: Index,
    /// Number of times the lock was acquired.
    pub lock_index: u64,
    /// Id of the session that holds the lock; empty for none.
    pub session: Bytes,
    /// The time until the key expires, ms, at least 1. It is 0 without a TTL, and in the changes of a watch.
    pub ttl_ms: u64,
}

/// A KV row borrowed from the state store or from a received frame. A TTL is not part of a stored row, so it is passed
/// beside this type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KvRowRef<'a> {
    /// The key.
    pub key: &'a [u8],
    /// The value.
    pub value: &'a [u8],
    /// Opaque flags set by the client.
    pub flags: u64,
    /// Index of the write that created the row.
    pub create_index: Index,
    /// Index of the last write that changed the row.
    pub modify_index: Index,
    /// Number of times the lock was acquired.
    pub lock_index: u64,
    /// Id of the session that holds the lock; empty for none.
    pub session: &'a [u8],
}

impl KvRow {
    /// The remaining time until the key expires; `None` without a TTL.
    pub fn ttl(&self) -> Option<Duration> {
        (self.ttl_ms != 0).then(|| Duration::from_millis(self.ttl_ms))
    }

    pub(crate) fn with_ttl(&self) -> (KvRowRef<'_>, u64) {
        (self.borrow(), self.ttl_ms)
    }

    /// The row, borrowed and without its TTL.
    pub fn borrow(&self) -> KvRowRef<'_> {
        KvRowRef {
            key: &self.key,
            value: &self.value,
            flags: self.flags,
            create_index: self.create_index,
            modify_index: self.modify_index,
            lock_index: self.lock_index,
            session: &self.session,
        }
    }
}

impl KvRowRef<'_> {
    /// An owned copy of the row, without a TTL.
    pub fn to_row(self) -> KvRow {
        KvRow {
            key: Bytes::copy_from_slice(self.key),
            value: Bytes::copy_from_slice(self.value),
            flags: self.flags,
            create_index: self.create_index,
            modify_index: self.modify_index,
            lock_index: self.lock_index,
            session: Bytes::copy_from_slice(self.session),
            ttl_ms: 0,
        }
    }

    /// Upper estimate of the row's size in a reply, bytes. Used to split long replies into pieces.
    pub fn wire_bytes(&self) -> usize {
        /// Table, offsets, lengths and padding around a row's bytes.
        const ROW_OVERHEAD_BYTES: usize = 80;
        ROW_OVERHEAD_BYTES + self.key.len() + self.value.len() + self.session.len()
    }
}

/// The body of a reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReplyBody {
    /// A write was applied.
    Written {
        /// Consul's result: `false` for a cas, acquire or release that did not take effect.
        ok: bool,
        /// Raft index of the write.
        index: Index,
        /// The key's modify index if a put has changed nothing, and otherwise 0.
        kept_index: Index,
    },
    /// Rows of a get (0 or 1) or a list.
    Rows(Vec<KvRow>),
    /// Key names.
    Keys(Vec<Bytes>),
    /// The request failed.
    Failed(Failure),
    /// Status.
    Status(Box<ClusterStatus>),
    /// The result of a transaction.
    Txn(TxnResult),
    /// A JSON result, or with [`Reply::more`] the next piece of one.
    Document(Bytes),
    /// The changes for a watch.
    Changes(KvChanges),
    /// The number of keys in a range.
    Count(u64),
}

/// One answer, or with `more` one piece of a long one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reply {
    /// `X-Consul-Index`.
    pub index: Index,
    /// `X-Consul-KnownLeader`.
    pub known_leader: bool,
    /// `X-Consul-LastContact`, milliseconds.
    pub last_contact_ms: u64,
    /// Further pieces follow under the same request id.
    pub more: bool,
    /// ACLs may have hidden rows. For keys, this follows from the rules of the caller's token alone.
    pub filtered: bool,
    /// The token's rules allow no key under the prefix of a listing. The anonymous token gets this mark too.
    pub nothing_readable: bool,
    /// The answer.
    pub body: ReplyBody,
}

/// A reply without its body.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReplyMeta {
    /// `X-Consul-Index`.
    pub index: Index,
    /// `X-Consul-KnownLeader`.
    pub known_leader: bool,
    /// `X-Consul-LastContact`, milliseconds.
    pub last_contact_ms: u64,
    /// Further pieces follow under the same request id.
    pub more: bool,
    /// As [`Reply::filtered`].
    pub filtered: bool,
    /// As [`Reply::nothing_readable`].
    pub nothing_readable: bool,
}

type Body = (fb::ReplyBody, WIPOffset<UnionWIPOffset>);

impl Reply {
    /// Verifies and reads a reply; byte fields are slices of `bytes`.
    pub fn decode(bytes: &Bytes) -> Result<Self, WireError> {
        let reply = codec::root::<fb::Reply>(WHAT, bytes)?;
        Ok(Self {
            index: codec::index(WHAT, reply.index())?,
            known_leader: reply.known_leader(),
            last_contact_ms: reply.last_contact_ms(),
            more: reply.more(),
            filtered: reply.filtered(),
            nothing_readable: reply.nothing_readable(),
            body: ReplyBody::read(bytes, &reply)?,
        })
    }

    /// Encodes a reply.
    pub fn encode(&self) -> Bytes {
        codec::encoded(|builder| self.build(builder))
    }

    /// Appends a complete Reply frame to `out`. Allocates only for lists.
    ///
    /// # Panics
    ///
    /// If it is longer than [`limits::FRAME_BYTES_MAX`]: long answers go out in pieces.
    pub fn encode_frame(&self, shard: ShardId, request: RequestId, out: &mut BytesMut) {
        let head = FrameHead::new(FrameKind::Reply, shard, request);
        if let Some(payload) = written::encode(self) {
            return head.encode(&payload, std::iter::empty(), out);
        }
        codec::with_scratch(|builder| {
            self.build(builder);
            head.encode(builder.finished_data(), std::iter::empty(), out);
        });
    }

    /// The reply's fields other than the body.
    pub fn meta(&self) -> ReplyMeta {
        ReplyMeta {
            index: self.index,
            known_leader: self.known_leader,
            last_contact_ms: self.last_contact_ms,
            more: self.more,
            filtered: self.filtered,
            nothing_readable: self.nothing_readable,
        }
    }

    fn build(&self, builder: &mut Builder) {
        let body = self.body.build(builder);
        finish(builder, &self.meta(), body);
    }
}

/// Appends a complete Reply frame with these rows to `out`, encoding them from where they are stored. None has a TTL.
///
/// # Panics
///
/// If it is longer than [`limits::FRAME_BYTES_MAX`]: cut long answers into pieces of about
/// [`limits::REPLY_BYTES_MAX`] by [`KvRowRef::wire_bytes`].
pub fn encode_rows_reply<'r>(
    shard: ShardId,
    request: RequestId,
    meta: &ReplyMeta,
    rows: impl IntoIterator<Item = KvRowRef<'r>>,
    out: &mut BytesMut,
) {
    let rows = rows.into_iter().map(|row| (row, 0));
    encode_rows_reply_with_ttls(shard, request, meta, rows, out);
}

/// As [`encode_rows_reply`], for rows that each come with their [`KvRow::ttl_ms`].
pub fn encode_rows_reply_with_ttls<'r>(
    shard: ShardId,
    request: RequestId,
    meta: &ReplyMeta,
    rows: impl IntoIterator<Item = (KvRowRef<'r>, u64)>,
    out: &mut BytesMut,
) {
    codec::with_scratch(|builder| {
        let body = build_rows(builder, rows.into_iter());
        finish(builder, meta, body);
        let head = FrameHead::new(FrameKind::Reply, shard, request);
        head.encode(builder.finished_data(), std::iter::empty(), out);
    });
}

fn finish(builder: &mut Builder, meta: &ReplyMeta, (body_type, body): Body) {
    let args = fb::ReplyArgs {
        index: meta.index.0,
        known_leader: meta.known_leader,
        last_contact_ms: meta.last_contact_ms,
        more: meta.more,
        body_type,
        body: Some(body),
        filtered: meta.filtered,
        nothing_readable: meta.nothing_readable,
    };
    let reply = fb::Reply::create(builder, &args);
    builder.finish_minimal(reply);
}

fn build_rows<'r>(builder: &mut Builder, rows: impl Iterator<Item = (KvRowRef<'r>, u64)>) -> Body {
    let rows = Some(build_row_list(builder, rows));
    let rows = fb::Rows::create(builder, &fb::RowsArgs { rows });
    (fb::ReplyBody::Rows, rows.as_union_value())
}

/// A list of row tables.
type RowList = Vector<'static, ForwardsUOffset<fb::KvRow<'static>>>;

/// Builds rows, each with its [`KvRow::ttl_ms`].
pub(crate) fn build_row_list<'r>(
    builder: &mut Builder,
    rows: impl Iterator<Item = (KvRowRef<'r>, u64)>,
) -> WIPOffset<RowList> {
    let rows: Vec<_> = rows
        .map(|(row, ttl_ms)| put_row(builder, row, ttl_ms))
        .collect();
    builder.create_vector(&rows)
}

pub(crate) fn put_row(
    builder: &mut Builder,
    row: KvRowRef<'_>,
    ttl_ms: u64,
) -> WIPOffset<fb::KvRow<'static>> {
    let session = codec::put_some(builder, row.session);
    let args = fb::KvRowArgs {
        key: Some(codec::put(builder, row.key)),
        value: Some(codec::put(builder, row.value)),
        flags: row.flags,
        create_index: row.create_index.0,
        modify_index: row.modify_index.0,
        lock_index: row.lock_index,
        session,
        ttl_ms,
    };
    fb::KvRow::create(builder, &args)
}

impl ReplyBody {
    fn read(bytes: &Bytes, reply: &fb::Reply<'_>) -> Result<Self, WireError> {
        if let Some(written) = reply.body_as_written() {
            return Ok(Self::Written {
                ok: written.ok(),
                index: codec::index(WHAT, written.index())?,
                kept_index: codec::index(WHAT, written.kept_index())?,
            });
        }
        if let Some(rows) = reply.body_as_rows() {
            return KvRow::read_all(bytes, rows.rows()).map(Self::Rows);
        }
        if let Some(keys) = reply.body_as_keys() {
            let keys = codec::elements(WHAT, bytes, keys.keys(), KEY_NAME_BYTES_MIN)?;
            let keys = keys.map(|name| codec::shared(bytes, name.key()));
            return Ok(Self::Keys(keys.collect()));
        }
        if let Some(failed) = reply.body_as_failed() {
            return Failure::read(&failed).map(Self::Failed);
        }
        if let Some(status) = reply.body_as_cluster_status() {
            return ClusterStatus::read(&status).map(|status| Self::Status(status.into()));
        }
        if let Some(result) = reply.body_as_txn_result() {
            return TxnResult::read(bytes, &result).map(Self::Txn);
        }
        if let Some(document) = reply.body_as_document() {
            return Ok(Self::Document(codec::shared(bytes, document.json())));
        }
        if let Some(changes) = reply.body_as_kv_changes() {
            return KvChanges::read(bytes, &changes).map(Self::Changes);
        }
        if let Some(count) = reply.body_as_count() {
            return Ok(Self::Count(count.count()));
        }
        let why = format_args!("unknown body {}", reply.body_type().0);
        Err(codec::malformed(WHAT, why))
    }

    fn build(&self, builder: &mut Builder) -> Body {
        match self {
            Self::Written {
                ok,
                index,
                kept_index,
            } => {
                let args = fb::WrittenArgs {
                    ok: *ok,
                    index: index.0,
                    kept_index: kept_index.0,
                };
                let written = fb::Written::create(builder, &args);
                (fb::ReplyBody::Written, written.as_union_value())
            }
            Self::Rows(rows) => build_rows(builder, rows.iter().map(KvRow::with_ttl)),
            Self::Keys(keys) => {
                let names: Vec<_> = keys
                    .iter()
                    .map(|key| {
                        let key = Some(codec::put(builder, key));
                        fb::KeyName::create(builder, &fb::KeyNameArgs { key })
                    })
                    .collect();
                let keys = Some(builder.create_vector(&names));
                let keys = fb::Keys::create(builder, &fb::KeysArgs { keys });
                (fb::ReplyBody::Keys, keys.as_union_value())
            }
            Self::Failed(failure) => {
                let failed = failure.build(builder);
                (fb::ReplyBody::Failed, failed.as_union_value())
            }
            Self::Status(status) => {
                let status = status.build(builder);
                (fb::ReplyBody::ClusterStatus, status.as_union_value())
            }
            Self::Txn(result) => {
                let result = result.build(builder);
                (fb::ReplyBody::TxnResult, result.as_union_value())
            }
            Self::Document(json) => {
                let json = Some(codec::put(builder, json));
                let document = fb::Document::create(builder, &fb::DocumentArgs { json });
                (fb::ReplyBody::Document, document.as_union_value())
            }
            Self::Changes(changes) => (fb::ReplyBody::KvChanges, changes.build(builder)),
            Self::Count(count) => {
                let count = fb::Count::create(builder, &fb::CountArgs { count: *count });
                (fb::ReplyBody::Count, count.as_union_value())
            }
        }
    }
}

impl KvRow {
    pub(crate) fn read_all<'a>(
        bytes: &Bytes,
        rows: Option<Vector<'a, ForwardsUOffset<fb::KvRow<'a>>>>,
    ) -> Result<Vec<Self>, WireError> {
        let rows = codec::elements(WHAT, bytes, rows, ROW_BYTES_MIN)?;
        rows.map(|row| Self::read(bytes, &row)).collect()
    }

    pub(crate) fn read(bytes: &Bytes, row: &fb::KvRow<'_>) -> Result<Self, WireError> {
        Ok(Self {
            key: codec::shared(bytes, row.key()),
            value: codec::shared(bytes, row.value()),
            flags: row.flags(),
            create_index: codec::index(WHAT, row.create_index())?,
            modify_index: codec::index(WHAT, row.modify_index())?,
            lock_index: row.lock_index(),
            session: codec::shared(bytes, row.session()),
            ttl_ms: row.ttl_ms(),
        })
    }
}

impl Failure {
    fn read(failed: &fb::Failed<'_>) -> Result<Self, WireError> {
        let kind = FailureKind::from_number(failed.kind());
        let message = codec::text("message", failed.message(), limits::MESSAGE_BYTES_MAX)?;
        Ok(Self {
            kind,
            refusal: RefusalCode::received(kind, failed.refusal()),
            message,
            leader: codec::text("leader", failed.leader(), limits::ADDRESS_BYTES_MAX)?,
            retry_after_ms: failed.retry_after_ms(),
        })
    }

    fn build(&self, builder: &mut Builder) -> WIPOffset<fb::Failed<'static>> {
        let message = codec::cut(&self.message, limits::MESSAGE_BYTES_MAX);
        let args = fb::FailedArgs {
            kind: self.kind as u8,
            message: Some(builder.create_string(message)),
            leader: Some(builder.create_string(&self.leader)),
            retry_after_ms: self.retry_after_ms,
            refusal: if self.kind.has_refusal() {
                self.refusal as u8
            } else {
                0
            },
        };
        fb::Failed::create(builder, &args)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A list of offsets to one shared row is a valid flatbuffer: four bytes on the wire would
    /// become a row of over a hundred in memory. One long row beside it keeps the verifier calm.
    #[test]
    fn rows_that_share_one_table_are_refused() {
        let shared = |rows: usize| {
            codec::encoded(|builder| {
                let args = fb::KvRowArgs {
                    value: Some(codec::put(builder, &vec![0; 8 * rows])),
                    ..fb::KvRowArgs::default()
                };
                let long = fb::KvRow::create(builder, &args);
                let empty = fb::KvRow::create(builder, &fb::KvRowArgs::default());
                let mut list = vec![empty; rows];
                list.push(long);
                let rows = Some(builder.create_vector(&list));
                let rows = fb::Rows::create(builder, &fb::RowsArgs { rows });
                let body = (fb::ReplyBody::Rows, rows.as_union_value());
                finish(builder, &ReplyMeta::default(), body);
            })
        };
        assert!(Reply::decode(&shared(1)).is_ok());
        let error = Reply::decode(&shared(10_000)).unwrap_err().to_string();
        assert!(error.contains("10001 elements do not fit"), "{error}");
    }
}
