//! The pool of batch buffers.
//!
//! A ring registers a few buffers with the kernel once ([`give_buffers`](crate::Log::give_buffers)), and
//! they are reused indefinitely. A batch that outgrows its buffer moves to a longer one; a few of those
//! are kept too.
//!
//! Invariant: a registered buffer is never dropped while the log lives.

use curia_io::{AlignedBuf, BLOCK_BYTES};

/// Length of a buffer that is made when none is free, bytes.
pub const BUFFER_BYTES: usize = 128 * 1024;
/// How many unregistered buffers are kept.
const SPARE_MAX: usize = 4;

/// Free buffers.
#[derive(Debug, Default)]
pub(crate) struct Buffers {
    free: Vec<AlignedBuf>,
    /// The length of the last batch.
    pub last_batch_bytes: usize,
}

impl Buffers {
    pub fn give(&mut self, buf: AlignedBuf) {
        let spare = self.free.iter().filter(|buf| buf.slot().is_none()).count();
        if buf.slot().is_some() || spare < SPARE_MAX {
            self.free.push(buf);
        }
    }

    /// A buffer for a new batch. If one is free that the last batch would have fitted, the new one need not move.
    pub fn take_for_batch(&mut self) -> AlignedBuf {
        let longest = self.free.iter().map(|buf| buf.len()).max().unwrap_or(0);
        self.take(self.last_batch_bytes.min(longest).max(BLOCK_BYTES))
    }

    /// A buffer of at least `bytes`; its contents are whatever they were. The shortest that
    /// will do, and a registered one before another.
    pub fn take(&mut self, bytes: usize) -> AlignedBuf {
        let fit = self
            .free
            .iter()
            .enumerate()
            .filter(|(_, buf)| buf.len() >= bytes);
        let best = fit.min_by_key(|(_, buf)| (buf.len(), buf.slot().is_none()));
        match best.map(|(no, _)| no) {
            Some(no) => self.free.swap_remove(no),
            None => AlignedBuf::used(bytes.next_power_of_two().max(BUFFER_BYTES)),
        }
    }
}
