//! Tests that the client that fills a shared limit gives way, and that a quiet one keeps its watches and locks.

use std::{
    io::{Read, Write},
    net::{IpAddr, Ipv4Addr, TcpStream},
};

use wire::{FailureKind, Reply, ReplyBody, Role};

use super::sockets::{NEVER, connect, expect, native_queries, send};
use crate::{
    cluster::{
        acl::{self, ROOT},
        check,
        dns::{Transport, lookup},
        frames::Raw,
        group::Group,
        server::Server,
        wait_for,
    },
    links::client_agents::{client, lock, wait_for_serf_health},
};

const SMALL: &str = "-set=limits.memory_mb=48";
pub const QUIET: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
pub const HEAVY: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 0, 7));
/// The value that ends the quiet client's waits, and its form in JSON.
const NEWS: (&str, &str) = ("changed", "Y2hhbmdlZA==");

/// The waits of the quiet client: a lock's monitor, a semaphore's, a listing, a watch and a native query.
struct Waits {
    http: [TcpStream; 4],
    native: Raw,
}

impl Waits {
    fn begin(entry: &Server, index: u64) -> Self {
        let http = ["consistent", "recurse&consistent", "recurse", "watch"].map(|kind| {
            let line = format!("GET /v1/kv/quiet?{kind}&index={index}");
            send(QUIET, entry, &line, "Connection: close\r\n")
        });
        expect(&http[3], "200 OK");
        let mut native = Raw::upgraded(entry.http_address()).unwrap();
        native.greet(Role::Client, "");
        native
            .stream
            .write_all(&native_queries("quiet", index, 1))
            .unwrap();
        Self { http, native }
    }

    fn expect_news(mut self) {
        self.http.iter().for_each(|it| expect(it, NEWS.1));
        let body = next_body(&mut self.native);
        assert!(
            matches!(&body, ReplyBody::Rows(rows) if rows[0].value == NEWS.0),
            "{body:?}"
        );
    }
}

fn next_body(raw: &mut Raw) -> ReplyBody {
    let frame = raw.next().unwrap().expect("the connection stays open");
    Reply::decode(&frame.payload).unwrap().body
}

/// Lets `fill` reach a limit of `full`, whose log must name it and the address `named`. A quiet client waits at `entry`
/// from before that and from after it, takes a lock, renews its session and writes a long value.
pub fn spares_quiet_client<T>(
    entry: &Server,
    (full, limit, named): (&Server, &str, IpAddr),
    fill: impl FnOnce() -> T,
) -> T {
    wait_for_serf_health(entry, "s1", "passing");
    let index = entry.put_until_true("/v1/kv/quiet", "first").index();
    let before = Waits::begin(entry, index);
    let crowd = fill();
    full.wait_for_log(&format!("gives way: limit=\"{limit}\" address={named} "));
    let after = Waits::begin(entry, index);
    let session = lock(entry, "lock");
    entry.put_ok(&format!("/v1/session/renew/{session}"), "");
    entry.put_true("/v1/kv/long", vec![0; 100_000]);
    entry.put_true("/v1/kv/quiet", NEWS.0);
    before.expect_news();
    after.expect_news();
    crowd
}

fn crowd(entry: &Server, count: usize, line: impl Fn(usize) -> String) -> Vec<TcpStream> {
    Vec::from_iter((0..count).map(|number| send(HEAVY, entry, &line(number), "")))
}

fn service_query(number: usize) -> String {
    format!("GET /v1/health/service/s{number}?index={NEVER}")
}

fn agent_of(group: &Group, flags: &[&str]) -> Server {
    let agent = client(group, 3, "agent", 0, flags);
    wait_for_serf_health(&agent, "agent", "passing");
    agent
}

#[test]
fn blocking_queries_give_way_but_not_the_lock_and_renewals_of_their_client() {
    if curia_testing::lacks_descriptors() {
        return;
    }
    let group = Group::formed(1, &[SMALL, "-executors=2"]);
    let server = &group[0];
    wait_for_serf_health(server, "s1", "passing");
    let session = lock(server, "own");
    let monitor = format!(
        "GET /v1/kv/own?index={}",
        server.get_ok("/v1/kv/own").index()
    );
    let earlier = send(HEAVY, server, &monitor, "");
    let limit = (server, "memory for connections", HEAVY);
    let _crowd = spares_quiet_client(server, limit, || crowd(server, 900, service_query));
    let later = send(HEAVY, server, &monitor, "");
    let renewal = format!("PUT /v1/session/renew/{session}");
    expect(
        &send(HEAVY, server, &renewal, "Content-Length: 0\r\n"),
        "200 OK",
    );
    server.put_true("/v1/kv/own", NEWS.0);
    expect(&earlier, NEWS.1);
    expect(&later, NEWS.1);
}

#[test]
fn blocking_queries_give_way_behind_a_link() {
    if curia_testing::lacks_descriptors() {
        return;
    }
    let group = Group::formed(1, &[SMALL]);
    let agent = agent_of(&group, &[]);
    let limit = (&group[0], "memory for connections", agent.ip);
    spares_quiet_client(&agent, limit, || crowd(&agent, 800, service_query));
}

#[test]
fn watches_give_way_at_a_client_agent() {
    if curia_testing::lacks_descriptors() {
        return;
    }
    let group = Group::formed(1, &[]);
    let agent = agent_of(&group, &[SMALL]);
    let watch = |number| format!("GET /v1/kv/{number}?watch&recurse");
    let limit = (&agent, "memory for connections", HEAVY);
    spares_quiet_client(&agent, limit, || crowd(&agent, 800, watch));
}

#[test]
fn native_blocking_queries_give_way_and_their_connection_stays() {
    for is_through_agent in [false, true] {
        let group = Group::formed(1, if is_through_agent { &[] } else { &[SMALL] });
        let agent = is_through_agent.then(|| agent_of(&group, &[SMALL]));
        let entry = agent.as_ref().unwrap_or(&group[0]);
        let fill = || {
            let upgrade = "Connection: Upgrade\r\nUpgrade: curia-native\r\n";
            let mut raw = Raw::over(send(HEAVY, entry, "GET /v1/native", upgrade));
            expect(&raw.stream, "\r\n\r\n");
            raw.greet(Role::Client, "");
            let count = if is_through_agent { 2000 } else { 11_000 };
            raw.stream
                .write_all(&native_queries("other", NEVER, count))
                .unwrap();
            raw
        };
        let mut raw = spares_quiet_client(entry, (entry, "memory for connections", HEAVY), fill);
        loop {
            let ReplyBody::Failed(failure) = next_body(&mut raw) else {
                panic!("the key has not changed");
            };
            assert_eq!(failure.kind, FailureKind::Busy);
            if failure.message.contains("of this client") {
                break;
            }
        }
    }
}

#[test]
fn uploads_that_stall_give_way() {
    let group = Group::formed(1, &[SMALL]);
    let server = &group[0];
    let upload = |_| send(HEAVY, server, "PUT /v1/kv/a", "Content-Length: 50000\r\n");
    let limit = (server, "memory for requests", HEAVY);
    spares_quiet_client(server, limit, || Vec::from_iter((0..50).map(upload)));
}

#[test]
fn blocking_queries_give_way_when_descriptors_are_short() {
    let mut group = Group::new(1, &[]);
    group[0].descriptors_max = Some(500);
    group.start_all();
    let server = &group[0];
    let limit = (server, "file descriptors", HEAVY);
    let _crowd = spares_quiet_client(server, limit, || crowd(server, 300, service_query));

    let session = lock(server, "own");
    let mut more = Vec::new();
    wait_for("the last descriptor", || {
        more.extend(crowd(server, 20, service_query));
        let mut status = [0; 12];
        let probe = send(HEAVY, server, "GET /v1/kv/own", "");
        let _ = (&probe).read(&mut status);
        more.push(probe);
        check(status.ends_with(b"503"), String::new)
    });
    for line in [
        format!("PUT /v1/session/renew/{session}"),
        format!("PUT /v1/kv/own?release={session}"),
    ] {
        expect(&send(HEAVY, server, &line, ""), "200 OK");
    }
}

#[test]
fn a_client_agent_names_a_token_that_it_only_forwards() {
    let group = acl::guarded(1, serde_json::json!({}));
    let own_token = format!("-set=acl.tokens.agent={ROOT}");
    let flags = [
        "-set=limits.memory_mb=16",
        "-set=acl.enabled=true",
        &own_token,
    ];
    let agent = client(&group, 3, "agent", 0, &flags);
    let secret = acl::bearer(&group[0], "reader", "operator = \"read\"");
    let query = |number| acl::with(&service_query(number), &secret);
    agent.get_until_ok(&acl::with("/v1/catalog/nodes", &secret));
    let accessor = acl::accessor(&group[0], &secret);
    let mut queries = Vec::new();
    wait_for("the accessor in the log", || {
        // The oldest are kept, and each refused one can cause a line.
        queries.truncate(200);
        queries.extend(crowd(&agent, 10, query));
        let log = agent.log_text();
        check(
            log.contains(&format!("address={HEAVY} accessor={accessor:?}")),
            || log,
        )
    });
}

#[test]
fn blocking_queries_borrow_unused_capacity_and_give_it_back() {
    if curia_testing::lacks_descriptors() {
        return;
    }
    let group = Group::formed(1, &["-set=limits.memory_mb=100", "-executors=1"]);
    let server = &group[0];
    let waiting = || server.metric("curia.http.requests_waiting");
    spares_quiet_client(server, (server, "memory for connections", HEAVY), || {
        let crowd = crowd(server, 2000, service_query);
        wait_for("all queries", || {
            check(waiting() >= 2000.0, || waiting().to_string())
        });
        for number in 0..130 {
            server.put_until_true(&format!("/v1/kv/data/{number}"), vec![0; 125_000]);
        }
        wait_for("fewer queries", || {
            check(waiting() < 1800.0, || waiting().to_string())
        });
        crowd
    });
}

#[test]
fn dns_connections_give_way() {
    let group = Group::formed(1, &[]);
    let _crowd = Vec::from_iter((0..300).map(|_| connect(HEAVY, group[0].at(8600))));
    lookup(&group[0], "s1.node.consul.", Transport::Tcp).unwrap();
    group[0].wait_for_log(&format!("limit=\"DNS connections\" address={HEAVY} "));
}

#[test]
fn stalled_readers_behind_a_link_give_way() {
    let group = Group::formed(1, &[SMALL]);
    let server = &group[0];
    let mut agent = agent_of(&group, &[]);
    for number in 0..40 {
        let mut value = vec![0; 40_000];
        fastrand::Rng::with_seed(number).fill(&mut value);
        server.put_true(&format!("/v1/kv/data/{number}"), value);
    }
    // Equal responses would share their memory, so each begins at another short row.
    for number in 0..60 {
        server.put_true(&format!("/v1/kv/data/-{number:02}"), "");
    }
    let _stalled = crowd(&agent, 60, |number| {
        format!("GET /v1/kv/data/?recurse&start-after=data/-{number:02}")
    });
    server.wait_for_log(&format!(
        "limit=\"memory for responses\" address={} ",
        agent.ip
    ));
    // So that its own timeout cannot free the server.
    agent.pause();
    assert_eq!(server.get_ok("/v1/kv/data/?recurse").rows().len(), 100);
    let share = server.metric("curia.memory.budget_bytes") / 4.0;
    wait_for("room for responses", || {
        let used = server.metric("curia.memory.budget.responses_bytes");
        check(used < share, || used.to_string())
    });
}
