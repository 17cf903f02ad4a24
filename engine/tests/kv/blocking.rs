//! Tests of blocking queries: when they return, and with what result.
//!
//! They use real servers over HTTP. To show that a query does not wake, a test reads the server's
//! metrics: the gauge of blocked queries still includes it, and the counter of woken queries is
//! unchanged.

use std::{
    io::{Read, Write},
    net::{Shutdown, SocketAddr, TcpStream},
    thread,
    thread::JoinHandle,
    time::{Duration, Instant},
};

use wire::{
    FailureKind, FrameKind, Index, Query, QueryBody, ReadMode, Reply, ReplyBody, Role, Wait,
};

use crate::cluster::{
    PATIENCE, check,
    frames::{Raw, frame},
    group::{Group, STEADY},
    http::{Answer, Http},
    server::Server,
    wait_for,
};

/// The index that a client would ask with next.
fn index_of(server: &Server, path: &str) -> u64 {
    server.get_any(&format!("/v1/kv/{path}")).index()
}

/// A blocking query under way.
struct Waiter(JoinHandle<Answer>);

impl Waiter {
    /// Asks `path` (with its parameters) and an index.
    fn with_index(server: &Server, path: &str, index: u64) -> Self {
        let separator = if path.contains('?') { '&' } else { '?' };
        let path = format!("/v1/kv/{path}{separator}index={index}");
        let http = Http::new(server.http_address(), PATIENCE);
        Self(thread::spawn(move || {
            http.get(&path)
                .unwrap_or_else(|why| panic!("{path}: {why:?}"))
        }))
    }

    /// Asks for what comes after now.
    fn start(server: &Server, path: &str) -> Self {
        Self::with_index(server, path, index_of(server, path))
    }

    fn answer(self) -> Answer {
        self.0.join().expect("the client ends with an answer")
    }
}

fn waiters(server: &Server) -> f64 {
    server.metric("curia.waiters")
}

fn woken(server: &Server) -> f64 {
    server.metric("curia.waiters_woken")
}

fn wait_for_waiters(server: &Server, count: usize) {
    wait_for(&format!("{count} waiters"), || {
        let found = waiters(server);
        check(found == count as f64, || format!("{found} wait"))
    });
}

/// A row changes: its key's, its prefixes' and the root's waiters return with it, others do not.
#[test]
fn a_change_wakes_those_whose_result_it_changes() {
    let group = Group::formed(1, &[]);
    let server = &group[0];
    server.put_true("/v1/kv/app/a", "1");
    server.put_true("/v1/kv/app/b", "1");
    server.put_true("/v1/kv/other", "1");
    let woken_ones = [
        "app/a",
        "app/?recurse",
        "app?recurse",
        "?recurse",
        "app/a?recurse",
    ]
    .map(|path| (path, Waiter::start(server, path)));
    // A sibling, a prefix beside, a missing key below, and names, which a new value is not.
    let sleeping = [
        "app/b",
        "other?recurse",
        "app/a/x",
        "app/a/?keys",
        "app/?keys",
        "empty/?recurse",
        "app/?keys&separator=/",
    ]
    .map(|path| (path, Waiter::start(server, path)));
    wait_for_waiters(server, woken_ones.len() + sleeping.len());
    let before = index_of(server, "app/a");
    server.put_true("/v1/kv/app/a", "1");
    assert_eq!(
        index_of(server, "app/a"),
        before,
        "the same value again changes nothing"
    );
    assert_eq!(woken(server), 0.0);
    server.put_true("/v1/kv/app/a", "2");
    for (path, waiter) in woken_ones {
        let answer = waiter.answer();
        let rows = answer.rows();
        let row = rows.iter().find(|row| row.key == "app/a");
        assert_eq!(row.map(|row| &row.value[..]), Some(&b"2"[..]), "{path}");
        assert_eq!(answer.index(), row.unwrap().modify_index, "{path}");
    }
    wait_for_waiters(server, sleeping.len());
    assert_eq!(woken(server), 5.0);

    // Coming and going is for the waiters of names and of what was missing; a sibling still sleeps.
    server.put_true("/v1/kv/app/a/x", "1");
    server.put_true("/v1/kv/empty/y", "1");
    let mut sleeping = sleeping.into_iter();
    let (sibling, beside) = (sleeping.next().unwrap(), sleeping.next().unwrap());
    for (path, waiter) in sleeping {
        assert_eq!(waiter.answer().status, 200, "{path}");
    }
    wait_for_waiters(server, 2);
    assert_eq!(woken(server), 10.0);
    // Everything goes by one stroke.
    server.delete_true("/v1/kv/?recurse");
    for (path, waiter) in [sibling, beside] {
        assert_eq!(waiter.answer().status, 404, "{path}");
    }
    wait_for_waiters(server, 0);
}

/// A delete wakes who had the row; a recursive one those who had rows under it, and no others.
#[test]
fn deletes_wake_those_who_lose_something() {
    let group = Group::formed(1, &[]);
    let server = &group[0];
    for key in ["d/a", "d/b/c", "d/b/d", "e"] {
        server.put_true(&format!("/v1/kv/{key}"), "1");
    }
    let deleted = Waiter::start(server, "d/a");
    let prefix = Waiter::start(server, "d/?keys");
    let folders = Waiter::start(server, "?keys&separator=/");
    let sleeping = ["d/b/c", "d/b/?recurse", "e", "d/missing", "d/b/e?keys"]
        .map(|path| Waiter::start(server, path));
    wait_for_waiters(server, 8);
    server.delete_true("/v1/kv/d/a");
    let answer = deleted.answer();
    assert_eq!((answer.status, answer.text()), (404, String::new()));
    assert_eq!(prefix.answer().text(), r#"["d/b/c","d/b/d"]"#);
    // The folder is still there.
    wait_for_waiters(server, 6);

    // It is there no longer: deleting it again changes nothing.
    let again = Waiter::start(server, "d/a");
    let above = Waiter::start(server, "d?recurse");
    wait_for_waiters(server, 8);
    server.delete_true("/v1/kv/d/a");
    server.delete_true("/v1/kv/d/b?recurse");
    let [key, under, beside, missing, empty] = sleeping;
    assert_eq!((key.answer().status, under.answer().status), (404, 404));
    assert_eq!(above.answer().status, 404);
    assert_eq!(folders.answer().text(), r#"["e"]"#);
    wait_for_waiters(server, 4);
    assert_eq!(woken(server), 6.0);
    server.put_true("/v1/kv/d/a", "2");
    server.put_true("/v1/kv/d/missing", "2");
    server.put_true("/v1/kv/d/b/ee", "2");
    server.put_true("/v1/kv/e", "2");
    for waiter in [again, beside, missing, empty] {
        assert_eq!(waiter.answer().status, 200);
    }
}

/// A wait that is over is answered with what there is; an index of the future waits its time.
#[test]
fn waits_end_with_what_there_is() {
    let group = Group::formed(1, &[]);
    let server = &group[0];
    server.put_true("/v1/kv/t", "1");
    let now = index_of(server, "t");
    let begun = Instant::now();
    let waiters = ["t", "gone", "t?recurse", "gone/?keys"].map(|path| {
        let separator = if path.contains('?') { '&' } else { '?' };
        let path = format!("{path}{separator}wait=200ms");
        Waiter::with_index(server, &path, now)
    });
    let statuses = waiters.map(|waiter| waiter.answer().status);
    assert_eq!(statuses, [200, 404, 200, 404]);
    assert!(
        begun.elapsed() >= Duration::from_millis(200),
        "they came early"
    );
    let begun = Instant::now();
    // Long enough for three writes on a busy machine.
    let future = Waiter::with_index(server, "t?wait=3s", now + 1_000_000);
    for value in 2..5 {
        server.put_true("/v1/kv/t", value.to_string());
    }
    let answer = future.answer();
    assert!(begun.elapsed() >= Duration::from_secs(3), "it came early");
    assert_eq!(
        (answer.status, answer.index()),
        (200, index_of(server, "t"))
    );
    // An index of the past and none at all wait for nothing.
    for path in [
        format!("t?index={now}"),
        "t?index=0&wait=60s".to_owned(),
        "t?wait=60s".to_owned(),
    ] {
        assert_eq!(
            server.http().get(&format!("/v1/kv/{path}")).unwrap().status,
            200
        );
    }
    wait_for_waiters(server, 0);
}

#[test]
fn through_a_follower_all_modes_wait_there() {
    let group = Group::formed(3, &[STEADY]);
    let leader = group.wait_for_leader();
    let follower = &group[(leader + 1) % 3];
    follower.put_true("/v1/kv/f", "1");
    let path = |mode: &str| format!("f?raw{mode}");
    let before = index_of(follower, "f?consistent");
    wait_for("the follower has it", || {
        check(index_of(follower, "f?stale") == before, || {
            "not yet".to_owned()
        })
    });
    let waiting =
        ["", "&consistent", "&stale"].map(|mode| Waiter::with_index(follower, &path(mode), before));
    wait_for_waiters(follower, 3);
    wait_for_waiters(&group[leader], 0);
    follower.put_true("/v1/kv/f", "2");
    for waiter in waiting {
        let answer = waiter.answer();
        assert_eq!(answer.text(), "2");
        assert!(answer.index() > before);
    }
    wait_for_waiters(follower, 0);
    wait_for_waiters(&group[leader], 0);
}

#[test]
fn waiters_stay_with_a_follower_that_was_paused() {
    let mut group = Group::formed(3, &[STEADY]);
    let (leader, follower) = (group.wait_for_leader(), group.followers()[0]);
    group[follower].put_true("/v1/kv/f", "1");
    let before = index_of(&group[follower], "f?consistent");
    let waiter = Waiter::with_index(&group[follower], "f?raw", before);
    wait_for_waiters(&group[follower], 1);
    group[follower].pause();
    // Longer than a follower may be behind.
    thread::sleep(Duration::from_millis(2500));
    group[follower].resume();
    thread::sleep(Duration::from_millis(500));
    wait_for("a waiter at the follower alone", || {
        let counts = [leader, follower].map(|at| waiters(&group[at]));
        check(counts == [0.0, 1.0], || format!("{counts:?}"))
    });
    group[leader].put_true("/v1/kv/f", "2");
    assert_eq!(waiter.answer().text(), "2");
}

/// The leader is killed, paused or stopped while queries wait at a follower. They go on waiting, and miss nothing.
#[test]
fn waiters_outlive_their_leader() {
    let mut group = Group::formed(3, &[]);
    for how in ["killed", "paused", "stopped"] {
        let leader = group.wait_for_leader();
        let asked = (leader + 1) % 3;
        group[asked].put_true("/v1/kv/l", how);
        let before = index_of(&group[asked], "l?consistent");
        let waiting: Vec<Waiter> = ["", "&consistent"]
            .iter()
            .flat_map(|mode| vec![format!("l?raw{mode}"); 10])
            .map(|path| Waiter::with_index(&group[asked], &path, before))
            .collect();
        wait_for_waiters(&group[asked], 20);
        match how {
            "killed" => group[leader].kill(),
            "paused" => group[leader].pause(),
            _ => group[leader].stop(),
        }
        let next = wait_for("another leader", || {
            let ip = group[asked]
                .leader(PATIENCE)
                .map_err(|why| why.to_string())?;
            let next = (0..3).find(|at| *at != leader && group[*at].ip == ip);
            next.ok_or_else(|| "not yet".to_owned())
        });
        group[next].put_true("/v1/kv/l", "after");
        for waiter in waiting {
            let answer = waiter.answer();
            assert_eq!(
                (answer.status, answer.text()),
                (200, "after".to_owned()),
                "{how}"
            );
        }
        match how {
            "paused" => group[leader].resume(),
            _ => group[leader].start(),
        }
        group.wait_for_leader();
        wait_for("nobody is left behind", || {
            let left: f64 = group.servers.iter().map(waiters).sum();
            check(left == 0.0, || format!("{left} wait"))
        });
    }
}

/// Connections of HTTP clients that wait, without a thread for each.
fn http_waiters(address: SocketAddr, path: &str, count: usize) -> Vec<TcpStream> {
    let request = format!("GET /v1/kv/{path} HTTP/1.1\r\nHost: x\r\n\r\n");
    (0..count)
        .map(|_| {
            let mut stream = TcpStream::connect(address).expect("a connection");
            stream.set_read_timeout(Some(PATIENCE)).expect("a timeout");
            stream.write_all(request.as_bytes()).expect("it is taken");
            stream
        })
        .collect()
}

fn read_status(stream: &mut TcpStream) -> String {
    let mut answer = [0; 4096];
    let read = stream.read(&mut answer).expect("an answer");
    let text = String::from_utf8_lossy(&answer[..read]);
    text.lines().next().unwrap_or_default().to_owned()
}

/// Two thousand wait for one key, here and through a follower, on servers of two executors (half
/// of the connections are served where the key is not).
#[test]
fn all_of_many_are_answered() {
    const WAITERS: usize = 2_000;
    if curia_testing::lacks_descriptors() {
        return;
    }
    let group = Group::formed(3, &[STEADY, "-executors=2"]);
    let leader = group.wait_for_leader();
    let follower = &group[(leader + 1) % 3];
    follower.put_true("/v1/kv/many", "1");
    let path = format!("many?index={}", index_of(follower, "many"));
    let mut waiting = http_waiters(group[leader].http_address(), &path, WAITERS / 2);
    waiting.extend(http_waiters(follower.http_address(), &path, WAITERS / 2));
    // A follower that falls behind leaves its queries to the leader.
    wait_for("all wait", || {
        let found = waiters(&group[leader]) + waiters(follower);
        check(found == WAITERS as f64, || format!("{found} wait"))
    });
    // However many wait, others are served.
    follower.put_true("/v1/kv/other", "1");
    assert_eq!(woken(&group[leader]), 0.0);
    follower.put_true("/v1/kv/many", "2");
    for stream in &mut waiting {
        assert_eq!(read_status(stream), "HTTP/1.1 200 OK");
    }
    wait_for_waiters(&group[leader], 0);
}

/// The places of those who leave are free again: at the leader and at a follower.
#[test]
fn those_who_leave_give_up_their_places() {
    let group = Group::formed(3, &[STEADY, "-executors=2"]);
    let leader = group.wait_for_leader();
    let follower = (leader + 1) % 3;
    group[leader].put_true("/v1/kv/left", "1");
    group.wait_for_equal_states();
    let path = format!("left?index={}", index_of(&group[leader], "left"));
    for how in [Shutdown::Both, Shutdown::Write] {
        let at_leader = http_waiters(group[leader].http_address(), &path, 20);
        let at_follower = http_waiters(group[follower].http_address(), &path, 30);
        let stale = format!("{path}&stale");
        let stale = http_waiters(group[follower].http_address(), &stale, 10);
        wait_for_waiters(&group[leader], 20);
        wait_for_waiters(&group[follower], 40);
        for stream in at_leader.iter().chain(&at_follower).chain(&stale) {
            stream.shutdown(how).expect("it was open");
        }
        wait_for_waiters(&group[leader], 0);
        wait_for_waiters(&group[follower], 0);
        if how == Shutdown::Write {
            // They cannot be told from the others, but they may still read.
            for mut stream in at_leader.into_iter().chain(at_follower).chain(stale) {
                assert_eq!(read_status(&mut stream), "HTTP/1.1 200 OK");
            }
        }
    }
    assert_eq!(woken(&group[leader]), 0.0);
}

fn waiting_query(key: &'static str, index: u64, mode: ReadMode) -> bytes::Bytes {
    let query = Query {
        mode,
        min_index: Index(0),
        wait: Wait {
            index: Index(index),
            ms: 600_000,
        },
        body: QueryBody::KvGet {
            key: bytes::Bytes::from_static(key.as_bytes()),
        },
    };
    query.encode()
}

/// Native clients: many wait on one connection, one is taken back by its number, a number that is
/// in use is refused, the end of the connection frees all.
#[test]
fn native_clients_wait_cancel_and_leave() {
    let group = Group::formed(3, &[STEADY]);
    let leader = group.wait_for_leader();
    group[leader].put_true("/v1/kv/n", "1");
    let before = index_of(&group[leader], "n");
    for at in [leader, (leader + 1) % 3] {
        let before = before.max(index_of(&group[leader], "n"));
        let mut raw = Raw::introduced(group[at].server_address(), Role::Client);
        for request in 1..=5 {
            let query = waiting_query("n", before, ReadMode::Default);
            raw.send(&frame(FrameKind::Query, request, query));
        }
        wait_for_waiters(&group[at], 5);
        let again = waiting_query("n", before, ReadMode::Default);
        raw.send(&frame(FrameKind::Query, 3, again));
        let refused = raw.next().unwrap().expect("an answer");
        assert_eq!(refused.request.0, 3);
        let reply = Reply::decode(&refused.payload).unwrap();
        assert!(
            matches!(&reply.body, ReplyBody::Failed(failure) if failure.kind == FailureKind::Invalid),
            "{reply:?}"
        );
        raw.send(&frame(FrameKind::Cancel, 2, bytes::Bytes::new()));
        raw.send(&frame(FrameKind::Cancel, 77, bytes::Bytes::new()));
        wait_for_waiters(&group[at], 4);
        group[leader].put_true("/v1/kv/n", format!("by {at}"));
        let mut answered: Vec<u64> = (0..4)
            .map(|_| raw.next().unwrap().expect("an answer").request.0)
            .collect();
        answered.sort_unstable();
        assert_eq!(answered, [1, 3, 4, 5]);

        let now = index_of(&group[leader], "n");
        for request in 1..=100 {
            let query = waiting_query("n", now, ReadMode::Default);
            raw.send(&frame(FrameKind::Query, request, query));
        }
        wait_for_waiters(&group[at], 100);
        drop(raw);
        wait_for_waiters(&group[at], 0);
    }
}

/// A server that stops tells those who wait at it, and stops no later for them.
#[test]
fn a_stopping_server_answers_those_who_wait_at_it() {
    for executors in ["-executors=1", "-executors=2"] {
        let mut group = Group::formed(1, &[executors]);
        group[0].put_true("/v1/kv/s", "1");
        let path = format!("s?index={}", index_of(&group[0], "s"));
        let mut waiting = http_waiters(group[0].http_address(), &path, 50);
        wait_for_waiters(&group[0], 50);
        group[0].stop();
        for stream in &mut waiting {
            let status = read_status(stream);
            assert_eq!(status, "HTTP/1.1 500 Internal Server Error", "{executors}");
        }
    }
}
