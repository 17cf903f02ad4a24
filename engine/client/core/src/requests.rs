//! Encodes requests as frames and converts replies to results.
//!
//! Requests are validated before they are sent: one that a server would reject costs no round trip, and
//! one that would not fit into a frame never reaches the encoder.

use bytes::{Bytes, BytesMut};
use curia_wire::{
    ClusterStatus, Command, Failure, FailureKind, Frame, FrameKind, Index, KeyOp, KeyRead,
    KvCommand, KvRange, KvRow, KvVerb, Placement, Query, QueryBody, ReadMode, Reply, ReplyBody,
    RequestId, ShardId, Token, TxnErrorCode, TxnOps, Wait, encode_propose_frame, limits, texts,
};

use crate::ClientError;

/// A write that is durable on a quorum and applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Written {
    /// `false` for a cas or a transaction that did not take effect.
    pub ok: bool,
    /// The write's client index, which the rows that it changed get as their modify index. A put of the same value and
    /// flags leaves the row's older index, so take the index for a check-and-set from a read.
    pub index: Index,
}

/// The result of a read, and its freshness.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Read<T> {
    /// The result.
    pub value: T,
    /// `X-Consul-Index` of what was read.
    pub index: Index,
    /// Whether rows were left out that the token may not see.
    pub filtered: bool,
    /// Whether the answering server knew a leader.
    pub known_leader: bool,
    /// How long ago the answering server last heard of the leader, milliseconds; 0 from the leader.
    pub last_contact_ms: u64,
}

/// How to write a key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PutOptions {
    /// Opaque number kept with the value.
    pub flags: u64,
    /// Write only if the modify index is this one; 0: only if the key does not exist.
    pub cas: Option<Index>,
}

/// A request that can be encoded as a frame once it has an id.
pub trait Request {
    /// Whether the request may change the state.
    const IS_WRITE: bool;
    /// The shard that its frame names.
    fn shard(&self) -> ShardId;
    /// An upper bound on the frame's size, bytes.
    fn bytes(&self) -> usize;
    /// Appends the request's frame, including `token`, to `out`.
    fn encode(&self, request: RequestId, token: &Token, out: &mut BytesMut);
}

/// Header and tables around a request's own bytes.
const FRAME_OVERHEAD_BYTES: usize = 160;

/// Longest encoded query. A server closes the connection at a longer frame, with all requests in flight.
const QUERY_BYTES_MAX: usize =
    limits::CLIENT_FRAME_BYTES_MAX - FRAME_OVERHEAD_BYTES - limits::TOKEN_BYTES_MAX;

/// A KV write.
pub struct Write<'a> {
    shard: ShardId,
    command: KvCommand<'a>,
}

impl<'a> Write<'a> {
    /// A checked write, for a cluster with this placement.
    pub fn new(command: KvCommand<'a>, placement: &Placement) -> Result<Self, ClientError> {
        let tree = command.verb == KvVerb::DeleteTree;
        at_most("key", command.key.len(), limits::KEY_BYTES_MAX)?;
        at_most("value", command.value.len(), limits::VALUE_BYTES_MAX)?;
        if command.key.is_empty() && !tree {
            return Err(ClientError::Invalid("the key is empty".into()));
        }
        let shard = placement.shard_of(command.key);
        Ok(Self { shard, command })
    }
}

impl Request for Write<'_> {
    const IS_WRITE: bool = true;

    fn shard(&self) -> ShardId {
        self.shard
    }

    fn bytes(&self) -> usize {
        FRAME_OVERHEAD_BYTES + self.command.key.len() + self.command.value.len()
    }

    fn encode(&self, request: RequestId, token: &Token, out: &mut BytesMut) {
        encode_propose_frame(self.shard, request, &self.command, token, out);
    }
}

/// An encoded command or query.
pub struct Encoded<const WRITE: bool> {
    shard: ShardId,
    payload: Bytes,
}

impl Encoded<true> {
    pub fn command(shard: ShardId, command: Bytes) -> Result<Self, ClientError> {
        at_most("command", command.len(), limits::COMMAND_BYTES_MAX)?;
        Ok(Self {
            shard,
            payload: command,
        })
    }
}

impl Encoded<false> {
    /// A checked query, for a cluster with this placement.
    pub fn query(query: &Query, placement: &Placement) -> Result<Self, ClientError> {
        let shard = match &query.body {
            QueryBody::KvGet { key } => {
                if key.is_empty() {
                    return Err(ClientError::Invalid("the key is empty".into()));
                }
                at_most("key", key.len(), limits::KEY_BYTES_MAX)?;
                placement.shard_of(key)
            }
            QueryBody::KvList { prefix, .. }
            | QueryBody::KvKeys { prefix, .. }
            | QueryBody::KvWatch { prefix, .. } => {
                at_most("prefix", prefix.len(), limits::KEY_BYTES_MAX)?;
                // The server reads all shards for a prefix that spans them.
                placement.shard_of(prefix)
            }
            QueryBody::KvRange(range) => {
                at_most("prefix", range.prefix.len(), limits::KEY_BYTES_MAX)?;
                check_bounds(range)?;
                placement.shard_of(&range.prefix)
            }
            // Records live in the system shard.
            QueryBody::Status | QueryBody::Record(_) => ShardId(0),
            // The server checks that the other keys are in the same shard.
            QueryBody::Txn(command) => match Command::decode(command) {
                Ok(Command::Txn(ops)) => {
                    (ops.iter().next()).map_or(ShardId(0), |op| placement.shard_of(op.key))
                }
                _ => ShardId(0),
            },
        };
        let payload = query.encode();
        at_most("query", payload.len(), QUERY_BYTES_MAX)?;
        Ok(Self { shard, payload })
    }

    /// The same query for the part that `shard` has.
    #[must_use]
    pub fn of_shard(self, shard: ShardId) -> Self {
        Self { shard, ..self }
    }
}

impl<const WRITE: bool> Request for Encoded<WRITE> {
    const IS_WRITE: bool = WRITE;

    fn shard(&self) -> ShardId {
        self.shard
    }

    fn bytes(&self) -> usize {
        FRAME_OVERHEAD_BYTES + self.payload.len()
    }

    fn encode(&self, request: RequestId, token: &Token, out: &mut BytesMut) {
        let frame = Frame {
            kind: if WRITE {
                FrameKind::Propose
            } else {
                FrameKind::Query
            },
            shard: self.shard,
            request,
            flags: 0,
            payload: self.payload.clone(),
            blob: Bytes::copy_from_slice(token.expose().as_bytes()),
        };
        frame.encode(out);
    }
}

/// Refuses more than `max` bytes.
pub fn at_most(what: &str, found: usize, max: usize) -> Result<(), ClientError> {
    if found > max {
        let why = format!("the {what} has {found} bytes; the limit is {max}");
        return Err(ClientError::Invalid(why));
    }
    Ok(())
}

/// Refuses a bound that is longer than any key.
pub fn check_bounds(range: &KvRange) -> Result<(), ClientError> {
    at_most(
        "start of the range",
        range.start.len(),
        limits::BOUND_BYTES_MAX,
    )?;
    at_most("end of the range", range.end.len(), limits::BOUND_BYTES_MAX)
}

/// Builds a `Set` or `Cas` command.
pub fn set<'a>(key: &'a [u8], value: &'a [u8], options: PutOptions) -> KvCommand<'a> {
    let verb = if options.cas.is_some() {
        KvVerb::Cas
    } else {
        KvVerb::Set
    };
    KvCommand {
        verb,
        key,
        value,
        flags: options.flags,
        index: options.cas.map_or(0, |index| index.0),
        session: &[],
    }
}

pub fn delete(verb: KvVerb, key: &[u8], index: Index) -> KvCommand<'_> {
    KvCommand {
        verb,
        key,
        value: &[],
        flags: 0,
        index: index.0,
        session: &[],
    }
}

/// Builds the transaction that deletes a key only if it exists with this modify index.
pub fn take(key: &[u8], index: Index, placement: &Placement) -> Result<Encoded<true>, ClientError> {
    let shard = Write::new(delete(KvVerb::Delete, key, index), placement)?.shard;
    let check = KeyRead::CheckIndex {
        key,
        expected: index,
    };
    let remove = KeyOp::Delete {
        key,
        expected: None,
    };
    let ops = [check.into(), remove.into()];
    Encoded::command(shard, Command::Txn(TxnOps::new(&ops)).encode())
}

/// The result of [`take`]. A denial is an error, or it would look as if another caller had been first.
pub fn taken(reply: Reply) -> Result<Written, ClientError> {
    if let ReplyBody::Txn(result) = &reply.body
        && let Some(error) = result.errors.first()
        && error.code == TxnErrorCode::PermissionDenied
    {
        return Err(Failure::new(FailureKind::Forbidden, &*error.what).into());
    }
    written(reply)
}

/// Refuses the empty prefix for a recursive delete, because it is most likely a variable that was never set.
pub fn check_deleted_prefix(prefix: &[u8]) -> Result<(), ClientError> {
    if prefix.is_empty() {
        let why =
            "the prefix is empty, which matches every key: to delete all keys, use `delete_all`";
        return Err(ClientError::Invalid(why.into()));
    }
    Ok(())
}

/// Builds the query for one key.
pub fn get(key: &[u8], mode: ReadMode) -> Query {
    query(
        mode,
        QueryBody::KvGet {
            key: Bytes::copy_from_slice(key),
        },
    )
}

pub fn list(prefix: &[u8], mode: ReadMode) -> Query {
    let body = QueryBody::KvList {
        prefix: Bytes::copy_from_slice(prefix),
        start_after: Bytes::new(),
        limit: 0,
    };
    query(mode, body)
}

pub fn keys(prefix: &[u8], separator: &[u8], mode: ReadMode) -> Query {
    let body = QueryBody::KvKeys {
        prefix: Bytes::copy_from_slice(prefix),
        separator: Bytes::copy_from_slice(separator),
        start_after: Bytes::new(),
        limit: 0,
    };
    query(mode, body)
}

pub fn status() -> Query {
    query(ReadMode::Stale, QueryBody::Status)
}

/// Builds a query that does not wait.
pub fn query(mode: ReadMode, body: QueryBody) -> Query {
    Query {
        mode,
        min_index: Index(0),
        wait: Wait::default(),
        body,
    }
}

/// The result of a write. The session has checked that the reply is a write reply.
pub fn written(reply: Reply) -> Result<Written, ClientError> {
    let index = reply.index;
    match reply.body {
        ReplyBody::Txn(result) => Ok(Written {
            ok: result.errors.is_empty(),
            index,
        }),
        ReplyBody::Document(json) => Ok(Written {
            ok: !json.starts_with(texts::FAILED_TXN),
            index,
        }),
        ReplyBody::Written { ok, index, .. } => Ok(Written { ok, index }),
        ReplyBody::Failed(failure) => Err(failure.into()),
        _ => Err(unexpected_reply()),
    }
}

fn read<T>(reply: Reply, value: T) -> Read<T> {
    Read {
        value,
        index: reply.index,
        filtered: reply.filtered,
        known_leader: reply.known_leader,
        last_contact_ms: reply.last_contact_ms,
    }
}

pub fn rows(mut reply: Reply) -> Result<Read<Vec<KvRow>>, ClientError> {
    match &mut reply.body {
        ReplyBody::Rows(rows) => {
            let rows = std::mem::take(rows);
            Ok(read(reply, rows))
        }
        _ => Err(unexpected_reply()),
    }
}

pub fn row(reply: Reply) -> Result<Read<Option<KvRow>>, ClientError> {
    let mut rows = rows(reply)?;
    Ok(Read {
        value: rows.value.pop(),
        index: rows.index,
        filtered: rows.filtered,
        known_leader: rows.known_leader,
        last_contact_ms: rows.last_contact_ms,
    })
}

pub fn names(mut reply: Reply) -> Result<Read<Vec<Bytes>>, ClientError> {
    match &mut reply.body {
        ReplyBody::Keys(keys) => {
            let keys = std::mem::take(keys);
            Ok(read(reply, keys))
        }
        _ => Err(unexpected_reply()),
    }
}

pub fn cluster(reply: Reply) -> Result<ClusterStatus, ClientError> {
    match reply.body {
        ReplyBody::Status(status) => Ok(*status),
        _ => Err(unexpected_reply()),
    }
}

/// The error for a reply whose type does not match the request.
pub fn unexpected_reply() -> ClientError {
    ClientError::Invalid("the server's reply does not match the request".into())
}
