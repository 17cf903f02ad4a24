//! The io_uring in which a busy executor waits for disk and socket events.
//!
//! Each executor has one ring, created and used on its thread
//! (`IORING_SETUP_SINGLE_ISSUER | COOP_TASKRUN`). It completes the log's writes and polls the native and
//! HTTP sockets. One `io_uring_enter` submits everything queued and sleeps until the next event.
//! glommio's reactor needs about ten calls for the same work, which on a replicated commit costs more
//! than the disk write. The task that drives the ring (`curia_runtime::reactor`) sleeps in glommio only
//! after a period without events; an [`Event`] then wakes it.
//!
//! `DEFER_TASKRUN` looks suitable but is not used: some kernels signal the eventfd of such a ring only
//! after an RCU grace period, which takes 13 ms or more on a mostly idle machine. On such a kernel (a build of
//! Linux 6.18.44, in a virtual machine with 2 cores), the median time from a socket write to the eventfd is 12.8 ms
//! with `DEFER_TASKRUN` and 33 µs with `COOP_TASKRUN`. The cost of `COOP_TASKRUN` on other kernels is not measured.
//!
//! Where io_uring is forbidden, a [`Ring`] has the same interface on [epoll](crate::epoll).
//!
//! Invariants: a completion reaches its submitter, identified by the upper bits of its user data; queued
//! submissions are always handed to the kernel before a wait.

use std::{
    cell::{Cell, RefCell, RefMut},
    io,
    os::fd::{AsRawFd, OwnedFd},
    rc::Rc,
    sync::atomic::{Ordering, fence},
    task::{Context, Poll, Waker},
    time::{Duration, Instant},
};

use io_uring::{IoUring, Submitter, squeue, types};

use crate::{
    epoll::{Completion, Epoll},
    event::Event,
    readiness::Watches,
    sends::Sends,
};

/// Submissions gathered between two calls; more cause a call of their own.
pub(crate) const SUBMISSIONS: u32 = 256;
/// Completions that wait to be looked at; the kernel keeps what does not fit.
const COMPLETIONS: u32 = 2048;

/// Whose completion it is: the upper two bits of its user data.
const OWNER_SHIFT: u32 = 62;

/// The component that submitted an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Owner {
    /// The log's reads and writes.
    Log = 0,
    /// A watched descriptor.
    Watch = 1,
    /// The completion is ignored.
    Nobody = 2,
    /// A queued message.
    Send = 3,
}

impl Owner {
    /// User data for an operation of this owner.
    pub(crate) fn tag(self, id: usize) -> u64 {
        (self as u64) << OWNER_SHIFT | id as u64
    }

    fn of(user_data: u64) -> (Self, usize) {
        let id = (user_data & ((1 << OWNER_SHIFT) - 1)) as usize;
        match user_data >> OWNER_SHIFT {
            0 => (Self::Log, id),
            1 => (Self::Watch, id),
            2 => (Self::Nobody, id),
            _ => (Self::Send, id),
        }
    }
}

/// The kernel's interface behind a [`Ring`].
enum Backend {
    /// `None` once it is [closed](Ring::close).
    IoUring(RefCell<Option<IoUring>>),
    Epoll(Epoll),
}

#[cold]
fn closed() -> io::Error {
    io::Error::other("the ring was closed when its executor ended")
}

/// An executor's ring. Used on the thread that made it, and dropped there.
pub struct Ring {
    backend: Backend,
    pub(crate) event: Event,
    /// The kernel has no single-issuer rings (before 6.0).
    lacks_single_issuer: bool,
    pub(crate) watches: RefCell<Watches>,
    pub(crate) sends: Sends,
    /// Completions of the log's operations, by id.
    log_done: RefCell<Vec<(usize, i32)>>,
    log_waker: RefCell<Option<Waker>>,
    /// When completions were last taken; `None` if the thread has slept since, because a completion ends a sleep.
    routed_at: Cell<Option<Instant>>,
    log_done_at: Cell<Instant>,
    /// Scratch for [`Self::route`].
    wakers: Cell<Vec<Waker>>,
    /// The task that drives the ring, when it has found nothing to do.
    driver: RefCell<Option<Waker>>,
    /// The task that has work to do when the executor is idle.
    idle_waker: RefCell<Option<Waker>>,
    idle_count: Cell<u64>,
    is_busy: Cell<bool>,
    has_completed: Cell<bool>,
}

impl Ring {
    /// A ring of this thread.
    ///
    /// # Errors
    /// When the kernel refuses: io_uring may be forbidden, or memory short.
    pub fn open() -> io::Result<Rc<Self>> {
        let mut builder = IoUring::builder();
        builder
            .setup_single_issuer()
            .setup_coop_taskrun()
            .setup_taskrun_flag()
            .setup_cqsize(COMPLETIONS);
        let (uring, lacks_single_issuer) = match builder.build(SUBMISSIONS) {
            Err(error) if error.raw_os_error() == Some(libc::EINVAL) => {
                (IoUring::new(SUBMISSIONS)?, true)
            }
            uring => (uring?, false),
        };
        let event = Event::new()?;
        uring.submitter().register_eventfd(event.as_raw_fd())?;
        Ok(Self::on(
            Backend::IoUring(Some(uring).into()),
            event,
            lacks_single_issuer,
        ))
    }

    /// A ring of this thread that makes none of io_uring's system calls.
    ///
    /// # Errors
    /// When the process has no descriptor left.
    pub fn open_epoll() -> io::Result<Rc<Self>> {
        let event = Event::new()?;
        Ok(Self::on(Backend::Epoll(Epoll::new(&event)?), event, false))
    }

    fn on(backend: Backend, event: Event, lacks_single_issuer: bool) -> Rc<Self> {
        Rc::new(Self {
            backend,
            event,
            lacks_single_issuer,
            watches: RefCell::default(),
            sends: Sends::default(),
            log_done: RefCell::default(),
            log_waker: RefCell::default(),
            routed_at: Cell::new(None),
            log_done_at: Cell::new(Instant::now()),
            wakers: Cell::default(),
            driver: RefCell::default(),
            idle_waker: RefCell::default(),
            idle_count: Cell::new(0),
            is_busy: Cell::new(false),
            has_completed: Cell::new(false),
        })
    }

    #[inline]
    pub(crate) fn epoll(&self) -> Option<&Epoll> {
        match &self.backend {
            Backend::IoUring(_) => None,
            Backend::Epoll(epoll) => Some(epoll),
        }
    }

    /// The io_uring, unless this ring is closed or on epoll.
    #[inline]
    fn uring(&self) -> Option<RefMut<'_, IoUring>> {
        let Backend::IoUring(uring) = &self.backend else {
            return None;
        };
        RefMut::filter_map(uring.borrow_mut(), Option::as_mut).ok()
    }

    /// Closes the io_uring, whatever still holds this ring. The kernel cancels its operations, and releases its
    /// locked memory soon after. Later submissions and waits fail.
    pub fn close(&self) {
        if let Backend::IoUring(uring) = &self.backend {
            uring.take();
        }
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.epoll().is_none() && self.uring().is_none()
    }

    /// Whether the kernel lacks single-issuer rings (Linux 6.0).
    pub fn lacks_single_issuer(&self) -> bool {
        self.lacks_single_issuer
    }

    /// A descriptor that becomes readable (8 bytes) when something has completed, unless
    /// [suppressed](Self::set_eventfd_suppressed). On epoll it announces only the log's operations, and is never
    /// suppressed.
    ///
    /// # Errors
    /// When the process has no descriptor left.
    pub fn eventfd(&self) -> io::Result<OwnedFd> {
        Ok(self.event.share()?.into_fd())
    }

    /// Sets whether completions leave the eventfd unsignalled. That saves time while the ring is polled anyway.
    pub fn set_eventfd_suppressed(&self, suppressed: bool) {
        let Some(mut uring) = self.uring() else {
            return;
        };
        let completions = uring.completion();
        if suppressed {
            completions.disable_eventfd();
        } else {
            completions.enable_eventfd();
        }
        // The kernel posts a completion and then checks whether it may signal; this thread enables the signal and then
        // checks for completions. One of the two must see the other.
        fence(Ordering::SeqCst);
    }

    /// Runs registrations of files and buffers.
    pub(crate) fn with_submitter<T>(
        &self,
        act: impl FnOnce(&Submitter<'_>) -> io::Result<T>,
    ) -> io::Result<T> {
        act(&self.uring().ok_or_else(closed)?.submitter())
    }

    /// Queues an operation, to be handed over with the next [`submit`](Self::submit) or
    /// [`wait`](Self::wait).
    ///
    /// # Errors
    /// When the queue is full and the kernel takes nothing.
    ///
    /// # Safety
    /// What the entry refers to stays valid until its completion.
    pub(crate) unsafe fn queue(&self, entry: &squeue::Entry) -> io::Result<()> {
        if self.uring().ok_or_else(closed)?.submission().is_full() {
            self.submit();
        }
        // SAFETY: the caller's promise.
        let pushed = unsafe { self.uring().ok_or_else(closed)?.submission().push(entry) };
        pushed.map_err(|_| io::Error::other("io_uring accepts no submissions"))?;
        self.mark_busy();
        Ok(())
    }

    /// Hands everything queued to the kernel, in one call. When the kernel refuses (no memory), it
    /// stays queued for the next call; if that never succeeds the log's oldest write grows old, and
    /// the server steps down.
    pub fn submit(&self) {
        let Some(mut uring) = self.uring() else {
            return;
        };
        if !uring.submission().is_empty()
            && let Err(error) = uring.submit()
            && error.kind() != io::ErrorKind::Interrupted
        {
            log::error!(target: "agent.io.ring", "io_uring refuses submissions: {error}");
        }
    }

    /// Takes what has completed, without waiting, and wakes the tasks that wait for it. Makes no system
    /// call when nothing has and no message is queued; on epoll, one in 100 µs at most. Returns how many completions there were.
    ///
    /// # Errors
    /// When the kernel refuses to be entered.
    pub fn poll(&self) -> io::Result<usize> {
        if let Some(epoll) = self.epoll() {
            return self.route_epoll(epoll, |wakers| epoll.poll(wakers));
        }
        if self.sends.end_pass() {
            self.submit();
        }
        let due = {
            let mut uring = self.uring().ok_or_else(closed)?;
            let submission = uring.submission();
            // A ring without the flag shows its completions as they come.
            submission.taskrun() || submission.cq_overflow()
        };
        if due {
            self.enter(0, None)?;
        }
        self.route()
    }

    /// Hands over what is queued and sleeps until something completes or `timeout` has passed.
    /// Returns how many completions there were.
    ///
    /// # Errors
    /// When the kernel refuses to be entered.
    pub fn wait(&self, timeout: Option<Duration>) -> io::Result<usize> {
        if let Some(epoll) = self.epoll() {
            return self.route_epoll(epoll, |wakers| epoll.wait(timeout, wakers));
        }
        self.routed_at.set(None);
        self.enter(1, timeout)?;
        self.route()
    }

    fn enter(&self, want: usize, timeout: Option<Duration>) -> io::Result<()> {
        let span = timeout.map(types::Timespec::from);
        let mut args = types::SubmitArgs::new();
        if let Some(span) = &span {
            args = args.timespec(span);
        }
        match self.with_submitter(|submitter| submitter.submit_with_args(want, &args)) {
            // Time is up; a signal; more completed than there is room for, which is taken next.
            Err(error)
                if matches!(
                    error.raw_os_error(),
                    Some(libc::ETIME | libc::EINTR | libc::EBUSY)
                ) =>
            {
                Ok(())
            }
            entered => entered.map(|_| ()),
        }
    }

    /// Sorts the completions by owner.
    fn route(&self) -> io::Result<usize> {
        let mut count = 0;
        let mut log_done = false;
        let now = Instant::now();
        let before = self.routed_at.replace(Some(now));
        let mut wakers = self.wakers.take();
        for completion in self.uring().ok_or_else(closed)?.completion() {
            count += 1;
            match Owner::of(completion.user_data()) {
                (Owner::Log, id) => {
                    let result = completion.result();
                    self.log_done.borrow_mut().push((id, result));
                    log_done = true;
                }
                (Owner::Watch, id) => wakers.extend(self.watches.borrow_mut().fired(id)),
                (Owner::Send, id) => wakers.extend(self.sends.completed(id, completion.result())),
                (Owner::Nobody, _) => {}
            }
        }
        // Nothing is borrowed here any more: to wake a task that has ended may drop it, and with it
        // its watches.
        wakers.drain(..).for_each(Waker::wake);
        self.wakers.set(wakers);
        if log_done {
            self.log_done_at.set(before.unwrap_or(now));
            self.wake_log();
        }
        self.has_completed.update(|before| before || count > 0);
        Ok(count)
    }

    /// As [`route`](Self::route), for the tasks that `collect` finds and for the results of the log's threads.
    #[inline(never)]
    fn route_epoll(
        &self,
        epoll: &Epoll,
        collect: impl FnOnce(&mut Vec<Waker>) -> io::Result<usize>,
    ) -> io::Result<usize> {
        let mut wakers = self.wakers.take();
        let mut count = collect(&mut wakers)?;
        wakers.drain(..).for_each(Waker::wake);
        self.wakers.set(wakers);
        for done in epoll.completions.try_iter() {
            count += 1;
            self.complete_log_call(&done);
        }
        self.has_completed.update(|before| before || count > 0);
        Ok(count)
    }

    /// Takes the result of a system call that was made for the log.
    pub(crate) fn complete_log_call(&self, done: &Completion) {
        self.log_done.borrow_mut().push((done.id, done.result));
        self.log_done_at.set(done.at);
        self.wake_log();
    }

    /// The earliest time at which the log's last operation can have completed. Completions carry no time, and what
    /// the thread did since it last took them must not count against the disk.
    pub fn log_done_at(&self) -> Instant {
        self.log_done_at.get()
    }

    /// The log's operations have answers.
    pub(crate) fn wake_log(&self) {
        self.mark_busy();
        let waker = self.log_waker.take();
        waker.into_iter().for_each(Waker::wake);
    }

    /// Takes the completions of the log's operations: id and result.
    pub(crate) fn take_log_done(&self, into: &mut Vec<(usize, i32)>) {
        into.append(&mut self.log_done.borrow_mut());
    }

    /// Whether operations of the log have completed; if not, `waker` is woken when one has.
    pub(crate) fn poll_log_done(&self, waker: &Waker) -> bool {
        let ready = !self.log_done.borrow().is_empty();
        if !ready {
            *self.log_waker.borrow_mut() = Some(waker.clone());
        }
        ready
    }

    /// Notes that this executor has work under way: the task that drives the ring checks again before it
    /// sleeps.
    pub fn mark_busy(&self) {
        self.is_busy.set(true);
        let driver = self.driver.take();
        driver.into_iter().for_each(Waker::wake);
    }

    /// Whether [`Self::mark_busy`] was called since the last call of this.
    pub fn take_busy(&self) -> bool {
        self.is_busy.take()
    }

    /// Whether anything has completed since the last call of this.
    pub fn take_completed(&self) -> bool {
        self.has_completed.take()
    }

    /// Ready when the executor has become idle since `idle_count` was last set; sets it.
    pub fn poll_idle(&self, idle_count: &mut u64, cx: &mut Context<'_>) -> Poll<()> {
        if std::mem::replace(idle_count, self.idle_count.get()) != self.idle_count.get() {
            return Poll::Ready(());
        }
        *self.idle_waker.borrow_mut() = Some(cx.waker().clone());
        Poll::Pending
    }

    /// Notes that the driver has found nothing to do for a while.
    pub fn mark_idle(&self) {
        self.idle_count.set(self.idle_count.get() + 1);
        let idle_waker = self.idle_waker.take();
        idle_waker.into_iter().for_each(Waker::wake);
    }

    /// The driver sleeps; it is woken with the next [`mark_busy`](Self::mark_busy).
    pub fn park(&self, driver: Waker) {
        self.routed_at.set(None);
        *self.driver.borrow_mut() = Some(driver);
    }
}

#[cfg(test)]
mod tests {
    use io_uring::opcode::{Nop, Timeout};

    use super::*;
    use crate::test_rings;

    #[test]
    fn an_operation_lasts_through_a_wait_and_not_through_other_work() {
        let Some(ring) = test_rings::io_uring() else {
            return;
        };
        let pause = Duration::from_millis(20);
        let span = types::Timespec::from(pause);
        let submit = |entry: squeue::Entry| {
            // SAFETY: `span` lives until both operations have completed.
            unsafe { ring.queue(&entry.user_data(Owner::Log.tag(0))) }.unwrap();
            ring.submit();
        };
        let begun = Instant::now();
        submit(Timeout::new(&span).build());
        while ring.wait(None).unwrap() == 0 {}
        assert!(ring.log_done_at() >= begun + pause);

        let begun = Instant::now();
        submit(Nop::new().build());
        std::thread::sleep(pause);
        assert_eq!(ring.poll().unwrap(), 1);
        assert!(ring.log_done_at() < begun + pause);
    }
}
