//! Tests of connection floods: idle or malformed connections must not lock out peers or flood the log.

use std::{
    io::{BufRead, BufReader, Read, Write},
    net::{Shutdown, TcpListener, TcpStream},
};

use curia_datapath::rpc::slots::{CLIENTS_MAX, STRANGERS_MAX};
use wire::{FailureKind, FrameKind, Index, Query, QueryBody, ReadMode, Reply, ReplyBody, Role};

use crate::cluster::{
    PATIENCE, check,
    frames::{Raw, frame},
    group::{Group, STEADY},
    server::Server,
    wait_for,
};

fn lines_with(server: &Server, text: &str) -> usize {
    let log = server.log_text();
    log.lines().filter(|line| line.contains(text)).count()
}

/// Idle client connections on the server port must not take the slots of peers: a restarted server
/// must reach the leader and be reached by it.
#[test]
fn a_server_that_is_started_again_gets_in_through_idle_connections() {
    if curia_testing::lacks_descriptors() {
        return;
    }
    let mut group = Group::formed(3, &[STEADY]);
    let leader = group.wait_for_leader();
    let follower = group.followers()[0];
    let address = group[leader].server_address();
    let clients: Vec<Raw> = (0..CLIENTS_MAX)
        .map(|_| Raw::introduced(address, Role::Client))
        .collect();
    let silent: Vec<TcpStream> = (0..STRANGERS_MAX + 100)
        .map(|_| TcpStream::connect(address).expect("the server port accepts"))
        .collect();
    group[leader].wait_for_log("that have not introduced themselves: the oldest are closed");

    // A client too many learns why.
    let mut refused: Vec<Raw> = (0..5)
        .map(|_| Raw::introduced(address, Role::Client))
        .collect();
    let query = Query {
        mode: ReadMode::Stale,
        min_index: Index(0),
        wait: wire::Wait::default(),
        body: QueryBody::Status,
    };
    for raw in &mut refused {
        raw.send(&frame(FrameKind::Query, 1, query.encode()));
        let reply = raw.next().unwrap().expect("a reply");
        let ReplyBody::Failed(failure) = Reply::decode(&reply.payload).unwrap().body else {
            panic!("a client too many is refused");
        };
        assert_eq!(failure.kind, FailureKind::Busy);
        assert!(failure.message.contains("native clients"), "{failure:?}");
    }
    group[leader].wait_for_log("further ones are refused");
    assert_eq!(lines_with(&group[leader], "further ones are refused"), 1);

    group[follower].kill();
    let put = group[leader]
        .http()
        .put("/v1/kv/missed", b"while it was away");
    assert!(put.unwrap().is_true());
    group[follower].start();
    group.wait_for_equal_states();
    assert_eq!(group.wait_for_leader(), leader);
    drop((clients, silent, refused));
}

/// Writes a key over this connection; the head and the text of the answer.
fn put_over(mut connection: &TcpStream, key: &str, value: &[u8]) -> (String, String) {
    let length = value.len();
    let head = format!("PUT /v1/kv/{key} HTTP/1.1\r\nHost: x\r\nContent-Length: {length}\r\n\r\n");
    connection.write_all(head.as_bytes()).unwrap();
    connection.write_all(value).unwrap();
    let mut answer = BufReader::new(connection);
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        assert_ne!(answer.read_line(&mut head).unwrap(), 0, "its end: {head}");
    }
    let mut lines = head.lines();
    let length = lines.find_map(|line| line.strip_prefix("Content-Length: "));
    let mut text = vec![0; length.expect("a length").parse().unwrap()];
    answer.read_exact(&mut text).unwrap();
    (head, String::from_utf8(text).unwrap())
}

/// Clients must not exhaust the file descriptors. The WAL needs one for its next segment (a failure
/// to open it is a failed write, which stops the server), and a restarted peer needs one to
/// connect.
#[test]
fn clients_leave_descriptors_for_the_log_and_for_other_servers() {
    if curia_testing::lacks_descriptors() {
        return;
    }
    let mut group = Group::new(3, &["-set=log.segment_mb=2"]);
    for server in &mut group.servers {
        server.descriptors_max = Some(300);
    }
    group.start_all();
    let leader = group.wait_for_leader();
    let follower = group.followers()[0];
    let address = group[leader].http_address();
    let connect = || {
        let stream = TcpStream::connect(address).expect("the kernel accepts");
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        stream
    };
    let writer = connect();
    put_over(&writer, "first", b"x");
    let mut crowd: Vec<TcpStream> = (0..400).map(|_| connect()).collect();
    let mut refusal = String::new();
    crowd[399].read_to_string(&mut refusal).unwrap();
    assert!(refusal.starts_with("HTTP/1.1 503 "), "{refusal}");
    group[leader].wait_for_log("the last descriptors are kept for the log");

    group[follower].kill();
    let value = vec![b'x'; 100_000];
    for at in 0..50 {
        wait_for("a write", || {
            let (head, text) = put_over(&writer, &format!("key/{at}"), &value);
            // A slow disk, or a host this busy, is no matter here.
            let later = ["still being prepared", "leadership lost"];
            let taken = head.starts_with("HTTP/1.1 200 ");
            assert!(
                taken || later.iter().any(|why| text.contains(why)),
                "{head}{text}"
            );
            check(taken, || text)
        });
    }
    group[follower].start();
    wait_for("what was written while it was away", || {
        let answer = group[follower].http().get("/v1/kv/key/49?stale");
        let status = answer.map_err(|why| format!("{why:?}"))?.status;
        check(status == 200, || status.to_string())
    });
    assert_eq!(group[leader].ended(), None);
}

/// A flood of malformed connections must not produce one log line each.
#[test]
fn malformed_connections_make_a_line_a_second_at_most() {
    const STORM: usize = 2000;
    let group = Group::formed(1, &[]);
    let began = std::time::Instant::now();
    for _ in 0..STORM {
        let mut stream = TcpStream::connect(group[0].server_address()).unwrap();
        let _ = stream.write_all(b"GET / HTTP/1.1\r\nHost: x\r\n\r\n");
        let _ = stream.shutdown(Shutdown::Write);
    }
    wait_for("the storm is over", || {
        let mut raw = Raw::introduced(group[0].server_address(), Role::Client);
        raw.stream.shutdown(Shutdown::Write).unwrap();
        raw.expect_close();
        check(lines_with(&group[0], "connection refused") > 0, || {
            "nothing was said".to_owned()
        })
    });
    let lines = lines_with(&group[0], "connection refused");
    // However long it took: never more than one for each second that has begun.
    let most = began.elapsed().as_secs() as usize + 1;
    assert!(lines <= most, "{lines} lines in {most} s");
}

/// An unresolvable address is retried ten times a second, but not logged at every attempt.
#[test]
fn an_address_that_cannot_be_resolved_is_complained_of_once() {
    const ATTEMPTS: usize = 15;
    let mut group = Group::empty();
    // Nobody serves here, but it counts the attempts.
    let counter = TcpListener::bind((group.ip(1), 8300)).unwrap();
    let seeds = format!(
        "-retry-join=no..such..name,{}",
        counter.local_addr().unwrap()
    );
    let server = group.add_plain(&["-bootstrap-expect=2".to_owned(), seeds]);
    server.start();
    for _ in 0..ATTEMPTS {
        counter.accept().expect("an attempt");
    }
    server.wait_for_log("cannot be resolved");
    assert_eq!(lines_with(server, "cannot be resolved"), 1);
}
