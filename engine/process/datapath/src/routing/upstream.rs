//! A client agent's connection to the servers: its current link, and what it knows of the cluster.
//!
//! `curia_server`'s `Connector` keeps the link. Requests wait for one during a move, and
//! fail at once when there has been none for the hold time.
//!
//! The agent also bounds the wait of `consistent` reads for a leader. A server cannot do that alone, because it forgets
//! the length of an outage at each restart, and the holder of a lock works on until such reads fail.

use std::{
    cell::{Cell, RefCell},
    rc::{Rc, Weak},
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use curia_acl::ANONYMOUS_SECRET;
use curia_fsm::{catalog::DeregisterRequest, records::RecordOp};
use curia_gateway::{AGE_UNKNOWN_MS, Answer, AnswerBody, Written, auth::AccessState};
use curia_link::{Link, LinkRequest, Links, LocalFuture, call};
use curia_membership::{
    clients::{CatalogWrite, ClusterNews, HEARTBEAT_TIMEOUT, Standing, choice::SILENT_AFTER},
    status::SILENCES_WINDOW,
};
use curia_query::{RecordQuery, SessionQuery};
use curia_registry::tokens::Tokens;
use curia_runtime::{latch::Latch, timer};
use wire::{Failure, FailureKind, Index, Query, QueryBody, ReadMode, Wait, texts::NO_SERVERS};

use super::forwarded_queries::CONSISTENT_HOLDS_MAX;
use crate::reply::rows::Rows;

/// How long the writes in flight on a retired link may take before it is closed.
const RETIRED_LINK_GRACE: Duration = Duration::from_secs(10);
/// The time that a `consistent` read gets in a long outage, in case its server has a leader again and has not said so yet.
const CONSISTENT_WAIT_MIN: Duration = Duration::from_millis(500);

/// Precedes the result of the route `query` if its age is unknown. It is white space in JSON.
pub const UNKNOWN_AGE_PREFIX: &[u8] = b"\t";

/// A client agent's links to the servers other than its own.
pub trait Spares {
    /// As [`Links::instead_of`].
    fn instead_of(self: Rc<Self>, tried: &[Link]) -> LocalFuture<'_, Option<Link>>;
    /// Retires all of them, and dials none until the agent has a server again.
    fn give_up(&self);
}

/// A client agent's servers.
pub struct Upstream {
    tokens: Arc<Tokens>,
    hold: Duration,
    link: RefCell<Option<Link>>,
    /// A link whose server is late, with the standing that the node has there.
    suspended: Cell<Option<(Link, Standing)>>,
    /// Since when there is no link.
    lost_at: Cell<Option<Instant>>,
    /// Since when there is no link to a server that reaches a leader.
    leader_lost_at: Cell<Option<Instant>>,
    /// When this agent has recently left a silent server.
    silences: RefCell<Vec<Instant>>,
    spares: RefCell<Option<Weak<dyn Spares>>>,
    /// Why there is no link.
    problem: RefCell<String>,
    /// Why a server has refused this agent's node. No link is used until a server decides otherwise.
    conflict: RefCell<Option<String>>,
    cluster: RefCell<ClusterNews>,
    standing: RefCell<Standing>,
    /// Set and replaced at each change of the above.
    changed: RefCell<Latch>,
}

impl Upstream {
    /// An upstream without a link yet. `hold` is how long requests wait for one.
    pub fn new(tokens: Arc<Tokens>, hold: Duration) -> Self {
        Self {
            tokens,
            hold,
            link: RefCell::default(),
            suspended: Cell::new(None),
            lost_at: Cell::new(Some(Instant::now())),
            leader_lost_at: Cell::new(Some(Instant::now())),
            silences: RefCell::default(),
            spares: RefCell::default(),
            problem: RefCell::default(),
            conflict: RefCell::default(),
            cluster: RefCell::default(),
            standing: RefCell::default(),
            changed: RefCell::default(),
        }
    }

    /// The token of the agent's own requests: the agent token, else the default token, else the anonymous one.
    pub fn agent_token(&self) -> String {
        let tokens = self.tokens.now();
        let token = tokens.agent.as_ref().or(tokens.default.as_ref());
        (token.map_or(ANONYMOUS_SECRET, |token| token.expose())).to_owned()
    }

    /// How long requests wait for a link.
    pub fn hold(&self) -> Duration {
        self.hold
    }

    /// Reads the last news of the cluster.
    pub fn cluster<T>(&self, read: impl FnOnce(&ClusterNews) -> T) -> T {
        read(&self.cluster.borrow())
    }

    /// Whether this agent has a server, has lost it, or has had none yet.
    pub fn state(&self) -> AccessState {
        match &*self.link.borrow() {
            Some(_) => AccessState::ClientAttached,
            None if self.cluster(|it| it.servers.is_empty()) => AccessState::ClientRestarted,
            None => AccessState::ClientCutOff,
        }
    }

    /// Whether the current server counts this agent's heartbeats.
    pub fn is_admitted(&self) -> bool {
        *self.standing.borrow() == Standing::Admitted
    }

    /// What the current server has decided on this agent's node.
    pub fn standing(&self) -> Standing {
        self.standing.borrow().clone()
    }

    /// Records that this agent leaves a silent server.
    pub fn note_silence(&self) {
        let mut silences = self.silences.borrow_mut();
        silences.retain(|at| at.elapsed() < SILENCES_WINDOW);
        silences.push(Instant::now());
    }

    /// How often this agent has left a silent server within [`SILENCES_WINDOW`].
    pub fn recent_silences(&self) -> usize {
        let silences = self.silences.borrow();
        let recent = silences.iter().filter(|at| at.elapsed() < SILENCES_WINDOW);
        recent.count()
    }

    /// Replaces the link, and returns the previous one, retired.
    pub fn set_link(&self, link: Option<Link>) -> Option<Link> {
        let previous = self.replace_link(link);
        let suspended = self.suspended.take().map(|(link, _)| link);
        previous.or(suspended).inspect(Link::retire)
    }

    /// Takes the link away from new requests. Those on it stay there until it is replaced.
    pub fn suspend_link(&self) {
        let standing = self.standing();
        (self.suspended).set(self.replace_link(None).map(|link| (link, standing)));
    }

    /// Undoes [`Self::suspend_link`].
    pub fn resume_link(&self) {
        if let Some((link, standing)) = self.suspended.take() {
            self.replace_link(Some(link));
            self.record_leader(self.cluster(has_leader));
            self.set_standing(standing);
        }
    }

    fn replace_link(&self, link: Option<Link>) -> Option<Link> {
        let lost_at = self.lost_at.get().unwrap_or_else(Instant::now);
        self.lost_at.set(link.is_none().then_some(lost_at));
        if link.is_none() {
            self.record_leader(false);
        }
        self.set_standing(Standing::Pending);
        self.link.replace(link)
    }

    fn record_leader(&self, has_leader: bool) {
        let lost_at = self.leader_lost_at.get().unwrap_or_else(Instant::now);
        self.leader_lost_at.set((!has_leader).then_some(lost_at));
    }

    /// When a `consistent` read that has `begun` fails; `None` while there is a leader.
    fn consistent_deadline(&self, begun: Instant) -> Option<Instant> {
        let overdue_at = self.leader_lost_at.get()? + CONSISTENT_HOLDS_MAX * self.hold;
        Some(overdue_at.max(begun + CONSISTENT_WAIT_MIN))
    }

    /// Sends new requests on `link`. Those on the previous link stay there, and the node keeps its standing.
    pub fn hand_over(&self, link: Link) {
        self.link.replace(Some(link));
        self.changed.take().set();
    }

    /// The link for new requests, if there is one now.
    pub fn current_link(&self) -> Option<Link> {
        let link = self.link.borrow().clone();
        link.filter(|link| link.is_usable() && self.conflict.borrow().is_none())
    }

    /// Retires a link. It is closed when its requests have ended, or are better ended and made again on another.
    pub fn give_up(self: &Rc<Self>, link: Link) {
        link.retire();
        let upstream = Rc::clone(self);
        let timeouts = self.cluster(|cluster| cluster.backoff_policy.dial_timeouts());
        let close = async move {
            let is_silent = async || {
                link.traffic().quiet_for() >= HEARTBEAT_TIMEOUT
                    && upstream.current_link().is_some()
                    && timer::timeout(timeouts.silent_after(), link.ping())
                        .await
                        .is_none()
            };
            let ended = async {
                while !link.traffic().is_idle() && !is_silent().await {
                    timer::sleep(SILENT_AFTER).await;
                }
            };
            timer::timeout(RETIRED_LINK_GRACE, ended).await;
            link.close();
        };
        curia_runtime::spawn_local(close).detach();
    }

    /// Lets refused requests use `spares`, for as long as those exist.
    pub fn set_spares(&self, spares: Rc<dyn Spares>) {
        self.spares.replace(Some(Rc::downgrade(&spares)));
    }

    fn spares(&self) -> Option<Rc<dyn Spares>> {
        self.spares.borrow().as_ref()?.upgrade()
    }

    /// Records why there is no link, for the errors of requests.
    pub fn set_problem(&self, problem: String) {
        self.problem.replace(problem);
    }

    /// Records what the server has told of the cluster.
    pub fn set_cluster(&self, cluster: ClusterNews) {
        self.record_leader(has_leader(&cluster));
        self.cluster.replace(cluster);
        self.changed.take().set();
    }

    /// Records the server's decision on this agent's node.
    pub fn set_standing(&self, standing: Standing) {
        match &standing {
            Standing::Pending => {}
            Standing::Conflict(why) => self.set_conflict(Some(why.clone())),
            Standing::Admitted | Standing::Forbidden(_) => self.set_conflict(None),
        }
        self.standing.replace(standing);
        self.changed.take().set();
    }

    /// Records that another agent has this agent's node, or no longer.
    pub fn set_conflict(&self, why: Option<String>) {
        if let Some(spares) = self.spares().filter(|_| why.is_some()) {
            spares.give_up();
        }
        self.conflict.replace(why);
    }

    /// Ends all reads and refuses further requests. Writes in flight still get their responses.
    pub fn stop(&self) {
        self.set_link(None);
        if let Some(spares) = self.spares() {
            spares.give_up();
        }
        self.set_problem("this agent is shutting down".to_owned());
        self.lost_at.set(Instant::now().checked_sub(self.hold));
    }

    /// Waits for the next change.
    pub async fn changed(&self) {
        let changed = self.changed.borrow().wait();
        changed.await;
    }

    /// Waits for the next change. Returns `false` at once if the time to wait for a link is over.
    async fn wait(&self, deadline: Instant) -> bool {
        let given_up = self.lost_at.get().map(|lost_at| lost_at + self.hold);
        let deadline = given_up.map_or(deadline, |given_up| given_up.min(deadline));
        let left = deadline.saturating_duration_since(Instant::now());
        if !left.is_zero() {
            timer::timeout(left, self.changed()).await;
        }
        !left.is_zero()
    }

    fn no_servers(&self) -> String {
        match (&**self.problem.borrow(), self.conflict.borrow().as_deref()) {
            ("", None) => NO_SERVERS.to_owned(),
            ("", Some(why)) | (why, _) => format!("{NO_SERVERS}: {why}"),
        }
    }

    /// Waits until the node is this agent's. Before that, the rows under its name may be another agent's.
    async fn admitted(&self) -> Result<(), Failure> {
        let deadline = Instant::now() + self.hold;
        loop {
            match self.standing() {
                Standing::Admitted => return Ok(()),
                Standing::Forbidden(why) | Standing::Conflict(why) => {
                    return Err(Failure::new(FailureKind::NotMember, why));
                }
                Standing::Pending if self.wait(deadline).await => {}
                Standing::Pending => {
                    return Err(Failure::new(FailureKind::NotMember, self.no_servers()));
                }
            }
        }
    }

    /// Answers one of the agent's own queries: the rules of a token, or the rows of its node. The server reports
    /// no index, so a query that depends on one is an error.
    pub async fn read(&self, query: Query) -> Result<Answer<Rows>, Failure> {
        needs_no_index(&query)?;
        if let QueryBody::Record(question) = &query.body
            && matches!(RecordQuery::decode(question), Ok(RecordQuery::Agent(_)))
        {
            self.admitted().await?;
        }
        let request = LinkRequest::internal("query", query.encode(), true);
        let json = call(self, &request.with_token(&self.agent_token()), self.hold).await?;
        Ok(Answer {
            index: Index(0),
            known_leader: self.cluster(|cluster| !cluster.leader.is_empty()),
            last_contact_ms: match json.starts_with(UNKNOWN_AGE_PREFIX) {
                true => AGE_UNKNOWN_MS,
                false => 0,
            },
            body: AnswerBody::Document(json.into()),
        })
    }

    /// Writes a registration or deregistration. `tokens` are those of the registrations in it.
    pub async fn sync(&self, command: Bytes, mut tokens: Vec<String>) -> Result<Written, Failure> {
        self.admitted().await?;
        tokens.retain(|token| !self.tokens.must_stay_local(token));
        let own = self.tokens.now();
        let own = [own.config_file_service_registration, own.agent, own.default];
        tokens.extend(own.iter().flatten().map(|it| it.expose().to_owned()));
        tokens.push(ANONYMOUS_SECRET.to_owned());
        let request = LinkRequest::internal("sync", CatalogWrite::encode(&command, tokens), false);
        let index = call(self, &request, self.hold).await?;
        Ok(Written::new(true, synced_index(&index)?))
    }

    /// Whether this agent's node has a session.
    pub async fn has_sessions(&self, node: &str) -> Result<bool, Failure> {
        let node = node.to_owned();
        let query = Query {
            mode: ReadMode::Default,
            min_index: Index(0),
            wait: Wait::default(),
            body: QueryBody::Record(RecordQuery::from(SessionQuery::Node { node }).encode()),
        };
        let request = LinkRequest::internal("query", query.encode(), true);
        let json = call(self, &request.with_token(&self.agent_token()), self.hold).await?;
        Ok(json != "false")
    }

    /// Removes this agent's node from the catalog, which ends its sessions.
    pub async fn deregister(&self, node: &str) -> Result<(), Failure> {
        let op = RecordOp::Deregister(DeregisterRequest {
            node: node.to_owned(),
            ..DeregisterRequest::default()
        });
        let write = CatalogWrite::encode(&op.encode(), vec![self.agent_token()]);
        let request = LinkRequest::internal("sync", write, false);
        call(self, &request, self.hold).await.map(drop)
    }
}

/// A server that has just started claims to reach the leader before it knows one.
fn has_leader(cluster: &ClusterNews) -> bool {
    cluster.reaches_leader && !cluster.leader.is_empty()
}

fn needs_no_index(query: &Query) -> Result<(), Failure> {
    if query.wait.ms == 0 && query.min_index == Index(0) {
        return Ok(());
    }
    let why = "internal error: a client agent's own query cannot wait for an index";
    Err(Failure::new(FailureKind::Internal, why))
}

/// Decodes the result of the route `sync`.
fn synced_index(reply: &[u8]) -> Result<Index, Failure> {
    let index = reply.try_into().map_err(|_| {
        let length = reply.len();
        let why =
            format!("the server answered a catalog write with {length} bytes instead of an index");
        Failure::new(FailureKind::OutcomeUnknown, why)
    })?;
    Ok(Index(u64::from_be_bytes(index)))
}

impl Links for Upstream {
    fn link(&self, deadline: Instant) -> LocalFuture<'_, Result<Link, String>> {
        Box::pin(async move {
            loop {
                if let Some(link) = self.current_link() {
                    return Ok(link);
                }
                if !self.wait(deadline).await {
                    return Err(self.no_servers());
                }
            }
        })
    }

    fn instead_of<'a>(&'a self, tried: &'a [Link]) -> LocalFuture<'a, Option<Link>> {
        Box::pin(async { self.spares()?.instead_of(tried).await })
    }

    fn replaces_silent_links(&self) -> bool {
        self.cluster(|cluster| cluster.servers.len() > 1)
    }

    fn leader_overdue(&self) -> LocalFuture<'_, ()> {
        let begun = Instant::now();
        Box::pin(async move {
            loop {
                match self.consistent_deadline(begun) {
                    None => self.changed().await,
                    Some(deadline) if deadline <= Instant::now() => return,
                    Some(deadline) => {
                        timer::timeout_at(deadline, self.changed()).await;
                    }
                }
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_query_that_depends_on_an_index_is_refused() {
        for (min_index, ms, is_ok) in [(0, 0, true), (7, 0, false), (0, 1, false)] {
            let query = Query {
                mode: wire::ReadMode::Default,
                min_index: Index(min_index),
                wait: wire::Wait {
                    index: Index(1),
                    ms,
                },
                body: QueryBody::Status,
            };
            assert_eq!(needs_no_index(&query).is_ok(), is_ok);
        }
    }

    #[test]
    fn a_conflict_lasts_through_new_links_until_a_server_decides_otherwise() {
        let upstream = Upstream::new(Tokens::of(Default::default()), Duration::ZERO);
        upstream.set_conflict(Some("the name is reserved".into()));
        upstream.set_link(None);
        assert!(upstream.no_servers().ends_with("the name is reserved"));
        upstream.set_standing(Standing::Admitted);
        assert_eq!(upstream.no_servers(), NO_SERVERS);
    }

    #[test]
    fn an_outage_lasts_through_the_restart_of_a_server_until_one_reaches_a_leader() {
        let hold = Duration::from_secs(7);
        let upstream = Upstream::new(Tokens::of(Default::default()), hold);
        let report = |leader: &str, reaches_leader| {
            upstream.set_cluster(ClusterNews {
                leader: leader.to_owned(),
                reaches_leader,
                ..ClusterNews::default()
            });
        };
        let begun = Instant::now();
        report("127.0.0.1:8300", true);
        assert_eq!(upstream.consistent_deadline(begun), None);

        upstream.set_link(None);
        let deadline = upstream.consistent_deadline(begun).unwrap();
        assert!(deadline >= begun + CONSISTENT_HOLDS_MAX * hold);
        for (leader, reaches_leader) in [("", true), ("", false), ("127.0.0.1:8300", false)] {
            report(leader, reaches_leader);
            assert_eq!(upstream.consistent_deadline(begun), Some(deadline));
        }
        let later_read = upstream.consistent_deadline(deadline);
        assert_eq!(later_read, Some(deadline + CONSISTENT_WAIT_MIN));

        report("127.0.0.1:8300", true);
        assert_eq!(upstream.consistent_deadline(begun), None);
    }

    #[test]
    fn a_malformed_reply_to_a_sync_is_no_success() {
        assert_eq!(synced_index(&7u64.to_be_bytes()), Ok(Index(7)));
        assert_eq!(
            synced_index(b"").unwrap_err().kind,
            FailureKind::OutcomeUnknown
        );
    }
}
