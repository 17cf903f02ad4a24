//! The rows that recent puts have replaced, so that `kv history` can show a value that is older than the history.
//!
//! A row that is freed later has left the CPU caches, and its bytes shorten the history of watches. Rows are
//! therefore kept at a limited rate: all of them under a light load, and a negligible share under a heavy one.
//! The rate depends on this server's clock, so servers may keep different rows.
//!
//! Invariant: the rows are in the order of their changes, and none outlives its change.

use std::collections::VecDeque;

use curia_state::KvRow;
use wire::Cursor;

use super::SHARED_BYTES;

/// Rows that are kept in a second of sustained load.
pub(super) const ROWS_PER_SECOND_MAX: u64 = 1000;
/// Rows that are kept in one burst after a quiet time.
pub(super) const BURST_ROWS_MAX: u64 = 4096;
/// Least time between two refills of the allowance, ns.
const REFILL_NS: u64 = 10_000_000;
const NS_PER_ROW: u64 = 1_000_000_000 / ROWS_PER_SECOND_MAX;

/// Replaced rows, each with the cursor of the change that replaced it.
#[derive(Debug, Default)]
pub(super) struct ReplacedRows {
    rows: VecDeque<(Cursor, KvRow)>,
    bytes: usize,
    /// Rows that may still be kept.
    pub allowance: u64,
    refilled_ns: u64,
}

/// The memory of a kept row, bytes.
pub(super) fn bytes_of(row: &KvRow) -> usize {
    size_of::<(Cursor, KvRow)>() + SHARED_BYTES + row.bytes()
}

impl ReplacedRows {
    /// Raises the allowance by the time that has passed. False if that is too short.
    #[inline]
    pub fn refill(&mut self, now_ns: u64) -> bool {
        let passed_ns = now_ns.saturating_sub(self.refilled_ns);
        if passed_ns < REFILL_NS {
            return false;
        }
        let allowance = self.allowance.saturating_add(passed_ns / NS_PER_ROW);
        self.allowance = allowance.min(BURST_ROWS_MAX);
        self.refilled_ns = now_ns - passed_ns % NS_PER_ROW;
        true
    }

    /// Keeps a row, and drops the oldest beyond `bytes_max`. Returns the bytes dropped.
    pub fn push(&mut self, at: Cursor, row: &KvRow, bytes_max: usize) -> usize {
        self.allowance -= 1;
        self.bytes += bytes_of(row);
        self.rows.push_back((at, row.clone()));
        let mut dropped = 0;
        while self.bytes > bytes_max {
            dropped += self.drop_oldest();
        }
        dropped
    }

    /// Whether the oldest row belongs to the change at `at`.
    #[inline]
    pub fn begins_at(&self, at: Cursor) -> bool {
        self.rows.front().is_some_and(|(first, _)| *first == at)
    }

    /// Returns the bytes dropped.
    #[cold]
    pub fn drop_oldest(&mut self) -> usize {
        let (_, row) = self.rows.pop_front().expect("there is a row");
        self.bytes -= bytes_of(&row);
        bytes_of(&row)
    }

    pub fn clear(&mut self) {
        self.rows.clear();
        self.bytes = 0;
    }

    /// The row that the change at `at` has replaced.
    pub fn get(&self, at: Cursor) -> Option<&KvRow> {
        let found = self.rows.binary_search_by_key(&at, |(at, _)| *at);
        Some(&self.rows[found.ok()?].1)
    }

    #[cfg(any(test, debug_assertions))]
    pub fn recount_bytes(&self) -> usize {
        self.rows.iter().map(|(_, row)| bytes_of(row)).sum()
    }
}
