//! Tests that one large value for many waiters leaves agents within a small memory limit, and cuts off no reader.

use std::{
    io::{ErrorKind, Read, Write},
    net::TcpStream,
};

use base64::{Engine, prelude::BASE64_STANDARD};
use bytes::BytesMut;
use serde_json::json;
use wire::{
    Cursor, FrameDecoder, FrameKind, Index, Query, QueryBody, ReadMode, Reply, ReplyBody, Role,
    Wait, WatchFrom,
};

use super::sockets::send;
use crate::{
    cluster::{
        acl::{self, ROOT, with},
        check,
        frames::{Raw, frame},
        group::Group,
        server::Server,
        wait_for,
    },
    links::client_agents::client,
};

const LIMIT_MIB: u64 = 128;
const WAITERS: usize = 1000;
const VALUE_BYTES: usize = 500_000;
const KEY: &str = "app/a";

/// A server and a client agent under the limit, and the tokens of the waiters.
struct Fleet {
    agent: Server,
    group: Group,
    tokens: Vec<String>,
}

impl Fleet {
    fn start() -> Self {
        let limit = format!("-set=limits.memory_mb={LIMIT_MIB}");
        let default = format!("-set=acl.tokens.default={ROOT}");
        let group = acl::guarded_with(1, json!({}), &[&limit, &default]);
        let acls = ["-set=acl.enabled=true", "-set=acl.default_policy=deny"];
        let agent = client(&group, 3, "agent", 0, &[&limit, &default, acls[0], acls[1]]);
        agent.put_until_true("/v1/kv/up", "");
        // Different rights give different cursors, and so different answers.
        let token = |number| {
            let rules = format!(
                r#"key_prefix "app/" {{ policy = "read" }} key "app/{number}" {{ policy = "deny" }}"#
            );
            acl::bearer(&group[0], &format!("p{number}"), &rules)
        };
        let tokens = (0..10).map(token).collect();
        let fleet = Self {
            agent,
            group,
            tokens,
        };
        fleet.assert_within_limit("the start");
        fleet
    }

    fn server(&self) -> &Server {
        &self.group[0]
    }

    fn token(&self, waiter: usize) -> &str {
        &self.tokens[waiter % self.tokens.len()]
    }

    /// Writes the key, and returns its index.
    fn put(&self, value: &[u8]) -> Index {
        let path = format!("/v1/kv/{KEY}");
        self.server().put_true(&path, value);
        Index(
            self.server().get_ok(&path).json()[0]["ModifyIndex"]
                .as_u64()
                .unwrap(),
        )
    }

    fn wait_for_waiters(&self, is_reached: impl Fn(usize) -> bool) {
        wait_for("the waiters", || {
            let waiters = self.server().metric("curia.waiters") as usize;
            check(is_reached(waiters), || waiters.to_string())
        });
    }

    /// Waits in steps, so that a slow machine fails only if it makes no progress.
    fn wait_for_all_waiters(&self) {
        for count in (100..=WAITERS).step_by(100) {
            self.wait_for_waiters(|waiters| waiters >= count);
        }
    }

    /// Opens waiters after the index of a short value, and writes a large one. Returns them, and that value.
    fn wake<T>(&self, open: impl FnOnce(Index) -> T) -> (T, Vec<u8>) {
        // The agents have a few queries of their own.
        self.wait_for_waiters(|waiters| waiters < 20);
        let index = self.put(b"short");
        let waiters = open(index);
        let mut value = vec![0; VALUE_BYTES];
        fastrand::Rng::with_seed(index.0).fill(&mut value);
        self.put(&value);
        (waiters, value)
    }

    fn http(&self, entry: &Server, target: &str) -> Vec<TcpStream> {
        let open = |waiter| {
            let line = format!("GET {}", with(target, self.token(waiter)));
            send(entry.ip, entry, &line, "")
        };
        (0..WAITERS).map(open).collect()
    }

    /// Sends `query` so many times on each of as many connections as make [`WAITERS`].
    fn native(&self, entry: &Server, query: &Query, times: usize) -> Vec<Raw> {
        let mut frames = BytesMut::new();
        for id in 1..=times {
            frame(FrameKind::Query, id as u64, query.encode()).encode(&mut frames);
        }
        let open = |waiter| {
            let mut raw = Raw::upgraded(entry.http_address()).unwrap();
            raw.greet(Role::Client, self.token(waiter));
            raw.stream.write_all(&frames).unwrap();
            raw
        };
        let connections = (0..WAITERS / times).map(open).collect();
        self.wait_for_all_waiters();
        connections
    }

    fn assert_within_limit(&self, scene: &str) {
        for agent in [self.server(), &self.agent] {
            let mib = agent.peak_mib();
            println!("{scene}: {} has taken {mib} MiB", agent.name);
            assert!(mib <= LIMIT_MIB, "{scene}: {} took {mib} MiB", agent.name);
        }
    }

    /// Watches get a change, and new ones then get the row.
    fn http_watches(&self, entry: &Server) {
        let (mut watches, value) = self.wake(|index| {
            let watches = self.http(entry, &format!("/v1/kv/app/?watch&index={}", index.0));
            // A watch renews its query every few seconds, so the server may never count all at once.
            watches.iter().for_each(wait_for_response);
            watches
        });
        let text = format!("\"{}\"", BASE64_STANDARD.encode(value));
        for scene in ["watches", "new watches"] {
            if watches.is_empty() {
                watches = self.http(entry, "/v1/kv/app/?watch");
            }
            let mut last = read_in_turns(&watches, text.len());
            while !last.ends_with(b"\n\n\r\n") {
                read_more(&watches[WAITERS - 1], &mut last);
            }
            assert!(without_chunks(&last).contains(&text), "{scene}");
            self.assert_within_limit(scene);
            watches.clear();
        }
    }

    /// A client agent forwards each `consistent` query by itself.
    fn http_queries(&self, entry: &Server) {
        let target = |index: Index| format!("/v1/kv/{KEY}?raw&consistent&index={}", index.0);
        let (queries, value) = self.wake(|index| {
            let queries = self.http(entry, &target(index));
            self.wait_for_all_waiters();
            queries
        });
        let mut last = read_in_turns(&queries, VALUE_BYTES);
        while !last.ends_with(&value) {
            read_more(&queries[WAITERS - 1], &mut last);
        }
        self.assert_within_limit("blocking queries");
    }

    fn native_waiters(&self, entry: &Server, scene: &str, query: fn(Index) -> Query) {
        let (connections, value) = self.wake(|index| self.native(entry, &query(index), 1));
        let streams = Vec::from_iter(connections.into_iter().map(|raw| raw.stream));
        let mut last = read_in_turns(&streams, VALUE_BYTES);
        let mut decoder = FrameDecoder::default();
        let reply = loop {
            if let Some(reply) = decoder.next_frame().unwrap() {
                break reply;
            }
            if last.is_empty() {
                read_more(&streams[WAITERS - 1], &mut last);
            }
            let read = (&last[..]).read(decoder.space()).unwrap();
            decoder.received(read);
            last.drain(..read);
        };
        assert_has_value(&reply.payload, &value);
        self.assert_within_limit(scene);
    }
}

fn blocking(index: Index, body: QueryBody) -> Query {
    Query {
        mode: ReadMode::Default,
        min_index: Index(0),
        wait: Wait { index, ms: 300_000 },
        body,
    }
}

fn native_get(index: Index) -> Query {
    blocking(index, QueryBody::KvGet { key: KEY.into() })
}

fn native_watch(index: Index) -> Query {
    let watch = QueryBody::KvWatch {
        prefix: "app/".into(),
        from: WatchFrom::Cursor(Cursor::behind(index)),
        exact: false,
        of_shard: false,
    };
    blocking(index, watch)
}

#[track_caller]
fn assert_has_value(reply: &bytes::Bytes, value: &[u8]) {
    match Reply::decode(reply).unwrap().body {
        ReplyBody::Rows(rows) => assert!(rows[0].value == value),
        ReplyBody::Changes(changes) => assert!(changes.changes[0].row.value == value),
        other => panic!("{other:?}"),
    }
}

/// Waits until the response has begun, and reads nothing of it.
fn wait_for_response(stream: &TcpStream) {
    while let Err(error) = stream.peek(&mut [0]) {
        assert_eq!(
            error.kind(),
            ErrorKind::Interrupted,
            "a watch got no response"
        );
    }
}

/// Appends what has arrived, and waits if nothing has.
fn read_more(mut stream: &TcpStream, received: &mut Vec<u8>) {
    let mut buffer = [0; 64 << 10];
    match stream.read(&mut buffer) {
        Ok(read @ 1..) => received.extend_from_slice(&buffer[..read]),
        Err(error) if error.kind() == ErrorKind::Interrupted => {}
        end => panic!("a waiter that reads was cut off: {end:?}"),
    }
}

/// Reads at least `bytes` of each stream, a little at a time. Returns what the last one has received.
fn read_in_turns(streams: &[TcpStream], bytes: usize) -> Vec<u8> {
    let mut counts = vec![0; streams.len()];
    let (mut last, mut piece) = (Vec::new(), Vec::new());
    while counts.iter().any(|count| *count < bytes) {
        for (at, stream) in streams.iter().enumerate() {
            if counts[at] < bytes {
                read_more(stream, &mut piece);
                counts[at] += piece.len();
            }
            if at == streams.len() - 1 {
                last.append(&mut piece);
            }
            piece.clear();
        }
    }
    last
}

/// The body of a chunked response whose chunks have no carriage return.
fn without_chunks(response: &[u8]) -> String {
    let (_, chunks) = str::from_utf8(response)
        .unwrap()
        .split_once("\r\n\r\n")
        .unwrap();
    chunks.split("\r\n").skip(1).step_by(2).collect()
}

#[test]
fn a_large_value_for_many_waiters_leaves_a_server_within_its_limit() {
    if curia_testing::lacks_descriptors() {
        return;
    }
    let fleet = Fleet::start();
    fleet.http_watches(fleet.server());
    fleet.native_waiters(fleet.server(), "native watches", native_watch);
    fleet.native_waiters(fleet.server(), "native queries", native_get);
}

#[test]
fn a_large_value_for_many_waiters_leaves_a_client_agent_within_its_limit() {
    if curia_testing::lacks_descriptors() {
        return;
    }
    let fleet = Fleet::start();
    fleet.http_queries(&fleet.agent);
    fleet.http_watches(&fleet.agent);
    fleet.native_waiters(&fleet.agent, "native watches", native_watch);
}

#[test]
fn all_watches_of_one_native_connection_get_a_large_value() {
    let fleet = Fleet::start();
    let (mut connections, value) =
        fleet.wake(|index| fleet.native(fleet.server(), &native_watch(index), WAITERS));
    for _ in 0..WAITERS {
        let reply = connections[0].next().unwrap().expect("a reply");
        assert_has_value(&reply.payload, &value);
    }
    fleet.assert_within_limit("one connection");
}
