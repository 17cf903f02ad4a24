//! A fake `curia agent` that behaves correctly unless it is configured to misbehave.
//!
//! All servers of a cluster share one directory of values, so there is no replication. A server is
//! alive if it listens on the server port, and the first live server is the leader. A write is
//! acknowledged if a quorum is alive. The server port serves the native protocol to a client that sends
//! Hello.

use std::{
    collections::HashMap,
    fs,
    io::{BufRead, BufReader, ErrorKind, Read, Write},
    net::{SocketAddr, TcpListener, TcpStream},
    os::fd::AsRawFd,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use base64::Engine as _;
use bytes::{Bytes, BytesMut};
use curia_harness::{HTTP_PORT, SERVER_PORT};
use wire::{
    Command, Failure, FailureKind, Frame, FrameDecoder, FrameKind, Hello, Index, KvRow, Query,
    QueryBody, Reply, ReplyBody, limits,
};

/// Environment variable with the arguments that `curia` was called with, one on each line.
pub const ARGUMENTS: &str = "FAKE_ARGUMENTS";
/// Set: acknowledges writes without a quorum.
pub const ACKS_ALONE: &str = "FAKE_ACKS_ALONE";
/// Every so many writes one is acknowledged and not stored.
pub const FORGETS_EVERY: &str = "FAKE_FORGETS_EVERY";
/// The process ends after so many writes.
pub const CRASHES_AFTER: &str = "FAKE_CRASHES_AFTER";

struct Fake {
    flags: HashMap<String, String>,
    store: PathBuf,
    writes: AtomicU64,
}

/// Not a test but the stand-in's `main`: does nothing unless started through the script.
#[test]
fn serve() {
    let Ok(arguments) = std::env::var(ARGUMENTS) else {
        return;
    };
    let mut flags: HashMap<String, String> = arguments
        .lines()
        .filter_map(|flag| flag.trim_start_matches('-').split_once('='))
        .map(|(name, value)| (name.into(), value.into()))
        .collect();
    let seeds = arguments
        .lines()
        .filter_map(|flag| flag.strip_prefix("-retry-join="));
    let seeds = Vec::from_iter(seeds.map(|ip| format!("{ip}:{SERVER_PORT}")));
    flags.insert("retry-join".into(), seeds.join(","));
    let data = PathBuf::from(&flags["data-dir"]);
    let store = data.parent().unwrap().join("shared");
    fs::create_dir_all(&store).unwrap();
    let listen =
        |ip: &str, port: u16| TcpListener::bind((flags[ip].as_str(), port)).expect("port in use");
    let (peers, http) = (listen("bind", SERVER_PORT), listen("client", HTTP_PORT));
    let fake = Arc::new(Fake {
        flags,
        store,
        writes: AtomicU64::new(0),
    });
    let native = fake.clone();
    std::thread::spawn(move || {
        for stream in peers.incoming() {
            let fake = native.clone();
            // Most connections here only ask whether we are alive, and end at once.
            std::thread::spawn(move || fake.frames(stream.unwrap()));
        }
    });
    for stream in http.incoming() {
        let fake = fake.clone();
        std::thread::spawn(move || fake.connection(stream.unwrap()));
    }
}

fn reply(body: ReplyBody) -> Reply {
    Reply {
        index: Index(1),
        known_leader: true,
        last_contact_ms: 0,
        more: false,
        filtered: false,
        nothing_readable: false,
        body,
    }
}

fn scripted(name: &str) -> u64 {
    std::env::var(name).map_or(0, |n| n.parse().unwrap())
}

/// Only a refusal says that nobody does: a listener whose queue is full says nothing.
fn listens(address: SocketAddr) -> bool {
    match TcpStream::connect_timeout(&address, Duration::from_millis(200)) {
        Ok(_) => true,
        Err(error) => error.kind() == ErrorKind::TimedOut,
    }
}

/// A fake that is slow to accept on a busy machine must not count itself as dead and refuse writes.
#[test]
fn one_that_is_slow_to_accept_is_alive() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    // SAFETY: a plain system call on a socket that is open.
    assert_eq!(unsafe { libc::listen(listener.as_raw_fd(), 0) }, 0);
    assert!((0..3).all(|_| listens(listener.local_addr().unwrap())));
}

impl Fake {
    fn peers(&self) -> Vec<&str> {
        self.flags["retry-join"].split(',').collect()
    }

    fn alive(&self) -> Vec<&str> {
        let peers = self.peers().into_iter();
        peers
            .filter(|peer| listens(peer.parse().unwrap()))
            .collect()
    }

    fn connection(&self, stream: TcpStream) {
        stream.set_nodelay(true).unwrap();
        let mut out = stream.try_clone().unwrap();
        let mut lines = BufReader::new(stream);
        loop {
            let mut request = String::new();
            if lines.read_line(&mut request).unwrap_or(0) == 0 {
                return;
            }
            let mut length = 0;
            loop {
                let mut header = String::new();
                if lines.read_line(&mut header).unwrap_or(0) == 0 {
                    return;
                }
                if header.trim().is_empty() {
                    break;
                }
                if let Some(n) = header.strip_prefix("Content-Length: ") {
                    length = n.trim().parse().unwrap();
                }
            }
            let mut body = vec![0; length];
            if lines.read_exact(&mut body).is_err() {
                return;
            }
            let words: Vec<&str> = request.split(' ').collect();
            let (status, answer) = self.answer(words[0], words[1], &body);
            let head = format!(
                "HTTP/1.1 {status} X\r\nContent-Length: {}\r\n\r\n",
                answer.len()
            );
            if out.write_all(&[head.as_bytes(), &answer].concat()).is_err() {
                return;
            }
        }
    }

    fn frames(&self, mut stream: TcpStream) {
        let mut decoder = FrameDecoder::new(limits::CLIENT_FRAME_BYTES_MAX);
        stream.set_nodelay(true).unwrap();
        while let Ok(n @ 1..) = stream.read(decoder.space()) {
            decoder.received(n);
            while let Some(frame) = decoder.next_frame().expect("frames of our own bench") {
                let mut out = BytesMut::new();
                let (kind, payload) = match frame.kind {
                    FrameKind::Hello => (
                        FrameKind::Hello,
                        Hello {
                            protocol: limits::PROTOCOL_VERSION,
                            ..Hello::default()
                        }
                        .encode(),
                    ),
                    FrameKind::Propose => (FrameKind::Reply, self.propose(&frame.payload).encode()),
                    FrameKind::Query => (FrameKind::Reply, self.query(&frame.payload).encode()),
                    other => panic!("a bench that sends {other:?}"),
                };
                Frame {
                    kind,
                    payload,
                    ..frame
                }
                .encode(&mut out);
                if stream.write_all(&out).is_err() {
                    return;
                }
            }
        }
    }

    fn propose(&self, payload: &Bytes) -> Reply {
        let Ok(Command::Kv(kv)) = Command::decode(payload) else {
            panic!("not a KV command");
        };
        let key = std::str::from_utf8(kv.key).unwrap();
        let index = Index(1);
        reply(match self.put(&format!("/v1/kv/{key}"), kv.value) {
            (200, _) => ReplyBody::Written {
                ok: true,
                index,
                kept_index: Index(0),
            },
            (_, text) => ReplyBody::Failed(Failure::new(
                FailureKind::NoLeader,
                String::from_utf8(text).unwrap(),
            )),
        })
    }

    fn query(&self, payload: &Bytes) -> Reply {
        let QueryBody::KvGet { key } = Query::decode(payload).unwrap().body else {
            panic!("not a get");
        };
        let path = format!("/v1/kv/{}", std::str::from_utf8(&key).unwrap());
        let row = |value: Vec<u8>| KvRow {
            key: key.clone(),
            value: value.into(),
            flags: 0,
            create_index: Index(1),
            modify_index: Index(1),
            lock_index: 0,
            session: Bytes::new(),
            ttl_ms: 0,
        };
        reply(ReplyBody::Rows(
            fs::read(self.file(&path))
                .ok()
                .map(row)
                .into_iter()
                .collect(),
        ))
    }

    fn answer(&self, method: &str, target: &str, body: &[u8]) -> (u16, Vec<u8>) {
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        match (method, path) {
            (_, "/v1/status/leader") => {
                let alive = self.alive();
                let leads = if self.has_quorum(&alive) {
                    alive[0]
                } else {
                    ""
                };
                (200, format!("{leads:?}").into_bytes())
            }
            (_, "/v1/status/peers") => (200, format!("{:?}", self.peers()).into_bytes()),
            (_, "/v1/agent/metrics") => (200, self.metrics()),
            ("PUT", _) => self.put(path, body),
            ("GET", _) => match fs::read(self.file(path)) {
                Ok(value) if query.contains("raw") => (200, value),
                Ok(value) => {
                    let text = base64::engine::general_purpose::STANDARD.encode(value);
                    (200, format!(r#"[{{"Value":"{text}"}}]"#).into_bytes())
                }
                Err(_) => (404, Vec::new()),
            },
            _ => (405, Vec::new()),
        }
    }

    fn has_quorum(&self, alive: &[&str]) -> bool {
        alive.len() > self.peers().len() / 2
    }

    fn put(&self, path: &str, body: &[u8]) -> (u16, Vec<u8>) {
        if !self.has_quorum(&self.alive()) && scripted(ACKS_ALONE) == 0 {
            std::thread::sleep(Duration::from_millis(100));
            return (500, b"No cluster leader".to_vec());
        }
        let n = self.writes.fetch_add(1, Ordering::Relaxed) + 1;
        if n == scripted(CRASHES_AFTER) {
            eprintln!("scripted crash");
            std::process::exit(1);
        }
        let every = scripted(FORGETS_EVERY);
        if every == 0 || !n.is_multiple_of(every) {
            let file = self.file(path);
            let fresh = file.with_extension(format!("{}-{n}", std::process::id()));
            fs::write(&fresh, body).unwrap();
            fs::rename(&fresh, &file).unwrap();
        }
        (200, b"true".to_vec())
    }

    fn file(&self, path: &str) -> PathBuf {
        self.store.join(path.replace('/', "_"))
    }

    /// Each server claims what the leader alone can count: 4096 bytes for each write of all.
    fn metrics(&self) -> Vec<u8> {
        let n = self.peers().len() as u64;
        let bytes = self.writes.load(Ordering::Relaxed) * 4096 * n;
        let gauge = |name: &str, value: u64| {
            format!(r#"{{"Name":"{name}","Value":{value},"Labels":{{}}}}"#)
        };
        let gauges = [
            gauge("curia.raft.term", 2),
            gauge("curia.raft.elections", 1),
            gauge("curia.log.batches", self.writes.load(Ordering::Relaxed)),
            gauge("curia.log.bytes_submitted", bytes),
            gauge("curia.log.zero_fill_bytes", 1 << 20),
        ];
        format!(r#"{{"Gauges":[{}]}}"#, gauges.join(",")).into_bytes()
    }
}
