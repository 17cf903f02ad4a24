//! The arguments of the transaction verbs for TTLs, counters, sequences and ranges.
//!
//! They are a table of their own, which only these verbs have, so that other operations do not pay for them.

use std::time::Duration;

use flatbuffers::WIPOffset;

use crate::{
    InvalidOp, KeyRange, TxnVerb, WireError,
    codec::{self, Builder},
    generated::wire as fb,
    limits,
    table::Table,
    txn::WHAT,
    verb::Field,
};

/// What a write does to the TTL of its key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Ttl {
    /// The key has no TTL afterwards.
    #[default]
    None,
    /// The key keeps its deadline, if it has one.
    Keep,
    /// The key expires after so many milliseconds, from [`limits::KEY_TTL_MS_MIN`] to [`limits::KEY_TTL_MS_MAX`].
    Ms(u64),
}

impl Ttl {
    /// A TTL of `duration`, rounded up to milliseconds; `None` if it is outside the limits.
    pub fn from_duration(duration: Duration) -> Option<Self> {
        let shortest = Duration::from_millis(limits::KEY_TTL_MS_MIN);
        let longest = Duration::from_millis(limits::KEY_TTL_MS_MAX);
        let ms = duration.as_nanos().div_ceil(1_000_000) as u64;
        (shortest..=longest)
            .contains(&duration)
            .then_some(Self::Ms(ms))
    }

    #[inline]
    pub(crate) fn check(self) -> Result<Self, InvalidOp> {
        match self {
            Self::None | Self::Keep => Ok(self),
            Self::Ms(limits::KEY_TTL_MS_MIN..=limits::KEY_TTL_MS_MAX) => Ok(self),
            Self::Ms(ms) => Err(InvalidOp::TtlOutOfRange(ms)),
        }
    }
}

/// The arguments of [`TxnVerb::Add`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Addition {
    /// The number to add; it may be negative.
    pub delta: i64,
    /// The least result that is allowed; `i64::MIN` for no bound.
    pub min: i64,
    /// The greatest result that is allowed; `i64::MAX` for no bound.
    pub max: i64,
    /// What happens to the key's TTL.
    pub ttl: Ttl,
}

impl Addition {
    /// Adds `delta` without bounds, and keeps the TTL.
    pub const fn new(delta: i64) -> Self {
        Self {
            delta,
            min: i64::MIN,
            max: i64::MAX,
            ttl: Ttl::Keep,
        }
    }
}

/// The arguments of an operation beside its key, value, flags, index and session.
///
/// A decoded operation always has the variant of its verb.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TxnArgs<'a> {
    /// Of the verbs that Consul has.
    #[default]
    None,
    /// Of [`TxnVerb::SetTtl`], [`TxnVerb::CasTtl`], [`TxnVerb::Expire`] and [`TxnVerb::Append`].
    Ttl(Ttl),
    /// Of [`TxnVerb::Add`].
    Add(Addition),
    /// Of [`TxnVerb::GetRange`].
    Range(KeyRange<'a>),
}

impl<'a> TxnArgs<'a> {
    /// The TTL argument; [`Ttl::None`] if there is none.
    pub fn ttl(&self) -> Ttl {
        match *self {
            Self::Ttl(ttl) | Self::Add(Addition { ttl, .. }) => ttl,
            Self::None | Self::Range(_) => Ttl::None,
        }
    }

    /// The addition; that of 0 if there is none.
    pub fn addition(&self) -> Addition {
        match *self {
            Self::Add(addition) => addition,
            _ => Addition::new(0),
        }
    }

    /// The range; all keys in ascending order if there is none.
    pub fn range(&self) -> KeyRange<'a> {
        match *self {
            Self::Range(range) => range,
            _ => KeyRange::default(),
        }
    }

    #[cold]
    pub(crate) fn build(&self, builder: &mut Builder) -> WIPOffset<fb::TxnArgs<'static>> {
        let Addition {
            delta, min, max, ..
        } = self.addition();
        let range = self.range();
        let args = fb::TxnArgsArgs {
            ttl_ms: match self.ttl() {
                Ttl::Ms(ms) => ms,
                Ttl::None | Ttl::Keep => 0,
            },
            keep_ttl: self.ttl() == Ttl::Keep,
            delta,
            min,
            max,
            start: codec::put_some(builder, range.start),
            end: codec::put_some(builder, range.end),
            reverse: range.reverse,
            limit: range.limit,
        };
        fb::TxnArgs::create(builder, &args)
    }
}

/// The fields of the arguments' table.
pub(crate) struct ArgsFields<'a> {
    ttl_ms: u64,
    keep_ttl: bool,
    delta: i64,
    min: i64,
    max: i64,
    range: KeyRange<'a>,
}

impl<'a> ArgsFields<'a> {
    #[inline]
    pub(crate) fn read(args: &Table<'a>) -> Option<Self> {
        let number = |slot, absent: i64| {
            let bytes = args.scalar_or(slot, absent.to_le_bytes());
            bytes.map(i64::from_le_bytes)
        };
        Some(Self {
            ttl_ms: u64::from_le_bytes(args.scalar(fb::TxnArgs::VT_TTL_MS)?),
            keep_ttl: args.scalar(fb::TxnArgs::VT_KEEP_TTL)? != [0],
            delta: number(fb::TxnArgs::VT_DELTA, 0)?,
            min: number(fb::TxnArgs::VT_MIN, i64::MIN)?,
            max: number(fb::TxnArgs::VT_MAX, i64::MAX)?,
            range: KeyRange {
                start: args.vector(fb::TxnArgs::VT_START)?,
                end: args.vector(fb::TxnArgs::VT_END)?,
                reverse: args.scalar(fb::TxnArgs::VT_REVERSE)? != [0],
                limit: u64::from_le_bytes(args.scalar(fb::TxnArgs::VT_LIMIT)?),
            },
        })
    }

    pub(crate) fn vector_bytes(&self) -> usize {
        self.range.start.len() + self.range.end.len()
    }

    /// The name of an argument that is set, and that `verb` does not have.
    pub(crate) fn dropped_for(&self, verb: TxnVerb) -> Option<&'static str> {
        let has_ttl = self.ttl_ms != 0 || self.keep_ttl;
        let has_addition = self.delta != 0 || self.min != i64::MIN || self.max != i64::MAX;
        if has_ttl && !verb.takes(Field::Ttl) {
            Some("TTL")
        } else if has_addition && !verb.takes(Field::Addition) {
            Some("delta, min or max")
        } else if self.range != KeyRange::default() && !verb.takes(Field::Range) {
            Some("range")
        } else {
            None
        }
    }

    /// The arguments of a verb that [has some](TxnVerb::has_args).
    #[inline]
    pub(crate) fn of(&self, verb: TxnVerb) -> Result<TxnArgs<'a>, WireError> {
        let ttl = match (self.ttl_ms, self.keep_ttl) {
            (0, false) => Ttl::None,
            (0, true) => Ttl::Keep,
            (ms, false) => Ttl::Ms(ms),
            (_, true) => return Err(codec::malformed(WHAT, "a TTL is both set and kept")),
        };
        Ok(if verb.takes(Field::Range) {
            // The TTL is dropped, but release 0.10 cannot decode one that is out of range.
            ttl.check().map_err(WireError::of_op)?;
            TxnArgs::Range(self.range)
        } else if verb.takes(Field::Addition) {
            TxnArgs::Add(Addition {
                delta: self.delta,
                min: self.min,
                max: self.max,
                ttl,
            })
        } else {
            TxnArgs::Ttl(ttl)
        })
    }
}
