//! Tests of long listings: bounded server memory if the client stalls, and complete results if it reads.

use std::{
    fs,
    io::{Read, Write},
    net::{SocketAddr, TcpStream},
    time::Duration,
};

use bytes::Bytes;
use curia_membership::{Details, Greeting};
use wire::{
    Credit, FLAG_NO_FORWARD, Frame, FrameKind, Index, Query, QueryBody, ReadMode, Reply, ReplyBody,
    Role, limits,
};

use crate::cluster::{
    check,
    frames::{Raw, frame},
    group::{Group, STEADY},
    server::Server,
    wait_for,
};

const ROWS: usize = 200;
const VALUE_BYTES: usize = 100 * 1024;

/// Writes about 20 MB.
fn fill(server: &Server) {
    let value = vec![b'v'; VALUE_BYTES];
    for at in 0..ROWS {
        let path = format!("/v1/kv/list/{at:04}");
        server.put_true(&path, &value);
    }
}

/// A client that asks for everything, and may then read nothing. It sends a blocking query, which a follower forwards.
fn ask(address: SocketAddr) -> TcpStream {
    let mut client = TcpStream::connect(address).expect("the HTTP port accepts");
    let patience = Some(Duration::from_secs(60));
    client.set_read_timeout(patience).expect("a timeout");
    // 1.0, so that the body needs no decoding: it ends with the connection.
    client
        .write_all(b"GET /v1/kv/list/?recurse&index=1 HTTP/1.0\r\n\r\n")
        .expect("a request can be sent");
    client
}

fn rows_of(mut client: TcpStream) -> usize {
    let mut answer = Vec::new();
    client.read_to_end(&mut answer).expect("the whole answer");
    let text = String::from_utf8(answer).expect("an answer is text");
    let (head, body) = text.split_once("\r\n\r\n").expect("a header");
    assert!(head.contains(" 200 "), "{head}");
    let rows: serde_json::Value = serde_json::from_str(body).expect("a whole listing");
    rows.as_array().expect("an array").len()
}

/// Resident memory of a process, bytes.
fn resident(server: &Server) -> usize {
    let status = fs::read_to_string(format!("/proc/{}/status", server.pid())).unwrap();
    let line = status.lines().find(|line| line.starts_with("VmRSS:"));
    let kib = line
        .and_then(|line| line.split_whitespace().nth(1))
        .unwrap();
    kib.parse::<usize>().unwrap() * 1024
}

/// Waits until a server's memory stands still; how much it is.
pub fn settled(server: &Server) -> usize {
    let mut before = (0, 0);
    wait_for("memory that stands still", || {
        std::thread::sleep(Duration::from_millis(100));
        let now = resident(server);
        let same = now.abs_diff(before.0) < 1 << 20;
        before = (now, if same { before.1 + 1 } else { 0 });
        check(before.1 >= 8, || format!("{} MiB", now >> 20))
    });
    before.0
}

/// Flow control bounds the memory of a listing that a follower forwards, and of one that crosses
/// from another executor. Without it, 40 clients that do not read cost a follower 1.8 GB. With two
/// executors, half of the listings take both paths.
#[test]
fn clients_that_do_not_read_cost_no_server_more_than_their_windows() {
    const CLIENTS: usize = 24;
    let group = Group::formed(3, &[STEADY, "-executors=2"]);
    let leader = group.wait_for_leader();
    let follower = group.followers()[0];
    fill(&group[leader]);
    group.wait_for_equal_states();
    for at in [follower, leader] {
        let server = &group[at];
        let idle = settled(server);
        let clients: Vec<_> = (0..CLIENTS).map(|_| ask(server.http_address())).collect();
        let grown = settled(server).saturating_sub(idle);
        // What waits to be taken, the piece that is being taken, and one in the making.
        let window = (limits::REPLY_WINDOW_PIECES + 2) * limits::REPLY_BYTES_MAX;
        // As much again for the allocator, which commits memory in huge pages.
        let bound = CLIENTS * window * 2;
        assert!(
            bound < CLIENTS * ROWS * VALUE_BYTES / 2,
            "a test that can fail"
        );
        let mib = grown >> 20;
        println!("{CLIENTS} clients that do not read cost {mib} MiB");
        assert!(grown <= bound, "{mib} MiB, more than {} MiB", bound >> 20);
        // Half of them go away; the others still get all of it.
        let mut clients = clients.into_iter();
        clients.by_ref().take(CLIENTS / 2).for_each(drop);
        for client in clients {
            assert_eq!(rows_of(client), ROWS);
        }
        assert_eq!(rows_of(ask(server.http_address())), ROWS);
    }
    // The other long answers go the same ways.
    checks_of_any_number_are_listed([&group[leader], &group[follower]]);
}

/// A JSON result about records may exceed 16 MiB, such as `/v1/health/state/any` with tens of
/// thousands of checks. It is not rejected with `413`.
fn checks_of_any_number_are_listed(servers: [&Server; 2]) {
    const CHECKS: usize = 36;
    let output = "x".repeat(480_000);
    for at in 0..CHECKS {
        let check = serde_json::json!({
            "Node": format!("node-{at:02}"),
            "Address": "10.0.0.1",
            "Check": {"CheckID": "long", "Status": "passing", "Output": output},
        });
        let body = check.to_string();
        let answer = servers[0]
            .http()
            .put("/v1/catalog/register", body.as_bytes());
        let answer = answer.unwrap();
        assert!(answer.is_true(), "{} {}", answer.status, answer.text());
    }
    for server in servers {
        // A follower forwards the blocking query.
        for query in ["?index=1", "?filter=CheckID%3D%3Dlong", "?pretty"] {
            let path = format!("/v1/health/state/any{query}");
            let answer = server.http().get(&path).unwrap();
            assert_eq!(answer.status, 200, "{path}");
            assert!(answer.body.len() > limits::DOCUMENT_BYTES_MAX, "{path}");
            assert_ne!(answer.header("x-consul-index"), "");
            let checks = answer.json();
            let checks = checks.as_array().expect("a list").iter();
            let long = checks.filter(|check| check["CheckID"] == "long");
            assert_eq!(long.count(), CHECKS, "{path}");
        }
    }
}

/// A connection that passes for that of another server.
pub fn peer(server: &Server) -> Raw {
    let (raw, answer) = greet_as_peer(server, |_| {});
    assert_eq!(answer.details.unwrap().refusal, None);
    raw
}

/// Greets as another member, with the details of `server` after a `change`. Also returns the answer.
pub fn greet_as_peer(server: &Server, change: fn(&mut Details)) -> (Raw, Greeting) {
    let probed = Raw::connect(server.server_address()).greet(Role::Probe, "");
    let mut own = Greeting::decode(&probed).unwrap();
    let hello = &mut own.hello;
    let mut members = hello.members.iter();
    let other = members
        .find(|member| member.raft_id != hello.raft_id)
        .unwrap()
        .clone();
    hello.role = Role::Peer;
    hello.raft_id = other.raft_id;
    hello.name = other.name;
    hello.address = other.address;
    change(own.details.as_mut().unwrap());
    let mut raw = Raw::connect(server.server_address());
    raw.send(&own.frame());
    let answer = Greeting::decode(&raw.next().unwrap().unwrap()).unwrap();
    (raw, answer)
}

fn listing(request: u64) -> Frame {
    let query = Query {
        mode: ReadMode::Default,
        min_index: Index(0),
        wait: wire::Wait::default(),
        body: QueryBody::KvList {
            prefix: Bytes::from_static(b"list/"),
            start_after: Bytes::new(),
            limit: 0,
        },
    };
    Frame {
        flags: FLAG_NO_FORWARD,
        ..frame(FrameKind::Query, request, query.encode())
    }
}

fn status(request: u64) -> Frame {
    let query = Query {
        mode: ReadMode::Default,
        min_index: Index(0),
        wait: wire::Wait::default(),
        body: QueryBody::Status,
    };
    Frame {
        flags: FLAG_NO_FORWARD,
        ..frame(FrameKind::Query, request, query.encode())
    }
}

fn credit(request: u64, pieces: u32) -> Frame {
    frame(FrameKind::Credit, request, Credit { pieces }.encode())
}

/// The next reply's request, whether more follows, and how many rows it has.
fn reply(raw: &mut Raw) -> (u64, bool, usize) {
    let frame = raw.next().unwrap().expect("a reply");
    let reply = Reply::decode(&frame.payload).unwrap();
    let rows = match reply.body {
        ReplyBody::Rows(rows) => rows.len(),
        _ => 0,
    };
    (frame.request.0, reply.more, rows)
}

/// Asks for the listing as request 1, and returns the number of rows that come without credit.
fn first_window(raw: &mut Raw) -> usize {
    raw.send(&listing(1));
    let pieces = (0..limits::REPLY_WINDOW_PIECES).map(|_| {
        let (request, more, rows) = reply(raw);
        assert_eq!((request, more), (1, true));
        rows
    });
    pieces.sum()
}

/// Gives credit until request 1 ends, and returns the number of those rows.
fn remaining_rows(raw: &mut Raw) -> usize {
    let mut rows = 0;
    loop {
        raw.send(&credit(1, 1));
        let (request, more, some) = reply(raw);
        assert_eq!(request, 1);
        rows += some;
        if !more {
            return rows;
        }
    }
}

/// A forwarded listing runs one window ahead of its credit, continues when credit arrives, and ends
/// when the requester cancels it, so nothing waits forever.
#[test]
fn a_forwarded_listing_waits_for_credit_and_ends_with_its_asker() {
    let group = Group::formed(3, &[STEADY]);
    let leader = &group[group.wait_for_leader()];
    fill(leader);
    // Its request ID becomes free, so no state is left. A use that comes too early closes the connection.
    for is_cancelled in [false, true] {
        wait_for("a free request ID", || {
            let mut raw = peer(leader);
            let rows = first_window(&mut raw);
            if is_cancelled {
                raw.send(&credit(1, 0));
            }
            // Nothing but the answer to what was asked later comes, which waits for no credit.
            for request in 2..40 {
                raw.send(&status(request));
                assert_eq!(reply(&mut raw), (request, false, 0));
            }
            if !is_cancelled {
                assert_eq!(rows + remaining_rows(&mut raw), ROWS);
            }
            raw.send(&listing(1));
            check(matches!(raw.next(), Ok(Some(_))), || "closed".into())
        });
    }
    // The same number twice is a fault of the peer's; its connection takes the listing with it.
    let mut raw = peer(leader);
    raw.send(&listing(1));
    raw.send(&listing(1));
    raw.expect_close();
    assert_eq!(rows_of(ask(leader.http_address())), ROWS);
}
