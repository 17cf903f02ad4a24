//! An eventfd that wakes a sleeping executor when an operation completes.
//!
//! The kernel signals it for the log's ring, and the background threads signal it for their results. The
//! executor awaits one read of it.

use std::{
    io,
    os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd},
};

/// An eventfd. Blocking, so that a ring can await it.
#[derive(Debug)]
pub struct Event {
    fd: OwnedFd,
}

impl Event {
    /// A new one, silent.
    ///
    /// # Errors
    /// When the process has no descriptor left.
    pub fn new() -> io::Result<Self> {
        // SAFETY: no memory is involved; the result is checked.
        let fd = unsafe { libc::eventfd(0, libc::EFD_CLOEXEC) };
        if fd < 0 {
            return Err(io::Error::last_os_error());
        }
        // SAFETY: the descriptor is new and has no other owner.
        let fd = unsafe { OwnedFd::from_raw_fd(fd) };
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
        let one = 1u64.to_ne_bytes();
        // SAFETY: eight readable bytes. It can fail only when 2^64 - 2 rings are unread.
        let _ = unsafe { libc::write(self.fd.as_raw_fd(), one.as_ptr().cast(), one.len()) };
    }

    /// Silences it, if it was rung; never waits. No other thread may read the event meanwhile.
    pub fn silence(&self) {
        let mut count = [0u8; 8];
        let part = libc::iovec {
            iov_base: count.as_mut_ptr().cast(),
            iov_len: count.len(),
        };
        // SAFETY: one range of eight writable bytes. `EAGAIN` means that the event was not signalled.
        let read = unsafe {
            libc::preadv2(
                self.fd.as_raw_fd(),
                &raw const part,
                1,
                -1,
                libc::RWF_NOWAIT,
            )
        };
        // Before Linux 5.8, an eventfd refuses `RWF_NOWAIT`.
        let is_refused = read < 0 && io::Error::last_os_error().kind() != io::ErrorKind::WouldBlock;
        if is_refused && self.is_rung() {
            self.wait();
        }
    }

    fn is_rung(&self) -> bool {
        let mut poll = libc::pollfd {
            fd: self.as_raw_fd(),
            events: libc::POLLIN,
            revents: 0,
        };
        // SAFETY: one pollfd, alive across the call.
        unsafe { libc::poll(&raw mut poll, 1, 0) == 1 }
    }

    /// Waits until it was rung, and silences it. Blocking.
    pub fn wait(&self) {
        let mut count = [0u8; 8];
        // SAFETY: eight writable bytes. An interrupted wait is a spurious wake-up, which every
        // caller must stand anyway.
        let _ = unsafe { libc::read(self.fd.as_raw_fd(), count.as_mut_ptr().cast(), count.len()) };
    }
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
