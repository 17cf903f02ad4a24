//! Keeps the blocks that a thread has freed last, for its next allocations.
//!
//! A write frees an old row and allocates a new one. mimalloc would return a block that has long left the processor's
//! cache. Here the new row gets the block that was just freed, which is prefetched meanwhile.

use std::{
    alloc::Layout,
    cell::Cell,
    ptr::{self, NonNull},
};

use curia_state::prefetch::prefetch;
use libmimalloc_sys::mi_free;

/// The sizes that are kept, bytes: above the first, and up to the second.
const BLOCK_BYTES_MIN: usize = 64;
const BLOCK_BYTES_MAX: usize = 1024;
/// As in mimalloc, so that rounding a size up to its class wastes nothing.
const CLASSES_PER_DOUBLING: usize = 4;
const CLASSES: usize = CLASSES_PER_DOUBLING * (BLOCK_BYTES_MAX / BLOCK_BYTES_MIN).ilog2() as usize;
/// Most that a thread keeps of one class, bytes: a little more than the rows that are applied together.
const STACK_BYTES_MAX: usize = 48 * 1024;

thread_local! {
    static STACKS: [Stack; CLASSES] = const { [const { Stack::new() }; CLASSES] };
}

/// The sizes that share a stack.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SizeClass {
    index: usize,
    /// The size of each of its blocks.
    pub bytes: usize,
}

impl SizeClass {
    /// The class of a layout; `None` if such blocks are not kept.
    #[inline]
    pub fn of(layout: Layout) -> Option<Self> {
        let last = layout.size().wrapping_sub(1);
        if !(BLOCK_BYTES_MIN..BLOCK_BYTES_MAX).contains(&last)
            || layout.align() > align_of::<usize>()
        {
            return None;
        }
        let doublings = (last.ilog2() - BLOCK_BYTES_MIN.ilog2()) as usize;
        let step_bits = last.ilog2() - CLASSES_PER_DOUBLING.ilog2();
        let steps = last >> step_bits;
        Some(Self {
            index: doublings * CLASSES_PER_DOUBLING + steps % CLASSES_PER_DOUBLING,
            bytes: (steps + 1) << step_bits,
        })
    }

    /// The block that this thread has freed last.
    #[inline]
    pub fn take(self) -> Option<NonNull<u8>> {
        let pop = |stacks: &[Stack; CLASSES]| {
            let stack = &stacks[self.index];
            stack
                .pop()
                .inspect(|_| stack.bytes.update(|it| it - self.bytes))
        };
        STACKS.try_with(pop).ok()?
    }

    /// Takes over a block, unless the stack is full or the thread is ending. Returns whether it has.
    ///
    /// # Safety
    /// The block is mimalloc's, has at least [`Self::bytes`], and is no longer in use.
    #[inline]
    pub unsafe fn keep(self, block: *mut u8) -> bool {
        let push = |stacks: &[Stack; CLASSES]| {
            let stack = &stacks[self.index];
            let bytes = stack.bytes.get() + self.bytes;
            if bytes > STACK_BYTES_MAX {
                return false;
            }
            prefetch(block, self.bytes);
            // SAFETY: the block is ours, and its size and alignment suffice for a pointer.
            unsafe { block.cast::<*mut u8>().write(stack.top.replace(block)) };
            stack.bytes.set(bytes);
            true
        };
        STACKS.try_with(push).unwrap_or(false)
    }
}

/// Free blocks, each of which begins with the address of the next.
struct Stack {
    top: Cell<*mut u8>,
    bytes: Cell<usize>,
}

impl Stack {
    const fn new() -> Self {
        Self {
            top: Cell::new(ptr::null_mut()),
            bytes: Cell::new(0),
        }
    }

    #[inline]
    fn pop(&self) -> Option<NonNull<u8>> {
        let block = NonNull::new(self.top.get())?;
        // SAFETY: `keep` has written this address, and nothing has used the block since.
        self.top.set(unsafe { block.cast::<*mut u8>().read() });
        Some(block)
    }
}

impl Drop for Stack {
    fn drop(&mut self) {
        while let Some(block) = self.pop() {
            // SAFETY: the promise of `keep`.
            unsafe { mi_free(block.as_ptr().cast()) }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // SAFETY: these are the signatures in `mimalloc.h`.
    unsafe extern "C" {
        safe fn mi_good_size(bytes: usize) -> usize;
        fn mi_usable_size(block: *const std::ffi::c_void) -> usize;
    }

    fn class(bytes: usize) -> Option<SizeClass> {
        SizeClass::of(Layout::array::<u8>(bytes).unwrap())
    }

    #[test]
    fn the_classes_are_those_of_mimalloc() {
        let sizes = BLOCK_BYTES_MIN + 1..=BLOCK_BYTES_MAX;
        let mut classes = Vec::from_iter(sizes.clone().map(|it| class(it).unwrap()));
        assert!(
            sizes
                .map(|it| mi_good_size(it))
                .eq(classes.iter().map(|it| it.bytes))
        );
        classes.dedup();
        assert!(classes.iter().map(|it| it.index).eq(0..CLASSES));
        assert_eq!(
            [0, BLOCK_BYTES_MIN, BLOCK_BYTES_MAX + 1].map(class),
            [None; 3]
        );
        assert_eq!(SizeClass::of(Layout::new::<[u128; 8]>()), None);
    }

    #[test]
    fn the_last_freed_blocks_return_first_up_to_stack_bytes_max() {
        let class = class(512).unwrap();
        let kept = STACK_BYTES_MAX / class.bytes;
        let blocks = Vec::from_iter((0..2 * kept).map(|_| Box::new([1u8; 512])));
        let addresses = Vec::from_iter(blocks.iter().map(|it| it.as_ptr()));
        drop(blocks);
        let taken = std::iter::from_fn(|| class.take()).map(|it| it.as_ptr().cast_const());
        assert!(taken.eq(addresses[..kept].iter().copied().rev()));
    }

    #[test]
    fn a_zeroed_or_resized_block_fits_every_size_of_its_class() {
        let mut grown = Vec::<u8>::new();
        for bytes in BLOCK_BYTES_MIN + 1..=BLOCK_BYTES_MAX {
            drop(vec![1u8; bytes]);
            let zeroed = vec![0u8; bytes];
            assert!(zeroed.iter().all(|it| *it == 0));
            grown.reserve_exact(bytes);
            for block in [&zeroed, &grown] {
                // SAFETY: a live block of the global allocator.
                let usable = unsafe { mi_usable_size(block.as_ptr().cast()) };
                assert!(usable >= class(bytes).unwrap().bytes);
            }
        }
    }
}
