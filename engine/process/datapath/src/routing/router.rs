//! Routes a request to this server's replica of its shard, or to the leader.
//!
//! Every executor knows each shard's leader, and forwards to another server on a connection of its own. While
//! there is no leader the request waits, up to the hold time (Consul's `rpc_hold_timeout`, 7 s). A request that no
//! server has acted on may be retried; a request that may have been acted on never is.

use std::{
    cell::{Cell, OnceCell},
    rc::Rc,
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use curia_fsm::{
    command::{ClassifiedCommand, CommandClass},
    level,
    replication::Kind,
};
use curia_gateway::{
    Answer, ClusterRequests, ClusterView, GotKey, ServerInfo, ServerRequests, Written,
    auth::AccessState,
    flow_control::ReplyStream,
    metrics::{Counted, Meter},
    txn_answer::TxnAnswer,
};
use curia_link::{LocalFuture, wan::Wan};
use curia_membership::{
    clients::{ClientNodes, Standing},
    operator::{ClusterState, Operation},
};
use curia_query::{acl::Resolved, spanning::prefix_of};
use curia_registry::events::UserEvent;
use curia_runtime::{
    clock::boottime_ns,
    pacing::{self, Work},
    requester, timer,
};
use curia_shard::{Event, OLD_AFTER_NS, Request, follower_may_answer};
use wire::{
    ClusterStatus, Failure, FailureKind, FrameKind, Index, KvVerb, PeerSet, Placement, Query,
    QueryBody, ReadMode, ReplyBody, ShardId, Wait, incarnation::Affiliation,
};

use super::{
    costly_writes::CostlyWrites,
    forwarded_queries::Probes,
    placement::{Placer, malformed},
    process::Process,
    raises::Raises,
    shared_task::SharedTask,
    spanning::deletes_in_all,
};
use crate::{
    driver::{
        ages::Ages, calls::Responder, client_agents::ClientAgents, essential::is_essential_read,
        event_loop::EventLoop,
    },
    reply::{
        forwarded::{
            Attempt, ReplySink, WriteResult, relay_answer, unexpected_reply, without_meta, written,
        },
        response::{Response, Whole},
        rows::Rows,
    },
    transport::{cross_core::CoreChannels, peers::PeerPool},
};

/// The first pause between two attempts of a held request. A change of leader ends any pause early.
const HOLD_PAUSE_MIN: Duration = Duration::from_millis(10);
/// The longest pause between two attempts of a held request.
const HOLD_PAUSE_MAX: Duration = Duration::from_millis(200);
/// Replaces [`HOLD_PAUSE_MAX`] for a blocking query while many requests wait for a leader. At the shorter pause, the
/// attempts of a fleet's watchers would use a whole core.
const CROWD_PAUSE_MAX: Duration = Duration::from_secs(1);
/// The least hold time of a blocking query that the local replica has released for lack of a leader. After a long pause
/// of this server, the query would otherwise fail before the server could find the leader.
const RELEASED_HOLD_MIN: Duration = Duration::from_secs(2);

/// Takes a request from one executor of a server to the replica that can answer it, on this server or on the leader.
///
/// This is a server's implementation of [`Cluster`](curia_gateway::Cluster) and [`ServerRequests`], through which the
/// API reaches the shards. It authorizes nothing: its callers have done that. Each executor has one router, and clones
/// are handles to it that stay on that thread. It owns no shard and no connection; it uses those of its [`EventLoop`].
/// It owns the placement, the executor's share of the limit on costly writes, and the [`ClientAgents`].
///
/// # The order of calls
///
/// A router is [created](Self::new) when its executor starts, and is [told](Self::set_placement) the placement once
/// the cluster is known. Requests may come at any time. Each passes these steps:
///
/// 1. It waits until the placement is known, and is assigned to its shard. A listing or a recursive delete may
///    become one request for each shard.
/// 2. It fails if this server refuses requests for that shard, or the shard's executor is overloaded.
/// 3. It goes to the local replica if that leads or may answer the read, and otherwise to the leader.
/// 4. If no server has acted on it, it is *held*: it returns to step 2 after a pause or a change of leader. At the end
///    of the hold time it fails with [`FailureKind::NoLeader`]. That time limits the retries, not a single attempt.
///    A request waits for the [first feature level that serves](level::SERVING_MIN) in the same way.
///    A server that has long been cut off from the leader gives reads up sooner.
///
/// # What a caller may assume
///
/// - A write that succeeds is durable on a quorum and applied on the leader. This server may apply it later.
/// - A write that a server may have acted on is never sent again. If its answer is lost, it fails with
///   [`FailureKind::OutcomeUnknown`].
/// - A write is not sent once the [requester](requester::Requester) of its task is gone.
/// - Dropping the future of a write does not withdraw a command that was sent. Dropping that of a blocking query
///   cancels the query.
/// - Requests that are in flight together have no order.
#[derive(Clone)]
pub struct Router(pub(super) Rc<Inner>);

pub(super) struct Inner {
    pub(super) event_loop: Rc<EventLoop>,
    process: Rc<Process>,
    /// Unset until the cluster is known. Requests wait until then, because a key's shard depends on it.
    placement: OnceCell<Placement>,
    /// The hold time: how long a request may wait for a leader (`rpc_hold_timeout`).
    pub(super) hold: Duration,
    costly_writes: CostlyWrites,
    client_agents: ClientAgents,
    wan: Rc<Wan>,
    pub(super) raises: Raises,
    pub(super) probes: Probes,
    /// The request for the leader's view of the cluster, which the readiness checks of a non-voter share.
    pub(super) leader_state: SharedTask<Option<Rc<ClusterState>>>,
    /// The test flush of the data directory that concurrent callers share. Its result is whether it has succeeded.
    pub(super) test_flush: SharedTask<bool>,
}

/// The failure of a request to an executor that has ended.
pub(super) fn stopping() -> Failure {
    Failure::new(FailureKind::ShuttingDown, "this server is shutting down")
}

/// Classifies a command that a handler or a task of this server has encoded.
fn classify(command: Bytes) -> Result<ClassifiedCommand, Failure> {
    ClassifiedCommand::decode(command).map_err(malformed)
}

impl Router {
    /// A router for the tasks of one executor.
    pub fn new(process: Rc<Process>, wan: Rc<Wan>) -> Self {
        let event_loop = Rc::clone(&process.event_loop);
        let hold = process.info.borrow().hold;
        let router = Self(Rc::new(Inner {
            costly_writes: CostlyWrites::new(event_loop.channels.count()),
            client_agents: ClientAgents::new(Rc::clone(&event_loop)),
            event_loop,
            process,
            placement: OnceCell::new(),
            raises: Raises::default(),
            probes: Probes::default(),
            leader_state: SharedTask::default(),
            test_flush: SharedTask::default(),
            hold,
            wan,
        }));
        router.channels().provide(&router.0);
        router
    }

    /// The channels to the other executors.
    pub fn channels(&self) -> &Rc<CoreChannels> {
        &self.0.event_loop.channels
    }

    /// Runs `work` on the first executor, which has the agent and the client agents.
    pub fn on_first(&self, work: impl FnOnce(&Self) + Send + 'static) {
        self.channels().run_on(0, |inner| work(&Self(inner)));
    }

    /// This server's client agents. Only the first executor has any.
    pub fn client_agents(&self) -> &ClientAgents {
        &self.0.client_agents
    }

    /// Passes a user event that another server has fired to this server's agent and client agents. Call it on the first
    /// executor.
    pub fn user_event(&self, bytes: &[u8]) {
        self.client_agents().broadcast(bytes);
        // An event of a later release may not decode, and is then dropped.
        if let (Some(agent), Ok(event)) = (self.process().calls.agent(), UserEvent::decode(bytes)) {
            agent.receive_event(event);
        }
    }

    pub(super) fn process(&self) -> &Process {
        &self.0.process
    }

    /// The other datacenters.
    pub fn wan(&self) -> &Rc<Wan> {
        &self.0.wan
    }

    /// The connections to the other servers.
    pub fn peers(&self) -> &PeerPool {
        &self.0.event_loop.peers
    }

    /// Checks that this server serves native clients.
    ///
    /// # Errors
    /// While it is stopping or refuses requests. The kind of the failure makes a client try another server.
    pub fn accepts_clients(&self) -> Result<(), Failure> {
        if self.0.event_loop.is_draining() {
            return Err(Failure {
                leader: self.status().leader,
                ..Failure::new(FailureKind::NotLeader, "this server is shutting down")
            });
        }
        let refusal = self.0.event_loop.refusal(ShardId(0));
        refusal.map_or(Ok(()), |why| Err(Failure::new(FailureKind::NotMember, why)))
    }

    /// Sets the cluster's placement, which never changes afterwards.
    pub fn set_placement(&self, placement: Placement) {
        let known = self.0.placement.get_or_init(|| placement.clone());
        assert_eq!(*known, placement, "a process serves one cluster");
        let mut info = self.process().info.borrow_mut();
        info.shards = placement.shards();
        info.depths = placement.depths().clone();
    }

    /// When the state of the system shard was last known to be current; 0 for never.
    pub(crate) fn current_ns(&self) -> u64 {
        boottime_ns().saturating_sub(self.ages().age_ns(ShardId(0)))
    }

    pub(crate) fn ages(&self) -> &Ages {
        self.0.event_loop.status_cache.ages()
    }

    /// The cluster's placement; that of one shard until the cluster is known.
    #[inline]
    pub fn placement(&self) -> &Placement {
        static ONE_SHARD: Placement = Placement::new(1);
        self.0.placement.get().unwrap_or(&ONE_SHARD)
    }

    fn is_placed(&self) -> bool {
        self.0.placement.get().is_some()
    }

    fn placer(&self) -> Placer<'_> {
        Placer(self.placement())
    }

    /// Refuses a command or query whose key does not belong to `shard`.
    pub fn check_placement(&self, shard: ShardId, request: &Request) -> Result<(), Failure> {
        self.placer().check(shard, request)
    }

    /// Number of shards; 1 until the cluster is known.
    pub fn shards(&self) -> u16 {
        self.placement().shards()
    }

    /// Whether a command is a recursive delete that needs all shards, or may need them while the cluster is unknown.
    pub(super) fn is_spanning_delete(&self, command: &ClassifiedCommand) -> bool {
        match self.0.placement.get() {
            Some(placement) => placement.shards() > 1 && deletes_in_all(command, placement),
            None => command.class() == CommandClass::Kv(KvVerb::DeleteTree),
        }
    }

    /// Waits until the cluster is known.
    pub(super) async fn placed(&self) -> Result<(), Failure> {
        if self.is_placed() {
            return Ok(());
        }
        self.hold(ShardId(0), || async {
            match self.0.placement.get() {
                None => Attempt::Again,
                Some(_) => Attempt::Settled(Ok(())),
            }
        })
        .await
    }

    /// Whether this server leads the shard.
    pub fn leads_here(&self, shard: ShardId) -> bool {
        self.0.event_loop.leader(shard).here
    }

    /// Whether this server has yet to apply a feature level at which shard 0 serves clients.
    pub fn awaits_level(&self) -> bool {
        self.feature_level() < level::SERVING_MIN
    }

    /// Why the cluster serves no client, if the cause is its feature level, and neither an election nor this server's lag.
    #[cold]
    pub fn level_obstacle(&self) -> Option<String> {
        let leader = self.0.event_loop.leader(ShardId(0));
        let is_current = leader.here || leader.server.is_some() && !self.is_behind();
        (is_current && self.awaits_level()).then(|| level::too_low(self.feature_level()))
    }

    /// The failure of a request at the end of its hold time.
    #[cold]
    fn hold_expired(&self) -> Failure {
        // Consul's clients try again after the first words.
        let mut message = wire::texts::NO_LEADER.to_owned();
        if let Some(why) = self.level_obstacle() {
            message += &format!(" that serves: {why}");
        }
        Failure::new(FailureKind::NoLeader, message)
    }

    /// The shard's leader, if this server knows one.
    pub fn leader_of(&self, shard: ShardId) -> Option<wire::ServerId> {
        self.0.event_loop.leader(shard).server
    }

    /// Passes a peer's message to its shard.
    pub fn to_shard(&self, shard: ShardId, event: Event) {
        self.0.event_loop.post_to(shard, event);
    }

    /// Repeats `attempt`, a request for `shard`, until it has a final result or the hold time is over.
    pub(super) async fn hold<T, F>(
        &self,
        shard: ShardId,
        attempt: impl FnMut() -> F,
    ) -> Result<T, Failure>
    where
        F: Future<Output = Attempt<T>>,
    {
        let deadline = Cell::new(Instant::now() + self.0.hold);
        self.hold_until(
            shard,
            &deadline,
            || pacing::current() == Some(Work::Renewal),
            attempt,
        )
        .await
    }

    /// Answers a read, and holds it while there is no leader.
    ///
    /// A blocking query that loses its leader is retried on the next one, with the rest of its wait. Its hold time
    /// starts again only if a server is known to have had the query parked until then.
    pub async fn hold_read(&self, shard: ShardId, query: &Query) -> Result<Answer<Rows>, Failure> {
        let begun = Instant::now();
        let deadline = Cell::new(begun + self.0.hold);
        let attempt = || self.try_read(shard, query, begun, &deadline);
        self.hold_until(shard, &deadline, || is_essential_read(query), attempt)
            .await
    }

    async fn hold_until<T, F>(
        &self,
        shard: ShardId,
        deadline: &Cell<Instant>,
        is_essential: impl Fn() -> bool,
        mut attempt: impl FnMut() -> F,
    ) -> Result<T, Failure>
    where
        F: Future<Output = Attempt<T>>,
    {
        let mut pause = HOLD_PAUSE_MIN;
        let acl_mode = || self.process().info.borrow().acl_mode();
        let admitted_under = acl_mode();
        loop {
            if let Some(why) = self.0.event_loop.refusal(shard) {
                return Err(Failure::new(FailureKind::NotMember, why));
            }
            self.0.event_loop.admit(shard, &is_essential)?;
            let leader_changes = self.0.event_loop.leader_changes.count();
            if let Attempt::Settled(result) = attempt().await {
                return result;
            }
            if Instant::now() + pause > deadline.get() {
                return Err(self.hold_expired());
            }
            let changed = self.0.event_loop.leader_changes.after(leader_changes);
            // Boxed, so that the timer does not enlarge every request's future.
            Box::pin(timer::timeout(pause, changed)).await;
            requester::note_wait();
            // A server that joins has requests before it knows the mode, and the leader does not authorize them again.
            if acl_mode() > admitted_under {
                return Err(Failure::new(FailureKind::NoLeader, wire::texts::NO_LEADER));
            }
            let is_watcher = matches!(
                pacing::current(),
                Some(Work::BlockingQuery | Work::LongResult)
            );
            pause = match is_watcher && self.0.event_loop.leader_changes.has_crowd() {
                true => (pause * 8).min(CROWD_PAUSE_MAX),
                false => (pause * 2).min(HOLD_PAUSE_MAX),
            };
        }
    }

    pub(super) async fn try_write(
        &self,
        shard: ShardId,
        command: ClassifiedCommand,
    ) -> Attempt<WriteResult> {
        if pacing::is_abandoned() {
            return Attempt::Settled(Err(requester::abandoned()));
        }
        let event_loop = &self.0.event_loop;
        if event_loop.leader(shard).here {
            let response = event_loop.call(shard, Request::Write(command)).await;
            return response.into_written();
        }
        match self
            .forward(FrameKind::Propose, shard, command.into_bytes())
            .await
        {
            Some(pieces) => written(pieces).await,
            None => Attempt::Again,
        }
    }

    /// Whether a read goes to this server's replica first. A follower that cannot answer in time refuses, and the read is
    /// then forwarded.
    fn may_read_here(&self, shard: ShardId, query: &Query) -> bool {
        let leader = self.0.event_loop.leader(shard);
        leader.here
            || query.mode == ReadMode::Stale
            || leader.server.is_some() && follower_may_answer(query)
    }

    /// Tries `query` once. A blocking query's wait is shortened by the time since `begun`. `deadline` is the end of the
    /// hold time, and is set anew if a server had parked the query.
    async fn try_read(
        &self,
        shard: ShardId,
        query: &Query,
        begun: Instant,
        deadline: &Cell<Instant>,
    ) -> Attempt<Answer<Rows>> {
        let remaining = || {
            let mut query = query.clone();
            if query.waits() {
                let waited_ms = u32::try_from(begun.elapsed().as_millis()).unwrap_or(u32::MAX);
                query.wait.ms = query.wait.ms.saturating_sub(waited_ms);
            }
            (query.waits(), query)
        };
        if self.may_read_here(shard, query) {
            let (waits, query) = remaining();
            let response = self.0.event_loop.call(shard, Request::Read(query)).await;
            if matches!(response, Response::Whole(Whole::Released(_))) {
                // The hold time began when the state was last current.
                let age = Duration::from_nanos(self.ages().age_ns(shard));
                let left = self.0.hold.saturating_sub(age).max(RELEASED_HOLD_MIN);
                deadline.set(Instant::now() + left.min(self.0.hold));
            }
            if let settled @ Attempt::Settled(_) = response.into_read(waits).await {
                return settled;
            }
        }
        // Boxed, so that it does not enlarge the future of a local read.
        Box::pin(async {
            if query.waits() {
                let (_, query) = remaining();
                // Boxed, so that it does not enlarge the future of a read that does not block.
                return Box::pin(self.forward_blocking(shard, &query, deadline)).await;
            }
            self.forward_read(shard, query, deadline).await
        })
        .await
    }

    /// Sends a request to the shard's leader, if that is another server. `None` if nothing was sent.
    pub(super) async fn forward(
        &self,
        kind: FrameKind,
        shard: ShardId,
        payload: Bytes,
    ) -> Option<ReplyStream> {
        let event_loop = &self.0.event_loop;
        let leader = event_loop.leader(shard);
        let server = leader.server.filter(|_| !leader.here)?;
        event_loop.follow_directory();
        let sent = event_loop.peers.forward(server, kind, shard, payload);
        sent.await.ok()
    }

    /// Commits and applies a command, here or on the leader.
    pub async fn commit(
        &self,
        shard: ShardId,
        command: ClassifiedCommand,
    ) -> Result<WriteResult, Failure> {
        let shard = match self.0.placement.get() {
            None => {
                self.placed().await?;
                self.placer().of_command(&command)?
            }
            Some(_) => shard,
        };
        if !self.placement().depths().is_empty() {
            self.placer().check_semaphore(&command)?;
        }
        if self.awaits_shards(shard, &command) {
            // Boxed, so that it does not enlarge the future of other writes.
            return Box::pin(self.change_session(command)).await;
        }
        self.hold(shard, || self.try_write(shard, command.clone()))
            .await
    }

    /// [`ServerRequests::write`] for a command that is classified already.
    #[expect(
        clippy::manual_async_fn,
        reason = "an `async fn` would store the command twice"
    )]
    pub(super) fn write_classified(
        &self,
        shard: ShardId,
        command: ClassifiedCommand,
    ) -> impl Future<Output = Result<Written, Failure>> {
        async move {
            if self.is_spanning_delete(&command) {
                return self.delete_prefix(command).await;
            }
            match self.commit(shard, command).await? {
                WriteResult::Written(written) => Ok(written),
                WriteResult::Txn(..) | WriteResult::Document(..) => Err(unexpected_reply()),
            }
        }
    }

    /// Routes a request, and sends its answer to `sink` in one or more pieces.
    pub async fn relay(&self, shard: ShardId, request: Request, sink: &impl ReplySink) {
        match request {
            Request::Write(command) => {
                sink.reply(match self.commit(shard, command).await {
                    Ok(carried) => carried.reply(sink).await,
                    Err(failure) => without_meta(Index(0), ReplyBody::Failed(failure)),
                })
                .await;
            }
            Request::Operator(operation) => {
                let body = self.run_operation(shard, &operation).await;
                let body = body.map_or_else(ReplyBody::Failed, ReplyBody::Document);
                sink.reply(without_meta(Index(0), body)).await;
            }
            Request::Read(query) => match self.hold_read(shard, &query).await {
                Ok(answer) => relay_answer(answer, sink).await,
                Err(failure) => {
                    sink.reply(without_meta(Index(0), ReplyBody::Failed(failure)))
                        .await;
                }
            },
        }
    }
}

impl ServerRequests for Router {
    async fn write(&self, shard: ShardId, command: Bytes) -> Result<Written, Failure> {
        let written = self.write_classified(shard, classify(command)?);
        written.await
    }

    async fn record(&self, command: Bytes) -> Result<Written, Failure> {
        self.placed().await?;
        let command = classify(command)?;
        let shard = self.placer().of_command(&command)?;
        let _permit = self.0.costly_writes.enter(&command, self.0.hold).await;
        self.write_classified(shard, command).await
    }

    async fn record_with_answer(&self, command: Bytes) -> Result<(Index, Bytes), Failure> {
        self.placed().await?;
        let command = classify(command)?;
        let shard = self.placer().of_command(&command)?;
        let _permit = self.0.costly_writes.enter(&command, self.0.hold).await;
        match self.commit(shard, command).await? {
            WriteResult::Document(index, json) => Ok((index, json)),
            WriteResult::Written(_) | WriteResult::Txn(..) => Err(unexpected_reply()),
        }
    }

    async fn txn(&self, command: Bytes) -> Result<(Index, TxnAnswer), Failure> {
        self.placed().await?;
        let command = classify(command)?;
        let shard = self.placer().of_command(&command)?;
        match self.commit(shard, command).await? {
            WriteResult::Txn(index, result) => Ok((index, result)),
            WriteResult::Written(_) | WriteResult::Document(..) => Err(unexpected_reply()),
        }
    }

    fn get_here(&self, key: Bytes, mode: ReadMode, done: GotKey) {
        let event_loop = &self.0.event_loop;
        if !self.is_placed() {
            return done(None);
        }
        let shard = self.shard_of(&key);
        let query = Query {
            mode,
            min_index: Index(0),
            wait: Wait::default(),
            body: QueryBody::KvGet { key },
        };
        let is_admitted = event_loop.refusal(shard).is_none()
            && event_loop
                .admit(shard, || is_essential_read(&query))
                .is_ok();
        if !is_admitted || !self.may_read_here(shard, &query) {
            return done(None);
        }
        event_loop.status_cache.meter().count(Counted::Query);
        event_loop.ask(shard, Request::Read(query), Responder::Key(done));
    }

    async fn read_shard(&self, shard: ShardId, query: Query) -> Result<Answer<Rows>, Failure> {
        self.placed().await?;
        self.hold_read(shard, &query).await
    }

    fn operate(&self, operation: Operation) -> impl Future<Output = Result<Bytes, Failure>> {
        // Behind `dyn`, this long and rare future is not compiled again in each crate that awaits it.
        Box::pin(async move {
            match operation {
                Operation::Transfer(target) => self.transfer_all_shards(target).await,
                Operation::MayStop(_) => self.may_stop(&operation).await,
                _ => self.run_operation(ShardId(0), &operation).await,
            }
        }) as LocalFuture<'_, _>
    }
}

impl ClusterRequests for Router {
    type Rows = Rows;

    #[expect(
        clippy::manual_async_fn,
        reason = "an `async fn` would store the query twice"
    )]
    fn read(&self, query: Query) -> impl Future<Output = Result<Answer<Rows>, Failure>> {
        async move {
            self.0.event_loop.status_cache.meter().count(Counted::Query);
            self.placed().await?;
            if prefix_of(&query.body, self.placement()).is_some() {
                return self.list_all_shards(query).await;
            }
            let shard = self.placer().of_query(&query)?;
            self.hold_read(shard, &query).await
        }
    }

    async fn access_state(&self, kind: Kind) -> Result<AccessState, Failure> {
        self.0.wan.access_state(self, kind).await
    }

    async fn resolve_in_primary(&self, secret: &str) -> Option<Resolved> {
        self.0.wan.resolve(self, secret).await
    }

    async fn is_unconfirmed_copy(&self, secret: &str) -> bool {
        self.0.wan.is_unconfirmed(self, secret).await
    }
}

impl ClusterView for Router {
    fn info(&self) -> ServerInfo {
        self.process().info.borrow().clone()
    }

    fn meter(&self) -> Meter {
        self.process().event_loop.status_cache.meter().clone()
    }

    fn shard_of(&self, key: &[u8]) -> ShardId {
        self.placement().shard_of(key)
    }

    fn status(&self) -> ClusterStatus {
        self.shard_status(ShardId(0))
    }

    fn shard_status(&self, shard: ShardId) -> ClusterStatus {
        self.0.event_loop.status_cache.status(shard)
    }

    fn peer_set(&self) -> PeerSet {
        let directory = self.0.event_loop.directory();
        directory.with(|it| it.system().cloned().unwrap_or_default())
    }

    fn standing(&self) -> Standing {
        Standing::Admitted
    }

    fn client_state(&self) -> Option<AccessState> {
        None
    }

    fn client_nodes(&self) -> Arc<ClientNodes> {
        self.0.event_loop.status_cache.client_nodes()
    }

    fn contacts(&self) -> curia_gateway::Contacts {
        self.0.event_loop.status_cache.contacts()
    }

    fn feature_level(&self) -> u32 {
        self.0.event_loop.status_cache.feature_level()
    }

    fn acl_index(&self) -> u64 {
        self.0.event_loop.status_cache.acl_index()
    }

    fn token_stamp(&self, secret: &str) -> u64 {
        self.0.event_loop.status_cache.token_stamp(secret)
    }

    fn is_behind(&self) -> bool {
        self.ages().age_ns(ShardId(0)) >= OLD_AFTER_NS
    }

    fn is_replayed(&self) -> bool {
        self.ages().stale_reads(self.shards()).is_replayed()
    }

    fn is_stalled(&self) -> bool {
        self.ages().is_stalled()
    }

    fn is_outdated(&self) -> bool {
        self.0.event_loop.directory().is_outdated()
    }

    fn affiliation(&self) -> Option<Affiliation> {
        let current_ns = self.current_ns();
        (self.0.event_loop.directory()).with(|directory| directory.affiliation(current_ns))
    }
}
