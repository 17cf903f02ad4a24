//! A library for `LD_PRELOAD` that makes the work of a process independent of the host.
//!
//! A server runs timers and divides its work by time, its batches depend on which thread comes first, and its number of
//! executors on the machine. So these functions replace those of the C library. The monotonic clocks show the time that the
//! benchmark sets, a wait ends only in a *step* that the benchmark begins, and the machine has eight processors. The date
//! goes on.

pub mod control;
pub mod instrumentation;

use std::{
    env,
    ffi::CStr,
    hint::black_box,
    ptr,
    sync::{LazyLock, atomic::Ordering::SeqCst},
};

use control::{Control, Threads};
use libc::{c_char, c_int, clockid_t, cpu_set_t, epoll_event, iovec, off_t, pid_t, timespec};

const NS_PER_SECOND: u64 = 1_000_000_000;
const PROCESSORS: usize = 8;

static CONTROL: LazyLock<&Control> = LazyLock::new(|| {
    let path = env::var_os(control::FILE_VARIABLE).expect("the benchmark sets the variable");
    Control::map(path.as_ref()).expect("the benchmark has made the file")
});

/// Waits for a step in which `fd` is readable, or this much time has passed. A negative `fd` is never readable.
fn wait(fd: c_int, timeout_ns: u64) {
    let mut deadline_ns = None;
    while !stopped_clock_step(fd, timeout_ns, &mut deadline_ns) {}
}

/// Awaits one step of [`wait`], and returns whether that ends. Callgrind leaves this function out of its counts.
#[unsafe(no_mangle)]
#[inline(never)]
fn stopped_clock_step(fd: c_int, timeout_ns: u64, deadline_ns: &mut Option<u64>) -> bool {
    let now_ns = || CONTROL.now_ns.load(SeqCst);
    let deadline_ns = *deadline_ns.get_or_insert(now_ns().saturating_add(timeout_ns));
    // SAFETY: neither call has a precondition.
    if unsafe { libc::gettid() != libc::getpid() } {
        CONTROL.await_step(Threads::Others);
    } else {
        CONTROL.await_step(Threads::Main);
        if CONTROL.wants_profile.swap(false, SeqCst) {
            instrumentation::start();
            stopped_clock_mark();
            return false;
        }
    }
    let mut polled = libc::pollfd {
        fd,
        events: libc::POLLIN,
        revents: 0,
    };
    // SAFETY: the pointer is to one entry.
    let is_over = now_ns() >= deadline_ns || unsafe { libc::poll(&raw mut polled, 1, 0) } > 0;
    CONTROL.has_worked.fetch_or(is_over, SeqCst);
    is_over
}

/// Callgrind writes a profile at each call.
#[unsafe(no_mangle)]
#[inline(never)]
fn stopped_clock_mark() {
    black_box(());
}

/// A thread's CPU time is always 0. Callgrind leaves this function out of its counts.
#[unsafe(no_mangle)]
unsafe extern "C" fn clock_gettime(clock: clockid_t, time: &mut timespec) -> c_int {
    let ns = match clock {
        libc::CLOCK_BOOTTIME | libc::CLOCK_MONOTONIC => CONTROL.now_ns.load(SeqCst),
        libc::CLOCK_THREAD_CPUTIME_ID => 0,
        // SAFETY: the pointer is valid.
        _ => return unsafe { libc::syscall(libc::SYS_clock_gettime, clock, time) as c_int },
    };
    time.tv_sec = (ns / NS_PER_SECOND) as _;
    time.tv_nsec = (ns % NS_PER_SECOND) as _;
    0
}

/// The call of `thread::sleep`, whose time is relative.
#[unsafe(no_mangle)]
extern "C" fn clock_nanosleep(_: clockid_t, _: c_int, time: &timespec, _: *mut timespec) -> c_int {
    wait(-1, time.tv_sec as u64 * NS_PER_SECOND + time.tv_nsec as u64);
    0
}

#[unsafe(no_mangle)]
unsafe extern "C" fn epoll_wait(
    fd: c_int,
    events: *mut epoll_event,
    count: c_int,
    timeout_ms: c_int,
) -> c_int {
    match timeout_ms {
        ..0 => wait(fd, u64::MAX),
        0 => {}
        1.. => wait(fd, timeout_ms as u64 * 1_000_000),
    }
    // SAFETY: the caller passes a valid pointer, and the signal mask is optional.
    unsafe { libc::epoll_pwait(fd, events, count, 0, ptr::null()) }
}

/// A write of the log takes a step, so that even a fast disk completes it only when the executor has nothing else to do.
#[unsafe(no_mangle)]
unsafe extern "C" fn pwritev2(
    fd: c_int,
    ranges: *const iovec,
    count: c_int,
    offset: off_t,
    flags: c_int,
) -> isize {
    wait(-1, 0);
    // SAFETY: the caller passes valid ranges. The offset's high word is unused on 64-bit targets.
    unsafe { libc::syscall(libc::SYS_pwritev2, fd, ranges, count, offset, 0, flags) as isize }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn sched_getaffinity(_: pid_t, bytes: usize, set: *mut cpu_set_t) -> c_int {
    // SAFETY: the caller passes a set of this size.
    unsafe {
        set.cast::<u8>().write_bytes(0, bytes);
        (0..PROCESSORS).for_each(|processor| libc::CPU_SET(processor, &mut *set));
    }
    0
}

/// Hides the control group, whose CPU quota would lower the number of processors.
#[unsafe(no_mangle)]
unsafe extern "C" fn open64(path: *const c_char, flags: c_int, mode: libc::mode_t) -> c_int {
    // SAFETY: the caller passes a C string.
    let is_hidden = unsafe { CStr::from_ptr(path) } == c"/proc/self/cgroup";
    let path = if is_hidden { c"".as_ptr() } else { path };
    // SAFETY: both paths are C strings.
    unsafe { libc::openat(libc::AT_FDCWD, path, flags, mode) }
}
