//! A library for `LD_PRELOAD` that lets a benchmark stop the clocks of the server that it measures.
//!
//! A server updates its status and divides its work by time. Under callgrind, the counts would therefore depend on the
//! host's speed. The clocks stand still while the first byte of the file `$STOPPED_CLOCK_FILE` is not 0.
//! `CLOCK_MONOTONIC` and the date go on, because threads that sleep until an absolute time would spin.

use std::{
    env,
    fs::File,
    os::fd::AsRawFd,
    ptr,
    sync::{
        LazyLock,
        atomic::{AtomicI64, AtomicU8, Ordering::Relaxed},
    },
};

use libc::{c_int, clockid_t, timespec};

const NS_PER_SECOND: i64 = 1_000_000_000;

/// The first byte of the file; `None` in a process without one.
static IS_STOPPED: LazyLock<Option<&AtomicU8>> = LazyLock::new(|| {
    let file = File::open(env::var_os("STOPPED_CLOCK_FILE")?).ok()?;
    let fd = file.as_raw_fd();
    // SAFETY: the kernel chooses the address of a new mapping.
    let at = unsafe { libc::mmap(ptr::null_mut(), 1, libc::PROT_READ, libc::MAP_SHARED, fd, 0) };
    // SAFETY: the mapping is never removed, and a relaxed load of one byte needs no permission to write.
    (at != libc::MAP_FAILED).then(|| unsafe { AtomicU8::from_ptr(at.cast()) })
});

/// The last reading of `CLOCK_BOOTTIME`, ns.
static BOOTTIME_NS: AtomicI64 = AtomicI64::new(0);

thread_local! {
    /// The last reading of this thread's CPU time, ns.
    static THREAD_CPU_NS: AtomicI64 = const { AtomicI64::new(0) };
}

/// Replaces the C library's function.
///
/// # Safety
/// `time` must be valid for reads and writes.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn clock_gettime(clock: clockid_t, time: *mut timespec) -> c_int {
    // SAFETY: the caller passes a valid pointer.
    let result = unsafe { libc::syscall(libc::SYS_clock_gettime, clock, time) };
    // SAFETY: likewise.
    let time = unsafe { &mut *time };
    match clock {
        libc::CLOCK_BOOTTIME => record_or_replace(time, &BOOTTIME_NS),
        libc::CLOCK_THREAD_CPUTIME_ID => THREAD_CPU_NS.with(|last| record_or_replace(time, last)),
        _ => {}
    }
    result as c_int
}

fn record_or_replace(time: &mut timespec, last_ns: &AtomicI64) {
    if IS_STOPPED.is_some_and(|flag| flag.load(Relaxed) != 0) {
        let ns = last_ns.load(Relaxed);
        time.tv_sec = ns / NS_PER_SECOND;
        time.tv_nsec = ns % NS_PER_SECOND;
    } else {
        last_ns.fetch_max(time.tv_sec * NS_PER_SECOND + time.tv_nsec, Relaxed);
    }
}
