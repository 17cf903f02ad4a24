//! Counts the allocations, copies and I/O of a measured region, and marks that region for callgrind.
//!
//! Callgrind switches its collection on or off on entering and leaving either of the [`TOGGLES`]. The
//! second excludes the in-memory disk, which is not shipped, and the C library's allocator, whose cost
//! depends on its version and on the layout of the heap.

use std::{
    alloc::{GlobalAlloc, Layout, System},
    cell::Cell,
    ffi::c_void,
    hint::black_box,
};

use crate::instrumentation;

/// The symbols for callgrind's `--toggle-collect`.
pub const TOGGLES: [&str; 2] = ["tracked_collect", "tracked_exclude"];

/// What is counted besides instructions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Counter {
    /// Calls that allocate or resize.
    Allocations,
    /// The sizes that those calls ask for.
    AllocatedBytes,
    /// Bytes passed to `memcpy` and `memmove`. The compiler inlines short copies of a fixed size.
    CopiedBytes,
    /// Flushes of the disk.
    Flushes,
    /// Bytes written to the disk and read from it.
    DiskBytes,
    /// Bytes of encoded frames.
    FrameBytes,
}

impl Counter {
    /// All counters.
    pub const ALL: [Self; 6] = [
        Self::Allocations,
        Self::AllocatedBytes,
        Self::CopiedBytes,
        Self::Flushes,
        Self::DiskBytes,
        Self::FrameBytes,
    ];

    /// The name of its figure in the baseline.
    pub fn name(self) -> &'static str {
        match self {
            Self::Allocations => "allocations",
            Self::AllocatedBytes => "allocated_bytes",
            Self::CopiedBytes => "copied_bytes",
            Self::Flushes => "flushes",
            Self::DiskBytes => "disk_bytes",
            Self::FrameBytes => "frame_bytes",
        }
    }

    /// Whether it counts I/O, which is the same with every compiler and target.
    pub fn is_io(self) -> bool {
        matches!(self, Self::Flushes | Self::DiskBytes | Self::FrameBytes)
    }

    /// Adds to this counter.
    pub fn add(self, amount: usize) {
        COUNTS.with(|counts| counts[self as usize].update(|count| count + amount as u64));
    }
}

/// The value of each counter, in the order of [`Counter::ALL`].
pub type Counts = [u64; Counter::ALL.len()];

/// The operations of a measured region, and their total counts.
pub type Measured = (u64, Counts);

thread_local! {
    static COUNTS: [Cell<u64>; Counter::ALL.len()] = const { [const { Cell::new(0) }; _] };
    static COLLECTING: Cell<bool> = const { Cell::new(false) };
}

/// Measures `work`, which performs this many operations. Callgrind reports one total, so a process
/// measures once.
pub fn measure(operations: u64, mut work: impl FnMut()) -> Measured {
    COUNTS.with(|counts| counts.iter().for_each(|count| count.set(0)));
    instrumentation::start();
    tracked_collect(black_box(&mut work));
    let counts = COUNTS.with(|counts| counts.each_ref().map(Cell::get));
    (operations, counts)
}

/// Runs `work` without counting its instructions, allocations and copies.
pub fn exclude<T>(work: impl FnOnce() -> T) -> T {
    if !COLLECTING.get() {
        return work();
    }
    let (mut work, mut result) = (Some(work), None);
    tracked_exclude(&mut || result = work.take().map(|work| work()));
    result.expect("the closure ran")
}

#[unsafe(no_mangle)]
#[inline(never)]
fn tracked_collect(work: &mut dyn FnMut()) {
    COLLECTING.set(true);
    work();
    COLLECTING.set(false);
}

#[unsafe(no_mangle)]
#[inline(never)]
fn tracked_exclude(work: &mut dyn FnMut()) {
    COLLECTING.set(false);
    work();
    COLLECTING.set(true);
}

struct Allocator;

#[global_allocator]
static ALLOCATOR: Allocator = Allocator;

fn allocate(bytes: usize, call: impl FnOnce() -> *mut u8) -> *mut u8 {
    if COLLECTING.get() {
        Counter::Allocations.add(1);
        Counter::AllocatedBytes.add(bytes);
    }
    exclude(call)
}

// SAFETY: every call is passed on unchanged. `alloc_zeroed` keeps its default, so that zeroing is counted.
unsafe impl GlobalAlloc for Allocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller keeps `alloc`'s contract.
        allocate(layout.size(), || unsafe { System.alloc(layout) })
    }

    unsafe fn realloc(&self, at: *mut u8, layout: Layout, bytes: usize) -> *mut u8 {
        // SAFETY: the caller keeps `realloc`'s contract.
        allocate(bytes, || unsafe { System.realloc(at, layout, bytes) })
    }

    unsafe fn dealloc(&self, at: *mut u8, layout: Layout) {
        // SAFETY: the caller keeps `dealloc`'s contract.
        exclude(|| unsafe { System.dealloc(at, layout) });
    }
}

unsafe extern "C" {
    fn __real_memmove(to: *mut c_void, from: *const c_void, bytes: usize) -> *mut c_void;
}

/// The linker sends every call of `memmove` here (`build.rs`).
#[unsafe(no_mangle)]
unsafe extern "C" fn __wrap_memmove(
    to: *mut c_void,
    from: *const c_void,
    bytes: usize,
) -> *mut c_void {
    if COLLECTING.get() {
        Counter::CopiedBytes.add(bytes);
    }
    // SAFETY: the caller keeps `memmove`'s contract.
    unsafe { __real_memmove(to, from, bytes) }
}

/// The linker sends every call of `memcpy` here.
#[unsafe(no_mangle)]
unsafe extern "C" fn __wrap_memcpy(
    to: *mut c_void,
    from: *const c_void,
    bytes: usize,
) -> *mut c_void {
    // SAFETY: `memcpy`'s contract implies that of `memmove`.
    unsafe { __wrap_memmove(to, from, bytes) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_is_counted_only_inside_the_region_and_outside_exclusions() {
        const BYTES: u64 = 100_000;
        let original = vec![7u8; BYTES as usize];
        let copy = || drop(black_box(black_box(&original).clone()));
        copy();
        Counter::Flushes.add(1);
        let (_, counts) = measure(1, || {
            copy();
            exclude(|| {
                copy();
                Counter::DiskBytes.add(512);
            });
        });
        let [allocations, allocated, copied, flushes, disk, _] = counts;
        assert_eq!((allocations, allocated, flushes, disk), (1, BYTES, 0, 512));
        // An unoptimised build also calls `memcpy` to move small values.
        assert!((BYTES..BYTES + 1000).contains(&copied), "{copied}");
    }
}
