//! Accepts connections without starving the executor or exhausting its file descriptors.
//!
//! An [`Acceptor`] accepts them one by one; [`accept`] does so for the life of the server.
//!
//! Invariants: however many clients connect at once, the executor's other tasks, and so the heartbeats,
//! run after a bounded number of them; and clients leave [descriptors](crate::fd_limit) for
//! the log and for the other servers.

use std::{
    fmt::Display,
    io,
    io::ErrorKind,
    os::fd::AsRawFd,
    time::{Duration, Instant},
};

use curia_io::{Interest, Readiness};
use futures_lite::future::poll_fn;
use socket2::Socket;

use crate::{
    LocalFuture, fd_limit,
    log_throttle::{LogThrottle, left_out},
    reactor,
    timer::sleep,
};

/// Connections that are accepted one after the other before everything else has its turn.
const ACCEPTS_AT_ONCE: usize = 32;
/// The same on the server port. The kernel's queue has no priority for peers, so a crowd must not stay in it.
const SERVER_ACCEPTS_AT_ONCE: usize = 128;

/// Between two lines of log about connections that cannot be accepted.
const WARNING_INTERVAL: Duration = Duration::from_secs(1);

/// Why a connection is closed as soon as it comes.
const SHORT: &str = "the last descriptors are kept for the log and for other servers; raise the limit of open files (ulimit -n)";

/// After a connection that could not be accepted.
const RETRY: Duration = Duration::from_millis(50);

/// Accepts connections of a listener, one after the other.
pub struct Acceptor {
    readable: Readiness,
    listener: Socket,
}

impl Acceptor {
    /// Accepts on the executor that this runs on.
    ///
    /// # Errors
    /// When the kernel gives no ring, or the listener cannot be made non-blocking.
    pub fn new(listener: impl Into<Socket>) -> io::Result<Self> {
        let listener = listener.into();
        listener.set_nonblocking(true)?;
        let readable = Readiness::new(reactor::ring()?, Interest::Read);
        Ok(Self { readable, listener })
    }

    /// The next connection.
    ///
    /// # Errors
    /// When the process is out of descriptors, for example.
    pub async fn accept(&mut self) -> io::Result<Socket> {
        let fd = self.listener.as_raw_fd();
        loop {
            match self.listener.accept() {
                Ok((socket, _)) => return Ok(socket),
                Err(error)
                    if matches!(
                        error.kind(),
                        ErrorKind::WouldBlock
                            | ErrorKind::Interrupted
                            | ErrorKind::ConnectionAborted
                    ) =>
                {
                    poll_fn(|cx| self.readable.poll(fd, cx)).await;
                }
                Err(error) => return Err(error),
            }
        }
    }
}

/// Accepts the connections of the server port for ever, and lets everything else run between them:
/// clients that keep coming would hold up the heartbeats.
pub async fn accept(acceptor: Acceptor, serve: impl Fn(Socket)) {
    accept_while(
        &fd_limit::suffice_for_anyone,
        SERVER_ACCEPTS_AT_ONCE,
        acceptor,
        &serve,
        &|_| {},
    )
    .await;
}

/// As [`accept`], for a port of clients only. While descriptors are short, `make_room` says whether it has closed other
/// connections in favour of a new one. `refuse` takes a rejected connection, and must not block.
pub async fn accept_clients(
    acceptor: Acceptor,
    serve: impl Fn(Socket),
    make_room: impl Fn(&Socket) -> bool,
    refuse: impl Fn(Socket),
) {
    let suffice = |socket: &Socket| {
        fd_limit::suffice_for_client(socket)
            || make_room(socket) && fd_limit::suffice_for_anyone(socket)
    };
    accept_while(&suffice, ACCEPTS_AT_ONCE, acceptor, &serve, &refuse).await;
}

fn accept_while<'a>(
    descriptors_suffice: &'a dyn Fn(&Socket) -> bool,
    at_once_max: usize,
    mut acceptor: Acceptor,
    serve: &'a dyn Fn(Socket),
    refuse: &'a dyn Fn(Socket),
) -> LocalFuture<'a, ()> {
    Box::pin(async move {
        let log_throttle = LogThrottle::new(WARNING_INTERVAL);
        let complain = |why: &dyn Display| {
            if let Some(others) = log_throttle.admit(Instant::now()) {
                let others = left_out(others);
                log::warn!(target: "agent.server", "cannot accept a connection: {why}{others}");
            }
        };
        let mut at_once = 0;
        loop {
            match acceptor.accept().await {
                Ok(socket) => {
                    if descriptors_suffice(&socket) {
                        serve(socket);
                    } else {
                        refuse(socket);
                        complain(&SHORT);
                    }
                    at_once += 1;
                    if at_once == at_once_max {
                        at_once = 0;
                        reactor::let_others_run().await;
                    }
                }
                Err(error) => {
                    // The machine is out of descriptors, or of memory: those that close make room.
                    complain(&error);
                    sleep(RETRY).await;
                }
            }
        }
    })
}

#[cfg(test)]
mod tests {
    use std::{
        cell::Cell,
        net::{TcpListener, TcpStream},
        rc::Rc,
    };

    use super::*;

    /// A burst of connections is not accepted in one go: a leader would send nothing to its followers
    /// meanwhile, and lose its leadership.
    #[test]
    fn others_run_while_clients_keep_coming() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        // Fewer than a listener's queue holds, so that all of them are there at the first accept.
        let waiting = 3 * SERVER_ACCEPTS_AT_ONCE;
        socket2::SockRef::from(&listener)
            .listen(2 * waiting as i32)
            .unwrap();
        let clients: Vec<_> = (0..waiting)
            .map(|_| TcpStream::connect(address).unwrap())
            .collect();
        let most_at_once = crate::executor::spawn_thread(move || async move {
            let (accepted, since, most) = (
                Rc::new(Cell::new(0)),
                Rc::new(Cell::new(0)),
                Rc::new(Cell::new(0)),
            );
            let seen = (Rc::clone(&accepted), Rc::clone(&since), Rc::clone(&most));
            let acceptor = Acceptor::new(listener).unwrap();
            let accepting = crate::spawn_local(accept(acceptor, move |_| {
                let (accepted, since, most) = &seen;
                accepted.set(accepted.get() + 1);
                since.set(since.get() + 1);
                most.set(since.get().max(most.get()));
            }));
            while accepted.get() < waiting {
                reactor::let_others_run().await;
                since.set(0);
            }
            accepting.cancel().await;
            most.get()
        })
        .join()
        .unwrap();
        // A task that was just spawned may have two turns before the others have one.
        assert!(
            most_at_once <= 2 * SERVER_ACCEPTS_AT_ONCE,
            "{most_at_once} at once"
        );
        drop(clients);
    }
}
