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
use curia_wire::{
    Hello, Index, Placement, Query, QueryBody, ReadMode, Reply, ShardId, Token, Wait, limits,
};
use tokio::{
    runtime, select,
    sync::{Semaphore, SemaphorePermit, oneshot},
    task::{AbortHandle, JoinHandle},
    time::{timeout, timeout_at},
};

use crate::{
    Config, Error, Result, SessionOptions,
    connection::{Connection, Settings},
    driver,
    health::Health,
    registration::Owners,
    targets::Targets,
};

/// Longest timeout or TTL.
pub(crate) const DURATION_MAX: Duration = Duration::from_secs(24 * 3600);

/// The index of a result, and the cluster that it is of.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Seen {
    pub(crate) index: Index,
    pub(crate) epoch: u64,
}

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
    pub(crate) orders_waiters: bool,
    is_for_sessions: bool,
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client")
            .field("targets", &self.settings().targets.given)
            .finish_non_exhaustive()
    }
}

struct Shared {
    runtime: runtime::Handle,
    placement: Placement,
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

/// How long a server may be silent, unless another one knows a new leader.
fn silence_max(timeout: Duration) -> Duration {
    timeout * 3 / 4
}

impl Client {
    /// Connects to an agent, or finds a server and through it the leader.
    ///
    /// # Errors
    ///
    /// [`Error::Unavailable`] if no server can be used within the timeout, [`Error::Invalid`] for settings that cannot
    /// work.
    pub async fn connect(mut config: Config) -> Result<Self> {
        let after = config.timeout;
        if after.is_zero() || after > DURATION_MAX {
            let why = format!("the timeout of {after:?} must be above zero, and a day at most");
            return Err(Error::Invalid(why));
        }
        let deadline = (Instant::now() + after).into();
        let targets = Targets::new(config.take_agents()?, &config.servers, config.resolver)?;
        let tried = targets.given.clone();
        let no_server = |last: &str| {
            let (tried, last) = (tried.clone(), last.to_owned());
            Error::from(ClientError::NoServer { tried, after, last })
        };
        let options = ClientOptions {
            bind: config.bind,
            token: config.token,
            connect_timeout: after,
            request_timeout: after,
            ..ClientOptions::default()
        };
        requests::at_most(
            "token",
            options.token.expose().len(),
            limits::TOKEN_BYTES_MAX,
        )?;
        let (hello, admission) = (options.hello(), Semaphore::new(options.bytes_in_flight_max));
        let route = Route::new(&[], getrandom::u32().unwrap_or(1));
        let settings = Arc::new(Settings {
            targets,
            options,
            tls: config.tls,
            health: Health::new(),
            warnings: Default::default(),
            registrations: Owners::new()?,
        });
        let (runtime, (ready, connected)) = (runtime::Handle::current(), oneshot::channel());
        let mut first = Connection::new(settings, &hello, route, silence_max(after));
        first.reports = true;
        let first = Driven::start(&runtime, first, Some(ready));
        if !matches!(timeout_at(deadline, connected).await, Ok(Ok(()))) {
            let cause = first.connection.settings.health.cause_of_end();
            return Err(cause.unwrap_or_else(|| no_server(&first.connection.state().last)));
        }
        let Hello { shards, lanes, .. } = first.connection.state().server;
        let placement = first.connection.state().server.placement();
        let shared = Shared {
            runtime,
            placement,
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
            orders_waiters: false,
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

    /// A clone that reads in this mode. Locks, transactions, [`Self::watch`] and [`Self::watch_prefix`] never read
    /// stale state.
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

    /// A clone whose locks and campaigns wait in the order of their arrival, so that a release wakes only the next.
    ///
    /// Each waiter holds a key below `KEY/queue/`, which its token must be allowed to write. Other contenders, such as
    /// `consul lock`, are still excluded, but do not wait for their turn.
    #[must_use]
    pub fn with_ordered_waiters(&self) -> Self {
        Self {
            orders_waiters: true,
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

    pub(crate) fn placement(&self) -> &Placement {
        &self.shared.placement
    }

    pub(crate) fn settings(&self) -> &Settings {
        &self.shared.first.connection.settings
    }

    pub(crate) fn health(&self) -> &Health {
        &self.settings().health
    }

    /// The node of the agent or server that this clone's connection has reached last, and whether it is a server.
    pub(crate) fn node(&self) -> (String, bool) {
        let server = &self.connection(0).state().server;
        (server.name.clone(), server.has_state)
    }

    /// Lets this clone's connection leave a silent server after `limit` at the latest.
    pub(crate) fn limit_silence(&self, limit: Duration) {
        let silence_max = &mut self.connection(0).state().silence_max;
        *silence_max = limit.min(*silence_max);
    }

    pub(crate) fn spawn<T: Send + 'static>(
        &self,
        task: impl Future<Output = T> + Send + 'static,
    ) -> JoinHandle<T> {
        self.shared.runtime.spawn(task)
    }

    /// A further connection to the client's agent or leader, which no task drives.
    pub(crate) fn undriven_connection(&self) -> Connection {
        let first = &self.shared.first.connection;
        let hello = first.settings.options.hello();
        let route = first.state().route.clone();
        Connection::new(Arc::clone(&first.settings), &hello, route, Duration::MAX)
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
            let mut connection = Connection::new(settings, &hello, route, silence_max);
            connection.repeats_writes = self.is_for_sessions;
            Driven::start(&shared.runtime, connection, None)
        };
        let (lanes, after) = (
            shared.lanes.len() as u16,
            first.settings.options.request_timeout,
        );
        let driven = if self.is_for_sessions {
            // Its writes can be repeated, so it leaves a silent server early.
            (shared.sessions).get_or_init(|| open(0, 0, after / 5))
        } else if lanes > 1 {
            let lane = shard % lanes;
            shared.lanes[usize::from(lane)].get_or_init(|| open(lane, lanes, silence_max(after)))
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
        let reply = self
            .request(&Encoded::query(&query, self.placement())?)
            .await?;
        self.settings().warnings.check_read(&query.body, &reply);
        Ok(reply)
    }

    /// A position at `index` in the present cluster.
    pub(crate) fn at(&self, index: Index) -> Seen {
        let epoch = self.health().epoch();
        Seen { index, epoch }
    }

    /// A blocking query: returns when the result's index exceeds that of `seen`, or after `wait`, and moves `seen` to the
    /// result. It does not wait at index 0, or in another cluster.
    pub(crate) async fn wait(
        &self,
        body: QueryBody,
        seen: &mut Seen,
        wait: Duration,
    ) -> Result<Reply> {
        loop {
            let epoch = self.health().epoch();
            let index = if epoch == seen.epoch {
                seen.index
            } else {
                Index(0)
            };
            select! {
                biased;
                () = self.health().moved_from(epoch) => {}
                reply = self.wait_at(None, body.clone(), index, wait) => {
                    return reply.inspect(|reply| *seen = Seen { index: reply.index, epoch });
                }
            }
        }
    }

    /// A query for `shard`, or else for that of its key. It takes no part in admission, where it would keep other
    /// requests waiting.
    pub(crate) async fn wait_at(
        &self,
        shard: Option<ShardId>,
        body: QueryBody,
        index: Index,
        wait: Duration,
    ) -> Result<Reply> {
        let ms = wait.as_millis().min(limits::WAIT_MS_MAX.into()) as u32;
        let query = Query {
            wait: Wait { index, ms },
            ..requests::query(self.mode, body)
        };
        let mut request = Encoded::query(&query, self.placement())?;
        if let Some(shard) = shard {
            request = request.of_shard(shard);
        }
        let now = Instant::now();
        let mut deadline = now + self.settings().options.request_timeout;
        if query.waits() {
            deadline += wait;
        }
        let connection = self.connection(request.shard().0);
        connection
            .request(&request, self.token()?, now, deadline)
            .await
            .inspect(|reply| self.settings().warnings.check_read(&query.body, reply))
    }

    /// The token of this clone's requests.
    pub(crate) fn effective_token(&self) -> &Token {
        match self.token.is_none() {
            true => &self.settings().options.token,
            false => &self.token,
        }
    }

    pub(crate) fn token(&self) -> Result<&Token> {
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
