//! Charges a figure that changes with each request, in batches.
//!
//! All executors share the budget's counters, so a write for each request would bound the rate of the whole server.

use crate::{Budget, Charge, Kind, STEP_BYTES};

/// The largest batch, bytes.
const BATCH_BYTES_MAX: usize = 128 * 1024;
/// A batch is at most the budget divided by this, so that 64 credits leave at most a 64th of it unused.
const BATCH_DIVISOR: usize = 4096;

/// The charge for a figure of one executor or shard. It counts less than a batch more than the figure, and never less.
#[derive(Debug)]
pub struct Credit {
    charge: Charge,
    batch_bytes: usize,
}

impl Credit {
    /// A credit of nothing.
    pub fn new(budget: &Budget, kind: Kind) -> Self {
        Self {
            charge: budget.charge(kind, 0),
            batch_bytes: STEP_BYTES,
        }
    }

    /// The budget that it is part of.
    pub fn budget(&self) -> &Budget {
        self.charge.budget()
    }

    /// Whether the figure may grow to `bytes`: that is within the credit, or the budget has room.
    #[inline]
    pub fn allows(&self, bytes: usize) -> bool {
        bytes <= self.charge.bytes() || self.charge.has_room()
    }

    /// Changes the figure. Returns whether the budget was changed too.
    #[inline]
    pub fn follow(&mut self, bytes: usize) -> bool {
        let is_due = self.charge.bytes().wrapping_sub(bytes) >= self.batch_bytes;
        if is_due {
            self.settle(bytes);
        }
        is_due
    }

    #[cold]
    fn settle(&mut self, bytes: usize) {
        let budget_bytes = self.budget().bytes().unwrap_or(usize::MAX);
        self.batch_bytes = (budget_bytes / BATCH_DIVISOR).clamp(STEP_BYTES, BATCH_BYTES_MAX);
        let spare_bytes = if bytes == 0 { 0 } else { self.batch_bytes / 2 };
        self.charge.set(bytes + spare_bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_credit_counts_less_than_a_batch_too_much_and_seldom_writes() {
        const REQUEST_BYTES: usize = 1024;
        for (budget_bytes, batch_bytes) in [
            (1 << 20, STEP_BYTES),
            (256 << 20, 64 << 10),
            (usize::MAX, BATCH_BYTES_MAX),
        ] {
            let budget = Budget::new(budget_bytes);
            let mut credit = Credit::new(&budget, Kind::Requests);
            let mut writes = 0;
            for requests in (0..1024).chain((0..1024).rev()) {
                let bytes = requests * REQUEST_BYTES;
                writes += usize::from(credit.follow(bytes));
                let counted = budget.used_bytes(Kind::Requests);
                assert!((bytes..bytes + batch_bytes).contains(&counted));
            }
            assert!(writes <= 2 * 1024 * REQUEST_BYTES / (batch_bytes / 2));
        }
    }

    #[test]
    fn a_credit_that_was_taken_can_be_used_without_room() {
        let budget = Budget::new(1 << 20);
        let mut credit = Credit::new(&budget, Kind::Requests);
        credit.follow(1);
        let _all = budget.charge(Kind::Requests, 1 << 20);
        assert!(credit.allows(STEP_BYTES / 2));
        assert!(!credit.allows(STEP_BYTES));
    }
}
