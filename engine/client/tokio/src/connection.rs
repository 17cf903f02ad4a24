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
    requests::Request,
    route::Route,
    session::{Outcome, Session},
};
use curia_wire::{Hello, Reply, RequestId, Token};
use tokio::sync::oneshot;

use crate::{Error, Result};

/// What all connections of a client have in common.
pub(crate) struct Settings {
    pub(crate) servers: Vec<String>,
    pub(crate) options: ClientOptions,
    pub(crate) tls: Option<ClientTls>,
}

/// A connection to the leader, across reconnects.
pub(crate) struct Connection {
    pub(crate) settings: Arc<Settings>,
    /// How long a server may be silent before another is tried.
    pub(crate) silence_max: Duration,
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
    /// Whether bytes were received since this was cleared.
    pub(crate) is_heard: bool,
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
            is_heard: false,
            is_closed: false,
        };
        Self {
            settings,
            silence_max,
            state: Mutex::new(state),
        }
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Ends all requests, present and future, with [`Error::Closed`].
    pub(crate) fn close(&self) {
        let mut state = self.state();
        state.is_closed = true;
        let requests = std::mem::replace(&mut state.session, Session::new(&Hello::default(), 0));
        drop(state);
        drop(requests);
    }

    /// Sends a request made at `now`, again if it had no effect, until `deadline`.
    pub(crate) async fn request(
        &self,
        request: &impl Request,
        token: &Token,
        mut now: Instant,
        deadline: Instant,
    ) -> Result<Reply> {
        loop {
            let (sender, receiver) = oneshot::channel();
            let mut pending = self.queue(request, token, sender, now, deadline)?;
            let outcome = receiver.await;
            pending.id = None;
            match outcome {
                Ok(Outcome::Reply(reply)) => return Ok(reply),
                Ok(Outcome::Failed(error)) => return Err(error.into()),
                Ok(Outcome::Again) => now = Instant::now(),
                Err(_) => return Err(Error::Closed),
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
    ) -> Result<Pending<'_>> {
        let mut state = self.state();
        if state.is_closed {
            return Err(Error::Closed);
        }
        if now >= deadline {
            let (after, last) = (self.settings.options.request_timeout, state.last.clone());
            return Err(ClientError::Timeout { after, last }.into());
        }
        let id = Some(state.session.make(request, token, caller, now, deadline));
        state.is_used = true;
        wake_driver(state);
        Ok(Pending {
            connection: self,
            id,
        })
    }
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
