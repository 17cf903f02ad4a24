//! Delivers a server's signals through a file descriptor.
//!
//! Signals are blocked before any thread is started, so all threads inherit the mask: a signal that
//! arrives while an executor sleeps can make it panic. One plain thread waits for them with `sigwait` and
//! increments an eventfd, which an executor awaits like any file.

use std::{
    io,
    mem::MaybeUninit,
    os::fd::{AsRawFd, OwnedFd, RawFd},
    ptr,
    sync::{
        Arc,
        atomic::{AtomicI32, Ordering},
    },
    thread,
};

use rustix::event::{EventfdFlags, eventfd};

/// The signals that are taken.
const TAKEN: [i32; 3] = [libc::SIGINT, libc::SIGTERM, libc::SIGHUP];

/// The process's signals, as a file descriptor that becomes readable.
///
/// Made once, on the main thread, before any other thread is started: threads inherit what is
/// blocked. Reading 8 bytes from the descriptor takes the signals so far that end a server;
/// [`SignalFd::last`] says which came last. SIGHUP, which has it read its configuration again, has a
/// descriptor of its own.
#[derive(Debug)]
pub struct SignalFd {
    eventfd: OwnedFd,
    hangups: OwnedFd,
    last: Arc<AtomicI32>,
}

impl SignalFd {
    /// Blocks SIGINT, SIGTERM and SIGHUP in this thread and those it starts, and takes them from
    /// now on.
    pub fn new() -> io::Result<Self> {
        let set = signal_set();
        // SAFETY: `set` is initialised; a null pointer asks for no previous mask.
        let blocked = unsafe { libc::pthread_sigmask(libc::SIG_BLOCK, &set, ptr::null_mut()) };
        if blocked != 0 {
            return Err(io::Error::from_raw_os_error(blocked));
        }
        let (eventfd, hangups) = (
            eventfd(0, EventfdFlags::CLOEXEC)?,
            eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?,
        );
        let last = Arc::new(AtomicI32::new(0));
        let (writer, noted) = (eventfd.try_clone()?, last.clone());
        let hangup_writer = hangups.try_clone()?;
        thread::Builder::new()
            .name("signals".into())
            .spawn(move || wait(&writer, &hangup_writer, &noted))?;
        Ok(Self {
            eventfd,
            hangups,
            last,
        })
    }

    /// A descriptor of its own for one reader: 8 bytes, blocking until a signal has come. An
    /// executor waits for it with [`curia_runtime::reactor::signalled`].
    pub fn reader(&self) -> io::Result<OwnedFd> {
        self.eventfd.try_clone()
    }

    /// A descriptor of its own for one reader of SIGHUPs: readable, 8 bytes, when one has come;
    /// never blocks.
    pub fn hangups(&self) -> io::Result<OwnedFd> {
        self.hangups.try_clone()
    }

    /// Whether the last signal that ends a server was SIGINT.
    pub fn was_interrupted(&self) -> bool {
        self.last() == Some(libc::SIGINT)
    }

    /// The last signal that ends a server: `libc::SIGINT` or `SIGTERM`; `None` before the first.
    pub fn last(&self) -> Option<i32> {
        Some(self.last.load(Ordering::Acquire)).filter(|signal| *signal != 0)
    }
}

impl AsRawFd for SignalFd {
    fn as_raw_fd(&self) -> RawFd {
        self.eventfd.as_raw_fd()
    }
}

fn signal_set() -> libc::sigset_t {
    let mut set = MaybeUninit::uninit();
    // SAFETY: `sigemptyset` initialises the set; the signals are valid ones.
    unsafe {
        libc::sigemptyset(set.as_mut_ptr());
        for signal in TAKEN {
            libc::sigaddset(set.as_mut_ptr(), signal);
        }
        set.assume_init()
    }
}

/// Lets every signal in again: a process that a server has started begins with what is blocked there.
pub(crate) fn unblock() {
    let mut none = MaybeUninit::uninit();
    // SAFETY: `sigemptyset` initialises the set before it is read; a null pointer asks for no previous
    // mask.
    unsafe {
        libc::sigemptyset(none.as_mut_ptr());
        libc::pthread_sigmask(libc::SIG_SETMASK, none.as_ptr(), ptr::null_mut());
    }
}

fn wait(eventfd: &OwnedFd, hangups: &OwnedFd, last: &AtomicI32) {
    let set = signal_set();
    loop {
        let mut signal = 0;
        // SAFETY: both point to valid values of their types.
        if unsafe { libc::sigwait(&set, &mut signal) } != 0 {
            continue;
        }
        let target = match signal {
            libc::SIGHUP => hangups,
            signal => {
                last.store(signal, Ordering::Release);
                eventfd
            }
        };
        // This fails only when 2^64 - 2 signals are unread.
        let _ = rustix::io::write(target, &1u64.to_ne_bytes());
    }
}
