//! Tests that equal blocking queries and watches share their calls to the shard, and keep their guarantees.
//!
//! The shard's work is counted by its metrics: the calls that cross to it, and the queries that it wakes.

use curia_testing::{Client, Event, get};
use serde_json::json;
use wire::{
    Cursor, FrameKind, Index, Query, QueryBody, ReadMode, Reply, ReplyBody, Role, Wait, WatchFrom,
};

use crate::{
    cluster::{
        PATIENCE,
        acl::{self, ROOT, with},
        check,
        frames::{Raw, frame},
        group::{Group, STEADY},
        server::Server,
        wait_for,
    },
    links::client_agents::client,
};

const WAITERS: usize = 300;
/// Three fronts, and an executor for the shard alone.
const FRONTS: &str = "-executors=4";

fn connect(entry: &Server, count: usize) -> Vec<Client> {
    let connect = |_| Client::try_connect(entry.http_address(), PATIENCE).unwrap();
    (0..count).map(connect).collect()
}

fn ask_all(clients: &mut [Client], target: &str) {
    for client in clients {
        client.send(&get(target));
    }
}

/// Waits until at least `count` queries wait, or for 0 until only those of the agents themselves do.
fn wait_for_waiters(server: &Server, count: usize) {
    wait_for("the waiters", || {
        let waiters = server.metric("curia.waiters") as usize;
        let is_reached = waiters >= count && (count > 0 || waiters < 20);
        check(is_reached, || waiters.to_string())
    });
}

/// The shard's calls and wake-ups until now. Metrics lag, so they must first show a later write.
fn work(server: &Server) -> f64 {
    let index = server.put_true("/v1/kv/marker", "").index() as f64;
    wait_for("current metrics", || {
        let applied = server.metric("curia.raft.applied_index");
        check(applied >= index, || applied.to_string())
    });
    server.metric("curia.crossing.calls") + server.metric("curia.waiters_woken")
}

/// Runs a scene that ends with `waiters_after`. Without sharing, each waiter would cost a call and a wake-up.
#[track_caller]
fn assert_shared(server: &Server, name: &str, waiters_after: usize, scene: impl FnOnce()) {
    let before = work(server);
    scene();
    wait_for_waiters(server, waiters_after);
    let spent = work(server) - before;
    println!("{name}: {spent} calls and wake-ups for {WAITERS} waiters");
    assert!(spent <= WAITERS as f64 / 2.0, "{name}: {spent}");
}

fn watches(entry: &Server, target: &str, count: usize) -> Vec<Client> {
    let mut clients = connect(entry, count);
    ask_all(&mut clients, target);
    for client in &mut clients {
        assert_eq!(client.read_head().status, 200);
        while news(client).name != "synced" {}
    }
    clients
}

fn news(watch: &mut Client) -> Event {
    loop {
        let event = watch.event().expect("the watch goes on");
        if event.name != "progress" {
            return event;
        }
    }
}

/// The keys of the next transaction.
fn transaction(watch: &mut Client) -> Vec<String> {
    let mut keys = Vec::new();
    loop {
        let event = news(watch);
        keys.push(event.data["Key"].as_str().expect("a change").to_owned());
        if event.data["Last"] == true {
            return keys;
        }
    }
}

fn set_all(server: &Server, keys: &[&str]) {
    let set = |key| json!({"KV": {"Verb": "set", "Key": key, "Value": "MQ=="}});
    server.put_ok(
        "/v1/txn",
        json!(Vec::from_iter(keys.iter().map(set))).to_string(),
    );
}

#[test]
fn equal_blocking_queries_cost_the_shard_little_and_get_the_result_of_a_read() {
    let group = Group::formed(1, &[FRONTS]);
    let server = &group[0];
    let change = |number: usize| {
        server.put_true(&format!("/v1/kv/app/{number}"), "new");
        server.put_true("/v1/kv/one", number.to_string());
        let service = json!({"Service": "web", "Port": number + 1});
        let body = json!({"Node": "n", "Address": "10.0.0.1", "Service": service});
        server.put_true("/v1/catalog/register", body.to_string());
    };
    change(0);
    let mut clients = connect(server, WAITERS);
    let paths = [
        "/v1/kv/one?consistent",
        "/v1/kv/app/?recurse",
        "/v1/kv/app/?keys&stale",
        "/v1/kv/app/?count",
        "/v1/health/service/web?passing",
    ];
    for (number, path) in (1..).zip(paths) {
        let target = format!("{path}&index={}", server.get_ok(path).index());
        assert_shared(server, path, 0, || {
            ask_all(&mut clients, &target);
            wait_for_waiters(server, WAITERS);
            change(number);
            let expected = server.get_ok(path);
            for client in &mut clients {
                let response = client.read();
                assert_eq!(response.json(), expected.json(), "{path}");
                assert_eq!(response.index(), expected.index(), "{path}");
            }
        });
    }
}

#[test]
fn equal_watches_cost_the_shard_little_at_a_server_and_through_a_client_agent() {
    let group = Group::formed(1, &[FRONTS]);
    let server = &group[0];
    let agent = client(&group, 3, "c", 0, &[]);
    agent.put_until_true("/v1/kv/up", "");
    for entry in [server, &agent] {
        let prefix = format!("{}/", entry.name);
        let mut streams = watches(entry, &format!("/v1/kv/{prefix}?watch"), WAITERS);
        let mut change = |name: &str| {
            let keys = [1, 2].map(|number| format!("{prefix}{name}{number}"));
            set_all(server, &[&keys[0], &keys[1]]);
            for stream in &mut streams {
                assert_eq!(transaction(stream), keys);
            }
        };
        // The first change gives them all the same cursor.
        change("a");
        wait_for_waiters(server, WAITERS);
        assert_shared(server, "HTTP watches", WAITERS, || change("b"));
        drop(streams);
        wait_for_waiters(server, 0);
        native_watches(server, entry);
    }
}

fn native_watches(server: &Server, entry: &Server) {
    let mut raw = Raw::upgraded(entry.http_address()).unwrap();
    raw.greet(Role::Client, "");
    let after = Index(server.put_true("/v1/kv/native/k", "old").index());
    let query = Query {
        mode: ReadMode::Default,
        min_index: Index(0),
        wait: Wait {
            index: Index(1),
            ms: 300_000,
        },
        body: QueryBody::KvWatch {
            prefix: "native/".into(),
            from: WatchFrom::Cursor(Cursor::behind(after)),
            exact: false,
            of_shard: false,
        },
    };
    assert_shared(server, "native watches", 0, || {
        let ids = 1..=WAITERS as u64;
        for id in ids.clone() {
            raw.send(&frame(FrameKind::Query, id, query.encode()));
        }
        wait_for_waiters(server, WAITERS);
        server.put_true("/v1/kv/native/k", "new");
        let mut answered = Vec::new();
        for _ in ids.clone() {
            let reply = raw.next().unwrap().expect("a reply");
            let ReplyBody::Changes(found) = Reply::decode(&reply.payload).unwrap().body else {
                panic!("{reply:?}");
            };
            let values = found.changes.iter().map(|change| &change.row.value[..]);
            assert_eq!(Vec::from_iter(values), [b"new"]);
            answered.push(reply.request.0);
        }
        answered.sort_unstable();
        assert_eq!(answered, Vec::from_iter(ids));
    });
}

#[test]
fn each_member_has_its_own_rights_until_they_are_revoked() {
    let default = format!("-set=acl.tokens.default={ROOT}");
    let group = acl::guarded_with(1, json!({}), &["-executors=1", &default]);
    let server = &group[0];
    let keys = ["app/a", "app/b", "app/c"];
    let tokens = keys.map(|key| {
        let rules = format!(r#"key_prefix "{key}" {{ policy = "read" }}"#);
        acl::bearer(server, &key.replace('/', "-"), &rules)
    });
    let index = server.put_true("/v1/kv/app/z", "").index();
    let mut members = tokens.each_ref().map(|token| {
        let mut queries = connect(server, 3);
        let target = format!("/v1/kv/app/?recurse&index={index}");
        ask_all(&mut queries, &with(&target, token));
        (
            watches(server, &with("/v1/kv/app/?watch", token), 3),
            queries,
        )
    });
    wait_for_waiters(server, 18);
    let revoked = acl::accessor(server, &tokens[2]);
    server.delete_true(&format!("/v1/acl/token/{revoked}"));
    set_all(server, &keys);
    for (key, (streams, queries)) in keys.iter().zip(&mut members) {
        for (stream, query) in streams.iter_mut().zip(queries) {
            let response = query.read();
            if *key == keys[2] {
                assert_eq!(response.status, 403);
                assert_eq!(news(stream).name, "reset");
            } else {
                let rows = response.json();
                assert!(rows[0]["Key"] == *key && rows[1].is_null(), "{rows}");
                assert_eq!(transaction(stream), [*key]);
            }
        }
    }
}

/// The listing outgrows what a front shares, and the unread data outgrows the buffers of a socket.
#[test]
fn nobody_waits_for_a_member_that_does_not_read() {
    let group = Group::formed(1, &["-executors=1"]);
    let server = &group[0];
    let mut streams = watches(server, "/v1/kv/app/?watch", 4);
    let mut unread = streams.split_off(2);
    let mut index = server.put_true("/v1/kv/list/0", "").index();
    let mut queries = connect(server, 2);
    let value = vec![b'x'; 400_000];
    let key = |number| format!("app/{number}");
    for number in 0..20 {
        server.put_true(&format!("/v1/kv/{}", key(number)), &value);
        for stream in &mut streams {
            assert_eq!(transaction(stream), [key(number)]);
        }
    }
    for number in 1..=10 {
        let target = format!("/v1/kv/list/?recurse&index={index}");
        unread.extend(connect(server, 3));
        let slow = unread.len() - 3;
        ask_all(&mut unread[slow..], &target);
        ask_all(&mut queries, &target);
        wait_for_waiters(server, streams.len() + 3 + queries.len());
        index = (server.put_true(&format!("/v1/kv/list/{number}"), &value[..140_000])).index();
        for query in &mut queries {
            let rows = query.read().json();
            assert_eq!(rows.as_array().unwrap().len(), 1 + number);
        }
    }
    for number in 0..20 {
        assert_eq!(transaction(&mut unread[0]), [key(number)]);
    }
}

#[test]
fn a_later_member_has_its_own_wait_and_needs_a_leader_of_its_own() {
    let hold = "-set=performance.rpc_hold_timeout=2s";
    let mut group = Group::formed(3, &[STEADY, "-executors=1", hold]);
    let leader = group.wait_for_leader();
    let index = group[leader].put_true("/v1/kv/k", "old").index();
    let target = format!("/v1/kv/k?raw&consistent&index={index}");
    let short = format!("{target}&wait=300ms");
    let mut patient = connect(&group[leader], 5);
    ask_all(&mut patient, &target);
    wait_for_waiters(&group[leader], 5);
    assert_eq!(group[leader].get_ok(&short).text(), "old");
    wait_for_waiters(&group[leader], 5);
    for follower in group.followers() {
        group[follower].pause();
    }
    assert_eq!(group[leader].get_any(&short).status, 500);
}
