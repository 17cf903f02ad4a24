//! The requests of one connection, which callers on any thread share with its I/O task.
//!
//! A call encodes its frame into the session's buffer and wakes the task. The mutex is never held across an await.

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::Waker,
    time::{Duration, Instant},
};

use curia_client_core::{
    ClientError, ClientOptions, ClientTls,
    error::Lost,
    requests::{self, Encoded, Request},
    route::Route,
    session::{Outcome, Session},
};
use curia_wire::{ClusterStatus, FailureKind, Hello, Placement, Reply, RequestId, Token};
use tokio::{
    sync::{oneshot, watch},
    time::timeout_at,
};

use crate::{
    Error, Result, health::Health, registration::Owners, targets::Targets, warnings::Warnings,
};

/// Longest time between two looks at a connection's requests.
pub(crate) const TICK_MAX: Duration = Duration::from_millis(200);

/// What all connections of a client have in common.
pub(crate) struct Settings {
    pub(crate) targets: Targets,
    pub(crate) options: ClientOptions,
    pub(crate) tls: Option<ClientTls>,
    pub(crate) health: Health,
    pub(crate) warnings: Warnings,
    pub(crate) registrations: Owners,
}

/// A connection to the leader, across reconnects.
pub(crate) struct Connection {
    pub(crate) settings: Arc<Settings>,
    /// Whether its state is the client's. That holds for the first connection.
    pub(crate) reports: bool,
    /// Whether its callers repeat a write whose outcome is unknown. That holds for the connection of the sessions.
    pub(crate) repeats_writes: bool,
    /// The client's Hello.
    pub(crate) hello: Hello,
    /// False while the other end is known to have no leader.
    has_leader: watch::Sender<bool>,
    state: Mutex<State>,
}

pub(crate) struct State {
    pub(crate) session: Session<oneshot::Sender<Outcome>>,
    pub(crate) driver: Option<Waker>,
    /// The Hello of the server connected last.
    pub(crate) server: Hello,
    /// The servers known at the last connect, which further connections start from.
    pub(crate) route: Route,
    /// The last connection failure, for error messages.
    pub(crate) last: String,
    /// Whether a request was made since this was cleared.
    pub(crate) is_used: bool,
    /// How many sockets were opened.
    pub(crate) sockets: u64,
    /// How often bytes were received.
    pub(crate) receives: u64,
    /// How long a server may be silent before another is tried.
    pub(crate) silence_max: Duration,
    is_closed: bool,
}

impl Connection {
    pub(crate) fn new(
        settings: Arc<Settings>,
        hello: &Hello,
        route: Route,
        silence_max: Duration,
    ) -> Self {
        let state = State {
            session: Session::new(hello, settings.options.answer_bytes_max),
            driver: None,
            server: Hello::default(),
            route,
            last: "the server has not answered".into(),
            is_used: false,
            sockets: 0,
            receives: 0,
            silence_max,
            is_closed: false,
        };
        Self {
            settings,
            reports: false,
            repeats_writes: false,
            hello: hello.clone(),
            has_leader: watch::Sender::new(true),
            state: Mutex::new(state),
        }
    }

    /// A connection without the token, for one socket.
    pub(crate) fn anonymous(settings: &Arc<Settings>) -> Self {
        let hello = Hello {
            token: Token::none(),
            ..settings.options.hello()
        };
        Self::for_one_socket(settings, &hello)
    }

    /// A connection that no task drives.
    pub(crate) fn for_one_socket(settings: &Arc<Settings>, hello: &Hello) -> Self {
        let route = Route::new(&[], 1);
        Self::new(Arc::clone(settings), hello, route, Duration::MAX)
    }

    /// Leaves the socket without waiting. Returns a connection for it, with the requests that were sent there.
    pub(crate) fn retire(&self) -> Self {
        let mut retired = Self::for_one_socket(&self.settings, &self.hello);
        retired.repeats_writes = self.repeats_writes;
        retired.state().session = self.state().session.retire();
        retired
    }

    /// Whether a retired connection is to stay open for its writes. An abandoned one among them could be applied after
    /// a newer write elsewhere, which only a reset prevents.
    pub(crate) fn awaits_writes(&self) -> bool {
        let session = &self.state().session;
        let has_abandoned =
            session.has_orphans() || session.tickets().any(oneshot::Sender::is_closed);
        !self.repeats_writes && !has_abandoned
    }

    pub(crate) fn has_leader(&self) -> bool {
        *self.has_leader.borrow()
    }

    pub(crate) fn set_has_leader(&self, has_leader: bool) {
        (self.has_leader)
            .send_if_modified(|known| std::mem::replace(known, has_leader) != has_leader);
    }

    pub(crate) async fn until_leader_is(&self, wanted: bool) {
        let mut changes = self.has_leader.subscribe();
        let _ = changes.wait_for(|known| *known == wanted).await;
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Between two status queries, and the first time limit of a connection attempt.
    pub(crate) fn period(&self) -> Duration {
        (self.settings.options.request_timeout / 10).min(self.state().silence_max / 2)
    }

    /// Between two looks at the connection's requests.
    pub(crate) fn tick(&self) -> Duration {
        (self.period() / 4).min(TICK_MAX)
    }

    /// Records why the connection has no server.
    pub(crate) fn note_failure(&self, why: String) {
        log::debug!("{why}");
        self.state().last.clone_from(&why);
        if self.reports {
            self.settings.health.suspend(why);
        }
    }

    /// Ends the requests that were sent on a socket that is given up.
    pub(crate) fn disconnect(&self, lost: &Lost) {
        for (caller, outcome) in self.state().session.disconnected(lost) {
            let _ = caller.send(outcome);
        }
    }

    fn closed(&self) -> Error {
        (self.settings.health.cause_of_end()).unwrap_or(Error::Closed)
    }

    /// Ends all requests, present and future, with the cause of the client's end.
    pub(crate) fn close(&self) {
        let mut state = self.state();
        state.is_closed = true;
        let requests = std::mem::replace(&mut state.session, Session::new(&Hello::default(), 0));
        drop(state);
        drop(requests);
    }

    /// Sends a request made at `now`, again if it had no effect, until `deadline`.
    pub(crate) fn request(
        &self,
        request: &impl Request,
        token: &Token,
        now: Instant,
        deadline: Instant,
    ) -> impl Future<Output = Result<Reply>> {
        self.send(request, token, now, deadline, true)
    }

    /// Asks for the server's status, which does not count as a use of the connection.
    pub(crate) async fn probe(&self) -> Result<ClusterStatus> {
        let query = Encoded::query(&requests::status(), &Placement::default())?;
        let now = Instant::now();
        let deadline = now + 2 * self.settings.options.request_timeout;
        let reply = (self.send(&query, &Token::none(), now, deadline, false)).await?;
        Ok(requests::cluster(reply)?)
    }

    async fn send(
        &self,
        request: &impl Request,
        token: &Token,
        mut now: Instant,
        deadline: Instant,
        is_use: bool,
    ) -> Result<Reply> {
        loop {
            let (sender, receiver) = oneshot::channel();
            let mut pending = self.queue(request, token, sender, now, deadline, is_use)?;
            let outcome = receiver.await;
            pending.id = None;
            match outcome {
                Ok(Outcome::Reply(reply)) => return Ok(reply),
                Ok(Outcome::Failed(error)) if has_no_leader(&error) => {
                    if pending.socket == self.state().sockets {
                        self.set_has_leader(false);
                    }
                    // Sent to another server without a leader, a write would end with an unknown outcome.
                    let led = Box::pin(timeout_at(deadline.into(), self.until_leader_is(true)));
                    if !is_use || led.await.is_err() {
                        return Err(error.into());
                    }
                    now = Instant::now();
                }
                Ok(Outcome::Failed(error)) => return Err(error.into()),
                Ok(Outcome::Again) => now = Instant::now(),
                Err(_) => return Err(self.closed()),
            }
        }
    }

    fn queue(
        &self,
        request: &impl Request,
        token: &Token,
        caller: oneshot::Sender<Outcome>,
        now: Instant,
        deadline: Instant,
        is_use: bool,
    ) -> Result<Pending<'_>> {
        let mut state = self.state();
        if state.is_closed {
            return Err(self.closed());
        }
        if now >= deadline {
            let (after, last) = (self.settings.options.request_timeout, state.last.clone());
            return Err(ClientError::Timeout { after, last }.into());
        }
        let id = Some(state.session.make(request, token, caller, now, deadline));
        state.is_used |= is_use;
        let socket = state.sockets;
        wake_driver(state);
        Ok(Pending {
            connection: self,
            id,
            socket,
        })
    }
}

/// Whether the request had no effect, and would be served where a leader is known.
fn has_no_leader(error: &ClientError) -> bool {
    use FailureKind::{NoLeader, ShuttingDown};
    matches!(error, ClientError::Refused(failure) if matches!(failure.kind, NoLeader | ShuttingDown))
}

fn wake_driver(mut state: MutexGuard<'_, State>) {
    let driver = state.driver.take();
    drop(state);
    if let Some(driver) = driver {
        driver.wake();
    }
}

/// Abandons a request whose future is dropped: an unsent one is never sent, and a blocking query is cancelled.
struct Pending<'a> {
    connection: &'a Connection,
    id: Option<RequestId>,
    /// The number of the socket that was opened last when the request was made.
    socket: u64,
}

impl Drop for Pending<'_> {
    fn drop(&mut self) {
        if let Some(id) = self.id {
            let mut state = self.connection.state();
            state.session.abandon(id);
            wake_driver(state);
        }
    }
}
