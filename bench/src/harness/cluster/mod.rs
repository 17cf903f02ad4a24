//! Runs a cluster of one product on one machine or on several: starts, kills and restarts its servers.
//!
//! On one machine, each server is a real process with its own loopback address, its own data directory on the
//! measured disk, and its output in a file there. Ports are the same on every address, so a run
//! picks an address block of its own instead of guessing free ports.

pub(crate) mod client_agent;
pub mod consul;
pub mod curia;
pub mod etcd;
pub mod nats;
pub mod operator;
pub mod oxia;
pub mod pki;
pub mod secured;
mod server;
mod usage;
pub mod zookeeper;

use std::{
    fs,
    net::{Ipv4Addr, SocketAddr, SocketAddrV4},
    path::{Path, PathBuf},
    process::Command,
    sync::Arc,
    time::Duration,
};

use curia_harness::{Agent, flags, large_machine, poll};
pub use curia_harness::{PATIENCE as READY_MAX, network::own_network};
use curia_load::Outcome;
use secured::{Credentials, SERVER_NAME, Secured};
use server::Server;

use crate::{
    Context, Error, Result,
    harness::{
        guard::Scratch,
        http,
        remote::{Host, RemoteProcess},
    },
};

/// Timeout of one probe.
const PROBE_MAX: Duration = Duration::from_secs(2);
/// Most servers that fit into an address block beside the floor's.
pub const SERVERS_MAX: usize = 200;

/// Which product, and its executable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Product {
    /// This repository's server.
    Curia(PathBuf),
    /// Consul 1.7 or later.
    Consul(PathBuf),
    /// etcd 3.4 or later.
    Etcd(PathBuf),
    /// NATS 2.10 or later.
    Nats(PathBuf),
    /// Oxia; tried with 0.18.
    Oxia(PathBuf),
    /// ZooKeeper 3.6 or later: its jar file.
    ZooKeeper(PathBuf),
}

/// What one server says about its cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Status {
    /// Position of the leader it knows.
    pub leader: Option<usize>,
    /// Size of its peer set, where it says.
    pub members: Option<usize>,
    /// Its raft term, where it says.
    pub term: Option<u64>,
}

/// One server's place: fixed, whether it runs or not.
#[derive(Clone, Debug)]
pub struct Node {
    /// Position in the cluster, from 0.
    pub position: usize,
    /// Its address.
    pub ip: Ipv4Addr,
    /// Its data directory.
    pub data_dir: PathBuf,
    /// The token of the [`operator`]'s requests to it.
    pub token: Option<&'static str>,
}

impl Node {
    /// Its address with a port.
    pub fn at(&self, port: u16) -> SocketAddr {
        SocketAddrV4::new(self.ip, port).into()
    }

    /// Its name within the cluster.
    pub fn name(&self) -> String {
        format!("node-{}", self.position + 1)
    }

    /// Writes a file into its data directory, and returns the path.
    fn write_file(&self, name: &str, text: &str) -> Result<String> {
        let path = self.data_dir.join(name).display().to_string();
        fs::write(&path, text).context(|| format!("write {path}"))?;
        Ok(path)
    }
}

impl Product {
    /// Name for tables.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Curia(_) => "curia",
            Self::Consul(_) => "consul",
            Self::Etcd(_) => "etcd",
            Self::Nats(_) => "nats",
            Self::Oxia(_) => "oxia",
            Self::ZooKeeper(_) => "zookeeper",
        }
    }

    /// The executable.
    pub fn binary(&self) -> &Path {
        let (Self::Curia(binary)
        | Self::Consul(binary)
        | Self::Etcd(binary)
        | Self::Nats(binary)
        | Self::Oxia(binary)
        | Self::ZooKeeper(binary)) = self;
        binary
    }

    /// The first line of the executable's `--version`.
    pub fn version(&self) -> String {
        let program = match self {
            Self::ZooKeeper(jar) => zookeeper::program(jar, zookeeper::VERSION_CLASS),
            _ => vec![self.binary().into(), "--version".into()],
        };
        let output = Command::new(&program[0])
            .args(&program[1..])
            .env("CHECKPOINT_DISABLE", "1")
            .output();
        let text = output.map(|o| o.stdout).unwrap_or_default();
        match String::from_utf8_lossy(&text).lines().next() {
            Some(line) => line.into(),
            None => format!("{}, which does not answer --version", self.name()),
        }
    }

    /// Port that clients speak HTTP to, or the product's own protocol if it has no HTTP API.
    pub fn http_port(&self) -> u16 {
        match self {
            Self::Curia(_) | Self::Consul(_) => curia::HTTP_PORT,
            Self::Etcd(_) => etcd::CLIENT_PORT,
            Self::Nats(_) => nats::CLIENT_PORT,
            Self::Oxia(_) => oxia::CLIENT_PORT,
            Self::ZooKeeper(_) => zookeeper::CLIENT_PORT,
        }
    }

    /// Gives `agent` the program and the flags of this product's server at `node`.
    fn prepare(
        &self,
        agent: &mut Agent,
        node: &Node,
        founders: &[Node],
        curia: &curia::Flags,
    ) -> Result<()> {
        agent.data.clone_from(&node.data_dir);
        agent.program = vec![self.binary().into(), "agent".into()];
        agent.place(flags::server(
            founders.len(),
            founders.iter().map(|it| it.ip),
        ));
        match self {
            Self::Curia(_) => agent.flags.extend_from_slice(&curia.0),
            Self::Consul(_) => {
                agent.flags.extend(consul::flags());
                agent.env = vec![("CHECKPOINT_DISABLE".into(), "1".into())];
            }
            Self::Etcd(_) => {
                agent.program.truncate(1);
                agent.flags = etcd::flags(node, founders);
            }
            Self::Nats(_) => {
                agent.program.truncate(1);
                agent.flags = nats::configure(node, founders)?;
            }
            Self::Oxia(_) => {
                agent.program.truncate(1);
                agent.flags = oxia::arguments(node);
            }
            Self::ZooKeeper(jar) => {
                agent.program = zookeeper::program(jar, zookeeper::SERVER_CLASS);
                agent.flags = zookeeper::configure(node, founders)?;
            }
        }
        Ok(())
    }
}

/// Reads `--network 127.5.6`.
pub fn parse_network(text: &str) -> std::result::Result<[u8; 3], String> {
    let parts: Vec<u8> = text.split('.').filter_map(|p| p.parse().ok()).collect();
    match parts[..] {
        [127, b, c] if text.split('.').count() == 3 => Ok([127, b, c]),
        _ => Err(
            "three numbers that begin with 127, e.g. 127.7.1: servers get 127.7.1.1, .2, …".into(),
        ),
    }
}

/// Server processes and their data. Dropping it kills them and removes the data.
pub struct Cluster {
    product: Product,
    nodes: Vec<Node>,
    servers: Vec<Server>,
    /// Oxia's further process, which [`Self::wait_ready`] starts.
    coordinator: Option<Server>,
    flags: curia::Flags,
    arguments: Vec<String>,
    location: Location,
}

/// Where the servers of a cluster run.
enum Location {
    /// On this machine, with their data in this directory.
    Local(Scratch),
    /// On other hosts.
    Remote(Secured),
}

impl Cluster {
    /// Starts `servers` processes with fresh data under `data_dir`. They are not ready yet.
    pub fn start(
        product: Product,
        servers: usize,
        network: [u8; 3],
        data_dir: &Path,
        keep_data: bool,
    ) -> Result<Self> {
        let mut cluster = Self::new(product, servers, network, data_dir, keep_data)?;
        cluster.start_all(&curia::Flags::default())?;
        Ok(cluster)
    }

    /// Starts every server that does not run. From now on curia servers get `flags`; peers ignore them.
    pub fn start_all(&mut self, flags: &curia::Flags) -> Result<()> {
        self.flags = flags.clone();
        (0..self.nodes.len()).try_for_each(|position| self.start_server(position))
    }

    /// Like [`Self::start`], but starts no server.
    pub fn new(
        product: Product,
        servers: usize,
        network: [u8; 3],
        data_dir: &Path,
        keep_data: bool,
    ) -> Result<Self> {
        if servers == 0 || servers > SERVERS_MAX {
            return Err(Error::Usage(format!(
                "a cluster of {servers} servers: choose 1 to {SERVERS_MAX}"
            )));
        }
        let scratch = Scratch::create(data_dir, product.name(), keep_data)?;
        let [a, b, c] = network;
        let node = |position: usize| Node {
            position,
            ip: Ipv4Addr::new(a, b, c, position as u8 + 1),
            data_dir: scratch.path().join(format!("node-{}", position + 1)),
            token: None,
        };
        let nodes = Vec::from_iter((0..servers).map(node));
        let server = |node: &Node| {
            let binary = product.binary();
            let home = scratch.path();
            let agent = Agent::new(binary, home, &node.name(), node.ip.into(), Vec::new());
            Server::Local(agent)
        };
        Ok(Self {
            servers: nodes.iter().map(server).collect(),
            product,
            nodes,
            coordinator: None,
            flags: curia::Flags::default(),
            arguments: Vec::new(),
            location: Location::Local(scratch),
        })
    }

    /// A cluster of curia with one server on each of `hosts`, which are not started. Only holders of `credentials`
    /// can connect to it. Its servers take no signals.
    pub fn on_hosts(product: Product, hosts: &[Arc<Host>], credentials: Credentials) -> Self {
        let node = |(position, host): (usize, &Arc<Host>)| Node {
            position,
            ip: host.ip,
            data_dir: "data".into(),
            token: None,
        };
        let server = |host| Server::Remote {
            host: Arc::clone(host),
            process: None,
        };
        Self {
            product,
            nodes: hosts.iter().enumerate().map(node).collect(),
            servers: hosts.iter().map(server).collect(),
            coordinator: None,
            flags: curia::Flags::default(),
            arguments: Vec::new(),
            location: Location::Remote(Secured {
                credentials,
                ports: hosts[0].ports,
            }),
        }
    }

    /// The protection of a cluster on other hosts.
    pub fn secured(&self) -> Option<&Secured> {
        match &self.location {
            Location::Local(_) => None,
            Location::Remote(secured) => Some(secured),
        }
    }

    /// The flag that gives curia's servers a cluster key.
    pub fn cluster_key(&self) -> Option<&String> {
        let is_curia = matches!(self.product, Product::Curia(_));
        self.flags.cluster_key().filter(|_| is_curia)
    }

    /// A note for reports on which connections of a cluster on this machine had TLS.
    pub fn remark_on_tls(&self) -> String {
        match (&self.product, self.cluster_key()) {
            (Product::Curia(_), Some(_)) => {
                "curia had a cluster key, and so mutual TLS between its servers. The load went to its HTTP \
                 port without TLS."
                    .into()
            }
            (Product::Curia(_), None) => "curia ran without TLS, unless its flags configure it.".into(),
            (peer, _) => format!("{} ran without TLS, which is its default.", peer.name()),
        }
    }

    /// Adds a command-line argument for the servers that start from now on.
    pub fn add_argument(&mut self, argument: &str) {
        self.arguments.push(argument.into());
    }

    /// Shows [more processors](large_machine) to the servers on this machine that start from now on.
    pub fn use_large_machine(&mut self) -> Result<()> {
        let Location::Local(scratch) = &self.location else {
            return Ok(());
        };
        let environment = large_machine::environment(scratch.path())?;
        for server in &mut self.servers {
            if let Server::Local(agent) = server {
                agent.env.extend_from_slice(&environment);
            }
        }
        Ok(())
    }

    /// Sets the executable of the servers that start from now on.
    pub fn set_product(&mut self, product: Product) {
        self.product = product;
    }

    /// Starts one server on the data that its place has; no effect if it runs.
    pub fn start_server(&mut self, position: usize) -> Result<()> {
        let node = &self.nodes[position];
        let founders = &self.nodes;
        match (&mut self.servers[position], &self.location) {
            (Server::Local(agent), _) => {
                if !agent.is_running() {
                    // A new coordinator knows at once that the server is back.
                    self.coordinator = None;
                }
                fs::create_dir_all(&node.data_dir)
                    .context(|| format!("create {}", node.data_dir.display()))?;
                self.product.prepare(agent, node, founders, &self.flags)?;
                agent.flags.extend_from_slice(&self.arguments);
                agent.start()
            }
            (
                Server::Remote {
                    host,
                    process: process @ None,
                },
                Location::Remote(secured),
            ) => {
                let mut launch = secured.launch(node, founders, &self.flags);
                launch.arguments.extend_from_slice(&self.arguments);
                *process = Some(RemoteProcess::start(host, launch)?);
                Ok(())
            }
            (Server::Remote { .. }, _) => Ok(()),
        }
    }

    /// `kill -9` of one server; no effect if it does not run. Returns once its addresses are free.
    pub fn kill(&mut self, position: usize) {
        self.servers[position].kill();
    }

    /// Sends a signal to a server; no effect if it does not run.
    pub fn signal(&self, position: usize, signal: i32) {
        let agent = self.servers[position].local();
        agent
            .expect("only a local server takes signals")
            .signal(signal);
    }

    /// Sends SIGTERM to a server, and waits until it has exited.
    pub fn terminate(&mut self, position: usize) -> Result<()> {
        self.check_alive()?;
        self.signal(position, libc::SIGTERM);
        let Server::Local(agent) = &mut self.servers[position] else {
            panic!("only a local server is told to stop");
        };
        let exit = agent.wait_for_exit();
        exit.map(drop).map_err(|why| self.failure(&why.to_string()))
    }

    /// Process id of a server that runs on this machine.
    pub fn pid(&self, position: usize) -> Option<i32> {
        self.servers[position].local()?.pid()
    }

    /// Which product this is.
    pub fn product(&self) -> &Product {
        &self.product
    }

    /// All places.
    pub fn nodes(&self) -> &[Node] {
        &self.nodes
    }

    /// Positions of the servers that were started and not killed.
    pub fn running(&self) -> Vec<usize> {
        let started = |p: &usize| self.servers[*p].is_running();
        (0..self.nodes.len()).filter(started).collect()
    }

    /// Process ids of the servers that run on this machine, and then that of the coordinator.
    pub fn pids(&self) -> Vec<i32> {
        let all = self.servers.iter().chain(&self.coordinator);
        all.filter_map(|server| server.local()?.pid()).collect()
    }

    /// HTTP addresses of all places.
    pub fn http_addresses(&self) -> Vec<SocketAddr> {
        let port = self
            .secured()
            .map_or(self.product.http_port(), |secured| secured.ports.https);
        self.nodes.iter().map(|node| node.at(port)).collect()
    }

    /// The addresses of curia's server port at all places.
    pub fn server_addresses(&self) -> Vec<SocketAddr> {
        let port = self
            .secured()
            .map_or(curia::SERVER_PORT, |secured| secured.ports.server);
        self.nodes.iter().map(|node| node.at(port)).collect()
    }

    /// A connection to the HTTP API of one server.
    pub fn connect(&self, position: usize, timeout: Duration) -> Result<http::Connection> {
        let connection = http::Connection::open(self.http_addresses()[position], timeout)?;
        let Some(secured) = self.secured() else {
            return Ok(connection);
        };
        let session = secured.credentials.connector.connect(SERVER_NAME);
        Ok(connection.with_tls(session.map_err(Error::Server)?))
    }

    /// The metrics of one server of curia.
    pub fn metrics(&self, position: usize, timeout: Duration) -> Result<curia::Metrics> {
        curia::metrics_over(&mut self.connect(position, timeout)?)
    }

    /// What one server says now.
    pub fn status(&self, position: usize) -> Result<Status> {
        let node = &self.nodes[position];
        match self.product {
            Product::Curia(_) | Product::Consul(_) => curia::status(self, position, PROBE_MAX),
            Product::Etcd(_) => etcd::status(node, &self.nodes, PROBE_MAX),
            Product::Nats(_) => nats::status(node, &self.nodes, PROBE_MAX),
            Product::Oxia(_) => oxia::status(node, &self.nodes, PROBE_MAX),
            Product::ZooKeeper(_) => zookeeper::status(node, &self.nodes, PROBE_MAX),
        }
    }

    /// The highest raft term that any running server reports.
    pub fn term(&self) -> Option<u64> {
        let terms = self
            .running()
            .into_iter()
            .map(|p| self.status(p).ok()?.term);
        terms.max().flatten()
    }

    /// Waits until all running servers name the same running leader and know the whole peer set,
    /// and returns its position.
    pub fn wait_ready(&mut self) -> Result<usize> {
        let ready = poll(READY_MAX, || match self.check_alive() {
            Ok(()) => {
                self.start_coordinator()?;
                self.agreed_leader().map(Ok)
            }
            Err(ended) => Ok(Err(ended)),
        });
        ready.map_err(|why| self.failure(&format!("not ready after {READY_MAX:?}: {why}")))?
    }

    fn agreed_leader(&self) -> Result<usize> {
        let running = self.running();
        let mut named = Vec::new();
        for &position in &running {
            let status = self.status(position)?;
            let is_whole = status.members.is_none_or(|n| n == self.nodes.len());
            let name = self.nodes[position].name();
            let leader = status.leader.filter(|_| is_whole);
            named.push(leader.ok_or_else(|| Error::Server(format!("{name} says {status:?}")))?);
        }
        let is_named_by_all = |position: &usize| named.iter().all(|leader| leader == position);
        running.into_iter().find(is_named_by_all).ok_or_else(|| {
            Error::Server(format!(
                "the running servers name leaders at the positions {named:?}"
            ))
        })
    }

    /// `Err` with its log if a server that should run has ended.
    pub fn check_alive(&mut self) -> Result<()> {
        let mut all = self.servers.iter_mut().chain(&mut self.coordinator);
        all.try_for_each(Server::check_alive)
    }

    /// `Err` with the servers' logs if a request of `outcome` has failed.
    pub fn check_succeeded(&self, outcome: &Outcome) -> Result<()> {
        if outcome.failed() > 0 {
            return Err(self.failure(&format!("requests failed: {:?}", outcome.errors)));
        }
        Ok(())
    }

    /// `Err` unless the server at `position` leads all `shards`.
    pub fn check_leads_all(&self, position: usize, shards: u16) -> Result<()> {
        let metrics = self.metrics(position, operator::ANSWER_MAX)?;
        let led = metrics.get("curia.raft.shards_led").unwrap_or_default();
        if led != f64::from(shards) {
            let name = self.nodes[position].name();
            return Err(self.failure(&format!(
                "{name} leads {led} of {shards} shards, and the figures need all: repeat on a quieter machine"
            )));
        }
        Ok(())
    }

    /// An error with the last lines that each server wrote.
    pub fn failure(&self, what: &str) -> Error {
        let (product, servers) = (self.product.name(), self.nodes.len());
        let all = self.servers.iter().chain(&self.coordinator);
        let logs = Vec::from_iter(all.map(|server| server.log_tail(8))).join("\n");
        Error::Server(format!("{product} with {servers} servers: {what}\n{logs}"))
    }
}

/// Polls until `attempt` has a result. Its errors count only when the time is up.
pub fn wait_until<T>(what: &str, mut attempt: impl FnMut() -> Result<Option<T>>) -> Result<T> {
    let late = || Error::Server(format!("not {what} within {READY_MAX:?}"));
    poll(READY_MAX, || attempt()?.ok_or_else(late))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn networks_are_loopback_blocks() {
        assert_eq!(parse_network("127.5.6"), Ok([127, 5, 6]));
        for bad in ["10.0.0", "127.1", "127.1.2.3", "127.1.x", "127.300.1", ""] {
            assert!(parse_network(bad).is_err(), "{bad}");
        }
        assert_eq!(own_network()[0], 127);
    }

    #[test]
    fn a_server_that_ends_by_itself_is_reported_with_its_output() {
        let dir = tempfile::tempdir().unwrap();
        let product = Product::Etcd("/bin/false".into());
        let mut cluster = Cluster::start(product, 1, own_network(), dir.path(), false).unwrap();
        let text = cluster.wait_ready().unwrap_err().to_string();
        assert!(text.contains("node-1 ended by itself"), "{text}");
        drop(cluster);
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0, "data removed");
    }

    #[test]
    fn an_executable_that_does_not_exist_is_named() {
        let dir = tempfile::tempdir().unwrap();
        let product = Product::Curia("/nonexistent/curia".into());
        let text = Cluster::start(product, 1, own_network(), dir.path(), false)
            .err()
            .unwrap()
            .to_string();
        assert!(text.contains("/nonexistent/curia"), "{text}");
    }

    #[test]
    fn impossible_sizes_are_refused() {
        let dir = tempfile::tempdir().unwrap();
        for n in [0, SERVERS_MAX + 1] {
            let product = Product::Curia("curia".into());
            assert!(Cluster::start(product, n, own_network(), dir.path(), false).is_err());
        }
    }
}
