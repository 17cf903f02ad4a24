//! Joins other datacenters and probes their servers. [`curia_membership::wan`] has the rules.
//!
//! Probes have links of their own, so that a large response does not make a server look failed.

use std::{
    cell::RefCell,
    collections::BTreeMap,
    future::poll_fn,
    net::SocketAddr,
    path::PathBuf,
    rc::Rc,
    sync::Arc,
    task::Poll,
    time::{Duration, Instant},
};

use bytes::Bytes;
use curia_config::{SERVER_PORT, wan::WAN_GOSSIP_PORT};
use curia_datapath::transport::{greeter::Greeter, link::dial};
use curia_link::{
    Link, LinkRequest, LocalFuture,
    wan::{PROBE_INTERVAL, PROBE_ROUTE, PROBE_TIMEOUT, WanControl, WanState, parse},
};
use curia_membership::{
    LinkDetails,
    wan::{HINTS_MAX, WanReport, WanServer},
};
use curia_runtime::{
    log_throttle::LogThrottle,
    resolve::resolve,
    timer::{self, sleep, sleep_aligned},
    worker_thread::WorkerThread,
};
use wire::{Failure, FailureKind, Hello, limits};

use super::pool_file;
use crate::startup::retry_join::{Seed, look_up};

/// A server with more members than this probes each of them less often.
const PROBES_PER_INTERVAL_MAX: u32 = 20;
/// How often to check which probes are due.
const TICK: Duration = Duration::from_millis(200);
/// How often a join asks whether the other server lists this one.
const LISTED_POLL: Duration = Duration::from_millis(50);

/// The address of the server that was joined; `None` if it is of this datacenter.
type Joined = Result<Option<SocketAddr>, String>;

const DISABLED: &str = "WAN federation is disabled on this server by ports.serf_wan = -1";
const LOG: &str = "agent.server.wan";

/// One executor's means to reach other datacenters. Only the first executor [runs](Self::run) probes.
pub(crate) struct Prober {
    pub(super) state: Arc<WanState>,
    greeter: Greeter,
    targets: RefCell<BTreeMap<SocketAddr, Target>>,
    refusals: LogThrottle,
}

/// An address that is being probed, or was recently.
struct Target {
    /// When its last probe ended; `None` during a probe.
    probed_at: Option<Instant>,
    link: Option<(Link, Hello)>,
}

impl Prober {
    pub(crate) fn new(state: Arc<WanState>, greeter: Greeter) -> Rc<Self> {
        Rc::new(Self {
            refusals: LogThrottle::new(state.options.retry_interval),
            state,
            greeter,
            targets: RefCell::default(),
        })
    }

    /// Joins the servers of `retry_join_wan` and probes the pool, for ever.
    pub(crate) async fn run(self: Rc<Self>, data_dir: PathBuf) {
        for seed in &self.state.options.retry_join {
            curia_runtime::spawn_local(Rc::clone(&self).retry_join(seed.clone(), None)).detach();
        }
        for program in &self.state.options.join_programs {
            curia_runtime::spawn_local(
                Rc::clone(&self).retry_join(program.name.clone(), Some(program.clone())),
            )
            .detach();
        }
        let (state, disk) = (&self.state, WorkerThread::new("curia-wan-file"));
        let (mut saved, mut saved_at) = (pool_file::content(state), Instant::now());
        loop {
            sleep_aligned(TICK).await;
            (state.pool()).reap(state.now(), state.options.reconnect_timeout);
            self.start_due_probes();
            if saved_at.elapsed() < PROBE_INTERVAL {
                continue;
            }
            saved_at = Instant::now();
            let content = pool_file::content(state);
            if content != saved {
                saved.clone_from(&content);
                let (disk, data_dir) = (Rc::clone(&disk), data_dir.clone());
                let save = async move {
                    let written = disk.run(move || pool_file::write(&data_dir, &content));
                    if let Err(why) = written.await.unwrap_or_else(|it| Err(it.to_string())) {
                        log::warn!(target: LOG, "{why}; after a restart, this server may need `curia join -wan`");
                    }
                };
                curia_runtime::spawn_local(save).detach();
            }
        }
    }

    /// Also after a success: the seed may be the only way to a datacenter whose servers have all moved.
    async fn retry_join(
        self: Rc<Self>,
        seed: String,
        program: Option<curia_config::join_program::JoinProgram>,
    ) {
        let interval = self.state.options.retry_interval;
        let (warnings, resolver) = (LogThrottle::new(interval), WorkerThread::new("curia-names"));
        let program =
            program.map(|it| [Rc::new(Seed::of_program("-retry-join-wan", &it, interval))]);
        loop {
            let joined = match &program {
                None => self.join_by(&resolver, &seed).await,
                Some(program) => {
                    look_up(program, PROBE_TIMEOUT).await;
                    self.join_any(program[0].addresses().unwrap_or_default())
                        .await
                }
            };
            match joined {
                Ok(_) => sleep(interval.max(PROBE_INTERVAL)).await,
                Err(why) => {
                    if warnings.admit(Instant::now()).is_some() {
                        log::warn!(target: LOG, "-retry-join-wan={seed}: {why}; retrying");
                    }
                    sleep(PROBE_INTERVAL).await;
                }
            }
        }
    }

    async fn join_by(&self, resolver: &Rc<WorkerThread>, name: &str) -> Joined {
        let name = name.to_owned();
        let addresses: Vec<SocketAddr> = match name.parse() {
            Ok(address) => vec![address],
            Err(_) => {
                let resolved = resolver.run(move || resolve(&name)).await.flatten();
                resolved.map_err(|why| format!("cannot be resolved: {why}"))?
            }
        };
        self.join_any(addresses).await
    }

    async fn join_any(&self, mut addresses: Vec<SocketAddr>) -> Joined {
        // A server listens at Consul's gossip port only if it was told to.
        let by_gossip = addresses.iter().filter(|it| it.port() == WAN_GOSSIP_PORT);
        let usual = by_gossip.map(|it| SocketAddr::new(it.ip(), SERVER_PORT));
        addresses.extend(usual.collect::<Vec<_>>());
        let mut result = Err("cannot be resolved".to_owned());
        let (mut waiting, mut attempts) = (addresses.into_iter(), Vec::new());
        loop {
            // The next address is tried when an attempt has ended, or after a tick.
            attempts.extend(waiting.next().map(|it| Box::pin(self.join_at(it))));
            if attempts.is_empty() {
                return result;
            }
            let ended = poll_fn(|cx| {
                let polled = attempts.iter_mut().enumerate();
                let mut polled =
                    polled.map(|(at, it)| it.as_mut().poll(cx).map(|joined| (at, joined)));
                polled.find(Poll::is_ready).unwrap_or(Poll::Pending)
            });
            let Some((at, joined)) = timer::timeout(TICK, ended).await else {
                continue;
            };
            drop(attempts.remove(at));
            match joined {
                Ok(Some(_)) => return joined,
                // A name may also have the addresses of this datacenter.
                _ => result = result.or(joined),
            }
        }
    }

    /// Waits until the server at `address` lists this one, which it does after a probe of its own.
    async fn until_listed(&self, address: SocketAddr) {
        let mut link = None;
        while let Ok((report, _)) = self.exchange(address, None, &mut link).await
            && !report
                .alive
                .iter()
                .any(|(name, _)| *name == self.state.own.name)
        {
            sleep(LISTED_POLL).await;
        }
    }

    async fn join_at(&self, address: SocketAddr) -> Joined {
        let own = self.report()?.server;
        let exchanged = self.exchange(address, None, &mut None).await;
        let (report, round_trip) =
            exchanged.map_err(|why| format!("cannot join the server at {address}: {why}"))?;
        let name = &report.server.name;
        if name.datacenter != own.name.datacenter {
            return self
                .admit(address, report, round_trip)
                .map(|_| Some(address));
        }
        match report.server.cluster == own.cluster {
            true => Ok(None),
            false => Err(format!(
                "server {name} is in another cluster with this datacenter's name; give each cluster its own"
            )),
        }
    }

    /// The node names and addresses of the peer set, and the cluster id.
    fn peers(&self) -> Option<(Vec<(String, SocketAddr)>, String)> {
        self.greeter.directory.with(|directory| {
            let system = directory.system()?;
            let members = system.members.iter();
            let peers = members.filter_map(|it| Some((it.name.clone(), it.address.parse().ok()?)));
            Some((peers.collect(), system.cluster_id.to_string()))
        })
    }

    fn report(&self) -> Result<WanReport, String> {
        if !self.state.options.enabled {
            return Err(DISABLED.to_owned());
        }
        let peers = self
            .peers()
            .filter(|_| self.greeter.directory.refusal().is_none());
        let (peers, cluster) =
            peers.ok_or("this server is in no cluster; form or join one before joining the WAN")?;
        let directory = &self.greeter.directory;
        let server = WanServer {
            cluster,
            epoch: directory.with(|known| known.system().map(|system| system.epoch)),
            ..self.state.own.clone()
        };
        let peers = peers.into_iter().map(|(node, _)| node).collect();
        Ok(self.state.pool().report(server, peers))
    }

    /// Answers a probe of another server.
    pub(super) fn probed(self: &Rc<Self>, theirs: &WanReport) -> Result<WanReport, Failure> {
        let checked = theirs.server.check_release().map_err(|why| why.to_string());
        let own = checked.and_then(|()| self.report());
        let own = own.map_err(|why| Failure::new(FailureKind::Refused, why))?;
        self.state.pool().probed_by(theirs);
        let is_new = !own
            .alive
            .iter()
            .any(|(name, _)| *name == theirs.server.name);
        // Beyond this, hints wait for the next tick, so that callers cannot start any number of dials.
        if is_new && self.targets.borrow().len() < HINTS_MAX {
            self.start_due_probes();
        }
        Ok(own)
    }

    fn start_due_probes(self: &Rc<Self>) {
        let (peers, _) = self.peers().unwrap_or_default();
        let wanted = self.state.pool().targets(&peers);
        let interval = PROBE_INTERVAL
            * (wanted.len() as u32)
                .div_ceil(PROBES_PER_INTERVAL_MAX)
                .max(1);
        let is_due = |target: &Target| target.probed_at.is_some_and(|at| at.elapsed() >= interval);
        let mut due = Vec::new();
        let mut targets = self.targets.borrow_mut();
        targets.retain(|address, target| wanted.contains_key(address) || !is_due(target));
        for (address, datacenter) in wanted {
            if targets.get(&address).is_none_or(is_due) {
                let (probed_at, link) = (None, None);
                let before = targets.insert(address, Target { probed_at, link });
                due.push((address, datacenter, before.and_then(|target| target.link)));
            }
        }
        // A task may start at once.
        drop(targets);
        for (address, datacenter, link) in due {
            curia_runtime::spawn_local(Rc::clone(self).probe(address, datacenter, link)).detach();
        }
    }

    async fn probe(
        self: Rc<Self>,
        address: SocketAddr,
        datacenter: String,
        mut link: Option<(Link, Hello)>,
    ) {
        let answered = self.exchange(address, Some(&datacenter), &mut link).await;
        let admitted = answered.and_then(|(report, round_trip)| {
            self.admit(address, report, round_trip).inspect_err(|why| {
                if self.refusals.admit(Instant::now()).is_some() {
                    log::warn!(target: LOG, "server refused: address={address} error={why}");
                }
            })
        });
        if let Err(why) = &admitted {
            if let Some((link, _)) = link.take() {
                link.close();
            }
            if let Some(name) = self.state.pool().silent(address) {
                log::warn!(target: LOG, "server failed: server={name} address={address} error={why}");
            }
        }
        let probed_at = Some(Instant::now());
        (self.targets.borrow_mut()).insert(address, Target { probed_at, link });
        if admitted == Ok(true) {
            self.start_due_probes();
        }
    }

    fn admit(&self, at: SocketAddr, report: WanReport, trip: Duration) -> Result<bool, String> {
        let (name, now) = (report.server.name.clone(), self.state.now());
        // The pool lacks this server, so it would admit the other side while no peer is alive.
        if name.datacenter == self.state.own.name.datacenter {
            let checked = report.server.check_epoch(&self.report()?.server);
            checked.map_err(|why| why.to_string())?;
        }
        let answered = self.state.pool().answered(at, report, trip, now);
        let is_new = answered.map_err(|why| why.to_string())?;
        if is_new {
            log::info!(target: LOG, "server joined: server={name} address={at}");
        }
        Ok(is_new)
    }

    /// Exchanges reports over `link`, which is dialled if there is none. Also returns the round trip.
    async fn exchange(
        &self,
        address: SocketAddr,
        datacenter: Option<&str>,
        link: &mut Option<(Link, Hello)>,
    ) -> Result<(WanReport, Duration), String> {
        let body = Bytes::from(curia_query::json(&self.report()?));
        let exchange = async {
            let (link, hello) = match link.take().filter(|(link, _)| link.is_usable()) {
                Some(open) => link.insert(open),
                None => link.insert(self.open(address, datacenter).await?),
            };
            let (request, sent) = (
                LinkRequest::internal(PROBE_ROUTE, body, true),
                Instant::now(),
            );
            let opened = curia_link::open(link, &request, request.body.clone().into()).await;
            let mut answer = opened.map_err(|failure| failure.message)?;
            let answer = answer.whole(limits::REPLY_BYTES_MAX).await;
            let report: WanReport =
                parse(&answer.map_err(|why| why.0)?).map_err(|failure| failure.message)?;
            let server = &report.server;
            // The greeting is what the transport has verified.
            if server.name.datacenter != hello.datacenter
                || server.cluster != hello.cluster_id.to_string()
            {
                return Err("its report contradicts its greeting".to_owned());
            }
            Ok((report, sent.elapsed()))
        };
        let late = || Err(format!("no answer within {PROBE_TIMEOUT:?}"));
        timer::timeout(PROBE_TIMEOUT, exchange)
            .await
            .unwrap_or_else(late)
    }

    /// Opens a link to a server of `datacenter`, or of any.
    async fn open(
        &self,
        at: SocketAddr,
        datacenter: Option<&str>,
    ) -> Result<(Link, Hello), String> {
        let own = LinkDetails {
            is_server: true,
            node: self.state.own.name.node.clone(),
            datacenter: self.state.own.name.datacenter.clone(),
        };
        let dialled = dial(&self.greeter, at, own).await;
        let (link, theirs) = dialled.map_err(|error| error.to_string())?;
        let hello = theirs.hello;
        match datacenter {
            Some(wanted) if wanted != hello.datacenter => Err(format!(
                "the server there is in datacenter {:?}, not {wanted}",
                hello.datacenter
            )),
            _ => Ok((link, hello)),
        }
    }
}

impl WanControl for Prober {
    fn dial<'a>(
        &'a self,
        address: SocketAddr,
        datacenter: &'a str,
        cluster: &'a str,
    ) -> LocalFuture<'a, Result<Link, String>> {
        Box::pin(async move {
            let (link, hello) = self.open(address, Some(datacenter)).await?;
            match hello.cluster_id.to_string() == cluster {
                true => Ok(link),
                false => Err("the server there is in another cluster".to_owned()),
            }
        })
    }

    fn join<'a>(&'a self, address: &'a str) -> LocalFuture<'a, Result<(), String>> {
        Box::pin(async move {
            let resolver = WorkerThread::new("curia-names");
            if let Some(joined) = self.join_by(&resolver, address).await?
                && timer::timeout(PROBE_TIMEOUT, self.until_listed(joined))
                    .await
                    .is_none()
            {
                log::warn!(
                    target: LOG,
                    "the server at {joined} does not list this one yet; see its log, and check that it reaches {}",
                    self.state.own.address
                );
            }
            Ok(())
        })
    }
}
