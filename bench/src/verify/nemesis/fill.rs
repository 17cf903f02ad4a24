//! Clients that fill servers with a real memory limit, and the check that no server dies of it.
//!
//! The limit is that of a cgroup. Each kind of data fills the cluster in turn, and then all together. A follower is down
//! meanwhile, catches up, and is replaced by a new server. The full cluster then gets readers that never read, a restore,
//! the end of all sessions, and a restart of all servers.

use std::{
    io::Write,
    net::{SocketAddr, TcpStream},
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
    thread,
    time::{Duration, Instant},
};

use clap::ValueEnum;
use curia_harness::http::Http;
use serde::Serialize;
use serde_json::{Value, json};

use super::{membership, quota::Quota, servers::Servers};
use crate::{Context, Error, Result, harness::process};

const PATIENCE: Duration = Duration::from_secs(180);
const WRITERS: usize = 8;
const OPERATIONS_PER_TXN: usize = 64;
/// Stalled connections to each server, for each kind of listing.
const SLOW_READERS: usize = 100;
const VALUE_BYTES: usize = 100_000;
/// The nodes that have all instances. The first also has the session.
const NODES: usize = 256;
const INSUFFICIENT_STORAGE: u16 = 507;

/// What fills the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ValueEnum)]
pub enum Data {
    /// Keys with values of 100 KB.
    LongKeys,
    /// Keys without values.
    ShortKeys,
    /// Instances with a check each.
    Instances,
    /// Keys that one session holds.
    Locks,
    /// All of these.
    Mix,
}

/// What one kind of data has shown.
#[derive(Clone, Debug, Serialize)]
pub struct Filled {
    /// The kind.
    pub data: Data,
    /// The keys or instances that were accepted.
    pub rows: usize,
    /// The greatest resident memory of any server. It includes the executable, which the servers share.
    pub peak_bytes: u64,
}

impl Data {
    const ALL: [Self; 5] = [
        Self::LongKeys,
        Self::ShortKeys,
        Self::Instances,
        Self::Locks,
        Self::Mix,
    ];

    /// The path and body of a numbered write, and the rows that it adds.
    fn write(self, number: usize, session: &str) -> (String, Vec<u8>, usize) {
        let key = |verb: &str, session: &str, at: usize| json!({"KV": {"Verb": verb, "Key": format!("fill/{number}/{at}"), "Session": session}});
        let all = 0..OPERATIONS_PER_TXN;
        let (operations, rows) = match self {
            Self::Mix => return Self::ALL[number % 4].write(number, session),
            Self::LongKeys => return (format!("/v1/kv/fill/{number}"), vec![b'v'; VALUE_BYTES], 1),
            Self::ShortKeys => (
                Vec::from_iter(all.map(|at| key("set", "", at))),
                OPERATIONS_PER_TXN,
            ),
            Self::Locks => (
                Vec::from_iter(all.map(|at| key("lock", session, at))),
                OPERATIONS_PER_TXN,
            ),
            Self::Instances => {
                let instance = |at: usize| {
                    let (node, id) = (node(number % NODES), format!("{number}-{at}"));
                    let service = json!({"ID": id, "Service": format!("fill-{at}"), "Port": 80});
                    let check = json!({"Node": node, "CheckID": id, "Name": id, "ServiceID": id});
                    [
                        json!({"Service": {"Verb": "set", "Node": node, "Service": service}}),
                        json!({"Check": {"Verb": "set", "Check": check}}),
                    ]
                };
                let rows = OPERATIONS_PER_TXN / 2;
                (Vec::from_iter((0..rows).flat_map(instance)), rows)
            }
        };
        (
            "/v1/txn".into(),
            Value::from(operations).to_string().into(),
            rows,
        )
    }
}

fn node(number: usize) -> String {
    format!("fill-{number}")
}

/// Restarts the servers with a limit of `memory_mb`, and fills them with each of `kinds`, or with every kind if that is
/// empty. The cluster must have one shard, and no ACLs.
pub fn run(
    servers: &mut Servers,
    memory_mb: u64,
    kinds: &[Data],
    say: impl Fn(&Filled),
) -> Result<Vec<Filled>> {
    if !Quota::is_possible_for_memory() {
        println!("SKIPPED: nemesis fault memory: impossible on this host");
        return Ok(Vec::new());
    }
    for at in 0..servers.count() {
        servers.at(at).memory = Some(Quota::of_memory(memory_mb << 20)?);
    }
    restart_all(servers)?;
    let one = |data| fill_and_empty(servers, data).inspect(&say);
    let kinds = if kinds.is_empty() { &Data::ALL } else { kinds };
    kinds.iter().copied().map(one).collect()
}

fn fill_and_empty(servers: &mut Servers, data: Data) -> Result<Filled> {
    for number in 0..NODES {
        let node = json!({"Node": node(number), "Address": "127.0.0.9"});
        send(
            servers,
            "PUT",
            "/v1/catalog/register",
            node.to_string().as_bytes(),
        )?;
    }
    let session = json!({"Node": node(0), "NodeChecks": []}).to_string();
    let session = send(servers, "PUT", "/v1/session/create", session.as_bytes())?;
    let session: Value = serde_json::from_slice(&session).unwrap_or_default();
    let session = session["ID"].as_str().unwrap_or_default();

    let leader = servers.wait_agreed(PATIENCE)?;
    let follower = (leader + 1) % servers.count();
    servers.kill(&[follower])?;
    let rows = fill(servers.http()[leader], data, session);
    servers.check_alive()?;
    let rows = rows?;
    servers.start(follower)?;
    wait_current(servers)?;
    let caught_up = peak_bytes(servers)?;
    servers.kill(&[follower])?;
    servers.erase(follower)?;
    servers.start(follower)?;
    wait_current(servers)?;
    // The next kind of data needs its vote.
    membership::settle(servers)?;

    let stalled = stall_readers(&servers.http())?;
    let archive = send(servers, "GET", "/v1/snapshot", b"")?;
    servers.wait(
        "a restore was neither done nor refused",
        PATIENCE,
        |servers| match Http::new(servers.http()[0], PATIENCE).put("/v1/snapshot", &archive) {
            Ok(answer) if [200, INSUFFICIENT_STORAGE].contains(&answer.status) => Ok(()),
            other => Err(Error::Server(format!("{other:?}"))),
        },
    )?;
    drop((stalled, archive));
    send(
        servers,
        "PUT",
        &format!("/v1/session/destroy/{session}"),
        b"",
    )?;
    wait_current(servers)?;
    let before = caught_up.max(peak_bytes(servers)?);
    restart_all(servers)?;

    send(servers, "DELETE", "/v1/kv/fill/?recurse", b"")?;
    for number in 0..NODES {
        let node = json!({"Node": node(number)}).to_string();
        send(servers, "PUT", "/v1/catalog/deregister", node.as_bytes())?;
    }
    send(servers, "PUT", "/v1/kv/filled", b"")?;
    let peak_bytes = before.max(peak_bytes(servers)?);
    Ok(Filled {
        data,
        rows,
        peak_bytes,
    })
}

/// Writes until each writer has been refused for lack of memory for two seconds. Returns the rows that were added.
fn fill(server: SocketAddr, data: Data, session: &str) -> Result<usize> {
    let (next, added) = (AtomicUsize::new(0), AtomicUsize::new(0));
    let write = || -> Result<()> {
        let (http, mut accepted) = (Http::new(server, PATIENCE), Instant::now());
        loop {
            let (path, body, rows) = data.write(next.fetch_add(1, Relaxed), session);
            match http.put(&path, &body) {
                Ok(answer) if answer.status == 200 => {
                    added.fetch_add(rows, Relaxed);
                    accepted = Instant::now();
                }
                Ok(answer)
                    if answer.status == INSUFFICIENT_STORAGE
                        && answer.text().contains("no memory left")
                        && accepted.elapsed().as_secs() >= 2 =>
                {
                    return Ok(());
                }
                other if accepted.elapsed() > PATIENCE => {
                    return Err(Error::Violation(format!(
                        "writes of {data:?} are neither accepted nor refused: {other:?}"
                    )));
                }
                _ => thread::sleep(Duration::from_millis(100)),
            }
        }
    };
    thread::scope(|scope| {
        let writers = Vec::from_iter((0..WRITERS).map(|_| scope.spawn(write)));
        (writers.into_iter()).try_for_each(|it| it.join().expect("the thread returns its errors"))
    })?;
    Ok(added.into_inner())
}

/// Connections that have asked for long listings, and never read them.
fn stall_readers(servers: &[SocketAddr]) -> Result<Vec<TcpStream>> {
    let mut streams = Vec::new();
    for (server, number) in servers
        .iter()
        .flat_map(|it| (0..SLOW_READERS).map(move |number| (it, number)))
    {
        for path in [
            "kv/fill/?recurse",
            "health/state/any?",
            &format!("health/service/fill-{}?", number % 32),
        ] {
            let what = || format!("send a listing to {server}");
            let mut stream = TcpStream::connect_timeout(server, PATIENCE).context(what)?;
            write!(stream, "GET /v1/{path} HTTP/1.1\r\nHost: {server}\r\n\r\n").context(what)?;
            streams.push(stream);
        }
    }
    Ok(streams)
}

/// Repeats a request until it succeeds.
fn send(servers: &mut Servers, method: &str, path: &str, body: &[u8]) -> Result<Vec<u8>> {
    let attempt =
        |servers: &Servers| Http::new(servers.http()[0], PATIENCE).send(method, path, body);
    servers.wait(
        &format!("{method} {path} did not succeed"),
        PATIENCE,
        attempt,
    )
}

/// Waits until each server has applied all that is committed now.
fn wait_current(servers: &mut Servers) -> Result<()> {
    let applied = |server: &SocketAddr| -> Result<u64> {
        let agent = Http::new(*server, PATIENCE).document("GET", "/v1/agent/self", &Value::Null)?;
        let index = agent["Stats"]["raft"]["applied_index"].as_str();
        Ok(index.and_then(|it| it.parse().ok()).unwrap_or(0))
    };
    // A deletion is never refused.
    send(servers, "DELETE", "/v1/kv/filled", b"")?;
    let mut target = 0;
    servers.wait("a server did not catch up", PATIENCE, |servers| {
        let all = Result::<Vec<u64>>::from_iter(servers.http().iter().map(applied))?;
        if target == 0 {
            target = all.iter().copied().max().unwrap_or(0);
        }
        match all.iter().all(|index| *index >= target.max(1)) {
            true => Ok(()),
            false => Err(Error::Server(format!("the servers have applied {all:?}"))),
        }
    })
}

fn restart_all(servers: &mut Servers) -> Result<()> {
    let all = Vec::from_iter(0..servers.count());
    servers.kill(&all)?;
    all.into_iter().try_for_each(|at| servers.start(at))?;
    servers.wait_agreed(PATIENCE)?;
    wait_current(servers)
}

fn peak_bytes(servers: &mut Servers) -> Result<u64> {
    servers.check_alive()?;
    let mut pids = (0..servers.count()).filter_map(|at| servers.pid(at));
    pids.try_fold(0, |most, pid| {
        Ok(process::peak_resident_bytes(pid)?.max(most))
    })
}
