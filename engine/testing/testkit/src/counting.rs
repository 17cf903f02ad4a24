//! The counting allocator of all tests of memory use.

use std::{
    alloc::{GlobalAlloc, Layout, System},
    cell::Cell,
    sync::atomic::{AtomicIsize, Ordering},
};

/// The allocations of one thread.
#[derive(Clone, Copy, Debug, Default)]
pub struct Count {
    /// Calls that have allocated.
    pub calls: usize,
    /// The largest allocation, bytes.
    pub largest: usize,
    /// Bytes that were allocated and not freed.
    pub live: isize,
    /// The highest value of `live`.
    pub live_max: isize,
    /// Blocks that were allocated and not freed.
    pub live_blocks: isize,
}

thread_local! {
    /// This thread's allocations.
    pub static COUNT: Cell<Count> = const { Cell::new(Count { calls: 0, largest: 0, live: 0, live_max: 0, live_blocks: 0 }) };
}

static LIVE_BYTES: AtomicIsize = AtomicIsize::new(0);

/// The system's allocator, with counts. A test program must declare it as its `#[global_allocator]`.
pub struct Counting;

fn count(allocated: usize, freed: usize) {
    LIVE_BYTES.fetch_add(allocated as isize - freed as isize, Ordering::Relaxed);
    // The allocator is also called while a thread's locals are torn down.
    let _ = COUNT.try_with(|cell| {
        let mut count = cell.get();
        count.calls += usize::from(allocated > 0);
        count.largest = count.largest.max(allocated);
        count.live += allocated as isize - freed as isize;
        count.live_max = count.live_max.max(count.live);
        count.live_blocks += isize::from(allocated > 0) - isize::from(freed > 0);
        cell.set(count);
    });
}

// SAFETY: every call is passed on to the system's allocator as it came.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count(layout.size(), 0);
        // SAFETY: the caller keeps the contract of `alloc`.
        unsafe { System.alloc(layout) }
    }
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        count(layout.size(), 0);
        // SAFETY: the caller keeps the contract of `alloc_zeroed`.
        unsafe { System.alloc_zeroed(layout) }
    }
    unsafe fn dealloc(&self, ptr: *mut u8, layout: Layout) {
        count(0, layout.size());
        // SAFETY: the caller keeps the contract of `dealloc`.
        unsafe { System.dealloc(ptr, layout) }
    }
    unsafe fn realloc(&self, ptr: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        count(size, layout.size());
        // SAFETY: the caller keeps the contract of `realloc`.
        unsafe { System.realloc(ptr, layout, size) }
    }
}

/// What `run` allocates: calls, the largest, and how much is live at its end.
pub fn counted<R>(run: impl FnOnce() -> R) -> (Count, R) {
    assert_is_installed();
    COUNT.set(Count::default());
    let result = run();
    (COUNT.get(), result)
}

/// The bytes that the whole process has allocated and not freed.
pub fn live_bytes() -> isize {
    assert_is_installed();
    LIVE_BYTES.load(Ordering::Relaxed)
}

/// With another allocator all counts are 0, and a test of an upper bound could not fail.
fn assert_is_installed() {
    let live = LIVE_BYTES.load(Ordering::Relaxed);
    assert_ne!(live, 0, "declare `Counting` as the `#[global_allocator]`");
}
