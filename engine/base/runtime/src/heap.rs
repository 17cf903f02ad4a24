//! Counts the bytes that the process has allocated, to show what the state and the budget have not counted.
//!
//! Each thread draws on the shared counter in steps, so an allocation costs a subtraction and a branch.

use std::{
    alloc::{GlobalAlloc, Layout},
    cell::Cell,
    sync::atomic::{AtomicIsize, Ordering::Relaxed},
};

/// The most by which one thread makes the counter too high, bytes.
const CREDIT_BYTES_MAX: isize = 128 * 1024;

/// The live bytes, and the credit of all threads.
static COUNTED: AtomicIsize = AtomicIsize::new(0);

/// What a thread has added to [`COUNTED`] and not allocated.
struct Credit {
    bytes: Cell<isize>,
    /// 0 before the thread's first allocation, and while it ends.
    bytes_max: Cell<isize>,
}

/// Returns the credit of a thread that ends.
struct Exit;

impl Drop for Exit {
    fn drop(&mut self) {
        CREDIT.with(|credit| credit.reset(0));
    }
}

thread_local! {
    static CREDIT: Credit = const { Credit { bytes: Cell::new(0), bytes_max: Cell::new(0) } };
    // Apart from the credit, because a destructor adds a check to each access.
    static EXIT: Exit = const { Exit };
}

impl Credit {
    fn reset(&self, bytes_max: isize) {
        self.bytes_max.set(bytes_max);
        COUNTED.fetch_add(bytes_max / 2 - self.bytes.replace(bytes_max / 2), Relaxed);
    }
}

#[cold]
#[inline(never)]
fn settle() {
    let bytes_max = EXIT.try_with(|_| CREDIT_BYTES_MAX).unwrap_or(0);
    CREDIT.with(|credit| credit.reset(bytes_max));
}

/// Counts an allocation. Returns whether the thread must [`settle`].
#[inline(always)]
fn take(bytes: usize) -> bool {
    CREDIT.with(|credit| {
        let left = credit.bytes.get().wrapping_sub_unsigned(bytes);
        credit.bytes.set(left);
        left < 0
    })
}

/// The same for a block that is freed.
#[inline(always)]
fn give(bytes: usize) -> bool {
    CREDIT.with(|credit| {
        let left = credit.bytes.get().wrapping_add_unsigned(bytes);
        credit.bytes.set(left);
        left > credit.bytes_max.get()
    })
}

/// Settles before `then`, out of line, so that the usual path saves no registers.
#[cold]
#[inline(never)]
fn settled<T>(then: impl FnOnce() -> T) -> T {
    settle();
    then()
}

#[inline(always)]
fn counted<T>(must_settle: bool, then: impl FnOnce() -> T) -> T {
    if must_settle { settled(then) } else { then() }
}

/// The requested sizes of all live blocks; 0 unless the global allocator is [`Counting`].
pub fn allocated_bytes() -> u64 {
    COUNTED.load(Relaxed).max(0) as u64
}

/// An allocator whose blocks are counted. So is a failed allocation, which ends the process.
pub struct Counting<A>(pub A);

// SAFETY: each call goes to `A` unchanged. Thread-local destructors are registered with the system's allocator.
unsafe impl<A: GlobalAlloc + Copy> GlobalAlloc for Counting<A> {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        let inner = self.0;
        // SAFETY: the caller keeps the same contract.
        counted(take(layout.size()), move || unsafe { inner.alloc(layout) })
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        let inner = self.0;
        // SAFETY: the caller keeps the same contract.
        let allocate = move || unsafe { inner.alloc_zeroed(layout) };
        counted(take(layout.size()), allocate)
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, bytes: usize) -> *mut u8 {
        let inner = self.0;
        let must_settle = match bytes.checked_sub(layout.size()) {
            Some(more) => take(more),
            None => give(layout.size() - bytes),
        };
        // SAFETY: the caller keeps the same contract.
        let resize = move || unsafe { inner.realloc(block, layout, bytes) };
        counted(must_settle, resize)
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        let inner = self.0;
        // SAFETY: the caller keeps the same contract.
        let free = move || unsafe { inner.dealloc(block, layout) };
        counted(give(layout.size()), free);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_count_is_within_credit_bytes_max_and_exact_once_threads_have_ended() {
        let allocate = || {
            for count in 1..=1000 {
                counted(take(1000), || ());
                assert!(allocated_bytes() - count * 1000 <= CREDIT_BYTES_MAX as u64);
            }
        };
        std::thread::spawn(allocate).join().unwrap();
        assert_eq!(allocated_bytes(), 1_000_000);
        let free = || (0..999).for_each(|_| counted(give(1000), || ()));
        std::thread::spawn(free).join().unwrap();
        assert_eq!(allocated_bytes(), 1000);
    }
}
