//! Rows of this server's state, with the remaining time to live that each had when it was read.

use curia_state::KvRow;
use wire::KvRowRef;

use crate::RowBatch;

/// Rows and their TTLs.
#[derive(Debug)]
pub struct TimedRows {
    /// The rows.
    pub rows: Vec<KvRow>,
    /// The TTL of each row, ms; 0 for none. It may be empty if no row has one.
    pub ttls_ms: Vec<u64>,
}

impl RowBatch for TimedRows {
    fn len(&self) -> usize {
        self.rows.len()
    }

    #[inline]
    fn row(&self, at: usize) -> KvRowRef<'_> {
        self.rows[at].as_ref()
    }

    #[inline]
    fn ttl_ms(&self, at: usize) -> u64 {
        self.ttls_ms.get(at).copied().unwrap_or(0)
    }

    fn to_row(&self, at: usize) -> wire::KvRow {
        wire::KvRow {
            ttl_ms: self.ttl_ms(at),
            ..self.rows[at].to_wire()
        }
    }
}
