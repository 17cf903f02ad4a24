//! Tests that one client that reaches a limit on a number leaves room for a quiet one.

use std::{
    io::Write,
    net::{TcpStream, UdpSocket},
};

use bytes::BytesMut;
use curia_config::http_limits::{ARCHIVES_MAX, HttpLimits, WATCHERS_MAX};
use curia_datapath::rpc::slots::CLIENTS_MAX;
use curia_membership::{Details, Greeting, LinkDetails};
use wire::{FrameKind, Hello, Index, Query, QueryBody, ReadMode, Role, Wait, limits};

use super::{
    shares::{HEAVY, QUIET, spares_quiet_client},
    sockets::{NEVER, connect, expect, native_queries, send},
};
use crate::{
    cluster::{
        PATIENCE, check,
        dns::{Transport, lookup},
        frames::{Raw, frame},
        group::{Group, STEADY},
        server::Server,
        wait_for,
    },
    links::client_agents::lock,
};

/// A connection to the server port that has sent its greeting.
fn greeted(server: &Server, role: Role, link: Option<LinkDetails>) -> Raw {
    let hello = Hello {
        protocol: limits::PROTOCOL_VERSION,
        role,
        ..Hello::default()
    };
    let details = link.map(|link| Details {
        link: Some(link),
        ..Details::default()
    });
    let mut raw = Raw::over(connect(HEAVY, server.server_address()));
    raw.send(&Greeting { hello, details }.frame());
    raw.next().unwrap();
    raw
}

fn native(server: &Server) -> TcpStream {
    greeted(server, Role::Client, None).stream
}

fn link(server: &Server) -> TcpStream {
    let link = LinkDetails {
        is_server: false,
        node: "a".into(),
        datacenter: "dc1".into(),
    };
    let mut stream = greeted(server, Role::Probe, Some(link)).stream;
    // A refused link may be closed already.
    let _ = stream.write_all(b"LPRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0");
    stream
}

/// Sends reads that stay in flight, because they wait for an index.
fn slow_reads(server: &Server) -> TcpStream {
    let query = Query {
        mode: ReadMode::Default,
        min_index: Index(NEVER),
        wait: Wait::default(),
        body: QueryBody::KvGet { key: "a".into() },
    };
    let payload = query.encode();
    let mut frames = BytesMut::new();
    (1..6000).for_each(|id| frame(FrameKind::Query, id, payload.clone()).encode(&mut frames));
    let mut stream = native(server);
    stream.write_all(&frames).unwrap();
    stream
}

fn stalled_upload(server: &Server, line: &str) -> TcpStream {
    send(HEAVY, server, line, "Content-Length: 9\r\n")
}

/// Adds to a crowd until the log names `limit`.
fn until_logged<T>(server: &Server, limit: &str, add: impl Fn() -> T) -> Vec<T> {
    let mut crowd = Vec::new();
    wait_for(limit, || {
        crowd.push(add());
        std::thread::sleep(std::time::Duration::from_millis(100));
        let log = server.log_text();
        check(
            log.contains(&format!("limit={limit:?} address={HEAVY} ")),
            || log,
        )
    });
    crowd
}

#[test]
fn the_client_that_fills_a_limit_gives_way() {
    if curia_testing::lacks_descriptors() {
        return;
    }
    type Open = fn(&Server) -> TcpStream;
    let scenes: [(&str, usize, usize, Open); 5] = [
        ("snapshot saves and restores", 2000, ARCHIVES_MAX, |it| {
            stalled_upload(it, "PUT /v1/snapshot")
        }),
        ("memory for connections", 48, 300, link),
        ("watches", 2000, WATCHERS_MAX, |it| {
            send(HEAVY, it, "GET /v1/kv/a?watch", "")
        }),
        ("native connections", 2000, CLIENTS_MAX, native),
        ("native requests", 2000, 2, slow_reads),
    ];
    for (limit, memory_mb, count, open) in scenes {
        println!("{limit}");
        let group = Group::formed(
            1,
            &[
                "-executors=1",
                &format!("-set=limits.memory_mb={memory_mb}"),
            ],
        );
        let server = &group[0];
        let fill = || {
            (
                Vec::from_iter((0..count).map(|_| open(server))),
                until_logged(server, limit, || open(server)),
            )
        };
        let _crowd = spares_quiet_client(server, (server, limit, HEAVY), fill);
        server.get_ok("/v1/snapshot");
        let mut raw = Raw::introduced(server.server_address(), Role::Client);
        raw.stream
            .write_all(&native_queries("quiet", 1, 1))
            .unwrap();
        expect(&raw.stream, "changed");
    }
}

/// No configuration lowers these two limits, so the HTTP service runs without a cluster.
#[test]
fn the_numbers_of_http_connections_and_blocking_queries_spare_others_and_a_monitor() {
    let default = HttpLimits::default();
    for (limits, refusal) in [
        (
            HttpLimits {
                connections_max: 8,
                ..default
            },
            " 503 ",
        ),
        (
            HttpLimits {
                waiters_max: 8,
                ..default
            },
            " 429 ",
        ),
    ] {
        let server = curia_testing::Server::with(limits, |state| state.is_paced = true);
        let ask = |from, query: &str| {
            let mut stream = connect(from, server.address);
            let head = format!("GET /v1/kv/a?index={NEVER}&{query} HTTP/1.1\r\nHost: a\r\n\r\n");
            stream.write_all(head.as_bytes()).unwrap();
            stream
        };
        let _crowd = Vec::from_iter((0..8).map(|_| ask(HEAVY, "recurse")));
        curia_testing::eventually("all wait", || server.state().waiting >= 8);
        expect(&ask(HEAVY, "recurse"), refusal);
        let quiet = ask(QUIET, "recurse&wait=10ms");
        expect(&quiet, " 404 ");
        expect(&ask(HEAVY, "consistent&wait=10ms"), " 404 ");
    }
}

#[test]
fn the_number_of_http_requests_spares_others() {
    let limits = HttpLimits {
        requests_max: 8,
        ..HttpLimits::default()
    };
    let server = curia_testing::Server::with(limits, |state| {
        state.is_paced = true;
        state.hold = true;
    });
    let put = |from| {
        let mut stream = connect(from, server.address);
        stream
            .write_all(&curia_testing::put("/v1/kv/a", ""))
            .unwrap();
        stream
    };
    let _crowd = [HEAVY; 8].map(put);
    curia_testing::eventually("all are held", || server.state().held == 8);
    expect(&put(HEAVY), " 429 ");
    let quiet = put(QUIET);
    curia_testing::eventually("one more is held", || server.state().held == 9);
    server.state().hold = false;
    expect(&quiet, "200 OK");
}

#[test]
fn requests_that_a_follower_forwards_give_way() {
    let group = Group::formed(2, &["-executors=1", "-set=limits.memory_mb=2000", STEADY]);
    let follower = &group[group.followers()[0]];
    spares_quiet_client(follower, (follower, "forwarded requests", HEAVY), || {
        // One protocol alone reaches the follower's own limit first.
        until_logged(follower, "forwarded requests", || {
            (
                slow_reads(follower),
                [(); 10].map(|()| send(HEAVY, follower, "PUT /v1/kv/a", "")),
            )
        })
    });
}

#[test]
fn writes_that_the_leader_cannot_commit_give_way() {
    // The leader must outlast the pause of its follower.
    let mut group = Group::formed(
        2,
        &[
            "-set=limits.memory_mb=200",
            "-set=performance.raft_multiplier=10",
        ],
    );
    let follower = group.followers()[0];
    let leader = 1 - follower;
    let session = lock(&group[leader], "first");
    group[follower].pause();
    let server = &group[leader];
    let upload = |_| {
        let mut stream = send(HEAVY, server, "PUT /v1/kv/a", "Content-Length: 500000\r\n");
        stream.write_all(&vec![0; 500_000]).unwrap();
        stream
    };
    let _uploads = Vec::from_iter((0..12).map(upload));
    server.wait_for_log(&format!("limit=\"uncommitted commands\" address={HEAVY} "));
    let spared = [
        &*format!("PUT /v1/kv/lock?acquire={session}"),
        "PUT /v1/kv/new",
        "PUT /v1/session/create",
    ]
    .map(|line| send(QUIET, server, line, ""));
    expect(&upload(0), "429 Too Many");
    group[follower].signal(libc::SIGCONT);
    spared.iter().for_each(|it| expect(it, "200 OK"));
}

#[test]
fn recursions_give_way() {
    if curia_testing::lacks_descriptors() {
        return;
    }
    let recursor = UdpSocket::bind((QUIET, 0)).unwrap();
    recursor.set_read_timeout(Some(PATIENCE)).unwrap();
    let flag = format!("-recursor={}", recursor.local_addr().unwrap());
    let group = Group::formed(1, &[&flag, "-set=dns_config.recursor_timeout=60s"]);
    let server = &group[0];
    // It answers only the quiet client.
    let answering = std::thread::spawn(move || {
        loop {
            let mut message = [0; 512];
            let (length, from) = recursor.recv_from(&mut message).unwrap();
            if message[13..].starts_with(b"quiet") {
                message[2] |= 0x80;
                break recursor.send_to(&message[..length], from).unwrap();
            }
        }
    });
    let heavy = UdpSocket::bind((HEAVY, 0)).unwrap();
    until_logged(server, "DNS recursions", || {
        for _ in 0..100 {
            let query = b"\0\x01\x01\0\0\x01\0\0\0\0\0\0\x04test\0\0\x01\0\x01";
            heavy.send_to(query, server.at(8600)).unwrap();
        }
    });
    let (code, _) = lookup(server, "quiet.test.", Transport::Udp).unwrap();
    assert_eq!(u16::from(code), 0);
    answering.join().unwrap();
}
