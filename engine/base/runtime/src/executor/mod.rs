//! Creates and runs executors: glommio's on io_uring, or the fallback on epoll.
//!
//! Code on an executor uses [`spawn_local`](crate::spawn_local), [`sleep`](crate::timer::sleep) and the
//! [reactor], and need not know which kind it runs on. Each of those calls reads one thread-local
//! number, and goes to glommio unless a `fallback` executor owns the thread. So they also work on a glommio executor
//! that another program has made.

mod backend;
pub(crate) mod fallback;
pub(crate) mod rings;
#[cfg(test)]
mod tests;

use std::{
    cell::Cell,
    io,
    rc::Rc,
    thread::{self, JoinHandle},
    time::Duration,
};

pub use backend::{BACKEND_VARIABLE, Backend, MEMLOCK_BYTES_MIN, try_io_uring};
use curia_io::Ring;
use glommio::LocalExecutor;
pub use glommio::Placement;
pub use rings::BUFFER_WARNINGS_TARGET;

use crate::{LocalFuture, reactor, watchdog::Watchdog};

/// How an executor is made.
#[derive(Clone, Debug)]
pub struct Options {
    /// Its kind.
    pub backend: Backend,
    /// Its processor. Ignored on epoll, where the log's threads would inherit it and wait for their busy executor.
    pub placement: Placement,
    /// How often a busy glommio executor looks at its timers. The fallback does so after each round.
    pub preempt_after: Duration,
}

impl Default for Options {
    /// For tests and tools: unpinned, on the backend that [`BACKEND_VARIABLE`] names, or else the best one.
    fn default() -> Self {
        let forced = Backend::from_environment().unwrap_or_else(|why| panic!("{why}"));
        Self {
            backend: forced.unwrap_or_else(Backend::best),
            placement: Placement::Unbound,
            preempt_after: Duration::from_millis(100),
        }
    }
}

/// Why no executor was made.
#[derive(Debug, thiserror::Error)]
pub enum ExecutorError {
    /// The kernel has refused a ring, or something else that only glommio needs.
    #[error("{0}")]
    IoUring(io::Error),
    /// The process is out of threads, timers or descriptors.
    #[error("{0}")]
    Other(String),
}

/// The executor of this thread. A thread has one at a time.
pub struct Executor(Kind);

enum Kind {
    /// With the watchdog for its first run. The ring is last, because tasks may use it while they are dropped.
    Glommio(Box<LocalExecutor>, Cell<Option<Watchdog>>, OwnedRing),
    Fallback(fallback::Executor),
}

/// Closes an executor's ring when it is dropped. glommio never drops the tasks that still wait when it ends. They
/// would keep the ring, and its share of the user's locked memory.
struct OwnedRing(Rc<Ring>);

impl Drop for OwnedRing {
    fn drop(&mut self) {
        reactor::provide(None);
        self.0.close();
    }
}

impl Executor {
    /// An executor on this thread, with all its rings.
    ///
    /// # Errors
    /// When the kernel refuses what it needs.
    ///
    /// # Panics
    /// With [`Backend::IoUring`] where [`try_io_uring`] fails.
    pub fn new(options: Options) -> Result<Self, ExecutorError> {
        let other = |error: io::Error| ExecutorError::Other(error.to_string());
        if options.backend == Backend::Epoll {
            let executor = fallback::Executor::new().map_err(other)?;
            return Ok(Self(Kind::Fallback(executor)));
        }
        let (executor, ring) = rings::make(options).map_err(ExecutorError::IoUring)?;
        let watchdog = Watchdog::new().map_err(other)?;
        Ok(Self(Kind::Glommio(
            executor.into(),
            Some(watchdog).into(),
            OwnedRing(ring),
        )))
    }

    /// Runs `main`, and the tasks that it spawns, until `main` ends.
    pub fn run<T>(&self, main: impl Future<Output = T>) -> T {
        let main = Box::pin(main);
        let mut output = None;
        self.run_boxed(Box::pin(async { output = Some(main.await) }));
        output.expect("an executor runs until `main` has ended")
    }

    /// Not generic, so that the executor's loop is compiled in this crate, which is optimised for speed.
    fn run_boxed(&self, main: LocalFuture<'_, ()>) {
        match &self.0 {
            Kind::Glommio(executor, first_run, OwnedRing(ring)) => match first_run.take() {
                Some(watchdog) => {
                    reactor::provide(Some(Rc::clone(ring)));
                    executor.run(watchdog.watch(main))
                }
                None => executor.run(main),
            },
            Kind::Fallback(executor) => executor.run(main),
        }
    }
}

/// Runs `main` on an executor with the default [`Options`], for tests and tools.
///
/// # Panics
/// If no executor can be made.
pub fn block_on<T>(main: impl Future<Output = T>) -> T {
    let executor = Executor::new(Options::default());
    executor.expect("an executor can be made").run(main)
}

/// As [`block_on`], on a new thread.
pub fn spawn_thread<F: Future<Output: Send + 'static>>(
    main: impl FnOnce() -> F + Send + 'static,
) -> JoinHandle<F::Output> {
    thread::spawn(|| block_on(async { main().await }))
}

/// Tells the executor that this runs on from the earlier ones of its thread.
pub(crate) fn id() -> (Backend, usize) {
    match fallback::id() {
        0 => (Backend::IoUring, glommio::executor().id()),
        id => (Backend::Epoll, id),
    }
}
