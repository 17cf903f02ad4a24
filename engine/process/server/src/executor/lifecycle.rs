//! Joining and leaving the cluster, and the leadership transfer before a stop.

use std::{
    os::fd::OwnedFd,
    rc::{Rc, Weak},
    time::{Duration, Instant},
};

use curia_cluster::{
    departure::{Departure, Rejoin},
    identity::DataDir,
};
use curia_config::Leave;
use curia_datapath::{
    routing::{
        any_router::AnyRouter,
        process::{Control, Pending},
    },
    transport::greeter::Greeted,
};
use curia_gateway::{ClusterView, JoinError, ServerRequests};
use curia_membership::{
    Greeting,
    leave::{Wait, wait_before_leave},
    operator::{ClusterState, Operation, Selector},
};
use curia_runtime::{
    reactor,
    timer::{self, sleep},
};
use futures_lite::FutureExt;
use wire::{Failure, FailureKind, PeerSet, Role, ShardId};

use super::{Executor, shutdown::STOP_POLL};
use crate::startup::{
    bootstrap::find_cluster,
    discovery::{ask_to_join, contact, with_port},
    error::StartError,
    rejoin::next_start,
    systemd,
};

/// How long a stopping server waits for its shards to hand over leadership, at most.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a server that has handed over or left keeps running, so that requests under way are answered and
/// native clients move on.
const DRAIN: Duration = Duration::from_millis(250);
/// How long a leaving server waits until it is removed and has no vote in any shard, at most.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(10);
/// Between two questions to the leader while a leaving server waits for a returning one.
const RETURN_POLL: Duration = Duration::from_millis(100);
/// How long a successful `curia join` waits until both sides list each other, at most.
const LISTING_TIMEOUT: Duration = Duration::from_secs(3);

const STOPPING: &str = "this server is stopping";

/// Polls `is_listed` for up to [`LISTING_TIMEOUT`]. The join has succeeded either way.
async fn until_listed(is_listed: impl AsyncFn() -> bool) {
    let listed = async {
        while !is_listed().await {
            sleep(STOP_POLL).await;
        }
    };
    timer::timeout(LISTING_TIMEOUT, listed).await;
}

/// The gateway's handle on its executor.
pub(super) struct WeakExecutor(pub(super) Weak<Executor>);

impl Control for WeakExecutor {
    fn reload(&self) -> Pending<String, curia_config::Changes> {
        let executor = self.0.upgrade();
        Box::pin(async { executor.ok_or(STOPPING)?.read_configuration_again().await })
    }

    fn ignored_settings(&self) -> Vec<String> {
        let executor = self.0.upgrade();
        executor.map_or_else(Vec::new, |it| it.reload.ignored().names())
    }

    fn held_level(&self) -> Option<u32> {
        self.0.upgrade()?.held_level.get()
    }

    fn join(&self, address: String) -> Pending<JoinError> {
        let executor = self.0.upgrade();
        let stopping = || JoinError::Refused(STOPPING.to_owned());
        Box::pin(async move { executor.ok_or_else(stopping)?.join_server(&address).await })
    }

    fn leave(&self) -> Pending<Failure> {
        let executor = self.0.upgrade();
        // A task of its own: a client that disconnects must not leave the server removed and running.
        let (answer, answered) = futures_channel::oneshot::channel();
        let leave = async move {
            let executor = executor?;
            let result = executor.leave(false).await;
            if result.is_ok() {
                executor.core_channels.run_on(0, |first: Rc<Executor>| {
                    curia_runtime::spawn_local(first.stop_after_leave()).detach();
                });
            }
            answer.send(result).ok()
        };
        curia_runtime::spawn_local(leave).detach();
        let stopping = |_| Err(Failure::new(FailureKind::ShuttingDown, STOPPING));
        Box::pin(async move { answered.await.unwrap_or_else(stopping) })
    }
}

impl Executor {
    /// Finds or forms a cluster and makes that durable. Returns the system shard's peer set, or `None` if the
    /// server was told to stop before.
    pub(super) async fn join(&self, data: &mut DataDir) -> Result<Option<PeerSet>, StartError> {
        let refuse = |why: Option<String>| self.event_loop.refuse(why);
        let found = async {
            Some(find_cluster(&self.config, &self.bootstrap_state, &self.greeter, refuse).await)
        };
        // Nothing is promised or durable before it is found, so the search may be dropped at any point.
        let stop_requested = async {
            self.stopping.wait().await;
            None
        };
        let Some(formed) = found.or(stop_requested).await else {
            return Ok(None);
        };
        refuse(None);
        self.event_loop.status_cache.set_wait(ShardId(0), None);
        let system = formed.peer_sets[0].clone();
        // A directory that names a cluster always has its logs.
        self.create_logs(data, &formed.peer_sets)?;
        data.join_cluster(system.cluster_id, &system.encode())
            .map_err(StartError::of)?;
        Departure::remove(data.path()).map_err(StartError::of)?;
        for (shard, peers) in (0..).map(ShardId).zip(&formed.peer_sets) {
            self.place.directory.with(|it| it.learn(shard, peers));
        }
        let event = if system.index.0 == 0 {
            "formed"
        } else {
            "joined"
        };
        log::info!(target: "agent.server", "cluster {event}: cluster={} servers={}", system.cluster_id, system.members.len());
        formed.announce().await;
        Ok(Some(system))
    }

    /// Handles `curia join`.
    async fn join_server(self: &Rc<Self>, address: &str) -> Result<(), JoinError> {
        if let (Some(connector), AnyRouter::Client(router)) = (self.connector.get(), &self.gateway)
        {
            self.join_as_client(connector, address).await?;
            until_listed(async || router.upstream().is_admitted()).await;
            return Ok(());
        }
        if self.place.directory.is_removed() {
            return Err(JoinError::Refused(self.place.directory.removal()));
        }
        let name = with_port(address);
        let greeted = contact(&self.config, &self.greeter, &name).await;
        let greeted = greeted.map_err(JoinError::Unreachable)?;
        let had_cluster = self.place.directory.with(|it| it.system().is_some());
        let is_news = !(had_cluster && greeted.theirs.hello.has_state);
        let joined = self.join_greeted(name.clone(), greeted).await;
        joined.map_err(JoinError::Refused)?;
        if is_news {
            until_listed(async || {
                let greeted = contact(&self.config, &self.greeter, &name).await;
                greeted.is_ok_and(|it| self.is_listed_with(&it.theirs))
            })
            .await;
        }
        Ok(())
    }

    /// Whether this server and the sender of `theirs` show each other as members.
    fn is_listed_with(&self, theirs: &Greeting) -> bool {
        let (hello, own) = (&theirs.hello, self.place.identity.server_id());
        let lists = |members: &[wire::Member], id| members.iter().any(|it| it.raft_id == id);
        let has_cluster = self.place.directory.with(|it| it.system().is_some());
        let listed_here = match has_cluster || hello.has_state {
            // A new member shows its peer set once its shards are open, as they are when it knows a leader.
            true if hello.leader.is_empty() => Vec::new(),
            true => self.router.status().members,
            false => self.router.contacts().discovered,
        };
        hello.raft_id == own || lists(&listed_here, hello.raft_id) && lists(&hello.members, own)
    }

    /// Joins with the server that has answered at `name`.
    async fn join_greeted(self: &Rc<Self>, name: String, greeted: Greeted) -> Result<(), String> {
        let (theirs, own) = (&greeted.theirs, &self.config.datacenter);
        let hello = &theirs.hello;
        if hello.datacenter != *own {
            return Err(format!(
                "server {} is in datacenter {}, and this one in {own}",
                hello.name, hello.datacenter
            ));
        }
        let has_cluster = self.place.directory.with(|it| it.system().is_some());
        let left_cluster = theirs
            .details
            .as_ref()
            .and_then(|it| it.left_cluster.as_ref());
        let is_other = |id: &String| *id != self.router.peer_set().cluster_id.to_string();
        match (has_cluster, hello.has_state) {
            _ if theirs.is_twin_of(&self.greeter.greeting(Role::Probe)) => Err(format!(
                "server {} at {} has this server's raft id: one data directory is a copy of the other, and they \
                 cannot be merged; save the data of the copy (`curia snapshot save`), stop it, and start it with \
                 another, empty -data-dir",
                hello.name, hello.address
            )),
            _ if hello.raft_id == self.place.identity.server_id() => Ok(()),
            (true, true) if hello.cluster_id != self.router.peer_set().cluster_id => Err(format!(
                "server {} belongs to another cluster, and two clusters cannot be merged; to give up one of them, \
                 save its data (`curia snapshot save`), stop its servers, move their data directories aside and \
                 start them without -bootstrap",
                hello.name
            )),
            (true, true) => self.greeter.admit(theirs).await,
            (true, false) if left_cluster.is_some_and(is_other) => Err(format!(
                "server {} has left another cluster, rejoins only that one and keeps its data; to add it to this one, \
                 stop it and move its data directory aside",
                hello.name
            )),
            // The probe has told it of this cluster. Adding it here lets the caller see a refusal.
            (true, false) => {
                let added = self
                    .router
                    .operate(Operation::Join(theirs.candidate()))
                    .await;
                added.map(drop).map_err(|failure| failure.message)
            }
            (false, is_member) => {
                self.bootstrap_state.check_cluster(hello)?;
                self.core_channels.run_on(0, move |first: Rc<Self>| {
                    (first.bootstrap_state).add_seed(&name, first.config.retry_interval);
                });
                match is_member {
                    true => ask_to_join(&self.greeter, greeted).await,
                    false => Ok(()),
                }
            }
        }
    }

    /// Removes this server from the peer set. `rejoin`: its next start joins again.
    async fn leave(&self, rejoin: bool) -> Result<(), Failure> {
        if let (Some(connector), AnyRouter::Client(router)) = (self.connector.get(), &self.gateway)
        {
            self.leave_as_client(connector, router.upstream()).await;
            return Ok(());
        }
        let (directory, own) = (&self.place.directory, self.place.identity.server_id());
        // The only member has nothing to leave, and keeps its data for its next start.
        let is_done = || self.router.peer_set().members.len() <= 1 || directory.is_removed();
        if is_done() {
            return Ok(());
        }
        let waited = self.await_returning_server().await;
        if is_done() {
            return Ok(());
        }
        waited?;
        let peers = self.router.peer_set();
        directory.set_leaving(true);
        // The client agents move first, because a removed server fails their requests.
        self.core_channels.run_on(0, |first: Rc<Self>| {
            first.router.client_agents().send_changes()
        });
        sleep(DRAIN).await;
        if let Err(failure) = self.be_removed(rejoin).await {
            directory.set_leaving(directory.is_removed());
            return Err(failure);
        }
        let others = peers.members.into_iter().filter(|it| it.raft_id != own);
        let departure = Departure {
            raft_id: own.0,
            rejoin,
            peers: others.map(|member| member.address).collect(),
            cluster_id: Some(peers.cluster_id.to_string()),
        };
        let outlook = match departure.write(&self.place.path) {
            Ok(()) => match next_start(&departure, &self.config) {
                Rejoin::AtOnce => "its next start joins again as a new member",
                Rejoin::OnJoin => {
                    "to let it join again, start it with -retry-join, or use `curia join`"
                }
                Rejoin::Never => "to let it join again, start it with -rejoin",
            },
            Err(why) => {
                log::warn!(target: "agent.server", "{why}; this server cannot rejoin by itself");
                "to let it join again, move its data directory aside and start it with -retry-join"
            }
        };
        log::info!(target: "agent.server", "this server has left the cluster; {outlook}");
        Ok(())
    }

    /// Asks for this server's removal. Succeeds once it may give up its Raft id, which no shard then needs for a quorum.
    async fn be_removed(&self, is_stopping: bool) -> Result<(), Failure> {
        let directory = &self.place.directory;
        let remove = Operation::Remove(Selector::RaftId(self.place.identity.server_id().0));
        let shard_with_vote = || directory.with(|it| it.shard_with_vote());
        let deadline = Instant::now() + LEAVE_TIMEOUT;
        let mut may_be_removed = false;
        while let Err(failure) = self.router.operate(remove.clone()).await {
            if directory.is_removed() {
                break;
            }
            let is_unknown = failure.kind == FailureKind::OutcomeUnknown;
            may_be_removed |= is_unknown;
            if !is_unknown || Instant::now() > deadline {
                // The others may have stopped before they could answer. A new Raft id is right in either case.
                let rejoins = is_stopping && may_be_removed && shard_with_vote().is_none();
                return if rejoins { Ok(()) } else { Err(failure) };
            }
        }
        // This server learns of its removal from each shard on its own.
        while let Some(shard) = shard_with_vote() {
            if Instant::now() > deadline {
                let why = format!(
                    "this server was removed, but keeps its Raft id and data because shard {shard} may need its vote; \
                     run it until all shards serve, and then start it with an empty data directory to add it again"
                );
                return Err(Failure::new(FailureKind::Refused, why));
            }
            sleep(STOP_POLL).await;
        }
        Ok(())
    }

    /// Waits, for a bounded time, until the servers that have left before this one vote again.
    async fn await_returning_server(&self) -> Result<(), Failure> {
        let own = self.place.identity.server_id();
        let begun = Instant::now();
        let mut logged = None;
        loop {
            let json = self.router.operate(Operation::State).await?;
            let state: ClusterState = serde_json::from_slice(&json).map_err(|error| {
                let why = format!("the leader's autopilot state cannot be read: {error}");
                Failure::new(FailureKind::Internal, why)
            })?;
            let wait = (self.place.directory).with(|it| wait_before_leave(own, &state, it.sets()));
            let Some(Wait { server, limit }) = &wait else {
                return Ok(());
            };
            if begun.elapsed() >= *limit {
                log::warn!(target: "agent.server", "leaving although server {server} has no vote again after {limit:?}");
                return Ok(());
            }
            if wait != logged {
                log::info!(target: "agent.server", "before leaving, waiting up to {limit:?} until server {server} votes again");
                logged = wait;
            }
            sleep(RETURN_POLL).await;
        }
    }

    /// Stops the server after `curia leave`, once the answer has had time to go out.
    pub(super) async fn stop_after_leave(self: Rc<Self>) {
        self.announce_stop();
        self.router.client_agents().send_on();
        sleep(DRAIN).await;
        self.stop();
    }

    fn announce_stop(&self) {
        self.event_loop.status_cache.set_stopping();
        log::info!(target: "agent", "Gracefully shutting down agent...");
        systemd::report_stopping();
        self.reload.stopping();
    }

    /// Waits for a stop signal, and then leaves or hands over before the server stops.
    pub(super) async fn stop_on(
        self: Rc<Self>,
        stop: OwnedFd,
        was_interrupted: Box<dyn Fn() -> bool>,
    ) {
        if let Err(error) = reactor::signalled(stop).await {
            // Signals can no longer be received, so stopping is the safe choice.
            log::error!(target: "agent", "cannot wait for signals, so stopping: {error}");
        }
        self.announce_stop();
        if self.router.client_agents().send_on() {
            sleep(DRAIN).await;
        }
        let options = &self.config.membership;
        let leave = if was_interrupted() {
            options.leave_on_interrupt
        } else {
            options.leave_on_terminate
        };
        let leaves = match leave {
            Leave::Never => false,
            Leave::WithoutSessions => !self.may_have_sessions().await,
            Leave::Always => true,
        };
        if leaves {
            match self.leave(true).await {
                Ok(()) => sleep(DRAIN).await,
                Err(failure) => {
                    log::warn!(target: "agent", "stopping as a member: {}", failure.message)
                }
            }
        }
        timer::timeout(HANDOVER_TIMEOUT, self.hand_over()).await;
        self.stop();
    }

    /// Tells the peers that this server stops, and moves the leadership of its shards to them.
    async fn hand_over(&self) {
        if !self.event_loop.is_running() {
            return;
        }
        let shards = || (0..self.router.shards()).map(ShardId);
        let led = || {
            let statuses = shards().map(|shard| self.event_loop.status_cache.status(shard));
            let own = self.place.identity.server_id();
            let leads = |it: &wire::Member| it.leader && it.raft_id == own;
            statuses
                .filter(|status| status.members.iter().any(leads))
                .count()
        };
        let led_before = led();
        let step_down = |shard| {
            let router = self.router.clone();
            curia_runtime::spawn_local(async move {
                router.run_operation(shard, &Operation::StepDown).await
            })
        };
        for task in shards().map(step_down).collect::<Vec<_>>() {
            // The shard has logged a failed transfer, and an election follows the stop.
            let _ = task.await;
        }
        if led() < led_before {
            self.event_loop.drain();
            sleep(DRAIN).await;
        }
    }
}
