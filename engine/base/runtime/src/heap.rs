//! Counts the bytes that the process has allocated, to show what the state and the budget have not counted.
//!
//! Each thread adds to its counters in steps, so an allocation costs a subtraction and a branch. The counters are spread
//! over many cache lines, because a few dozen requests use up a step.

use std::{
    alloc::{GlobalAlloc, Layout},
    cell::{Cell, OnceCell},
    sync::atomic::{AtomicIsize, AtomicUsize, Ordering::Relaxed},
};

/// The most by which one thread makes the live bytes too high, bytes.
const CREDIT_BYTES_MAX: isize = 128 * 1024;

/// The counters of one thread, or of a few in a process that has started more than [`COUNTERS`] has.
#[repr(align(128))]
struct Counters {
    /// All bytes that were allocated, and the credit.
    allocated: AtomicIsize,
    /// All bytes that were freed, but for the last step.
    freed: AtomicIsize,
}

static COUNTERS: [Counters; 256] = [const {
    Counters {
        allocated: AtomicIsize::new(0),
        freed: AtomicIsize::new(0),
    }
}; 256];

fn next_counters() -> &'static Counters {
    static THREADS: AtomicUsize = AtomicUsize::new(0);
    &COUNTERS[THREADS.fetch_add(1, Relaxed) % COUNTERS.len()]
}

fn sum(counter: fn(&Counters) -> &AtomicIsize) -> isize {
    let values = COUNTERS
        .iter()
        .map(|counters| counter(counters).load(Relaxed));
    values.fold(0, isize::wrapping_add)
}

/// What a thread may allocate and free before it writes to its counters.
struct Credit {
    to_allocate: Cell<isize>,
    to_free: Cell<isize>,
    /// What each began with: 0 before the thread's first allocation, and while it ends.
    step_bytes: Cell<isize>,
    counters: OnceCell<&'static Counters>,
}

/// Returns the credit of a thread that ends.
struct Exit;

impl Drop for Exit {
    fn drop(&mut self) {
        CREDIT.with(|credit| credit.reset(0));
    }
}

thread_local! {
    static CREDIT: Credit = const {
        Credit {
            to_allocate: Cell::new(0),
            to_free: Cell::new(0),
            step_bytes: Cell::new(0),
            counters: OnceCell::new(),
        }
    };
    // Apart from the credit, because a destructor adds a check to each access.
    static EXIT: Exit = const { Exit };
}

impl Credit {
    fn reset(&self, step_bytes: isize) {
        let counters = self.counters.get_or_init(next_counters);
        let allocated = step_bytes - self.to_allocate.replace(step_bytes);
        counters.allocated.fetch_add(allocated, Relaxed);
        let freed = self.step_bytes.replace(step_bytes) - self.to_free.replace(step_bytes);
        counters.freed.fetch_add(freed, Relaxed);
    }
}

#[cold]
#[inline(never)]
fn settle() {
    let step_bytes = EXIT.try_with(|_| CREDIT_BYTES_MAX / 2).unwrap_or(0);
    CREDIT.with(|credit| credit.reset(step_bytes));
}

/// Returns whether the credit is used up.
#[inline(always)]
fn draw(credit: &Cell<isize>, bytes: usize) -> bool {
    credit.update(|left| left.wrapping_sub_unsigned(bytes));
    credit.get() < 0
}

/// Counts an allocation. Returns whether the thread must [`settle`].
#[inline(always)]
fn take(bytes: usize) -> bool {
    CREDIT.with(|credit| draw(&credit.to_allocate, bytes))
}

/// The same for a block that is freed.
#[inline(always)]
fn give(bytes: usize) -> bool {
    CREDIT.with(|credit| draw(&credit.to_free, bytes))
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
    let freed = sum(|counters| &counters.freed);
    let allocated = sum(|counters| &counters.allocated);
    allocated.wrapping_sub(freed).max(0) as u64
}

/// The same for all blocks since the start, whether or not they were freed.
pub fn total_allocated_bytes() -> u64 {
    sum(|counters| &counters.allocated) as u64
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
        assert_eq!(total_allocated_bytes(), 1_000_000);
    }
}
