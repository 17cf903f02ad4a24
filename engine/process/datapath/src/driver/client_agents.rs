//! A server's side of its client agents: their heartbeat streams, and the task that drives their liveness.
//!
//! It runs on the first executor, which has the system shard, wherever a link is served. The rules are in
//! [`curia_membership::clients`].

use std::{
    cell::{Cell, OnceCell, RefCell},
    rc::{Rc, Weak},
    sync::Arc,
    time::{Duration, Instant},
};

use ahash::AHashMap;
use bytes::Bytes;
use curia_agent::sync::restores::RestoreSyncs;
use curia_fsm::{Feature, restore};
use curia_io::random::random_u64;
use curia_membership::clients::{
    ABSENT_AFTER, AddressClaim, ClusterNews, FLAG_PRESENCE, Liveness, News, Presence,
    PresenceMessage, ServerReport, Standing, TICK, TICK_MAX, Timeouts, TokenChanges, Verdict,
};
use curia_membership::clients::{ClientNodes, Scan};
use curia_membership::events::{EventKind, Occurrence};
use curia_membership::survey::ClientVersions;
use curia_runtime::{clock::unix_time, dial::frame, notify::Signal, reactor::let_others_run};
use curia_runtime::{
    latch::Latch,
    log_throttle::{LogThrottle, left_out},
    timer::{self, sleep},
};
use curia_shard::{OLD_AFTER_NS, Request};
use futures_channel::{mpsc, oneshot};
use futures_lite::future::zip;
use wire::{Frame, FrameKind, Index, NodeId, ServerId, ShardId};

use super::event_loop::EventLoop;
use crate::reply::{
    forwarded::WriteResult,
    response::{Response, Whole},
};

const SYSTEM: ShardId = ShardId(0);
/// Silence after which a client's link is closed, which also ends its blocking queries.
const LINK_CLOSED_AFTER: Duration = Duration::from_secs(15);
/// A scan of the catalog is followed by a pause of so many times its duration, up to [`SCAN_PAUSE_MAX`].
const SCAN_PAUSE_FACTOR: u32 = 100;
const SCAN_PAUSE_MAX: Duration = Duration::from_secs(5);
/// Slices of a scan between two yields.
const SCAN_SLICES_AT_ONCE: usize = 8;
/// Verdicts in the log at once, so that other writes do not wait behind a mass failure.
const VERDICTS_AT_ONCE: usize = 64;
/// How long the leader may take to decide on a claim.
const DECISION_TIMEOUT: Duration = Duration::from_secs(1);
/// Between two log lines about refused clients.
const REFUSALS_PAUSE: Duration = Duration::from_secs(30);
/// Between two counts of the catalog's live clients.
const RECOUNT_PAUSE: Duration = Duration::from_secs(5);
/// Most of a client's version that is kept, bytes.
const VERSION_BYTES_MAX: usize = 64;

/// The heartbeat stream of one client.
pub struct Attachment {
    /// The client's node id.
    pub id: NodeId,
    /// The address that the client advertises.
    address: String,
    /// The version in its first heartbeat.
    version: OnceCell<String>,
    /// The standing that was last sent to the client.
    pub standing: RefCell<Standing>,
    /// Signalled when the client's admission is to be decided again.
    pub review_due: Signal,
    /// The [tag](curia_membership::clients::token_tag) of the token that has admitted it; `None` during a review.
    pub token_tag: Cell<Option<u16>>,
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
    pub fn acknowledge(&self, line: &[u8]) {
        self.version.get_or_init(|| version_in(line));
        self.silence.set(Duration::ZERO);
        self.send(Bytes::from_static(b"\n"));
        if self.is_review_wanted.take() || *self.standing.borrow() == Standing::Pending {
            self.review_due.notify();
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

/// Whether a change of the ACLs may concern the token with this tag. `None` stands for any.
fn may_include(changes: Option<&TokenChanges>, tag: Option<u16>) -> bool {
    changes
        .zip(tag)
        .is_none_or(|(changes, tag)| changes.tags.contains(&tag))
}

fn version_in(heartbeat: &[u8]) -> String {
    let printable = heartbeat.iter().take_while(|it| it.is_ascii_graphic());
    String::from_iter(printable.take(VERSION_BYTES_MAX).map(|it| char::from(*it)))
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
    /// The claims that wait for the leader's decision, by number.
    claims: RefCell<AHashMap<u64, oneshot::Sender<Result<(), String>>>>,
    refusals: LogThrottle,
    last_news: RefCell<ClusterNews>,
    is_stopping: Cell<bool>,
    /// The last count of the catalog's live clients, with its time.
    live_clients: Cell<Option<(Instant, u32)>>,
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
            claims: RefCell::default(),
            refusals: LogThrottle::new(REFUSALS_PAUSE),
            last_news: RefCell::default(),
            is_stopping: Cell::new(false),
            live_clients: Cell::new(None),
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
        let attachment = Rc::new(Attachment {
            id,
            address,
            version: OnceCell::new(),
            standing: RefCell::default(),
            review_due: Signal::default(),
            token_tag: Cell::new(None),
            is_review_wanted: Cell::new(false),
            silence: Cell::default(),
            lines: RefCell::new(lines),
            link_closed,
        });
        attachment.send(News::Cluster(self.last_news.borrow().clone()).line());
        (self.attachments.borrow_mut()).push(Rc::downgrade(&attachment));
        attachment
    }

    /// Counts an authorized heartbeat.
    pub fn record_heartbeat(&self, client: NodeId) {
        self.presence.borrow_mut().record_heartbeat(client);
    }

    /// Has the leader decide on a claim; `None` without a decision. The error is the address at which the node
    /// is alive.
    pub async fn claim(&self, claim: AddressClaim) -> Option<Result<(), String>> {
        // The leader may not know the message, so a client that has moved waits until its node has failed.
        if !Feature::AddressClaims.is_on(self.event_loop.status_cache.feature_level()) {
            let holder = (claim.listed_at).filter(|it| *it != claim.address && !claim.was_admitted);
            return Some(holder.map_or(Ok(()), Err));
        }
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
        let mut versions = ClientVersions::new();
        for client in self.attachments.borrow().iter().filter_map(Weak::upgrade) {
            let is_heard = client.is_admitted() && client.silence.get() < ABSENT_AFTER;
            if let Some(version) = client.version.get().filter(|_| is_heard) {
                let ids = versions.entry(version.clone()).or_default();
                ids.push(client.id.to_string());
            }
        }
        versions
    }

    /// What this server tells a client that is choosing a server.
    pub fn server_report(&self) -> ServerReport {
        let recent = (self.live_clients.get()).filter(|(at, _)| at.elapsed() < RECOUNT_PAUSE);
        let counted = recent.unwrap_or_else(|| {
            let count = self.catalog().iter().filter(|(_, it)| it.is_alive).count();
            (Instant::now(), count as u32)
        });
        self.live_clients.set(Some(counted));
        self.send_changes();
        let news = self.last_news.borrow();
        // With an old state, a server would deny in `stale` reads what the client has already seen.
        let is_current =
            |shard| self.event_loop.status_cache.ages().age_ns(ShardId(shard)) < OLD_AFTER_NS;
        ServerReport {
            leaders: news.leaders(),
            is_fit: news.reaches_leader && !news.is_stopping && (0..self.shards()).all(is_current),
            clients: Some(self.attachments.borrow().len() as u32),
            all_clients: counted.1,
        }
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
        self.send_changes();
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
    pub async fn run(&self, timeouts: Timeouts) {
        zip(self.report(), self.fail_silent(timeouts)).await;
    }

    /// Has this server's clients sync after each snapshot restore, and calls `sync_own` for its own agent.
    pub async fn follow_restores(&self, sync_own: impl Fn()) {
        let mut syncs = RestoreSyncs::default();
        loop {
            sleep(TICK).await;
            let restore = self.event_loop.inspect(|core| {
                let tables = core.member(SYSTEM)?.fsm().store().tables();
                Some(restore::completed_index(tables))
            });
            if let Some(restore) = restore.await.flatten()
                && syncs.observe(restore, || self.attachments.borrow().clone())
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
            sleep(TICK).await;
            let passed = std::mem::replace(&mut last, Instant::now()).elapsed();
            (self.claims.borrow_mut()).retain(|_, decide| !decide.is_canceled());
            let leader = self.leader();
            let report = self.presence.borrow_mut().tick(passed, leader);
            if let (Some(leader), Some(report)) = (leader, report) {
                self.send(leader, PresenceMessage::Report(report));
            }
            self.send_changes();
            self.each(|attachment| {
                (attachment.silence).update(|silence| silence + passed.min(TICK_MAX));
                if attachment.silence.get() > LINK_CLOSED_AFTER {
                    attachment.link_closed.set();
                }
            });
        }
    }

    /// Follows the catalog. On the leader, also fails and removes silent clients.
    async fn fail_silent(&self, timeouts: Timeouts) {
        let (mut last, mut scan_at) = (Instant::now(), Instant::now());
        loop {
            if Instant::now() >= scan_at {
                let pause = SCAN_PAUSE_FACTOR * self.scan().await;
                scan_at = Instant::now() + pause.min(SCAN_PAUSE_MAX);
            }
            let passed = std::mem::replace(&mut last, Instant::now()).elapsed();
            let unix_s = unix_time().as_secs();
            let tick =
                |liveness: &mut Liveness| liveness.tick(passed, &self.catalog(), timeouts, unix_s);
            let verdicts = self.as_leader(tick).unwrap_or_default();
            // Servers below the level have no clients to report.
            if !verdicts.is_empty()
                && Feature::ClientAgents.is_on(self.event_loop.status_cache.feature_level())
            {
                self.commit(verdicts).await;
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
            let agents = core.member(SYSTEM)?.catalog_cache().agents_version();
            let version = Some((Scan::version(tables, agents), peers.index));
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
            let alive = catalog.get(attachment.id).filter(|node| node.is_alive);
            match alive.map(|node| node.address == attachment.address) {
                Some(true) => {}
                _ if !attachment.is_admitted() => {}
                // Another agent has the node now. This one must not sync or deregister it when it wakes up.
                Some(false) if attachment.silence.get() >= ABSENT_AFTER => {
                    attachment.link_closed.set()
                }
                Some(false) | None => attachment.review(),
            }
        });
        self.scanned.set(version);
        self.event_loop.status_cache.set_client_nodes(catalog);
        work
    }

    async fn commit(&self, verdicts: Vec<Verdict>) {
        let propose = |verdict: Verdict| {
            let event_loop = Rc::clone(&self.event_loop);
            curia_runtime::spawn_local(async move {
                // Not through the router: a deposed leader must not forward its verdict to the next one.
                let write = Request::write(verdict.command().encode());
                let (what, client) = match &verdict {
                    Verdict::Fail(client) => ("failed, marking health critical", client),
                    Verdict::Reap(client) => ("reaped, deregistering it", client),
                };
                if let Response::Whole(Whole::Write(result)) = event_loop.call(SYSTEM, write).await
                {
                    log::info!(target: "agent.server", "member {what}: member={}", client.name);
                    // A verdict fails if the client's health has changed since the scan.
                    if !matches!(&result, WriteResult::Document(_, json) if curia_query::txn::is_failure(json))
                    {
                        let (kind, what) = match verdict {
                            Verdict::Fail(_) => (EventKind::NodeFailed, "does not respond"),
                            Verdict::Reap(_) => {
                                (EventKind::Leave, "was removed after reconnect_timeout")
                            }
                        };
                        let events = event_loop.status_cache.events();
                        events.record(Occurrence::of_client(kind, &client.name, what));
                    }
                }
            })
        };
        let (mut verdicts, elected_at) =
            (verdicts.into_iter(), self.event_loop.leader_changes.count());
        while verdicts.len() > 0 && self.event_loop.leader_changes.count() == elected_at {
            let batch = verdicts.by_ref().take(VERDICTS_AT_ONCE);
            for task in batch.map(propose).collect::<Vec<_>>() {
                task.await;
            }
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
        self.event_loop.peers.send(to, |out| frame.encode(out));
        self.event_loop.peers.flush();
    }

    /// Sends the clients the news of the cluster, if those have changed.
    pub fn send_changes(&self) {
        let status_cache = &self.event_loop.status_cache;
        let mut news = ClusterNews {
            servers: self.members().into_iter().map(|it| it.address).collect(),
            leader: status_cache.status(SYSTEM).leader,
            reaches_leader: self.presence.borrow().reaches_leader()
                && !status_cache.ages().is_unanswered()
                && !status_cache.ages().is_stalled(),
            is_stopping: self.is_stopping.get()
                || self.event_loop.directory().is_leaving()
                || self.event_loop.refusal(SYSTEM).is_some(),
            acl_index: status_cache.acl_index(),
            feature_level: status_cache.feature_level(),
            token_changes: None,
            allowance: Default::default(),
            further_leaders: (1..self.shards())
                .map(|shard| status_cache.status(ShardId(shard)).leader)
                .collect(),
        };
        let before = self.last_news.replace(news.clone());
        if before == news {
            return;
        }
        let have_acls_changed = before.acl_index != news.acl_index;
        if have_acls_changed {
            let (since, tags) = (before.acl_index, status_cache.take_changed_tags());
            news.token_changes = tags.map(|tags| TokenChanges { since, tags });
        }
        let changes = news.token_changes.clone();
        let line = News::Cluster(news).line();
        self.each(|attachment| {
            attachment.send(line.clone());
            if have_acls_changed && may_include(changes.as_ref(), attachment.token_tag.get()) {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_of_some_tokens_concerns_only_their_agents_and_those_under_review() {
        let changes = TokenChanges {
            since: 0,
            tags: [7].into(),
        };
        let found = [Some(7), Some(8), None].map(|tag| may_include(Some(&changes), tag));
        assert_eq!(found, [true, false, true]);
        assert!(may_include(None, Some(8)));
    }

    #[test]
    fn a_version_is_printable_and_cut_at_version_bytes_max() {
        assert_eq!(version_in(b"\n"), "");
        assert_eq!(version_in(b"0.4.0-rc.1\n"), "0.4.0-rc.1");
        assert_eq!(version_in(&[b'1'; 100]).len(), VERSION_BYTES_MAX);
    }
}
