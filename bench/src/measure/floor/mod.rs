//! The floor: the lowest commit latency that this host's disk and network allow.
//!
//! A commit here is a durable write in parallel with one round trip to a quorum, with no engine code,
//! log format or consensus. It uses one process per server, blocking std threads, `TCP_NODELAY`, and
//! `pwritev2` with `RWF_DSYNC` and `O_DIRECT` into a pre-written file (so that no write changes
//! metadata). The leader sends to its followers, writes to its own disk meanwhile, and replies once the
//! write is durable on a quorum (counting itself); followers write, then acknowledge. A follower that
//! has fallen behind writes all pending messages at once, as a real log would.
//!
//! Every cluster latency is printed as a ratio to the floor, measured alternately in the same run,
//! because host performance drifts by a factor of two over minutes.

pub(super) mod device;
mod message;
mod server;

use std::{
    io::Write,
    net::{Ipv4Addr, SocketAddr, SocketAddrV4, TcpStream},
    path::Path,
    process::{Command, Stdio},
    sync::Arc,
    time::{Duration, Instant},
};

use curia_tls::cluster_key::ClusterKey;
use hdrhistogram::{Histogram, serialization::Deserializer};
use message::{Kind, Message};
pub use server::{ServerOptions, serve};

use crate::{
    Context, Error, Result,
    harness::{
        guard::{ChildGuard, Scratch},
        remote::{Host, RemoteProcess, protocol::Launch},
        volume::Volume,
    },
    measure::{
        counters::Meter,
        load::{DRAIN_MAX, Outcome, Shape},
        slice::Slice,
    },
};

/// Port that floor servers listen on, on their own loopback addresses.
const PORT: u16 = 8390;
/// Name of the hidden subcommand that is one floor server.
pub const SERVER_COMMAND: &str = "floor-server";
/// How long the servers may take to write their files and connect.
const START_MAX: Duration = Duration::from_secs(60);

/// What one round costs and carries.
#[derive(Clone, Copy, Debug)]
pub struct Load {
    /// Bytes of each durable write, a multiple of 4096.
    pub write_bytes: usize,
    /// Bytes of the request, and of what goes to each follower.
    pub message_bytes: usize,
}

impl Load {
    /// The round that stands for one put of `shape`.
    pub fn of_put(shape: Shape) -> Self {
        let message_bytes = shape.key_bytes + shape.value_bytes + 64;
        Self {
            write_bytes: (message_bytes + 128).next_multiple_of(4096),
            message_bytes,
        }
    }
}

/// Running floor servers and the connection of their one client.
pub struct Floor {
    client: TcpStream,
    load: Load,
    round: u64,
    servers: Vec<ChildGuard>,
    _scratch: Option<Scratch>,
    _remote_servers: Vec<RemoteProcess>,
}

impl Floor {
    /// Starts `servers` processes with files under `data_dir` and waits until they are connected.
    pub fn start(servers: usize, network: [u8; 3], data_dir: &Path, load: Load) -> Result<Self> {
        let scratch = Scratch::create(data_dir, "floor", false)?;
        let addresses: Vec<SocketAddr> = (0..servers).map(|i| address(network, i)).collect();
        let own = std::env::current_exe().context(|| "find our own executable".into())?;
        let mut children = Vec::new();
        // Followers first; the leader connects to them before it listens.
        for i in (0..servers).rev() {
            let mut command = Command::new(&own);
            let file = scratch.path().join(i.to_string());
            command
                .args(arguments(&addresses, i, &file, load))
                .stdin(Stdio::null())
                .stdout(Stdio::null());
            let child =
                ChildGuard::spawn(&mut command).context(|| "start a floor server".into())?;
            children.push(child);
        }
        let client = connect(addresses[0], || {
            match children.iter_mut().find_map(ChildGuard::ended) {
                None => Ok(()),
                Some(status) => Err(Error::Environment(format!(
                    "a floor server ended at its start with {status}; its reason is above"
                ))),
            }
        })?;
        Ok(Self {
            client,
            load,
            round: 0,
            servers: children,
            _scratch: Some(scratch),
            _remote_servers: Vec::new(),
        })
    }

    /// Starts a process on each of `hosts`, of which the first leads, and waits until they are connected.
    pub fn on_hosts(hosts: &[Arc<Host>], load: Load) -> Result<Self> {
        let addresses = Vec::from_iter(hosts.iter().map(|host| host.at(host.ports.floor)));
        let key = ClusterKey::generate();
        let mut servers = Vec::new();
        for (position, host) in hosts.iter().enumerate() {
            let launch = Launch {
                name: "floor".into(),
                program: "curia-bench".into(),
                arguments: arguments(&addresses, position, Path::new("file"), load),
                environment: vec![(server::KEY_VARIABLE.into(), key.clone())],
                files: Vec::new(),
                addresses: vec![addresses[position]],
            };
            servers.push(RemoteProcess::start(host, launch)?);
        }
        let mut client = connect(addresses[0], || {
            servers.iter().try_for_each(RemoteProcess::check_alive)
        })?;
        client
            .set_read_timeout(Some(DRAIN_MAX))
            .and_then(|()| client.write_all(key.as_bytes()))
            .context(|| "floor: send the key".into())?;
        Ok(Self {
            client,
            load,
            round: 0,
            servers: Vec::new(),
            _scratch: None,
            _remote_servers: servers,
        })
    }

    /// Runs `rounds` rounds as one slice, with or without the client's hop.
    pub fn measure(&mut self, rounds: u64, hop: bool, volume: &Volume) -> Result<Slice> {
        self.measure_with(&Meter::of(self.pids()).with_disk(volume), rounds, hop)
    }

    /// The same with the costs that `meter` counts.
    pub fn measure_with(&mut self, meter: &Meter, rounds: u64, hop: bool) -> Result<Slice> {
        meter.measure(|| {
            let mut outcome = Outcome::default();
            match hop {
                true => self.with_client(rounds, &mut outcome.latency)?,
                false => self.without_client(rounds, &mut outcome.latency)?,
            }
            // One round runs at a time. A clock here would include the transfer of the leader's histogram.
            outcome.elapsed = Duration::from_secs_f64(outcome.latency.mean() * rounds as f64 / 1e9);
            Ok(outcome)
        })
    }

    /// Runs `rounds` rounds as a client sees them, one after the other.
    fn with_client(&mut self, rounds: u64, into: &mut Histogram<u64>) -> Result<()> {
        let request = vec![0x5a; self.load.message_bytes];
        for _ in 0..rounds {
            self.round += 1;
            let started = Instant::now();
            Message::new(Kind::Round, self.round).send(&mut self.client, &request)?;
            let answer = Message::receive(&mut self.client, &mut Vec::new())?;
            if answer != Message::new(Kind::Done, self.round) {
                return Err(Error::Server(format!(
                    "the floor's leader answered {answer:?}"
                )));
            }
            into.saturating_record(started.elapsed().as_nanos() as u64);
        }
        Ok(())
    }

    /// Runs `rounds` rounds that the leader makes by itself: the same without the client's hop.
    fn without_client(&mut self, rounds: u64, into: &mut Histogram<u64>) -> Result<()> {
        let length = (self.load.message_bytes as u64).to_le_bytes();
        Message::new(Kind::Drive, rounds).send(&mut self.client, &length)?;
        let mut bytes = Vec::new();
        Message::receive(&mut self.client, &mut bytes)?;
        let measured: Histogram<u64> = Deserializer::new()
            .deserialize(&mut bytes.as_slice())
            .map_err(|e| Error::Server(format!("the floor's leader sent no histogram: {e:?}")))?;
        into.add(&measured)
            .map_err(|e| Error::Server(format!("the floor's histogram does not fit: {e}")))
    }

    /// Process ids of the servers.
    fn pids(&self) -> Vec<i32> {
        self.servers.iter().map(ChildGuard::pid).collect()
    }
}

fn address(network: [u8; 3], server: usize) -> SocketAddr {
    let [a, b, c] = network;
    // The upper half of the last byte, so that a measured cluster can run at the same time.
    SocketAddrV4::new(Ipv4Addr::new(a, b, c, 201 + server as u8), PORT).into()
}

/// The command line of the server at `position` of `addresses`. The first is the leader.
fn arguments(addresses: &[SocketAddr], position: usize, file: &Path, load: Load) -> Vec<String> {
    let mut arguments = vec![
        SERVER_COMMAND.into(),
        format!("--listen={}", addresses[position]),
        format!("--file={}", file.display()),
        format!("--write-bytes={}", load.write_bytes),
    ];
    if position == 0 {
        arguments.extend(
            addresses[1..]
                .iter()
                .map(|follower| format!("--follower={follower}")),
        );
    }
    arguments
}

fn connect(leader: SocketAddr, mut check_alive: impl FnMut() -> Result<()>) -> Result<TcpStream> {
    let deadline = Instant::now() + START_MAX;
    loop {
        match TcpStream::connect_timeout(&leader, DRAIN_MAX) {
            Ok(stream) => {
                stream
                    .set_nodelay(true)
                    .context(|| "set TCP_NODELAY".into())?;
                return Ok(stream);
            }
            Err(e) if Instant::now() > deadline => {
                return Err(e).context(|| format!("connect to the floor's leader {leader}"));
            }
            Err(_) => std::thread::sleep(Duration::from_millis(10)),
        }
        check_alive()?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn floor_servers_and_measured_servers_never_share_an_address() {
        for i in 0..7 {
            let SocketAddr::V4(a) = address([127, 9, 9], i) else {
                panic!("not IPv4")
            };
            assert!(a.ip().is_loopback() && a.ip().octets()[3] > 200);
        }
    }
}
