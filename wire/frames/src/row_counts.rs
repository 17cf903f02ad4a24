//! The number of rows that each operation of a transaction has in its result.
//!
//! Most operations have one row or none, so the usual list is a bit mask and needs no allocation.

/// The number of rows of each operation, in the order of the operations.
#[derive(Clone, PartialEq, Eq)]
pub struct RowCounts(Counts);

/// Invariant: a list that `Short` can hold is `Short`, so equal lists have equal forms.
#[derive(Clone, PartialEq, Eq)]
enum Counts {
    /// Of `ops` operations, those whose bits are set have no row, and the others have one.
    Short { ops: u32, without_row: u64 },
    #[allow(clippy::box_collection)] // A `Vec` would make every reply larger.
    Long(Box<Vec<u32>>),
}

impl Default for RowCounts {
    fn default() -> Self {
        Self(Counts::Short {
            ops: 0,
            without_row: 0,
        })
    }
}

impl RowCounts {
    /// Adds the next operation.
    #[inline]
    pub fn push(&mut self, rows: usize) {
        match &mut self.0 {
            Counts::Short { ops, .. } if rows == 1 => *ops += 1,
            Counts::Short { ops, without_row } if rows == 0 && *ops < u64::BITS => {
                *without_row |= 1 << *ops;
                *ops += 1;
            }
            _ => self.push_long(rows as u32),
        }
    }

    #[cold]
    fn push_long(&mut self, rows: u32) {
        if let Counts::Long(counts) = &mut self.0 {
            return counts.push(rows);
        }
        let counts = self.iter().map(|rows| rows as u32).chain([rows]).collect();
        self.0 = Counts::Long(Box::new(counts));
    }

    /// Number of operations.
    pub fn len(&self) -> usize {
        match &self.0 {
            Counts::Short { ops, .. } => *ops as usize,
            Counts::Long(counts) => counts.len(),
        }
    }

    /// Whether it has no operation, as in a result with errors.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The number of rows of each operation.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = usize> + ExactSizeIterator + '_ {
        (0..self.len()).map(|op| match &self.0 {
            Counts::Short { without_row, .. } => {
                usize::from(without_row.checked_shr(op as u32).unwrap_or(0) & 1 == 0)
            }
            Counts::Long(counts) => counts[op] as usize,
        })
    }

    /// Counts only the rows that `keep` accepts, by their positions among all rows. Call it before rows are removed
    /// from a result.
    pub fn retain(&mut self, mut keep: impl FnMut(usize) -> bool) {
        let mut end = 0;
        let kept = self.iter().map(|rows| {
            end += rows;
            (end - rows..end).filter(|row| keep(*row)).count()
        });
        *self = kept.collect();
    }
}

impl FromIterator<usize> for RowCounts {
    fn from_iter<I: IntoIterator<Item = usize>>(rows: I) -> Self {
        let mut counts = Self::default();
        rows.into_iter().for_each(|rows| counts.push(rows));
        counts
    }
}

impl std::fmt::Debug for RowCounts {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_form_gives_back_its_counts() {
        let ones = |ops| vec![1; ops];
        for list in [
            vec![],
            vec![0, 1, 0],
            vec![1, 0, 5, 1],
            [vec![0], ones(200)].concat(),
            [ones(63), vec![0, 1]].concat(),
            [ones(64), vec![0, 1]].concat(),
        ] {
            let counts: RowCounts = list.iter().copied().collect();
            assert_eq!(Vec::from_iter(counts.iter()), list);
        }
    }

    #[test]
    fn a_removed_row_is_taken_from_its_operation() {
        let mut counts = RowCounts::from_iter([1, 0, 3, 1]);
        counts.retain(|row| row != 0 && row != 2);
        assert_eq!(counts, RowCounts::from_iter([0, 0, 2, 1]));
    }
}
