//! The result of a transaction, by operation.

use curia_wire::{Index, KvRow, RowCounts};

/// The result of a transaction that was applied.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Committed {
    /// The index of the write, or of the state that was read. A watch that has reached it has the transaction's changes.
    pub index: Index,
    /// The rows of all operations, in their order. Only rows that are read, and sums, have their values.
    pub rows: Vec<KvRow>,
    /// Whether ACLs may have hidden rows. Servers do not tell that to the anonymous token.
    pub is_filtered: bool,
    pub(crate) counts: RowCounts,
}

impl Committed {
    /// The rows of the operation at position `op`, from 0. A deletion, and a check that a key does not exist, have none.
    ///
    /// `None` if there is no such operation.
    pub fn rows_of(&self, op: usize) -> Option<&[KvRow]> {
        let mut counts = self.counts.iter();
        let before: usize = counts.by_ref().take(op).sum();
        self.rows.get(before..before + counts.next()?)
    }

    /// The one row of that operation, such as the key that was appended.
    pub fn row(&self, op: usize) -> Option<&KvRow> {
        self.rows_of(op)?.first()
    }

    /// The value of that row as a number, such as the sum of an addition.
    pub fn number(&self, op: usize) -> Option<i64> {
        number(self.row(op)?)
    }
}

pub(crate) fn number(row: &KvRow) -> Option<i64> {
    str::from_utf8(&row.value).ok()?.parse().ok()
}
