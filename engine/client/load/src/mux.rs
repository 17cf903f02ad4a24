//! The load generator's event loop, which keeps a thousand requests in flight on one thread.
//!
//! It must take little CPU from the servers. It uses one epoll instance (through `mio`) over
//! non-blocking connections, with the slots spread over them. Each iteration makes one `read` and one
//! `write` per active connection, so replies and new requests are batched on a connection that carries
//! many slots, as in an efficient client. Nothing is allocated per request once buffers have grown. A
//! [`Session`] encodes requests and decodes replies, so the same loop drives curia and its peers.
//!
//! A broken connection is reopened after [`RECONNECT_AFTER`], to the next target. Writes outstanding on
//! it have an unknown outcome and are not retried.

use std::{
    io,
    net::SocketAddr,
    ops::Range,
    time::{Duration, Instant},
};

use curia_tls::Connector;
use mio::{Events, Poll, Token};

use super::{
    DRAIN_MAX, Flow, Keys, Load, Op, Outcome, Rung, Schedule, Ticket, Until, Watch,
    connection::{Connection, State},
    rung::record,
    session::{Event, Session, Sessions, Verdict},
    socket::{Address, await_event},
};
use crate::{Error, Result};

/// Pause before a broken connection is made again.
pub const RECONNECT_AFTER: Duration = Duration::from_millis(10);
/// Connections that are opened at once at the start of a rung, so that a listen queue does not overflow.
const CONNECTS_AT_ONCE: usize = 256;
/// How long those may take.
const CONNECT_MAX: Duration = Duration::from_secs(10);
/// Longest sleep, so that watchers are called in time.
const TICK: Duration = Duration::from_millis(5);

/// Load over connections of one protocol.
pub struct Mux<P: Sessions> {
    protocol: P,
    /// What starts TLS sessions, and the name of the servers.
    tls: Option<(Connector, String)>,
    has_exact_timer: bool,
    repeats_greetings: bool,
    addresses: Vec<Address>,
    targets: Vec<usize>,
    poll: Poll,
    connections: Vec<Connection<P::Session>>,
    slots: Vec<Slot>,
    /// Slots that may send, in the order in which they became free.
    free: Vec<usize>,
    key: Vec<u8>,
    value: Vec<u8>,
}

#[derive(Default)]
struct Slot {
    request: Option<(Instant, Option<Ticket>)>,
    /// The connection that has carried the request.
    connection: usize,
}

/// State of one rung.
struct Run<'a> {
    rung: &'a Rung,
    keys: &'a mut dyn Keys,
    watch: &'a mut dyn Watch,
    outcome: Outcome,
    started: Instant,
    /// Of an open loop: its schedule, and the number of its requests.
    open_loop: Option<(Schedule, u64)>,
    /// When the free slots were last given the requests that were due.
    looked: Instant,
    sent: u64,
    done: u64,
    outstanding: usize,
    stopping: bool,
    exhausted: bool,
}

impl<P: Sessions> Mux<P> {
    /// Will send to `addresses`, at first to all of them in turn.
    pub fn new(protocol: P, addresses: Vec<SocketAddr>) -> Result<Self> {
        Self::at(protocol, addresses.into_iter().map(Address::Tcp).collect())
    }

    pub(crate) fn at(protocol: P, addresses: Vec<Address>) -> Result<Self> {
        Ok(Self {
            protocol,
            tls: None,
            has_exact_timer: false,
            repeats_greetings: true,
            targets: (0..addresses.len()).collect(),
            addresses,
            poll: Poll::new().map_err(Error::io("create an epoll instance"))?,
            connections: Vec::new(),
            slots: Vec::new(),
            free: Vec::new(),
            key: Vec::new(),
            value: Vec::new(),
        })
    }

    /// The same with TLS, to servers whose certificates have `server_name`.
    #[must_use]
    pub fn with_tls(mut self, connector: Connector, server_name: &str) -> Self {
        self.tls = Some((connector, server_name.to_owned()));
        self
    }

    /// The same with an open loop that wakes for each request. Otherwise it sleeps for whole milliseconds, which takes
    /// less CPU time from servers on the same machine, and adds up to a millisecond to each latency.
    #[must_use]
    pub fn with_exact_timer(mut self) -> Self {
        self.has_exact_timer = true;
        self
    }

    /// The same, but a greeting that fails before a rung is an error at once.
    pub(crate) fn with_one_greeting(mut self) -> Self {
        self.repeats_greetings = false;
        self
    }

    /// The session of the first connection, if that is open.
    pub(crate) fn first_session(&self) -> Option<&P::Session> {
        self.connections.first()?.session.as_ref()
    }

    /// Makes the connections for `slots` slots exist and waits until each is ready.
    fn connect_all(&mut self, slots: usize) -> Result<()> {
        // Every target gets a connection if there are slots enough.
        let n = self
            .protocol
            .connections(slots)
            .max(self.targets.len())
            .clamp(1, slots)
            .next_multiple_of(self.protocol.lanes());
        for gone in self.connections.drain(n.min(self.connections.len())..) {
            if let Some(mut stream) = gone.stream {
                let _ = self.poll.registry().deregister(&mut stream);
            }
        }
        self.slots.clear();
        self.slots.resize_with(slots, Slot::default);
        self.free.clear();
        loop {
            let count = n.min(self.connections.len() + CONNECTS_AT_ONCE);
            (self.connections).resize_with(count, || Connection::new(self.addresses[0].clone()));
            self.await_connections()?;
            if count == n {
                return Ok(());
            }
        }
    }

    fn await_connections(&mut self) -> Result<()> {
        let deadline = Instant::now() + CONNECT_MAX;
        let mut events = Events::with_capacity(1024);
        loop {
            self.redial();
            let ready = |c: &Connection<P::Session>| c.state == State::Ready;
            let Some(missing) = self.connections.iter().position(|c| !ready(c)) else {
                return Ok(());
            };
            if Instant::now() > deadline {
                let Connection {
                    address, failure, ..
                } = &self.connections[missing];
                let last = failure.as_deref().unwrap_or("no answer");
                return Err(Error::Connect {
                    address: address.clone(),
                    cause: format!("no connection within {} s: {last}", CONNECT_MAX.as_secs()),
                });
            }
            self.wait(&mut events, TICK)?;
            for event in events.iter() {
                let i = event.token().0;
                let connection = &mut self.connections[i];
                connection.establish(&self.protocol, i);
                let greeted = connection.greet();
                if let Err(cause) =
                    greeted.and_then(|()| connection.flush().map_err(|e| e.to_string()))
                {
                    connection.reset(self.poll.registry());
                    if !self.repeats_greetings {
                        let address = connection.address.clone();
                        return Err(Error::Connect { address, cause });
                    }
                    connection.failure = Some(cause);
                }
            }
        }
    }

    fn wait(&mut self, events: &mut Events, mut most: Duration) -> Result<()> {
        if self.has_exact_timer && most < TICK {
            await_event(&self.poll, most);
            most = Duration::ZERO;
        }
        match self.poll.poll(events, Some(most)) {
            Err(e) if e.kind() == io::ErrorKind::Interrupted => Ok(()),
            other => other.map_err(Error::io("wait for sockets")),
        }
    }

    /// Starts connecting wherever it is time to.
    fn redial(&mut self) {
        let now = Instant::now();
        for i in 0..self.connections.len() {
            let connection = &mut self.connections[i];
            if connection.state != State::Down || connection.retry_at.is_some_and(|at| at > now) {
                continue;
            }
            let target = self.targets[(i + connection.attempts) % self.targets.len()];
            connection.address = self.addresses[target].clone();
            connection.attempts += 1;
            connection.retry_at = Some(now + RECONNECT_AFTER);
            if let Err(error) = connection.dial(self.tls.as_ref(), self.poll.registry(), Token(i)) {
                connection.failure = Some(error.to_string());
            }
        }
    }

    /// Lets every free slot whose connection is ready send its next request.
    fn send_all(&mut self, run: &mut Run<'_>) {
        let mut kept = 0;
        let now = Instant::now();
        run.looked = now;
        for n in 0..self.free.len() {
            let slot = self.free[n];
            if !run.may_send_at(now) {
                break;
            }
            if run.next_due().is_some_and(|due| due > now) {
                self.free.copy_within(n.., kept);
                kept += self.free.len() - n;
                break;
            }
            let connection = slot % self.connections.len();
            if self.connections[connection].state != State::Ready {
                self.free[kept] = slot;
                kept += 1;
                continue;
            }
            self.send(slot, connection, run);
        }
        self.free.truncate(kept);
        for i in 0..self.connections.len() {
            let Connection { session, out, .. } = &mut self.connections[i];
            if let Some(session) = session {
                session.end_batch(out);
            }
            if self.connections[i].has_output()
                && let Err(e) = self.connections[i].flush()
            {
                self.broken(i, &e.kind().to_string(), run);
            }
        }
    }

    /// The connections that are lanes of one group with `connection`.
    fn group_of(&self, connection: usize) -> Range<usize> {
        let lanes = self.protocol.lanes();
        let first = connection - connection % lanes;
        first..first + lanes
    }

    /// Sends a slot's next request on the lane of its key. While that lane is not ready, the slot's `own` connection
    /// takes it, since each serves all keys.
    fn send(&mut self, slot: usize, own: usize, run: &mut Run<'_>) {
        self.key.clear();
        self.value.clear();
        let chosen = match run.rung.op {
            Op::Put => {
                let slots = self.slots.len();
                let ticket = run.keys.put(slot, slots, &mut self.key, &mut self.value);
                ticket.map(Some)
            }
            Op::Get => run.keys.get(&mut self.key).map(|()| None),
        };
        let Some(ticket) = chosen else {
            run.exhausted = true;
            return;
        };
        let lane = self.group_of(own).start + self.protocol.lane_of(&self.key);
        let is_ready = self.connections[lane].state == State::Ready;
        let index = if is_ready { lane } else { own };
        let Connection { session, out, .. } = &mut self.connections[index];
        let session = session.as_mut().expect("a ready connection has a session");
        match ticket {
            Some(Ticket { sequence: 1, .. }) => {
                session.create(slot as u32, &self.key, &self.value, out);
            }
            Some(_) => session.put(slot as u32, &self.key, &self.value, out),
            None => session.get(slot as u32, &self.key, run.rung.consistency, out),
        }
        self.slots[slot].connection = index;
        let (now, due) = (Instant::now(), run.next_due());
        if let Some(due) = due {
            record(&mut run.outcome.lateness, now - due);
        }
        run.sent += 1;
        run.outstanding += 1;
        self.slots[slot].request = Some((due.unwrap_or(now), ticket));
    }

    /// Takes in all that connection `i` has received.
    fn receive(&mut self, i: usize, closed: bool, run: &mut Run<'_>) {
        loop {
            let connection = &mut self.connections[i];
            let (n, room) = match connection.read() {
                Ok(Some((0, _))) => return self.broken(i, "connection closed by the server", run),
                Ok(Some(read)) => read,
                Ok(None) => return,
                Err(e) => return self.broken(i, &e.kind().to_string(), run),
            };
            let now = Instant::now();
            loop {
                let connection = &mut self.connections[i];
                let Some(session) = connection.session.as_mut() else {
                    return;
                };
                match session.next(run.rung.op, &mut connection.out) {
                    Ok(Some(Event::Answer { slot, verdict })) => {
                        self.answered(i, slot as usize, verdict, now, run);
                    }
                    Ok(Some(Event::Ready)) => connection.state = State::Ready,
                    Ok(Some(Event::Close)) => return self.broken(i, "closed by the server", run),
                    Ok(None) => break,
                    Err(e) => return self.broken(i, &e, run),
                }
            }
            // A short read has emptied the socket (epoll(7), question 9): the next bytes raise
            // a new edge. Unless the peer has closed: then the end of file is still to be read.
            if n < room && !closed {
                return;
            }
        }
    }

    fn answered(
        &mut self,
        i: usize,
        slot: usize,
        verdict: Verdict,
        now: Instant,
        run: &mut Run<'_>,
    ) {
        let ours = slot < self.slots.len() && self.slots[slot].connection == i;
        let Some((sent, ticket)) = ours.then(|| self.slots[slot].request.take()).flatten() else {
            run.outcome.failure("an answer to no request");
            return;
        };
        run.done += 1;
        run.outstanding -= 1;
        self.free.push(slot);
        match verdict {
            Verdict::Done => {
                run.outcome.success(now - sent);
                if let Some(ticket) = ticket {
                    run.keys.ended(ticket, true);
                }
                run.watch.acknowledged(sent, now);
            }
            Verdict::Refused => run.outcome.refusal(now - sent),
            Verdict::Failed(reason) => run.failed(&reason, ticket),
        }
    }

    fn broken(&mut self, i: usize, reason: &str, run: &mut Run<'_>) {
        let stride = self.connections.len();
        let slots = self.slots.len();
        let group = self.group_of(i);
        for slot in group.flat_map(|first| (first..slots).step_by(stride)) {
            if self.slots[slot].connection == i
                && let Some((_, ticket)) = self.slots[slot].request.take()
            {
                run.done += 1;
                run.outstanding -= 1;
                run.failed(reason, ticket);
                self.free.push(slot);
            }
        }
        self.connections[i].reset(self.poll.registry());
    }

    fn handle(&mut self, event: &mio::event::Event, run: &mut Run<'_>) {
        let i = event.token().0;
        let connection = &mut self.connections[i];
        if connection.state == State::Connecting {
            connection.establish(&self.protocol, i);
        }
        if event.is_writable()
            && connection.has_output()
            && let Err(e) = connection.flush()
        {
            return self.broken(i, &e.kind().to_string(), run);
        }
        if event.is_readable() || event.is_read_closed() || event.is_error() {
            self.receive(i, event.is_read_closed(), run);
        }
    }
}

impl<P: Sessions> Load for Mux<P> {
    fn connect(&mut self, slots: usize) -> Result<()> {
        self.connect_all(slots)
    }

    fn run(&mut self, rung: &Rung, keys: &mut dyn Keys, watch: &mut dyn Watch) -> Result<Outcome> {
        self.connect_all(rung.in_flight + watch.reserve())?;
        let mut reserve = rung.in_flight..self.slots.len();
        let mut events = Events::with_capacity(1024);
        let (outcome, started) = (Outcome::default(), Instant::now());
        let open_loop = match rung.until {
            Until::OpenLoop { per_second, time } => {
                let schedule = Schedule::new(started, per_second.into(), Duration::from_secs(1));
                Some((schedule, schedule.due_within(time)))
            }
            Until::Time(_) | Until::Requests(_) => None,
        };
        let mut run = Run {
            rung,
            keys,
            watch,
            outcome,
            started,
            open_loop,
            looked: started,
            sent: 0,
            done: 0,
            outstanding: 0,
            stopping: false,
            exhausted: false,
        };
        self.free.extend(0..rung.in_flight);
        self.send_all(&mut run);
        let mut ticked = Instant::now();
        let mut stopped_at = None;
        loop {
            if !run.may_send() {
                let since: Instant = *stopped_at.get_or_insert_with(Instant::now);
                if run.outstanding > 0 && since.elapsed() > DRAIN_MAX {
                    for i in 0..self.connections.len() {
                        self.broken(i, "no answer in time", &mut run);
                    }
                }
                if run.outstanding == 0 {
                    break;
                }
            }
            let idle = run.next_due().filter(|_| !self.free.is_empty());
            // A request that was due at the last look waits for a connection.
            let idle = idle.filter(|due| *due >= run.looked);
            let idle = idle.map(|due| due.saturating_duration_since(Instant::now()));
            self.wait(&mut events, idle.map_or(TICK, |idle| idle.min(TICK)))?;
            for event in events.iter() {
                self.handle(event, &mut run);
            }
            self.send_all(&mut run);
            if ticked.elapsed() >= TICK {
                ticked = Instant::now();
                match run.watch.tick(run.done) {
                    Flow::Continue => {}
                    Flow::Stop => run.stopping = true,
                    Flow::AddSlot => self.free.extend(reserve.next()),
                }
                if run.may_send() {
                    self.redial();
                }
            }
        }
        let mut outcome = run.outcome;
        if let Some((_, count)) = open_loop.filter(|it| run.sent < it.1 && !run.stopping) {
            (outcome.errors).insert("due and not sent in time".into(), count - run.sent);
        }
        outcome.elapsed = run.started.elapsed();
        Ok(outcome)
    }

    fn aim(&mut self, targets: &[usize]) {
        assert!(!targets.is_empty(), "nowhere to send to");
        if self.targets != targets {
            self.targets = targets.to_vec();
            for connection in &mut self.connections {
                connection.reset(self.poll.registry());
            }
            self.connections.clear();
        }
    }
}

impl Run<'_> {
    fn may_send(&self) -> bool {
        self.may_send_at(Instant::now())
    }

    fn may_send_at(&self, now: Instant) -> bool {
        !self.stopping
            && !self.exhausted
            && match self.rung.until {
                Until::Time(limit) => now - self.started < limit,
                Until::Requests(n) => self.sent < n,
                Until::OpenLoop { time, .. } => {
                    self.next_due().is_some() && now - self.started < time + DRAIN_MAX
                }
            }
    }

    /// When the next request of an open loop is due.
    fn next_due(&self) -> Option<Instant> {
        let (schedule, count) = self.open_loop?;
        (self.sent < count).then(|| schedule.due(self.sent))
    }

    fn failed(&mut self, reason: &str, ticket: Option<Ticket>) {
        self.outcome.failure(reason);
        if let Some(ticket) = ticket {
            self.keys.ended(ticket, false);
        }
    }
}
