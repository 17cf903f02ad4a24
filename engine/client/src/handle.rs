//! The asynchronous client handle, for use on a glommio executor.
//!
//! A call encodes its frame directly from the caller's bytes into the session's buffer, wakes the driver
//! and waits. The driver runs once per executor turn, however many calls were made, so their frames go
//! out in one send.
//!
//! With several shards the client has a connection to each executor of the server that has shards (a *lane*),
//! so that the server can place each near its shards. The first connection then only follows the cluster's members.

use std::{
    cell::{OnceCell, RefCell},
    fmt,
    rc::Rc,
    task::{Poll, Waker},
    time::{Duration, Instant},
};

use bytes::Bytes;
use futures_channel::oneshot;
use futures_lite::future::poll_fn;
use glommio::{sync::Semaphore, timer::sleep};
use wire::{
    ClusterStatus, Hello, Index, KvRow, KvVerb, Placement, Query, ReadMode, Reply, ShardId, Token,
};

use crate::{
    ClientError, ClientOptions, ClientTls, PutOptions, Read, Written, driver, requests,
    requests::{Encoded, Request, Write},
    route::Route,
    session::{Outcome, Session},
    timer,
};

/// A client of the native protocol, bound to the executor that connected it. Clones share the connections;
/// dropping the last clone closes them.
#[derive(Clone)]
pub struct Client {
    handle: Rc<Handle>,
    /// The token sent with each request of this clone; if none, the connection's token applies.
    token: Token,
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let options = &self.handle.shared.options;
        f.debug_struct("Client")
            .field("options", options)
            .finish_non_exhaustive()
    }
}

/// Stops the client's tasks when the last clone is dropped.
struct Handle {
    /// The first connection.
    shared: Rc<Shared>,
    /// Each is opened by its first request. Their number never changes, so a shard's requests keep their order.
    lanes: Box<[OnceCell<Rc<Shared>>]>,
    admission: Semaphore,
}

impl Handle {
    /// The connection for the requests of `shard`.
    fn connection(&self, shard: ShardId) -> &Shared {
        let lanes = self.lanes.len() as u16;
        if lanes < 2 {
            return &self.shared;
        }
        let lane = shard.0 % lanes;
        self.lanes[usize::from(lane)].get_or_init(|| {
            let Shared {
                options,
                tls,
                state,
            } = &*self.shared;
            let hello = Hello {
                lane,
                lanes,
                ..options.hello()
            };
            let route = state.borrow().route.clone();
            Shared::start(options.clone(), tls.clone(), &hello, route, None)
        })
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.shared.close();
        (self.lanes.iter().filter_map(OnceCell::get)).for_each(|lane| lane.close());
    }
}

/// State of one connection, shared by the client and its tasks. Never borrowed across an await.
pub(crate) struct Shared {
    pub(crate) options: ClientOptions,
    pub(crate) tls: Option<ClientTls>,
    pub(crate) state: RefCell<State>,
}

pub(crate) struct State {
    pub(crate) session: Session<oneshot::Sender<Outcome>>,
    /// Wakes the driver while it waits on the connection.
    pub(crate) driver: Option<Waker>,
    /// Wakes the sweeper while it waits for requests.
    sweeper: Option<Waker>,
    /// The placement of the cluster; known once connected.
    pub(crate) placement: Placement,
    /// Executors with shards of the server connected last.
    pub(crate) lanes: u16,
    /// The servers known at the last connect, which a new lane starts from.
    pub(crate) route: Route,
    /// The last connection failure, for error messages.
    pub(crate) last: String,
    /// The server has been silent for too long.
    pub(crate) hung: bool,
    pub(crate) closed: bool,
}

impl State {
    pub(crate) fn wake_driver(&mut self) {
        if let Some(driver) = self.driver.take() {
            driver.wake();
        }
    }

    /// Queues a request with its token, if any. The returned receiver yields the outcome.
    pub(crate) fn make<R: Request>(
        &mut self,
        request: &R,
        token: &Token,
        now: Instant,
        deadline: Instant,
    ) -> oneshot::Receiver<Outcome> {
        let (sender, receiver) = oneshot::channel();
        self.session.make(request, token, sender, now, deadline);
        self.wake_driver();
        if let Some(sweeper) = self.sweeper.take() {
            sweeper.wake();
        }
        receiver
    }
}

/// Sends the outcome to the caller, unless the caller has stopped waiting.
pub(crate) fn complete(caller: oneshot::Sender<Outcome>, outcome: Outcome) {
    let _ = caller.send(outcome);
}

impl Shared {
    /// Starts the tasks of a connection that introduces itself with `hello`.
    fn start(
        options: ClientOptions,
        tls: Option<ClientTls>,
        hello: &Hello,
        route: Route,
        ready: Option<oneshot::Sender<()>>,
    ) -> Rc<Self> {
        let shared = Rc::new(Self {
            state: RefCell::new(State {
                session: Session::new(hello, options.answer_bytes_max),
                driver: None,
                sweeper: None,
                placement: Placement::default(),
                lanes: 0,
                route,
                last: "no server was tried yet".into(),
                hung: false,
                closed: false,
            }),
            options,
            tls,
        });
        glommio::spawn_local(driver::drive(Rc::clone(&shared), ready)).detach();
        glommio::spawn_local(sweep(Rc::clone(&shared))).detach();
        shared
    }

    fn close(&self) {
        let mut state = self.state.borrow_mut();
        state.closed = true;
        state.wake_driver();
        if let Some(sweeper) = state.sweeper.take() {
            sweeper.wake();
        }
    }
}

impl Client {
    /// Finds a server, and through it the leader, within `options.connect_timeout`.
    ///
    /// # Errors
    ///
    /// [`ClientError::NoServer`] when none of the seeds leads to a server of a cluster;
    /// [`ClientError::Invalid`] for options that cannot work.
    pub async fn connect(options: ClientOptions) -> Result<Self, ClientError> {
        Self::start(options, None).await
    }

    /// As [`Self::connect`], with TLS on every connection.
    ///
    /// # Errors
    ///
    /// As [`Self::connect`]. [`ClientError::NoServer`] gives the cause of the last failed handshake.
    pub async fn connect_tls(options: ClientOptions, tls: ClientTls) -> Result<Self, ClientError> {
        Self::start(options, Some(tls)).await
    }

    async fn start(options: ClientOptions, tls: Option<ClientTls>) -> Result<Self, ClientError> {
        options.check()?;
        let (hello, seed) = (options.hello(), getrandom::u32().unwrap_or(1));
        let route = Route::new(&options.seeds, seed);
        let (ready, connected) = oneshot::channel();
        let admission = Semaphore::new(options.bytes_in_flight_max as u64);
        let shared = Shared::start(options, tls, &hello, route, Some(ready));
        let mut handle = Handle {
            shared: Rc::clone(&shared),
            lanes: Box::default(),
            admission,
        };
        let options = &shared.options;
        let connected = timer::timeout(options.connect_timeout, connected).await;
        match connected.unwrap_or(Err(oneshot::Canceled)) {
            Ok(()) => {
                let state = shared.state.borrow();
                let lanes = 0..state.lanes.min(state.placement.shards());
                handle.lanes = lanes.map(|_| OnceCell::new()).collect();
                Ok(Self {
                    handle: Rc::new(handle),
                    token: Token::none(),
                })
            }
            Err(oneshot::Canceled) => Err(ClientError::NoServer {
                tried: options.seed_names(),
                after: options.connect_timeout,
                last: shared.state.borrow().last.clone(),
            }),
        }
    }

    /// A clone on the same connections whose requests carry `token` instead of [`ClientOptions::token`].
    #[must_use]
    pub fn with_token(&self, token: impl Into<Token>) -> Self {
        Self {
            handle: Rc::clone(&self.handle),
            token: token.into(),
        }
    }

    /// Writes a key.
    pub async fn put(
        &self,
        key: &[u8],
        value: &[u8],
        options: PutOptions,
    ) -> Result<Written, ClientError> {
        let write = Write::new(requests::set(key, value, options), &self.placement())?;
        requests::written(self.request(&write).await?)
    }

    /// Writes a key if its modify index is `index`; 0: if it does not exist. [`Written::ok`] reports whether
    /// it was written.
    pub async fn cas(
        &self,
        key: &[u8],
        value: &[u8],
        index: Index,
    ) -> Result<Written, ClientError> {
        let cas = Some(index);
        self.put(key, value, PutOptions { flags: 0, cas }).await
    }

    /// Removes a key; ok whether or not it exists.
    pub async fn delete(&self, key: &[u8]) -> Result<Written, ClientError> {
        self.remove(KvVerb::Delete, key, Index(0)).await
    }

    /// Removes a key unless it has another modify index than `index`. That is ok for a missing key too, so claim a key
    /// with [`Self::take`].
    pub async fn delete_cas(&self, key: &[u8], index: Index) -> Result<Written, ClientError> {
        self.remove(KvVerb::DeleteCas, key, index).await
    }

    /// Removes a key if it exists with the modify index `index`. Of several callers, one gets [`Written::ok`].
    pub async fn take(&self, key: &[u8], index: Index) -> Result<Written, ClientError> {
        let take = requests::take(key, index, &self.placement())?;
        requests::taken(self.request(&take).await?)
    }

    /// Removes every key that begins with `prefix`, which must not be empty.
    pub async fn delete_tree(&self, prefix: &[u8]) -> Result<Written, ClientError> {
        requests::check_deleted_prefix(prefix)?;
        self.remove(KvVerb::DeleteTree, prefix, Index(0)).await
    }

    /// Removes all keys.
    pub async fn delete_all(&self) -> Result<Written, ClientError> {
        self.remove(KvVerb::DeleteTree, b"", Index(0)).await
    }

    async fn remove(&self, verb: KvVerb, key: &[u8], index: Index) -> Result<Written, ClientError> {
        let write = Write::new(requests::delete(verb, key, index), &self.placement())?;
        requests::written(self.request(&write).await?)
    }

    /// Reads one key.
    pub async fn get(
        &self,
        key: &[u8],
        mode: ReadMode,
    ) -> Result<Read<Option<KvRow>>, ClientError> {
        requests::row(self.query(&requests::get(key, mode)).await?)
    }

    /// Reads all rows whose keys begin with `prefix`, in key order.
    pub async fn list(
        &self,
        prefix: &[u8],
        mode: ReadMode,
    ) -> Result<Read<Vec<KvRow>>, ClientError> {
        requests::rows(self.query(&requests::list(prefix, mode)).await?)
    }

    /// Reads the distinct names of keys that begin with `prefix`, each truncated after the first `separator`
    /// that follows the prefix (empty for none).
    pub async fn keys(
        &self,
        prefix: &[u8],
        separator: &[u8],
        mode: ReadMode,
    ) -> Result<Read<Vec<Bytes>>, ClientError> {
        requests::names(self.query(&requests::keys(prefix, separator, mode)).await?)
    }

    /// The leader and the peer set, as known to the connected server.
    pub async fn status(&self) -> Result<ClusterStatus, ClientError> {
        requests::cluster(self.query(&requests::status()).await?)
    }

    /// Proposes an encoded [`wire::Command`] to `shard` and waits until it is applied.
    pub async fn propose(&self, shard: ShardId, command: Bytes) -> Result<Written, ClientError> {
        requests::written(self.execute(shard, command).await?)
    }

    /// As [`Self::propose`], but returns the whole reply, which has the rows or errors of a transaction.
    pub async fn execute(&self, shard: ShardId, command: Bytes) -> Result<Reply, ClientError> {
        self.request(&Encoded::command(shard, command)?).await
    }

    /// Runs a query. The pieces of a long answer are joined into one reply, which is never `Failed`.
    pub async fn query(&self, query: &Query) -> Result<Reply, ClientError> {
        self.request(&Encoded::query(query, &self.placement())?)
            .await
    }

    /// Number of shards of the cluster.
    pub fn shards(&self) -> u16 {
        self.placement().shards()
    }

    fn placement(&self) -> Placement {
        self.handle.shared.state.borrow().placement.clone()
    }

    async fn request<R: Request>(&self, request: &R) -> Result<Reply, ClientError> {
        let (shared, admission) = (
            self.handle.connection(request.shard()),
            &self.handle.admission,
        );
        let timeout = shared.options.request_timeout;
        let mut now = Instant::now();
        let deadline = now + timeout;
        let units = shared.options.units(request.bytes());
        let _permit = match admission.try_acquire_permit(units) {
            Ok(permit) => permit,
            Err(_) => {
                let admitted = async {
                    let permit = admission.acquire_permit(units).await;
                    permit.map_err(|_| ClientError::Closed)
                };
                let late = || ClientError::Timeout {
                    after: timeout,
                    last: "too many requests were in flight".into(),
                };
                let permit = timer::timeout(timeout, admitted).await.ok_or_else(late)??;
                now = Instant::now();
                permit
            }
        };
        loop {
            let outcome = {
                let mut state = shared.state.borrow_mut();
                if now >= deadline {
                    let last = state.last.clone();
                    return Err(ClientError::Timeout {
                        after: timeout,
                        last,
                    });
                }
                state.make(request, &self.token, now, deadline)
            };
            match outcome.await {
                Ok(Outcome::Reply(reply)) => return Ok(reply),
                Ok(Outcome::Failed(error)) => return Err(error),
                Ok(Outcome::Again) => now = Instant::now(),
                Err(oneshot::Canceled) => return Err(ClientError::Closed),
            }
        }
    }
}

/// Expires timed-out requests. The timer runs only while requests are in flight.
async fn sweep(shared: Rc<Shared>) {
    let timeout = shared.options.request_timeout;
    let tick = (timeout / 20).clamp(Duration::from_millis(5), Duration::from_millis(250));
    loop {
        let closed = poll_fn(|cx| {
            let mut state = shared.state.borrow_mut();
            if state.session.is_idle() && !state.closed {
                state.sweeper = Some(cx.waker().clone());
                return Poll::Pending;
            }
            Poll::Ready(state.closed)
        });
        if closed.await {
            return;
        }
        sleep(tick).await;
        let now = Instant::now();
        let mut state = shared.state.borrow_mut();
        if state.session.is_silent(now, timeout) {
            state.hung = true;
            state.wake_driver();
        }
        let last = state.last.clone();
        for (caller, error) in state.session.expire(now, timeout, &last) {
            complete(caller, Outcome::Failed(error));
        }
    }
}
