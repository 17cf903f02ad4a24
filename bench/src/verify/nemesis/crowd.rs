//! A crowd of clients that ask the leader at once, and the check that it causes no election.
//!
//! It comes only to a settled cluster without other faults, so a change of leader has no other cause. One thread drives
//! all its connections and discards the answers, to leave the cores to the servers.

use std::{
    io::{self, ErrorKind, Read, Write},
    net::{SocketAddr, TcpStream},
    thread::sleep,
    time::{Duration, Instant},
};

use curia_harness::{
    acl::{self, ROOT},
    http::Http,
};
use serde_json::{Value, json};

use super::{membership, servers::Servers};
use crate::{Context, Error, Result};

const CALLERS: usize = 1000;
const INSTANCES: usize = 1000;
const INSTANCES_PER_TXN: usize = 50;
/// Time without a change of leader after which the earlier faults have no further effect.
const QUIET: Duration = Duration::from_secs(3);
/// Longest wait for all answers to one kind of request.
const PATIENCE: Duration = Duration::from_secs(60);
const HEALTH: &str = "/v1/health/service/crowd";

/// Lets a crowd come and go, and returns how many of its requests were served. With `has_acls`, each caller has its
/// own token.
pub fn visit(servers: &mut Servers, has_acls: bool) -> Result<u64> {
    membership::settle(servers)?;
    let before = servers.wait("leaders did not stop changing", PATIENCE, |servers| {
        let before = leader_changes(servers);
        sleep(QUIET);
        match leader_changes(servers) == before {
            true => Ok(before),
            false => Err(Error::Server("there was another election".into())),
        }
    })?;
    let leader = servers.wait_agreed(PATIENCE)?;
    let served = Crowd::prepare(servers.http()[leader], has_acls).and_then(Crowd::run);
    servers.check_alive()?;
    // First, because an election also makes requests fail.
    if leader_changes(servers) > before {
        return Err(Error::Violation(format!(
            "a crowd of {CALLERS} clients caused an election, without any other fault\n{}",
            servers.all_last_words()
        )));
    }
    served
}

/// How often any server has acquired or lost the leadership of any shard.
fn leader_changes(servers: &Servers) -> usize {
    let changes = (0..servers.count())
        .map(|at| servers.count_in_log(at, ": cluster leadership "))
        .sum();
    assert!(changes > 0, "the first election is in a server's log");
    changes
}

struct Crowd {
    address: SocketAddr,
    http: Http,
    /// Each caller's.
    tokens: Vec<String>,
    /// The paths of the objects to delete at the end.
    created: Vec<String>,
}

impl Crowd {
    fn prepare(address: SocketAddr, has_acls: bool) -> Result<Self> {
        let mut crowd = Self {
            address,
            http: Http::new(address, PATIENCE),
            tokens: vec![String::new(); CALLERS],
            created: vec!["/v1/kv/crowd/?recurse".into()],
        };
        crowd.set_check("passing")?;
        let instance = |id: usize| json!({"Service": {"Verb": "set", "Node": "crowd", "Service": {"ID": id.to_string(), "Service": "crowd"}}});
        for operations in Vec::from_iter((0..INSTANCES).map(instance)).chunks(INSTANCES_PER_TXN) {
            crowd.ask("PUT", "/v1/txn", json!(operations))?;
        }
        crowd.create(
            "POST",
            "/v1/query",
            json!({"Name": "crowd", "Service": {"Service": "crowd"}}),
        )?;
        if has_acls {
            let rules = ["node", "service", "key_prefix"]
                .map(|it| format!(r#"{it} "crowd" {{ policy = "write" }}"#));
            crowd.create(
                "PUT",
                "/v1/acl/policy",
                json!({"Name": "crowd", "Rules": rules.join("\n")}),
            )?;
            for caller in 0..CALLERS {
                let token = crowd.create(
                    "PUT",
                    "/v1/acl/token",
                    json!({"Policies": [{"Name": "crowd"}]}),
                )?;
                crowd.tokens[caller] = token["SecretID"].as_str().unwrap_or_default().into();
            }
        }
        Ok(crowd)
    }

    fn ask(&self, method: &str, path: &str, body: Value) -> Result<Value> {
        self.http.document(method, &acl::with(path, ROOT), &body)
    }

    fn create(&mut self, method: &str, path: &str, body: Value) -> Result<Value> {
        let object = self.ask(method, path, body)?;
        let id = object["ID"].as_str().or(object["AccessorID"].as_str());
        self.created
            .push(format!("{path}/{}", id.unwrap_or_default()));
        Ok(object)
    }

    fn set_check(&self, status: &str) -> Result<()> {
        let node = json!({"Node": "crowd", "Address": "127.0.0.9", "Check": {"Name": "crowd", "Status": status}});
        self.ask("PUT", "/v1/catalog/register", node).map(drop)
    }

    /// Blocking queries that one change wakes, listings with a filter each, prepared queries, and writes.
    fn run(self) -> Result<u64> {
        let listing = self.http.get(&acl::with(HEALTH, ROOT));
        let listing = listing.map_err(|why| Error::Server(format!("GET {HEALTH}: {why:?}")))?;
        let index = listing.header("x-consul-index");
        let watchers = self.send(|_| format!("GET {HEALTH}?index={index}"))?;
        // For the server to park them.
        sleep(Duration::from_secs(1));
        self.set_check("warning")?;
        let served = receive(watchers)?
            + receive(self.send(|it| format!("GET {HEALTH}?filter=Service.ID==%22{it}%22"))?)?
            + receive(self.send(|_| "GET /v1/query/crowd/execute?limit=3".into())?)?
            + receive(self.send(|it| format!("PUT /v1/kv/crowd/{it}"))?)?;
        for path in self.created.iter().rev() {
            self.http.send("DELETE", &acl::with(path, ROOT), b"")?;
        }
        self.ask("PUT", "/v1/catalog/deregister", json!({"Node": "crowd"}))?;
        Ok(served)
    }

    /// Connects all callers, and then sends each one's request.
    fn send(&self, request: impl Fn(usize) -> String) -> Result<Vec<TcpStream>> {
        let what = || format!("send a crowd's requests to {}", self.address);
        let streams = (0..CALLERS).map(|_| TcpStream::connect_timeout(&self.address, PATIENCE));
        let streams: Vec<_> = streams.collect::<io::Result<_>>().context(what)?;
        for (caller, mut stream) in streams.iter().enumerate() {
            let head = format!(
                "{} HTTP/1.1\r\nHost: {}\r\nX-Consul-Token: {}\r\nContent-Length: 0\r\nConnection: close\r\n\r\n",
                request(caller),
                self.address,
                self.tokens[caller]
            );
            stream.write_all(head.as_bytes()).context(what)?;
            stream.set_nonblocking(true).context(what)?;
        }
        Ok(streams)
    }
}

/// Reads all answers, and returns the number of those with 200. The others must be 429.
fn receive(streams: Vec<TcpStream>) -> Result<u64> {
    const KEPT_BYTES: usize = 512;
    let mut open = Vec::from_iter(streams.into_iter().map(|it| (it, Vec::new())));
    let (mut buffer, mut heads, began) = (vec![0; 256 << 10], Vec::new(), Instant::now());
    while !open.is_empty() {
        if began.elapsed() > PATIENCE {
            return Err(Error::Violation(format!(
                "{} clients of a crowd had no answer within {PATIENCE:?}",
                open.len()
            )));
        }
        sleep(Duration::from_millis(20));
        open.retain_mut(|(stream, head)| {
            loop {
                match stream.read(&mut buffer) {
                    Ok(bytes @ 1..) => {
                        head.extend_from_slice(&buffer[..bytes.min(KEPT_BYTES - head.len())])
                    }
                    Err(error) if error.kind() == ErrorKind::WouldBlock => return true,
                    _ => {
                        heads.push(String::from_utf8_lossy(head).into_owned());
                        return false;
                    }
                }
            }
        });
    }
    heads.retain(|head| !head.starts_with("HTTP/1.1 429"));
    match heads.iter().find(|head| !head.starts_with("HTTP/1.1 200")) {
        Some(head) => Err(Error::Violation(format!(
            "a client of a crowd got the answer {head:?}"
        ))),
        None => Ok(heads.len() as u64),
    }
}
