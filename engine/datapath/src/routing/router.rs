//! Routes a request to its shard's executor, and from there to the leader.
//!
//! The route is key → shard → executor, then this server's replica if it leads, or else the leader over a
//! peer connection. While there is no leader the request waits, up to the hold time (Consul's
//! `rpc_hold_timeout`, 7 s). A request that no server has acted on may be retried; a request that may
//! have been acted on never is.

use std::{
    cell::{Cell, OnceCell},
    collections::BTreeMap,
    pin::Pin,
    rc::Rc,
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use curia_fsm::replication::Kind;
use curia_gateway::{
    Answer, Gateway, JoinError, ServerInfo, Written,
    auth::AccessState,
    flow_control::{ReplyStream, Window, may_be_long},
    metrics::{Counted, Meter},
    txn_answer::TxnAnswer,
};
use curia_link::wan::Wan;
use curia_membership::{
    clients::{ClientNodes, Standing},
    operator::Operation,
};
use curia_query::acl::Resolved;
use curia_registry::{
    events::UserEvent,
    request::{AgentReply, AgentRequest},
};
use curia_runtime::cancellation::Cancels;
use curia_shard::{Event, Reply, Request};
use futures_lite::FutureExt;
use glommio::timer::sleep;
use wire::{
    ClusterStatus, Failure, FailureKind, FrameKind, Index, PeerSet, Query, ReadMode,
    Reply as WireReply, ReplyBody, ShardId, shard_of,
};

use super::{agent_rpc::AgentRpc, operations::operation, placement::Placement, upstream::Upstream};
use crate::{
    driver::{client_agents::ClientAgents, event_loop::EventLoop},
    reply::{
        forwarded::{
            Attempt, ReplySink, WriteResult, ends_wait, garbled, local_answer, plain, relay_answer,
            rows_read, settle, written,
        },
        rows::Rows,
    },
    transport::{
        cross_core::{CoreChannels, CoreMessage},
        peers::PeerPool,
    },
};

/// First and longest pause between two attempts. A change of leader ends it early.
const HOLD_PAUSE_MIN: Duration = Duration::from_millis(10);
const HOLD_PAUSE_MAX: Duration = Duration::from_millis(200);

/// The way into the cluster for the tasks of one executor.
#[derive(Clone)]
pub struct Router(pub(super) Rc<Inner>);

pub(super) struct Inner {
    pub(super) event_loop: Rc<EventLoop>,
    core_channels: Rc<CoreChannels>,
    calls: Rc<AgentRpc>,
    /// Blocking queries of other executors, by requester and request id.
    waiting: Cancels<(u16, u64)>,
    /// 0 until the cluster is known. Where a key belongs is a guess until then, and nothing is
    /// asked of a guessed shard.
    shards: Cell<u16>,
    /// Executors that shards live on: shard `s` on executor `s mod logs`.
    logs: u16,
    hold: Duration,
    info: ServerInfo,
    control: OnceCell<Box<dyn Control>>,
    client_agents: ClientAgents,
    /// Only on a client agent.
    upstream: Option<Rc<Upstream>>,
    wan: Rc<Wan>,
}

/// The result of a [`Control`] request.
pub type Pending<E> = Pin<Box<dyn Future<Output = Result<(), E>>>>;

/// Requests that concern the server process as a whole; see the methods of [`Gateway`].
pub trait Control {
    /// [`Gateway::reload`].
    fn reload(&self) -> Pending<String>;
    /// [`Gateway::join`].
    fn join(&self, address: String) -> Pending<JoinError>;
    /// [`Gateway::leave`].
    fn leave(&self) -> Pending<Failure>;
}

/// Another executor that asked.
struct LaneSink {
    /// This executor's way there.
    core_channels: Rc<CoreChannels>,
    /// The requesting executor.
    to: u16,
    /// Its id for the request.
    id: u64,
    /// How far a long answer may be ahead.
    window: Option<Window<(u16, u64)>>,
}

impl ReplySink for LaneSink {
    fn is_wanted(&self) -> bool {
        self.window.as_ref().is_none_or(Window::is_wanted)
    }

    async fn ready(&self, _: usize) -> bool {
        match &self.window {
            Some(window) => window.ready().await,
            None => true,
        }
    }

    async fn reply(&self, reply: WireReply) -> bool {
        if let Some(window) = &self.window
            && !window.take().await
        {
            return false;
        }
        self.core_channels
            .send(self.to, CoreMessage::Reply { id: self.id, reply })
            .await
    }
}

impl Router {
    /// A router for the tasks of the executor that `event_loop` and `core_channels` are of.
    pub fn new(
        event_loop: Rc<EventLoop>,
        core_channels: Rc<CoreChannels>,
        calls: Rc<AgentRpc>,
        logs: u16,
        hold: Duration,
        info: ServerInfo,
        wan: Rc<Wan>,
    ) -> Self {
        let upstream = (info.tokens.clone().filter(|_| info.is_client))
            .map(|tokens| Rc::new(Upstream::new(tokens, hold)));
        Self(Rc::new(Inner {
            client_agents: ClientAgents::new(Rc::clone(&event_loop)),
            upstream,
            event_loop,
            core_channels,
            calls,
            waiting: Cancels::default(),
            shards: Cell::new(0),
            logs,
            hold,
            info,
            control: OnceCell::new(),
            wan,
        }))
    }

    /// The servers of a client agent; `None` on a server.
    pub fn upstream(&self) -> Option<&Rc<Upstream>> {
        self.0.upstream.as_ref()
    }

    /// This server's client agents. Only the first executor has any.
    pub fn client_agents(&self) -> &ClientAgents {
        &self.0.client_agents
    }

    /// Another server has fired a user event.
    pub fn user_event(&self, bytes: &[u8]) {
        self.client_agents().broadcast(bytes);
        // One of a later version is not understood here, and nothing hangs on it.
        if let (Some(agent), Ok(event)) = (self.0.calls.agent(), UserEvent::decode(bytes)) {
            agent.hear(event);
        }
    }

    /// Sets what carries out the requests to the process. It is called once, before any request.
    pub fn set_control(&self, control: Box<dyn Control>) {
        assert!(self.0.control.set(control).is_ok(), "it is set once");
    }

    fn control(&self) -> &dyn Control {
        &**self.0.control.get().expect("it is set before any request")
    }

    /// The other datacenters.
    pub fn wan(&self) -> &Rc<Wan> {
        &self.0.wan
    }

    /// The connections to the other servers.
    pub fn links(&self) -> &PeerPool {
        &self.0.event_loop.links
    }

    /// Whether native clients are served. The failure sends them to another server.
    pub fn accepts_clients(&self) -> Result<(), Failure> {
        if self.0.event_loop.draining.get() {
            return Err(Failure {
                leader: self.status().leader,
                ..Failure::new(FailureKind::NotLeader, "this server is shutting down")
            });
        }
        let refusal = self.0.event_loop.refusal();
        refusal.map_or(Ok(()), |why| Err(Failure::new(FailureKind::NotMember, why)))
    }

    /// How many shards the cluster turned out to have.
    pub fn set_shards(&self, shards: u16) {
        self.0.shards.set(shards);
    }

    /// Which shards things belong to.
    fn placement(&self) -> Placement {
        Placement(self.shards())
    }

    /// Whether the sender of a command or query for `shard` knows where its key belongs.
    pub fn check_placement(&self, shard: ShardId, request: &Request) -> Result<(), Failure> {
        self.placement().check(shard, request)
    }

    /// Number of shards; 1 until the cluster is known.
    pub fn shards(&self) -> u16 {
        self.0.shards.get().max(1)
    }

    /// Waits until the cluster is known.
    async fn placed(&self) -> Result<(), Failure> {
        if self.0.shards.get() != 0 {
            return Ok(());
        }
        self.hold(|| async {
            match self.0.shards.get() {
                0 => Attempt::Again,
                _ => Attempt::Settled(Ok(())),
            }
        })
        .await
    }

    /// The executor that a shard lives on.
    fn lane_of(&self, shard: ShardId) -> u16 {
        shard.0 % self.0.logs
    }

    /// Whether the shard lives on this executor.
    pub fn is_here(&self, shard: ShardId) -> bool {
        self.lane_of(shard) == self.0.core_channels.index()
    }

    /// Whether this server leads the shard and it lives on this executor.
    pub fn leads_here(&self, shard: ShardId) -> bool {
        self.0.event_loop.leader(shard).here
    }

    /// Hands an event to the executor that the shard lives on.
    pub fn to_shard(&self, shard: ShardId, event: Event) {
        if self.is_here(shard) {
            self.0.event_loop.post(event);
        } else {
            self.0.core_channels.post(self.lane_of(shard), event);
        }
    }

    /// Asks the executor that a shard lives on. It holds for a leader there.
    pub(super) async fn across(
        &self,
        kind: FrameKind,
        shard: ShardId,
        payload: Bytes,
        waits: bool,
    ) -> Result<ReplyStream, Failure> {
        let to = self.lane_of(shard);
        let asked = self.0.core_channels.ask(to, kind, shard, payload, waits);
        let stopped = || Failure::new(FailureKind::ShuttingDown, "this server is shutting down");
        asked.await.ok_or_else(stopped)
    }

    /// Answers request `id` of another executor. Its window is open when this returns, so that the
    /// requester may cancel at any time.
    pub fn serve_call(
        &self,
        from: u16,
        id: u64,
        kind: FrameKind,
        shard: ShardId,
        payload: Bytes,
        waits: bool,
    ) {
        let request = match kind {
            FrameKind::Propose => Ok(Request::Write(payload)),
            FrameKind::Event => operation(&payload),
            _ => Query::decode(&payload)
                .map(Request::Read)
                .map_err(|error| Failure::new(FailureKind::Invalid, error.to_string())),
        };
        let core_channels = Rc::clone(&self.0.core_channels);
        let window = match &request {
            Ok(Request::Read(query)) if may_be_long(query) => {
                core_channels.windows.open((from, id))
            }
            _ => None,
        };
        let sink = LaneSink {
            core_channels,
            to: from,
            id,
            window,
        };
        let router = self.clone();
        let answer = async move {
            match request {
                Ok(request) => router.relay(shard, request, &sink).await,
                Err(failure) => {
                    sink.reply(plain(Index(0), ReplyBody::Failed(failure)))
                        .await;
                }
            }
        };
        // A requester's request ids are distinct.
        match waits.then(|| self.0.waiting.enter((from, id))).flatten() {
            Some(entered) => glommio::spawn_local(entered.or_cancelled(answer)).detach(),
            None => glommio::spawn_local(answer).detach(),
        };
    }

    /// Another executor has taken `pieces` of the answer to its request `id`; with 0 it cancels the request.
    pub fn credit(&self, from: u16, id: u64, pieces: usize) {
        self.0.core_channels.windows.credit((from, id), pieces);
        if pieces == 0 {
            self.0.waiting.cancel(&(from, id));
        }
    }

    /// Tries until it is settled or the hold time is over.
    pub(super) async fn hold<T, F>(&self, attempt: impl FnMut() -> F) -> Result<T, Failure>
    where
        F: Future<Output = Attempt<T>>,
    {
        let deadline = Cell::new(Instant::now() + self.0.hold);
        self.hold_until(&deadline, attempt).await
    }

    /// [`Self::hold`] for a read. One that waits for a change may lose its leader at any time: it
    /// is asked again, of the next one, for what is left of its wait, and has the hold time anew.
    pub(crate) async fn hold_read(
        &self,
        shard: ShardId,
        query: Query,
    ) -> Result<Answer<Rows>, Failure> {
        if !query.waits() {
            return self.hold(|| self.try_read(shard, &query)).await;
        }
        let hold = self.0.hold;
        let begun = Instant::now();
        let until = begun + Duration::from_millis(u64::from(query.wait.ms));
        let deadline = Cell::new(begun + hold);
        let (deadline, query) = (&deadline, &query);
        self.hold_until(deadline, || async move {
            let asked = Instant::now();
            let left = until.saturating_duration_since(asked);
            let mut query = query.clone();
            query.wait.ms = left.as_millis() as u32;
            let attempt = self.try_read(shard, &query).await;
            if query.waits() && asked.elapsed() > HOLD_PAUSE_MAX {
                deadline.set(Instant::now() + hold);
            }
            attempt
        })
        .await
    }

    async fn hold_until<T, F>(
        &self,
        deadline: &Cell<Instant>,
        mut attempt: impl FnMut() -> F,
    ) -> Result<T, Failure>
    where
        F: Future<Output = Attempt<T>>,
    {
        let mut pause = HOLD_PAUSE_MIN;
        loop {
            if let Some(why) = self.0.event_loop.refusal() {
                return Err(Failure::new(FailureKind::NotMember, why));
            }
            let leader_changes = self.0.event_loop.leader_changes.count();
            if let Attempt::Settled(result) = attempt().await {
                return result;
            }
            if Instant::now() + pause > deadline.get() {
                return Err(Failure::new(FailureKind::NoLeader, "No cluster leader"));
            }
            let changed = self.0.event_loop.leader_changes.after(leader_changes);
            changed.or(sleep(pause)).await;
            pause = (pause * 2).min(HOLD_PAUSE_MAX);
        }
    }

    async fn try_write(&self, shard: ShardId, command: Bytes) -> Attempt<WriteResult> {
        let event_loop = &self.0.event_loop;
        if !self.is_here(shard) {
            return match self.across(FrameKind::Propose, shard, command, false).await {
                Ok(pieces) => written(pieces).await,
                Err(failure) => Attempt::Settled(Err(failure)),
            };
        }
        let leader = event_loop.leader(shard);
        if leader.here {
            return match event_loop.call(shard, Request::Write(command)).await {
                Ok(Reply::Written { ok, index }) => {
                    Attempt::Settled(Ok(WriteResult::Written(Written { ok, index })))
                }
                Ok(Reply::Txn { index, outcome }) => {
                    Attempt::Settled(Ok(WriteResult::Txn(index, (*outcome).into())))
                }
                Ok(Reply::Document { index, json }) => {
                    Attempt::Settled(Ok(WriteResult::Document(index, json)))
                }
                Ok(Reply::Read(_)) => unreachable!("a write is answered as a write"),
                Err(failure) => settle(failure),
            };
        }
        let Some(server) = leader.server else {
            return Attempt::Again;
        };
        match event_loop
            .links
            .forward(server, FrameKind::Propose, shard, command, false)
            .await
        {
            Ok(pieces) => written(pieces).await,
            Err(_) => Attempt::Again,
        }
    }

    async fn try_read(&self, shard: ShardId, query: &Query) -> Attempt<Answer<Rows>> {
        let event_loop = &self.0.event_loop;
        if !self.is_here(shard) {
            let waits = query.waits();
            return match self
                .across(FrameKind::Query, shard, query.encode(), waits)
                .await
            {
                // This process is stopping, whichever of its executors says so.
                Ok(pieces) => rows_read(pieces, waits).await,
                Err(failure) => Attempt::Settled(Err(failure)),
            };
        }
        let leader = event_loop.leader(shard);
        if leader.here || query.mode == ReadMode::Stale {
            match event_loop.call(shard, Request::Read(query.clone())).await {
                Ok(Reply::Read(read)) => return Attempt::Settled(Ok(local_answer(read))),
                Ok(Reply::Written { .. } | Reply::Txn { .. } | Reply::Document { .. }) => {
                    unreachable!("a read is answered as a read")
                }
                Err(failure) if ends_wait(&failure, query.waits()) => {
                    return Attempt::Settled(Err(failure));
                }
                Err(failure) => match settle(failure) {
                    // A server that never heard from a leader has nothing to answer from.
                    Attempt::Again if query.mode == ReadMode::Stale => {}
                    other => return other,
                },
            }
        }
        let Some(server) = leader.server.filter(|_| !leader.here) else {
            return Attempt::Again;
        };
        match event_loop
            .links
            .forward(
                server,
                FrameKind::Query,
                shard,
                query.encode(),
                query.waits(),
            )
            .await
        {
            Ok(pieces) => rows_read(pieces, false).await,
            Err(_) => Attempt::Again,
        }
    }

    /// Has a command committed and applied, wherever the leader is.
    pub(crate) async fn carry_out(
        &self,
        shard: ShardId,
        command: Bytes,
    ) -> Result<WriteResult, Failure> {
        let shard = match self.0.shards.get() {
            0 => {
                self.placed().await?;
                self.placement().of_command(&command)?
            }
            _ => shard,
        };
        self.hold(|| self.try_write(shard, command.clone())).await
    }

    /// Answers a request by way of the router, in one or more pieces.
    pub async fn relay(&self, shard: ShardId, request: Request, sink: &impl ReplySink) {
        match request {
            Request::Write(command) => {
                sink.reply(match self.carry_out(shard, command).await {
                    Ok(carried) => carried.reply(sink).await,
                    Err(failure) => plain(Index(0), ReplyBody::Failed(failure)),
                })
                .await;
            }
            Request::Operator(operation) => {
                let body = self.carry_operation(shard, &operation).await;
                let body = body.map_or_else(ReplyBody::Failed, ReplyBody::Document);
                sink.reply(plain(Index(0), body)).await;
            }
            Request::Read(query) => match self.hold_read(shard, query).await {
                Ok(answer) => relay_answer(answer, sink).await,
                Err(failure) => {
                    sink.reply(plain(Index(0), ReplyBody::Failed(failure)))
                        .await;
                }
            },
        }
    }
}

impl Gateway for Router {
    type Rows = Rows;

    async fn write(&self, shard: ShardId, command: Bytes) -> Result<Written, Failure> {
        match self.carry_out(shard, command).await? {
            WriteResult::Written(written) => Ok(written),
            WriteResult::Txn(..) | WriteResult::Document(..) => Err(garbled()),
        }
    }

    async fn record(&self, command: Bytes) -> Result<Written, Failure> {
        self.placed().await?;
        let shard = self.placement().of_command(&command)?;
        self.write(shard, command).await
    }

    async fn sync(&self, command: Bytes, tokens: Vec<String>) -> Result<Written, Failure> {
        match self.upstream() {
            Some(upstream) => upstream.sync(command, tokens).await,
            None => self.record(command).await,
        }
    }

    async fn record_with_answer(&self, command: Bytes) -> Result<(Index, Bytes), Failure> {
        self.placed().await?;
        let shard = self.placement().of_command(&command)?;
        match self.carry_out(shard, command).await? {
            WriteResult::Document(index, json) => Ok((index, json)),
            WriteResult::Written(_) | WriteResult::Txn(..) => Err(garbled()),
        }
    }

    async fn txn(&self, command: Bytes) -> Result<(Index, TxnAnswer), Failure> {
        self.placed().await?;
        let shard = self.placement().of_command(&command)?;
        match self.carry_out(shard, command).await? {
            WriteResult::Txn(index, result) => Ok((index, result)),
            WriteResult::Written(_) | WriteResult::Document(..) => Err(garbled()),
        }
    }

    async fn read(&self, query: Query) -> Result<Answer<Rows>, Failure> {
        self.0.event_loop.status_cache.meter().count(Counted::Query);
        if let Some(upstream) = self.upstream() {
            return Box::pin(upstream.read(query)).await;
        }
        self.placed().await?;
        let shard = self.placement().of_query(&query)?;
        self.hold_read(shard, query).await
    }

    async fn read_shard(&self, shard: ShardId, query: Query) -> Result<Answer<Rows>, Failure> {
        self.placed().await?;
        self.hold_read(shard, query).await
    }

    async fn agent(&self, request: AgentRequest) -> AgentReply {
        self.0.calls.ask(request).await
    }

    async fn operate(&self, operation: Operation) -> Result<Bytes, Failure> {
        self.carry_operation(ShardId(0), &operation).await
    }

    async fn join(&self, address: &str) -> Result<(), JoinError> {
        self.control().join(address.to_owned()).await
    }

    async fn leave(&self) -> Result<(), Failure> {
        self.control().leave().await
    }

    async fn access_state(&self, kind: Kind) -> Result<AccessState, Failure> {
        match self.client_state() {
            Some(state) => Ok(state),
            None => self.0.wan.access_state(self, kind).await,
        }
    }

    fn client_state(&self) -> Option<AccessState> {
        self.upstream().map(|upstream| upstream.state())
    }

    async fn resolve_in_primary(&self, secret: &str) -> Option<Resolved> {
        self.0.wan.resolve(self, secret).await
    }

    fn peer_set(&self) -> PeerSet {
        let directory = self.0.event_loop.directory();
        directory.with(|it| it.system().cloned().unwrap_or_default())
    }

    fn shard_of(&self, key: &[u8]) -> ShardId {
        shard_of(key, self.shards())
    }

    fn status(&self) -> ClusterStatus {
        match self.upstream() {
            Some(upstream) => ClusterStatus {
                leader: upstream.cluster(|cluster| cluster.leader.clone()),
                ..ClusterStatus::default()
            },
            None => self.0.event_loop.status_cache.status(ShardId(0)),
        }
    }

    fn standing(&self) -> Standing {
        (self.upstream()).map_or(Standing::Admitted, |upstream| upstream.standing())
    }

    fn client_nodes(&self) -> Arc<ClientNodes> {
        self.0.event_loop.status_cache.client_nodes()
    }

    fn contacts(&self) -> curia_gateway::Contacts {
        self.0.event_loop.status_cache.contacts()
    }

    fn acl_index(&self) -> u64 {
        match self.upstream() {
            Some(upstream) => upstream.cluster(|cluster| cluster.acl_index),
            None => self.0.event_loop.status_cache.acl_index(),
        }
    }

    fn feature_level(&self) -> u32 {
        match self.upstream() {
            Some(upstream) => upstream.cluster(|cluster| cluster.feature_level.max(1)),
            None => self.0.event_loop.status_cache.feature_level(),
        }
    }

    fn is_behind(&self) -> bool {
        self.0.event_loop.status_cache.is_behind()
    }

    fn info(&self) -> ServerInfo {
        ServerInfo {
            shards: self.shards(),
            ..self.0.info.clone()
        }
    }

    async fn reload(&self) -> Result<(), String> {
        self.control().reload().await
    }

    fn meter(&self) -> Meter {
        self.0.event_loop.status_cache.meter().clone()
    }

    fn metrics(&self) -> BTreeMap<String, f64> {
        let mut metrics = self.0.event_loop.status_cache.metrics();
        metrics.extend(self.links().greeter().security.gauges());
        metrics
    }
}
