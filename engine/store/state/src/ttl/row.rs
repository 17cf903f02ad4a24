//! The rows of the tables of TTLs.
//!
//! A row has no allocation of its own. It shares the key's [`KvRow`], so its memory does not grow with the key. Its
//! canonical bytes are little-endian:
//!
//! ```text
//!   deadlines      | lease clock, ms: u64    | key |
//!   pending-ttls   | index of the write: u64 | TTL, ms: u64 | key |
//! ```

use wire::{Index, KvRowRef, limits};
use xxhash_rust::xxh3::xxh3_64;

use crate::{
    KvRow,
    row::{Row, RowError, u64_at},
    table::{Table, TableDef},
    tree::{Keyed, NODE_BYTES_PER_ROW},
};

/// Estimated memory of one TTL, bytes.
pub const TTL_BYTES: u64 = 64;
/// Longest canonical form that is hashed on the stack, bytes.
const SHORT_ROW_BYTES_MAX: usize = 128;

/// A key's row and `N` numbers. The tree finds the rows whose first number is least.
#[derive(Clone, Debug)]
pub struct TtlRow<const N: usize> {
    row: KvRow,
    numbers: [u64; N],
}

/// A TTL that runs.
pub type Deadline = TtlRow<1>;
/// A TTL that has yet to start.
pub type PendingTtl = TtlRow<2>;

impl Deadline {
    /// The key of `row` expires once the lease clock is past `at_ms`.
    pub fn new(row: KvRow, at_ms: u64) -> Self {
        let numbers = [at_ms];
        Self { row, numbers }
    }

    /// The deadline on the lease clock, ms.
    pub fn at_ms(&self) -> u64 {
        self.numbers[0]
    }
}

impl PendingTtl {
    /// The key of `row` got a TTL of `ttl_ms` at `index`, which is 0 for a restored one.
    pub fn new(row: KvRow, index: Index, ttl_ms: u64) -> Self {
        let numbers = [index.0, ttl_ms];
        Self { row, numbers }
    }

    /// The length of the TTL, ms.
    pub fn ttl_ms(&self) -> u64 {
        self.numbers[1]
    }
}

impl<const N: usize> TtlRow<N> {
    const NUMBERS_BYTES: usize = 8 * N;

    /// The key's row.
    pub fn row(&self) -> &KvRow {
        &self.row
    }

    pub(crate) fn into_row(self) -> KvRow {
        self.row
    }

    /// The same TTL for another row of its key.
    pub(crate) fn with_row(&self, row: KvRow) -> Self {
        let numbers = self.numbers;
        Self { row, numbers }
    }

    /// Fills `out`, which has the length of the canonical bytes.
    #[inline]
    fn write(&self, out: &mut [u8]) {
        let (numbers, key) = out.split_at_mut(Self::NUMBERS_BYTES);
        numbers.copy_from_slice(self.numbers.map(u64::to_le_bytes).as_flattened());
        key.copy_from_slice(self.row.key());
    }
}

/// The tree finds the greatest stamp, so the [stamp](Keyed::stamp) of a TTL is the complement of its first number.
impl<D: TableDef<Row = TtlRow<N>>, const N: usize> Table<D> {
    /// The least first number: the earliest deadline, or the index of the oldest write.
    pub(crate) fn earliest(&self) -> Option<u64> {
        self.greatest_stamp().map(|stamp| !stamp)
    }

    /// Moves the earliest row to `out` if its first number is at most `last`, and maybe others that are due. Returns
    /// whether it has.
    pub(crate) fn take_due(&mut self, last: u64, out: &mut Vec<TtlRow<N>>) -> bool {
        self.take_greatest(!last, out)
    }
}

impl<const N: usize> Keyed for TtlRow<N> {
    const IS_DENSE: bool = true;

    #[inline]
    fn key(&self) -> &[u8] {
        self.row.key()
    }
    #[inline]
    fn stamp(&self) -> u64 {
        !self.numbers[0]
    }
    fn digest(&self) -> u64 {
        let mut short = [0; SHORT_ROW_BYTES_MAX];
        if let Some(bytes) = short.get_mut(..Self::NUMBERS_BYTES + self.key().len()) {
            self.write(bytes);
            return xxh3_64(bytes);
        }
        let mut bytes = Vec::new();
        self.encode(&mut bytes);
        xxh3_64(&bytes)
    }
    /// Its place in a leaf is wider than that of other rows.
    #[inline]
    fn heap_bytes(&self) -> usize {
        (TTL_BYTES - NODE_BYTES_PER_ROW) as usize
    }
    #[inline]
    fn prefetch_heap(&self) {
        self.row.prefetch_start();
    }
}

impl<const N: usize> Row for TtlRow<N> {
    fn encode(&self, out: &mut Vec<u8>) {
        let start = out.len();
        out.resize(start + Self::NUMBERS_BYTES + self.key().len(), 0);
        self.write(&mut out[start..]);
    }

    /// The result has a row with only the key, which the caller replaces.
    fn decode(bytes: &[u8]) -> Result<Self, RowError> {
        let Some((numbers, key)) = bytes.split_at_checked(Self::NUMBERS_BYTES) else {
            return Err(RowError("shorter than its numbers"));
        };
        if key.len() > limits::KEY_BYTES_MAX {
            return Err(RowError("key over its limit"));
        }
        let row = KvRowRef {
            key,
            value: b"",
            flags: 0,
            create_index: Index(0),
            modify_index: Index(0),
            lock_index: 0,
            session: b"",
        };
        Ok(Self {
            row: KvRow::new(row, &mut Vec::with_capacity(64 + key.len())),
            numbers: std::array::from_fn(|at| u64_at(numbers, 8 * at)),
        })
    }

    fn is(&self, other: &Self) -> bool {
        self.row.is(&other.row) && self.numbers == other.numbers
    }
}
