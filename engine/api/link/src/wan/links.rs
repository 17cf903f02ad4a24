//! One executor's links to other datacenters: one per datacenter, dialled when it is first needed.
//!
//! Only members that answer probes are dialled, so a request for an unknown or unreachable datacenter fails at
//! once. A link is closed when its server fails, which ends the requests on it.

use std::{
    cell::{Cell, RefCell},
    net::SocketAddr,
    rc::Rc,
    sync::Arc,
    time::{Duration, Instant},
};

use ahash::AHashMap;
use bytes::Bytes;
use curia_acl::ANONYMOUS_SECRET;
use curia_gateway::{
    Cluster,
    auth::{ask, unix_time_ns},
};
use curia_membership::wan::{NoRoute, WanStatus};
use curia_query::{AclQuery, acl::View};
use curia_runtime::{
    sync::Semaphore,
    timer::{self, sleep},
    worker_thread::WorkerThread,
};
use futures_lite::FutureExt;
use http::{Method, Response};
use wire::{Failure, FailureKind, ReadMode};

use super::state::WanState;
use crate::{Link, LinkBody, LinkRequest, Links, LocalFuture, exchange};

/// Between two probes of a server.
pub const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// A server that takes longer to answer a probe has failed.
pub const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// The internal route that tests a link.
pub const PING_ROUTE: &str = "wan/ping";
/// The internal route that takes a [`WanReport`](curia_membership::wan::WanReport) and returns one.
pub const PROBE_ROUTE: &str = "wan/probe";
/// A link that takes longer to answer a ping is closed. Pings queue behind large responses, unlike probes.
const PING_TIMEOUT: Duration = Duration::from_secs(30);

/// The operations that need the server's transport.
pub trait WanControl {
    /// Opens a link to the server at `address`, which must be in this datacenter and cluster.
    fn dial<'a>(
        &'a self,
        address: SocketAddr,
        datacenter: &'a str,
        cluster: &'a str,
    ) -> LocalFuture<'a, Result<Link, String>>;

    /// Adds the server at `host:port` to the pool, and so its datacenter.
    fn join<'a>(&'a self, address: &'a str) -> LocalFuture<'a, Result<(), String>>;
}

/// One executor's access to other datacenters.
pub struct Wan {
    /// The state that all executors share.
    pub state: Arc<WanState>,
    /// For the parsing and comparison of long lists.
    pub worker: Rc<WorkerThread>,
    /// Opens links, and changes the WAN pool.
    pub control: Rc<dyn WanControl>,
    remotes: RefCell<AHashMap<String, Rc<Remote>>>,
}

impl Wan {
    /// The access of the executor that this runs on.
    pub fn new(state: Arc<WanState>, control: Rc<dyn WanControl>) -> Rc<Self> {
        Rc::new(Self {
            state,
            worker: WorkerThread::new("curia-wan"),
            control,
            remotes: RefCell::default(),
        })
    }

    /// The links to a datacenter that has a live member.
    pub fn links(&self, datacenter: &str) -> Result<Rc<dyn Links>, Failure> {
        let mut remotes = self.remotes.borrow_mut();
        if let Err(no_route) = self.state.pool().route(datacenter) {
            remotes.remove(datacenter);
            return Err(Failure::new(FailureKind::Internal, no_route.text()));
        }
        let remote = remotes.entry(datacenter.to_owned()).or_insert_with(|| {
            Rc::new(Remote {
                datacenter: datacenter.to_owned(),
                state: Arc::clone(&self.state),
                control: Rc::clone(&self.control),
                link: RefCell::default(),
                dialling: Semaphore::new(1),
                turn: Cell::new(getrandom::u32().unwrap_or(0) as usize),
            })
        });
        Ok(Rc::clone(remote) as Rc<dyn Links>)
    }

    /// Sends `GET target` to another datacenter on behalf of `token`, as `?dc=` does. `target` is a path of the
    /// HTTP API with its query. The error is for a datacenter that is unknown or does not answer.
    pub async fn get<G: Cluster>(
        &self,
        gateway: &G,
        datacenter: &str,
        target: String,
        token: &str,
    ) -> Result<Response<LinkBody>, Failure> {
        let links = self.links(datacenter)?;
        let token = self.outgoing_token(gateway, token).await?;
        let request = LinkRequest::new(Method::GET, target).with_token(token);
        Ok(exchange(&*links, &request, gateway.info().hold).await?)
    }

    /// The token that other datacenters get in place of `secret`: the anonymous one for a local token and for
    /// the agent recovery token.
    pub async fn outgoing_token<'s, G: Cluster>(
        &self,
        gateway: &G,
        secret: &'s str,
    ) -> Result<&'s str, Failure> {
        if !self.state.has_acls() || secret == ANONYMOUS_SECRET {
            return Ok(secret);
        }
        let tokens = gateway.info().tokens;
        let recovery = tokens.and_then(|tokens| tokens.now().agent_recovery);
        let is_recovery = recovery.is_some_and(|token| token.expose() == secret);
        let is_local = is_local_token(gateway, |view| AclQuery::TokenSelf {
            secret: secret.to_owned(),
            view,
        });
        match is_recovery || is_local.await? {
            true => Ok(ANONYMOUS_SECRET),
            false => Ok(secret),
        }
    }
}

/// Whether a query finds a local token. The leader is asked for one that this server does not have yet.
pub async fn is_local_token<G: Cluster>(
    gateway: &G,
    query: impl FnOnce(View) -> AclQuery,
) -> Result<bool, Failure> {
    let view = View {
        now_ns: unix_time_ns(),
        hide_secrets: true,
    };
    let query = query(view).into();
    let mut token: serde_json::Value = ask(gateway, ReadMode::Stale, &query).await?;
    if token.is_null() {
        token = ask(gateway, ReadMode::Default, &query).await?;
    }
    Ok(token["Local"] == true)
}

/// The link to one datacenter.
struct Remote {
    datacenter: String,
    state: Arc<WanState>,
    control: Rc<dyn WanControl>,
    link: RefCell<Option<Link>>,
    /// Requests that arrive together share one dial.
    dialling: Semaphore,
    /// Selects the member that is dialled next.
    turn: Cell<usize>,
}

impl Remote {
    fn usable(&self) -> Option<Link> {
        self.link.borrow().clone().filter(Link::is_usable)
    }

    /// The next live member that is not in `tried`, and its cluster.
    fn next_member(&self, tried: &[SocketAddr]) -> Result<(SocketAddr, String), NoRoute> {
        let pool = self.state.pool();
        let mut members = pool.route(&self.datacenter)?;
        members.retain(|member| !tried.contains(&member.reached_at));
        let turn = self.turn.replace(self.turn.get().wrapping_add(1));
        let member = members[turn
            .checked_rem(members.len())
            .ok_or(NoRoute::Unreachable)?];
        Ok((member.reached_at, member.server.cluster.clone()))
    }

    async fn dial(&self) -> Result<Link, NoRoute> {
        let _dialling = self.dialling.acquire_permit(1).await;
        let mut tried = Vec::new();
        loop {
            if let Some(link) = self.usable() {
                return Ok(link);
            }
            let (address, cluster) = self.next_member(&tried)?;
            tried.push(address);
            match self.control.dial(address, &self.datacenter, &cluster).await {
                Ok(link) => {
                    let watch = watch(Arc::clone(&self.state), address, link.clone());
                    curia_runtime::spawn_local(watch).detach();
                    *self.link.borrow_mut() = Some(link);
                }
                Err(why) => {
                    log::debug!(target: "agent.server.wan", "cannot open a link: address={address} error={why}");
                }
            }
        }
    }
}

impl Links for Remote {
    fn link(&self, deadline: Instant) -> LocalFuture<'_, Result<Link, String>> {
        Box::pin(async move {
            if let Some(link) = self.usable() {
                return Ok(link);
            }
            let dialled = timer::timeout_at(deadline, self.dial()).await;
            let dialled = dialled.unwrap_or(Err(NoRoute::Unreachable));
            dialled.map_err(|no_route| no_route.text().to_owned())
        })
    }
}

/// Closes a link when its server has failed, or when the link alone is silent, as after a firewall has dropped
/// its state.
async fn watch(state: Arc<WanState>, address: SocketAddr, link: Link) {
    let is_alive = || {
        let pool = state.pool();
        let mut members = pool.members();
        members.any(|it| it.reached_at == address && it.status == WanStatus::Alive)
    };
    let failed = async {
        while is_alive() {
            sleep(PROBE_INTERVAL / 4).await;
        }
    };
    let silent = async {
        let ping = LinkRequest::internal(PING_ROUTE, Bytes::new(), true);
        while let Some(Ok(_)) = timer::timeout(PING_TIMEOUT, link.send(&ping)).await {
            sleep(PING_TIMEOUT / 3).await;
        }
    };
    failed.or(silent).await;
    // A server that shuts down fails its probes first, and still answers the writes that it has taken.
    link.retire();
    sleep(PROBE_INTERVAL).await;
    link.close();
}
