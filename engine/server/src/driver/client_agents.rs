//! A server's side of its client agents: their heartbeat streams, and the task that drives their liveness.
//!
//! It runs on the first executor, which has the server port and the system shard. The rules are in
//! [`curia_membership::clients`].

use std::{
    cell::{Cell, RefCell},
    rc::{Rc, Weak},
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use curia_membership::clients::{
    CLIENTS_LEVEL, ClusterNews, FLAG_PRESENCE, Liveness, News, Presence, PresenceMessage, Standing,
    TICK, TICK_MAX, Verdict,
};
use curia_membership::clients::{ClientNodes, Scan};
use curia_runtime::latch::Latch;
use curia_runtime::{dial::frame, notify::Signal, reactor::let_others_run};
use curia_shard::Request;
use futures_channel::mpsc;
use futures_lite::future::zip;
use glommio::timer::sleep;
use wire::{Frame, FrameKind, Index, NodeId, ServerId, ShardId};

use super::event_loop::EventLoop;

const SYSTEM: ShardId = ShardId(0);
/// Silence after which a client's link is closed, which also ends its blocking queries.
const LINK_CLOSED_AFTER: Duration = Duration::from_secs(15);
/// A scan of the catalog is followed by a pause of so many times its duration, up to [`SCAN_PAUSE_MAX`].
const SCAN_PAUSE_FACTOR: u32 = 100;
const SCAN_PAUSE_MAX: Duration = Duration::from_secs(5);
/// Slices of a scan between two yields.
const SCAN_SLICES_AT_ONCE: usize = 8;

/// The heartbeat stream of one client.
pub struct Attachment {
    /// The client's node id.
    pub id: NodeId,
    /// What the client was told last.
    pub standing: RefCell<Standing>,
    /// Rung when the client's admission is to be decided again.
    pub review_due: Signal,
    /// Whether a review waits for the next heartbeat.
    is_review_wanted: Cell<bool>,
    /// Time since its last heartbeat.
    silence: Cell<Duration>,
    lines: RefCell<mpsc::Sender<Bytes>>,
    link_closed: Latch,
}

impl Attachment {
    /// Sends a line. A client that has stopped reading loses its link, and starts over.
    pub fn send(&self, line: Bytes) {
        let sent = self.lines.borrow_mut().try_send(line);
        if sent.is_err_and(|error| error.is_full()) {
            self.link_closed.set();
        }
    }

    /// Answers a heartbeat.
    pub fn acknowledge(&self) {
        self.silence.set(Duration::ZERO);
        self.send(Bytes::from_static(b"\n"));
        if self.is_review_wanted.take() || *self.standing.borrow() == Standing::Pending {
            self.review_due.ring();
        }
    }

    /// Has the admission decided again at the next heartbeat. A review may register the node as alive, and an
    /// open stream alone is no sign of life.
    fn review(&self) {
        self.is_review_wanted.set(true);
    }

    fn is_admitted(&self) -> bool {
        *self.standing.borrow() == Standing::Admitted
    }
}

/// The client agents of this server.
pub struct ClientAgents {
    event_loop: Rc<EventLoop>,
    attachments: RefCell<Vec<Weak<Attachment>>>,
    presence: RefCell<Presence>,
    /// While this server leads: the count of leader changes at its election, and its view of all clients.
    liveness: RefCell<Option<(u64, Liveness)>>,
    /// The versions of the catalog and of the peer set that were scanned last.
    scanned: Cell<Option<((u64, u64), Index)>>,
    told: RefCell<ClusterNews>,
    is_stopping: Cell<bool>,
}

impl ClientAgents {
    /// A server without clients.
    pub fn new(event_loop: Rc<EventLoop>) -> Self {
        Self {
            event_loop,
            attachments: RefCell::default(),
            presence: RefCell::default(),
            liveness: RefCell::default(),
            scanned: Cell::new(None),
            told: RefCell::default(),
            is_stopping: Cell::new(false),
        }
    }

    /// Adds a client, which gets its news through `lines` for as long as the result is held.
    pub fn attach(
        &self,
        id: NodeId,
        lines: mpsc::Sender<Bytes>,
        link_closed: Latch,
    ) -> Rc<Attachment> {
        self.tell_changes();
        let attachment = Rc::new(Attachment {
            id,
            standing: RefCell::default(),
            review_due: Signal::default(),
            is_review_wanted: Cell::new(false),
            silence: Cell::default(),
            lines: RefCell::new(lines),
            link_closed,
        });
        attachment.send(News::Cluster(self.told.borrow().clone()).line());
        (self.attachments.borrow_mut()).push(Rc::downgrade(&attachment));
        attachment
    }

    /// Counts an authorized heartbeat.
    pub fn heard(&self, client: NodeId) {
        self.presence.borrow_mut().heard(client);
    }

    /// The clients in this server's catalog, as of the last scan.
    pub fn catalog(&self) -> Arc<ClientNodes> {
        self.event_loop.status_cache.client_nodes()
    }

    /// Passes an encoded user event on to the admitted clients.
    pub fn broadcast(&self, event: &[u8]) {
        let line = News::Event(String::from_utf8_lossy(event).into_owned()).line();
        self.each(|attachment| {
            if attachment.is_admitted() {
                attachment.send(line.clone());
            }
        });
    }

    /// Tells the clients to move to other servers. Returns whether there are any.
    pub fn send_on(&self) -> bool {
        self.is_stopping.set(true);
        self.tell_changes();
        !self.attachments.borrow().is_empty()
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
        }
    }

    /// Runs for as long as the server serves.
    pub async fn run(&self, reconnect_timeout: Duration) {
        zip(self.report(), self.judge(reconnect_timeout)).await;
    }

    /// Reports this server's clients to the leader, and tells them what has changed.
    async fn report(&self) {
        let mut last = Instant::now();
        loop {
            sleep(TICK).await;
            let passed = std::mem::replace(&mut last, Instant::now()).elapsed();
            let leader = self.event_loop.leader(SYSTEM);
            let leader = (leader.here.then(|| self.own_id())).or(leader.server);
            let report = self.presence.borrow_mut().tick(passed, leader);
            if let (Some(leader), Some(report)) = (leader, report) {
                self.send(leader, PresenceMessage::Report(report));
            }
            self.tell_changes();
            self.each(|attachment| {
                (attachment.silence).update(|silence| silence + passed.min(TICK_MAX));
                if attachment.silence.get() > LINK_CLOSED_AFTER {
                    attachment.link_closed.set();
                }
            });
        }
    }

    /// Follows the catalog. On the leader, also fails and removes silent clients.
    async fn judge(&self, reconnect_timeout: Duration) {
        let (mut last, mut scan_at) = (Instant::now(), Instant::now());
        loop {
            if Instant::now() >= scan_at {
                let pause = SCAN_PAUSE_FACTOR * self.scan().await;
                scan_at = Instant::now() + pause.min(SCAN_PAUSE_MAX);
            }
            let passed = std::mem::replace(&mut last, Instant::now()).elapsed();
            let tick =
                |liveness: &mut Liveness| liveness.tick(passed, &self.catalog(), reconnect_timeout);
            let verdicts = self.as_leader(tick).unwrap_or_default();
            // Servers below the level have no clients to report.
            if !verdicts.is_empty() && self.event_loop.status_cache.feature_level() >= CLIENTS_LEVEL
            {
                self.carry_out(verdicts).await;
                scan_at = Instant::now();
            }
            sleep(TICK).await;
        }
    }

    /// Scans the catalog if it has changed, and returns the time that the work took.
    async fn scan(&self) -> Duration {
        let scanned = self.scanned.get();
        let directory = self.event_loop.directory().clone();
        let started = self.event_loop.inspect(move |core| {
            let tables = core.member(SYSTEM)?.fsm().store().tables();
            // In the same turn as the tables, so that a new server is not taken for a client.
            let peers = directory.with(|it| it.system().cloned())?;
            let version = Some((Scan::version(tables), peers.index));
            (version != scanned).then(|| (version, Scan::new(tables, &peers)))
        });
        let Some((version, mut scan)) = started.await.flatten() else {
            return Duration::ZERO;
        };
        let mut work = Duration::ZERO;
        let catalog = loop {
            let begun = Instant::now();
            let found = (0..SCAN_SLICES_AT_ONCE).find_map(|_| scan.advance());
            work += begun.elapsed();
            match found {
                Some(catalog) => break catalog,
                None => let_others_run().await,
            }
        };
        self.each(|attachment| {
            let is_alive = catalog.get(attachment.id).is_some_and(|node| node.is_alive);
            if attachment.is_admitted() && !is_alive {
                attachment.review();
            }
        });
        self.scanned.set(version);
        self.event_loop.status_cache.set_client_nodes(catalog);
        work
    }

    async fn carry_out(&self, verdicts: Vec<Verdict>) {
        let propose = |verdict: Verdict| {
            let event_loop = Rc::clone(&self.event_loop);
            glommio::spawn_local(async move {
                // Not through the router: a deposed leader must not forward its verdict to the next one.
                let write = Request::Write(verdict.command().encode());
                let (what, client) = match &verdict {
                    Verdict::Fail(client) => ("failed, marking health critical", client),
                    Verdict::Reap(client) => ("reaped, deregistering it", client),
                };
                if event_loop.call(SYSTEM, write).await.is_ok() {
                    log::info!(target: "agent.server", "member {what}: member={}", client.name);
                }
            })
        };
        for task in verdicts.into_iter().map(propose).collect::<Vec<_>>() {
            task.await;
        }
    }

    /// Works on the view of the current term, if this server leads.
    fn as_leader<T>(&self, work: impl FnOnce(&mut Liveness) -> T) -> Option<T> {
        let mut held = self.liveness.borrow_mut();
        let changes = self.event_loop.leader_changes.count();
        held.take_if(|(elected_at, _)| *elected_at != changes);
        let leads = self.event_loop.leader(SYSTEM).here;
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
        self.event_loop.links.send(to, |out| frame.encode(out));
        self.event_loop.links.flush();
    }

    fn tell_changes(&self) {
        let status_cache = &self.event_loop.status_cache;
        let news = ClusterNews {
            servers: self.members().into_iter().map(|it| it.address).collect(),
            leader: status_cache.status(SYSTEM).leader,
            reaches_leader: self.presence.borrow().reaches_leader(),
            is_stopping: self.is_stopping.get() || self.event_loop.refusal().is_some(),
            acl_index: status_cache.acl_index(),
            feature_level: status_cache.feature_level(),
        };
        let before = self.told.replace(news.clone());
        if before == news {
            return;
        }
        let have_acls_changed = before.acl_index != news.acl_index;
        let line = News::Cluster(news).line();
        self.each(|attachment| {
            attachment.send(line.clone());
            if have_acls_changed {
                attachment.review();
            }
        });
    }

    /// Visits the open heartbeat streams, and forgets the others.
    fn each(&self, visit: impl Fn(&Attachment)) {
        let mut attachments = self.attachments.borrow_mut();
        attachments.retain(|weak| weak.upgrade().inspect(|it| visit(it)).is_some());
    }

    fn members(&self) -> Vec<wire::Member> {
        let peers = self.event_loop.directory().with(|it| it.system().cloned());
        peers.unwrap_or_default().members
    }

    fn own_id(&self) -> ServerId {
        (self.event_loop.links.greeter().hello)().raft_id
    }
}
