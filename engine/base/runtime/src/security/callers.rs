//! Lets the accepted connections of one port wait for their handshakes, by the rules of [`HandshakeOrder`].
//!
//! Between two batches, one task passes through each queue in which a caller causes work. So the port begins handshakes
//! as fast as the slowest of those queues moves, and needs no estimate of the server's capacity.

use std::{
    cell::{Cell, RefCell},
    net::{IpAddr, Shutdown},
    rc::Rc,
    sync::Weak,
    time::{Duration, Instant},
};

use ahash::AHashMap;
use curia_budget::ClientId;
use curia_tls::HANDSHAKE_RECORD;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use socket2::Socket;

use super::order::{Eviction, HandshakeOrder, STRANGERS_MAX, Ticket, WAITING_MAX};
use crate::{
    dial::DialError,
    log_throttle::{LogThrottle, left_out},
    notify::Signal,
    pacing::{Paced, Work},
    reactor::yield_round,
    stream::Stream,
    timer,
    worker_thread::WorkerThread,
};

/// Between two attempts at a batch, while too many handshakes have begun.
const FULL_PAUSE: Duration = Duration::from_millis(10);
/// Between two log lines about closed callers.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// The callers of one port on one executor.
pub(super) struct Callers {
    /// The port's name in the log.
    port: &'static str,
    work: Work,
    /// The kinds of work that follow a handshake, and go before further ones.
    later_work: &'static [Work],
    pub(super) worker: Rc<WorkerThread>,
    pub(super) order: RefCell<HandshakeOrder>,
    /// Each caller's socket, and the signal that ends its wait.
    connections: RefCell<AHashMap<Ticket, (Weak<Socket>, Signal)>>,
    is_batching: Cell<bool>,
    started: Instant,
    warnings: LogThrottle,
}

/// A caller's place among those that have not identified themselves. Dropping it makes room.
pub struct Place {
    callers: Rc<Callers>,
    ticket: Ticket,
}

impl Place {
    /// Paces the caller's handshake. Those of servers take turns with all others together.
    pub fn pace<F>(&self, handshake: F) -> Paced<F> {
        let has_priority = self.callers.order.borrow().has_priority(self.ticket);
        Paced::new(self.callers.work, handshake).for_client(ClientId::new(
            0,
            has_priority.into(),
            0,
        ))
    }

    /// Gives the place up, so that the connection is no longer closed in favour of others.
    pub fn leave(&self) {
        self.callers.order.borrow_mut().leave(self.ticket);
        self.callers.connections.borrow_mut().remove(&self.ticket);
    }

    fn is_lost(&self) -> bool {
        !self.callers.connections.borrow().contains_key(&self.ticket)
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.leave();
    }
}

impl Callers {
    pub(super) fn of_https() -> Rc<Self> {
        Self::new("https", "tls-https", Work::Handshake, &[])
    }

    pub(super) fn of_server_port() -> Rc<Self> {
        Self::new(
            "server",
            "tls-rpc",
            Work::Greeting,
            &[Work::Link, Work::Renewal],
        )
    }

    fn new(
        port: &'static str,
        thread: &'static str,
        work: Work,
        later_work: &'static [Work],
    ) -> Rc<Self> {
        Rc::new(Self {
            port,
            work,
            later_work,
            worker: WorkerThread::new(thread),
            order: RefCell::default(),
            connections: RefCell::default(),
            is_batching: Cell::new(false),
            started: Instant::now(),
            warnings: LogThrottle::new(WARNING_INTERVAL),
        })
    }

    /// Waits up to `patience` for the caller's first byte, and as long again until its handshake may begin.
    ///
    /// # Errors
    /// [`DialError::Timeout`] if the caller stays silent, and [`DialError::Closed`] if it has gone or is not served.
    pub(super) async fn wait(
        self: &Rc<Self>,
        stream: &mut Stream,
        from: Option<IpAddr>,
        patience: Duration,
    ) -> Result<Place, DialError> {
        let (ticket, turn) = (
            self.change(|order, _| order.arrive(from)),
            Signal::default(),
        );
        (self.connections.borrow_mut()).insert(ticket, (stream.weak_socket(), turn.clone()));
        let callers = Rc::clone(self);
        let place = Place { callers, ticket };
        let first = timer::timeout(patience, stream.peek()).await;
        let first = first
            .ok_or(DialError::Timeout(patience))??
            .ok_or(DialError::Closed)?;
        if !self.order.borrow().has_priority(ticket) {
            self.change(|order, now| order.enqueue(ticket, now));
            if !self.is_batching.replace(true) {
                crate::spawn_local(Rc::clone(self).begin_batches()).detach();
            }
            (timer::timeout(patience, turn.notified()).await).ok_or(DialError::Closed)?;
        }
        // Without TLS, a caller that has sent its last byte may still read.
        match place.is_lost() || first == HANDSHAKE_RECORD && has_closed(stream.socket()) {
            true => Err(DialError::Closed),
            false => Ok(place),
        }
    }

    pub(super) fn take_backlog(&self) -> bool {
        self.change(HandshakeOrder::take_backlog)
    }

    async fn begin_batches(self: Rc<Self>) {
        while self.order.borrow().has_waiting() {
            let batch = self.change(HandshakeOrder::next_batch);
            if batch.is_empty() {
                timer::sleep(FULL_PAUSE).await;
            }
            for ticket in batch {
                let (_, turn) = &self.connections.borrow()[&ticket];
                turn.notify();
            }
            yield_round().await;
            Paced::new(self.work, async {}).await;
            self.worker.catch_up().await;
            for work in self.later_work {
                Paced::new(*work, async {}).await;
            }
        }
        self.is_batching.set(false);
    }

    /// Applies a rule at the present time, and closes the callers that lose their places by it.
    fn change<T>(&self, rule: impl FnOnce(&mut HandshakeOrder, Duration) -> T) -> T {
        let mut order = self.order.borrow_mut();
        let result = rule(&mut order, self.started.elapsed());
        for (ticket, eviction) in order.take_evicted() {
            let connection = self.connections.borrow_mut().remove(&ticket);
            let (socket, turn) = connection.expect("each place has a connection");
            turn.notify();
            // The task of a stalled caller waits for its socket, which may be closed already.
            if let Some(socket) = socket.upgrade().filter(|_| eviction == Eviction::Stalled) {
                let _ = socket.shutdown(Shutdown::Both);
            }
            self.warn(eviction);
        }
        result
    }

    fn warn(&self, eviction: Eviction) {
        let Some(others) = self.warnings.admit(Instant::now()) else {
            return;
        };
        let (limit, what) = match eviction {
            Eviction::Stalled => (STRANGERS_MAX, "have not introduced themselves"),
            Eviction::Unserved => (WAITING_MAX, "wait for a handshake"),
        };
        log::warn!(
            target: "agent",
            "too many connections that {what}: the oldest are closed: port={} limit={limit}{}",
            self.port,
            left_out(others)
        );
    }
}

/// Whether the caller has closed the connection, although bytes of it may be unread.
fn has_closed(socket: &Socket) -> bool {
    let mut watched = [PollFd::new(socket, PollFlags::RDHUP)];
    poll(&mut watched, Some(&Timespec::default())).is_ok_and(|ready| ready > 0)
}

#[cfg(test)]
mod tests {
    use std::{io::Write, os::unix::net::UnixStream};

    use super::*;

    #[test]
    fn no_tls_handshake_begins_for_a_caller_that_has_closed() {
        crate::executor::block_on(async {
            let callers = Callers::of_server_port();
            for (first, closes, begins) in [
                (HANDSHAKE_RECORD, false, true),
                (HANDSHAKE_RECORD, true, false),
                (0, true, true),
            ] {
                let (mut far, near) = UnixStream::pair().unwrap();
                far.write_all(&[first]).unwrap();
                let _open = (!closes).then_some(far);
                let mut stream = Stream::new(near.into()).unwrap();
                let place = callers.wait(&mut stream, None, Duration::from_secs(60));
                assert_eq!(place.await.is_ok(), begins);
            }
            assert!(callers.connections.borrow().is_empty());
        });
    }
}
