//! An operation on keys as a sum type, and the check of its limits.
//!
//! Every encoding gives each verb all fields: a [`TxnOp`]. Code that builds or applies an operation uses [`KeyOp`]
//! instead, whose variants have only the fields that count. [`TxnOp::check`] leads from the fields to the operation, so
//! HTTP, both decoders and the client enforce the same limits.

use crate::{
    Addition, Index, KeyRange, KvVerb, Ttl, TxnArgs, TxnOp, TxnVerb, WireError, codec, limits,
};

/// What a write stores.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KvPair<'a> {
    /// The key.
    pub key: &'a [u8],
    /// Its value.
    pub value: &'a [u8],
    /// Opaque flags set by the client.
    pub flags: u64,
}

impl<'a> KvPair<'a> {
    /// A pair with the flags 0.
    pub const fn new(key: &'a [u8], value: &'a [u8]) -> Self {
        let flags = 0;
        Self { key, value, flags }
    }
}

/// One operation of a transaction. If its condition does not hold, the transaction fails.
///
/// `expected` is the modify index that the key must have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum KeyOp<'a> {
    /// Writes a key, and removes its TTL. With an `expected` of 0, the key must not exist.
    Put {
        pair: KvPair<'a>,
        expected: Option<Index>,
    },
    /// As [`Self::Put`], and sets or keeps the TTL.
    PutWithTtl {
        pair: KvPair<'a>,
        expected: Option<Index>,
        ttl: Ttl,
    },
    /// Removes a key, if it exists.
    Delete {
        key: &'a [u8],
        expected: Option<Index>,
    },
    /// Removes every key that starts with `prefix`.
    DeleteTree { prefix: &'a [u8] },
    /// Writes a key that `session` then holds.
    Lock { pair: KvPair<'a>, session: &'a [u8] },
    /// Writes and releases a key that `session` holds.
    Unlock { pair: KvPair<'a>, session: &'a [u8] },
    /// Sets, restarts or removes the TTL of a key that exists, and changes no index.
    Expire { key: &'a [u8], ttl: Ttl },
    /// Adds to the key's decimal value. Its row has the sum as its value.
    Add { key: &'a [u8], addition: Addition },
    /// Writes a new key, which is that of `pair` and a suffix that sorts in commit order.
    Append { pair: KvPair<'a>, ttl: Ttl },
    /// Changes nothing.
    Read(KeyRead<'a>),
}

/// An operation that changes nothing, and so needs no entry in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum KeyRead<'a> {
    /// The row of a key; fails where there is none.
    Get { key: &'a [u8] },
    /// The row of a key, or an empty one.
    GetOrEmpty { key: &'a [u8] },
    /// All rows under a prefix.
    GetTree { prefix: &'a [u8] },
    /// The rows under a prefix within a range.
    GetRange {
        prefix: &'a [u8],
        range: KeyRange<'a>,
    },
    /// Fails unless the key's modify index is `expected`.
    CheckIndex { key: &'a [u8], expected: Index },
    /// Fails unless `session` holds the key.
    CheckSession { key: &'a [u8], session: &'a [u8] },
    /// Fails if the key exists.
    CheckNotExists { key: &'a [u8] },
}

impl<'a> TxnOp<'a> {
    /// The operation that the fields describe, if it is within the limits.
    ///
    /// It drops the fields that the verb ignores, which old logs have. It accepts an empty key and any value, because
    /// the rules for those depend on the protocol and the configuration. A logged transaction with records is checked when
    /// it is applied, so the order of the checks is part of its outcome.
    #[inline(always)]
    pub fn check(&self) -> Result<KeyOp<'a>, InvalidOp> {
        Part::Key.check(self.key.len())?;
        if !matches!(self.args, TxnArgs::None) && !self.verb.has_args() {
            return Err(InvalidOp::WrongArgs);
        }
        let key = self.key;
        let value = self.value;
        let flags = self.flags;
        let pair = KvPair { key, value, flags };
        let prefix = key;
        let session = self.session;
        let expected = Index(self.index);
        let put = |expected| KeyOp::Put { pair, expected };
        let put_with_ttl = |expected, ttl| KeyOp::PutWithTtl {
            pair,
            expected,
            ttl,
        };
        let delete = |expected| KeyOp::Delete { key, expected };
        let op = match self.verb {
            TxnVerb::Kv(KvVerb::Set) => put(None),
            TxnVerb::Kv(KvVerb::Cas) => put(Some(expected)),
            TxnVerb::SetTtl => put_with_ttl(None, self.ttl()?.check()?),
            TxnVerb::CasTtl => put_with_ttl(Some(expected), self.ttl()?.check()?),
            TxnVerb::Kv(KvVerb::Delete) => delete(None),
            TxnVerb::Kv(KvVerb::DeleteCas) => delete(Some(expected)),
            TxnVerb::Kv(KvVerb::DeleteTree) => KeyOp::DeleteTree { prefix },
            TxnVerb::Kv(KvVerb::Lock) => KeyOp::Lock { pair, session },
            TxnVerb::Kv(KvVerb::Unlock) => KeyOp::Unlock { pair, session },
            TxnVerb::Expire => match self.ttl()?.check()? {
                Ttl::Keep => return Err(InvalidOp::ExpireKeepsTtl),
                ttl => KeyOp::Expire { key, ttl },
            },
            TxnVerb::Add => {
                let TxnArgs::Add(addition) = self.args else {
                    return Err(InvalidOp::WrongArgs);
                };
                addition.ttl.check()?;
                KeyOp::Add { key, addition }
            }
            TxnVerb::Append => {
                let ttl = self.ttl()?;
                Part::AppendedKey.check(prefix.len() + limits::SEQUENCE_SUFFIX_BYTES)?;
                let ttl = ttl.check()?;
                KeyOp::Append { pair, ttl }
            }
            TxnVerb::Get => KeyOp::Read(KeyRead::Get { key }),
            TxnVerb::GetOrEmpty => KeyOp::Read(KeyRead::GetOrEmpty { key }),
            TxnVerb::GetTree => KeyOp::Read(KeyRead::GetTree { prefix }),
            TxnVerb::GetRange => {
                let TxnArgs::Range(range) = self.args else {
                    return Err(InvalidOp::WrongArgs);
                };
                range.check()?;
                KeyOp::Read(KeyRead::GetRange { prefix, range })
            }
            TxnVerb::CheckIndex => KeyOp::Read(KeyRead::CheckIndex { key, expected }),
            TxnVerb::CheckSession => KeyOp::Read(KeyRead::CheckSession { key, session }),
            TxnVerb::CheckNotExists => KeyOp::Read(KeyRead::CheckNotExists { key }),
        };
        Part::Session.check(session.len())?;
        Ok(op)
    }

    #[inline]
    fn ttl(&self) -> Result<Ttl, InvalidOp> {
        match self.args {
            TxnArgs::Ttl(ttl) => Ok(ttl),
            _ => Err(InvalidOp::WrongArgs),
        }
    }

    fn of_pair(verb: TxnVerb, pair: KvPair<'a>) -> Self {
        Self {
            value: pair.value,
            flags: pair.flags,
            ..Self::new(verb, pair.key)
        }
    }

    fn with_session(self, session: &'a [u8]) -> Self {
        Self { session, ..self }
    }

    fn with_args(self, args: TxnArgs<'a>) -> Self {
        Self { args, ..self }
    }

    /// Changes the verb to `conditional` if an index is expected.
    fn expecting(mut self, expected: Option<Index>, conditional: TxnVerb) -> Self {
        if let Some(Index(index)) = expected {
            self.verb = conditional;
            self.index = index;
        }
        self
    }
}

impl<'a> From<KeyOp<'a>> for TxnOp<'a> {
    #[inline]
    fn from(op: KeyOp<'a>) -> Self {
        use TxnVerb::Kv;
        match op {
            KeyOp::Put { pair, expected } => {
                Self::of_pair(Kv(KvVerb::Set), pair).expecting(expected, Kv(KvVerb::Cas))
            }
            KeyOp::PutWithTtl {
                pair,
                expected,
                ttl,
            } => Self::of_pair(TxnVerb::SetTtl, pair)
                .expecting(expected, TxnVerb::CasTtl)
                .with_args(TxnArgs::Ttl(ttl)),
            KeyOp::Delete { key, expected } => {
                Self::new(Kv(KvVerb::Delete), key).expecting(expected, Kv(KvVerb::DeleteCas))
            }
            KeyOp::DeleteTree { prefix } => Self::new(Kv(KvVerb::DeleteTree), prefix),
            KeyOp::Lock { pair, session } => {
                Self::of_pair(Kv(KvVerb::Lock), pair).with_session(session)
            }
            KeyOp::Unlock { pair, session } => {
                Self::of_pair(Kv(KvVerb::Unlock), pair).with_session(session)
            }
            KeyOp::Expire { key, ttl } => {
                Self::new(TxnVerb::Expire, key).with_args(TxnArgs::Ttl(ttl))
            }
            KeyOp::Add { key, addition } => {
                Self::new(TxnVerb::Add, key).with_args(TxnArgs::Add(addition))
            }
            KeyOp::Append { pair, ttl } => {
                Self::of_pair(TxnVerb::Append, pair).with_args(TxnArgs::Ttl(ttl))
            }
            KeyOp::Read(read) => read.into(),
        }
    }
}

impl<'a> From<KeyRead<'a>> for TxnOp<'a> {
    #[inline]
    fn from(read: KeyRead<'a>) -> Self {
        match read {
            KeyRead::Get { key } => Self::new(TxnVerb::Get, key),
            KeyRead::GetOrEmpty { key } => Self::new(TxnVerb::GetOrEmpty, key),
            KeyRead::GetTree { prefix } => Self::new(TxnVerb::GetTree, prefix),
            KeyRead::GetRange { prefix, range } => {
                Self::new(TxnVerb::GetRange, prefix).with_args(TxnArgs::Range(range))
            }
            KeyRead::CheckIndex { key, expected } => Self {
                index: expected.0,
                ..Self::new(TxnVerb::CheckIndex, key)
            },
            KeyRead::CheckSession { key, session } => {
                Self::new(TxnVerb::CheckSession, key).with_session(session)
            }
            KeyRead::CheckNotExists { key } => Self::new(TxnVerb::CheckNotExists, key),
        }
    }
}

/// Why an operation is invalid in any state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidOp {
    /// A part has so many bytes, which is over its limit.
    #[error("{} of {} bytes is over the limit of {}", .0.name(), .1, .0.bytes_max())]
    TooLong(Part, usize),
    /// A TTL of so many milliseconds is outside its limits.
    #[error("a TTL of {0} ms is out of range; use 1 s to 365 days")]
    TtlOutOfRange(u64),
    /// [`KeyOp::Expire`] has [`Ttl::Keep`].
    #[error("Expire cannot keep a TTL; give a duration, or 0 to remove it")]
    ExpireKeepsTtl,
    /// The [`TxnArgs`] are not those of the verb.
    #[error("the arguments are not those of the verb")]
    WrongArgs,
}

/// A part of an operation whose length has a limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    /// The key or the prefix.
    Key,
    /// The key that [`KeyOp::Append`] creates.
    AppendedKey,
    /// The session id, also of a verb that ignores it.
    Session,
    /// [`KeyRange::start`].
    Start,
    /// [`KeyRange::end`].
    End,
}

impl Part {
    /// Its greatest length, bytes.
    #[inline]
    pub const fn bytes_max(self) -> usize {
        match self {
            Self::Key | Self::AppendedKey => limits::KEY_BYTES_MAX,
            Self::Session => limits::SESSION_BYTES_MAX,
            Self::Start | Self::End => limits::BOUND_BYTES_MAX,
        }
    }

    const fn name(self) -> &'static str {
        match self {
            Self::Key => "key",
            Self::AppendedKey => "appended key",
            Self::Session => "session",
            Self::Start => "start",
            Self::End => "end",
        }
    }

    #[inline(always)]
    pub(crate) fn check(self, bytes: usize) -> Result<(), InvalidOp> {
        if bytes > self.bytes_max() {
            return Err(InvalidOp::TooLong(self, bytes));
        }
        Ok(())
    }
}

impl WireError {
    #[cold]
    pub(crate) fn of_op(invalid: InvalidOp) -> Self {
        match invalid {
            InvalidOp::TooLong(part, bytes) => Self::TooLarge {
                what: part.name(),
                found: bytes as u64,
                max: part.bytes_max() as u64,
            },
            other => codec::malformed(crate::txn::WHAT, other),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::verb::Field;

    /// The table of verbs, [`TxnOp::check`] and the conversion back agree on the fields of each verb.
    #[test]
    fn an_operation_has_exactly_the_fields_of_its_verb() {
        for (&verb, number) in TxnVerb::ALL.iter().zip(0..) {
            assert_eq!(verb.number(), number);
            let args = if verb.takes(Field::Range) {
                TxnArgs::Range(KeyRange {
                    start: b"a",
                    ..KeyRange::default()
                })
            } else if verb.takes(Field::Addition) {
                TxnArgs::Add(Addition::new(3))
            } else if verb.takes(Field::Ttl) {
                TxnArgs::Ttl(Ttl::Ms(2000))
            } else {
                TxnArgs::None
            };
            let given = TxnOp {
                verb,
                key: b"key",
                value: b"value",
                flags: 1,
                index: 2,
                session: b"session",
                args,
            };
            let op = given.check().expect("ignored fields are accepted");
            assert_eq!(matches!(op, KeyOp::Read(_)), verb.reads(), "{verb:?}");
            let kept = TxnOp::from(op);
            assert_eq!((kept.verb, kept.key, kept.args), (verb, given.key, args));
            assert_eq!(kept.ignored_field(), None, "{verb:?}");
            for (field, is_kept) in [
                (Field::Value, kept.value == given.value),
                (Field::Flags, kept.flags == given.flags),
                (Field::Index, kept.index == given.index),
                (Field::Session, kept.session == given.session),
            ] {
                assert_eq!(is_kept, verb.takes(field), "{verb:?} {field:?}");
            }
        }
    }
}
