//! `curia-bench distance`: measures reads between servers that are far apart, with clients beside each server.

use std::{
    net::SocketAddr,
    thread,
    time::{Duration, Instant},
};

use clap::Args;
use serde_json::json;

use crate::{
    Context, Error, Result,
    harness::{
        command::{Common, CuriaBinary, CuriaFlags},
        delay::DelayedNetwork,
        http::{self, Connection},
        report::{spread::Spread, table::cells},
    },
    measure::run::Run,
};

const SERVERS: usize = 3;
const LISTED_KEYS: usize = 10_000;
const VALUE: [u8; 100] = [b'v'; 100];
const TIMEOUT: Duration = Duration::from_secs(30);
/// The time in which the servers measure their distance.
const SETTLE: Duration = Duration::from_secs(3);

/// What is read, and by how many clients, each after its last answer.
const READS: [(&str, &str, usize); 4] = [
    ("listing", "/v1/kv/listed/?recurse", 1),
    ("default get", "/v1/kv/listed/0", 16),
    ("consistent get", "/v1/kv/listed/0?consistent", 1),
    ("consistent get", "/v1/kv/listed/0?consistent", 16),
];

/// Options of the subcommand.
#[derive(Args, Debug)]
pub struct Options {
    #[command(flatten)]
    common: Common,
    #[command(flatten)]
    curia: CuriaBinary,
    #[command(flatten)]
    server: CuriaFlags,
    /// The round trip between any two servers, ms.
    #[arg(long, default_value_t = 30, value_parser = clap::value_parser!(u64).range(1..=200))]
    round_trip_ms: u64,
    /// Seconds for each kind of read.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u64).range(1..=3600))]
    seconds: u64,
}

/// Runs it.
pub fn run(options: &Options) -> Result<()> {
    let product = options.curia.product()?;
    let network = DelayedNetwork::enter(Duration::from_millis(options.round_trip_ms) / 2)?;
    let mut run = Run::new(&options.common, "distance")?;
    let mut cluster = run.cluster(0, &product, &options.server.flags, SERVERS)?;
    let leader = cluster.wait_ready()?;
    let addresses = cluster.http_addresses();
    fill(addresses[leader])?;
    network.delay_between(&Vec::from_iter(cluster.nodes().iter().map(|node| node.ip)))?;
    thread::sleep(SETTLE);
    let round_trip_ms = options.round_trip_ms;
    let title = format!("reads over HTTP, with {round_trip_ms} ms between {SERVERS} servers");
    for (name, path, clients) in READS {
        for (role, position) in [("leader", leader), ("follower", (leader + 1) % SERVERS)] {
            run.progress
                .say(format!("{name} at the {role}, {clients} in flight"));
            let duration = Duration::from_secs(options.seconds);
            let median_ms = times_ms(addresses[position], path, clients, duration)?.median();
            run.report.raw(
                &json!({"read": name, "in_flight": clients, "at": role, "median_ms": median_ms}),
            );
            let cells = cells! { "read" => name, "in flight" => clients, "at" => role, "median ms" => median_ms };
            run.row(&title, cells);
        }
    }
    if cluster.wait_ready()? != leader {
        return Err(cluster.failure("the leader has changed during the measurement"));
    }
    run.note(format!(
        "The listing has {LISTED_KEYS} keys with values of {} bytes.",
        VALUE.len()
    ));
    run.finish()
}

fn exchange(connection: &mut Connection, request: &[u8]) -> Result<()> {
    match connection.exchange(request)?.status {
        200 => Ok(()),
        status => Err(Error::Server(format!("a request got the status {status}"))),
    }
}

fn fill(leader: SocketAddr) -> Result<()> {
    const WRITERS: usize = 50;
    in_threads(WRITERS, |writer| {
        let mut connection = Connection::open(leader, TIMEOUT)?;
        (writer..LISTED_KEYS).step_by(WRITERS).try_for_each(|key| {
            let put = http::request("PUT", &format!("/v1/kv/listed/{key}"), leader, &VALUE);
            exchange(&mut connection, &put)
        })
    })
    .map(drop)
}

/// The time of each read that `clients` complete within `duration`.
fn times_ms(address: SocketAddr, path: &str, clients: usize, duration: Duration) -> Result<Spread> {
    let request = http::get(path, address);
    let end = Instant::now() + duration;
    let times_ms = in_threads(clients, |_| {
        let mut connection = Connection::open(address, TIMEOUT)?;
        let mut times_ms = Vec::new();
        while Instant::now() < end {
            let began = Instant::now();
            exchange(&mut connection, &request)?;
            times_ms.push(began.elapsed().as_secs_f64() * 1000.0);
        }
        Ok(times_ms)
    })?;
    Ok(Spread::of(times_ms.into_iter().flatten()))
}

/// Calls `client` with each number below `count`, all at once.
fn in_threads<T: Send>(count: usize, client: impl Fn(usize) -> Result<T> + Sync) -> Result<Vec<T>> {
    let client = &client;
    thread::scope(|scope| {
        let spawn = |number| thread::Builder::new().spawn_scoped(scope, move || client(number));
        let threads: std::io::Result<Vec<_>> = (0..count).map(spawn).collect();
        let threads = threads.context(|| "start a client's thread".into())?;
        let results = threads
            .into_iter()
            .map(|thread| thread.join().expect("no client panics"));
        results.collect()
    })
}
