//! A library for `LD_PRELOAD` that lets a benchmark stop the clocks of the server that it measures.
//!
//! A server runs timers, updates its status and divides its work by time. Under callgrind, the counts would therefore depend
//! on the host's speed. The clocks stand still while the first byte of the file `$STOPPED_CLOCK_FILE` is not 0.
//! `CLOCK_MONOTONIC` stops only for the main thread, which is the executor: other threads sleep until an absolute time, and
//! would spin. The date goes on.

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

use libc::{c_int, clockid_t, epoll_event, timespec};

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

/// The main thread's last reading of `CLOCK_MONOTONIC`, ns.
static MONOTONIC_NS: AtomicI64 = AtomicI64::new(0);

thread_local! {
    // SAFETY: neither call has a precondition.
    static IS_MAIN_THREAD: bool = unsafe { libc::gettid() == libc::getpid() };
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
        libc::CLOCK_MONOTONIC if is_main_thread() => record_or_replace(time, &MONOTONIC_NS),
        libc::CLOCK_THREAD_CPUTIME_ID => THREAD_CPU_NS.with(|last| record_or_replace(time, last)),
        _ => {}
    }
    result as c_int
}

/// Replaces the C library's function. A timeout does not pass while the clock stands still.
///
/// # Safety
/// `events` must be valid for writes of `count` events.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn epoll_wait(
    fd: c_int,
    events: *mut epoll_event,
    count: c_int,
    timeout_ms: c_int,
) -> c_int {
    let is_endless = timeout_ms > 0 && is_main_thread() && is_stopped();
    let timeout_ms = if is_endless { -1 } else { timeout_ms };
    // SAFETY: the caller passes a valid pointer, and the signal mask is optional.
    unsafe { libc::epoll_pwait(fd, events, count, timeout_ms, ptr::null()) }
}

fn is_main_thread() -> bool {
    IS_MAIN_THREAD.with(bool::clone)
}

fn is_stopped() -> bool {
    IS_STOPPED.is_some_and(|flag| flag.load(Relaxed) != 0)
}

fn record_or_replace(time: &mut timespec, last_ns: &AtomicI64) {
    if is_stopped() {
        let ns = last_ns.load(Relaxed);
        time.tv_sec = ns / NS_PER_SECOND;
        time.tv_nsec = ns % NS_PER_SECOND;
    } else {
        last_ns.fetch_max(time.tv_sec * NS_PER_SECOND + time.tv_nsec, Relaxed);
    }
}
