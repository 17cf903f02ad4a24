//! Tests of `curia kv usage` and its route on real agents, and the measurement of its time.

use std::{
    env, thread,
    time::{Duration, Instant},
};

use serde_json::{Value, json};

use super::history::{kv, rows};
use crate::{
    cluster::{
        acl::{self, ROOT, with},
        group::{Group, STEADY},
        server::Server,
    },
    links::client_agents::client,
};

const ROUTE: &str = "/v1/operator/kv/usage";
const FILTERED: &str = "x-consul-results-filtered-by-acls";

/// Writes keys of one shard, with values of 255 bytes.
fn fill(server: &Server, keys: &[String]) {
    let value = "dnZ2".repeat(85);
    let http = server.http();
    for keys in keys.chunks(128) {
        let op = |key| format!(r#"{{"KV":{{"Verb":"set","Key":"{key}","Value":"{value}"}}}}"#);
        let ops = format!("[{}]", Vec::from_iter(keys.iter().map(op)).join(","));
        let answer = http.put(&with("/v1/txn", ROOT), ops.as_bytes()).unwrap();
        assert_eq!(answer.status, 200, "{answer}");
    }
}

fn rule(kind: &str, name: &str, policy: &str) -> String {
    format!("{kind} \"{name}\" {{ policy = \"{policy}\" }}\n")
}

#[test]
fn folders_of_all_shards_are_ranked_through_a_client_agent() {
    let group = Group::formed(3, &["-shards=4", "-executors=2", STEADY]);
    let agent = client(&group, 3, "agent", 0, &[]);
    for (key, bytes) in [
        ("service/web/a", 60_000),
        ("service/db/a", 30_000),
        ("a/x", 20_000),
        ("%1B%FF/x", 10_000),
        ("config/x", 0),
        ("lock/x", 0),
        ("serve", 0),
    ] {
        agent.put_until_true(&format!("/v1/kv/{key}?unprintable"), vec![0; bytes]);
    }
    let usage = |args: &[&str]| {
        let rows = rows(&kv(&agent, &[&["usage"], args].concat()));
        Vec::from_iter(rows.iter().map(|row| row.split_once("B ").unwrap().1)).join(", ")
    };
    let all =
        r#"2 service/, 1 a/, 1 "\x1b\xff/", 2 (2 other folders), 1 (keys in no folder), 7 (total)"#;
    assert_eq!(usage(&["-limit=3"]), all);
    assert_eq!(
        usage(&["serv"]),
        "2 service/, 1 (keys in no folder), 3 (total)"
    );
    assert_eq!(
        usage(&["/service/"]),
        "1 service/web/, 1 service/db/, 2 (total)"
    );
    assert_eq!(usage(&["none/"]), "0 (total)");
    assert_eq!(
        rows(&kv(&agent, &["usage", "-limit=0", "a/"])),
        ["20.1 KiB 1 (total)"]
    );
    let printed: Value = serde_json::from_str(&kv(&agent, &["usage", "-format=json"]).out).unwrap();
    for server in &group.servers {
        assert_eq!(server.get_ok(ROUTE).json(), printed);
    }
}

#[test]
fn a_token_gets_the_usage_of_a_cluster_that_has_only_its_keys() {
    let group = acl::guarded(1, json!({}));
    let server = &group[0];
    let mut keys = Vec::from_iter((0..1500).map(|at| format!("f{}/{at}", at % 5)));
    keys.extend(["f", "f0", "f0/", "f00", "f1/", "f10", "g/x"].map(String::from));
    let nested = [
        rule("key_prefix", "f", "read"),
        rule("key_prefix", "f0/", "deny"),
        rule("key_prefix", "f0/1", "write"),
        rule("key", "f0/10", "deny"),
        rule("key", "f0/5", "read"),
        rule("key", "f1/", "deny"),
        rule("key_prefix", "f2", "deny"),
    ];
    // More ranges than one query holds.
    let many = keys[..1200].iter().map(|key| rule("key", key, "read"));
    for (name, rules) in [("nested", nested.concat()), ("many", many.collect())] {
        fill(server, &keys);
        let token = acl::bearer(server, name, &rules);
        let queries = [
            "limit=2",
            "limit=0",
            "prefix=f0",
            "prefix=f0/",
            "prefix=f0/10",
            "prefix=g",
        ];
        let usage = |token| queries.map(|it| server.get_ok(&with(&format!("{ROUTE}?{it}"), token)));
        let seen = usage(&token);
        assert!(seen.iter().all(|it| it.header(FILTERED) == "true"));
        let readable = acl::get(server, "/v1/kv/?keys", &token).json();
        let readable: Vec<String> = serde_json::from_value(readable).unwrap();
        server.delete_true(&with("/v1/kv/?recurse", ROOT));
        fill(server, &readable);
        assert_eq!(seen[0].json()["Keys"], readable.len());
        assert_eq!(seen.map(|it| it.json()), usage(ROOT).map(|it| it.json()));
        let listed = kv(server, &["usage", &format!("-token={token}")]);
        assert!(listed.err.contains("ACLs may hide"), "{listed:?}");
    }
}

#[test]
fn the_key_list_policy_applies() {
    let group = acl::guarded(1, json!({"enable_key_list_policy": true}));
    for (policy, status) in [("read", 403), ("list", 200)] {
        let token = acl::bearer(&group[0], policy, &rule("key_prefix", "a/", policy));
        for query in ["prefix=a/", "prefix=a/&limit=0"] {
            let answer = acl::get(&group[0], &format!("{ROUTE}?{query}"), &token);
            assert_eq!(answer.status, status, "{answer}");
        }
    }
}

/// Prints each time, and that of the slowest get beside it. `CURIA_TEST_USAGE_KEYS` sets the size and requires the
/// bounds, which need an idle machine. `CURIA_TEST_USAGE_BINARY` names an optimised server.
#[test]
fn many_keys_are_counted_beside_other_requests() {
    const TIME_MAX: Duration = Duration::from_secs(2);
    const GET_TIME_MAX: Duration = Duration::from_millis(20);
    let size = env::var("CURIA_TEST_USAGE_KEYS").ok();
    let count: usize = size.as_ref().map_or(10_000, |it| it.parse().unwrap());
    let mut group = acl::guarded_with(1, json!({}), &["-log-level=info"]);
    let server = &mut group[0];
    if let Some(binary) = env::var_os("CURIA_TEST_USAGE_BINARY") {
        server.stop();
        server.program[0] = binary;
        server.start();
    }
    let server = &*server;
    let probe = with("/v1/kv/probe", ROOT);
    server.put_until_true(&probe, "");
    // Not in key order, so that neighbours are apart in memory.
    let key = |at: usize| format!("all/{:08x}/key", (at as u32).wrapping_mul(0x9e37_79b1));
    let keys = Vec::from_iter((0..count).map(key));
    fill(server, &keys);
    let denied = String::from_iter(keys[..1000].iter().map(|key| rule("key", key, "deny")));
    let most = acl::bearer(
        server,
        "most",
        &(rule("key_prefix", "all/", "read") + &denied),
    );
    let one = acl::bearer(server, "one", &rule("key", &keys[0], "read"));
    let http = server.http();
    for (who, token, readable) in [
        ("all keys", ROOT, count),
        ("all but 1,000", &most, count - 1000),
        ("one key", &one, 1),
    ] {
        // The first request of a token compiles its rules.
        acl::get(server, "/v1/kv/probe", token);
        for (shape, prefix, folders) in [
            ("one folder", "all", 1),
            ("a folder per key", "all/", readable),
        ] {
            let path = with(&format!("{ROUTE}?prefix={prefix}"), token);
            let asker = server.http();
            let counting = thread::spawn(move || {
                let begun = Instant::now();
                (asker.get(&path).unwrap(), begun.elapsed())
            });
            let mut slowest = Duration::ZERO;
            while !counting.is_finished() {
                let begun = Instant::now();
                assert_eq!(http.get(&probe).unwrap().status, 200);
                slowest = slowest.max(begun.elapsed());
            }
            let (answer, time) = counting.join().unwrap();
            println!(
                "{count} keys, {shape}, token for {who}: {time:.1?}; slowest get {slowest:.1?}"
            );
            let usage = answer.json();
            assert_eq!(usage["Keys"], readable);
            assert_eq!(
                usage["OtherFolders"]["Folders"],
                folders.saturating_sub(1000)
            );
            assert!(size.is_none() || time <= TIME_MAX && slowest <= GET_TIME_MAX);
        }
    }
}
