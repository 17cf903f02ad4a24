//! Keeps the converted records within their limits, and remembers those that were skipped.

use curia_fsm::restore::stage;
use curia_state::{
    index::Key,
    records::{Record, RecordRow},
    table::TableDef,
    tree::Keyed,
};
use xxhash_rust::xxh3::xxh3_128;

use super::{ConvertError, Found, Held, InvalidRow};
use crate::losses::Loss;

/// The memory that a conversion needs for a record beside its staged form, bytes: its key, and a share of the map.
const HELD_ROW_BYTES: u64 = 160;

/// Identifies a record by its table and the names in its primary key, which may be megabytes long.
pub(super) fn digest<D: TableDef>(names: &[&str]) -> (u16, u128) {
    let mut key = Key::default();
    for name in names {
        key.lower(name);
    }
    (D::ID, xxh3_128(key.as_bytes()))
}

impl Found {
    pub(super) fn row<D: TableDef>(&mut self, row: &D::Row) -> Result<(), InvalidRow> {
        D::primary().keys_of(row, &mut Default::default())?;
        self.last_index = self.last_index.max(row.stamp());
        let mut staged = Vec::new();
        stage::<D>(row, &mut staged);
        staged.shrink_to_fit();
        self.records_bytes += staged.len() as u64;
        let replaced = self.records.insert((D::ID, row.key().to_vec()), staged);
        self.records_bytes -= replaced.map_or(0, |replaced| replaced.len() as u64);
        Ok(())
    }

    pub(super) fn check_length(
        &self,
        may_hold: &mut dyn FnMut(Held) -> bool,
    ) -> Result<(), ConvertError> {
        let held = Held {
            staged_bytes: self.records_bytes,
            memory_bytes: self.records_bytes + self.records.len() as u64 * HELD_ROW_BYTES,
        };
        may_hold(held).then_some(()).ok_or(ConvertError::NoMemory)
    }

    pub(super) fn record<D, T>(&mut self, record: T) -> Result<(), InvalidRow>
    where
        D: TableDef<Row = RecordRow<T>>,
        T: Record,
    {
        let row = RecordRow::new(record)?;
        self.row::<D>(&row)
    }

    /// Keeps a row. `None` is one that exceeds a limit: it is counted as one of `kind`, and the result is false.
    pub(super) fn row_or_skip<D: TableDef>(
        &mut self,
        kind: &'static str,
        row: Option<D::Row>,
    ) -> Result<bool, InvalidRow> {
        match &row {
            Some(row) => self.row::<D>(row)?,
            None => self.losses.add(Loss::OverLimit(kind)),
        }
        Ok(row.is_some())
    }

    pub(super) fn is_skipped<D: TableDef>(&self, names: &[&str]) -> bool {
        !self.skipped.is_empty() && self.skipped.contains(&digest::<D>(names))
    }
}
