//! The [`TxnArgs`] of an operation on a key, as a transaction with records holds them.

use serde::{Deserialize, Deserializer, Serialize};
use wire::{Addition, InvalidOp, KeyRange, Part, Ttl, TxnArgs, TxnVerb};

/// [`TxnArgs`] that own their bytes.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all_fields = "PascalCase", deny_unknown_fields)]
pub enum KvArgs {
    /// See [`TxnArgs::Ttl`].
    Ttl(#[serde(with = "StoredTtl")] Ttl),
    /// See [`TxnArgs::Add`].
    Add(#[serde(with = "StoredAddition")] Addition),
    /// See [`TxnArgs::Range`].
    Range {
        /// As [`KeyRange::start`].
        #[serde(with = "serde_bytes")]
        start: Vec<u8>,
        /// As [`KeyRange::end`].
        #[serde(with = "serde_bytes")]
        end: Vec<u8>,
        /// As [`KeyRange::reverse`].
        reverse: bool,
        /// As [`KeyRange::limit`].
        limit: u64,
    },
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "Ttl")]
enum StoredTtl {
    None,
    Keep,
    Ms(u64),
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "Addition", rename_all = "PascalCase", deny_unknown_fields)]
struct StoredAddition {
    delta: i64,
    min: i64,
    max: i64,
    #[serde(with = "StoredTtl")]
    ttl: Ttl,
}

/// Refuses a field that is nil: it would pass the check of the feature level, and earlier builds cannot decode it.
pub(crate) fn present<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Box<KvArgs>>, D::Error> {
    Box::deserialize(from).map(Some)
}

impl KvArgs {
    pub(crate) fn of(args: TxnArgs<'_>) -> Option<Box<Self>> {
        Some(Box::new(match args {
            TxnArgs::None => return None,
            TxnArgs::Ttl(ttl) => Self::Ttl(ttl),
            TxnArgs::Add(addition) => Self::Add(addition),
            TxnArgs::Range(range) => Self::Range {
                start: range.start.to_vec(),
                end: range.end.to_vec(),
                reverse: range.reverse,
                limit: range.limit,
            },
        }))
    }

    pub(crate) fn borrowed(&self) -> TxnArgs<'_> {
        match self {
            Self::Ttl(ttl) => TxnArgs::Ttl(*ttl),
            Self::Add(addition) => TxnArgs::Add(*addition),
            Self::Range {
                start,
                end,
                reverse,
                limit,
            } => TxnArgs::Range(KeyRange {
                start,
                end,
                reverse: *reverse,
                limit: *limit,
            }),
        }
    }
}

/// The error of an invalid operation. It is the outcome of a logged command, so its text never changes.
#[cold]
pub(crate) fn error_text(verb: TxnVerb, invalid: InvalidOp) -> String {
    match invalid {
        InvalidOp::TooLong(Part::Key | Part::AppendedKey | Part::Session, _)
        | InvalidOp::TtlOutOfRange(_) => invalid.to_string(),
        InvalidOp::TooLong(Part::Start | Part::End, _)
        | InvalidOp::ExpireKeepsTtl
        | InvalidOp::WrongArgs => format!("{verb:?} has invalid arguments"),
    }
}

#[cfg(test)]
mod tests {
    use wire::{TxnOp, limits::KEY_BYTES_MAX};

    use super::*;

    /// Each operation also has the faults that are reported after its own.
    #[test]
    fn invalid_operations_have_the_errors_of_release_0_10() {
        use TxnVerb::{Append, Get, GetRange};
        let long = [b'k'; KEY_BYTES_MAX + 2];
        let short_ttl = TxnArgs::Ttl(Ttl::Ms(1));
        let long_end = TxnArgs::Range(KeyRange {
            end: &long,
            ..KeyRange::default()
        });
        let error = |verb, key_bytes: usize, args| {
            let op = TxnOp {
                session: &long[..37],
                args,
                ..TxnOp::new(verb, &long[..key_bytes])
            };
            error_text(verb, op.check().unwrap_err())
        };
        assert_eq!(
            [
                error(Append, KEY_BYTES_MAX + 1, long_end),
                error(Append, KEY_BYTES_MAX, long_end),
                error(Append, KEY_BYTES_MAX, short_ttl),
                error(Append, 1, short_ttl),
                error(GetRange, 1, long_end),
                error(Get, 1, short_ttl),
                error(Get, 0, TxnArgs::None),
            ],
            [
                "key of 8193 bytes is over the limit of 8192",
                "Append has invalid arguments",
                "appended key of 8216 bytes is over the limit of 8192",
                "a TTL of 1 ms is out of range; use 1 s to 365 days",
                "GetRange has invalid arguments",
                "Get has invalid arguments",
                "session of 37 bytes is over the limit of 36",
            ]
        );
    }
}
