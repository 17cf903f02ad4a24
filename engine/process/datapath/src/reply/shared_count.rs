//! A count of requests on all executors, to which each adds its own in batches.
//!
//! An executor knows its own requests exactly. It is off by less than a batch for each other executor that has requests.

use std::{
    cell::Cell,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use curia_budget::shared_writes;

/// Bits of a [`Total`] that count bytes. Those above count requests, so that both change in one operation.
const BYTES_BITS: u32 = 40;

/// A number of requests, and their bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Usage {
    pub(super) requests: usize,
    pub(super) bytes: usize,
}

impl Usage {
    fn packed(self) -> u64 {
        ((self.requests as u64) << BYTES_BITS) + self.bytes as u64
    }
}

/// The sum of what all executors have published.
pub(super) type Total = Arc<AtomicU64>;

/// One executor's part of a [`Total`].
#[derive(Debug)]
pub(super) struct SharedCount {
    total: Total,
    published: Cell<Usage>,
    batch: Usage,
}

impl SharedCount {
    /// With a `batch` of 0 or 1, each change is published.
    pub(super) fn new(total: Total, batch: Usage) -> Self {
        Self {
            total,
            published: Cell::default(),
            batch,
        }
    }

    /// The sum of this executor's `own` usage and what the others have published.
    #[inline]
    pub(super) fn with_others(&self, own: Usage) -> Usage {
        let others = self.total.load(Relaxed) - self.published.get().packed();
        Usage {
            requests: own.requests + (others >> BYTES_BITS) as usize,
            bytes: own.bytes + (others % (1 << BYTES_BITS)) as usize,
        }
    }

    /// Publishes this executor's `own` usage if it has changed by a batch, or has ended.
    #[inline]
    pub(super) fn follow(&self, own: Usage) {
        let published = self.published.get();
        let is_due = own.requests.abs_diff(published.requests) >= self.batch.requests
            || own.bytes.abs_diff(published.bytes) >= self.batch.bytes
            || own.requests == 0 && published.requests > 0;
        if is_due {
            let change = own.packed().wrapping_sub(published.packed());
            self.total.fetch_add(change, Relaxed);
            shared_writes::count(1);
            self.published.set(own);
        }
    }
}
