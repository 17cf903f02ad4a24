//! Wakes an executor from outside, because glommio can park while tasks are ready.
//!
//! `LocalExecutor::run` of glommio 0.9 arms its preemption timer, runs the ready tasks, and parks if nothing ran. If
//! the thread is descheduled between the first two steps, the timer fires and nothing runs. A task's timer cannot
//! bound that sleep: its task may be among the ready ones. Therefore:
//!
//! - until the main task runs, a kernel timer repeatedly interrupts the thread with a signal. glommio
//!   treats an interrupted sleep as an ordinary wake-up, and polls again;
//! - from then on, one thread of the process wakes each executor's main task every [`WAKE_INTERVAL`], unless
//!   that executor has just run.
//!
//! Invariant: no signal is sent once the main task runs, so the code it calls need not handle
//! interruption.

use std::{
    cell::RefCell,
    future::poll_fn,
    io, mem, ptr,
    sync::{
        Arc, Mutex, MutexGuard, Once, PoisonError,
        atomic::{AtomicU32, AtomicU64, Ordering::Relaxed},
    },
    task::Waker,
    thread,
    time::Duration,
};

use crate::clock::boottime_ns;

/// Between two signals.
const BEAT: Duration = Duration::from_millis(50);

/// With [`RECENT_NS`], the longest sleep of an executor that has ready tasks. That is about half the shortest election timeout.
pub const WAKE_INTERVAL: Duration = Duration::from_millis(150);

/// An executor that has run within this time is not woken, ns. One with a shard runs at each heartbeat.
pub const RECENT_NS: u64 = 110_000_000;

/// Wake-ups that may wait for a blocked executor. Each holds a reference to the task, and glommio counts those in
/// 15 bits.
const UNANSWERED_WAKES_MAX: u32 = 16_384;

/// Ignored by default, so that one that comes late or from elsewhere harms nobody.
const SIGNAL: i32 = libc::SIGURG;

/// Wakes the thread that made it. Made after the executor and before it runs.
pub struct Watchdog {
    /// Not to be sent elsewhere, as a pointer is not: the timer is of one thread.
    timer: libc::timer_t,
}

impl Watchdog {
    /// Begins to wake this thread.
    ///
    /// # Errors
    /// When the process may have no more threads or timers (`RLIMIT_SIGPENDING`).
    pub fn new() -> io::Result<Self> {
        start_thread()?;
        catch_signal();
        // SAFETY: a sigevent of zeros is a valid one, and so is a null timer to be overwritten.
        let (mut event, mut timer): (libc::sigevent, libc::timer_t) =
            unsafe { (mem::zeroed(), mem::zeroed()) };
        event.sigev_notify = libc::SIGEV_THREAD_ID;
        event.sigev_signo = SIGNAL;
        event.sigev_notify_thread_id = rustix::thread::gettid().as_raw_nonzero().get();
        // SAFETY: both point to locals of the types that are read and written.
        let made =
            unsafe { libc::timer_create(libc::CLOCK_MONOTONIC, &raw mut event, &raw mut timer) };
        if made != 0 {
            return Err(io::Error::last_os_error());
        }
        let awake = Self { timer };
        let beat = libc::timespec {
            tv_sec: BEAT.as_secs() as libc::time_t,
            tv_nsec: BEAT.subsec_nanos().into(),
        };
        let every_beat = libc::itimerspec {
            it_interval: beat,
            it_value: beat,
        };
        // SAFETY: the timer is ours and exists; the times are read only; no old ones are asked for.
        let set = unsafe { libc::timer_settime(timer, 0, &raw const every_beat, ptr::null_mut()) };
        match set {
            0 => Ok(awake),
            _ => Err(io::Error::last_os_error()),
        }
    }

    /// Runs `main`, which must be the whole main task of the executor.
    pub fn watch<T>(self, main: impl Future<Output = T>) -> impl Future<Output = T> {
        let (mut main, mut signals, mut registration) = (Box::pin(main), Some(self), None);
        poll_fn(move |cx| {
            let task = registration.get_or_insert_with(|| Registration::new(cx.waker()));
            task.0.unanswered.store(0, Relaxed);
            drop(signals.take());
            main.as_mut().poll(cx)
        })
    }
}

struct MainTask {
    waker: Waker,
    unanswered: AtomicU32,
    ran_ns: AtomicU64,
}

thread_local! {
    /// That of this thread's executor.
    static MAIN_TASK: RefCell<Option<Arc<MainTask>>> = const { RefCell::new(None) };
}

/// Records that this thread's executor runs its tasks at `now_ns`.
pub(crate) fn note_running(now_ns: u64) {
    MAIN_TASK.with_borrow(|task| {
        task.iter()
            .for_each(|task| task.ran_ns.store(now_ns, Relaxed))
    });
}

struct Watched {
    has_thread: bool,
    tasks: Vec<Arc<MainTask>>,
}

fn watched() -> MutexGuard<'static, Watched> {
    static WATCHED: Mutex<Watched> = Mutex::new(Watched {
        has_thread: false,
        tasks: Vec::new(),
    });
    WATCHED.lock().unwrap_or_else(PoisonError::into_inner)
}

fn start_thread() -> io::Result<()> {
    let mut watched = watched();
    if !watched.has_thread {
        curia_io::spawn_thread("curia-watchdog", wake_forever)?;
        watched.has_thread = true;
    }
    Ok(())
}

fn wake_forever() {
    loop {
        thread::sleep(WAKE_INTERVAL);
        let now_ns = boottime_ns();
        for task in &watched().tasks {
            if now_ns >= task.ran_ns.load(Relaxed) + RECENT_NS
                && task.unanswered.fetch_add(1, Relaxed) < UNANSWERED_WAKES_MAX
            {
                task.waker.wake_by_ref();
            }
        }
    }
}

/// Has a task woken until this is dropped.
struct Registration(Arc<MainTask>);

impl Registration {
    fn new(waker: &Waker) -> Self {
        let task = Arc::new(MainTask {
            waker: waker.clone(),
            unanswered: AtomicU32::new(0),
            ran_ns: AtomicU64::new(0),
        });
        MAIN_TASK.set(Some(Arc::clone(&task)));
        watched().tasks.push(Arc::clone(&task));
        Self(task)
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        MAIN_TASK.set(None);
        watched().tasks.retain(|task| !Arc::ptr_eq(task, &self.0));
    }
}

impl Drop for Watchdog {
    fn drop(&mut self) {
        // SAFETY: the timer is ours, exists, and is not used again.
        unsafe { libc::timer_delete(self.timer) };
    }
}

/// The signal must be caught to interrupt anything. Nothing is done with it.
fn catch_signal() {
    extern "C" fn nothing(_: i32) {}
    static CAUGHT: Once = Once::new();
    CAUGHT.call_once(|| {
        // SAFETY: an action of zeros has no flags (no SA_RESTART: system calls are to end) and an
        // empty mask; the handler does nothing, which is safe wherever it interrupts.
        unsafe {
            let mut action: libc::sigaction = mem::zeroed();
            action.sa_sigaction = nothing as *const () as libc::sighandler_t;
            let caught = libc::sigaction(SIGNAL, &raw const action, ptr::null_mut());
            assert_eq!(caught, 0, "SIGURG can be caught");
        }
    });
}

#[cfg(test)]
mod tests {
    use std::{
        cell::Cell, os::unix::thread::JoinHandleExt, sync::atomic::AtomicBool, time::Instant,
    };

    use curia_testkit::skip::lacks_descriptors;
    use glommio::{LocalExecutor, timer::sleep};

    use super::*;
    use crate::{
        executor::{Options, rings::make as make_rings},
        test_executors::lacks_io_uring,
    };

    thread_local! {
        /// Signals that this thread took.
        static SIGNALS: Cell<u64> = const { Cell::new(0) };
    }

    /// Without a watchdog, and otherwise as servers make theirs, but for the preemption timer.
    fn executor(preempt_after: Duration) -> LocalExecutor {
        let options = Options {
            preempt_after,
            ..Options::default()
        };
        make_rings(options).unwrap().0
    }

    /// From now on signals are counted, by a handler that otherwise does as little.
    fn count_signals() {
        extern "C" fn count(_: i32) {
            SIGNALS.set(SIGNALS.get() + 1);
        }
        catch_signal();
        // SAFETY: as in `catch_signal`; a thread's own number may be changed wherever it is interrupted.
        unsafe {
            let mut action: libc::sigaction = mem::zeroed();
            action.sa_sigaction = count as *const () as libc::sighandler_t;
            libc::sigaction(SIGNAL, &raw const action, ptr::null_mut());
        }
    }

    /// A server must not hang at its start when the preemption timer fires before the first task runs, as
    /// on a busy host. The test shortens the timer until that happens. Each start that took a signal
    /// would have hung without the watchdog.
    #[test]
    fn an_executor_whose_start_is_preempted_starts() {
        /// Between two starts. The kernel releases the locked memory of closed rings some milliseconds later.
        const RELEASE_PAUSE: Duration = Duration::from_millis(10);
        if lacks_io_uring() || lacks_descriptors() {
            return;
        }
        count_signals();
        let mut preempt_after = Duration::from_micros(300);
        let mut rescued = 0;
        while rescued < 20 {
            let before = rescued;
            for _ in 0..8 {
                let start = thread::spawn(move || {
                    let executor = executor(preempt_after);
                    let awake = Watchdog::new().unwrap();
                    executor.run(awake.watch(async { SIGNALS.get() }))
                });
                rescued += u64::from(start.join().unwrap() > 0);
                thread::sleep(RELEASE_PAUSE);
            }
            // No shorter than it takes: with one that always fires before the first task nothing would
            // ever run, however often the executor looks round.
            if rescued == before {
                preempt_after = preempt_after * 19 / 20;
            }
            assert!(preempt_after.as_nanos() > 100, "no start was preempted");
        }
    }

    /// A signal handler stands in for a scheduler that takes the CPU away for longer than the preemption interval.
    #[test]
    fn an_executor_that_loses_the_cpu_anywhere_goes_on() {
        static ROUNDS: AtomicU32 = AtomicU32::new(0);
        static IS_OVER: AtomicBool = AtomicBool::new(false);
        if lacks_io_uring() {
            return;
        }
        extern "C" fn pause(_: i32) {
            thread::sleep(Duration::from_millis(2));
            ROUNDS.store(0, Relaxed);
        }
        // SAFETY: the handler only sleeps and stores a number.
        unsafe { libc::signal(libc::SIGUSR2, pause as *const () as libc::sighandler_t) };
        let running = thread::spawn(|| {
            let executor = executor(Duration::from_millis(1));
            executor.run(Watchdog::new().unwrap().watch(async {
                while !IS_OVER.load(Relaxed) {
                    sleep(Duration::from_micros(20)).await;
                    ROUNDS.fetch_add(1, Relaxed);
                }
            }));
        });
        for pauses in 0..200 {
            let begun = Instant::now();
            thread::sleep(Duration::from_millis(3));
            while ROUNDS.load(Relaxed) == 0 {
                assert!(
                    begun.elapsed().as_secs() < 20,
                    "asleep after {pauses} pauses"
                );
                thread::sleep(Duration::from_millis(1));
            }
            // SAFETY: the thread was not joined yet, so that its handle is valid; the signal is caught.
            unsafe { libc::pthread_kill(running.as_pthread_t(), libc::SIGUSR2) };
        }
        IS_OVER.store(true, Relaxed);
        running.join().unwrap();
    }

    /// What is relied upon: an interrupted sleep is an ordinary one to glommio.
    #[test]
    fn an_executor_can_be_interrupted_wherever_it_is() {
        if lacks_io_uring() {
            return;
        }
        count_signals();
        let sleeping = thread::spawn(|| {
            executor(Duration::from_millis(1)).run(async {
                for _ in 0..300 {
                    sleep(Duration::from_millis(1)).await;
                    glommio::yield_if_needed().await;
                }
            });
        });
        while !sleeping.is_finished() {
            // SAFETY: the thread was not joined yet, so that its handle is valid; the signal is caught.
            unsafe { libc::pthread_kill(sleeping.as_pthread_t(), SIGNAL) };
            thread::sleep(Duration::from_micros(50));
        }
        sleeping.join().unwrap();
    }

    #[test]
    fn no_signal_is_sent_once_the_main_task_runs() {
        if lacks_io_uring() {
            return;
        }
        count_signals();
        executor(Duration::from_millis(10)).run(async {
            let awake = Watchdog::new().unwrap();
            let taken = awake
                .watch(async {
                    let before = SIGNALS.get();
                    sleep(4 * BEAT).await;
                    SIGNALS.get() - before
                })
                .await;
            assert_eq!(taken, 0);
        });
    }
}
