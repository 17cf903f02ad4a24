//! A worker thread for blocking calls, such as small file operations and host name lookups.
//!
//! Jobs run in order. An executor that looked up a name would stall while a name server is silent, and
//! the log's background I/O thread (`curia_io::background`) must not wait behind that either. The thread
//! starts with the first job and ends with its owner.

use std::{
    cell::{Cell, RefCell},
    collections::VecDeque,
    io,
    os::fd::AsRawFd,
    rc::{Rc, Weak},
    sync::mpsc::{Receiver, Sender, channel},
};

use curia_io::{Interest, Readiness, event::Event};
use futures_channel::oneshot;

use crate::reactor;

type Job = Box<dyn FnOnce() + Send>;

/// A thread that does what is handed to it, one after the other.
pub struct WorkerThread {
    name: &'static str,
    thread: RefCell<Option<Lane>>,
    /// The waiting callers, in the order of their jobs.
    waiting: RefCell<VecDeque<oneshot::Sender<()>>>,
    jobs_done: Cell<u64>,
}

struct Lane {
    jobs: Sender<Job>,
    /// One word for each job that is done.
    done: Receiver<()>,
}

impl WorkerThread {
    /// A thread of this name, once there is something to do.
    pub fn new(name: &'static str) -> Rc<Self> {
        Rc::new(Self {
            name,
            thread: RefCell::default(),
            waiting: RefCell::default(),
            jobs_done: Cell::new(0),
        })
    }

    /// What `job` returns, made there.
    ///
    /// # Errors
    /// When no thread can be started, or it has ended.
    pub async fn run<T: Send + 'static>(
        self: &Rc<Self>,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        let (give, mut taken) = oneshot::channel();
        let job: Job = Box::new(move || {
            // The caller may be gone.
            let _ = give.send(job());
        });
        self.submit(job)?.await.map_err(|_| ended())?;
        taken.try_recv().ok().flatten().ok_or_else(ended)
    }

    /// Queues a job. The result resolves when the job is done.
    fn submit(self: &Rc<Self>, job: Job) -> io::Result<oneshot::Receiver<()>> {
        if self.thread.borrow().is_none() {
            let worker = self.start()?;
            *self.thread.borrow_mut() = Some(worker);
        }
        let (sender, receiver) = oneshot::channel();
        if let Some(worker) = &*self.thread.borrow() {
            worker.jobs.send(job).map_err(|_| ended())?;
        }
        self.waiting.borrow_mut().push_back(sender);
        Ok(receiver)
    }

    /// Waits for the jobs that have been handed over so far.
    pub(crate) async fn catch_up(self: &Rc<Self>) {
        if !self.waiting.borrow().is_empty() {
            // A thread that has ended has no jobs.
            let _ = self.run(|| ()).await;
        }
    }

    fn start(self: &Rc<Self>) -> io::Result<Lane> {
        let event = Event::new()?;
        let (jobs, inbox) = channel::<Job>();
        let (outbox, done) = channel();
        let ring = event.share()?;
        curia_io::spawn_thread(self.name, move || {
            while let Ok(job) = inbox.recv() {
                job();
                if outbox.send(()).is_err() {
                    break;
                }
                ring.ring();
            }
            // The owner is gone: `sender` ends, too.
            ring.ring();
        })?;
        let readable = Readiness::new(reactor::ring()?, Interest::Read);
        crate::spawn_local(wake_callers(Rc::downgrade(self), event, readable)).detach();
        Ok(Lane { jobs, done })
    }

    fn reap(&self) {
        let thread = self.thread.borrow();
        let Some(worker) = &*thread else { return };
        for () in worker.done.try_iter() {
            self.jobs_done.set(self.jobs_done.get() + 1);
            if let Some(caller) = self.waiting.borrow_mut().pop_front() {
                // The caller may have been dropped; its job has run anyway.
                let _ = caller.send(());
            }
        }
    }
}

fn ended() -> io::Error {
    io::Error::other("the worker thread has ended")
}

/// Wakes the waiting callers whenever the thread signals.
async fn wake_callers(aside: Weak<WorkerThread>, event: Event, mut readable: Readiness) {
    loop {
        readable.ready(event.as_raw_fd()).await;
        event.silence();
        match aside.upgrade() {
            Some(aside) => aside.reap(),
            None => return,
        }
    }
}
