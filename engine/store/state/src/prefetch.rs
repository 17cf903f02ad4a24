//! Asks the processor to load memory into its cache without waiting for it.
//!
//! A write spends most of its time on cache misses that depend on each other. Those of different keys do
//! not, so they overlap when the keys of a batch are prefetched together.

const LINE_BYTES: usize = 64;

/// Prefetches `bytes` bytes from `start`, which may be any address.
#[inline]
pub fn prefetch(start: *const u8, bytes: usize) {
    let lines = (start.addr() % LINE_BYTES + bytes).div_ceil(LINE_BYTES);
    for line in 0..lines {
        prefetch_line(start.wrapping_add(line * LINE_BYTES));
    }
}

#[cfg(target_arch = "x86_64")]
#[inline]
fn prefetch_line(address: *const u8) {
    use std::arch::x86_64::{_MM_HINT_T0, _mm_prefetch};
    // SAFETY: every x86-64 processor has SSE, and a prefetch is a hint that cannot fault.
    unsafe { _mm_prefetch::<_MM_HINT_T0>(address.cast()) }
}

#[cfg(not(target_arch = "x86_64"))]
#[inline]
fn prefetch_line(_: *const u8) {}

/// Length of the reference counts in front of the content of an `Rc`, bytes.
pub(crate) const RC_HEADER_BYTES: usize = 2 * size_of::<usize>();
