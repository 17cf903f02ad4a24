//! The epoll instance that takes the place of an executor's io_uring where there is none.
//!
//! A descriptor is registered edge-triggered at its first wait, and stays so until its last watch is dropped. A watch
//! whose owner reads until nothing is left, as a stream does, then waits without a system call. Any other watch makes
//! the kernel check the descriptor again each time that it is armed, which gives the level-triggered behaviour of
//! `IORING_OP_POLL_ADD`. epoll cannot wait for files, so [threads](crate::log_ring) do the log's operations, and
//! signal an eventfd.
//!
//! Invariant: a registration is removed before its descriptor is closed. A duplicate of the descriptor would keep it.

use std::{
    cell::{Cell, RefCell},
    io,
    os::fd::{AsRawFd, OwnedFd, RawFd},
    sync::mpsc::{Receiver, Sender, channel},
    task::{Poll, Waker},
    time::{Duration, Instant},
};

use ahash::AHashMap;
use rustix::event::epoll;
use slab::Slab;

use crate::{Interest, event::Event};

/// Events taken in one call; the kernel keeps the others for the next.
pub(crate) const EVENTS_MAX: usize = 1024;

/// How often a busy executor asks the kernel for events. One event takes several rounds of tasks, and a system call
/// after each would mostly find nothing.
const POLL_INTERVAL: Duration = Duration::from_micros(100);

/// Urgent data. A read stops at its mark, although more may follow.
const URGENT: u32 = libc::EPOLLPRI as u32;
/// What a short read may leave unread, and is reported only once: the end of a connection, and what follows urgent data.
const STOPS_READS: u32 = (libc::EPOLLERR | libc::EPOLLHUP | libc::EPOLLRDHUP) as u32 | URGENT;

/// The result of an operation of the log.
#[derive(Debug)]
pub(crate) struct Completion {
    pub(crate) id: usize,
    /// As io_uring's: a number of bytes, or a negated `errno`.
    pub(crate) result: i32,
    pub(crate) at: Instant,
}

/// An epoll instance, with its watches and the completions of the log's threads.
pub(crate) struct Epoll {
    fd: OwnedFd,
    watches: RefCell<Watches>,
    /// Not the type of rustix, with which a [`Ring`](crate::Ring) would not be `Send`.
    events: RefCell<Vec<libc::epoll_event>>,
    polled_at: Cell<Instant>,
    has_logged_refusal: Cell<bool>,
    pub(crate) outbox: Sender<Completion>,
    pub(crate) completions: Receiver<Completion>,
}

#[derive(Default)]
struct Watches {
    slots: Slab<Watch>,
    /// The watches of each registered descriptor.
    by_fd: AHashMap<RawFd, Vec<usize>>,
}

struct Watch {
    fd: RawFd,
    interest: Interest,
    state: State,
    /// The kernel reports whatever arrives from now on, so a reader that has left nothing can just wait.
    has_edges: bool,
    /// One of [`STOPS_READS`] was reported, so the kernel checks again at each wait.
    may_read_short: bool,
}

enum State {
    Idle,
    Armed(Waker),
    Fired,
}

impl Watch {
    /// The events that end its wait.
    fn events(&self) -> u32 {
        // Both interfaces give their flags the same values.
        self.interest.flags() | (libc::EPOLLERR | libc::EPOLLHUP) as u32
    }
}

impl Watches {
    fn get(&mut self, id: usize) -> &mut Watch {
        &mut self.slots[id]
    }
}

impl Epoll {
    /// An instance that also wakes when `log_event` is signalled.
    pub(crate) fn new(log_event: &Event) -> io::Result<Self> {
        let (outbox, completions) = channel();
        let epoll = Self {
            fd: epoll::create(epoll::CreateFlags::CLOEXEC)?,
            watches: RefCell::default(),
            events: RefCell::new(Vec::with_capacity(EVENTS_MAX)),
            polled_at: Cell::new(Instant::now()),
            has_logged_refusal: Cell::new(false),
            outbox,
            completions,
        };
        // Each signal is an edge, so the counter need not be read.
        let readable = Interest::Read.flags();
        epoll.control(libc::EPOLL_CTL_ADD, log_event.as_raw_fd(), readable)?;
        Ok(epoll)
    }

    /// rustix has no call for a raw descriptor, and that of a watch may be closed already.
    fn control(&self, op: i32, fd: RawFd, events: u32) -> io::Result<()> {
        let mut event = libc::epoll_event {
            events: events | libc::EPOLLET as u32,
            u64: fd as u64,
        };
        // SAFETY: one event, alive across the call.
        match unsafe { libc::epoll_ctl(self.fd.as_raw_fd(), op, fd, &raw mut event) } {
            0 => Ok(()),
            _ => Err(io::Error::last_os_error()),
        }
    }

    /// See [`Readiness::poll`](crate::Readiness::poll). `slot` names the watch; `drains` says that its owner waits
    /// only after it has read all there was.
    pub(crate) fn poll_watch(
        &self,
        slot: &mut Option<usize>,
        (fd, interest, drains): (RawFd, Interest, bool),
        waker: &Waker,
    ) -> Poll<()> {
        if let Some(old) = slot.take_if(|id| self.watches.borrow_mut().get(*id).fd != fd) {
            self.remove(old);
        }
        let id = *slot.get_or_insert_with(|| self.insert(fd, interest));
        let mut watches = self.watches.borrow_mut();
        let watch = watches.get(id);
        let trusts_edges = drains && watch.has_edges && !watch.may_read_short;
        match &mut watch.state {
            State::Armed(known) => known.clone_from(waker),
            State::Fired => {
                watch.state = State::Idle;
                return Poll::Ready(());
            }
            State::Idle if trusts_edges => watch.state = State::Armed(waker.clone()),
            State::Idle => {
                watch.state = State::Armed(waker.clone());
                let registered = self.register(&watches, fd);
                let watch = watches.get(id);
                watch.has_edges = drains && registered.is_ok();
                if let Err(error) = registered {
                    // The caller retries its I/O and polls again: a busy loop is better than a missed event.
                    watch.state = State::Fired;
                    waker.wake_by_ref();
                    self.log_refusal(&error);
                }
            }
        }
        Poll::Pending
    }

    fn insert(&self, fd: RawFd, interest: Interest) -> usize {
        let mut watches = self.watches.borrow_mut();
        let id = watches.slots.insert(Watch {
            fd,
            interest,
            state: State::Idle,
            has_edges: false,
            may_read_short: false,
        });
        watches.by_fd.entry(fd).or_default().push(id);
        id
    }

    /// Registers what the descriptor's watches wait for. The kernel reports it at once if it is ready already.
    fn register(&self, watches: &Watches, fd: RawFd) -> io::Result<()> {
        let of_fd = watches.by_fd[&fd].iter();
        let events = of_fd
            .map(|id| &watches.slots[*id])
            .filter(|watch| watch.has_edges || matches!(watch.state, State::Armed(_)))
            .fold(URGENT, |events, watch| events | watch.events());
        match self.control(libc::EPOLL_CTL_MOD, fd, events) {
            Err(error) if error.raw_os_error() == Some(libc::ENOENT) => {
                self.control(libc::EPOLL_CTL_ADD, fd, events)
            }
            modified => modified,
        }
    }

    fn log_refusal(&self, error: &io::Error) {
        if !self.has_logged_refusal.replace(true) {
            log::error!(
                target: "agent.io.watch",
                "epoll cannot watch a descriptor, which is polled instead: {error}; raise the sysctl fs.epoll.max_user_watches"
            );
        }
    }

    pub(crate) fn is_armed(&self, id: usize) -> bool {
        matches!(self.watches.borrow_mut().get(id).state, State::Armed(_))
    }

    /// Ends a watch, and with the last one of a descriptor its registration.
    pub(crate) fn remove(&self, id: usize) {
        let mut watches = self.watches.borrow_mut();
        let watch = watches.slots.remove(id);
        let of_fd = watches.by_fd.entry(watch.fd).or_default();
        of_fd.retain(|other| *other != id);
        if of_fd.is_empty() {
            watches.by_fd.remove(&watch.fd);
            // This fails only if there is no registration.
            let _ = self.control(libc::EPOLL_CTL_DEL, watch.fd, 0);
        }
        // Before the waker: dropping that may drop a task, and its watches.
        drop(watches);
    }

    /// As [`wait`](Self::wait) without sleeping, unless the kernel was asked within [`POLL_INTERVAL`].
    pub(crate) fn poll(&self, wakers: &mut Vec<Waker>) -> io::Result<usize> {
        match self.polled_at.get().elapsed() < POLL_INTERVAL {
            true => Ok(0),
            false => self.wait(Some(Duration::ZERO), wakers),
        }
    }

    /// Sleeps until there are events or `timeout` has passed, and adds the tasks that waited for them to `wakers`.
    /// Returns the number of events.
    pub(crate) fn wait(
        &self,
        timeout: Option<Duration>,
        wakers: &mut Vec<Waker>,
    ) -> io::Result<usize> {
        // Rounded up, so that a timer is due when the sleep ends.
        let to_ms = |timeout: Duration| timeout.as_nanos().div_ceil(1_000_000);
        let timeout_ms = timeout.map_or(-1, |it| to_ms(it).try_into().unwrap_or(i32::MAX));
        let mut events = self.events.borrow_mut();
        let (fd, room) = (self.fd.as_raw_fd(), events.as_mut_ptr());
        // SAFETY: the vector has room for so many events.
        let count = unsafe { libc::epoll_wait(fd, room, EVENTS_MAX as i32, timeout_ms) };
        let Ok(count) = usize::try_from(count) else {
            let error = io::Error::last_os_error();
            return match error.kind() {
                io::ErrorKind::Interrupted => Ok(0),
                _ => Err(error),
            };
        };
        // SAFETY: the kernel has written so many.
        unsafe { events.set_len(count) };
        self.polled_at.set(Instant::now());
        let Watches { slots, by_fd, .. } = &mut *self.watches.borrow_mut();
        for event in events.drain(..) {
            for id in by_fd.get(&(event.u64 as RawFd)).into_iter().flatten() {
                let watch = &mut slots[*id];
                watch.may_read_short |= event.events & STOPS_READS != 0;
                // An edge is remembered for a watch that will not have the kernel check again.
                let listens = watch.has_edges || matches!(watch.state, State::Armed(_));
                if listens
                    && event.events & watch.events() != 0
                    && let State::Armed(waker) = std::mem::replace(&mut watch.state, State::Fired)
                {
                    wakers.push(waker);
                }
            }
        }
        Ok(count)
    }
}
