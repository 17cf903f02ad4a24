//! The memory through which a benchmark controls the library `stopped_clock.rs` in one process.

use std::{
    fs::File,
    io,
    os::fd::AsRawFd,
    path::Path,
    ptr,
    sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering::SeqCst},
};

/// The variable that names the file of the [`Control`].
pub const FILE_VARIABLE: &str = "STOPPED_CLOCK_FILE";

/// The threads of a process that take a step together.
#[derive(Clone, Copy)]
pub enum Threads {
    /// The main thread, which is the first executor.
    Main,
    /// All others.
    Others,
}

/// The content of the file.
#[repr(C)]
pub struct Control {
    /// The time on the monotonic clocks, ns.
    pub now_ns: AtomicU64,
    /// The steps so far, by [`Threads`]. Each is a futex.
    steps: [AtomicU32; 2],
    /// Set by a thread that has found work in its step.
    pub has_worked: AtomicBool,
    /// Asks the main thread to write a profile in its next step.
    pub wants_profile: AtomicBool,
}

impl Control {
    /// Maps the file, and creates it if necessary.
    pub fn map(path: &Path) -> io::Result<&'static Self> {
        let mut options = File::options();
        let file = options.read(true).append(true).create(true).open(path)?;
        let bytes = size_of::<Self>();
        file.set_len(bytes as u64)?;
        let access = libc::PROT_READ | libc::PROT_WRITE;
        let fd = file.as_raw_fd();
        // SAFETY: the kernel chooses the address of a new mapping.
        let at = unsafe { libc::mmap(ptr::null_mut(), bytes, access, libc::MAP_SHARED, fd, 0) };
        if at == libc::MAP_FAILED {
            return Err(io::Error::last_os_error());
        }
        // SAFETY: the mapping is never removed, starts as zeros, and changes only through these atomics.
        Ok(unsafe { &*at.cast() })
    }

    /// Sleeps until the next [`Self::begin_step`] for these threads.
    pub fn await_step(&self, threads: Threads) {
        let steps = &self.steps[threads as usize];
        let seen = steps.load(SeqCst);
        while steps.load(SeqCst) == seen {
            futex(steps, libc::FUTEX_WAIT, seen);
        }
    }

    /// Wakes those of these threads that await a step.
    pub fn begin_step(&self, threads: Threads) {
        let steps = &self.steps[threads as usize];
        steps.fetch_add(1, SeqCst);
        futex(steps, libc::FUTEX_WAKE, i32::MAX as u32);
    }
}

fn futex(word: &AtomicU32, operation: libc::c_int, value: u32) {
    let no_timeout = ptr::null::<libc::timespec>();
    // SAFETY: the word is valid, and waiting and waking use no further pointer.
    unsafe { libc::syscall(libc::SYS_futex, word.as_ptr(), operation, value, no_timeout) };
}
