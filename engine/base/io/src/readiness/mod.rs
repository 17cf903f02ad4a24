//! Waits for a file descriptor to become readable or writable.
//!
//! [`Readiness`] watches one direction of one descriptor on the executor's ring. It consists of a
//! one-shot `IORING_OP_POLL_ADD`, armed when a task waits, and that task's waker. On
//! [epoll](crate::epoll) it is a registration that lasts as long as the watch.
//!
//! Invariant: a poll that is dropped while armed is cancelled, because the kernel keeps the descriptor's
//! file open for it. Its slot is reused only after the kernel has released it.

use std::{
    os::fd::RawFd,
    rc::Rc,
    task::{Context, Poll, Waker},
};

use io_uring::{opcode, types};
use slab::Slab;

use crate::ring::{Owner, Ring};

/// All watches of a ring.
#[derive(Default)]
pub(crate) struct Watches {
    slots: Slab<Slot>,
}

enum Slot {
    Armed(Option<Waker>),
    Fired,
    /// The waiter was dropped; the kernel has not completed the poll yet.
    Forgotten,
}

impl Watches {
    fn keep(&mut self, waker: Waker) -> usize {
        self.slots.insert(Slot::Armed(Some(waker)))
    }

    fn release(&mut self, id: usize) {
        self.slots.remove(id);
    }

    /// Records a completed poll, and returns the task to wake.
    pub(crate) fn fired(&mut self, id: usize) -> Option<Waker> {
        match std::mem::replace(&mut self.slots[id], Slot::Fired) {
            // An error wakes the task too: its next I/O call reports it.
            Slot::Armed(waker) => waker,
            Slot::Forgotten => {
                self.release(id);
                None
            }
            Slot::Fired => unreachable!("a one-shot poll is answered once"),
        }
    }
}

/// What is waited for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Interest {
    /// Something to read, or the end.
    Read,
    /// Room to write, or the end.
    Write,
}

impl Interest {
    pub(crate) fn flags(self) -> u32 {
        let flags = match self {
            Self::Read => libc::POLLIN | libc::POLLRDHUP,
            Self::Write => libc::POLLOUT,
        };
        flags as u32
    }
}

/// One direction of a descriptor, polled on demand.
pub struct Readiness {
    ring: Rc<Ring>,
    interest: Interest,
    drains: bool,
    slot: Option<usize>,
}

impl Readiness {
    /// Nothing is watched yet.
    pub fn new(ring: Rc<Ring>, interest: Interest) -> Self {
        Self {
            ring,
            interest,
            drains: false,
            slot: None,
        }
    }

    /// For a reader of one descriptor that waits only after it has read all there was. On epoll that saves a system
    /// call for each wait.
    pub fn draining(ring: Rc<Ring>) -> Self {
        let mut readiness = Self::new(ring, Interest::Read);
        readiness.drains = true;
        readiness
    }

    /// For a reader of a socket that also waits after a short read. Only on TCP does epoll report every other cause of
    /// one: a read also stops after a datagram, and after descriptors that were passed on a Unix socket.
    pub fn of_socket(ring: Rc<Ring>, is_tcp: impl FnOnce() -> bool) -> Self {
        match ring.epoll().is_some() && is_tcp() {
            true => Self::draining(ring),
            false => Self::new(ring, Interest::Read),
        }
    }

    /// Whether the kernel is watching and has not answered: an attempt would be in vain.
    pub fn is_armed(&self) -> bool {
        self.slot.is_some_and(|id| {
            if let Some(epoll) = self.ring.epoll() {
                return epoll.is_armed(id);
            }
            let watches = self.ring.watches.borrow();
            matches!(watches.slots[id], Slot::Armed(_))
        })
    }

    /// Ready when the descriptor has become ready since the watch was armed; arms it first if it
    /// is not. `Ready` is no promise: attempt, and ask again when it would block.
    pub fn poll(&mut self, fd: RawFd, cx: &mut Context<'_>) -> Poll<()> {
        if let Some(epoll) = self.ring.epoll() {
            let wanted = (fd, self.interest, self.drains);
            return epoll.poll_watch(&mut self.slot, wanted, cx.waker());
        }
        let Some(id) = self.slot else {
            return self.arm(fd, cx);
        };
        let mut watches = self.ring.watches.borrow_mut();
        match &mut watches.slots[id] {
            Slot::Armed(waker) => {
                if waker
                    .as_ref()
                    .is_none_or(|known| !known.will_wake(cx.waker()))
                {
                    *waker = Some(cx.waker().clone());
                }
                Poll::Pending
            }
            _ => {
                watches.release(id);
                self.slot = None;
                Poll::Ready(())
            }
        }
    }

    /// Waits until `fd` is ready.
    pub async fn ready(&mut self, fd: RawFd) {
        std::future::poll_fn(|cx| self.poll(fd, cx)).await;
    }

    fn arm(&mut self, fd: RawFd, cx: &mut Context<'_>) -> Poll<()> {
        let id = self.ring.watches.borrow_mut().keep(cx.waker().clone());
        let entry = opcode::PollAdd::new(types::Fd(fd), self.interest.flags())
            .build()
            .user_data(Owner::Watch.tag(id));
        // SAFETY: the entry refers to no memory. A descriptor that is closed before the kernel
        // sees the entry is cancelled right behind it.
        if unsafe { self.ring.queue(&entry) }.is_err() {
            // The caller retries its I/O and polls again: a busy loop is better than a missed event.
            self.ring.watches.borrow_mut().release(id);
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        self.slot = Some(id);
        Poll::Pending
    }
}

impl Drop for Readiness {
    fn drop(&mut self) {
        let Some(id) = self.slot.take() else { return };
        if let Some(epoll) = self.ring.epoll() {
            return epoll.remove(id);
        }
        let mut watches = self.ring.watches.borrow_mut();
        if !matches!(watches.slots[id], Slot::Armed(_)) {
            return watches.release(id);
        }
        watches.slots[id] = Slot::Forgotten;
        drop(watches);
        let entry = opcode::PollRemove::new(Owner::Watch.tag(id))
            .build()
            .user_data(Owner::Nobody.tag(0));
        // SAFETY: the entry refers to no memory.
        if unsafe { self.ring.queue(&entry) }.is_err() && !self.ring.is_closed() {
            log::error!(target: "agent.io.watch", "io_uring accepts no submissions: a closed connection stays open");
        }
    }
}

#[cfg(test)]
mod tests;
