//! Tests of the TTLs of keys on real agents: their verbs, an election, a restart, a restore and a held level.

use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::{
    cluster::{
        group::Group,
        http::Answer,
        requests::{repeat, until},
        server::Server,
    },
    links::client_agents::client,
};

/// Waits until `agent` takes the writes of feature level 10.
pub fn wait_for_level(agent: &Server, query: &str) {
    let path = format!("/v1/kv/ready?keep-ttl&{query}");
    repeat(&path, Answer::is_true, || agent.http().post(&path, b""));
}

fn row(agent: &Server, key: &str) -> Value {
    agent.get_until_ok(&format!("/v1/kv/{key}")).json()[0].clone()
}

/// The remaining TTL of a key, rounded to hours.
fn hours(agent: &Server, key: &str) -> Option<u32> {
    let row = row(agent, key);
    let ttl = row["TTL"].as_str()?;
    let (hours, rest) = ttl.split_once('h').unwrap_or(("0", ttl));
    let minutes = rest.split_once('m').map_or("0", |(minutes, _)| minutes);
    Some(hours.parse::<u32>().expect(ttl) + minutes.parse::<u32>().expect(ttl) / 30)
}

fn modify_index(answer: &Answer) -> Option<u64> {
    answer.header("x-curia-modify-index").parse().ok()
}

fn wait_for_expiry(agent: &Server, key: &str) {
    let path = format!("/v1/kv/{key}");
    repeat(
        &path,
        |answer| answer.status == 404,
        || agent.http().get(&path),
    );
}

/// Each write is followed by the status and text of its response, and by the hours that the key has afterwards.
fn try_each_write(agent: &Server, key: &str) {
    let send = |request: &str, body: &str| {
        let (method, query) = request.split_once(' ').unwrap();
        let path = format!("/v1/kv/{key}?{query}");
        match method {
            "PUT" => agent.put_any(&path, body),
            _ => agent.post_any(&path, body),
        }
    };
    assert_eq!(send("POST expire=1h", "").status, 404);
    let mut index_before = 0;
    for (request, body, (status, text), left, keeps_index) in [
        ("POST ttl=2h&cas=0", "1", (200, "true"), Some(2), false),
        ("POST ttl=9h&cas=0", "9", (200, "false"), Some(2), true),
        ("POST keep-ttl&flags=7", "2", (200, "true"), Some(2), false),
        ("POST expire=3h", "", (200, "true"), Some(3), true),
        ("POST add=3", "", (200, "5"), Some(3), false),
        ("POST add=-1&ttl=4h", "", (200, "4"), Some(4), false),
        ("POST add=1&max=4&ttl=9h", "", (409, key), Some(4), true),
        ("PUT ttl=9h", "9", (400, "POST"), Some(4), true),
        ("POST expire=0", "", (200, "true"), None, true),
        ("POST ttl=5h", "x", (200, "true"), Some(5), false),
        ("POST add=1", "", (409, key), Some(5), true),
        ("PUT ", "x", (200, "true"), None, true),
        ("PUT ", "x", (200, "true"), None, true),
        ("PUT ", "y", (200, "true"), None, false),
    ] {
        let answer = send(request, body);
        let what = format!("{key}: {request}: {answer}");
        assert!(
            answer.status == status && answer.text().contains(text),
            "{what}"
        );
        assert_eq!(hours(agent, key), left, "{what}");
        let index = row(agent, key)["ModifyIndex"].as_u64().unwrap();
        assert_eq!(index == index_before, keeps_index, "{what}");
        let has_written = status == 200 && text != "false";
        assert_eq!(
            modify_index(&answer),
            has_written.then_some(index),
            "{what}"
        );
        index_before = index;
    }
}

#[test]
fn a_ttl_is_set_through_any_agent_and_outlasts_an_election_and_a_restart() {
    let mut group = Group::formed(3, &["-shards=2"]);
    let agent = client(&group, 4, "a", 0, &[]);
    for server in &group.servers {
        let has_header = |answer: &Answer| modify_index(answer).is_some();
        repeat("level 10", has_header, || {
            server.http().put("/v1/kv/ready", b"")
        });
    }
    let leader = group.wait_for_leader();
    try_each_write(&group[leader], "leader");
    try_each_write(&group[(leader + 1) % 3], "follower");
    try_each_write(&agent, "client");

    let begun = Instant::now();
    agent.post_ok("/v1/kv/long?ttl=1h", "");
    agent.post_ok("/v1/kv/short?ttl=2s", "");
    group[leader].kill();
    wait_for_expiry(&agent, "short");
    assert!(begun.elapsed() >= Duration::from_secs(2));

    let begun = Instant::now();
    let path = "/v1/kv/short?ttl=2s";
    repeat(path, Answer::is_true, || agent.http().post(path, b""));
    for survivor in [1, 2] {
        group[(leader + survivor) % 3].kill();
    }
    group.start_all();
    wait_for_expiry(&group[0], "short");
    assert!(begun.elapsed() >= Duration::from_secs(2));
    assert_eq!(hours(&group[0], "long"), Some(1));
    assert_eq!(hours(&group[0], "client"), None);
}

#[test]
fn a_ttl_excludes_a_lock_and_comes_back_with_a_restore() {
    let group = Group::formed(1, &["-shards=2"]);
    let server = &group[0];
    wait_for_level(server, "");
    let session = server.put_until_ok("/v1/session/create", "").json();
    let acquire = format!("acquire={}", session["ID"].as_str().unwrap());
    server.put_true(&format!("/v1/kv/locked?{acquire}"), "");
    server.post_ok("/v1/kv/long?ttl=2h", "");
    for answer in [
        server.post_any("/v1/kv/locked?ttl=1h", ""),
        server.post_any("/v1/kv/locked?expire=1h", ""),
        server.put_any(&format!("/v1/kv/long?{acquire}"), ""),
    ] {
        assert!(
            answer.status == 409 && answer.text().contains("TTL"),
            "{answer}"
        );
    }

    let ops = json!([
        {"KV": {"Verb": "set-ttl", "Key": "t/short", "TTL": "2s"}},
        {"KV": {"Verb": "cas-ttl", "Key": "t/plain", "TTL": "keep", "Index": 0}},
        {"KV": {"Verb": "append", "Key": "t/q/", "TTL": "3h"}},
    ]);
    let results = server.put_ok("/v1/txn", ops.to_string()).json();
    let appended = results["Results"][2]["KV"]["Key"].as_str().unwrap();
    let archive = server.get_ok("/v1/snapshot").body;
    server.post_ok("/v1/kv/t/plain?expire=1h", "");
    server.post_ok("/v1/kv/long?expire=0", "");
    server.put_true("/v1/kv/t/short", "");

    server.put_ok("/v1/snapshot", archive);
    let left = ["long", appended, "t/plain"].map(|key| hours(server, key));
    assert_eq!(left, [Some(2), Some(3), None]);
    wait_for_expiry(server, "t/short");
    let next = server.post_ok("/v1/kv/t/q/?append", "").json();
    assert!(next.as_str().unwrap() > appended, "{next}");
}

#[test]
fn the_new_writes_wait_for_their_feature_level() {
    let mut group = Group::new(2, &[]);
    group.start_with(&json!({"node_meta": {"curia-hold-feature-level": "9"}}));
    group.wait_for_leader();
    let add = json!([{"KV": {"Verb": "add", "Key": "a", "Delta": 1}}]).to_string();
    for server in &group.servers {
        let plain = server.put_until_true("/v1/kv/a", "1");
        assert_eq!(modify_index(&plain), None);
        let posts = ["ttl=1h", "keep-ttl", "expire=1h", "add=1", "append"];
        let posts = posts.map(|query| server.post_any(&format!("/v1/kv/a?{query}"), ""));
        for answer in posts.into_iter().chain([server.put_any("/v1/txn", &add)]) {
            let names_cause = answer.text().contains("needs feature level 10");
            assert!(answer.status == 500 && names_cause, "{answer}");
        }
    }
    for server in &mut group.servers {
        server.configure(&json!({}));
        server.put_ok("/v1/agent/reload", "");
    }
    let sum = until(200, "", || group[0].post_any("/v1/kv/a?add=1", ""));
    assert_eq!(sum.text(), "2");
}
