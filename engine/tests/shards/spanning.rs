//! Listings, recursive deletes, transactions and archives in a cluster of several shards.

use std::{
    io::{Read, Write},
    net::TcpStream,
    thread,
    time::{Duration, Instant},
};

use curia_fsm::index_gap::{GAP_INDEXES, of_clock};
use curia_runtime::clock::unix_time;
use engine::client::{ClientOptions, blocking::Client};
use serde_json::{Value, json};
use wire::{Placement, ReadMode};

use crate::{
    cli_support::{Running, curia, finish},
    cluster::{
        PATIENCE,
        acl::{self, ROOT},
        check,
        group::{Group, STEADY},
        http::Answer,
        server::Server,
        wait_for,
    },
    links::client_agents::client,
};

const SHARDED: [&str; 3] = ["-shards=4", "-executors=2", STEADY];
const FOLDERS: usize = 12;

/// Keys in all four shards, in order.
fn keys() -> Vec<String> {
    let names = |at| ["", "/a", "/b/c"].map(|rest| format!("app-{at}{rest}"));
    let mut keys: Vec<String> = (0..FOLDERS).flat_map(names).collect();
    keys.push("other/x".to_owned());
    keys.sort();
    assert!((0..4).all(|shard| keys.contains(&key_in(shard))));
    keys
}

/// A key `app-N/a` of this shard of four.
fn key_in(shard: u16) -> String {
    let mut keys = (0..).map(|at| format!("app-{at}/a"));
    keys.find(|key| Placement::new(4).shard_of(key.as_bytes()).0 == shard)
        .unwrap()
}

fn fill(server: &Server) {
    for key in keys() {
        server.put_through_elections(&format!("/v1/kv/{key}"), b"v");
    }
}

/// The keys of a listing of rows or of names.
fn listed(answer: &Answer) -> Vec<String> {
    assert_eq!(answer.status, 200, "{}", answer.text());
    let name = |it: &Value| it.as_str().or(it["Key"].as_str()).unwrap().to_owned();
    answer.json().as_array().unwrap().iter().map(name).collect()
}

/// Blocked queries of the session outbox: one for each shard but the first.
const OUTBOX_WAITERS: f64 = 3.0;

/// Runs a blocking query, and `change` once it waits in all shards.
fn woken_by(group: &Group, at: usize, path: &str, change: impl FnOnce()) -> Answer {
    let wait_for_waiters = |wanted: f64| {
        wait_for("the number of blocked queries", || {
            let running = group.servers.iter().filter(|it| it.is_running());
            let found: f64 = running.map(|it| it.metric("curia.waiters")).sum();
            check(found == wanted + OUTBOX_WAITERS, || found.to_string())
        });
    };
    let seen = group[at].get_any(path).index();
    let http = group[at].http();
    let blocking = format!("{path}&index={seen}&wait=10m");
    let waiting = thread::spawn(move || http.get(&blocking).unwrap());
    wait_for_waiters(4.0);
    change();
    let answer = waiting.join().unwrap();
    assert!(answer.index() > seen);
    wait_for_waiters(0.0);
    answer
}

#[test]
fn listings_and_pages_are_merged_in_key_order_by_every_server() {
    let group = Group::formed(3, &SHARDED);
    let term = group[0].term();
    fill(&group[0]);
    let keys = keys();
    let top = |key: &String| key.split_inclusive('/').next().unwrap().to_owned();
    let mut folders: Vec<String> = keys.iter().map(top).collect();
    folders.dedup();
    let whole = group[0].get_any("/v1/kv/?recurse").index();
    for server in &group.servers {
        for mode in ["", "&consistent", "&stale"] {
            let all = wait_for("the whole listing", || {
                let all = server.get_any(&format!("/v1/kv/?recurse{mode}"));
                check(all.index() == whole, || all.text()).map(|()| all)
            });
            assert_eq!(listed(&all), keys);
        }
        assert_eq!(
            listed(&server.get_any("/v1/kv/app?keys")),
            keys[..FOLDERS * 3]
        );
        assert_eq!(listed(&server.get_any("/v1/kv/?keys&separator=/")), folders);
        let shared = server.get_any("/v1/kv/?keys&separator=-");
        assert_eq!(listed(&shared), ["app-", "other/x"]);
        assert_eq!(server.get_any("/v1/kv/none?recurse").status, 404);
        for (form, expected) in [("recurse", &keys), ("keys&separator=/", &folders)] {
            let mut after = String::new();
            for wanted in expected.chunks(5) {
                let page = server.get_any(&format!("/v1/kv/?{form}&limit=5&start-after={after}"));
                assert_eq!((listed(&page), page.index()), (wanted.to_vec(), whole));
                after = page.header("x-curia-next").to_owned();
            }
            assert_eq!(after, "");
        }
        let mut client = native(server, "");
        let rows = client.list(b"", ReadMode::Default).unwrap();
        assert!(rows.value.iter().map(|row| &row.key).eq(&keys) && rows.index.0 == whole);
        let names = client.keys(b"", b"/", ReadMode::Consistent).unwrap();
        assert_eq!(names.value, folders);
    }

    let activity = group[0].get_any("/v1/operator/raft/activity").json();
    let shards = activity["Shards"].as_array().unwrap();
    assert!(shards.len() == 4 && shards.iter().all(|it| it["Leader"] != ""));

    assert!(native(&group[1], "").delete_tree(b"app-1").unwrap().ok);
    let left = keys.iter().filter(|key| !key.starts_with("app-1"));
    assert!(left.eq(&listed(&group[2].get_any("/v1/kv/?keys"))));
    assert!(group[2].http().delete("/v1/kv/?recurse").unwrap().is_true());
    let nothing = group[0].get_any("/v1/kv/?recurse");
    assert!(nothing.status == 404 && nothing.index() > whole);
    assert_eq!(group[0].term(), term, "an election without a fault");
}

/// Replicators take the rows above their last index as the changes.
#[test]
fn the_rows_above_the_index_of_a_listing_are_the_changes_since() {
    let group = Group::formed(3, &SHARDED);
    fill(&group[0]);
    for (server, mode) in group.servers.iter().zip(["", "&stale", "&consistent"]) {
        for shard in [0, 1, 1, 1, 2, 3, 0] {
            let seen = server.get_any("/v1/kv/app?recurse").index();
            let key = format!("{}/{seen}", key_in(shard));
            server.put_through_elections(&format!("/v1/kv/{key}"), b"");
            let answer = server.get_any(&format!("/v1/kv/app?recurse&index={seen}&wait=10m{mode}"));
            let rows = answer.json();
            let is_new = |row: &&Value| row["ModifyIndex"].as_u64() > Some(seen);
            let changes = rows.as_array().unwrap().iter().filter(is_new);
            assert_eq!(
                Vec::from_iter(changes.map(|row| &row["Key"])),
                [&key],
                "{seen}: {rows}"
            );
            assert!(answer.index() > seen);
        }
    }
}

#[test]
fn a_stale_listing_without_a_quorum_has_the_index_of_the_lagging_shards() {
    let mut group = Group::formed(3, &SHARDED);
    fill(&group[0]);
    let before = group[0].get_any("/v1/kv/app?keys").index();
    let path = format!("/v1/kv/{}", key_in(1));
    for value in 0..50 {
        group[0].put_through_elections(&path, &[value]);
    }
    let newest = group[0].get_any(&path).index();
    wait_for("the last write", || {
        let found = group[0].get_any(&format!("{path}?stale")).index();
        check(found == newest, || found.to_string())
    });
    for server in &mut group.servers[1..] {
        server.kill();
    }
    let answer = group[0].get_any("/v1/kv/?recurse&stale");
    assert_eq!(listed(&answer), keys());
    assert!((before..newest).contains(&answer.index()));
}

fn native(server: &Server, token: &str) -> Client {
    let options = ClientOptions {
        seeds: vec![server.server_address()],
        token: wire::Token::read(token.as_bytes()).unwrap(),
        ..ClientOptions::default()
    };
    Client::connect(options).unwrap()
}

#[test]
fn a_blocking_query_wakes_for_any_shard_and_outlives_a_leader() {
    let mut group = Group::formed(3, &SHARDED);
    fill(&group[0]);
    let put = |key: &str| group[0].put_through_elections(&format!("/v1/kv/{key}"), b"new");
    for shard in 0..4 {
        let key = key_in(shard);
        let answer = woken_by(&group, usize::from(shard) % 3, "/v1/kv/app?recurse", || {
            put(&key)
        });
        let is_new = |row: &Value| row["Key"] == key && row["Value"] == "bmV3";
        assert!(answer.json().as_array().unwrap().iter().any(is_new));
    }

    // A prefix without keys keeps waiting while other keys change.
    let answer = woken_by(&group, 1, "/v1/kv/new?keys&stale", || {
        (0..4).for_each(|shard| put(&format!("{}/more", key_in(shard))));
        put("news/1");
    });
    assert_eq!(listed(&answer), ["news/1"]);
    let seen = group[1].get_any("/v1/kv/new?keys").index();
    let begun = Instant::now();
    let unchanged = group[1].get_any(&format!("/v1/kv/new?keys&index={seen}&wait=200ms"));
    assert!(unchanged.index() == seen && begun.elapsed() >= Duration::from_millis(200));

    let leader = group.wait_for_leader();
    let other = (leader + 1) % 3;
    let seen = group[other].get_any("/v1/kv/app?keys").index();
    let http = group[other].http();
    let waiting =
        thread::spawn(move || http.get(&format!("/v1/kv/app?keys&index={seen}&wait=10m")));
    wait_for("a blocked query", || {
        let waiters: f64 = group
            .servers
            .iter()
            .map(|it| it.metric("curia.waiters"))
            .sum();
        check(waiters > OUTBOX_WAITERS, String::new)
    });
    group.servers[leader].kill();
    let key = format!("{}/last", key_in(0));
    group[other].put_through_elections(&format!("/v1/kv/{key}"), b"");
    let answer = waiting.join().unwrap().unwrap();
    assert!(listed(&answer).contains(&key) && answer.index() > seen);
}

#[test]
fn the_command_line_exports_imports_watches_and_deletes_all_shards_through_a_client_agent() {
    let group = Group::formed(1, &SHARDED);
    fill(&group[0]);
    let agent = client(&group, 4, "a", 0, &[]);
    let command = |args: &[&str]| {
        let mut command = curia(args);
        command.env("CONSUL_HTTP_ADDR", agent.http_address().to_string());
        command
    };
    let page = agent.get_any("/v1/kv/?recurse&limit=7");
    assert_eq!(listed(&page), keys()[..7]);
    assert_eq!(page.header("x-curia-next"), keys()[6]);
    assert_eq!(page.index(), group[0].get_any("/v1/kv/?keys").index());

    let export = finish(command(&["kv", "export"]), "");
    let exported: Vec<Value> = serde_json::from_str(&export.out).expect(&export.err);
    let exported = exported.iter().map(|it| it["key"].as_str().unwrap());
    assert!(exported.eq(&keys()));
    let import = finish(command(&["kv", "import", "-"]), &export.out);
    assert_eq!(import.out.lines().count(), keys().len(), "{}", import.err);

    let watch = command(&["watch", "-type=keyprefix", "-prefix=app", "cat"]);
    let watch = Running::start(watch, group.home().join("watch.log"));
    watch.wait_for_output(&key_in(0));
    for shard in 0..4 {
        let key = format!("{}/new", key_in(shard));
        agent.put_through_elections(&format!("/v1/kv/{key}"), b"");
        watch.wait_for_output(&key);
    }
    let delete = finish(command(&["kv", "delete", "-recurse", "-prefix", "app"]), "");
    assert_eq!(delete.code, Some(0), "{}", delete.err);
    watch.wait_for_output("\nnull\n");
    assert_eq!(listed(&agent.get_any("/v1/kv/?keys")), ["other/x"]);
}

#[test]
fn a_slow_reader_of_a_large_listing_costs_little_memory_and_sees_its_beginning() {
    const VALUE_BYTES: usize = 256 * 1024;
    const KEYS: usize = 192;
    let group = Group::formed(1, &SHARDED);
    let server = &group[0];
    let mut keys: Vec<_> = (0..KEYS)
        .map(|at| format!("app-{}/{at}", at % FOLDERS))
        .collect();
    keys.sort();
    for key in &keys {
        server.put_through_elections(&format!("/v1/kv/{key}"), &vec![b'v'; VALUE_BYTES]);
    }
    let resident_bytes = || {
        let status = std::fs::read_to_string(format!("/proc/{}/status", server.pid())).unwrap();
        let (_, rest) = status.split_once("VmRSS:").unwrap();
        let kib = rest.split_whitespace().next().unwrap();
        kib.parse::<usize>().unwrap() * 1024
    };
    let before = resident_bytes();
    let mut socket = TcpStream::connect(server.http_address()).unwrap();
    socket.set_read_timeout(Some(PATIENCE)).unwrap();
    socket
        .write_all(b"GET /v1/kv/?recurse HTTP/1.0\r\n\r\n")
        .unwrap();
    socket.peek(&mut [0]).unwrap();
    thread::sleep(Duration::from_secs(1));
    let grown = resident_bytes().saturating_sub(before);
    assert!(grown < KEYS * VALUE_BYTES / 2, "{grown} bytes");

    assert!(server.http().delete("/v1/kv/?recurse").unwrap().is_true());
    let mut text = String::new();
    socket.read_to_string(&mut text).unwrap();
    let rows: Vec<Value> = serde_json::from_str(text.split_once("\r\n\r\n").unwrap().1).unwrap();
    assert!(
        rows.iter()
            .map(|row| row["Key"].as_str().unwrap())
            .eq(&keys)
    );
}

#[test]
fn a_token_lists_and_deletes_only_what_it_may_in_every_shard() {
    let acl =
        json!({"enabled": true, "default_policy": "deny", "tokens": {"initial_management": ROOT}});
    let group = acl::configured(1, &json!({"acl": acl, "shards": 4, "executors": 2}));
    let server = &group[0];
    for key in keys() {
        wait_for("the management token", || {
            let answer = acl::put(server, &format!("/v1/kv/{key}"), ROOT, "v");
            check(answer.is_true(), || answer.text())
        });
    }
    let mut visible: Vec<String> = (0..4).map(key_in).collect();
    visible.sort();
    let rules = visible
        .iter()
        .map(|key| format!("key {key:?} {{ policy = \"write\" }}\n"));
    let token = acl::bearer(server, "some", &rules.collect::<String>());
    let folders: Vec<_> = visible.iter().map(|key| key.replace("/a", "/")).collect();
    let agent_token = format!("-set=acl.tokens.agent={ROOT}");
    let agent = client(&group, 4, "a", 0, &["-set=acl.enabled=true", &agent_token]);
    for asked in [server, &agent] {
        for form in ["recurse", "keys"] {
            let all = acl::get(asked, &format!("/v1/kv/?{form}"), &token);
            assert_eq!(listed(&all), visible);
            assert_eq!(all.header("x-consul-results-filtered-by-acls"), "true");
            let page = acl::get(asked, &format!("/v1/kv/?{form}&limit=3"), &token);
            assert_eq!(listed(&page), visible[..3]);
        }
        let names = acl::get(asked, "/v1/kv/?keys&separator=/", &token);
        assert_eq!(listed(&names), folders);
        assert_eq!(acl::delete(asked, "/v1/kv/app?recurse", &token).status, 403);
    }
    let mut client = native(server, &token);
    let rows = client.list(b"app", ReadMode::Default).unwrap();
    assert!(rows.filtered && rows.value.iter().map(|row| &row.key).eq(&visible));
    assert_eq!(
        client.keys(b"", b"/", ReadMode::Default).unwrap().value,
        folders
    );

    assert!(client.delete_tree(b"app").is_err());
    assert_eq!(listed(&acl::get(server, "/v1/kv/?keys", ROOT)), keys());
    assert!(native(server, ROOT).delete_tree(b"app").unwrap().ok);
    assert_eq!(listed(&acl::get(server, "/v1/kv/?keys", ROOT)), ["other/x"]);
}

#[test]
fn catalog_operations_combine_with_keys_of_the_system_shard_only() {
    let group = Group::formed(1, &SHARDED);
    let server = &group[0];
    let txn = |verb: &str, key: &str| {
        let node = json!({"Node": {"Verb": verb, "Node": {"Node": "n1", "Address": "10.0.0.1"}}});
        let ops = json!([node, {"KV": {"Verb": verb, "Key": key}}]);
        server
            .http()
            .put("/v1/txn", ops.to_string().as_bytes())
            .unwrap()
    };
    let (near, far) = (key_in(0), key_in(2));
    for verb in ["set", "get"] {
        let refused = txn(verb, &far);
        let cause = format!("the catalog is in shard 0 and key {far:?} in shard 2");
        assert!(
            refused.status == 400 && refused.text().contains(&cause),
            "{}",
            refused.text()
        );
    }
    assert_eq!(server.get_any("/v1/catalog/node/n1").json(), Value::Null);
    assert_eq!(server.get_any("/v1/kv/?recurse").status, 404);
    for verb in ["set", "get"] {
        let results = txn(verb, &near).json()["Results"].clone();
        assert!(results[0]["Node"]["Node"] == "n1" && results[1]["KV"]["Key"] == near);
    }
}

#[test]
fn no_index_falls_from_one_shard_to_eight_and_back() {
    let indexes = |server: &Server| {
        [
            "?recurse",
            "app?keys",
            "none?keys",
            "app-3/?recurse",
            "app-3/none",
            "app-4/?keys",
            "none/?keys",
        ]
        .map(|path| server.get_any(&format!("/v1/kv/{path}")).index())
    };
    let mut source = Group::formed(1, &[STEADY]);
    fill(&source[0]);
    for (step, shards) in [8, 8, 1].into_iter().enumerate() {
        // Deletions take the index of one listing above that of every row.
        for _ in 0..10 {
            source[0].put_through_elections("/v1/kv/app-4/gone", b"");
            assert!(
                source[0]
                    .http()
                    .delete("/v1/kv/app-4/gone")
                    .unwrap()
                    .is_true()
            );
        }
        let (before, rows) = (
            indexes(&source[0]),
            source[0].get_any("/v1/kv/?recurse").json(),
        );
        let archive = source[0].get_any("/v1/snapshot");
        assert!(before.iter().all(|it| *it <= archive.index()));
        source = Group::formed(1, &[&format!("-shards={shards}"), "-executors=2", STEADY]);
        let restored = source[0].http().put("/v1/snapshot", &archive.body).unwrap();
        assert_eq!(restored.status, 200, "{}", restored.text());
        let after = indexes(&source[0]);
        assert!(
            before.iter().zip(&after).all(|(a, b)| a < b),
            "{before:?}, then {after:?}"
        );
        assert!(after[0] > archive.index());
        // A move adds one gap or reaches to the clock, and does not multiply the indexes.
        let gap_end = (archive.index() + GAP_INDEXES).max(of_clock(unix_time()));
        assert!(after[0] < gap_end + 1000, "{before:?}, then {after:?}");
        assert_eq!(source[0].get_any("/v1/kv/?recurse").json(), rows);
        source[0].put_through_elections(&format!("/v1/kv/app-3/step-{step}"), b"");
    }
}
