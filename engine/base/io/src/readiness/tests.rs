//! Tests of readiness polls on real sockets: wake-ups, cancellation and release of the polled file.

use std::{
    io::{Read, Write},
    os::{fd::AsRawFd, unix::net::UnixStream},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    task::Wake,
    time::Duration,
};

use curia_testkit::skip::lacks_descriptors;

use super::*;
use crate::{
    epoll::EVENTS_MAX,
    ring::SUBMISSIONS,
    test_rings::{self, on_both},
};

/// Longer than anything here takes; a test that waits this long has failed.
const PATIENCE: Option<Duration> = Some(Duration::from_secs(10));

#[derive(Default)]
struct Count(AtomicUsize);

impl Wake for Count {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, Ordering::SeqCst);
    }
}

impl Count {
    fn get(&self) -> usize {
        self.0.load(Ordering::SeqCst)
    }
}

fn counter() -> (Arc<Count>, Waker) {
    let count = Arc::<Count>::default();
    (Arc::clone(&count), count.into())
}

#[test]
fn a_watch_fires_once_and_wakes_whoever_asked_last() {
    on_both(|open| {
        let ring = open();
        let (mut near, far) = UnixStream::pair().unwrap();
        let mut readiness = Readiness::new(Rc::clone(&ring), Interest::Read);
        let ((first, first_waker), (last, last_waker)) = (counter(), counter());
        let fd = far.as_raw_fd();
        for waker in [&first_waker, &last_waker] {
            let polled = readiness.poll(fd, &mut Context::from_waker(waker));
            assert!(polled.is_pending());
        }
        assert_eq!(ring.wait(Some(Duration::from_millis(1))).unwrap(), 0);
        assert!(readiness.is_armed());
        near.write_all(b"x").unwrap();
        assert_eq!(ring.wait(PATIENCE).unwrap(), 1);
        assert_eq!((first.get(), last.get()), (0, 1));
        assert!(!readiness.is_armed());
        let cx = &mut Context::from_waker(&last_waker);
        assert!(readiness.poll(fd, cx).is_ready());
        // The next poll arms it again; there still is something to read.
        assert!(readiness.poll(fd, cx).is_pending());
        assert_eq!(ring.wait(PATIENCE).unwrap(), 1);
        assert!(readiness.poll(fd, cx).is_ready());
    });
}

#[test]
fn the_end_of_a_connection_is_readiness() {
    on_both(|open| {
        let ring = open();
        let (near, far) = UnixStream::pair().unwrap();
        let mut readiness = Readiness::new(Rc::clone(&ring), Interest::Read);
        let (count, waker) = counter();
        let polled = readiness.poll(far.as_raw_fd(), &mut Context::from_waker(&waker));
        assert!(polled.is_pending());
        drop(near);
        assert_eq!(ring.wait(PATIENCE).unwrap(), 1);
        assert_eq!(count.get(), 1);
    });
}

/// The kernel keeps a polled file open: unless the poll is cancelled, a connection that is dropped while a
/// task waits for it never ends for its peer.
#[test]
fn a_dropped_watch_lets_the_connection_end() {
    for handed_over in [false, true] {
        let Some(ring) = test_rings::io_uring() else {
            return;
        };
        let (mut near, far) = UnixStream::pair().unwrap();
        let mut readiness = Readiness::new(Rc::clone(&ring), Interest::Read);
        let (count, waker) = counter();
        let polled = readiness.poll(far.as_raw_fd(), &mut Context::from_waker(&waker));
        assert!(polled.is_pending());
        if handed_over {
            ring.submit();
        }
        drop((readiness, far));
        // The watch and its cancellation are both answered.
        let mut answers = 0;
        while answers < 2 {
            answers += ring.wait(PATIENCE).unwrap();
        }
        near.set_read_timeout(PATIENCE).unwrap();
        assert_eq!(near.read(&mut [0]).unwrap(), 0, "the end");
        assert_eq!(count.get(), 0, "nobody is woken for it");
    }
}

#[test]
fn a_slot_is_used_again_only_after_the_kernel_let_go_of_it() {
    let Some(ring) = test_rings::io_uring() else {
        return;
    };
    let (_near, far) = UnixStream::pair().unwrap();
    let (_, waker) = counter();
    let cx = &mut Context::from_waker(&waker);
    let watch = |cx: &mut Context<'_>| {
        let mut readiness = Readiness::new(Rc::clone(&ring), Interest::Read);
        assert!(readiness.poll(far.as_raw_fd(), cx).is_pending());
        readiness
    };
    let first = watch(cx);
    let slot = first.slot;
    drop(first);
    let second = watch(cx);
    assert_ne!(second.slot, slot);
    let mut answers = 0;
    while answers < 2 {
        answers += ring.wait(PATIENCE).unwrap();
    }
    assert_eq!(watch(cx).slot, slot);
}

/// Reaches `SUBMISSIONS`: what does not fit goes to the kernel at once.
#[test]
fn more_watches_than_submissions() {
    if lacks_descriptors() {
        return;
    }
    on_both(|open| {
        let ring = open();
        let (count, waker) = counter();
        let number = SUBMISSIONS as usize * 2 + 3;
        let mut watches: Vec<_> = (0..number)
            .map(|_| {
                let (near, far) = UnixStream::pair().unwrap();
                let readiness = Readiness::new(Rc::clone(&ring), Interest::Write);
                (near, far, readiness)
            })
            .collect();
        for (_, far, readiness) in &mut watches {
            let polled = readiness.poll(far.as_raw_fd(), &mut Context::from_waker(&waker));
            assert!(polled.is_pending());
        }
        let mut answers = 0;
        while answers < number {
            answers += ring.wait(PATIENCE).unwrap();
        }
        assert_eq!(count.get(), number);
    });
}

#[test]
fn the_eventfd_signals_completions_unless_it_is_suppressed() {
    let Some(ring) = test_rings::io_uring() else {
        return;
    };
    let mut event = std::fs::File::from(ring.eventfd().unwrap());
    // The kernel may ring a moment after what it rings for.
    let is_rung = |event: &std::fs::File, patience_ms| {
        let mut poll = libc::pollfd {
            fd: event.as_raw_fd(),
            events: libc::POLLIN,
            revents: 0,
        };
        // SAFETY: one pollfd, alive across the call.
        unsafe { libc::poll(&raw mut poll, 1, patience_ms) == 1 }
    };
    let (mut near, far) = UnixStream::pair().unwrap();
    let (_, waker) = counter();
    for quiet in [true, false] {
        ring.set_eventfd_suppressed(quiet);
        let mut readiness = Readiness::new(Rc::clone(&ring), Interest::Read);
        let polled = readiness.poll(far.as_raw_fd(), &mut Context::from_waker(&waker));
        assert!(polled.is_pending());
        ring.submit();
        near.write_all(b"x").unwrap();
        let patience_ms = if quiet { 20 } else { 10_000 };
        assert_eq!(is_rung(&event, patience_ms), !quiet);
        assert_eq!(ring.poll().unwrap(), 1);
        (&far).read_exact(&mut [0]).unwrap();
    }
    event.read_exact(&mut [0; 8]).unwrap();
}

/// Waking a task may be what drops it, and its watches with it.
#[test]
fn a_waker_may_drop_watches() {
    on_both(|open| {
        struct Owner(std::sync::Mutex<Option<SendReadiness>>);
        struct SendReadiness {
            _kept: Readiness,
        }
        // SAFETY: never leaves this thread; `Wake` wants it all the same.
        unsafe impl Send for SendReadiness {}
        impl Wake for Owner {
            fn wake(self: Arc<Self>) {
                drop(self.0.lock().unwrap().take());
            }
        }
        let ring = open();
        let (mut near, far) = UnixStream::pair().unwrap();
        let mut other = Readiness::new(Rc::clone(&ring), Interest::Read);
        let (_, waker) = counter();
        let (_silent, silent_far) = UnixStream::pair().unwrap();
        let polled = other.poll(silent_far.as_raw_fd(), &mut Context::from_waker(&waker));
        assert!(polled.is_pending());
        let owner = Arc::new(Owner(Some(SendReadiness { _kept: other }).into()));
        let mut readiness = Readiness::new(Rc::clone(&ring), Interest::Read);
        let waker = Waker::from(Arc::clone(&owner));
        let polled = readiness.poll(far.as_raw_fd(), &mut Context::from_waker(&waker));
        assert!(polled.is_pending());
        near.write_all(b"x").unwrap();
        assert_eq!(ring.wait(PATIENCE).unwrap(), 1);
        assert!(owner.0.lock().unwrap().is_none());
    });
}

/// Whether a wait for `fd` ends, if the kernel is asked once.
fn is_ready(ring: &Ring, readiness: &mut Readiness, fd: &impl AsRawFd) -> bool {
    let cx = &mut Context::from_waker(Waker::noop());
    readiness.poll(fd.as_raw_fd(), cx).is_ready() || {
        ring.wait(Some(Duration::ZERO)).unwrap();
        readiness.poll(fd.as_raw_fd(), cx).is_ready()
    }
}

#[test]
fn a_draining_reader_misses_nothing_that_arrives_between_its_waits() {
    let ring = Ring::open_epoll().unwrap();
    let (mut near, mut far) = UnixStream::pair().unwrap();
    let mut readiness = Readiness::draining(Rc::clone(&ring));
    for is_collected_early in [false, true, false, true] {
        near.write_all(b"x").unwrap();
        if is_collected_early {
            ring.wait(Some(Duration::ZERO)).unwrap();
        }
        assert!(is_ready(&ring, &mut readiness, &far));
        far.read_exact(&mut [0]).unwrap();
    }
    assert!(!is_ready(&ring, &mut readiness, &far));
}

/// The last bytes and the end are one event, and the read that takes the bytes is short.
#[test]
fn a_draining_reader_finds_the_end_behind_the_last_bytes() {
    let ring = Ring::open_epoll().unwrap();
    let (mut near, mut far) = UnixStream::pair().unwrap();
    let mut readiness = Readiness::draining(Rc::clone(&ring));
    assert!(!is_ready(&ring, &mut readiness, &far));
    near.write_all(b"x").unwrap();
    drop(near);
    for length in [1, 0] {
        assert!(is_ready(&ring, &mut readiness, &far));
        assert_eq!(far.read(&mut [0; 8]).unwrap(), length);
    }
}

#[test]
fn the_directions_of_a_descriptor_are_watched_apart_on_epoll() {
    let ring = Ring::open_epoll().unwrap();
    let (mut near, far) = UnixStream::pair().unwrap();
    let mut readable = Readiness::draining(Rc::clone(&ring));
    let mut writable = Readiness::new(Rc::clone(&ring), Interest::Write);
    for _ in 0..2 {
        assert!(!is_ready(&ring, &mut readable, &far));
        assert!(is_ready(&ring, &mut writable, &far));
    }
    drop(writable);
    near.write_all(b"x").unwrap();
    assert!(is_ready(&ring, &mut readable, &far));
}

/// A connection that moves to another executor lives on in a duplicate of its descriptor.
#[test]
fn a_moved_connection_does_not_wake_the_next_owner_of_its_number() {
    let ring = Ring::open_epoll().unwrap();
    let (mut near, far) = UnixStream::pair().unwrap();
    let (_silent, next) = UnixStream::pair().unwrap();
    let mut readiness = Readiness::draining(Rc::clone(&ring));
    assert!(!is_ready(&ring, &mut readiness, &far));
    let _moved = far.try_clone().unwrap();
    drop(readiness);
    let mut number = std::os::fd::OwnedFd::from(far);
    rustix::io::dup2(&next, &mut number).unwrap();
    near.write_all(b"x").unwrap();
    let mut readiness = Readiness::draining(Rc::clone(&ring));
    assert!(!is_ready(&ring, &mut readiness, &number));
}

#[test]
fn a_descriptor_that_epoll_refuses_is_attempted_again() {
    let ring = Ring::open_epoll().unwrap();
    let mut readiness = Readiness::draining(Rc::clone(&ring));
    let file = tempfile::tempfile().unwrap();
    assert!((0..3).all(|_| is_ready(&ring, &mut readiness, &file)));
}

#[test]
fn events_beyond_events_max_come_with_the_next_wait() {
    if lacks_descriptors() {
        return;
    }
    let ring = Ring::open_epoll().unwrap();
    let watch = |_| {
        let mut readiness = Readiness::new(Rc::clone(&ring), Interest::Write);
        let event = crate::event::Event::new().unwrap();
        let cx = &mut Context::from_waker(Waker::noop());
        assert!(readiness.poll(event.as_raw_fd(), cx).is_pending());
        (readiness, event)
    };
    let _watches = Vec::from_iter((0..=EVENTS_MAX).map(watch));
    let counts = [(); 2].map(|()| ring.wait(PATIENCE).unwrap());
    assert_eq!(counts, [EVENTS_MAX, 1]);
}
