//! One executor of a server: the tasks that run on its thread.
//!
//! The first executor owns the ports, finds the cluster, runs the agent and distributes the connections. An executor
//! with a log runs the shards on that log, and the others only serve connections.

mod agent;
mod auto_reload;
mod client;
pub mod dns;
mod hello;
mod http_connections;
mod leader_tasks;
mod lifecycle;
mod logs;
mod own_address;
mod reconfigure;
mod shards;
mod shutdown;

use std::{
    cell::{Cell, OnceCell, RefCell},
    rc::Rc,
    sync::{Arc, mpsc},
};

use curia_cluster::identity::DataDir;
use curia_config::{AgentConfig, changes::InForce};
use curia_datapath::{
    driver::{event_loop::EventLoop, status::StatusCache},
    link_routes::InternalRoutes,
    routing::{
        agent_rpc::AgentRpc, any_router::AnyRouter, client_router::ClientRouter, process::Process,
        router::Router, upstream::Upstream,
    },
    rpc::{
        listener::{Phase, RpcListener},
        upgrade,
    },
    services,
    transport::{
        connection_limit::Clients,
        cross_core::{ChannelEnds, CoreChannels},
        greeter::Greeter,
        peers::PeerPool,
    },
};
use curia_gateway::{ServerInfo, metrics::Counted};
use curia_http::HttpService;
use curia_link::wan::Wan;
use curia_membership::hold;
use curia_runtime::{
    accept::{Acceptor, accept, accept_clients},
    fd_limit::{self, Descriptor},
    latch::Latch,
    notify::Signal,
    reactor,
    worker_thread::WorkerThread,
};
use curia_state::records::ConfigEntry;
use futures_lite::FutureExt;
use hello::{greeter, own};
use socket2::Socket;
use wire::{PeerSet, ShardId};

use crate::{
    reload::Reload,
    signals::Signals,
    startup::{
        acl_mode::ModeFile,
        bootstrap::BootstrapState,
        connector::Connector,
        error::StartError,
        host,
        recover::{ExecutorSpec, Opened},
        systemd,
    },
    wan::{probes::Prober, routes::WanRoutes},
};

/// A connection from the standby to the agent, and the address of the client that it is for.
pub(crate) type Relayed = (Socket, Option<std::net::SocketAddr>);

/// Where a server listens.
pub struct Listeners {
    /// For servers and native clients: the server port, and the gossip port where there is one.
    pub server: Vec<std::net::TcpListener>,
    /// For HTTP.
    pub http: Vec<Socket>,
    /// For DNS.
    pub dns: Vec<curia_dns::Listener>,
    /// For HTTPS.
    pub https: Vec<Socket>,
    /// After a standby: the connections on which it relays the requests of its last clients.
    pub relayed: Option<mpsc::Receiver<Relayed>>,
}

/// One executor of a server.
pub struct Executor {
    /// The configuration at the start. Reloaded settings are stored where they take effect.
    config: AgentConfig,
    reload: Arc<Reload>,
    /// The last reloaded configuration that was applied here.
    reloaded: RefCell<Option<Arc<InForce>>>,
    /// The feature level that this configuration holds.
    held_level: Cell<Option<u32>>,
    /// HTTP connections by client; only the first executor counts.
    clients: Clients,
    /// The executor that gets the HTTP connections which this one gives up.
    shed_to: Cell<u16>,
    /// Only one executor has it.
    dns: RefCell<Option<Rc<curia_dns::DnsService>>>,
    place: ExecutorSpec,
    core_channels: Rc<CoreChannels>,
    calls: Rc<AgentRpc>,
    event_loop: Rc<EventLoop>,
    /// The way to the shards. Like `event_loop` and `port`, it is idle on a client agent.
    router: Router,
    /// What the HTTP API, DNS and anti-entropy use.
    gateway: AnyRouter,
    service: HttpService<AnyRouter>,
    greeter: Greeter,
    port: Rc<RpcListener>,
    link_routes: Rc<InternalRoutes>,
    prober: Rc<Prober>,
    /// What this server knows while it has no cluster; only the first executor uses it.
    bootstrap_state: Rc<BootstrapState>,
    /// On the other executors: the system shard's peer set, once the first executor says to serve.
    cluster: RefCell<PeerSet>,
    has_cluster: Latch,
    /// The config entries that the configuration in force names.
    entries: Rc<RefCell<Vec<ConfigEntry>>>,
    /// What `auto_reload_config` watches; `reconfigured` rings when it is set.
    watched_paths: RefCell<Vec<std::path::PathBuf>>,
    reconfigured: Signal,
    /// Reads the configuration's files.
    reloader: Rc<WorkerThread>,
    stopping: Latch,
    /// Only on a client agent.
    connector: OnceCell<Connector>,
    /// The fatal error of another executor.
    failure: RefCell<Option<StartError>>,
    has_failed: Latch,
}

impl Executor {
    /// The executor that this runs on.
    pub fn new(
        config: AgentConfig,
        reload: Arc<Reload>,
        place: ExecutorSpec,
        status_cache: &StatusCache,
        ends: ChannelEnds,
    ) -> Result<Rc<Self>, StartError> {
        let woken = Signal::default();
        let ring = reactor::start(ends.bell(), woken.clone());
        let ring =
            ring.map_err(|error| StartError::explained(host::io_uring_error(&error), error))?;
        let core_channels = CoreChannels::new(ends);
        let greeter = greeter(&config, &place, core_channels.index(), status_cache.clone());
        let peers = PeerPool::new(greeter.clone(), place.logs.clone());
        // A server that rejoins after it has left must not become a founder of another cluster.
        let may_inherit = !config.membership.read_replica && place.departure.is_none();
        let bootstrap_state =
            BootstrapState::new(own(&config, &place), may_inherit, place.departure.clone());
        bootstrap_state.publish_to(status_cache.clone());
        let event_loop = EventLoop::new(
            ring,
            Rc::clone(&core_channels),
            peers,
            status_cache.clone(),
            place.logs.clone(),
            config.crossing_batch_max,
        );
        let info = server_info(&config, &place, status_cache);
        let calls = AgentRpc::new(Rc::clone(&core_channels));
        let prober = Prober::new(Arc::clone(&place.wan), greeter.clone());
        let process = Process::new(
            Rc::clone(&event_loop),
            Rc::clone(&calls),
            info,
            Arc::clone(&place.audit),
        );
        let wan = Wan::new(Arc::clone(&place.wan), prober.clone());
        let router = Router::new(Rc::clone(&process), wan);
        let gateway = if config.is_client {
            let upstream = Upstream::new(Arc::clone(&place.tokens), config.rpc_hold_timeout);
            AnyRouter::Client(ClientRouter::new(Rc::clone(&process), upstream))
        } else {
            AnyRouter::Server(router.clone())
        };
        let service = services::http_service(
            &gateway,
            config.http,
            curia_admin::answer,
            Arc::clone(&place.audit),
            core_channels.index(),
        );
        let forming = Phase::Forming(bootstrap_state.clone());
        let link_routes = Rc::new(InternalRoutes {
            router: router.clone(),
            service: service.clone(),
            acl_resolver: service.acl_resolver(),
            wan: Rc::new(WanRoutes {
                router: router.clone(),
                service: service.clone(),
                acl_resolver: service.acl_resolver(),
                prober: Rc::clone(&prober),
            }),
        });
        core_channels.provide(&link_routes);
        let executor = Self {
            port: RpcListener::new(
                forming,
                greeter.clone(),
                Rc::clone(&core_channels),
                Arc::clone(&place.fronts),
            ),
            link_routes,
            clients: Clients::new(config.http.client_connections_max),
            entries: Rc::new(RefCell::new(config.config_entries.clone())),
            watched_paths: RefCell::new(config.watched_paths.clone()),
            reloader: WorkerThread::new("curia-reload"),
            reconfigured: Signal::default(),
            held_level: Cell::new(hold::level(&config.node_meta)),
            config,
            reload,
            reloaded: RefCell::default(),
            shed_to: Cell::new(0),
            dns: RefCell::default(),
            place,
            core_channels,
            calls,
            event_loop,
            router,
            gateway,
            service,
            greeter,
            prober,
            bootstrap_state,
            cluster: RefCell::default(),
            has_cluster: Latch::default(),
            stopping: Latch::default(),
            connector: OnceCell::new(),
            failure: RefCell::default(),
            has_failed: Latch::default(),
        };
        executor.configure_http(&executor.config);
        (executor.service).serve_native_with(upgrade::service(&executor.gateway, &executor.port));
        let executor = Rc::new(executor);
        let control = lifecycle::WeakExecutor(Rc::downgrade(&executor));
        process.set_control(Box::new(control));
        executor.core_channels.provide(&executor);
        executor.event_loop.connect(woken);
        Ok(executor)
    }

    /// Runs the first executor until the server stops or fails.
    pub async fn run_first(
        self: Rc<Self>,
        data: DataDir,
        listeners: Listeners,
        signals: Signals,
    ) -> Result<(), StartError> {
        self.greet();
        let mode = self.event_loop.status_cache.replicated_acl_mode();
        let mode_file = ModeFile::new(&self.place.path, self.config.acl.mode(), mode);
        curia_runtime::spawn_local(Arc::clone(self.event_loop.status_cache.meter().meters()).run())
            .detach();
        if !self.config.is_client {
            self.event_loop.status_cache.record_activity();
        }
        self.start_agent();
        let (to, dns) = (self.place.fronts.for_dns(), listeners.dns);
        let started = (self.core_channels).ask(to, |executor: Rc<Self>| {
            Box::pin(async move { executor.start_dns(dns) })
        });
        started.await.transpose()?;
        for server in listeners.server {
            let server_port = Rc::clone(&self.port);
            let server = Acceptor::new(server).map_err(StartError::of)?;
            let meter = self.event_loop.status_cache.meter().clone();
            curia_runtime::spawn_local(accept(server, move |socket| {
                meter.count(Counted::Connection);
                Rc::clone(&server_port).spawn(socket);
            }))
            .detach();
        }
        let service = self.service.clone();
        let make_room = move |socket: &Socket| service.make_room_for(socket);
        for listener in listeners.http {
            let listener = Acceptor::new(listener).map_err(StartError::of)?;
            let executor = Rc::clone(&self);
            let refuse = move |socket| match fd_limit::suffice_for_one_request(&socket) {
                true => executor.accept_http(socket, Descriptor::Reserved),
                false => executor.service.refuse_at_once(&socket),
            };
            let executor = Rc::clone(&self);
            let serve = move |socket| executor.accept_http(socket, Descriptor::Ordinary);
            curia_runtime::spawn_local(accept_clients(listener, serve, make_room.clone(), refuse))
                .detach();
        }
        for listener in listeners.https {
            let listener = Acceptor::new(listener).map_err(StartError::of)?;
            let executor = Rc::clone(&self);
            let serve = move |socket| executor.accept_https(socket, Descriptor::Ordinary);
            let executor = Rc::clone(&self);
            let refuse = move |socket| {
                if fd_limit::suffice_for_one_request(&socket) {
                    executor.accept_https(socket, Descriptor::Reserved);
                }
            };
            curia_runtime::spawn_local(accept_clients(listener, serve, make_room.clone(), refuse))
                .detach();
        }
        let _relaying = (listeners.relayed)
            .map(|relayed| curia_runtime::spawn_local(Rc::clone(&self).serve_relayed(relayed)));
        curia_runtime::spawn_local(Rc::clone(&self.greeter.security).warn_of_expiry()).detach();
        curia_runtime::spawn_local(Rc::clone(&self).stop_on(signals.stop, signals.was_interrupted))
            .detach();
        let _reloading = curia_runtime::spawn_local(Rc::clone(&self).reload_on(signals.reload));
        let _balancing = curia_runtime::spawn_local(Rc::clone(&self).balance_http());
        let _watching = curia_runtime::spawn_local(Rc::clone(&self).reload_on_change());
        let _testing = curia_runtime::spawn_local(Rc::clone(&self).watch_own_address());
        let _sending = curia_runtime::spawn_local(Rc::clone(&self).send_metrics());
        let _reporting = curia_runtime::spawn_local(Rc::clone(&self).report_ready());
        let result = match &self.gateway {
            AnyRouter::Client(router) => self.serve_as_client(router, mode_file).await,
            AnyRouter::Server(_) => {
                let _storing = curia_runtime::spawn_local(mode_file.keep());
                self.join_and_serve(data).or(self.stopped()).await
            }
        };
        self.enter(|_| Phase::Stopping);
        if let Some(agent) = self.calls.agent() {
            agent.after_sync().await;
        }
        (self.core_channels).run_on_others(|other: Rc<Self>| other.stop());
        if result.is_ok() {
            log::info!(target: "agent", "shutdown complete");
        }
        result
    }

    /// Runs another executor until the first one stops it.
    pub async fn run_worker(self: Rc<Self>) {
        let _balancing = curia_runtime::spawn_local(Rc::clone(&self).balance_http());
        let serving = async {
            let index = self.core_channels.index();
            (self.has_cluster.wait().or(self.stopping.wait())).await;
            if index >= self.place.logs() || !self.has_cluster.is_set() {
                self.serve_connections_only().await;
                return Ok(());
            }
            let system = self.cluster.take();
            let opened = Opened::recover(&self.config, &self.place, index, &system)?;
            self.serve_shards(opened, &system, true).await
        };
        if let Err(why) = serving.or(self.stopped()).await {
            self.core_channels.run_on(0, |first: Rc<Self>| {
                first.failure.replace(Some(why));
                first.has_failed.set();
            });
        }
    }

    /// Changes the phase of the server port on every executor.
    fn enter(&self, phase: fn(&Self) -> Phase) {
        self.port.enter(phase(self));
        (self.core_channels).run_on_others(move |other: Rc<Self>| other.port.enter(phase(&other)));
    }

    async fn send_metrics(self: Rc<Self>) {
        curia_admin::send_metrics(services::http_context(&self.service)).await;
    }

    async fn report_ready(self: Rc<Self>) {
        let has_leader = || match &self.gateway {
            AnyRouter::Server(_) => {
                let leader = self.event_loop.leader(ShardId(0));
                leader.here || leader.server.is_some()
            }
            AnyRouter::Client(router) => router.upstream().is_admitted(),
        };
        systemd::report_ready(has_leader, || self.stopping.is_set()).await;
    }

    fn greet(&self) {
        let http: Vec<String> = self
            .config
            .http_addresses
            .iter()
            .map(|a| a.to_string())
            .collect();
        let http = match http.is_empty() {
            true => "disabled".to_owned(),
            false => http.join(","),
        };
        let ui = self.config.ui_url();
        let ui = ui.map_or(String::new(), |url| format!(" ui={url}"));
        let server = match self.config.is_client {
            true => "false".to_owned(),
            false => self.config.server_bind.to_string(),
        };
        log::info!(
            target: "agent",
            "curia {} has started: node={} node_id={} datacenter={} server={server} http={http}{ui} executors={} data_dir={}",
            env!("CARGO_PKG_VERSION"), self.config.node_name, self.place.identity.node_id, self.config.datacenter,
            self.core_channels.count(), self.place.path.display(),
        );
        // Containers and their tests wait for exactly this line.
        log::info!(target: "agent", "Consul agent running!");
        if self.config.data_dir == curia_config::DataDir::Temporary {
            log::info!(target: "agent", "Development mode: all data is temporary, and is deleted when the agent stops");
            if let Some(url) = self.config.ui_url() {
                log::info!(target: "agent", "The dashboard is at {url}");
            }
        }
    }
}

fn server_info(
    config: &AgentConfig,
    place: &ExecutorSpec,
    status_cache: &StatusCache,
) -> ServerInfo {
    ServerInfo {
        node_name: config.node_name.clone(),
        node_id: place.identity.node_id.clone(),
        protection: crate::startup::cluster_key::protection(config),
        datacenter: config.datacenter.clone(),
        primary_datacenter: config.primary_datacenter.clone(),
        server_address: config.server_advertise.to_string(),
        bind_ip: Some(config.server_bind.ip()),
        wan_advertise: config.wan_advertise,
        node_meta: config.node_meta.clone(),
        http_address: config
            .http_address()
            .map(|address| address.to_string())
            .unwrap_or_default(),
        https_addresses: config.security.https_addresses.clone(),
        dns_addresses: config.dns.addresses.clone(),
        dns_domains: config.dns.domains.as_slice().into(),
        bootstrap: config.bootstrap,
        autopilot: config.autopilot.clone(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        revision: option_env!("CURIA_REVISION").unwrap_or_default().to_owned(),
        shards: 1,
        depths: wire::Depths::NONE,
        executors: config.executors,
        hold: config.rpc_hold_timeout,
        acl: config.acl.clone(),
        replicated_acl_mode: Arc::clone(status_cache.replicated_acl_mode()),
        owner_key: place.owner_key.clone(),
        is_client: config.is_client,
        read_replica: config.membership.read_replica,
        tokens: Some(Arc::clone(&place.tokens)),
        token_lookups: Arc::clone(&place.token_lookups),
        data_dir: place.path.clone(),
        dev_mode: config.dev,
        telemetry: config.telemetry.clone(),
        buckets: Arc::clone(&place.buckets),
        events: Arc::clone(status_cache.events()),
    }
}
