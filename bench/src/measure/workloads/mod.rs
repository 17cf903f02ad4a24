//! The workloads of `curia-bench workloads`, and how one runs on a cluster.
//!
//! curia and Consul get the requests of Consul's Go client over HTTP, and etcd gets gRPC. Every response is decoded and
//! checked. A slice has a fixed number of operations, so that all subjects do the same work.

mod data;
mod grpc;
mod http;
mod watchers;

use std::{
    net::{Ipv4Addr, SocketAddr},
    thread::sleep,
    time::{Duration, Instant},
};

use data::{Data, Expected};
use watchers::Watchers;

use crate::{
    Result,
    harness::cluster::{Cluster, Product, client_agent::ClientAgent, curia::HTTP_PORT},
    measure::{
        counters::Meter,
        load::{Grpc, Http, Load, Mux, Op, Outcome, Rung, Until, Unwatched, rung},
        slice::Slice,
    },
};

/// The keys that a transaction sets.
const TRANSACTION_KEYS: usize = 16;
/// The watchers of one key.
const WATCHERS: usize = 1000;
/// The last byte of the address of the first client agent.
const AGENT_HOST: u8 = 250;
/// The TTL of a session, seconds. None expires during a run.
const TTL_S: u32 = 3600;
/// The TTL of one more session, seconds. The shortest TTL sets the pace of curia's lease clock.
const PACING_TTL_S: u32 = 10;
/// The time in which that clock then ticks twice. The second tick starts a renewed TTL, which writes its row again.
const TTL_START: Duration = Duration::from_millis(700);
/// Requests in flight while keys, sessions or nodes are written beforehand.
const FILL_IN_FLIGHT: usize = 32;

/// What an operation does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Call {
    Put,
    Get,
    /// Sets [`TRANSACTION_KEYS`] keys.
    Transaction,
    /// Reads all keys of the workload with their values.
    List,
    /// The same without values.
    Names,
    /// Renews a session or a lease.
    Renew,
    /// Registers a node with an instance and its check.
    Register,
    /// Changes the status and the output of that check.
    UpdateCheck,
    /// Gets a change from a stream.
    Watch,
    /// Gets a change by a blocking query. etcd has only streams, and uses one.
    BlockingQuery,
}

/// One row of the table.
#[derive(Clone, Copy, Debug)]
pub struct Workload {
    /// Its name on the command line, and the prefix of its keys.
    pub name: &'static str,
    /// One operation, in words.
    pub title: &'static str,
    call: Call,
    /// The number of its keys, sessions or nodes.
    keys: usize,
    value_bytes: usize,
    /// Requests in flight, or watchers.
    pub clients: usize,
    /// Requests or changes in a slice.
    requests: u64,
    /// Whether the watchers connect to a client agent of the leader.
    has_agent: bool,
}

/// All workloads. The first two are controls, whose figures other benchmarks also give.
#[rustfmt::skip]
pub const WORKLOADS: [Workload; 15] = [
    row("put",         "put, 256 B",                    Call::Put,           1024,   256,       64,       4096),
    row("get",         "get, 256 B",                    Call::Get,           1024,   256,       64,       8192),
    row("put-64k",     "put, 64 KiB",                   Call::Put,           128,    64 << 10,  8,        256),
    row("get-64k",     "first get, 64 KiB",             Call::Get,           256,    64 << 10,  8,        256),
    row("put-512k",    "put, 512 KiB",                  Call::Put,           16,     512 << 10, 4,        48),
    row("transaction", "transaction, 16 keys",          Call::Transaction,   64,     256,       16,       512),
    row("list-100",    "listing, 100 keys",             Call::List,          100,    128,       8,        1024),
    row("list-10000",  "listing, 10,000 keys",          Call::List,          10_000, 128,       2,        24),
    row("names-10000", "names of 10,000 keys",          Call::Names,         10_000, 128,       2,        48),
    row("watch",       "event, 1,000 watches",          Call::Watch,         1,      256,       WATCHERS, 10),
    row("blocking",    "event, 1,000 blocking queries", Call::BlockingQuery, 1,      256,       WATCHERS, 10),
    row("agent-watch", "the watches, at a client agent", Call::Watch,        1,      256,       WATCHERS, 10).at_agent(),
    row("agent-blocking", "the queries, at a client agent", Call::BlockingQuery, 1,  256,       WATCHERS, 10).at_agent(),
    row("renew",       "session renewal",               Call::Renew,         8192,   0,         64,       8192),
    row("check",       "update of a check",             Call::UpdateCheck,   4096,   0,         64,       8192),
];

const fn row(
    name: &'static str,
    title: &'static str,
    call: Call,
    keys: usize,
    value_bytes: usize,
    clients: usize,
    requests: u64,
) -> Workload {
    Workload {
        name,
        title,
        call,
        keys,
        value_bytes,
        clients,
        requests,
        has_agent: false,
    }
}

impl Workload {
    const fn at_agent(self) -> Self {
        Self {
            has_agent: true,
            ..self
        }
    }

    /// The workload that is called `name`, or an error that lists all names.
    pub fn named(name: &str) -> std::result::Result<Self, String> {
        let found = WORKLOADS.into_iter().find(|it| it.name == name);
        found.ok_or_else(|| format!("choose from {}", WORKLOADS.map(|it| it.name).join(", ")))
    }

    /// Whether a product has the request. Consul has no `?watch`, and etcd no catalog.
    pub fn runs_on(&self, product: &Product) -> bool {
        if self.has_agent {
            return matches!(product, Product::Curia(_));
        }
        !matches!(
            (self.call, product),
            (Call::Watch, Product::Consul(_)) | (Call::UpdateCheck, Product::Etcd(_))
        )
    }
}

/// A workload that is ready to run on one cluster's leader.
pub struct Prepared {
    workload: Workload,
    data: Data,
    writer: Box<dyn Load>,
    clients: Clients,
    _agent: Option<ClientAgent>,
}

enum Clients {
    Requests(Box<dyn Load>),
    Watchers(Watchers),
}

impl Prepared {
    /// Writes the workload's keys, sessions or nodes, and connects its clients.
    pub fn new(workload: Workload, cluster: &mut Cluster) -> Result<Self> {
        let leader = cluster.wait_ready()?;
        let address = cluster.http_addresses()[leader];
        let is_etcd = matches!(cluster.product(), Product::Etcd(_));
        let mut data = Data::new(&workload);
        let expected = data.expected();
        let write = match workload.call {
            Call::UpdateCheck => Call::Register,
            _ => Call::Put,
        };
        let mut writer = load(is_etcd, address, write, &expected)?;
        match workload.call {
            Call::Put | Call::Transaction => {}
            Call::Renew if is_etcd => data.replace_names(|| grpc::grant_lease(address))?,
            Call::Renew => data.replace_names(|| http::create_session(address, TTL_S))?,
            _ => drop(run(cluster, &mut *writer, &mut data, fill(&workload))?),
        }
        let agent = workload
            .has_agent
            .then(|| start_agent(&workload, cluster, leader))
            .transpose()?;
        let clients = if matches!(workload.call, Call::Watch | Call::BlockingQuery) {
            let address = agent
                .as_ref()
                .map_or(address, |agent| agent.node.at(HTTP_PORT));
            let key = data.first_name();
            Clients::Watchers(Watchers::open(is_etcd, address, &workload, key, &expected)?)
        } else {
            let mut load = load(is_etcd, address, workload.call, &expected)?;
            load.connect(workload.clients)?;
            Clients::Requests(load)
        };
        Ok(Self {
            workload,
            data,
            writer,
            clients,
            _agent: agent,
        })
    }

    /// Runs one slice. The costs of writes count until the servers are idle again, so they include snapshots.
    pub fn measure(&mut self, cluster: &mut Cluster) -> Result<Slice> {
        let Self {
            workload,
            data,
            writer,
            clients,
            ..
        } = self;
        if workload.call == Call::Get {
            // A cache of responses would otherwise hide the cost of rendering a value.
            run(cluster, &mut **writer, data, fill(workload))?;
            cluster.wait_idle()?;
        }
        let is_put = matches!(
            workload.call,
            Call::Put | Call::Transaction | Call::UpdateCheck
        );
        let starts_ttls =
            workload.call == Call::Renew && matches!(cluster.product(), Product::Curia(_));
        if starts_ttls {
            // A longer wait for the ticks would charge the renewals for much idle time.
            http::create_session(cluster.http_addresses()[0], PACING_TTL_S)?;
        }
        let meter = Meter::of(cluster.pids()).with_threads(|_| String::new());
        meter.measure(|| match clients {
            Clients::Requests(load) => {
                let op = if is_put { Op::Put } else { Op::Get };
                let rung = rung(op, workload.clients, Until::Requests(workload.requests));
                let outcome = run(cluster, &mut **load, data, rung)?;
                if starts_ttls {
                    sleep(TTL_START);
                } else if is_put {
                    cluster.wait_idle()?;
                }
                Ok(outcome)
            }
            Clients::Watchers(watchers) => watchers.follow(workload.requests, || {
                let change = rung(Op::Put, 1, Until::Requests(1));
                run(cluster, &mut **writer, data, change).map(drop)
            }),
        })
    }

    /// After a slice with watchers: makes as many changes at the same pace, of a key that nobody watches.
    pub fn measure_unwatched(
        &mut self,
        cluster: &Cluster,
        watched: &Slice,
    ) -> Result<Option<Slice>> {
        if !matches!(
            (&self.clients, cluster.product()),
            (Clients::Watchers(_), Product::Curia(_))
        ) {
            return Ok(None);
        }
        let mut data = Data::new(&Workload {
            name: "unwatched",
            ..self.workload
        });
        let changes = self.workload.requests;
        let interval = watched.outcome.elapsed / changes as u32 + watchers::PAUSE;
        let meter = Meter::of(cluster.pids()).with_threads(|_| String::new());
        let slice = meter.measure(|| {
            let mut outcome = Outcome::default();
            for _ in 0..changes {
                let began = Instant::now();
                let change = rung(Op::Put, 1, Until::Requests(1));
                outcome.merge(&run(cluster, &mut *self.writer, &mut data, change)?);
                sleep(interval.saturating_sub(began.elapsed()));
            }
            Ok(outcome)
        });
        slice.map(Some)
    }
}

/// Starts a client agent that is attached to the leader. Each workload's has its own address, as ports are freed late.
fn start_agent(workload: &Workload, cluster: &Cluster, leader: usize) -> Result<ClientAgent> {
    let server = &cluster.nodes()[leader];
    let [a, b, c, _] = server.ip.octets();
    let ip = Ipv4Addr::new(a, b, c, AGENT_HOST + u8::from(workload.call == Call::Watch));
    let home = server
        .data_dir
        .parent()
        .expect("it is in the cluster's folder");
    let key = Vec::from_iter(cluster.cluster_key().cloned());
    let binary = cluster.product().binary();
    let mut agent = ClientAgent::start(binary, workload.name, ip, server, home, &key)?;
    agent.attach_to(server)?;
    Ok(agent)
}

fn load(
    is_etcd: bool,
    address: SocketAddr,
    call: Call,
    expected: &Expected,
) -> Result<Box<dyn Load>> {
    let (expected, addresses) = (expected.clone(), vec![address]);
    Ok(if is_etcd {
        Box::new(Mux::new(
            Grpc(grpc::EtcdCalls { call, expected }),
            addresses,
        )?)
    } else {
        Box::new(Mux::new(
            Http(http::GoClient::new(call, expected)),
            addresses,
        )?)
    })
}

/// Writes each key once.
fn fill(workload: &Workload) -> Rung {
    let until = Until::Requests(workload.keys as u64);
    rung(Op::Put, FILL_IN_FLIGHT.min(workload.keys), until)
}

/// Runs load in which every response must be right.
fn run(cluster: &Cluster, load: &mut dyn Load, data: &mut Data, rung: Rung) -> Result<Outcome> {
    let outcome = load.run(&rung, data, &mut Unwatched)?;
    cluster.check_succeeded(&outcome).map(|()| outcome)
}
