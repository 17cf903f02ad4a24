//! The client handle: its connections, and the admission of requests.
//!
//! With several shards, keys go to a connection for each executor of the server (a *lane*). Sessions and locks have a
//! connection of their own, so that a renewal never waits behind other requests, and can leave a silent server early.

use std::{
    fmt,
    sync::{Arc, OnceLock},
    time::{Duration, Instant},
};

use curia_client_core::{
    ClientError, ClientOptions,
    requests::{self, Encoded, Request},
    route::Route,
};
use curia_wire::{Hello, Index, Query, QueryBody, ReadMode, Reply, Token, Wait, limits};
use tokio::{
    runtime,
    sync::{Semaphore, SemaphorePermit, oneshot},
    task::{AbortHandle, JoinHandle},
    time::{timeout, timeout_at},
};

use crate::{
    Config, Error, Result, SessionOptions,
    config::resolve,
    connection::{Connection, Settings},
    driver,
};

/// Longest timeout or TTL.
pub(crate) const DURATION_MAX: Duration = Duration::from_secs(24 * 3600);
/// How long a server may be silent on the connection for sessions. Their writes can be repeated.
const SESSION_SILENCE_MAX: Duration = Duration::from_secs(2);

/// A client of a curia cluster.
///
/// Clones are cheap, and share the connections. These run on the runtime that connected, until the last clone, lock,
/// session and stream is dropped.
#[derive(Clone)]
pub struct Client {
    shared: Arc<Shared>,
    /// The token of each request; if none, the connection's token applies.
    token: Token,
    pub(crate) mode: ReadMode,
    pub(crate) sessions: Arc<SessionOptions>,
    is_for_sessions: bool,
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client")
            .field("servers", &self.settings().servers)
            .finish_non_exhaustive()
    }
}

struct Shared {
    runtime: runtime::Handle,
    shards: u16,
    first: Driven,
    /// Each is opened by its first request. Their number never changes, so a shard's requests keep their order.
    lanes: Box<[OnceLock<Driven>]>,
    sessions: OnceLock<Driven>,
    admission: Semaphore,
}

/// A connection and its task, which ends with it.
struct Driven {
    connection: Arc<Connection>,
    task: AbortHandle,
}

impl Driven {
    fn start(
        runtime: &runtime::Handle,
        connection: Connection,
        ready: Option<oneshot::Sender<()>>,
    ) -> Self {
        let connection = Arc::new(connection);
        let task = runtime.spawn(driver::run(Arc::clone(&connection), ready));
        let task = task.abort_handle();
        Self { connection, task }
    }
}

impl Drop for Driven {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Client {
    /// Finds a server, and through it the leader.
    ///
    /// # Errors
    ///
    /// [`Error::Unavailable`] if no server can be used within the timeout, [`Error::Invalid`] for settings that cannot
    /// work.
    pub async fn connect(config: Config) -> Result<Self> {
        let after = config.timeout;
        if after.is_zero() || after > DURATION_MAX {
            let why = format!("the timeout of {after:?} must be above zero, and a day at most");
            return Err(Error::Invalid(why));
        }
        let deadline = (Instant::now() + after).into();
        let tried = config.servers.join(", ");
        let no_server = |last: &str| {
            let (tried, last) = (tried.clone(), last.to_owned());
            Error::from(ClientError::NoServer { tried, after, last })
        };
        // The program may have replaced the servers of the environment.
        let agent = config.agent.filter(|it| config.servers == [&*it.host]);
        let confirmation = match agent {
            Some(agent) => Some(agent.ask(after / 4).await?),
            None => None,
        };
        let seeds = timeout_at(deadline, resolve(&config.servers)).await;
        let options = ClientOptions {
            seeds: seeds.map_err(|_| no_server("the names were not resolved"))??,
            bind: config.bind,
            token: config.token,
            connect_timeout: after,
            request_timeout: after,
            ..ClientOptions::default()
        };
        options.check()?;
        let (hello, admission) = (options.hello(), Semaphore::new(options.bytes_in_flight_max));
        let route = Route::new(&options.seeds, getrandom::u32().unwrap_or(1));
        let settings = Arc::new(Settings {
            servers: config.servers,
            options,
            tls: config.tls,
        });
        let (runtime, (ready, connected)) = (runtime::Handle::current(), oneshot::channel());
        let first = Connection::new(settings, &hello, route, after * 3 / 4);
        let first = Driven::start(&runtime, first, Some(ready));
        if !matches!(timeout_at(deadline, connected).await, Ok(Ok(()))) {
            return Err(no_server(&first.connection.state().last));
        }
        if let Some(confirmation) = confirmation {
            confirmation.check(&first.connection.state().server)?;
        }
        let Hello { shards, lanes, .. } = first.connection.state().server;
        let shared = Shared {
            runtime,
            shards,
            first,
            lanes: (0..lanes.min(shards)).map(|_| OnceLock::new()).collect(),
            sessions: OnceLock::new(),
            admission,
        };
        Ok(Self {
            shared: Arc::new(shared),
            token: Token::none(),
            mode: ReadMode::Default,
            sessions: Arc::default(),
            is_for_sessions: false,
        })
    }

    /// A clone whose requests carry this ACL token.
    #[must_use]
    pub fn with_token(&self, token: impl Into<Token>) -> Self {
        Self {
            token: token.into(),
            ..self.clone()
        }
    }

    /// A clone that reads in this mode. Locks, transactions and watches of keys never read stale state.
    #[must_use]
    pub fn with_read_mode(&self, mode: ReadMode) -> Self {
        Self {
            mode,
            ..self.clone()
        }
    }

    /// A clone whose sessions, locks and campaigns have these options.
    #[must_use]
    pub fn with_session_options(&self, options: SessionOptions) -> Self {
        Self {
            sessions: Arc::new(options),
            ..self.clone()
        }
    }

    /// A clone on the connection for sessions.
    pub(crate) fn for_sessions(&self) -> Self {
        Self {
            is_for_sessions: true,
            ..self.with_read_mode(ReadMode::Default)
        }
    }

    pub(crate) fn shards(&self) -> u16 {
        self.shared.shards
    }

    pub(crate) fn settings(&self) -> &Settings {
        &self.shared.first.connection.settings
    }

    /// The node name of the server that this clone's connection has reached last.
    pub(crate) fn server_name(&self) -> String {
        self.connection(0).state().server.name.clone()
    }

    pub(crate) fn spawn<T: Send + 'static>(
        &self,
        task: impl Future<Output = T> + Send + 'static,
    ) -> JoinHandle<T> {
        self.shared.runtime.spawn(task)
    }

    fn connection(&self, shard: u16) -> &Connection {
        let (shared, first) = (&*self.shared, &*self.shared.first.connection);
        let open = |lane, lanes, silence_max| {
            let hello = Hello {
                lane,
                lanes,
                ..first.settings.options.hello()
            };
            let (settings, route) = (Arc::clone(&first.settings), first.state().route.clone());
            let connection = Connection::new(settings, &hello, route, silence_max);
            Driven::start(&shared.runtime, connection, None)
        };
        let lanes = shared.lanes.len() as u16;
        let driven = if self.is_for_sessions {
            (shared.sessions).get_or_init(|| open(0, 0, SESSION_SILENCE_MAX))
        } else if lanes > 1 {
            let lane = shard % lanes;
            shared.lanes[usize::from(lane)].get_or_init(|| open(lane, lanes, first.silence_max))
        } else {
            &shared.first
        };
        &driven.connection
    }

    /// Sends a request that does not wait for a change.
    pub(crate) async fn request(&self, request: &(impl Request + Sync)) -> Result<Reply> {
        let now = Instant::now();
        let deadline = now + self.settings().options.request_timeout;
        let _permit = match self.is_for_sessions {
            true => None,
            false => Some(self.admit(request.bytes()).await?),
        };
        let connection = self.connection(request.shard().0);
        connection
            .request(request, self.token()?, now, deadline)
            .await
    }

    pub(crate) async fn query(&self, body: QueryBody) -> Result<Reply> {
        let query = requests::query(self.mode, body);
        self.request(&Encoded::query(&query, self.shards())?).await
    }

    /// A blocking query: returns when the result's index exceeds `index`, or after `wait`. Index 0 does not wait.
    /// It takes no part in admission, where it would keep other requests waiting.
    pub(crate) async fn wait(
        &self,
        body: QueryBody,
        index: Index,
        wait: Duration,
    ) -> Result<Reply> {
        let ms = wait.as_millis().min(limits::WAIT_MS_MAX.into()) as u32;
        let query = Query {
            wait: Wait { index, ms },
            ..requests::query(self.mode, body)
        };
        let (request, now) = (Encoded::query(&query, self.shards())?, Instant::now());
        let mut deadline = now + self.settings().options.request_timeout;
        if query.waits() {
            deadline += wait;
        }
        let connection = self.connection(request.shard().0);
        connection
            .request(&request, self.token()?, now, deadline)
            .await
    }

    fn token(&self) -> Result<&Token> {
        requests::at_most("token", self.token.expose().len(), limits::TOKEN_BYTES_MAX)?;
        Ok(&self.token)
    }

    async fn admit(&self, bytes: usize) -> Result<SemaphorePermit<'_>> {
        let (admission, options) = (&self.shared.admission, &self.settings().options);
        let (units, after) = (options.units(bytes) as u32, options.request_timeout);
        if let Ok(permit) = admission.try_acquire_many(units) {
            return Ok(permit);
        }
        // Boxed, so that the timer does not enlarge the future of every request.
        match Box::pin(timeout(after, admission.acquire_many(units))).await {
            Ok(permit) => permit.map_err(|_| Error::Closed),
            Err(_) => {
                let last = "too many requests were in flight".into();
                Err(ClientError::Timeout { after, last }.into())
            }
        }
    }
}
