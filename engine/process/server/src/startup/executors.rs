//! Makes an agent's executors and their threads.
//!
//! Only the attempt shows whether the rings of all executors fit the limit of locked memory, because the user's other
//! processes share it. So no executor runs before all exist, and until then the backend can still change.

use std::{
    sync::mpsc::{self, Sender},
    thread::{self, JoinHandle},
    time::Duration,
};

use curia_runtime::{
    affinity,
    executor::{Backend, Executor, ExecutorError, Options},
    pacing,
};

use super::host::patiently;

/// After this time a running task is asked to yield. Our tasks bound their own slices, and a task that is
/// preempted before it began starts late (see [`curia_runtime::watchdog`]).
const PREEMPT_AFTER: Duration = Duration::from_millis(10);

type Job = Box<dyn FnOnce(Executor) + Send>;

/// A thread whose executor does not run yet.
pub(crate) struct Worker {
    job: Sender<Job>,
    thread: JoinHandle<()>,
}

impl Worker {
    fn start(index: u16, is_pinned: bool, backend: Backend) -> Result<Self, ExecutorError> {
        let (result, made) = mpsc::channel();
        let (job, given) = mpsc::channel::<Job>();
        let wait = move || match make_one(index, is_pinned, backend) {
            Err(error) => result.send(Err(error)).unwrap_or_default(),
            Ok(executor) => {
                result.send(Ok(())).unwrap_or_default();
                if let Ok(job) = given.recv() {
                    job(executor);
                }
            }
        };
        let thread = thread::Builder::new()
            .name(format!("curia-{index}"))
            .spawn(wait)
            .map_err(|error| ExecutorError::Other(error.to_string()))?;
        made.recv()
            .map_err(|_| ExecutorError::Other("its thread has ended".to_owned()))??;
        Ok(Self { job, thread })
    }

    /// Runs `job` on the thread, which then ends.
    pub(crate) fn run(self, job: impl FnOnce(Executor) + Send + 'static) -> JoinHandle<()> {
        self.job
            .send(Box::new(job))
            .expect("the thread waits for its job");
        self.thread
    }
}

/// Makes `count` executors, or none: the first on this thread, and a worker for each other one.
pub(crate) fn make_all(
    count: u16,
    is_pinned: bool,
    backend: Backend,
) -> Result<(Executor, Vec<Worker>), ExecutorError> {
    let mut workers = Vec::new();
    let started = (1..count)
        .try_for_each(|index| Worker::start(index, is_pinned, backend).map(|it| workers.push(it)));
    // This thread's comes last, because new threads would inherit its processor.
    match started.and_then(|()| make_one(0, is_pinned, backend)) {
        Ok(first) => Ok((first, workers)),
        Err(error) => {
            // The next attempt may need their threads and descriptors.
            for worker in workers {
                let _ = worker.run(drop).join();
            }
            Err(error)
        }
    }
}

/// Makes this thread's executor.
pub(crate) fn make_one(
    index: u16,
    is_pinned: bool,
    backend: Backend,
) -> Result<Executor, ExecutorError> {
    if curia_fault::process::is_unpaced() {
        pacing::disable();
    }
    patiently(|| {
        Executor::new(Options {
            backend,
            placement: affinity::placement(usize::from(index), !is_pinned),
            preempt_after: PREEMPT_AFTER,
        })
    })
}
