//! Transactions on keys.

use std::{ops::RangeInclusive, time::Duration};

use curia_client_core::requests::{self, Encoded};
use curia_wire::{
    Addition, Command, Failure, FailureKind, Index, KeyOp, KeyRange, KeyRead, KvPair, KvRow,
    KvVerb, QueryBody, ReadMode, ReplyBody, Select, Ttl, TxnArgs, TxnError, TxnErrorCode, TxnOp,
    TxnOps, TxnVerb, limits, verb::Field,
};

use crate::{Client, Committed, Error, Lock, Range, Result, Session, error::unexpected_reply};

/// Operations that take effect together or not at all. With several shards, all keys must be in one.
///
/// ```no_run
/// # async fn example(client: curia_client::Client, lock: curia_client::Lock) -> curia_client::Result<()> {
/// use curia_client::Txn;
///
/// client.txn(Txn::new().check_lock(&lock).put("jobs/result", "done")).await?;
///
/// let hour = std::time::Duration::from_secs(3600);
/// let enqueue = Txn::new().add("jobs/count", 1).within(0..=100).append("jobs/queue/", "job").with_ttl(hour);
/// let committed = client.commit(enqueue).await?;
/// println!("{:?} jobs, the last at {:?}", committed.number(0), committed.row(1));
/// # Ok(()) }
/// ```
#[derive(Clone, Debug, Default)]
#[must_use = "a transaction does nothing until it is passed to `Client::txn`"]
pub struct Txn {
    ops: Vec<Op>,
    /// The first mistake in building it, which is reported when it is sent.
    mistake: Option<&'static str>,
}

/// A [`TxnOp`] that owns its bytes.
#[derive(Clone, Debug)]
struct Op {
    verb: TxnVerb,
    key: Vec<u8>,
    value: Vec<u8>,
    flags: u64,
    index: u64,
    session: Vec<u8>,
    /// Without the bounds of a range, which are `start` and `end`.
    args: TxnArgs<'static>,
    start: Vec<u8>,
    end: Vec<u8>,
}

impl Op {
    fn new(op: TxnOp<'_>) -> Self {
        let range = op.args.range();
        Self {
            verb: op.verb,
            key: op.key.to_vec(),
            value: op.value.to_vec(),
            flags: op.flags,
            index: op.index,
            session: op.session.to_vec(),
            args: with_bounds(op.args, b"", b""),
            start: range.start.to_vec(),
            end: range.end.to_vec(),
        }
    }

    fn checked(&self) -> Result<TxnOp<'_>> {
        let op = TxnOp {
            verb: self.verb,
            key: &self.key,
            value: &self.value,
            flags: self.flags,
            index: self.index,
            session: &self.session,
            args: with_bounds(self.args, &self.start, &self.end),
        };
        let checked = op.check().map_err(|why| Error::Invalid(why.to_string()))?;
        requests::at_most("value", op.value.len(), limits::VALUE_BYTES_MAX)?;
        match checked {
            KeyOp::Lock { pair, .. } => crate::lock::check_lock_key(pair.key)?,
            KeyOp::DeleteTree { prefix } => requests::check_deleted_prefix(prefix)?,
            _ => {}
        }
        Ok(op)
    }
}

fn with_bounds<'a>(args: TxnArgs<'_>, start: &'a [u8], end: &'a [u8]) -> TxnArgs<'a> {
    match args {
        TxnArgs::None => TxnArgs::None,
        TxnArgs::Ttl(ttl) => TxnArgs::Ttl(ttl),
        TxnArgs::Add(addition) => TxnArgs::Add(addition),
        TxnArgs::Range(KeyRange { reverse, limit, .. }) => TxnArgs::Range(KeyRange {
            start,
            end,
            reverse,
            limit,
        }),
    }
}

impl Txn {
    /// A transaction without operations.
    pub fn new() -> Self {
        Self::default()
    }

    /// Reads a key, and fails if it does not exist.
    pub fn get(self, key: impl AsRef<[u8]>) -> Self {
        self.and(KeyRead::Get { key: key.as_ref() })
    }

    /// Reads the rows whose keys begin with `prefix`.
    pub fn list(self, prefix: impl AsRef<[u8]>) -> Self {
        let prefix = prefix.as_ref();
        self.and(KeyRead::GetTree { prefix })
    }

    /// Reads the rows of a range.
    pub fn range(self, range: Range) -> Self {
        let query = range.to_query(Select::Rows);
        self.and(KeyRead::GetRange {
            prefix: &query.prefix,
            range: query.range(),
        })
    }

    /// Writes a key, and removes its TTL.
    pub fn put(self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Self {
        self.put_with_flags(key, value, 0)
    }

    /// Writes a key with a number that is stored beside its value.
    pub fn put_with_flags(
        self,
        key: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
        flags: u64,
    ) -> Self {
        let key = key.as_ref();
        let value = value.as_ref();
        self.and(KeyOp::Put {
            pair: KvPair { key, value, flags },
            expected: None,
        })
    }

    /// As [`Self::put`], and fails unless the key's modify index is `index`, or with index 0 unless it does not exist.
    pub fn cas(self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>, index: Index) -> Self {
        self.and(KeyOp::Put {
            pair: KvPair::new(key.as_ref(), value.as_ref()),
            expected: Some(index),
        })
    }

    /// As [`Client::add`].
    pub fn add(self, key: impl AsRef<[u8]>, delta: i64) -> Self {
        self.and(KeyOp::Add {
            key: key.as_ref(),
            addition: Addition::new(delta),
        })
    }

    /// Lets the preceding `add` fail unless its sum is within `bounds`.
    pub fn within(mut self, bounds: RangeInclusive<i64>) -> Self {
        let Some(TxnArgs::Add(addition)) = self.ops.last_mut().map(|op| &mut op.args) else {
            return self.mistaken("`within` must follow `add`");
        };
        addition.min = *bounds.start();
        addition.max = *bounds.end();
        self
    }

    /// As [`Client::append`].
    pub fn append(self, prefix: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Self {
        self.and(KeyOp::Append {
            pair: KvPair::new(prefix.as_ref(), value.as_ref()),
            ttl: Ttl::None,
        })
    }

    /// Lets the key of the preceding `put`, `cas`, `add` or `append` expire after `ttl`, from 1 s to 365 days.
    pub fn with_ttl(self, ttl: Duration) -> Self {
        match Ttl::from_duration(ttl) {
            Some(ttl) => self.set_ttl(ttl),
            None => self.mistaken("a TTL is out of range: use 1 s to 365 days"),
        }
    }

    /// Lets the preceding `put` or `cas` keep the deadline of its key.
    pub fn keep_ttl(self) -> Self {
        let verb = self.ops.last().map(|op| op.verb);
        if matches!(verb, Some(TxnVerb::Append | TxnVerb::Expire)) {
            return self.mistaken("`keep_ttl` must follow `put` or `cas`");
        }
        self.set_ttl(Ttl::Keep)
    }

    /// Sets or restarts the TTL of a key, and fails if the key does not exist.
    pub fn expire(self, key: impl AsRef<[u8]>, ttl: Duration) -> Self {
        self.remove_ttl(key).with_ttl(ttl)
    }

    /// Removes the TTL of a key, if it has one, and fails if the key does not exist.
    pub fn remove_ttl(self, key: impl AsRef<[u8]>) -> Self {
        self.and(KeyOp::Expire {
            key: key.as_ref(),
            ttl: Ttl::None,
        })
    }

    /// Deletes a key, if it exists.
    pub fn delete(self, key: impl AsRef<[u8]>) -> Self {
        self.and(KeyOp::Delete {
            key: key.as_ref(),
            expected: None,
        })
    }

    /// Deletes every key that begins with `prefix`, which must not be empty.
    pub fn delete_tree(self, prefix: impl AsRef<[u8]>) -> Self {
        let prefix = prefix.as_ref();
        self.and(KeyOp::DeleteTree { prefix })
    }

    /// Fails unless the key's modify index is `index`, or with index 0 unless the key does not exist.
    pub fn check(self, key: impl AsRef<[u8]>, index: Index) -> Self {
        let key = key.as_ref();
        self.and(match index {
            Index(0) => KeyRead::CheckNotExists { key },
            expected => KeyRead::CheckIndex { key, expected },
        })
    }

    /// Fails unless this lock is still held.
    pub fn check_lock(self, lock: &Lock) -> Self {
        self.and(KeyRead::CheckSession {
            key: lock.key(),
            session: lock.session_id().as_bytes(),
        })
    }

    /// Writes a key that `session` then holds, and fails if another session holds it.
    pub fn acquire(
        self,
        key: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
        session: &Session,
    ) -> Self {
        self.lock(key.as_ref(), value.as_ref(), 0, session.id())
    }

    pub(crate) fn lock(self, key: &[u8], value: &[u8], flags: u64, session: &str) -> Self {
        self.and(KeyOp::Lock {
            pair: KvPair { key, value, flags },
            session: session.as_bytes(),
        })
    }

    fn set_ttl(mut self, ttl: Ttl) -> Self {
        const MISPLACED: &str =
            "`with_ttl` and `keep_ttl` must follow `put`, `cas`, `add` or `append`";
        let Some(op) = self.ops.last_mut() else {
            return self.mistaken(MISPLACED);
        };
        op.verb = match op.verb {
            TxnVerb::Kv(KvVerb::Set) => TxnVerb::SetTtl,
            TxnVerb::Kv(KvVerb::Cas) => TxnVerb::CasTtl,
            verb if verb.takes(Field::Ttl) => verb,
            _ => return self.mistaken(MISPLACED),
        };
        op.args = match op.args {
            TxnArgs::Add(addition) => TxnArgs::Add(Addition { ttl, ..addition }),
            _ => TxnArgs::Ttl(ttl),
        };
        self
    }

    fn mistaken(mut self, why: &'static str) -> Self {
        self.mistake.get_or_insert(why);
        self
    }

    fn and<'a>(mut self, op: impl Into<TxnOp<'a>>) -> Self {
        self.ops.push(Op::new(op.into()));
        self
    }
}

impl Client {
    /// Applies a transaction, and returns the rows of its operations in their order. Only rows that are read have
    /// their values. A deletion, and a check that a key does not exist, have no row. [`Self::commit`] tells
    /// the operations apart.
    ///
    /// # Errors
    ///
    /// [`Error::Aborted`] names the operations that failed or were denied.
    pub async fn txn(&self, txn: Txn) -> Result<Vec<KvRow>> {
        Ok(self.apply(txn, Error::Aborted).await?.rows)
    }

    /// As [`Self::txn`], with the transaction's index and the result of each operation.
    ///
    /// # Errors
    ///
    /// [`Error::Aborted`] names the operations that failed. If ACLs deny any, the error is [`Error::Refused`].
    pub async fn commit(&self, txn: Txn) -> Result<Committed> {
        self.apply(txn, |errors| {
            let why = Error::Aborted(errors).to_string();
            Error::Refused(Failure::new(FailureKind::Forbidden, why))
        })
        .await
    }

    /// `denied` makes the error for operations that ACLs have denied.
    async fn apply(&self, txn: Txn, denied: fn(Vec<TxnError>) -> Error) -> Result<Committed> {
        if let Some(why) = txn.mistake {
            return Err(Error::Invalid(why.into()));
        }
        let ops = txn
            .ops
            .iter()
            .map(Op::checked)
            .collect::<Result<Vec<_>>>()?;
        let Some(first) = ops.first() else {
            return Ok(Committed::default());
        };
        let warnings = &self.settings().warnings;
        ops.iter().for_each(|op| warnings.check_key(op.key));
        let bytes = ops.iter().map(|op| op.key.len() + op.value.len()).sum();
        requests::at_most("transaction", bytes, limits::COMMAND_BYTES_MAX)?;
        let command = Command::Txn(TxnOps::new(&ops)).encode();
        Command::decode(&command).map_err(|why| Error::Invalid(why.to_string()))?;
        let reply = if ops.iter().all(|op| op.verb.reads()) {
            // A check against stale state would prove nothing.
            let mode = match self.mode {
                ReadMode::Stale => ReadMode::Default,
                mode => mode,
            };
            self.with_read_mode(mode)
                .query(QueryBody::Txn(command))
                .await?
        } else {
            let shard = self.placement().shard_of(first.key);
            self.request(&Encoded::command(shard, command)?).await?
        };
        if reply.filtered {
            warnings.once("ACLs hide rows of a transaction; the token needs key:read on them");
        }
        match reply.body {
            ReplyBody::Txn(result) if result.errors.is_empty() => Ok(Committed {
                index: reply.index,
                rows: result.rows,
                is_filtered: reply.filtered,
                counts: result.row_counts,
            }),
            ReplyBody::Txn(result) if result.errors[0].code == TxnErrorCode::PermissionDenied => {
                Err(denied(result.errors))
            }
            ReplyBody::Txn(result) => Err(Error::Aborted(result.errors)),
            _ => Err(unexpected_reply()),
        }
    }
}
