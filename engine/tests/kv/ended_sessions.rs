//! Tests of `/v1/session/ended`, and of the commands that explain a lost or refused lock.

use serde_json::{Value, json};
use wire::{Placement, ShardId};

use crate::{
    cli_support::{Dev, curia, finish},
    cluster::{
        acl::{self, ROOT},
        check,
        group::{Group, STEADY},
        requests::until,
        server::Server,
        wait_for,
    },
    links::client_agents::{client, wait_until},
};

const ENDED: &str = "/v1/session/ended";

/// Registers a node that no agent tends, with a check.
fn register(server: &Server, node: &str, check: &str, status: &str) {
    let check = json!({"CheckID": check, "Name": check, "Status": status});
    let body = json!({"Node": node, "Address": "127.0.0.9", "Check": check});
    server.put_until_true(
        &format!("/v1/catalog/register?token={ROOT}"),
        body.to_string(),
    );
}

fn create(server: &Server, body: Value) -> String {
    let created = server.put_until_ok(
        &format!("/v1/session/create?token={ROOT}"),
        body.to_string(),
    );
    created.json()["ID"].as_str().unwrap().to_owned()
}

fn acquire(server: &Server, id: &str, key: &str) {
    server.put_until_true(&format!("/v1/kv/{key}?acquire={id}&token={ROOT}"), "");
}

fn destroy(server: &Server, id: &str) {
    server.put_until_true(&format!("/v1/session/destroy/{id}?token={ROOT}"), "");
}

/// A session of `node` that is bound to `check` and holds `keys`.
fn holder(server: &Server, node: &str, check: &str, keys: &[&str]) -> String {
    register(server, node, check, "passing");
    let id = create(
        server,
        json!({"Name": "job", "Node": node, "NodeChecks": [check]}),
    );
    keys.iter().for_each(|key| acquire(server, &id, key));
    id
}

/// Waits until the session has one end, with these keys, and finds it by its first key too.
fn assert_end(asked: &Server, id: &str, keys: &[&str], cause: &str, message: &str) {
    let listing = wait_until(asked, &format!("{ENDED}?session={id}"), |it| {
        it["Sessions"][0]["Keys"] == json!(keys) && it["Sessions"][0]["Cause"] == cause
    });
    let end = &listing["Sessions"][0];
    assert_eq!(listing["Sessions"], json!([end]));
    assert_eq!(end["Message"], message);
    if let Some(key) = keys.first() {
        wait_until(asked, &format!("{ENDED}?key={key}"), |it| {
            it["Sessions"] == json!([end])
        });
    }
}

/// A key with this name in the shard `shard` of two. The keys of shard 0 sort first.
fn key_in(shard: u16, name: &str) -> String {
    let mut keys = (0..).map(|number| format!("{shard}-{number}/{name}"));
    keys.find(|key| Placement::new(2).shard_of(key.as_bytes()) == ShardId(shard))
        .unwrap()
}

#[test]
fn each_cause_is_recorded_and_a_replay_records_none() {
    let mut group = Group::healthy(1, &["-set=session_ttl_min=100ms"]);
    let server = &group[0];
    let id = holder(server, "a", "disk", &["a"]);
    register(server, "a", "disk", "critical");
    assert_end(
        server,
        &id,
        &["a"],
        "check-critical",
        "check \"disk\" became critical",
    );

    let id = create(server, json!({"Node": "a", "Checks": null, "TTL": "200ms"}));
    let expired = "its TTL of 200ms expired without a renewal";
    assert_end(server, &id, &[], "ttl", expired);
    server.wait_for_log(&format!("session {id} of node \"a\" ended: {expired}"));

    let id = holder(server, "b", "disk", &["b"]);
    let delete = json!({"Check": {"Verb": "delete", "Check": {"Node": "b", "CheckID": "disk"}}});
    let failing = json!([delete, {"KV": {"Verb": "get", "Key": "missing"}}]);
    assert_eq!(server.put_any("/v1/txn", failing.to_string()).status, 409);
    server.put_ok("/v1/txn", json!([delete]).to_string());
    assert_end(
        server,
        &id,
        &["b"],
        "check-removed",
        "check \"disk\" was deregistered",
    );

    let id = holder(server, "c", "serfHealth", &["c"]);
    register(server, "c", "serfHealth", "critical");
    assert_end(server, &id, &["c"], "node-failed", "node \"c\" failed");

    let id = holder(server, "d", "disk", &["d"]);
    server.put_true("/v1/catalog/deregister", r#"{"Node": "d"}"#);
    assert_end(
        server,
        &id,
        &["d"],
        "node-removed",
        "node \"d\" left or was deregistered",
    );

    destroy(server, &holder(server, "e", "disk", &[]));
    assert_eq!(server.get_ok(ENDED).json()["Sessions"][0]["ID"], id);
    for _ in 0..100 {
        create(server, json!({"Node": "e", "NodeChecks": ["disk"]}));
    }
    register(server, "e", "disk", "critical");
    assert_eq!(
        server.get_ok(ENDED).json()["Sessions"]
            .as_array()
            .unwrap()
            .len(),
        100
    );
    server.wait_for_log("became critical (more like it are not logged");

    group[0].kill();
    group[0].start();
    let id = holder(&group[0], "f", "disk", &["f"]);
    destroy(&group[0], &id);
    assert_end(&group[0], &id, &["f"], "destroyed", "it was destroyed");
    assert_eq!(group[0].get_ok(ENDED).json()["Sessions"][1], Value::Null);
}

#[test]
fn a_restore_names_the_sessions_that_it_ends_and_no_other() {
    for shards in ["-shards=1", "-shards=2"] {
        let group = Group::healthy(1, &[shards]);
        let server = &group[0];
        let [kept, taken, dropped] =
            ["kept", "taken", "dropped"].map(|it| [key_in(0, it), key_in(1, it)]);
        let earlier = holder(server, "a", "disk", &[&kept[0], &kept[1]]);
        let archive = server.get_until_ok("/v1/snapshot").body;
        taken.iter().for_each(|key| acquire(server, &earlier, key));
        let later = holder(server, "a", "disk", &[&dropped[0], &dropped[1]]);
        server.put_ok("/v1/snapshot", archive);
        assert_end(
            server,
            &later,
            &[&dropped[0], &dropped[1]],
            "restore",
            "a snapshot was restored",
        );
        let ends = server.get_until_ok(&format!("{ENDED}?session={earlier}"));
        assert_eq!(ends.json()["Sessions"], json!([]));
    }
}

#[test]
fn a_client_agent_finds_ends_across_shards_and_leaders_and_names_silent_servers() {
    let mut group = Group::healthy(3, &[STEADY, "-shards=2", "-executors=2"]);
    let agent = client(&group, 4, "app", 0, &[]);
    let keys = [&*key_in(0, "a"), &*key_in(1, "a")];
    let failed = holder(&agent, "a", "disk", &keys);
    register(&agent, "a", "disk", "critical");
    let elsewhere = key_in(1, "b");
    let destroyed = holder(&agent, "b", "disk", &[&elsewhere]);
    destroy(&agent, &destroyed);
    destroy(&agent, &holder(&agent, "b", "disk", &[]));
    let former = group.wait_for_leader();
    wait_for("another leader", || {
        let answer = group[former].post_any("/v1/operator/raft/transfer-leader", "");
        check(group.wait_for_leader() != former, || answer.text())
    });
    assert_end(
        &agent,
        &failed,
        &keys,
        "check-critical",
        "check \"disk\" became critical",
    );
    assert_end(
        &agent,
        &destroyed,
        &[&elsewhere],
        "destroyed",
        "it was destroyed",
    );
    wait_until(&agent, ENDED, |it| {
        let causes = it["Sessions"]
            .as_array()
            .unwrap()
            .iter()
            .map(|it| &it["Cause"]);
        Vec::from_iter(causes) == ["destroyed", "check-critical"]
    });

    group[1].kill();
    group[2].kill();
    let address = format!("-http-addr={}", group[0].http_address());
    let listed = finish(curia(&["session", "ended", &address]), "");
    assert_eq!(listed.code, Some(0), "{listed:?}");
    assert!(
        listed.err.contains("unknown") && listed.err.ends_with(": s2, s3\n"),
        "{listed:?}"
    );
}

#[test]
fn a_token_sees_only_the_sessions_and_keys_that_it_may_read() {
    let group = acl::guarded(1, json!({}));
    let server = &group[0];
    let seen = holder(server, "seen", "disk", &["open/a", "secret/a"]);
    let hidden = holder(server, "hidden", "disk", &["open/b"]);
    destroy(server, &seen);
    for number in 0..100 {
        let key = format!("open/{number}");
        destroy(server, &holder(server, "hidden", "disk", &[&key]));
    }
    destroy(server, &hidden);
    until(200, &hidden, || acl::get(server, ENDED, ROOT));
    let rules =
        "session \"seen\" { policy = \"read\" }\nkey_prefix \"open/\" { policy = \"read\" }";
    let token = acl::bearer(server, "narrow", rules);
    let get = |query: &str| acl::get(server, &format!("{ENDED}?{query}"), &token);
    for query in ["stale", "key=open/a", &format!("session={seen}")] {
        let answer = get(query);
        assert_eq!(answer.json()["Sessions"][0]["Keys"], json!(["open/a"]));
        assert!(!answer.text().contains("hidden") && !answer.text().contains("secret"));
        assert_eq!(answer.header("x-consul-results-filtered-by-acls"), "true");
    }
    for query in ["key=open/b", &format!("session={hidden}")] {
        assert_eq!(get(query).json()["Sessions"], json!([]));
    }
    assert_eq!(get("key=secret/a").status, 403);

    // A destroy is recorded only for its keys, so the record would tell of a hidden one.
    let of_secret = holder(server, "seen", "disk", &["secret/b"]);
    destroy(server, &of_secret);
    until(200, &of_secret, || acl::get(server, ENDED, ROOT));
    for session in [&*of_secret, "none"] {
        let answer = get(&format!("session={session}"));
        assert_eq!(answer.json()["Sessions"], json!([]));
        assert_eq!(answer.header("x-consul-results-filtered-by-acls"), "true");
    }
}

#[test]
fn the_keys_of_a_failed_session_are_blocked_for_the_rest_of_its_ttl() {
    let group = Group::healthy(1, &["-shards=2"]);
    let server = &group[0];
    register(server, "a", "disk", "passing");
    let id = create(
        server,
        json!({"Node": "a", "NodeChecks": ["disk"], "TTL": "10m"}),
    );
    let keys = [0, 1].map(|shard| key_in(shard, "leader"));
    keys.iter().for_each(|key| acquire(server, &id, key));
    register(server, "a", "disk", "critical");
    let next = format!("-session={}", create(server, json!({})));
    let address = format!("-http-addr={}", server.http_address());
    for key in &keys {
        wait_for("the lock-delay", || {
            let refused = finish(curia(&["kv", "put", &address, "-acquire", &next, key]), "");
            check(refused.err.contains("(lock-delay 1m0s)"), || {
                format!("{refused:?}")
            })
        });
    }
}

#[test]
fn the_commands_tell_a_holder_from_a_lock_delay() {
    let mut dev = Dev::start();
    register(dev.server(), "a", "disk", "passing");
    let body =
        json!({"Name": "job\u{1b}", "Node": "a", "NodeChecks": ["disk"], "LockDelay": "60s"});
    let first = create(dev.server(), body);
    acquire(dev.server(), &first, "p/.lock");
    let second = format!("-session={}", create(dev.server(), json!({})));
    let put = ["kv", "put", "-acquire", &second, "p/.lock"];
    dev.run(&put).fails(&format!(
        "Error! Did not acquire lock\nThe key is held by session {first} (\"job\\u{{1b}}\" on node \"a\")"
    ));
    let early = dev.run(&["session", "ended", &first]);
    assert!(
        early.code == Some(1) && early.err.starts_with("No end of session"),
        "{early:?}"
    );

    register(dev.server(), "a", "disk", "critical");
    dev.server().delete_true("/v1/kv/p/.lock");
    let cause = "check \"disk\" became critical";
    let delay = &*format!("{cause} (lock-delay 1m0s)");
    for (args, text) in [
        (&put[..], delay),
        (&["lock", "-timeout=50ms", "p", "true"], delay),
        (&["session", "info", &first], cause),
        (&["session", "renew", &first], cause),
    ] {
        let refused = dev.run(args);
        assert!(
            refused.code == Some(1) && refused.err.contains(text),
            "{refused:?}"
        );
    }
    let listed = dev.run(&["session", "ended", "-key=p/.lock"]);
    assert!(
        listed
            .out
            .ends_with(&format!("Z  {first}  job\\x1b  a     p/.lock  {cause}\n")),
        "{listed:?}"
    );
    assert_eq!(dev.run(&["session", "ended", "-key=p"]).out, listed.out);
}

#[test]
fn curia_lock_stops_its_child_and_then_prints_the_cause() {
    let mut dev = Dev::start();
    let script = "trap 'echo stopped; exit' TERM; echo running; while :; do sleep 0.05; done";
    for (name, cause) in [
        ("destroy", "Z: it was destroyed"),
        ("delete", "has not ended"),
        ("kill", "is unknown: no server"),
    ] {
        let mut lock = dev.start_command(name, &["lock", "-monitor-retry=0", name, script]);
        lock.wait_for_output("running");
        let key = format!("/v1/kv/{name}/.lock");
        let rows = dev.server().get_ok(&key).json();
        let id = rows[0]["Session"].as_str().unwrap();
        match name {
            "destroy" => destroy(dev.server(), id),
            "delete" => drop(dev.server().delete_true(&key)),
            _ => dev.server().kill(),
        }
        let (status, said) = lock.wait();
        assert_eq!(status.code(), Some(1), "{said}");
        let (_, after) = said.split_once("stopped\n").expect(&said);
        assert!(after.contains(id) && after.contains(cause), "{said}");
    }
}
