//! Starts a server from a validated configuration, and stops it again.
//!
//! ```text
//! host ─ directory and lock ─ ports ─ executors ─┬─ no cluster yet: form or find one   (executor)
//!                                                ├─ recover the log, repair it         (recover)
//!                                                └─ open the shards ─ serve ─ signal ─ stop
//! ```
//!
//! The ports are open from the start: until the server can serve, they answer with the reason.

use std::{
    fs::DirBuilder,
    net::{SocketAddr, TcpListener},
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
    sync::Arc,
    thread::JoinHandle,
};

use curia_cluster::identity::DataDir;
use curia_config::{AgentConfig, DataDir as WhereData, HttpAddress, changes::Source};
use curia_datapath::{
    driver::status::StatusCache,
    transport::{
        cross_core::{ChannelEnds, mesh},
        fronts::Fronts,
        greeter::SharedDirectory,
    },
};
use curia_gateway::audit::AuditLog;
use curia_http::{
    UnixSocketFile, bind_after_others, bind_after_predecessor, listen_after_predecessor,
};
use curia_io::{private, random::random_u64};
use curia_membership::{Directory, clients::KNOWN_SERVERS_FILE};
use curia_registry::{owner_key::OwnerKey, tokens::Tokens};
use rustix::process::{Resource, getrlimit};

use crate::{
    executor::{Executor, Listeners, dns::listen_for_dns},
    reload::Reload,
    signals::Signals,
    standby,
    startup::{
        acl_mode, cluster_key,
        error::{Context, StartError},
        executors::{self, Worker},
        host, https, logs,
        outage::apply_peers_file,
        recover::ExecutorSpec,
        rejoin,
    },
    wan::pool_file,
    watch_handlers::Watches,
};

/// Runs a server until it is signalled; `source` reads its configuration again. The error is one
/// sentence for the operator.
pub fn run_agent(
    mut config: AgentConfig,
    signals: Signals,
    source: Source,
) -> Result<(), StartError> {
    let descriptors = getrlimit(Resource::Nofile);
    let mut choice = host::prepare(logs::executors_max(&config), config.io_backend)?;
    let mut as_read = config.clone();
    let temporary = TemporaryDir::for_config(&config)?;
    let path = match (&config.data_dir, &temporary) {
        (WhereData::At(path), _) => path.clone(),
        (WhereData::Temporary, Some(temporary)) => temporary.0.clone(),
        (WhereData::Temporary, None) => unreachable!("a temporary directory was made"),
    };
    let source = Arc::new(source);
    let (mut ports, mut closed_ports) = (None, Vec::new());
    if let Some(record) = standby::record(&config, &path)? {
        https::serve_watches(&mut config, &path);
        let _pid_file = PidFile::write(config.pid_file.as_deref())?;
        standby::check_ports(&config)?;
        if !standby::await_ports(&config, &signals.stop) {
            return Ok(());
        }
        let (listeners, _) = ports.insert(listen(&mut config, &mut closed_ports)?);
        standby::require_dns(&as_read.dns.addresses, &config.dns.addresses)?;
        let setup = standby::Setup::new(&config, &path, listeners, &signals, &source)?;
        let Some(switched) = setup.run(record, choice.clone())? else {
            return Ok(());
        };
        listeners.relayed = Some(switched.relayed);
        if let Some(reloaded) = switched.reloaded {
            config.reload(reloaded.clone());
            as_read.reload(reloaded);
        }
    }
    standby::release_read_capability()?;
    let mut data = open_data_dir(&path, &config, logs::guess(&config))?;
    data.hold_until_exit()
        .context(format_args!("-data-dir: {}", path.display()))?;
    if config.is_client && data.identity().cluster_id.is_some() {
        return Err(StartError::from(format!(
            "-data-dir: {} holds the data of a server; add -server, or give this client agent another -data-dir",
            path.display()
        )));
    }
    // Before a busy port can end a first start, after which the directory would look like one of release 0.9.
    let stored_acl_mode = acl_mode::load(data.path(), config.acl.mode())?;
    let departure = rejoin::prepare(&mut data, &mut config).context("-data-dir")?;
    if temporary.is_none() && !config.is_client {
        host::check_file_system(&path);
    }
    let log_count = logs::prepare(&mut data, &mut config);
    https::serve_watches(&mut config, data.path());
    let (listeners, _socket_files) =
        ports.map_or_else(|| listen(&mut config, &mut closed_ports), Ok)?;
    https::warn_of_exposure(&config);
    cluster_key::store(&config, data.path())?;
    cluster_key::announce(&config, data.path());
    let _pid_file = PidFile::write(config.pid_file.as_deref())?;
    let watches = Watches::start(&config, descriptors).context("watches: cannot start a thread")?;
    let (audit, audit_writer) = AuditLog::new(data.path(), config.executors);
    audit
        .configure(config.audit.as_ref())
        .context("audit: cannot start a thread")?;
    let reload = Reload::new(
        as_read,
        data.path().to_owned(),
        Box::new(move || source()),
        watches.clone(),
        Arc::clone(&audit),
    );
    reload.ignored().closed_ports = closed_ports;
    let status_cache = StatusCache::new(config.acl.enabled, config.executors);
    let replicated_acl_mode = status_cache.replicated_acl_mode();
    if let Some(record) = stored_acl_mode {
        replicated_acl_mode.learn(record, false);
    }
    let has_acls = config.acl.enabled || replicated_acl_mode.is_enabled();
    let event_file = (!config.is_client).then(|| status_cache.events().persist(data.path()));
    let event_file = (event_file.transpose()).context("cannot start a thread")?;
    let mut ends = mesh(config.executors)
        .context("cannot make an eventfd")?
        .into_iter();
    let first = ends
        .next()
        .ok_or("at least one is needed")
        .context("-executors=0")?;
    let token_lookups = Arc::default();
    let directory = Directory::new(data.identity().server_id(), random_u64());
    let directory = SharedDirectory::new(directory)
        .invalidating(Arc::clone(&token_lookups))
        .sharing(Arc::clone(replicated_acl_mode));
    let place = ExecutorSpec {
        path: data.path().to_owned(),
        identity: data.identity().clone(),
        departure,
        last_served: crate::startup::last_served::LastServed::read(data.path()),
        tokens: Tokens::open(
            data.path(),
            config.acl.tokens.clone(),
            has_acls && config.acl.enable_token_persistence,
        )
        .context(format_args!("-data-dir: {}", data.path().display()))?,
        buckets: Arc::default(),
        memory: Arc::new(crate::startup::memory::MemoryLimit::find(
            &config,
            data.path(),
        )?),
        fronts: Arc::new(Fronts::new(
            config.executors,
            log_count.clone(),
            config.executors_chosen,
        )),
        logs: log_count,
        native_requests: Default::default(),
        token_lookups,
        owner_key: owner_key(&config, data.path()),
        audit,
        wan: Arc::new(pool_file::open(
            &config,
            &data.identity().node_id,
            data.path(),
            Arc::clone(replicated_acl_mode),
        )),
        directory,
    };
    if !config.is_client {
        apply_peers_file(&config, &place)?;
    }
    // The executors of a new server are pinned once it has joined.
    let is_pinned = place.identity.cluster_id.is_some() && logs::are_pinned(&config, place.logs());
    let (executor, workers) =
        choice.attempt(|backend| executors::make_all(config.executors, is_pinned, backend))?;
    choice.log();
    let workers: Vec<_> = ends
        .zip(workers)
        .map(|(ends, worker)| start_worker(&config, &reload, &place, &status_cache, ends, worker))
        .collect();
    watches.run(config.watches.clone());
    let main_config = config.clone();
    let result = executor.run(async move {
        let executor = Executor::new(main_config, reload, place, &status_cache, first)?;
        executor.run_first(data, listeners, signals).await
    });
    if result.is_ok() {
        for worker in workers {
            // A worker's failure has been logged, and has ended the first executor.
            let _ = worker.join();
        }
    }
    watches.end();
    drop(event_file);
    drop(audit_writer);
    drop(temporary);
    result
}

/// A server's new key. On a full disk the last one stays, because a backup is needed most there.
fn owner_key(config: &AgentConfig, data_dir: &Path) -> Option<OwnerKey> {
    if config.is_client {
        return None;
    }
    let key = OwnerKey::create(data_dir).or_else(|error| OwnerKey::read(data_dir).or(Err(error)));
    key.inspect_err(|error| {
        log::warn!(
            target: "agent.acl",
            "cannot write owner.key in -data-dir: {error}; with ACLs, this server gives no archive without a leader"
        );
    })
    .ok()
}

/// Opens the data directory. Its datacenter is fixed only once the agent has joined a cluster.
fn open_data_dir(path: &Path, config: &AgentConfig, logs: u16) -> Result<DataDir, StartError> {
    let open = |datacenter: &str| DataDir::open(path, config.node_id, datacenter, logs);
    let wanted = &config.datacenter;
    let identity = DataDir::peek(path).ok();
    let Some(old) = identity.filter(|it| it.datacenter != *wanted && it.cluster_id.is_none())
    else {
        return open(wanted).context("-data-dir");
    };
    let mut data = open(&old.datacenter).context("-data-dir")?;
    let known_servers = path.join(KNOWN_SERVERS_FILE);
    if known_servers.try_exists().unwrap_or(true) {
        return Err(StartError::from(format!(
            "-datacenter={wanted}: this agent has joined a cluster in datacenter {}; correct -datacenter, or \
             delete {} to move the agent",
            old.datacenter,
            known_servers.display()
        )));
    }
    data.change_datacenter(wanted).context("-data-dir")?;
    log::info!(target: "agent", "this agent has no cluster, and changes its datacenter from {} to {wanted}", old.datacenter);
    Ok(data)
}

/// Binds every port and socket of the configuration, and replaces port 0 by the chosen port.
/// Adds to `closed` the keys of configured ports that the agent must do without.
fn listen(
    config: &mut AgentConfig,
    closed: &mut Vec<&'static str>,
) -> Result<(Listeners, Vec<UnixSocketFile>), StartError> {
    let mut listeners = Listeners {
        server: Vec::new(),
        http: Vec::new(),
        dns: Vec::new(),
        https: https::listen(config)?,
        relayed: None,
    };
    if config.listens_for_servers() {
        let server = bind_after_predecessor(config.server_bind, "-bind, -server-port")
            .map_err(StartError::of)?;
        listeners.server.push(server);
    }
    let mut files = Vec::new();
    let wildcard = config
        .http_addresses
        .iter()
        .find_map(|address| match address {
            HttpAddress::Tcp(any) if any.ip().is_unspecified() && any.port() != 0 => Some(*any),
            _ => None,
        });
    for address in &mut config.http_addresses {
        match address {
            // A wildcard's socket has its port at every address of both families.
            HttpAddress::Tcp(address)
                if wildcard.is_some_and(|any| any != *address && any.port() == address.port()) => {}
            HttpAddress::Tcp(address) => {
                let http = bind_after_predecessor(*address, "-client, -http-port")
                    .map_err(StartError::of)?;
                // For port 0, logs and clients get the port that the kernel chose.
                address.set_port(http.local_addr().map_err(StartError::of)?.port());
                listeners.http.push(http.into());
            }
            HttpAddress::Unix(path) => {
                let (http, file) =
                    listen_after_predecessor(path, &config.unix_sockets).map_err(StartError::of)?;
                listeners.http.push(http);
                files.push(file);
            }
        }
    }
    let wan_port = config
        .wan
        .port
        .filter(|port| Some(*port) != config.gossip_port);
    for (port, key, flag) in [
        (config.gossip_port, "ports.serf_lan", "-serf-lan-port"),
        (wan_port, "ports.serf_wan", "-serf-wan-port"),
    ] {
        if let Some(port) = port.filter(|_| !config.is_client) {
            match listen_for_gossip(config, port, flag) {
                Some(listener) => listeners.server.push(listener),
                None => closed.push(key),
            }
        }
    }
    let wanted = config.dns.addresses.len();
    listeners.dns = listen_for_dns(config);
    if config.dns_chosen && listeners.dns.len() < wanted {
        closed.push("ports.dns");
    }
    Ok((listeners, files))
}

/// The server port also answers at the gossip port, for servers that join by it, but only if that port
/// was configured. The default gossip port is left to a Consul agent that this machine may run, and a
/// server that joins by it finds this one anyway (`startup::discovery`). A port in use does not fail the
/// start.
fn listen_for_gossip(config: &AgentConfig, port: u16, flag: &'static str) -> Option<TcpListener> {
    let address = SocketAddr::new(config.server_bind.ip(), port);
    match bind_after_others(address, flag) {
        Ok(listener) => Some(listener),
        Err(error) => {
            let server = config.server_bind;
            log::warn!(
                target: "agent.server",
                "{error}; going on without it: other servers can join this one at {server} only"
            );
            None
        }
    }
}

/// Runs an executor other than the first.
fn start_worker(
    config: &AgentConfig,
    reload: &Arc<Reload>,
    place: &ExecutorSpec,
    status_cache: &StatusCache,
    ends: ChannelEnds,
    worker: Worker,
) -> JoinHandle<()> {
    let (config, reload, place) = (config.clone(), Arc::clone(reload), place.clone());
    let status_cache = status_cache.for_executor(ends.index());
    worker.run(move |executor| {
        executor.run(async move {
            match Executor::new(config, reload, place, &status_cache, ends) {
                Ok(executor) => executor.run_worker().await,
                Err(why) => {
                    // The first executor waits for this one, and nothing has begun yet.
                    log::error!(target: "agent", "{why}");
                    log::logger().flush();
                    std::process::exit(1);
                }
            }
        });
    })
}

/// A data directory for `-dev`, removed at the end.
struct TemporaryDir(PathBuf);

impl TemporaryDir {
    fn for_config(config: &AgentConfig) -> Result<Option<Self>, StartError> {
        if config.data_dir != WhereData::Temporary {
            return Ok(None);
        }
        let made = Self::create_in(&std::env::temp_dir());
        // A container with a read-only root file system may have no writable directory but its `-data-dir`.
        let made = match &config.dev_data_dir {
            Some(data_dir) => made.or_else(|_| {
                std::fs::create_dir_all(data_dir).context(data_dir.display())?;
                Self::create_in(data_dir)
            }),
            None => made,
        };
        let remedy = "-dev needs a writable directory: name one with -data-dir or TMPDIR";
        made.map(Some).map_err(|error| error.remedy(remedy))
    }

    fn create_in(parent: &Path) -> Result<Self, StartError> {
        let path = parent.join(format!("curia-dev-{:016x}", random_u64()));
        // Not recursive, so that a directory that another user has put there is refused.
        DirBuilder::new()
            .mode(private::DIR_MODE)
            .create(&path)
            .context(path.display())?;
        Ok(Self(path))
    }
}

impl Drop for TemporaryDir {
    fn drop(&mut self) {
        if let Err(error) = std::fs::remove_dir_all(&self.0) {
            log::warn!(target: "agent", "{}: {error}; remove it by hand", self.0.display());
        }
    }
}

/// `-pid-file`, removed at the end.
struct PidFile(Option<PathBuf>);

impl PidFile {
    fn write(path: Option<&Path>) -> Result<Self, StartError> {
        if let Some(path) = path {
            std::fs::write(path, format!("{}\n", std::process::id()))
                .context(format_args!("-pid-file={}", path.display()))?;
        }
        Ok(Self(path.map(Path::to_owned)))
    }
}

impl Drop for PidFile {
    fn drop(&mut self) {
        if let Some(path) = &self.0 {
            // It may be gone already; nothing depends on it.
            let _ = std::fs::remove_file(path);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{error::Error, io};

    use super::*;

    #[test]
    fn a_failed_step_keeps_its_source_beside_its_text() {
        let error = PidFile::write(Some(Path::new("/dev/null/pid")))
            .err()
            .unwrap();
        let error = error.remedy("choose another");
        let source: &io::Error = error.source().unwrap().downcast_ref().unwrap();
        assert_eq!(source.kind(), io::ErrorKind::NotADirectory);
        assert_eq!(
            error.to_string(),
            format!("-pid-file=/dev/null/pid: {source}; choose another")
        );
    }
}
