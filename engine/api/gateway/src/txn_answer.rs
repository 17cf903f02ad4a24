//! The result of a KV transaction, on its way to the client.
//!
//! A result from this executor's state refers to the rows there. It is copied only when the client reads it.

use curia_fsm::{TxnOutcome, TxnRow};
use curia_state::KvRow;
use wire::{KvRowRef, RowCounts, TxnError, TxnResult};

use crate::RowBatch;

/// The rows of a transaction, or its errors.
#[derive(Debug)]
pub struct TxnAnswer {
    rows: Rows,
    row_counts: RowCounts,
    /// Every operation that failed. If there are any, there are no rows.
    pub errors: Vec<TxnError>,
}

#[derive(Debug)]
enum Rows {
    /// Each with whether its value is returned, and its TTL in ms.
    Local(Vec<(KvRow, bool, u64)>),
    Remote(Vec<wire::KvRow>),
}

impl From<TxnOutcome> for TxnAnswer {
    fn from(outcome: TxnOutcome) -> Self {
        let rows = outcome.rows().iter().map(|row| match row {
            TxnRow::Kv {
                row,
                with_value,
                ttl_ms,
            } => (row.clone(), *with_value, *ttl_ms),
            _ => unreachable!("a transaction on keys answers with keys"),
        });
        Self {
            rows: Rows::Local(rows.collect()),
            row_counts: outcome.row_counts,
            errors: outcome.errors,
        }
    }
}

impl From<TxnResult> for TxnAnswer {
    fn from(result: TxnResult) -> Self {
        Self {
            rows: Rows::Remote(result.rows),
            row_counts: result.row_counts,
            errors: result.errors,
        }
    }
}

impl TxnAnswer {
    /// Whether it holds copies of its rows.
    pub fn is_copy(&self) -> bool {
        matches!(self.rows, Rows::Remote(_))
    }

    /// Keeps only the rows whose keys `keep` accepts.
    pub fn retain(&mut self, keep: impl Fn(&[u8]) -> bool) {
        if (0..self.len()).all(|at| keep(self.row(at).key)) {
            return;
        }
        let mut row_counts = std::mem::take(&mut self.row_counts);
        // The counts of a faulty server may exceed its rows.
        row_counts.retain(|at| at < self.len() && keep(self.row(at).key));
        self.row_counts = row_counts;
        match &mut self.rows {
            Rows::Local(rows) => rows.retain(|(row, ..)| keep(row.key())),
            Rows::Remote(rows) => rows.retain(|row| keep(&row.key)),
        }
    }

    /// Counts the rows of consecutive operations together, in groups of these sizes.
    pub fn join_row_counts(&mut self, groups: &[usize]) {
        let parts = std::mem::take(&mut self.row_counts);
        let mut parts = parts.iter();
        let joined = groups.iter().map(|ops| parts.by_ref().take(*ops).sum());
        self.row_counts = joined.collect();
    }

    /// The result in its wire form.
    pub fn into_wire(self) -> TxnResult {
        let rows = match self.rows {
            Rows::Local(_) => (0..self.len()).map(|at| self.to_row(at)).collect(),
            Rows::Remote(rows) => rows,
        };
        let errors = self.errors;
        TxnResult {
            rows,
            errors,
            row_counts: self.row_counts,
        }
    }
}

impl RowBatch for TxnAnswer {
    fn len(&self) -> usize {
        match &self.rows {
            Rows::Local(rows) => rows.len(),
            Rows::Remote(rows) => rows.len(),
        }
    }

    fn row(&self, at: usize) -> KvRowRef<'_> {
        match &self.rows {
            Rows::Local(rows) => match &rows[at] {
                (row, true, _) => row.as_ref(),
                (row, false, _) => KvRowRef {
                    value: b"",
                    ..row.as_ref()
                },
            },
            Rows::Remote(rows) => rows[at].borrow(),
        }
    }

    fn ttl_ms(&self, at: usize) -> u64 {
        match &self.rows {
            Rows::Local(rows) => rows[at].2,
            Rows::Remote(rows) => rows[at].ttl_ms,
        }
    }
}
