//! Aligned buffers for direct I/O.
//!
//! `O_DIRECT` requires the address, offset and length of a transfer to be aligned; a `Vec<u8>` can
//! guarantee only the length. [`AlignedBuf`] is a fixed-size, zero-initialised allocation at a multiple
//! of [`BLOCK_BYTES`]. It may carry a *slot*: the index under which a ring has registered its memory, so
//! that the kernel need not pin the pages again for each write.
//!
//! Reading or opening a log needs buffers briefly, and zeroing 128 KiB takes longer than filling most of
//! them. So each thread keeps a few dropped buffers for callers that accept stale contents
//! ([`AlignedBuf::used`]).
//!
//! Invariant: the memory never moves and lives as long as the value, so an address given to the kernel
//! stays valid while the buffer is alive.

use std::{
    alloc,
    alloc::Layout,
    cell::RefCell,
    fmt,
    ops::{Deref, DerefMut},
    ptr::{self, NonNull},
    slice,
};

use crate::BLOCK_BYTES;

/// How many dropped buffers a thread keeps. One that simulates a cluster has the logs of all its servers.
const KEPT_MAX: usize = if curia_fault::COMPILED_IN { 32 } else { 4 };
/// Longest buffer that is kept, bytes.
const KEPT_BYTES_MAX: usize = 256 * 1024;

thread_local! {
    static KEPT: RefCell<Vec<Memory>> = const { RefCell::new(Vec::new()) };
}

/// An allocation of whole blocks, whose bytes are all initialised.
struct Memory {
    start: NonNull<u8>,
    /// The length, in a unit that leaves room for the flag: every op of the log holds one of these.
    blocks: u32,
    /// From `mmap`, and not from the allocator.
    is_mapped: bool,
}

impl Memory {
    fn zeroed(bytes: usize) -> Self {
        let layout = Self::layout(bytes);
        // SAFETY: the layout has a size above zero.
        let start = unsafe { alloc::alloc_zeroed(layout) };
        let Some(start) = NonNull::new(start) else {
            alloc::handle_alloc_error(layout)
        };
        Self {
            start,
            blocks: Self::blocks(bytes),
            is_mapped: false,
        }
    }

    fn mapped(bytes: usize) -> Self {
        let access = libc::PROT_READ | libc::PROT_WRITE;
        let flags = libc::MAP_PRIVATE | libc::MAP_ANONYMOUS;
        // SAFETY: the kernel chooses an unused address; the result is checked.
        let start = unsafe { libc::mmap(ptr::null_mut(), bytes, access, flags, -1, 0) };
        if start == libc::MAP_FAILED {
            alloc::handle_alloc_error(Self::layout(bytes))
        }
        // SAFETY: the range was just mapped. A kernel without huge pages refuses the advice, and needs none.
        unsafe { libc::madvise(start, bytes, libc::MADV_NOHUGEPAGE) };
        let start = NonNull::new(start.cast()).expect("the kernel never chooses address 0");
        Self {
            start,
            blocks: Self::blocks(bytes),
            is_mapped: true,
        }
    }

    fn blocks(bytes: usize) -> u32 {
        u32::try_from(bytes / BLOCK_BYTES).expect("a buffer is far below 16 TiB")
    }

    fn bytes(&self) -> usize {
        self.blocks as usize * BLOCK_BYTES
    }

    fn layout(bytes: usize) -> Layout {
        Layout::from_size_align(bytes, BLOCK_BYTES).expect("a buffer is far below isize::MAX")
    }
}

impl Drop for Memory {
    fn drop(&mut self) {
        if self.is_mapped {
            // SAFETY: mapped in `mapped` with exactly this length, and unmapped only here.
            unsafe { libc::munmap(self.start.as_ptr().cast(), self.bytes()) };
            return;
        }
        // SAFETY: allocated in `zeroed` with exactly this layout, and freed only here.
        unsafe { alloc::dealloc(self.start.as_ptr(), Self::layout(self.bytes())) }
    }
}

/// A fixed-size byte buffer whose address and length are multiples of [`BLOCK_BYTES`].
pub struct AlignedBuf {
    /// Taken only when the buffer is dropped.
    memory: Option<Memory>,
    start: NonNull<u8>,
    /// No more than the memory has.
    bytes: usize,
    slot: Option<u16>,
}

// SAFETY: the buffer owns its memory exclusively, like a `Box<[u8]>`.
unsafe impl Send for AlignedBuf {}
// SAFETY: shared access only reads.
unsafe impl Sync for AlignedBuf {}

impl AlignedBuf {
    /// A zeroed buffer of at least `bytes` bytes, rounded up to whole blocks (at least one).
    pub fn new(bytes: usize) -> Self {
        let bytes = whole_blocks(bytes);
        Self::of(Memory::zeroed(bytes), bytes)
    }

    /// As [`new`](Self::new), but never part of a huge page.
    pub(crate) fn on_small_pages(bytes: usize) -> Self {
        let bytes = whole_blocks(bytes);
        Self::of(Memory::mapped(bytes), bytes)
    }

    /// As [`new`](Self::new), but with whatever an earlier buffer of this thread has left in it.
    pub fn used(bytes: usize) -> Self {
        let bytes = whole_blocks(bytes);
        let kept = KEPT.with_borrow_mut(|kept| {
            let fit = |memory: &(usize, &Memory)| memory.1.bytes() >= bytes;
            let fit = kept.iter().enumerate().filter(fit);
            let (at, _) = fit.min_by_key(|(_, memory)| memory.bytes())?;
            Some(kept.swap_remove(at))
        });
        Self::of(kept.unwrap_or_else(|| Memory::zeroed(bytes)), bytes)
    }

    fn of(memory: Memory, bytes: usize) -> Self {
        Self {
            start: memory.start,
            memory: Some(memory),
            bytes,
            slot: None,
        }
    }

    /// The same buffer, named by the number under which a ring has registered its memory.
    pub fn with_slot(mut self, slot: u16) -> Self {
        self.slot = Some(slot);
        self
    }

    /// The ring's number for this memory; `None` when it is not registered.
    pub fn slot(&self) -> Option<u16> {
        self.slot
    }
}

fn whole_blocks(bytes: usize) -> usize {
    bytes.max(1).next_multiple_of(BLOCK_BYTES)
}

impl Drop for AlignedBuf {
    fn drop(&mut self) {
        let memory = self.memory.take();
        let keeps = |memory: &Memory| self.slot.is_none() && memory.bytes() <= KEPT_BYTES_MAX;
        let Some(memory) = memory.filter(keeps) else {
            return;
        };
        // A thread that ends keeps nothing.
        let _ = KEPT.try_with(|kept| {
            if let Ok(mut kept) = kept.try_borrow_mut()
                && kept.len() < KEPT_MAX
            {
                kept.push(memory);
            }
        });
    }
}

impl Deref for AlignedBuf {
    type Target = [u8];
    fn deref(&self) -> &[u8] {
        // SAFETY: `bytes` initialised bytes begin at `start`, owned by `self.memory`.
        unsafe { slice::from_raw_parts(self.start.as_ptr(), self.bytes) }
    }
}

impl DerefMut for AlignedBuf {
    fn deref_mut(&mut self) -> &mut [u8] {
        // SAFETY: as in `deref`, and the borrow is exclusive.
        unsafe { slice::from_raw_parts_mut(self.start.as_ptr(), self.bytes) }
    }
}

impl fmt::Debug for AlignedBuf {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AlignedBuf")
            .field("bytes", &self.bytes)
            .field("slot", &self.slot)
            .finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn address_and_length_are_whole_blocks() {
        for bytes in [0, 1, 4095, 4096, 4097, 1 << 20] {
            let mut buf = AlignedBuf::new(bytes);
            assert_eq!(buf.as_ptr() as usize % BLOCK_BYTES, 0);
            assert_eq!(buf.len() % BLOCK_BYTES, 0);
            assert!(buf.len() >= bytes.max(1));
            assert!(buf.iter().all(|byte| *byte == 0));
            buf.fill(7);
            assert!(buf.iter().all(|byte| *byte == 7));
        }
    }

    #[test]
    fn a_used_buffer_is_as_long_as_was_asked_for_and_its_memory_goes_round() {
        let mut buf = AlignedBuf::new(3 * BLOCK_BYTES);
        buf.fill(9);
        let address = buf.as_ptr();
        drop(buf);
        let used = AlignedBuf::used(BLOCK_BYTES + 1);
        assert_eq!((used.as_ptr(), used.len()), (address, 2 * BLOCK_BYTES));
        drop(used);
        // All of it is there again, for one who needs all.
        assert_eq!(AlignedBuf::used(3 * BLOCK_BYTES).as_ptr(), address);
        assert!(AlignedBuf::new(BLOCK_BYTES).iter().all(|byte| *byte == 0));
    }

    #[test]
    fn a_thread_keeps_a_few_short_buffers() {
        let many: Vec<AlignedBuf> = (0..2 * KEPT_MAX).map(|_| AlignedBuf::new(1)).collect();
        drop(many);
        drop(AlignedBuf::new(KEPT_BYTES_MAX + 1));
        drop(AlignedBuf::new(1).with_slot(3));
        KEPT.with_borrow(|kept| {
            assert_eq!(kept.len(), KEPT_MAX);
            assert!(kept.iter().all(|memory| memory.bytes() == BLOCK_BYTES));
        });
    }
}
