//! A server's side of its client agents: their heartbeat streams, and the task that drives their liveness.
//!
//! It runs on the first executor, which has the system shard, wherever a link is served. The rules are in
//! [`curia_membership::clients`].

mod attachments;
mod verdicts;

use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    sync::Arc,
    time::{Duration, Instant},
};

use ahash::AHashMap;
pub use attachments::Attachment;
use attachments::Attachments;
use bytes::Bytes;
use curia_agent::sync::restores::RestoreSyncs;
use curia_fsm::{level::SERVING_MIN, restore};
use curia_io::random::random_u64;
use curia_membership::{
    clients::{
        AddressClaim, AliveAt, ClientNodes, ClusterNews, FLAG_PRESENCE, Fleet, HEARTBEAT_TIMEOUT,
        Liveness, News, Presence, PresenceMessage, RESERVED_FOR, ServerReport, Standing, TICK,
        Timeouts, backoff::BackoffPolicy,
    },
    survey::ClientVersions,
};
use curia_runtime::{
    LocalFuture,
    dial::frame,
    latch::Latch,
    log_throttle::{LogThrottle, left_out},
    reactor::let_others_run,
    security::order::BACKLOG_AFTER,
    timer::{self, sleep_aligned},
};
use curia_shard::OLD_AFTER_NS;
use futures_channel::{mpsc, oneshot};
use futures_lite::future::zip;
use wire::{Frame, FrameKind, NodeId, ServerId, ShardId};

use super::event_loop::EventLoop;

const SYSTEM: ShardId = ShardId(0);
/// How long the leader may take to decide on a claim.
const DECISION_TIMEOUT: Duration = Duration::from_secs(1);
/// Between two log lines about refused clients.
const REFUSALS_PAUSE: Duration = Duration::from_secs(30);

const _: () = {
    assert!(
        DECISION_TIMEOUT.as_millis() < RESERVED_FOR.as_millis(),
        "a granted claim is still reserved when its decision arrives"
    );
    assert!(
        BACKLOG_AFTER.as_millis() + TICK.as_millis() < HEARTBEAT_TIMEOUT.as_millis(),
        "a tick notices a backlog before its callers give up"
    );
};

/// The client agents of this server.
pub struct ClientAgents {
    event_loop: Rc<EventLoop>,
    attachments: Rc<Attachments>,
    presence: RefCell<Presence>,
    /// While this server leads: the count of leader changes at its election, and its view of all clients.
    liveness: RefCell<Option<(u64, Liveness)>>,
    /// The claims that wait for the leader's decision, by number.
    claims: RefCell<AHashMap<u64, oneshot::Sender<Result<(), AliveAt>>>>,
    refusals: LogThrottle,
    is_stopping: Cell<bool>,
    /// For the live clients of the last scan.
    backoff_policy: Cell<BackoffPolicy>,
}

impl ClientAgents {
    /// A server without clients.
    pub fn new(event_loop: Rc<EventLoop>) -> Self {
        Self {
            event_loop,
            attachments: Rc::default(),
            presence: RefCell::default(),
            liveness: RefCell::default(),
            claims: RefCell::default(),
            refusals: LogThrottle::new(REFUSALS_PAUSE),
            is_stopping: Cell::new(false),
            backoff_policy: Cell::new(BackoffPolicy::default().provisional(true)),
        }
    }

    /// Adds a client, which gets its news through `lines` for as long as the result is held.
    pub fn attach(
        &self,
        id: NodeId,
        address: String,
        lines: mpsc::Sender<Bytes>,
        link_closed: Latch,
    ) -> Rc<Attachment> {
        self.send_changes();
        self.attachments.add(id, address, lines, link_closed)
    }

    /// Notes that an authorized heartbeat stream has begun.
    pub fn record_admission(&self) {
        self.presence.borrow_mut().record_admission();
    }

    /// Counts an authorized heartbeat.
    pub fn record_heartbeat(&self, client: NodeId) {
        self.presence.borrow_mut().record_heartbeat(client);
    }

    /// Has the leader decide on a claim; `None` without a decision. The error is the address at which the node
    /// is alive.
    pub async fn claim(&self, claim: AddressClaim) -> Option<Result<(), AliveAt>> {
        let (leader, number) = (self.leader()?, random_u64());
        let (decide, decided) = oneshot::channel();
        self.claims.borrow_mut().insert(number, decide);
        self.send(leader, PresenceMessage::Claim(number, claim));
        timer::timeout(DECISION_TIMEOUT, decided).await?.ok()
    }

    /// Logs why a client is refused its node. A refused client keeps trying.
    pub fn log_refusal(&self, why: &str) {
        if let Some(others) = self.refusals.admit(Instant::now()) {
            log::warn!(target: "agent.server", "client agent refused: {why}{}", left_out(others));
        }
    }

    /// The clients in this server's catalog, as of the last scan.
    pub fn catalog(&self) -> Arc<ClientNodes> {
        self.event_loop.status_cache.client_nodes()
    }

    /// The admitted clients that this server hears.
    pub fn versions(&self) -> ClientVersions {
        self.attachments.versions()
    }

    /// The clients of all servers, if this one leads.
    pub fn fleet(&self) -> Option<Fleet> {
        self.as_leader(|liveness| liveness.fleet())
    }

    /// What this server tells a client that is choosing a server.
    pub fn server_report(&self) -> ServerReport {
        self.send_changes();
        let news = self.attachments.news();
        // With an old state, a server would deny in `stale` reads what the client has already seen.
        let is_current = |shard| self.is_current(ShardId(shard));
        ServerReport {
            leaders: news.leaders(),
            is_fit: news.reaches_leader && !news.is_stopping && (0..self.shards()).all(is_current),
            stale_reads: news.stale_reads,
            clients: Some(self.attachments.len() as u32),
            all_clients: self.catalog().live() as u32,
        }
    }

    /// Passes an encoded user event on to the admitted clients.
    pub fn broadcast(&self, event: &[u8]) {
        let line = News::Event(String::from_utf8_lossy(event).into_owned()).line();
        self.attachments.each(|attachment| {
            if attachment.is_admitted() {
                attachment.send(line.clone());
            }
        });
    }

    /// Tells the clients to move to other servers. Returns whether there are any.
    pub fn send_on(&self) -> bool {
        self.is_stopping.set(true);
        self.send_changes();
        // Not in slices, which a stopping server may not finish.
        self.attachments.each(Attachment::send_news);
        self.attachments.len() > 0
    }

    /// Takes a message from another server, or from this one.
    pub fn receive(&self, from: ServerId, message: PresenceMessage) {
        match message {
            PresenceMessage::Report(report) => {
                if let Some(answer) = self.as_leader(|liveness| liveness.report(from, &report)) {
                    self.send(from, answer);
                }
            }
            PresenceMessage::Accepted => self.presence.borrow_mut().accepted(),
            PresenceMessage::Resend => self.presence.borrow_mut().resend(),
            PresenceMessage::Claim(number, claim) => {
                if let Some(decision) = self.as_leader(|liveness| liveness.claim(&claim)) {
                    self.send(from, PresenceMessage::Decision(number, decision));
                }
            }
            PresenceMessage::Decision(number, decision) => {
                if let Some(decide) = self.claims.borrow_mut().remove(&number) {
                    // The client may have gone.
                    let _ = decide.send(decision);
                }
            }
        }
    }

    /// Runs for as long as the server serves.
    pub fn run(&self, timeouts: Timeouts) -> LocalFuture<'_, ()> {
        Box::pin(async move {
            let liveness = zip(self.report(), self.fail_silent(timeouts));
            zip(liveness, self.attachments.send_urgent_news()).await;
        })
    }

    /// Has this server's clients sync after each snapshot restore, and calls `sync_own` for its own agent.
    pub async fn follow_restores(&self, sync_own: impl Fn()) {
        let mut syncs = RestoreSyncs::default();
        loop {
            sleep_aligned(TICK).await;
            let restore = self.event_loop.inspect(|core| {
                let tables = core.shard(SYSTEM)?.fsm().store().tables();
                Some(restore::completed_index(tables))
            });
            if let Some(restore) = restore.await.flatten()
                && syncs.observe(restore, || self.attachments.list())
            {
                sync_own();
            }
            let due = syncs.tick().filter_map(|client| client.upgrade());
            for client in due.filter(|client| client.is_admitted()) {
                // Clients of every release sync whenever they are told this.
                client.send(News::Standing(Standing::Admitted).line());
            }
        }
    }

    /// Reports this server's clients to the leader, and tells them what has changed.
    async fn report(&self) {
        let mut last = Instant::now();
        loop {
            sleep_aligned(TICK).await;
            let passed = std::mem::replace(&mut last, Instant::now()).elapsed();
            (self.claims.borrow_mut()).retain(|_, decide| !decide.is_canceled());
            if self.event_loop.peers.greeter().security.take_backlog() {
                self.presence.borrow_mut().record_backlog();
            }
            let leader = self.leader();
            let mut report = self.presence.borrow_mut().tick(passed, leader);
            while let Some((leader, slice)) = leader.zip(report) {
                self.send(leader, PresenceMessage::Report(slice));
                report = self.presence.borrow_mut().next_slice();
                if report.is_some() {
                    let_others_run().await;
                }
            }
            self.send_changes();
            self.attachments.tick(passed);
        }
    }

    /// Works on the view of the current term, if this server leads.
    fn as_leader<T>(&self, work: impl FnOnce(&mut Liveness) -> T) -> Option<T> {
        let mut held = self.liveness.borrow_mut();
        let changes = self.event_loop.leader_changes.count();
        held.take_if(|(elected_at, _)| *elected_at != changes);
        // Below the serving level heartbeats are refused, so silence must not count.
        let leads = self.event_loop.leader(SYSTEM).here
            && self.event_loop.status_cache.feature_level() >= SERVING_MIN;
        leads.then(|| work(&mut held.get_or_insert_with(|| (changes, Liveness::default())).1))
    }

    fn send(&self, to: ServerId, message: PresenceMessage) {
        if to == self.own_id() {
            return self.receive(to, message);
        }
        let frame = Frame {
            flags: FLAG_PRESENCE,
            ..frame(FrameKind::Event, message.encode())
        };
        self.event_loop.peers.send(to, |out| frame.encode(out));
        self.event_loop.peers.flush();
    }

    /// Brings the news of the cluster up to date. It visits no client: another task sends what is urgent.
    pub fn send_changes(&self) {
        let status_cache = &self.event_loop.status_cache;
        let news = ClusterNews {
            servers: self.server_addresses(),
            leader: status_cache.leader_address(SYSTEM),
            reaches_leader: self.presence.borrow().reaches_leader()
                && !status_cache.ages().is_unanswered()
                && !status_cache.ages().is_stalled(),
            is_stopping: self.is_stopping.get()
                || self.event_loop.directory().is_leaving()
                || self.event_loop.refusal(SYSTEM).is_some(),
            acl_index: status_cache.acl_index(),
            feature_level: status_cache.feature_level(),
            token_changes: None,
            acl_mode: status_cache.replicated_acl_mode().record(),
            is_outdated: self.event_loop.directory().is_outdated(),
            backoff_policy: self.backoff_policy.get(),
            stale_reads: status_cache.ages().stale_reads(self.shards()),
            further_leaders: (1..self.shards())
                .map(|shard| status_cache.leader_address(ShardId(shard)))
                .collect(),
        };
        self.attachments
            .publish(news, || status_cache.take_changed_tags());
    }

    fn is_current(&self, shard: ShardId) -> bool {
        self.event_loop.status_cache.ages().age_ns(shard) < OLD_AFTER_NS
    }

    fn server_addresses(&self) -> Vec<String> {
        self.event_loop.directory().with(|it| {
            let members = it.system().into_iter().flat_map(|peers| &peers.members);
            members.map(|it| it.address.clone()).collect()
        })
    }

    fn shards(&self) -> u16 {
        (self.event_loop.directory()).with(|it| it.system().map_or(1, |peers| peers.shards))
    }

    fn leader(&self) -> Option<ServerId> {
        let leader = self.event_loop.leader(SYSTEM);
        (leader.here.then(|| self.own_id())).or(leader.server)
    }

    fn own_id(&self) -> ServerId {
        (self.event_loop.peers.greeter().hello)().raft_id
    }
}
