//! The client's I/O task: finds the leader, then sends and receives until the connection is lost.
//!
//! One task polls both directions of the socket, so no state is shared between a reader and a writer, and
//! all requests made during one executor turn go out in one send.

use std::{
    cell::Cell,
    future::pending,
    net::SocketAddr,
    rc::Rc,
    task::{Context, Poll, ready},
    time::{Duration, Instant},
};

use futures_channel::oneshot;
use futures_lite::{FutureExt, future::poll_fn};
use glommio::timer::sleep;
use wire::{Hello, Placement, ReplyBody, Token};

use crate::{
    clusters::Answer,
    dial::{Connection, dial},
    error::Lost,
    handle::{Shared, State, complete},
    requests,
    requests::Encoded,
    route::{Route, RouteStep, Verdict},
    session::{Event, Outcome},
    timer,
    tls::Encryption,
};

/// Time limit of one connection attempt: an unresponsive server must not keep the client from trying the
/// others.
const ATTEMPT_MAX: Duration = Duration::from_secs(1);

/// Time limit of one attempt, given the `connect_timeout` for all attempts.
pub(crate) fn attempt_timeout(connect_timeout: Duration) -> Duration {
    (connect_timeout / 3).clamp(Duration::from_millis(1), ATTEMPT_MAX)
}
/// Interval at which a connected follower is asked for the current leader.
const LEADER_ASKED_EVERY: Duration = Duration::from_secs(1);
/// Limits receives per turn, so that a long answer does not starve the executor's other tasks.
const RECEIVES_PER_POLL: usize = 16;

/// Runs until the client is closed. Signals `ready` at the first successful connection.
pub(crate) async fn drive(shared: Rc<Shared>, mut ready: Option<oneshot::Sender<()>>) {
    let mut route = shared.state.borrow().route.clone();
    while !shared.state.borrow().closed {
        let address = match route.next(Instant::now()) {
            RouteStep::Dial(address) => address,
            RouteStep::Pause(pause) => {
                sleep(pause).await;
                continue;
            }
        };
        let lost = match connect(&shared, &mut route, address).await {
            Ok((stream, hello, leads)) => {
                ready.take().map(|ready| ready.send(()));
                run(&shared, &mut route, stream, &hello, leads).await
            }
            Err(lost) => lost,
        };
        let mut state = shared.state.borrow_mut();
        state.hung = false;
        if !matches!(lost, Lost::Elsewhere) {
            route.failed(address, Instant::now());
            state.last = format!("{address}: {lost}");
        }
        for (caller, outcome) in state.session.disconnected(&lost) {
            complete(caller, outcome);
        }
    }
}

/// Connects to `address` and opens the session if the route accepts that server.
async fn connect(
    shared: &Shared,
    route: &mut Route,
    address: SocketAddr,
) -> Result<(Connection, Hello, bool), Lost> {
    let mut stream = Connection {
        stream: dial(address, shared.options.bind)?,
        encryption: Encryption::start(shared.tls.as_ref())?,
    };
    shared.state.borrow_mut().session.connected();
    let greeting = async { pump(shared, &mut stream, &Cell::default()).await };
    let limit = attempt_timeout(shared.options.connect_timeout);
    let hello = match timer::timeout(limit, greeting)
        .await
        .ok_or(Lost::Silent)??
    {
        Transition::Greeted(hello) => *hello,
        Transition::Drained(_) => return Err(Lost::Elsewhere),
    };
    let leads = match route.answered(address, &hello, Instant::now()) {
        Verdict::Stay { leads } => leads,
        Verdict::Elsewhere => return Err(Lost::Elsewhere),
        Verdict::Unusable(why) => return Err(Lost::Refused(why)),
    };
    let mut state = shared.state.borrow_mut();
    state.session.open();
    state.placement = hello.placement();
    state.lanes = hello.lanes;
    state.route = route.clone();
    state.route.settled();
    Ok((stream, hello, leads))
}

/// Serves requests until the connection is lost or given up; returns why.
async fn run(
    shared: &Rc<Shared>,
    route: &mut Route,
    mut stream: Connection,
    hello: &Hello,
    leads: bool,
) -> Lost {
    enum Next {
        Pumped(Result<Transition, Lost>),
        Leader(String),
    }
    let opened = Instant::now();
    let answered = Cell::new(false);
    let lost = loop {
        let moving = async { Next::Pumped(pump(shared, &mut stream, &answered).await) };
        let asking = async { Next::Leader(other_leader(shared, hello, leads).await) };
        match moving.or(asking).await {
            Next::Leader(leader) => {
                if route.follow(&leader, Instant::now()) {
                    let mut state = shared.state.borrow_mut();
                    state.session.drain(leader);
                }
            }
            Next::Pumped(Ok(Transition::Greeted(_))) => unreachable!("a session is greeted once"),
            Next::Pumped(Ok(Transition::Drained(leader))) => {
                if route.follow(&leader, Instant::now()) {
                    break Lost::Elsewhere;
                }
                break Lost::Refused("this server does not lead and knows no leader".into());
            }
            Next::Pumped(Err(lost)) => break lost,
        }
    };
    if answered.get() || opened.elapsed() > ATTEMPT_MAX {
        route.settled();
    }
    lost
}

/// Waits until the connected follower reports another server as the leader.
async fn other_leader(shared: &Shared, hello: &Hello, leads: bool) -> String {
    if leads {
        return pending().await;
    }
    loop {
        sleep(LEADER_ASKED_EVERY).await;
        let now = Instant::now();
        let deadline = now + shared.options.request_timeout;
        let Ok(query) = Encoded::query(&requests::status(), &Placement::default()) else {
            continue;
        };
        let outcome = shared
            .state
            .borrow_mut()
            .make(&query, &Token::none(), now, deadline);
        if let Ok(Outcome::Reply(reply)) = outcome.await
            && let ReplyBody::Status(status) = reply.body
            && !status.leader.is_empty()
        {
            let answer = Answer::of(hello, true);
            shared.state.borrow().route.choice().confirm(&answer);
            if status.leader != hello.address {
                return status.leader;
            }
        }
    }
}

/// Why `pump` returned, other than a lost connection.
enum Transition {
    Greeted(Box<Hello>),
    /// All sent requests are answered. Holds the leader's address, empty if unknown.
    Drained(String),
}

/// Sends and receives. `answered` is set when a request is answered.
async fn pump(
    shared: &Shared,
    stream: &mut Connection,
    answered: &Cell<bool>,
) -> Result<Transition, Lost> {
    poll_fn(|cx| {
        let mut state = shared.state.borrow_mut();
        if state.closed || state.hung {
            return Poll::Ready(Err(Lost::Silent));
        }
        // Receive first: an answer may allow more to be sent in this turn.
        if let Poll::Ready(transition) = receive(&mut state, stream, answered, cx) {
            return Poll::Ready(transition);
        }
        if let Poll::Ready(Err(lost)) = send(&mut state, stream, cx) {
            return Poll::Ready(Err(lost));
        }
        if let Some(leader) = state.session.drained() {
            return Poll::Ready(Ok(Transition::Drained(leader.to_owned())));
        }
        state.driver = Some(cx.waker().clone());
        Poll::Pending
    })
    .await
}

/// Receives until the socket has no more, at most `RECEIVES_PER_POLL` times.
fn receive(
    state: &mut State,
    stream: &mut Connection,
    answered: &Cell<bool>,
    cx: &mut Context<'_>,
) -> Poll<Result<Transition, Lost>> {
    for _ in 0..RECEIVES_PER_POLL {
        while let Some(event) = state.session.next_event()? {
            match event {
                Event::Hello(hello) => return Poll::Ready(Ok(Transition::Greeted(hello))),
                Event::Ended(caller, outcome) => {
                    answered.set(answered.get() || !matches!(outcome, Outcome::Again));
                    complete(caller, outcome);
                }
            }
        }
        let read = stream.poll_read(cx, state.session.space());
        match ready!(read)? {
            0 => return Poll::Ready(Err(Lost::Closed)),
            n => state.session.received(n, Instant::now()),
        }
    }
    cx.waker().wake_by_ref();
    Poll::Pending
}

fn send(
    state: &mut State,
    stream: &mut Connection,
    cx: &mut Context<'_>,
) -> Poll<Result<(), Lost>> {
    while !state.session.to_send().is_empty() {
        let sent = ready!(stream.poll_write(cx, state.session.to_send()))?;
        state.session.sent(sent);
    }
    stream.poll_flush(cx).map_err(Lost::Io)
}
