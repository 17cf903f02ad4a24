//! Tests of blocking queries at a follower that hears its leader, but cannot reach it.
//!
//! Each server advertises the address of a proxy, which can stall the connections that a server has dialled.

use std::{
    io::{Read, Write},
    net::{IpAddr, Shutdown, SocketAddr, TcpListener, TcpStream},
    sync::{Arc, Mutex, Weak},
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use serde_json::json;
use wire::{
    FailureKind, FrameKind, Index, Query, QueryBody, ReadMode, Reply, ReplyBody, Role, Wait,
};

use super::old_state::synced_watch;
use crate::cluster::{
    acl, check,
    frames::{Raw, frame},
    group::{Group, STEADY},
    server::Server,
    wait_for,
};

const HOLD: Duration = Duration::from_secs(3);
const POLL: Duration = Duration::from_millis(10);

/// The stalled connections, by the addresses of the dialler and of the server. The proxies end when it is dropped.
type Stalls = Mutex<Vec<(IpAddr, IpAddr)>>;

fn proxy(listener: &TcpListener, server: SocketAddr, stalls: &Weak<Stalls>) {
    listener.set_nonblocking(true).unwrap();
    while stalls.strong_count() > 0 {
        let Ok((near, dialler)) = listener.accept() else {
            thread::sleep(POLL);
            continue;
        };
        let Ok(far) = TcpStream::connect(server) else {
            continue;
        };
        let back = (far.try_clone().unwrap(), near.try_clone().unwrap());
        for (from, to) in [(near, far), back] {
            let stalls = stalls.clone();
            let is_stalled =
                move |all: Arc<Stalls>| all.lock().unwrap().contains(&(dialler.ip(), server.ip()));
            thread::spawn(move || copy(from, to, || stalls.upgrade().is_some_and(is_stalled)));
        }
    }
}

fn copy(mut from: TcpStream, mut to: TcpStream, is_stalled: impl Fn() -> bool) {
    let mut buffer = [0; 8192];
    to.set_nodelay(true).unwrap();
    while let Ok(length @ 1..) = from.read(&mut buffer) {
        while is_stalled() {
            thread::sleep(POLL);
        }
        if to.write_all(&buffer[..length]).is_err() {
            break;
        }
    }
    let _ = to.shutdown(Shutdown::Both);
}

/// Three servers behind proxies, with the key `lock`.
struct Proxied {
    group: Group,
    stalls: Arc<Stalls>,
    follower: usize,
}

impl Proxied {
    fn new(more: &str) -> Self {
        let mut group = Group::empty();
        let stalls = Arc::default();
        let hold = format!("-set=performance.rpc_hold_timeout={HOLD:?}");
        for at in 0..3 {
            let listener = TcpListener::bind((group.ip(3 + at), 8300)).unwrap();
            let advertise = format!("-advertise={}", group.ip(3 + at));
            let flags = [&advertise, &hold, "-executors=2", STEADY, more];
            let server = group.add(3, &flags).server_address();
            let stalls = Arc::downgrade(&stalls);
            thread::spawn(move || proxy(&listener, server, &stalls));
        }
        group.start_all();
        let leader = wait_for("a leader", || {
            for server in &group.servers {
                server.document("/v1/catalog/nodes")?;
            }
            let named = group[0].document("/v1/status/leader")?;
            let leader = (0..3).find(|at| named == format!("{}:8300", group.ip(3 + at)).as_str());
            leader.ok_or_else(|| named.to_string())
        });
        group[leader].put_through_elections("/v1/kv/lock", b"held");
        Self {
            group,
            stalls,
            follower: (leader + 1) % 3,
        }
    }

    /// Stalls what `dialler` sends to the servers other than the follower.
    fn stall(&self, dialler: IpAddr) {
        let others = (0..3).filter(|at| *at != self.follower);
        self.stalls
            .lock()
            .unwrap()
            .extend(others.map(|at| (dialler, self.group.ip(at))));
    }
}

fn index_of(agent: &Server, path: &str) -> u64 {
    wait_for(path, || {
        let answer = agent.http().get(path).unwrap();
        check(answer.status == 200, || answer.text())?;
        Ok(answer.header("x-consul-index").parse().unwrap())
    })
}

/// Starts a blocking query, whose result is its status and its body.
fn block(agent: &Server, path: &str) -> JoinHandle<(u16, String)> {
    let path = format!("{path}&index={}", index_of(agent, path));
    let http = agent.http();
    thread::spawn(move || {
        let answer = http.get(&path).unwrap();
        (answer.status, answer.text())
    })
}

/// Starts a native blocking query that must end with a failure, whose kind is the result.
fn block_natively(
    server: &Server,
    index: u64,
    min_index: u64,
    body: QueryBody,
) -> JoinHandle<FailureKind> {
    let query = Query {
        mode: ReadMode::Default,
        min_index: Index(min_index),
        wait: Wait {
            index: Index(index),
            ms: 300_000,
        },
        body,
    };
    let mut raw = Raw::introduced(server.server_address(), Role::Client);
    raw.send(&frame(FrameKind::Query, 1, query.encode()));
    thread::spawn(move || {
        let reply = Reply::decode(&raw.next().unwrap().unwrap().payload).unwrap();
        match reply.body {
            ReplyBody::Failed(failure) => failure.kind,
            other => panic!("{other:?}"),
        }
    })
}

fn watch_after(index: u64) -> QueryBody {
    QueryBody::KvWatch {
        prefix: "lock".into(),
        from: wire::WatchFrom::Cursor(wire::Cursor::behind(Index(index))),
        exact: false,
        of_shard: false,
    }
}

fn all_queries_fail(shards: u16) {
    let cluster = Proxied::new(&format!("-shards={shards}"));
    let follower = &cluster.group[cluster.follower];
    let join = format!("-retry-join={}", follower.ip);
    let mut client = cluster.group.client(6, "c", "c", &[&join]);
    cluster.stall(client.ip);
    client.start();
    client.wait_for_log(&format!("attached to server {}", follower.name));
    let paths = [
        "/v1/kv/lock?consistent",
        "/v1/kv/lock?raw",
        "/v1/kv/?recurse",
    ];
    let queries = [follower, &client].map(|agent| paths.map(|path| block(agent, path)));
    let index = index_of(follower, "/v1/kv/lock");
    // With several shards, the follower may lead that of the key.
    let bodies = [QueryBody::KvGet { key: "lock".into() }, watch_after(index)];
    let native = (shards == 1).then(|| bodies.map(|it| block_natively(follower, index, 0, it)));
    let watch = (shards == 1).then(|| synced_watch(follower, "/v1/kv/lock?watch"));

    thread::sleep(HOLD);
    cluster.stall(follower.ip);
    let cut = Instant::now();
    thread::sleep(HOLD / 2);
    let is_held = queries.iter().flatten().all(|it| !it.is_finished());
    assert!(
        is_held || cut.elapsed() >= HOLD,
        "the hold time begins when a query loses its leader"
    );
    for query in queries.into_iter().flatten() {
        assert_eq!(query.join().unwrap(), (500, "No cluster leader".into()));
    }
    for query in native.into_iter().flatten() {
        assert_eq!(query.join().unwrap(), FailureKind::NoLeader);
    }
    if let Some(mut watch) = watch {
        while watch.try_event().is_ok() && cut.elapsed() < 4 * HOLD {}
        wait_for("a read that fails before the hold time", || {
            let begun = Instant::now();
            assert_eq!(follower.get_any("/v1/kv/lock?consistent").status, 500);
            check(begun.elapsed() < HOLD * 2 / 3, || {
                format!("{:?}", begun.elapsed())
            })
        });
    }
    assert!(cut.elapsed() < 4 * HOLD, "{:?}", cut.elapsed());
}

#[test]
fn blocking_queries_fail_after_the_hold_time() {
    all_queries_fail(1);
}

#[test]
fn blocking_queries_of_several_shards_fail_after_the_hold_time() {
    all_queries_fail(4);
}

/// Only the leader keeps a query for an index that is not committed yet.
#[test]
fn a_forwarded_query_waits_for_as_long_as_the_leader_answers() {
    let cluster = Proxied::new("-shards=1");
    let follower = &cluster.group[cluster.follower];
    let waiting = block_natively(
        follower,
        1,
        1 << 40,
        QueryBody::KvGet { key: "lock".into() },
    );
    thread::sleep(2 * HOLD);
    assert!(!waiting.is_finished());
    cluster.stall(follower.ip);
    assert_eq!(waiting.join().unwrap(), FailureKind::NoLeader);
}

#[test]
fn a_consistent_read_is_not_held_after_consistent_holds_max() {
    let hold = format!("-set=performance.rpc_hold_timeout={HOLD:?}");
    let mut group = acl::guarded_with(2, json!({"default_policy": "allow"}), &[&hold]);
    let leader = group.wait_for_leader();
    group[1 - leader].put_until_true("/v1/kv/lock", "held");
    wait_for("a current state", || {
        let age_ms = group[1 - leader].metric("curia.raft.state_age_ms");
        check(age_ms < 1000.0, || age_ms.to_string())
    });
    group[leader].kill();
    let is_held = |path| {
        let begun = Instant::now();
        assert_eq!(group[1 - leader].get_any(path).status, 500);
        begun.elapsed() > HOLD * 2 / 3
    };
    assert!(is_held("/v1/kv/lock?consistent"));
    thread::sleep(HOLD * 4 / 3);
    assert!(!is_held("/v1/kv/lock?consistent"));
}
