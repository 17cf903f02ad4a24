//! An eventfd that wakes a sleeping executor when an operation completes.
//!
//! The kernel signals it for the log's ring, and the background threads signal it for their results. The
//! executor awaits one read of it.

use std::{
    io::{self, IoSliceMut},
    os::fd::{AsFd, AsRawFd, OwnedFd, RawFd},
    time::Duration,
};

use rustix::{
    event::{EventfdFlags, PollFd, PollFlags, Timespec, eventfd, poll},
    io::{Errno, ReadWriteFlags, preadv2, read, write},
};

/// The offset with which `preadv2` reads at the current position.
const CURRENT_OFFSET: u64 = u64::MAX;

/// An eventfd. Blocking, so that a ring can await it.
#[derive(Debug)]
pub struct Event {
    fd: OwnedFd,
}

impl Event {
    /// Creates an event that is not signalled.
    ///
    /// # Errors
    /// When the process has no descriptor left.
    pub fn new() -> io::Result<Self> {
        let fd = eventfd(0, EventfdFlags::CLOEXEC)?;
        Ok(Self { fd })
    }

    /// Another handle of the same event.
    ///
    /// # Errors
    /// When the process has no descriptor left.
    pub fn share(&self) -> io::Result<Self> {
        let fd = self.fd.try_clone()?;
        Ok(Self { fd })
    }

    /// Gives up the handle to a caller that awaits it in its own ring and then closes it.
    pub fn into_fd(self) -> OwnedFd {
        self.fd
    }

    /// Signals the event, which wakes the waiting thread.
    pub fn ring(&self) {
        // This fails only when 2^64 - 2 signals are unread.
        let _ = write(&self.fd, &1u64.to_ne_bytes());
    }

    /// Silences it, if it was rung; never waits. No other thread may read the event meanwhile.
    pub fn silence(&self) {
        let mut count = [0u8; 8];
        let parts = &mut [IoSliceMut::new(&mut count)];
        let read = preadv2(&self.fd, parts, CURRENT_OFFSET, ReadWriteFlags::NOWAIT);
        // Before Linux 5.8, an eventfd refuses `RWF_NOWAIT`.
        let is_refused = read.is_err_and(|error| error != Errno::AGAIN);
        if is_refused && self.is_rung() {
            self.wait();
        }
    }

    fn is_rung(&self) -> bool {
        is_readable_within(&self.fd, Duration::ZERO)
    }

    /// Waits until it was rung, and silences it. Blocking.
    pub fn wait(&self) {
        // An interrupted wait is a spurious wake-up, which every caller must tolerate anyway.
        let _ = read(&self.fd, &mut [0u8; 8]);
    }
}

/// Waits until a read of `fd` would not block. Returns `false` after `timeout`, or at a signal.
pub fn is_readable_within(fd: impl AsFd, timeout: Duration) -> bool {
    let timeout = Timespec::try_from(timeout).ok();
    poll(&mut [PollFd::new(&fd, PollFlags::IN)], timeout.as_ref()) == Ok(1)
}

impl AsRawFd for Event {
    fn as_raw_fd(&self) -> RawFd {
        self.fd.as_raw_fd()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_is_silenced_without_waiting_whether_it_was_rung_or_not() {
        let event = Event::new().unwrap();
        event.silence();
        assert!(!event.is_rung());
        event.ring();
        event.share().unwrap().ring();
        assert!(event.is_rung());
        event.silence();
        assert!(!event.is_rung());
    }
}
