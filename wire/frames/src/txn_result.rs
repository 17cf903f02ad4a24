//! The result of a KV transaction: its rows, or the operations that have failed.

use bytes::Bytes;
use flatbuffers::WIPOffset;

use crate::{
    KvRow, RowCounts, WireError,
    codec::{self, Builder},
    generated::wire as fb,
    limits, texts,
};

const WHAT: &str = "transaction";
/// An error is a table with a message, and the offset to it.
const ERROR_BYTES_MIN: usize = 16;

/// The cause of a [`TxnError`], for code that acts on it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(u8)]
#[non_exhaustive]
pub enum TxnErrorCode {
    /// Any other cause, or a code of a later release.
    #[default]
    Other = 0,
    /// The condition of a check-and-set, a check, a lock or an unlock did not hold.
    Conflict = 1,
    /// The key of a get or an expire does not exist.
    NotFound = 2,
    /// The value to add to is not a decimal int64.
    NotANumber = 3,
    /// The sum is outside its bounds, or overflows.
    OutOfBounds = 4,
    /// The key would have both a TTL and a lock.
    TtlWithLock = 5,
    /// The result is over [`limits::TXN_ROWS_BYTES_MAX`].
    TooLarge = 6,
    /// The token lacks a permission.
    PermissionDenied = 7,
    /// The session of a lock does not exist.
    InvalidSession = 8,
    /// The key of a lock is in its lock-delay.
    LockDelay = 9,
}

impl TxnErrorCode {
    /// Every code, in the order of their numbers.
    pub const ALL: [Self; 10] = [
        Self::Other,
        Self::Conflict,
        Self::NotFound,
        Self::NotANumber,
        Self::OutOfBounds,
        Self::TtlWithLock,
        Self::TooLarge,
        Self::PermissionDenied,
        Self::InvalidSession,
        Self::LockDelay,
    ];

    /// The code's name over HTTP.
    pub fn name(self) -> &'static str {
        match self {
            Self::Other => "other",
            Self::Conflict => "conflict",
            Self::NotFound => "not-found",
            Self::NotANumber => "not-a-number",
            Self::OutOfBounds => "out-of-bounds",
            Self::TtlWithLock => "ttl-with-lock",
            Self::TooLarge => "too-large",
            Self::PermissionDenied => "permission-denied",
            Self::InvalidSession => "invalid-session",
            Self::LockDelay => "lock-delay",
        }
    }

    /// The code of an error that has come as a text: from release 0.10, or in the JSON result of a transaction with
    /// catalog operations.
    #[doc(hidden)]
    pub fn of_text(what: &str) -> Self {
        let mut rows = texts::TXN_ERRORS.iter();
        let row = rows.find(|(start, end, _)| what.starts_with(start) && what.ends_with(end));
        row.map_or(Self::Other, |(.., code)| *code)
    }

    /// The value of the field `code`. A client of release 0.10 would take a new one for a plain refusal.
    fn released(self) -> Self {
        match self {
            Self::PermissionDenied | Self::InvalidSession => Self::Other,
            Self::LockDelay => Self::Conflict,
            code => code,
        }
    }

    /// The code for the fields of an error. An agent of release 0.10 sends no `cause`, and forwards none.
    fn received(code: u8, cause: u8, what: &str) -> Self {
        let numbered = |number: u8| Self::ALL.get(usize::from(number)).copied();
        let code = numbered(code).unwrap_or_default();
        let cause = numbered(cause).filter(|cause| *cause != Self::Other);
        let cause = cause.unwrap_or_else(|| Self::of_text(what));
        if cause.released() == code {
            cause
        } else {
            code
        }
    }
}

/// Why one operation failed, and with it the transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TxnError {
    /// Position of the operation, from 0.
    pub op: u32,
    /// Consul's error message.
    pub what: String,
    /// The cause.
    pub code: TxnErrorCode,
}

/// The result of a transaction. If there are errors, nothing was changed and there are no rows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TxnResult {
    /// The rows read and written, in the order of the operations; those written come without
    /// their values, except that of an addition.
    pub rows: Vec<KvRow>,
    /// Every operation that failed.
    pub errors: Vec<TxnError>,
    /// How many of the rows each operation has. Empty if there are errors.
    pub row_counts: RowCounts,
}

impl TxnResult {
    pub(crate) fn read(bytes: &Bytes, result: &fb::TxnResult<'_>) -> Result<Self, WireError> {
        let rows = KvRow::read_all(bytes, result.rows())?;
        let errors = codec::elements(WHAT, bytes, result.errors(), ERROR_BYTES_MIN)?
            .map(|error| {
                let what = codec::text("what", error.what(), limits::MESSAGE_BYTES_MAX)?;
                Ok(TxnError {
                    code: TxnErrorCode::received(error.code(), error.cause(), &what),
                    op: error.op(),
                    what,
                })
            })
            .collect::<Result<_, WireError>>()?;
        let counts = result.row_counts().unwrap_or_default();
        codec::at_most("operations", counts.len(), limits::TXN_OPS_MAX)?;
        let row_counts = counts.iter().map(|rows| rows as usize).collect();
        Ok(Self {
            rows,
            errors,
            row_counts,
        })
    }

    pub(crate) fn build(&self, builder: &mut Builder) -> WIPOffset<fb::TxnResult<'static>> {
        let rows = crate::reply::build_row_list(builder, self.rows.iter().map(KvRow::with_ttl));
        let errors: Vec<_> = self
            .errors
            .iter()
            .map(|error| {
                let what = codec::cut(&error.what, limits::MESSAGE_BYTES_MAX);
                let what = Some(builder.create_string(what));
                let code = error.code.released();
                let args = fb::TxnErrorArgs {
                    op: error.op,
                    what,
                    code: code as u8,
                    cause: if code == error.code {
                        0
                    } else {
                        error.code as u8
                    },
                };
                fb::TxnError::create(builder, &args)
            })
            .collect();
        let errors = Some(builder.create_vector(&errors));
        let args = fb::TxnResultArgs {
            rows: Some(rows),
            errors,
            row_counts: (!self.row_counts.is_empty()).then(|| {
                builder.create_vector_from_iter(self.row_counts.iter().map(|rows| rows as u32))
            }),
        };
        fb::TxnResult::create(builder, &args)
    }
}

#[cfg(test)]
mod tests {
    use super::{TxnErrorCode::*, *};

    #[test]
    fn a_new_code_is_sent_beside_the_one_that_release_0_10_sends() {
        for (code, released) in [
            (PermissionDenied, Other),
            (InvalidSession, Other),
            (LockDelay, Conflict),
        ] {
            let what = "in other words".to_owned();
            let sent = TxnResult {
                errors: vec![TxnError { op: 1, what, code }],
                ..TxnResult::default()
            };
            let bytes = codec::encoded(|builder| {
                let result = sent.build(builder);
                builder.finish_minimal(result);
            });
            let result = codec::root::<fb::TxnResult>(WHAT, &bytes).unwrap();
            assert_eq!(result.errors().unwrap().get(0).code(), released as u8);
            assert_eq!(TxnResult::read(&bytes, &result).unwrap(), sent);
        }
    }

    #[test]
    fn an_error_of_release_0_10_gets_its_cause_from_its_text() {
        for (sent, what, code) in [
            (
                Other,
                "Permission denied: anonymous token lacks",
                PermissionDenied,
            ),
            (Other, r#"invalid session "s""#, InvalidSession),
            (
                Conflict,
                r#"failed to lock key "k" due to lock delay"#,
                LockDelay,
            ),
            (
                Conflict,
                r#"failed to lock key " due to lock delay", lock is already held"#,
                Conflict,
            ),
            (
                NotFound,
                r#"key "Permission denied" doesn't exist"#,
                NotFound,
            ),
            (NotFound, "in other words", NotFound),
        ] {
            assert_eq!(TxnErrorCode::received(sent as u8, 0, what), code, "{what}");
        }
        assert_eq!(
            TxnErrorCode::received(1, u8::MAX, ""),
            Conflict,
            "a later cause"
        );
    }
}
