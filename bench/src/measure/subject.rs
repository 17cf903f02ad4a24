//! The subject of a measurement: one running cluster, its load, and the writes it acknowledged.
//!
//! A subject is measured in slices, so that several (curia, a peer, the floor) can alternate on a host
//! whose performance drifts: see [`super::runner`].

use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use bytes::BytesMut;
use clap::ValueEnum;
use curia_load::{Address, benchmark::Agent};
use serde::Serialize;

use crate::{
    Error, Result,
    harness::{
        cluster::{Cluster, Product, curia, etcd, secured::SERVER_NAME},
        http,
        volume::Volume,
    },
    measure::{
        counters::{Meter, Metrics},
        load::{
            Consistency, Dialect, Frames, Grpc, Http, KvCalls, Ledger, Load, Mux, Op, Outcome,
            Rung, Sessions, Shape, Until, Unwatched, Watch, nats::Nats, oxia::Oxia,
            read_back::Reader, rung, zookeeper::ZooKeeper,
        },
        slice::Slice,
    },
};

/// The protocol that carries requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum Protocol {
    /// The product's own: curia's frames, etcd's gRPC; many requests in flight per connection.
    Native,
    /// HTTP/1.1, one request in flight per keep-alive connection. For etcd its JSON gateway.
    Http,
}

impl Protocol {
    /// Name for tables.
    pub fn name(self) -> &'static str {
        match self {
            Self::Native => "native",
            Self::Http => "http",
        }
    }

    /// What a reader of a comparison must know about the peer's protocol.
    pub fn remark_on(self, peer: &Product) -> &'static str {
        match (peer, self) {
            (Product::Etcd(_), Self::Http) => {
                "etcd was driven through its JSON gateway, which inside etcd is a gRPC client of \
                 its own server: its CPU and latency by gRPC are lower (--peer-protocol native)."
            }
            (Product::Etcd(_), Self::Native) => {
                "etcd was driven by gRPC over as many connections as curia, from the same load \
                 generator: unary KV.Put and KV.Range, indexed headers, no client library."
            }
            (Product::Consul(_), _) => {
                "Consul was spoken to as curia is by HTTP, by the same load generator."
            }
            (Product::Nats(_), _) => {
                "NATS ran with `sync_interval: always` and one bucket on all servers. The same load \
                 generator drove the bucket's leader over as many connections as curia."
            }
            (Product::Oxia(_), _) => {
                "Oxia had one shard on all data servers, and a coordinator whose costs are included. The \
                 same load generator drove the shard's leader over one WriteStream, as Oxia's Go client \
                 does, with batches of all waiting puts and no linger. A get was one Read."
            }
            (Product::ZooKeeper(_), _) => {
                "ZooKeeper ran with the JVM's defaults. The same load generator sent its leader \
                 setData and getData, over as many connections as curia."
            }
            (Product::Curia(_), _) => "The peer is curia itself.",
        }
    }
}

/// Requests in flight while a ledger is filled or checked.
const FILL_IN_FLIGHT: usize = 64;
/// Answers awaited at once on one connection while a ledger is checked.
const CHECK_AT_ONCE: usize = 32;
const CHECK_TIMEOUT: Duration = Duration::from_secs(15);
/// How long a follower may take until it holds everything that was acknowledged.
const CATCH_UP_MAX: Duration = Duration::from_secs(20);

/// A running cluster under load.
pub struct Subject {
    cluster: Cluster,
    protocol: Protocol,
    load: Box<dyn Load>,
    ledger: Ledger,
    /// What the data is stored on, if that is on this machine.
    volume: Option<Volume>,
    /// A directory on that volume, if its disk is measured.
    measured_dir: Option<PathBuf>,
}

impl Subject {
    /// Starts a cluster, waits until it is ready, and aims at its leader. Peers ignore `flags`.
    pub fn start(
        product: Product,
        flags: &curia::Flags,
        protocol: Protocol,
        servers: usize,
        shape: Shape,
        place: &Place<'_>,
    ) -> Result<Self> {
        let ledger = Ledger::new(shape)?;
        let cluster = place.start(product, flags, servers)?;
        Self::of(cluster, protocol, ledger, place)
    }

    /// The same for a cluster whose servers have been started.
    pub fn of(
        cluster: Cluster,
        protocol: Protocol,
        ledger: Ledger,
        place: &Place<'_>,
    ) -> Result<Self> {
        Ok(Self {
            volume: Some(Volume::of(place.data_dir)?),
            measured_dir: place.measures_disk.then(|| place.data_dir.to_owned()),
            ..Self::without_disk(cluster, protocol, ledger)?
        })
    }

    /// The same for a cluster whose disks are not on this machine.
    pub fn without_disk(mut cluster: Cluster, protocol: Protocol, ledger: Ledger) -> Result<Self> {
        cluster.wait_ready()?;
        let load = new_load(&cluster, protocol)?;
        let mut subject = Self {
            cluster,
            protocol,
            load,
            ledger,
            volume: None,
            measured_dir: None,
        };
        subject.aim_at_leader()?;
        Ok(subject)
    }

    /// `curia native`, `etcd http`: for tables and histogram tags.
    pub fn label(&self) -> String {
        format!("{} {}", self.cluster.product().name(), self.protocol.name())
    }

    /// The cluster.
    pub fn cluster(&mut self) -> &mut Cluster {
        &mut self.cluster
    }

    /// What was acknowledged.
    pub fn ledger(&mut self) -> &mut Ledger {
        &mut self.ledger
    }

    /// Both at once, to change the cluster while another thread generates load.
    pub fn cluster_and_ledger(&mut self) -> (&mut Cluster, &mut Ledger) {
        (&mut self.cluster, &mut self.ledger)
    }

    /// Uses another protocol from now on, on the same data.
    pub fn switch(&mut self, protocol: Protocol) -> Result<()> {
        self.load = new_load(&self.cluster, protocol)?;
        self.protocol = protocol;
        self.aim_at_leader().map(|_| ())
    }

    /// Uses another load generator from now on, which speaks the same protocol.
    pub fn set_load(&mut self, load: Box<dyn Load>) -> Result<()> {
        self.load = load;
        self.aim_at_leader().map(|_| ())
    }

    /// Sends to the leader from now on, and returns its position.
    pub fn aim_at_leader(&mut self) -> Result<usize> {
        let leader = self.cluster.wait_ready()?;
        self.load.aim(&[leader]);
        Ok(leader)
    }

    /// Sends to all these servers in turn from now on.
    pub fn aim(&mut self, positions: &[usize]) {
        self.load.aim(positions);
    }

    /// Runs load without measuring what it costs the servers.
    pub fn drive(&mut self, rung: &Rung, watch: &mut dyn Watch) -> Result<Outcome> {
        Ok(self.load.run(rung, &mut self.ledger, watch)?)
    }

    /// Opens the connections for `in_flight` requests, so that no clock has to count that.
    pub fn connect(&mut self, in_flight: usize) -> Result<()> {
        Ok(self.load.connect(in_flight)?)
    }

    /// Waits until no cluster formats segments or writes a snapshot, and the data of earlier ones is discarded.
    pub fn wait_for_idle_disk(&self) -> Result<()> {
        let measured = self.volume.as_ref().zip(self.measured_dir.as_ref());
        measured.map_or(Ok(()), |(volume, dir)| volume.wait_idle(dir))
    }

    /// Runs one slice, with the costs that the kernel, the disk and the servers' metrics show.
    pub fn measure(&mut self, rung: &Rung, watch: &mut dyn Watch) -> Result<Slice> {
        let mut meter = Meter::of(self.cluster.pids());
        if let Some(volume) = &self.volume {
            meter = meter.with_disk(volume);
        }
        let before = Metrics::of(&self.cluster);
        let mut slice = self.measure_with(&meter, rung, watch)?;
        Metrics::of(&self.cluster).record_since(&before, &mut slice.cost);
        Ok(slice)
    }

    /// Runs one slice, with the costs that `meter` counts.
    pub fn measure_with(
        &mut self,
        meter: &Meter,
        rung: &Rung,
        watch: &mut dyn Watch,
    ) -> Result<Slice> {
        self.connect(rung.in_flight)?;
        meter.measure(|| {
            let outcome = self.drive(rung, watch)?;
            self.cluster.check_alive()?;
            Ok(outcome)
        })
    }

    /// Runs `load`, which has `in_flight` requests in flight, as one slice. Its costs count until the servers are
    /// idle again, so they include the snapshots that it starts, and those do not disturb the next slice.
    pub fn measure_until_idle(
        &mut self,
        in_flight: usize,
        load: impl FnOnce(&mut Self) -> Result<Outcome>,
    ) -> Result<Slice> {
        self.wait_for_idle_disk()?;
        self.connect(in_flight)?;
        Meter::of(self.cluster.pids()).measure(|| {
            let outcome = load(self)?;
            self.cluster.wait_idle()?;
            Ok(outcome)
        })
    }

    /// Runs load in which every request must succeed.
    pub fn drive_without_failure(&mut self, rung: &Rung, watch: &mut dyn Watch) -> Result<Outcome> {
        let outcome = self.drive(rung, watch)?;
        self.cluster.check_succeeded(&outcome).map(|()| outcome)
    }

    /// Writes every key once. Failures are an error: a fill has to be whole.
    pub fn fill(&mut self, watch: &mut dyn Watch) -> Result<Outcome> {
        self.ledger.start_fill();
        let rung = rung(Op::Put, FILL_IN_FLIGHT, Until::Requests(u64::MAX));
        let outcome = self.drive_without_failure(&rung, watch);
        self.ledger.end_fill();
        outcome
    }

    /// Writes for `seconds` before anything is measured.
    pub fn warm_up(&mut self, rung: &Rung, seconds: f64) -> Result<()> {
        if seconds > 0.0 {
            let until = Until::Time(Duration::from_secs_f64(seconds));
            self.drive(&Rung { until, ..*rung }, &mut Unwatched)?;
        }
        Ok(())
    }

    /// Reads every acknowledged key back, exactly (`consistent`), through the leader. Returns how
    /// many were found; a lost, damaged or invented value is [`Error::Violation`].
    pub fn verify(&mut self) -> Result<u64> {
        let leader = self.aim_at_leader()?;
        self.check(leader, Consistency::Consistent)
    }

    /// The same, and then waits until each server's own copy holds these keys.
    pub fn verify_everywhere(&mut self) -> Result<u64> {
        let found = self.verify()?;
        for position in 0..self.cluster.nodes().len() {
            self.verify_own_copy(position)?;
        }
        Ok(found)
    }

    /// Waits until the server's own copy (`stale`) holds everything acknowledged.
    pub fn verify_own_copy(&mut self, of: usize) -> Result<u64> {
        let deadline = Instant::now() + CATCH_UP_MAX;
        loop {
            match self.check(of, Consistency::Stale) {
                Err(Error::Violation(_)) if Instant::now() < deadline => {
                    std::thread::sleep(Duration::from_millis(100));
                }
                other => return other,
            }
        }
    }

    fn check(&mut self, through: usize, consistency: Consistency) -> Result<u64> {
        let address = self.cluster.http_addresses()[through];
        let mut read = reader(&self.cluster, through, consistency)?;
        let keys: Vec<u32> = self.ledger.keys_to_find().collect();
        for keys in keys.chunks(CHECK_AT_ONCE) {
            let mut names = vec![Vec::new(); keys.len()];
            for (key, name) in keys.iter().zip(&mut names) {
                self.ledger.key(*key, name);
            }
            let values = read(&names).map_err(|e| self.cluster.failure(&e.to_string()))?;
            for (key, found) in keys.iter().zip(values) {
                self.ledger
                    .check(*key, found.as_deref())
                    .map_err(|why| Error::Violation(format!("read through {address}: {why}")))?;
            }
        }
        Ok(keys.len() as u64)
    }
}

/// Where a subject runs.
#[derive(Clone, Copy, Debug)]
pub struct Place<'a> {
    /// Parent of the data directories.
    pub data_dir: &'a Path,
    /// Address block.
    pub network: [u8; 3],
    /// Leave the data behind.
    pub keep_data: bool,
    /// Whether the figures are about the disk, so that a slice waits until it is idle.
    pub measures_disk: bool,
}

impl Place<'_> {
    /// The place of the `n`-th of several clusters that run at once: each has its own address block.
    pub fn beside(self, n: usize) -> Self {
        let [a, b, c] = self.network;
        Self {
            network: [a, b ^ n as u8, c],
            ..self
        }
    }

    /// A cluster here, whose servers have not been started.
    pub fn cluster(&self, product: Product, servers: usize) -> Result<Cluster> {
        Cluster::new(
            product,
            servers,
            self.network,
            self.data_dir,
            self.keep_data,
        )
    }

    /// Starts a cluster here. Its servers are not ready yet.
    pub fn start(&self, product: Product, flags: &curia::Flags, servers: usize) -> Result<Cluster> {
        let mut cluster = self.cluster(product, servers)?;
        cluster.start_all(flags)?;
        Ok(cluster)
    }
}

fn new_load(cluster: &Cluster, protocol: Protocol) -> Result<Box<dyn Load>> {
    let http = cluster.http_addresses();
    Ok(match (cluster.product(), protocol) {
        // The server port then admits only certificates, and applications upgrade an HTTP connection.
        (Product::Curia(_), Protocol::Native) if cluster.cluster_key().is_some() => {
            let agent = Agent {
                address: Address::Tcp(http[0]),
                tls: None,
                base_path: String::new(),
                query: String::new(),
                headers: "Host: localhost\r\n".into(),
            };
            generator(cluster, agent.into_sessions(), http)?
        }
        (Product::Curia(_), Protocol::Native) => {
            generator(cluster, Frames, cluster.server_addresses())?
        }
        (Product::Curia(_) | Product::Consul(_), Protocol::Http) => {
            generator(cluster, Http(curia::KvDialect), http)?
        }
        (Product::Consul(_), Protocol::Native) => {
            return Err(Error::Usage(
                "Consul can be measured only over HTTP: pass --peer-protocol http".into(),
            ));
        }
        (Product::Etcd(_), Protocol::Native) => generator(cluster, Grpc(KvCalls), http)?,
        (Product::Etcd(_), Protocol::Http) => generator(cluster, Http(etcd::GatewayDialect), http)?,
        (Product::Nats(_), Protocol::Native) => generator(cluster, Nats, http)?,
        (Product::Oxia(_), Protocol::Native) => generator(cluster, Oxia, http)?,
        (Product::ZooKeeper(_), Protocol::Native) => generator(cluster, ZooKeeper, http)?,
        (
            product @ (Product::Nats(_) | Product::Oxia(_) | Product::ZooKeeper(_)),
            Protocol::Http,
        ) => {
            return Err(Error::Usage(format!(
                "{} has no HTTP API for keys: pass --peer-protocol native",
                product.name()
            )));
        }
    })
}

/// A load generator for these addresses of `cluster`.
pub fn generator(
    cluster: &Cluster,
    protocol: impl Sessions + 'static,
    addresses: Vec<SocketAddr>,
) -> Result<Box<dyn Load>> {
    // An open loop counts latency from when a request was due, so the generator must wake on time.
    let mut mux = Mux::new(protocol, addresses)?.with_exact_timer();
    if let Some(secured) = cluster.secured() {
        mux = mux.with_tls(secured.credentials.connector.clone(), SERVER_NAME);
    }
    Ok(Box::new(mux))
}

/// Reads the values of some keys together; `None` for a key that does not exist.
type Read = Box<dyn FnMut(&[Vec<u8>]) -> Result<Vec<Option<Vec<u8>>>>>;

fn reader(cluster: &Cluster, position: usize, consistency: Consistency) -> Result<Read> {
    let host = cluster.http_addresses()[position];
    let connect = || cluster.connect(position, CHECK_TIMEOUT);
    Ok(match cluster.product() {
        Product::Curia(_) | Product::Consul(_) => http_reader(false, connect()?, consistency),
        Product::Etcd(_) => http_reader(true, connect()?, consistency),
        Product::Nats(_) => {
            let mut reader = Reader::open(host, Nats.session(host), CHECK_TIMEOUT)?;
            Box::new(move |keys| reader.get(keys, consistency))
        }
        Product::Oxia(_) => {
            let mut reader = Reader::open(host, Oxia.session(host), CHECK_TIMEOUT)?;
            Box::new(move |keys| reader.get(keys, consistency))
        }
        Product::ZooKeeper(_) => {
            let mut reader = Reader::open(host, ZooKeeper.session(host), CHECK_TIMEOUT)?;
            Box::new(move |keys| reader.get(keys, consistency))
        }
    })
}

fn http_reader(is_etcd: bool, mut connection: http::Connection, consistency: Consistency) -> Read {
    let host = connection.address();
    let mode = match consistency {
        Consistency::Default => "",
        Consistency::Consistent => "&consistent",
        Consistency::Stale => "&stale",
    };
    let value = move |answer: http::Response| match (is_etcd, answer.status) {
        (false, 200) => Ok(Some(answer.body)),
        (false, 404) => Ok(None),
        (true, 200) => Ok(etcd::value_of(&answer.body)),
        (_, status) => Err(Error::Server(format!(
            "{host}: reading back: {status} {}",
            String::from_utf8_lossy(&answer.body)
        ))),
    };
    Box::new(move |keys| {
        let mut requests = BytesMut::new();
        for key in keys {
            if is_etcd {
                etcd::GatewayDialect.get(host, key, consistency, &mut requests);
            } else {
                let key = String::from_utf8_lossy(key);
                requests.extend_from_slice(&http::get(&format!("/v1/kv/{key}?raw{mode}"), host));
            }
        }
        let answers = connection.exchange_many(&requests, keys.len())?;
        answers.into_iter().map(value).collect()
    })
}
