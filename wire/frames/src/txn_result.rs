//! The result of a KV transaction: its rows, or the operations that have failed.

use bytes::Bytes;
use flatbuffers::WIPOffset;

use crate::{
    KvRow, RowCounts, WireError,
    codec::{self, Builder},
    generated::wire as fb,
    limits,
};

const WHAT: &str = "transaction";
/// An error is a table with a message, and the offset to it.
const ERROR_BYTES_MIN: usize = 16;

/// The cause of a [`TxnError`], for code that acts on it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(u8)]
#[non_exhaustive]
pub enum TxnErrorCode {
    /// Any other cause, a code of a later release, and every error from release 0.9.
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
}

impl TxnErrorCode {
    /// Every code, in the order of their numbers.
    pub const ALL: [Self; 7] = [
        Self::Other,
        Self::Conflict,
        Self::NotFound,
        Self::NotANumber,
        Self::OutOfBounds,
        Self::TtlWithLock,
        Self::TooLarge,
    ];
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
    /// How many of the rows each operation has. Empty if there are errors, and from release 0.9.
    pub row_counts: RowCounts,
}

impl TxnResult {
    pub(crate) fn read(bytes: &Bytes, result: &fb::TxnResult<'_>) -> Result<Self, WireError> {
        let rows = KvRow::read_all(bytes, result.rows())?;
        let errors = codec::elements(WHAT, bytes, result.errors(), ERROR_BYTES_MIN)?
            .map(|error| {
                let code = TxnErrorCode::ALL.get(usize::from(error.code()));
                Ok(TxnError {
                    code: code.copied().unwrap_or_default(),
                    op: error.op(),
                    what: codec::text("what", error.what(), limits::MESSAGE_BYTES_MAX)?,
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
                let args = fb::TxnErrorArgs {
                    op: error.op,
                    what,
                    code: error.code as u8,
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
