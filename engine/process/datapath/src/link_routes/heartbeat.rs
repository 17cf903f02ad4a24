//! The internal route `heartbeat`: admits a client agent, and counts its heartbeats.
//!
//! The request lasts as long as the client stays with this server. Its admission is decided again whenever its
//! token may have changed or the catalog no longer shows the node as alive at its address, so the token is checked before each
//! registration.

use std::{cell::Cell, rc::Rc, time::Duration};

use curia_acl::{Access, Resource};
use curia_gateway::{
    ClusterView, ServerRequests,
    auth::{Principal, Purpose, ask, check_command},
};
use curia_link::{LinkBody, LinkCall};
use curia_membership::clients::{
    AddressClaim, AliveAt, HEARTBEAT_TIMEOUT, News, Standing,
    admission::{Need, clone_refusal, listed_at, name_conflict, need, registration},
    token_tag,
};
use curia_membership::events::{EventKind, Occurrence};
use curia_membership::floor;
use curia_query::{AgentQuery, NodeRows, RecordQuery};
use curia_runtime::{
    pacing::{self, Work},
    timer,
};
use curia_state::records::Node;
use futures_channel::mpsc;
use futures_lite::{FutureExt, StreamExt};
use http::Method;
use wire::{Failure, FailureKind, NodeId, ReadMode, Uuid};

use super::{InternalRoutes, invalid};
use crate::{driver::client_agents::Attachment, transport::lines::Lines};

const NOT_STARTED: &str = "the cluster has no leader yet, or this server has not caught up";
/// Lines that may wait for a client to read them.
const LINES_QUEUED_MAX: usize = 4096;
/// How long a new stream waits for the version that follows its node.
const VERSION_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a new stream waits for the leader's decision on a move.
const MOVE_TIMEOUT: Duration = Duration::from_secs(1);
const _: () = assert!(
    MOVE_TIMEOUT.as_millis() < HEARTBEAT_TIMEOUT.as_millis(),
    "a stream is answered before its client gives up"
);

/// One client's claim to a node.
struct Claim {
    routes: Rc<InternalRoutes>,
    call: LinkCall,
    id: NodeId,
    node: Node,
    /// Whether heartbeats count: the token allows the node, and the catalog has it under this id.
    counts: Cell<bool>,
    /// Whether any review has authorized it.
    was_authorized: Cell<bool>,
    /// The tag of its token, as last resolved.
    token_tag: Cell<Option<u16>>,
}

/// Starts the heartbeat stream of a client, and returns its news.
pub(super) async fn answer(
    routes: Rc<InternalRoutes>,
    mut call: LinkCall,
) -> Result<LinkBody, Failure> {
    // Not held like a request, so that the client tries another server.
    if routes.router.awaits_level() {
        let why = routes.router.level_obstacle();
        let why = why.as_deref().unwrap_or(NOT_STARTED);
        return Err(Failure::new(FailureKind::NotMember, why));
    }
    let mut heartbeats = Lines::new(std::mem::take(&mut call.body));
    let first = call.in_time(heartbeats.next()).await.map_err(invalid)?;
    let node: Node = serde_json::from_slice(&first).map_err(invalid)?;
    let id = Uuid::parse(&node.id).ok_or_else(|| invalid("the node has no id"))?;
    if node.datacenter != routes.router.info().datacenter {
        return Err(invalid("the node belongs to another datacenter"));
    }
    if let Err(why) = check_release(&node, &mut heartbeats).await {
        let why = why.to_string();
        routes.router.client_agents().log_refusal(&why);
        return Err(Failure::new(FailureKind::Refused, why));
    }
    let claim = Claim {
        routes,
        call,
        id,
        node,
        counts: Cell::new(false),
        was_authorized: Cell::new(false),
        token_tag: Cell::new(None),
    };
    // A client must not forward anything under the name of another node.
    let clients = claim.routes.router.client_agents();
    if let Some(conflict) = Box::pin(claim.conflict()).await {
        clients.log_refusal(&conflict);
        return Err(Failure::new(FailureKind::Refused, conflict));
    }
    let (lines, queued) = mpsc::channel(LINES_QUEUED_MAX);
    let (address, closed) = (claim.node.address.clone(), claim.call.peer.closed.clone());
    let attachment = clients.attach(id, address, lines, closed);
    attachment.send(News::Acls(claim.routes.acl_resolver.mode()).line());
    let attend = async move {
        let listening = claim.listen(&attachment, heartbeats);
        listening.or(Box::pin(claim.review(&attachment))).await;
    };
    pacing::spawn(Work::Renewal, attend);
    Ok(LinkBody::streamed(queued.map(Ok)))
}

/// Refuses a client that is older than the oldest peer, before its node is registered. The version is sent with the
/// node, but its line ends only with the first heartbeat.
async fn check_release(node: &Node, heartbeats: &mut Lines) -> Result<(), floor::TooOld> {
    let start = timer::timeout(VERSION_TIMEOUT, heartbeats.peek(floor::VERSION_BYTES_MIN)).await;
    let version = String::from_utf8_lossy(start.and_then(Result::ok).unwrap_or_default());
    floor::check_version(&format!("client agent {:?}", node.node), &version)
}

impl Claim {
    /// Counts and answers heartbeats until their stream ends.
    async fn listen(&self, attachment: &Attachment, mut heartbeats: Lines) {
        while let Ok(line) = heartbeats.next().await {
            attachment.acknowledge(&line);
            self.count();
        }
    }

    fn count(&self) {
        if self.counts.get() {
            self.routes.router.client_agents().record_heartbeat(self.id);
        }
    }

    /// Decides on the admission, now and at each request to review it.
    async fn review(&self, attachment: &Attachment) {
        loop {
            attachment.token_tag.set(None);
            let admitted = self.admit().await;
            attachment
                .token_tag
                .set(self.token_tag.get().filter(|_| admitted.is_ok()));
            let has_registered = admitted == Ok(true);
            let standing = match admitted {
                Ok(_) => Standing::Admitted,
                Err(failure) => match failure.kind {
                    FailureKind::Forbidden => Standing::Forbidden(failure.message),
                    FailureKind::Refused | FailureKind::Invalid => {
                        (self.routes.router.client_agents()).log_refusal(&failure.message);
                        Standing::Conflict(failure.message)
                    }
                    _ => Standing::Pending,
                },
            };
            if matches!(standing, Standing::Forbidden(_) | Standing::Conflict(_)) {
                self.counts.set(false);
            }
            if attachment.set_standing(&standing) || has_registered {
                attachment.send(News::Standing(standing).line());
            }
            attachment.review_due.notified().await;
        }
    }

    /// Authorizes the claim, and compares it with the catalog.
    async fn examine(&self, purpose: Purpose) -> Result<(Principal, Need), Failure> {
        self.call.admit_as(&Method::PUT, "/v1/catalog/register")?;
        let principal = self.routes.principal(&self.call.token, purpose).await?;
        let accessor = principal.accessor();
        self.token_tag
            .set(Uuid::parse(accessor).map(|_| token_tag(accessor)));
        principal.must(Resource::Node, self.node.node.as_bytes(), Access::Write)?;
        Ok((principal, self.need()?))
    }

    fn need(&self) -> Result<Need, Failure> {
        let router = &self.routes.router;
        let (catalog, servers) = (router.client_agents().catalog(), router.peer_set().members);
        need(self.id, &self.node, &catalog, &servers)
            .map_err(|why| Failure::new(FailureKind::Refused, why.to_string()))
    }

    /// Why the node is another agent's, if that is known or likely.
    async fn conflict(&self) -> Option<String> {
        // The usual case needs no token. In an outage its lookup may take longer than the client waits.
        if let Ok(Need::Nothing | Need::Update) = self.need() {
            return None;
        }
        let holder = match self.examine(Purpose::Own).await {
            Ok((_, Need::Move(holder))) => holder,
            // The scan of the catalog may be older than the node that has the name.
            Ok((_, Need::Registration)) => {
                let rows = self.rows(ReadMode::Stale).await.ok()?;
                return name_conflict(self.id, rows.node, &rows.checks);
            }
            Err(failure) if failure.kind == FailureKind::Refused => return Some(failure.message),
            Ok(_) | Err(_) => return None,
        };
        let decision = timer::timeout(MOVE_TIMEOUT, self.ask_leader(false))
            .await
            .and_then(Result::ok);
        let AliveAt(holder) = decision.unwrap_or(Err(AliveAt(holder))).err()?;
        Some(clone_refusal(&self.node, &holder))
    }

    /// The catalog's rows under the node's name.
    async fn rows(&self, mode: ReadMode) -> Result<NodeRows, Failure> {
        let node = self.node.node.clone();
        let query = RecordQuery::Agent(AgentQuery::Node { node });
        ask(&self.routes.router, mode, &query).await
    }

    /// The leader's decision on the node's address. The scan of the catalog may be too old for it.
    async fn ask_leader(&self, was_admitted: bool) -> Result<Result<(), AliveAt>, Failure> {
        let (router, rows) = (&self.routes.router, self.rows(ReadMode::Default).await?);
        let claim = AddressClaim {
            id: self.id.0,
            address: self.node.address.clone(),
            listed_at: listed_at(self.id, rows.node, &rows.checks),
            was_admitted,
        };
        let decision = router.client_agents().claim(claim).await;
        decision.ok_or_else(|| Failure::new(FailureKind::NoLeader, wire::texts::NO_LEADER))
    }

    /// Makes the catalog show the node as alive. Returns whether that took a write.
    async fn admit(&self) -> Result<bool, Failure> {
        let (principal, need) = self.examine(Purpose::LocalWrite).await?;
        if !self.was_authorized.replace(true) {
            self.routes.router.client_agents().record_admission();
        }
        // The heartbeats of a clone must not keep the original alive.
        if !matches!(need, Need::Move(_)) {
            self.counts.set(need != Need::Registration);
        }
        self.count();
        if need == Need::Nothing {
            return Ok(false);
        }
        let (router, op) = (&self.routes.router, registration(&self.node));
        let command = op.encode();
        self.routes.check_sent(&command)?;
        check_command(router, &principal, &op).await?;
        let was_admitted = matches!(need, Need::Move(_)) && self.counts.get();
        if let Err(AliveAt(holder)) = self.ask_leader(was_admitted).await? {
            let why = clone_refusal(&self.node, &holder);
            return Err(Failure::new(FailureKind::Refused, why));
        }
        router.record(command).await?;
        log::info!(target: "agent.server", "member joined, marking health alive: member={}", self.node.node);
        let (kind, what) = match need {
            Need::Update => (EventKind::NodeRecovered, "responds again"),
            Need::Move(_) => (EventKind::Join, "joined from another address"),
            Need::Registration | Need::Nothing => (EventKind::Join, "joined"),
        };
        (router.events()).record(Occurrence::of_client(kind, &self.node.node, what));
        self.counts.set(true);
        self.count();
        Ok(true)
    }
}
