//! The I/O task of a connection: finds the leader, sends and receives, and leaves a server that is of no use.
//!
//! A blocking query is silent for a long time, and so is a server that is paused or cut off. The task tells them apart
//! by asking for the server's status each second while the connection is in use. The answer also names the leader.

use std::{
    future::poll_fn,
    io,
    net::SocketAddr,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::{Duration, Instant},
};

use curia_client_core::{
    error::Lost,
    requests::{self, Encoded},
    route::{Route, RouteStep, Verdict},
    session::{Event, Outcome},
    tls::Encryption,
};
use curia_tls::nonblocking::{pending, would_block};
use curia_wire::{Hello, ReplyBody, Token};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::{TcpSocket, TcpStream},
    select,
    sync::oneshot,
    time::{sleep, timeout},
};

use crate::{
    config::resolve,
    connection::{Connection, State},
};

/// Time limit of one connection attempt, so that a silent server does not keep the client from the others.
const ATTEMPT_MAX: Duration = Duration::from_secs(1);
/// Between two status queries.
const STATUS_EVERY: Duration = Duration::from_secs(1);
/// How long the client stays with a follower before it tries an unreachable leader again.
const LEADER_AVOIDED: Duration = Duration::from_secs(10);
/// Silence is counted in this many sleeps, so that a pause of this process counts as one of them at most.
const SILENCE_STEPS: u32 = 4;
/// Limits receives per poll, so that a long answer does not keep the mutex from the callers.
const RECEIVES_PER_POLL: usize = 16;

/// Closes the connection when its task ends, also if the runtime drops the task before its first poll.
struct Closing(Arc<Connection>);

impl Drop for Closing {
    fn drop(&mut self) {
        self.0.close();
    }
}

/// Runs until it is dropped. Signals `ready` at the first successful connection.
pub(crate) fn run(
    connection: Arc<Connection>,
    ready: Option<oneshot::Sender<()>>,
) -> impl Future<Output = ()> {
    let closing = Closing(connection);
    async move {
        select! {
            biased;
            () = follow_leader(&closing.0, ready) => {}
            () = expire(&closing.0) => {}
        }
    }
}

/// Ends the requests whose deadline has passed.
async fn expire(connection: &Connection) {
    let after = connection.settings.options.request_timeout;
    let tick = (after / 20).clamp(Duration::from_millis(5), Duration::from_millis(500));
    loop {
        sleep(tick).await;
        let state = &mut *connection.state();
        for (caller, error) in state.session.expire(Instant::now(), after, &state.last) {
            let _ = caller.send(Outcome::Failed(error));
        }
    }
}

async fn follow_leader(connection: &Connection, mut ready: Option<oneshot::Sender<()>>) {
    let mut route = connection.state().route.clone();
    loop {
        let address = match route.next(Instant::now()) {
            RouteStep::Dial(address) => address,
            RouteStep::Pause(pause) => {
                sleep(pause).await;
                let settings = &connection.settings;
                let resolving =
                    timeout(settings.options.connect_timeout, resolve(&settings.servers));
                if let Ok(Ok(seeds)) = resolving.await {
                    route.set_seeds(seeds);
                }
                continue;
            }
        };
        let attempt = timeout(ATTEMPT_MAX, connect(connection, &mut route, address)).await;
        let lost = match attempt.unwrap_or(Err(Lost::Silent)) {
            Ok(socket) => {
                ready.take().map(|ready| ready.send(()));
                serve(connection, &mut route, socket).await
            }
            Err(lost) => lost,
        };
        let mut state = connection.state();
        if !matches!(lost, Lost::Elsewhere) {
            route.failed(address, Instant::now());
            state.last = format!("{address}: {lost}");
        }
        for (caller, outcome) in state.session.disconnected(&lost) {
            let _ = caller.send(outcome);
        }
    }
}

/// Connects to `address`, and opens the session if the route accepts that server.
async fn connect(
    connection: &Connection,
    route: &mut Route,
    address: SocketAddr,
) -> Result<Socket, Lost> {
    let socket = match address {
        SocketAddr::V4(_) => TcpSocket::new_v4()?,
        SocketAddr::V6(_) => TcpSocket::new_v6()?,
    };
    if let Some(ip) = connection.settings.options.bind {
        socket.bind(SocketAddr::new(ip, 0))?;
    }
    let mut socket = Socket {
        stream: socket.connect(address).await?,
        encryption: Encryption::start(connection.settings.tls.as_ref())?,
        has_yielded: false,
    };
    socket.stream.set_nodelay(true)?;
    connection.state().session.connected();
    let Turn::Greeted(hello) = poll_fn(|cx| socket.poll(connection, cx)).await? else {
        return Err(Lost::Elsewhere);
    };
    match route.answered(&hello, Instant::now()) {
        Verdict::Stay { .. } => {}
        Verdict::Elsewhere => return Err(Lost::Elsewhere),
        Verdict::Unusable(why) => return Err(Lost::Refused(why)),
    }
    let mut state = connection.state();
    state.session.open();
    state.server = *hello;
    state.route = route.clone();
    state.route.settled();
    // Further connections try this address first, since those that servers advertise may be out of reach.
    state.route.follow(&address.to_string(), Instant::now());
    Ok(socket)
}

/// Serves requests until the connection is lost or given up, and returns why.
async fn serve(connection: &Connection, route: &mut Route, mut socket: Socket) -> Lost {
    let opened = Instant::now();
    let lost = select! {
        biased;
        turn = poll_fn(|cx| socket.poll(connection, cx)) => match turn {
            Ok(Turn::Drained(leader)) if route.follow(&leader, Instant::now()) => Lost::Elsewhere,
            Ok(Turn::Drained(_)) => Lost::Refused("this server knows no leader".into()),
            Ok(Turn::Greeted(_)) => unreachable!("a session is greeted once"),
            Err(lost) => lost,
        },
        () = supervise(connection) => Lost::Silent,
    };
    if opened.elapsed() > ATTEMPT_MAX {
        route.settled();
    }
    lost
}

/// Drains the connection when its server does not lead, and returns when the server has been silent for too long.
async fn supervise(connection: &Connection) {
    let status = Encoded::query(&requests::status(), 1).expect("a valid query");
    let (token, options) = (Token::none(), &connection.settings.options);
    let opened = Instant::now();
    loop {
        sleep(STATUS_EVERY).await;
        let is_wanted = |state: &State| state.is_used || !state.session.is_idle();
        if !is_wanted(&connection.state()) {
            continue;
        }
        let now = Instant::now();
        let deadline = now + options.request_timeout + connection.silence_max;
        let answer = select! {
            biased;
            answer = connection.request(&status, &token, now, deadline) => answer,
            () = silence(connection) => return,
        };
        let mut state = connection.state();
        state.is_used = false;
        if let Ok(ReplyBody::Status(status)) = answer.map(|reply| reply.body)
            && is_to_leave(&state.server, &status.leader, opened.elapsed())
        {
            state.session.drain(status.leader);
            // The socket is polled in this task.
            state.driver.take().inspect(|driver| driver.wake_by_ref());
        }
    }
}

/// A server without a leader may be cut off from the others. A follower forwards requests, and was chosen because the
/// leader in its Hello could not be reached.
fn is_to_leave(server: &Hello, leader: &str, connected_for: Duration) -> bool {
    let is_worth_trying = leader != server.leader || connected_for > LEADER_AVOIDED;
    leader.is_empty() || leader != server.address && is_worth_trying
}

async fn silence(connection: &Connection) {
    let mut steps = 0;
    connection.state().is_heard = false;
    while steps < SILENCE_STEPS {
        sleep(connection.silence_max / SILENCE_STEPS).await;
        let is_heard = std::mem::take(&mut connection.state().is_heard);
        steps = if is_heard { 0 } else { steps + 1 };
    }
}

/// Why polling a socket ended, other than a lost connection.
enum Turn {
    Greeted(Box<Hello>),
    /// All sent writes are answered. Holds the leader's address, empty if unknown.
    Drained(String),
}

struct Socket {
    stream: TcpStream,
    encryption: Encryption,
    has_yielded: bool,
}

impl Socket {
    fn poll(&mut self, connection: &Connection, cx: &mut Context<'_>) -> Poll<Result<Turn, Lost>> {
        let state = &mut *connection.state();
        if let Poll::Ready(turn) = self.receive(state, cx) {
            return Poll::Ready(turn);
        }
        state.session.flush_abandoned();
        // tokio runs a woken task next. Yielding once lets the other runnable callers add their frames to this send.
        if !state.session.to_send().is_empty() && !std::mem::replace(&mut self.has_yielded, true) {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        if let Poll::Ready(sent) = self.send(state, cx) {
            sent?;
            self.has_yielded = false;
        }
        for caller in state.session.recall_reads() {
            let _ = caller.send(Outcome::Again);
        }
        if let Some(leader) = state.session.drained() {
            return Poll::Ready(Ok(Turn::Drained(leader.to_owned())));
        }
        state.driver = Some(cx.waker().clone());
        Poll::Pending
    }

    fn receive(&mut self, state: &mut State, cx: &mut Context<'_>) -> Poll<Result<Turn, Lost>> {
        for _ in 0..RECEIVES_PER_POLL {
            while let Some(event) = state.session.next_event()? {
                match event {
                    Event::Hello(hello) => return Poll::Ready(Ok(Turn::Greeted(hello))),
                    Event::Ended(caller, outcome) => drop(caller.send(outcome)),
                }
            }
            let stream = &mut Polled(&mut self.stream, cx);
            match ready!(pending(self.encryption.read(stream, state.session.space())))? {
                0 => return Poll::Ready(Err(Lost::Closed)),
                n => state.session.received(n, Instant::now()),
            }
            state.is_heard = true;
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    }

    fn send(&mut self, state: &mut State, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let stream = &mut Polled(&mut self.stream, cx);
        while !state.session.to_send().is_empty() {
            let sent = ready!(pending(
                self.encryption.write(stream, state.session.to_send())
            ))?;
            state.session.sent(sent);
        }
        pending(self.encryption.flush(stream))
    }
}

/// A stream that reports [`Poll::Pending`] as `WouldBlock`.
struct Polled<'a, 'b>(&'a mut TcpStream, &'a mut Context<'b>);

impl io::Read for Polled<'_, '_> {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let mut buf = ReadBuf::new(buf);
        let read = Pin::new(&mut *self.0).poll_read(self.1, &mut buf);
        would_block(read.map_ok(|()| buf.filled().len()))
    }
}

impl io::Write for Polled<'_, '_> {
    fn write(&mut self, buf: &[u8]) -> io::Result<usize> {
        would_block(Pin::new(&mut *self.0).poll_write(self.1, buf))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_follower_is_left_for_a_new_leader_at_once_and_for_an_unreachable_one_later() {
        let follower = Hello {
            address: "follower".into(),
            leader: "unreachable".into(),
            ..Hello::default()
        };
        for (leader, expected) in [
            ("", [true, true]),
            ("new", [true, true]),
            ("unreachable", [false, true]),
            ("follower", [false, false]),
        ] {
            let ages = [Duration::ZERO, 2 * LEADER_AVOIDED];
            assert_eq!(
                ages.map(|age| is_to_leave(&follower, leader, age)),
                expected
            );
        }
    }
}
