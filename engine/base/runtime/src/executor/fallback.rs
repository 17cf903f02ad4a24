//! The executor for hosts without io_uring: a queue of `async-task` tasks, timers, and a [`Ring`] on epoll.
//!
//! It keeps the two rules of glommio that [pacing](crate::pacing) and the order of requests depend on: a new task runs
//! at once up to its first wait, and woken tasks run in the order of their wake-ups. The reactor's driver works on it as
//! on glommio. When the driver rests, this executor sleeps in the same epoll instance until its next timer.
//!
//! Invariant: a task is polled and dropped only on its executor's thread. One that outlives the executor is leaked.

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, VecDeque},
    io,
    marker::PhantomData,
    mem::{self, ManuallyDrop},
    os::fd::AsRawFd,
    pin::Pin,
    rc::Rc,
    sync::{
        Arc, LazyLock,
        atomic::{AtomicBool, AtomicUsize, Ordering},
        mpsc::{Receiver, SendError, Sender, channel},
    },
    task::{Context, Poll, Wake, Waker},
    thread,
    time::{Duration, Instant},
};

use async_task::{FallibleTask, Runnable};
use curia_io::{Readiness, Ring, event::Event};

/// What waits for its turn.
enum Ready {
    Task(Runnable),
    /// The future of [`Executor::run`], which may borrow and so is no task.
    Main,
}

/// The state of this thread's executor.
struct Local {
    queue: RefCell<VecDeque<Ready>>,
    /// By deadline, and then by the order of their creation.
    timers: RefCell<BTreeMap<(u64, u64), Waker>>,
    timers_made: Cell<u64>,
    parts: RefCell<Option<(Rc<Ring>, Arc<Scheduler>)>>,
}

thread_local! {
    /// The number of this thread's executor; 0 if it has none.
    static ID: Cell<usize> = const { Cell::new(0) };
    /// Without a destructor, so that those of other thread-locals may still drop wakers and timers.
    static LOCAL: ManuallyDrop<Local> = const {
        ManuallyDrop::new(Local {
            queue: RefCell::new(VecDeque::new()),
            timers: RefCell::new(BTreeMap::new()),
            timers_made: Cell::new(0),
            parts: RefCell::new(None),
        })
    };
}

/// The number of this thread's fallback executor; 0 if it has none.
#[inline]
pub(crate) fn id() -> usize {
    ID.get()
}

/// Whether this thread has a fallback executor.
#[inline]
pub(crate) fn is_running() -> bool {
    id() != 0
}

/// Whether this thread has a fallback executor on which another task could run now.
#[inline]
pub(crate) fn has_ready_tasks() -> bool {
    is_running() && queued() > 0
}

/// The ring of this thread's fallback executor.
pub(crate) fn ring() -> Option<Rc<Ring>> {
    LOCAL.with(|local| Some(Rc::clone(&local.parts.borrow().as_ref()?.0)))
}

/// Starts a task, and runs it up to its first wait.
#[inline(never)]
pub(crate) fn spawn<T: 'static>(future: Pin<Box<dyn Future<Output = T>>>) -> FallibleTask<T> {
    let scheduler = LOCAL.with(|local| Some(Arc::clone(&local.parts.borrow().as_ref()?.1)));
    let scheduler = scheduler.expect("this thread has a fallback executor");
    let schedule = move |task| scheduler.schedule(Ready::Task(task));
    let (runnable, task) = async_task::spawn_local(future, schedule);
    runnable.run();
    task.fallible()
}

/// The way into an executor's queue, from any thread.
struct Scheduler {
    id: usize,
    remote: Sender<ManuallyDrop<Ready>>,
    event: Event,
}

impl Scheduler {
    fn schedule(&self, ready: Ready) {
        if id() == self.id {
            return LOCAL.with(|local| local.queue.borrow_mut().push_back(ready));
        }
        match self.remote.send(ManuallyDrop::new(ready)) {
            Ok(()) => self.event.ring(),
            // The executor has ended.
            Err(SendError(_leaked)) => {}
        }
    }
}

/// Queues what other threads have woken.
async fn receive(ring: Rc<Ring>, scheduler: Arc<Scheduler>, woken: Receiver<ManuallyDrop<Ready>>) {
    let mut readable = Readiness::draining(ring);
    loop {
        readable.ready(scheduler.event.as_raw_fd()).await;
        scheduler.event.silence();
        for ready in woken.try_iter() {
            scheduler.schedule(ManuallyDrop::into_inner(ready));
        }
    }
}

struct MainWaker {
    scheduler: Arc<Scheduler>,
    is_queued: AtomicBool,
}

impl Wake for MainWaker {
    fn wake(self: Arc<Self>) {
        if !self.is_queued.swap(true, Ordering::AcqRel) {
            self.scheduler.schedule(Ready::Main);
        }
    }
}

/// This thread's executor, from its creation until it is dropped.
pub(crate) struct Executor {
    ring: Rc<Ring>,
    scheduler: Arc<Scheduler>,
    receiver: Option<FallibleTask<()>>,
}

impl Executor {
    pub(crate) fn new() -> io::Result<Self> {
        static MADE: AtomicUsize = AtomicUsize::new(0);
        assert!(!is_running(), "a thread has one executor at a time");
        let (ring, (remote, woken)) = (Ring::open_epoll()?, channel());
        let scheduler = Arc::new(Scheduler {
            id: MADE.fetch_add(1, Ordering::Relaxed) + 1,
            remote,
            event: Event::new()?,
        });
        ID.set(scheduler.id);
        let parts = (Rc::clone(&ring), Arc::clone(&scheduler));
        LOCAL.with(|local| local.parts.replace(Some(parts)));
        let receiver = receive(Rc::clone(&ring), Arc::clone(&scheduler), woken);
        Ok(Self {
            ring,
            scheduler,
            receiver: Some(spawn(Box::pin(receiver))),
        })
    }

    pub(crate) fn run<T>(&self, mut main: Pin<Box<dyn Future<Output = T> + '_>>) -> T {
        let main_waker = Arc::new(MainWaker {
            scheduler: Arc::clone(&self.scheduler),
            is_queued: AtomicBool::new(false),
        });
        let waker = Waker::from(Arc::clone(&main_waker));
        waker.wake_by_ref();
        loop {
            // What these wake runs in the next pass, after the timers and sockets have been looked at.
            for _ in 0..queued() {
                match next() {
                    Some(Ready::Task(task)) => drop(task.run()),
                    Some(Ready::Main) => {
                        main_waker.is_queued.swap(false, Ordering::AcqRel);
                        let polled = main.as_mut().poll(&mut Context::from_waker(&waker));
                        if let Poll::Ready(output) = polled {
                            return output;
                        }
                    }
                    None => break,
                }
            }
            self.take_events();
        }
    }

    /// Wakes the tasks whose timers or descriptors are ready. Sleeps until there is one, unless a task can run.
    fn take_events(&self) {
        let until_next_timer = fire_timers();
        let came = match queued() {
            0 => self.ring.wait(until_next_timer),
            _ => self.ring.poll(),
        };
        if came.expect("epoll_wait fails only for wrong arguments") > 0 {
            self.ring.mark_busy();
        }
    }
}

impl Drop for Executor {
    /// Drops the tasks that are ready or wait for a timer, as glommio does.
    fn drop(&mut self) {
        drop(self.receiver.take());
        let timers = || LOCAL.with(|local| local.timers.take());
        // A second panic, in a task's destructor, would abort the process.
        if !thread::panicking() {
            drop(timers());
            while let Some(ready) = next() {
                drop(ready);
            }
        }
        mem::forget(timers());
        drop(LOCAL.with(|local| local.parts.take()));
        let left = LOCAL.with(|local| local.queue.take());
        left.into_iter().for_each(mem::forget);
        ID.set(0);
    }
}

fn queued() -> usize {
    LOCAL.with(|local| local.queue.borrow().len())
}

fn next() -> Option<Ready> {
    LOCAL.with(|local| local.queue.borrow_mut().pop_front())
}

/// Monotonic time, in fewer bytes than an [`Instant`]: every sleeping future holds a deadline.
fn now_ns() -> u64 {
    static START: LazyLock<Instant> = LazyLock::new(Instant::now);
    START.elapsed().as_nanos() as u64
}

/// Wakes the tasks whose timers are due. Returns the time until the next one.
fn fire_timers() -> Option<Duration> {
    let now_ns = now_ns();
    LOCAL.with(|local| {
        loop {
            let mut timers = local.timers.borrow_mut();
            let first = timers.first_entry()?;
            if first.key().0 > now_ns {
                return Some(Duration::from_nanos(first.key().0 - now_ns));
            }
            let waker = first.remove();
            drop(timers);
            waker.wake();
        }
    })
}

/// A deadline on this thread's executor.
pub(crate) struct Timer {
    key: (u64, u64),
    of_this_thread: PhantomData<Rc<()>>,
}

impl Timer {
    pub(crate) fn after(duration: Duration) -> Self {
        let span_ns = u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX);
        let number = LOCAL.with(|local| local.timers_made.replace(local.timers_made.get() + 1));
        Self {
            key: (now_ns().saturating_add(span_ns), number),
            of_this_thread: PhantomData,
        }
    }

    pub(crate) fn poll(&self, cx: &Context<'_>) -> Poll<()> {
        if now_ns() >= self.key.0 {
            return Poll::Ready(());
        }
        let waker = cx.waker().clone();
        drop(LOCAL.with(|local| local.timers.borrow_mut().insert(self.key, waker)));
        Poll::Pending
    }
}

impl Drop for Timer {
    #[inline(never)]
    fn drop(&mut self) {
        drop(LOCAL.with(|local| local.timers.borrow_mut().remove(&self.key)));
    }
}
