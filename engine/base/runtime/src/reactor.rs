//! Decides whether an idle executor sleeps in its own io_uring or in glommio.
//!
//! Two reactors share the executor's thread. glommio runs the tasks and timers; the executor's
//! own [`Ring`] handles the log, the sockets and the [`Bell`] of other executors. A *driver* task decides which of the two sleeps:
//!
//! ```text
//!            ┌────────────── something is under way: let every task run ◄───────────┐
//!            ▼                                                                      │
//!   nothing left to run ── I/O a moment ago? ── yes ► sleep in the ring, briefly ───┤ completions
//!                                 │                                                 │
//!                                 no (or nothing came) ► sleep in glommio ──────────┘ event, timer
//! ```
//!
//! A sleep in the ring costs one system call, a sleep in glommio about ten. Events that only glommio sees
//! (timers, connects) are late while a busy executor sleeps in the ring: by the time that it lingers, or at most by glommio's
//! preemption interval.
//!
//! On epoll the [fallback executor](crate::executor) takes glommio's place, and sleeps in the same ring.
//!
//! Invariant: the driver sleeps in the ring only after two rounds in which no task of this executor
//! touched a socket, the log or a shard, or waited for its turn; and never sleeps anywhere with submissions unsent.

mod linger;

use std::{
    cell::RefCell,
    fs::File,
    future::poll_fn,
    io::{self, Read},
    os::fd::{AsRawFd, FromRawFd, IntoRawFd, OwnedFd},
    rc::Rc,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    task::Poll,
    time::Duration,
};

use curia_io::{
    Interest, Readiness, Ring,
    event::{Event, is_readable_within},
};
use glommio::io::BufferedFile;
pub use linger::{LINGER, note_batch};

use crate::{
    clock::boottime_ns,
    executor::{self, Backend, fallback},
    notify::Signal,
    pacing::{self, FollowUps},
    spawn_local,
    timer::sleep,
    watchdog,
};

/// Rounds without activity after which nothing is left to run. One would do, if tasks did not wake
/// tasks that touch nothing themselves.
const QUIET_ROUNDS: u32 = 2;

/// Rounds after which queued operations are submitted although tasks still run. An event usually takes four (a reader,
/// a turn, its replies, and the check for more work), and the queue is then submitted with the sleep.
const ROUNDS_UNSENT: u32 = 8;

/// After a refusal of the kernel that should not be.
const RETRY: Duration = Duration::from_millis(10);

type ExecutorId = (Backend, usize);

thread_local! {
    /// The ring of the executor that runs on this thread, by the executor's id.
    static CURRENT: RefCell<Option<(ExecutorId, Rc<Ring>)>> = const { RefCell::new(None) };
    static PROVIDED: RefCell<Option<Rc<Ring>>> = const { RefCell::new(None) };
}

/// Gives this thread's next [`start`] a ring, which the kernel then cannot refuse. `None` takes it back.
pub(crate) fn provide(ring: Option<Rc<Ring>>) {
    PROVIDED.set(ring);
}

/// The ring of the executor that this runs on; made, with its driver, at the first call.
///
/// # Errors
/// When the kernel gives no ring.
pub fn ring() -> io::Result<Rc<Ring>> {
    let executor = executor::id();
    let known = CURRENT.with_borrow(|current| match current {
        Some((of, ring)) if *of == executor => Some(Rc::clone(ring)),
        _ => None,
    });
    match known {
        Some(ring) => Ok(ring),
        None => start(Bell::new()?, Signal::default()),
    }
}

/// Starts this executor's ring and its driver, to be woken by `bell` too, which then notifies `woken`.
///
/// # Errors
/// When the kernel gives no ring.
pub fn start(bell: Arc<Bell>, woken: Signal) -> io::Result<Rc<Ring>> {
    let ring = match fallback::ring() {
        Some(ring) => ring,
        None => {
            let ring = PROVIDED.take().map_or_else(Ring::open, Ok)?;
            spawn_local(listen(Rc::clone(&ring), ring.eventfd()?)).detach();
            ring
        }
    };
    pacing::reset();
    CURRENT.set(Some((executor::id(), Rc::clone(&ring))));
    spawn_local(drain_bell(Rc::clone(&ring), Arc::clone(&bell))).detach();
    let driver = Driver {
        ring: Rc::clone(&ring),
        bell,
        rings_seen: 0,
        woken,
    };
    spawn_local(driver.run()).detach();
    Ok(ring)
}

/// What another executor rings after it has sent a message. It costs a system call only if its executor sleeps.
#[repr(align(128))]
pub struct Bell {
    rung: AtomicU64,
    asleep: AtomicBool,
    event: Event,
}

impl Bell {
    /// Creates a bell with no pending wake-up.
    ///
    /// # Errors
    /// When the process has no descriptor left.
    pub fn new() -> io::Result<Arc<Self>> {
        Ok(Arc::new(Self {
            rung: AtomicU64::new(0),
            asleep: AtomicBool::new(false),
            event: Event::new()?,
        }))
    }

    /// Wakes the executor. Call it after queuing the message.
    pub fn ring(&self) {
        // Either the count is seen before the executor falls asleep, or its sleep is seen here.
        self.rung.fetch_add(1, Ordering::SeqCst);
        // Only the first of several messages pays for the system call.
        if self.asleep.load(Ordering::SeqCst) && self.asleep.swap(false, Ordering::SeqCst) {
            self.event.ring();
        }
    }

    fn has_rung_since(&self, seen: &mut u64) -> bool {
        let rung = self.rung.load(Ordering::SeqCst);
        std::mem::replace(seen, rung) != rung
    }
}

/// The task that decides where its executor sleeps.
struct Driver {
    ring: Rc<Ring>,
    bell: Arc<Bell>,
    rings_seen: u64,
    woken: Signal,
}

impl Driver {
    async fn run(mut self) {
        self.ring.set_eventfd_suppressed(true);
        loop {
            self.settle().await;
            let now_ns = boottime_ns();
            watchdog::note_running(now_ns);
            let timeout = linger::timeout(now_ns);
            self.bell.asleep.store(true, Ordering::SeqCst);
            if !self.poll_bell() && !fallback::has_ready_tasks() {
                // After a timer alone, no further event is likely.
                let came = if self.ring.take_completed() {
                    self.ring.wait(Some(timeout))
                } else {
                    Ok(0)
                };
                match came {
                    Ok(0) => sleep_until_busy(&self.ring).await,
                    Ok(_) => {}
                    Err(error) => {
                        log::error!(target: "agent.server", "cannot wait for I/O: {error}");
                        sleep(RETRY).await;
                    }
                }
            }
            self.bell.asleep.store(false, Ordering::SeqCst);
        }
    }

    /// Wakes the task that takes the messages, if the bell has rung.
    fn poll_bell(&mut self) -> bool {
        let has_rung = self.bell.has_rung_since(&mut self.rings_seen);
        if has_rung {
            self.woken.notify();
            self.ring.mark_busy();
        }
        has_rung
    }

    /// Lets tasks run until none has anything to do.
    async fn settle(&mut self) {
        let (mut quiet, mut rounds) = (0, 0);
        self.poll_bell();
        while quiet < QUIET_ROUNDS {
            rounds += 1;
            if rounds > ROUNDS_UNSENT {
                self.ring.submit();
            }
            let had_waiting = pacing::begin_round();
            let mut is_busy = self.pass().await;
            quiet = if is_busy || had_waiting { 0 } else { quiet + 1 };
            if let Some(mut follow_ups) = FollowUps::begin() {
                quiet = 0;
                while is_busy && follow_ups.take_pass() {
                    is_busy = self.pass().await;
                }
            }
        }
    }

    /// Lets each ready task run once. Returns whether any may have more to do.
    async fn pass(&mut self) -> bool {
        next_round().await;
        self.poll_bell();
        // An error recurs, and is reported, at the next wait on the ring.
        let came = self.ring.poll().unwrap_or(0);
        self.ring.take_busy() || came > 0
    }
}

/// Sleeps in glommio until the ring is marked busy.
async fn sleep_until_busy(ring: &Ring) {
    ring.submit();
    ring.mark_idle();
    ring.set_eventfd_suppressed(false);
    // Operations that completed while the eventfd was disabled have not signalled it.
    if ring.poll().unwrap_or(0) == 0 {
        poll_fn(|cx| {
            if ring.take_busy() {
                return Poll::Ready(());
            }
            ring.park(cx.waker().clone());
            Poll::Pending
        })
        .await;
    }
    ring.set_eventfd_suppressed(true);
}

/// What a task awaits that has more to do: all others that can run now run first, and the sockets
/// are looked at. (glommio's own `yield_task_queue_now` lets no socket in, and its `sleep(0)` does
/// not wait at all.)
pub async fn let_others_run() {
    pacing::note_long();
    yield_round().await;
}

/// The same between two requests, where yielding does not mean to [`pacing`] that a request is long.
pub async fn yield_round() {
    if let Ok(ring) = ring() {
        // Or the driver would take it that nothing is left to run.
        ring.mark_busy();
    }
    next_round().await;
}

/// Ends when all tasks that can run now have run.
async fn next_round() {
    let mut waited = false;
    poll_fn(|cx| {
        if std::mem::replace(&mut waited, true) {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

/// Marks the ring busy when its eventfd is signalled.
async fn listen(ring: Rc<Ring>, signal: OwnedFd) {
    let signal = signal_file(signal);
    loop {
        match signal.read_at(0, 8).await {
            Ok(read) if read.len() == 8 => ring.mark_busy(),
            other => {
                // Ending this loop would hang the server.
                log::error!(target: "agent.server", "waiting for io_uring's event failed: {other:?}");
                sleep(RETRY).await;
                ring.mark_busy();
            }
        }
    }
}

fn signal_file(fd: OwnedFd) -> BufferedFile {
    // SAFETY: the descriptor is an open eventfd, and its ownership passes to the file.
    unsafe { BufferedFile::from_raw_fd(fd.into_raw_fd()) }
}

/// Waits until the blocking eventfd `event`, which has no other reader, is signalled, and resets it.
///
/// # Errors
/// When the kernel gives no ring, or the descriptor cannot be read.
pub async fn signalled(event: OwnedFd) -> io::Result<()> {
    let mut readable = Readiness::new(ring()?, Interest::Read);
    // Readiness is no promise, and the read must not block.
    while !is_readable_within(&event, Duration::ZERO) {
        readable.ready(event.as_raw_fd()).await;
    }
    drop(readable);
    File::from(event).read_exact(&mut [0; 8])
}

/// Silences the bell. That it rang has ended the sleep in the ring.
async fn drain_bell(ring: Rc<Ring>, bell: Arc<Bell>) {
    let mut readiness = Readiness::draining(ring);
    loop {
        readiness.ready(bell.event.as_raw_fd()).await;
        bell.event.silence();
    }
}

#[cfg(test)]
mod tests {
    use std::{cell::Cell, os::unix::net::UnixStream};

    use futures_lite::{AsyncReadExt, AsyncWriteExt};
    use socket2::{Domain, Socket, Type};

    use super::*;
    use crate::{stream::Stream, test_executors::on_both};

    fn streams() -> (Stream, Stream) {
        let (near, far) = Socket::pair(Domain::UNIX, Type::STREAM, None).unwrap();
        (Stream::new(near).unwrap(), Stream::new(far).unwrap())
    }

    async fn echo(mut stream: Stream) {
        let mut buf = [0; 64];
        while let Ok(read) = stream.read(&mut buf).await {
            if read == 0 || stream.write_all(&buf[..read]).await.is_err() {
                return;
            }
        }
    }

    #[test]
    fn tasks_talk_through_streams_until_one_ends() {
        on_both(async || {
            let (mut near, far) = streams();
            let echo = spawn_local(echo(far));
            for round in 0..1000u32 {
                near.write_all(&round.to_ne_bytes()).await.unwrap();
                let mut back = [0; 4];
                near.read_exact(&mut back).await.unwrap();
                assert_eq!(back, round.to_ne_bytes());
            }
            drop(near);
            echo.await;
        });
    }

    /// A task that only computes and yields in between must not keep the sockets waiting.
    #[test]
    fn a_task_with_much_to_do_lets_the_sockets_in() {
        on_both(async || {
            let (mut near, far) = streams();
            spawn_local(echo(far)).detach();
            let over = Rc::new(Cell::new(false));
            let worker = Rc::clone(&over);
            let worker = spawn_local(async move {
                // Ends only by the echo.
                while !worker.get() {
                    let_others_run().await;
                }
            });
            near.write_all(b"x").await.unwrap();
            near.read_exact(&mut [0]).await.unwrap();
            over.set(true);
            worker.await;
        });
    }

    /// More than a socket's buffer holds: the writer waits for the reader.
    #[test]
    fn a_writer_waits_for_room() {
        on_both(async || {
            let (mut near, mut far) = streams();
            let bytes: Vec<u8> = (0..8u32 << 20).map(|at| (at % 251) as u8).collect();
            let sent = bytes.clone();
            let writer = spawn_local(async move { near.write_all(&sent).await.unwrap() });
            let mut received = Vec::new();
            far.read_to_end(&mut received).await.unwrap();
            writer.await;
            assert!(received == bytes);
        });
    }

    /// The sleep in the ring must not keep glommio from its timers, however busy the sockets are.
    #[test]
    fn timers_fire_while_sockets_are_busy() {
        on_both(async || {
            let (mut near, far) = streams();
            spawn_local(echo(far)).detach();
            let over = Rc::new(Cell::new(false));
            let timer = Rc::clone(&over);
            spawn_local(async move {
                for _ in 0..5 {
                    sleep(Duration::from_millis(2)).await;
                }
                timer.set(true);
            })
            .detach();
            // Ends only by the timer.
            while !over.get() {
                near.write_all(b"x").await.unwrap();
                near.read_exact(&mut [0]).await.unwrap();
            }
        });
    }

    /// An idle executor is woken by its sockets through the ring's event.
    #[test]
    fn an_idle_executor_wakes_for_its_sockets() {
        let (near, far) = UnixStream::pair().unwrap();
        let echoing = executor::spawn_thread(|| echo(Stream::new(far.into()).unwrap()));
        let mut near = near;
        near.set_read_timeout(Some(Duration::from_secs(10)))
            .unwrap();
        for round in 0..20u8 {
            // Longer than it lingers.
            std::thread::sleep(LINGER * 3);
            std::io::Write::write_all(&mut near, &[round]).unwrap();
            let mut back = [0];
            std::io::Read::read_exact(&mut near, &mut back).unwrap();
            assert_eq!(back, [round]);
        }
        drop(near);
        echoing.join().unwrap();
    }

    #[test]
    fn a_bell_is_noticed_once_and_ends_a_sleep() {
        let bell = Bell::new().unwrap();
        let mut seen = 0;
        assert!(!bell.has_rung_since(&mut seen));
        bell.ring();
        bell.ring();
        assert!(bell.has_rung_since(&mut seen) && !bell.has_rung_since(&mut seen));
        bell.asleep.store(true, Ordering::SeqCst);
        bell.ring();
        // Would block if it had not been rung; the two before found nobody asleep.
        bell.event.wait();
        assert!(bell.has_rung_since(&mut seen));
    }
}
