//! Keeps a client agent attached to one server.
//!
//! The client sends heartbeats and takes the server's news. It moves at once when the link breaks, a heartbeat
//! goes unanswered or the server stops. From a server that has lost the leader it moves only to one that has
//! not, because stale reads still work during an outage. [`choice`] decides when it leaves a silent server or one with
//! too many clients, and [`KnownServers`] which cluster it may attach to.

use std::{
    cell::{Cell, RefCell},
    net::SocketAddr,
    rc::Rc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use curia_datapath::{
    routing::upstream::{Spares, Upstream},
    transport::lines::Lines,
};
use curia_fault::planted;
use curia_io::random::random_u64;
use curia_link::{Link, LinkBody, LinkRequest, Links, LocalFuture, open};
use curia_membership::clients::{
    ClusterNews, HEARTBEAT_INTERVAL, HEARTBEAT_TIMEOUT, Incarnation, KNOWN_SERVERS_FILE,
    KnownServers, News, SERVER_LOST_AFTER, Standing, TokenChanges,
    advice::{self, AclMode},
    choice::{self, SILENT_AFTER, Silence},
};
use curia_runtime::latch::Latch;
use curia_runtime::{
    clock::unix_time,
    log_throttle::LogThrottle,
    notify::Signal,
    timer::{self, sleep},
};
use curia_state::records::Node;
use futures_channel::mpsc;
use futures_lite::{FutureExt, StreamExt};

use super::{
    retry_join::Seed,
    server_search::{Dialled, ServerSearch},
    silence::Monitored,
    spare_links::{SpareLinks, report_of},
};

/// First and longest pause between two searches for a server. The clients of a dead leader have another server by the
/// time that its successor is elected.
const SEARCH_PAUSE_MIN: Duration = Duration::from_millis(40);
const SEARCH_PAUSE_MAX: Duration = Duration::from_secs(2);
/// Heartbeats leave at multiples of this time, so that a server wakes up once for those of many clients.
const HEARTBEAT_SLOT: Duration = Duration::from_millis(100);
/// Between two log lines about the same problem.
const WARNING_INTERVAL: Duration = Duration::from_secs(30);
/// How long a new link waits until its cluster is recorded on disk.
const STORE_TIMEOUT: Duration = Duration::from_millis(500);
/// The bits of an ACL index that a cluster uses. Those above count the client's changes of cluster.
const ACL_INDEX_BITS: u32 = 48;

const STOPPING: &str = "it is stopping, or was removed from the cluster";

/// The agent that a [`Connector`] works for.
pub trait LocalAgent {
    /// Its node, as the catalog is to show it.
    fn node(&self) -> Node;
    /// A server has admitted the node, or registered it again.
    fn admitted(&self);
    /// A server has passed on an encoded user event.
    fn event(&self, event: &[u8]);
    /// The ACL index is about to become `index`, because of `changes` alone.
    fn tokens_changed(&self, changes: &TokenChanges, index: u64);
    /// Its ACL settings.
    fn acl_mode(&self) -> AclMode;
    /// Starts to store what the client knows of its cluster. The future only waits for that.
    fn store(&self, known: &KnownServers) -> LocalFuture<'static, ()>;
    /// Whether the operator has deleted what was stored. It is true once for each deletion.
    fn was_deleted(&self) -> LocalFuture<'_, bool>;
}

/// A server with a link to it.
#[derive(Clone)]
struct Server {
    /// The address that was dialled.
    address: SocketAddr,
    advertised: SocketAddr,
    incarnation: Incarnation,
    link: Link,
}

/// Why the client leaves a server for another one.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Cause {
    LostLeader,
    Silence,
    Surplus,
}

/// A link with its heartbeat stream.
struct Attached {
    server: Server,
    token: String,
    heartbeats: mpsc::UnboundedSender<Bytes>,
    news: Lines,
    /// The first news.
    cluster: ClusterNews,
}

/// The task that keeps the link of an [`Upstream`].
pub struct Connector {
    upstream: Rc<Upstream>,
    search: Rc<ServerSearch>,
    spares: Rc<SpareLinks>,
    agent: Box<dyn LocalAgent>,
    /// Ends the pause between two searches.
    search_now: Signal,
    stopped: Latch,
    /// Ends the current attachment or search, after `curia join` has named another cluster.
    start_over: Signal,
    stored: RefCell<KnownServers>,
    /// The cluster of the last news, and how often it has changed.
    current: Cell<Option<(Incarnation, u64)>>,
    acl_warning: Cell<Option<&'static str>>,
    last_complaint: RefCell<String>,
    log_throttle: LogThrottle,
}

impl Connector {
    /// A connector that does nothing until it is [run](Self::run).
    pub fn new(upstream: Rc<Upstream>, search: ServerSearch, agent: Box<dyn LocalAgent>) -> Self {
        let stored = search.known.clone();
        let search = Rc::new(search);
        let spares = Rc::new(SpareLinks::new(Rc::clone(&upstream), Rc::clone(&search)));
        upstream.set_spares(spares.clone());
        Self {
            upstream,
            search,
            spares,
            agent,
            search_now: Signal::default(),
            stopped: Latch::default(),
            start_over: Signal::default(),
            stored,
            current: Cell::new(None),
            acl_warning: Cell::new(None),
            last_complaint: RefCell::default(),
            log_throttle: LogThrottle::new(WARNING_INTERVAL),
        }
    }

    /// Adds the address of a server, if one answers there, and moves to its cluster.
    pub(crate) async fn join(&self, seed: Rc<Seed>) -> Result<(), String> {
        let Dialled {
            answer, warning, ..
        } = self.search.add(seed).await?;
        if let Some(warning) = warning {
            log::warn!(target: "agent.client", "{warning}");
        }
        let (own, theirs) = (self.search.known.borrow().own(), answer.incarnation);
        if own == Some(theirs) {
            self.search_now.notify();
        } else {
            if let Some(own) = own {
                log::warn!(target: "agent.client", "this agent moves from {own} to {theirs}, because it was told to join {}", answer.address);
            }
            self.search.known.borrow_mut().adopt(theirs, answer.members);
            // No request may reach the old cluster once the join has returned.
            self.install(None);
            self.spares.give_up();
            self.start_over.notify();
            timer::timeout(STORE_TIMEOUT, self.store()).await;
        }
        let decided = async {
            while self.upstream.standing() == Standing::Pending {
                self.upstream.changed().await;
            }
        };
        timer::timeout(HEARTBEAT_TIMEOUT, decided).await;
        Ok(())
    }

    /// Ends the heartbeats. The current link stays open.
    pub(crate) fn stop(&self) {
        self.stopped.set();
    }

    /// Runs until it is stopped.
    pub async fn run(&self) {
        let attached = async {
            loop {
                self.start_over.notified().or(self.stay_attached()).await;
            }
        };
        (self
            .stopped
            .wait()
            .or(attached)
            .or(self.search.renew_certificate()))
        .await;
    }

    async fn stay_attached(&self) {
        let (id, mut last, mut pause) = (self.agent.node().id, None, SEARCH_PAUSE_MIN);
        loop {
            let begun = Instant::now();
            let attached = match self.search.any(&id, last).await {
                Ok(dialled) => {
                    last = Some(dialled.answer.address);
                    self.attach(dialled).await
                }
                Err(_) if self.forget_if_deleted().await => continue,
                Err(why) => Err(why),
            };
            let problem = match attached {
                Ok(attached) => {
                    let (address, why) = self.follow_and_move(attached).await;
                    last = Some(address);
                    if begun.elapsed() > SEARCH_PAUSE_MAX {
                        pause = SEARCH_PAUSE_MIN;
                    }
                    format!("{address}: {why}")
                }
                Err(why) => why,
            };
            self.install(None);
            self.warn_throttled(format!("not attached to a server: {problem}"));
            self.upstream.set_problem(problem);
            timer::timeout(jittered(pause), self.search_now.notified()).await;
            pause = (2 * pause).min(SEARCH_PAUSE_MAX);
        }
    }

    /// Stays attached, to this server or to better ones. Returns the last one, and why it was lost.
    async fn follow_and_move(&self, mut attached: Attached) -> (SocketAddr, String) {
        let mut left: Option<(Server, Cause)> = None;
        loop {
            let server = attached.server.clone();
            let stored = self.learn(server.incarnation, std::mem::take(&mut attached.cluster));
            self.spares.set_own(server.advertised, &server.link);
            timer::timeout(STORE_TIMEOUT, stored).await;
            self.switch_to(&server.link, left.take());
            let lost = async { Err(self.follow(attached).await) };
            let moved = async {
                let better = self.with_leader(server.address).await?;
                Ok((better, Cause::LostLeader))
            };
            let moved = moved
                .or(async { Ok((self.with_all_leaders(&server).await, Cause::LostLeader)) })
                .or(async { Ok((self.after_silence(&server).await, Cause::Silence)) })
                .or(async { Ok((self.less_loaded(&server).await, Cause::Surplus)) });
            let outcome = lost.or(Box::pin(moved)).await;
            match outcome {
                Ok((better, cause)) => {
                    attached = better;
                    left = Some((server, cause));
                }
                Err(why) => return (server.address, why),
            }
        }
    }

    /// Sends new requests on `link`, and deals with those at the server that was `left`.
    fn switch_to(&self, link: &Link, left: Option<(Server, Cause)>) {
        let why = match &left {
            None => "",
            Some((_, Cause::LostLeader)) => ", because the last one does not follow a leader",
            Some((_, Cause::Silence)) => ", because the last one is silent",
            Some((_, Cause::Surplus)) => ", because the last one has too many client agents",
        };
        log::info!(target: "agent.client", "attached to server {}{why}", link.server());
        match left {
            Some((former, Cause::Surplus)) => {
                self.upstream.hand_over(link.clone());
                self.spares.adopt(former.advertised, former.link);
            }
            Some((former, Cause::Silence)) => {
                self.install(Some(link.clone()));
                former.link.close();
            }
            Some((_, Cause::LostLeader)) | None => self.install(Some(link.clone())),
        }
        self.upstream.set_problem(String::new());
    }

    fn install(&self, link: Option<Link>) {
        if let Some(retired) = self.upstream.set_link(link) {
            self.upstream.give_up(retired);
        }
    }

    /// Attaches to a server that a search has found.
    async fn attach(&self, dialled: Dialled) -> Result<Attached, String> {
        let server = Server {
            address: dialled.answer.address,
            advertised: dialled.answer.advertised,
            incarnation: dialled.answer.incarnation,
            link: dialled.link,
        };
        let attached = self.open_heartbeats(server).await?;
        if let Some(warning) = dialled.warning {
            log::warn!(target: "agent.client", "{warning}");
        }
        Ok(attached)
    }

    /// Attaches on the spare link to a peer of `current`.
    async fn attach_spare(&self, current: &Server, address: SocketAddr) -> Option<Attached> {
        let server = Server {
            address,
            advertised: address,
            incarnation: current.incarnation,
            link: self.spares.link_to(address)?,
        };
        Box::pin(self.open_heartbeats(server)).await.ok()
    }

    /// Opens the heartbeat stream, and waits for the first news.
    async fn open_heartbeats(&self, server: Server) -> Result<Attached, String> {
        let Server { link, address, .. } = &server;
        let token = self.upstream.agent_token();
        let request = LinkRequest::internal("heartbeat", Bytes::new(), false).with_token(&token);
        let mut node = serde_json::to_vec(&self.agent.node()).expect("plain data into memory");
        // The first heartbeat ends the version's line. Servers before 0.4 refuse an unknown field in the node.
        node.extend_from_slice(concat!("\n", env!("CARGO_PKG_VERSION")).as_bytes());
        let (heartbeats, queued) = mpsc::unbounded();
        let body = futures_lite::stream::once(Bytes::from(node)).chain(queued);
        let opened = async {
            let news = open(link, &request, LinkBody::streamed(body.map(Ok))).await;
            let mut news = Lines::new(news.map_err(|failure| failure.message)?);
            match News::parse(&news.next().await.map_err(|broken| broken.0)?) {
                Some(News::Cluster(cluster)) if !cluster.is_stopping => Ok((news, cluster)),
                _ => Err(STOPPING.to_owned()),
            }
        };
        let late = || Err(format!("no answer within {HEARTBEAT_TIMEOUT:?}"));
        let opened = timer::timeout(HEARTBEAT_TIMEOUT, opened).await;
        let opened = opened
            .unwrap_or_else(late)
            .inspect_err(|_| self.upstream.give_up(link.clone()));
        let (news, cluster) = opened.map_err(|why| format!("{address}: {why}"))?;
        Ok(Attached {
            server,
            token,
            heartbeats,
            news,
            cluster,
        })
    }

    /// Sends heartbeats and takes news. Returns why the server is given up.
    async fn follow(&self, mut attached: Attached) -> String {
        let (incarnation, has_answered) = (attached.server.incarnation, Cell::new(false));
        let listen = async {
            loop {
                let line = match attached.news.next().await {
                    Ok(line) => line,
                    Err(broken) => return format!("the link broke: {broken}"),
                };
                has_answered.set(true);
                if let Some(Err(why)) = News::parse(&line).map(|news| self.take(incarnation, news))
                {
                    return why;
                }
            }
        };
        let beat = async {
            // Clients that have moved together must not all keep beating together.
            sleep(to_slot(HEARTBEAT_INTERVAL.mul_f64(random_fraction()))).await;
            loop {
                if attached.token != self.upstream.agent_token() {
                    return "the agent token has changed".to_owned();
                }
                has_answered.set(false);
                // `listen` reports a stream that has ended.
                let _ = (attached.heartbeats).unbounded_send(Bytes::from_static(b"\n"));
                sleep(HEARTBEAT_TIMEOUT).await;
                if !has_answered.get() && !planted!(SilentServerKept) {
                    return format!("no answer to a heartbeat within {HEARTBEAT_TIMEOUT:?}");
                }
                sleep(to_slot(HEARTBEAT_INTERVAL - HEARTBEAT_TIMEOUT)).await;
            }
        };
        let retired = async {
            attached.server.link.unusable().await;
            "the link was closed".to_owned()
        };
        listen.or(beat).or(retired).await
    }

    fn take(&self, incarnation: Incarnation, news: News) -> Result<(), String> {
        match news {
            News::Cluster(cluster) if cluster.is_stopping => return Err(STOPPING.into()),
            News::Cluster(cluster) => drop(self.learn(incarnation, cluster)),
            News::Acls(servers) => self.compare_acls(servers),
            News::Event(event) => self.agent.event(event.as_bytes()),
            News::Standing(Standing::Conflict(why)) => {
                self.upstream.set_conflict(Some(why.clone()));
                return Err(why);
            }
            News::Standing(Standing::Forbidden(why)) => {
                let why = advice::not_registered(&why, self.agent.acl_mode());
                self.warn_throttled(why.clone());
                self.upstream.set_standing(Standing::Forbidden(why));
            }
            News::Standing(standing) => {
                self.upstream.set_standing(standing);
                if self.upstream.is_admitted() {
                    self.agent.admitted();
                }
            }
        }
        Ok(())
    }

    /// Takes news of the cluster. The result waits until they are stored, and may be dropped.
    fn learn(
        &self,
        incarnation: Incarnation,
        mut cluster: ClusterNews,
    ) -> LocalFuture<'static, ()> {
        let servers = cluster.servers.iter().filter_map(|it| it.parse().ok());
        let has_leader = !cluster.leader.is_empty();
        (self.search.known.borrow_mut()).learn(incarnation, servers.collect(), has_leader);
        // A server of release 0.2 shows only by this index that it has ACLs.
        if cluster.acl_index > 0 && self.agent.acl_mode() == AclMode::Disabled {
            self.compare_acls(AclMode::Deny);
        }
        let (last, moves) = self.current.get().unwrap_or((incarnation, 0));
        if last != incarnation {
            self.spares.give_up();
        }
        let moves = moves + u64::from(last != incarnation);
        self.current.set(Some((incarnation, moves)));
        // Rules that one cluster has resolved must not pass for current in another with the same index.
        let own_index = |index: u64| index.wrapping_add(moves << ACL_INDEX_BITS);
        cluster.acl_index = own_index(cluster.acl_index);
        if let Some(mut changes) = cluster.token_changes.take() {
            changes.since = own_index(changes.since);
            self.agent.tokens_changed(&changes, cluster.acl_index);
        }
        self.upstream.set_cluster(cluster);
        self.store()
    }

    fn store(&self) -> LocalFuture<'static, ()> {
        let known = self.search.known.borrow();
        let before = self.stored.replace(known.clone());
        if before == *known {
            return Box::pin(async {});
        }
        if let (Some(old), Some(new)) = (before.own(), known.own())
            && old.cluster == new.cluster
            && old.epoch != new.epoch
        {
            log::warn!(target: "agent.client", "after an outage recovery, this agent uses only the servers of {new}");
        }
        self.agent.store(&known)
    }

    /// Forgets the cluster if the operator has deleted its record, and returns whether that is so.
    async fn forget_if_deleted(&self) -> bool {
        let was_deleted = self.agent.was_deleted().await;
        if was_deleted {
            log::warn!(target: "agent.client", "{KNOWN_SERVERS_FILE} was deleted: this agent forgets its cluster");
            self.search.known.take();
            self.stored.take();
        }
        was_deleted
    }

    fn compare_acls(&self, servers: AclMode) {
        let warning = advice::acl_mismatch(self.agent.acl_mode(), servers);
        if self.acl_warning.replace(warning) != warning
            && let Some(warning) = warning
        {
            log::warn!(target: "agent.client", "{warning}");
        }
    }

    /// Waits until the current server is silent, and another one can take its place.
    async fn after_silence(&self, current: &Server) -> Attached {
        let monitored = Monitored {
            link: &current.link,
            server: current.advertised,
            own_streams: 1,
            leaders: &|| self.upstream.cluster(ClusterNews::leaders),
        };
        let successor = async |silence: &Silence| {
            let others = self.spares.survey(SILENT_AFTER).await;
            let chosen = silence.successor(&others, random_u64())?;
            self.attach_spare(current, chosen).await
        };
        loop {
            // The server may have become a leader, whose link is pinged sooner.
            let changed = async {
                self.upstream.changed().await;
                None
            };
            if !self.upstream.replaces_silent_links() || planted!(SilentServerKept) {
                changed.await;
            } else if let Some(attached) = changed
                .or(async { Some(monitored.while_silent(&successor).await) })
                .await
            {
                return attached;
            }
        }
    }

    /// Waits until the current server has more than its share of the clients, and another one has less.
    async fn less_loaded(&self, current: &Server) -> Attached {
        let mut all_clients = 0;
        loop {
            sleep(choice::balance_pause(all_clients, random_u64())).await;
            let servers = self.upstream.cluster(|cluster| cluster.servers.len());
            if servers > 1
                && let Some(own) = Box::pin(report_of(&current.link)).await
            {
                all_clients = own.all_clients;
                if choice::has_surplus(&own, servers)
                    && let others = self.spares.survey(HEARTBEAT_TIMEOUT).await
                    && let Some(chosen) = choice::less_loaded(&own, &others)
                    && let Some(attached) = self.attach_spare(current, chosen).await
                {
                    return attached;
                }
            }
        }
    }

    /// Waits until the current server has been without the leader of a further shard for longer than an election takes,
    /// and another one has all leaders.
    async fn with_all_leaders(&self, current: &Server) -> Attached {
        let until_lost = async |is_lost: bool| {
            while (self.upstream).cluster(|it| it.further_leaders.iter().any(String::is_empty))
                != is_lost
            {
                self.upstream.changed().await;
            }
        };
        loop {
            until_lost(true).await;
            let found_again = async {
                until_lost(false).await;
                None
            };
            let moved = async {
                sleep(SERVER_LOST_AFTER).await;
                let others = self.spares.survey(HEARTBEAT_TIMEOUT).await;
                let chosen = choice::with_all_leaders(&others, random_u64())?;
                self.attach_spare(current, chosen).await
            };
            if let Some(attached) = found_again.or(moved).await {
                return attached;
            }
        }
    }

    /// Waits until the current server has lost the leader, and another one has not.
    async fn with_leader(&self, current: SocketAddr) -> Result<Attached, String> {
        loop {
            if self.upstream.cluster(|cluster| cluster.reaches_leader) {
                self.upstream.changed().await;
                continue;
            }
            match self.search.with_leader(current).await {
                Ok(dialled) => {
                    if let Ok(attached) = self.attach(dialled).await
                        && attached.cluster.reaches_leader
                    {
                        return Ok(attached);
                    }
                }
                Err(_) if self.forget_if_deleted().await => {
                    return Err("it has no leader".to_owned());
                }
                Err(Some(other)) => {
                    self.warn_throttled(format!("this agent's server has no leader; {other}"))
                }
                Err(None) => {}
            }
            sleep(jittered(SEARCH_PAUSE_MAX)).await;
        }
    }

    fn warn_throttled(&self, text: String) {
        let is_new = self.last_complaint.replace(text.clone()) != text;
        if self.log_throttle.admit(Instant::now()).is_some() || is_new {
            log::warn!(target: "agent.client", "{text}");
        }
    }
}

/// Rounds a wait so that it ends at a multiple of [`HEARTBEAT_SLOT`] on the wall clock.
fn to_slot(wait: Duration) -> Duration {
    let now = unix_time();
    let beyond = (now + wait + HEARTBEAT_SLOT / 2).as_nanos() % HEARTBEAT_SLOT.as_nanos();
    (wait + HEARTBEAT_SLOT / 2).saturating_sub(Duration::from_nanos(beyond as u64))
}

/// A random time between half of `pause` and all of it.
fn jittered(pause: Duration) -> Duration {
    pause.mul_f64(0.5 + random_fraction() / 2.0)
}

fn random_fraction() -> f64 {
    random_u64() as f64 / u64::MAX as f64
}
