//! Tests of surprising Consul behaviour that clients depend on, on a real server.
//!
//! The reaping of tombstones takes a quarter of an hour, so `engine/raft/shard/src/leader_tasks` tests it with a
//! simulated clock.

use std::time::{Duration, Instant};

use serde_json::json;

use crate::cluster::{
    group::Group,
    http::Answer,
    requests::{repeat, until},
    server::Server,
};

/// A session of the server's own node, once its health is known.
fn session(server: &Server, body: &str) -> String {
    let answer = server.put_until_ok("/v1/session/create", body);
    answer.json()["ID"].as_str().expect("an id").to_owned()
}

/// As in Consul, a session lasts two TTLs. The upper bound of 2.2 needs a simulated clock, so
/// `engine/raft/shard/src/leader_tasks/tests/cadence.rs` tests it.
#[test]
fn a_session_lasts_two_ttls_and_a_renewal_moves_no_index() {
    let group = Group::formed(1, &[]);
    let server = &group[0];
    let id = session(server, r#"{"TTL":"10s"}"#);
    let list = server.get_any("/v1/session/list");
    let since = Instant::now();
    let renewed = server.put_any(&format!("/v1/session/renew/{id}"), "");
    assert_eq!(renewed.json()[0]["ID"], json!(id));
    let after = server.get_any("/v1/session/list");
    assert_eq!(
        after.header("x-consul-index"),
        list.header("x-consul-index")
    );
    assert_eq!(after.json(), list.json());
    let index = list.header("x-consul-index");
    let path = format!("/v1/session/info/{id}?index={index}&wait=10m");
    assert_eq!(server.get_ok(&path).json(), json!([]));
    let lived = since.elapsed();
    assert!(
        lived >= Duration::from_secs(20),
        "it ended {lived:?} after its renewal"
    );
    let gone = server.put_any(&format!("/v1/session/renew/{id}"), "");
    assert_eq!(gone.status, 404);
    assert_eq!(gone.text(), format!("Session id '{id}' not found"));
}

#[test]
fn a_lock_in_its_delay_is_false_and_no_error() {
    let group = Group::formed(1, &[]);
    let server = &group[0];
    let a = session(server, "{}");
    let b = session(server, "{}");
    let info = server.get_ok(&format!("/v1/session/info/{a}")).json();
    assert_eq!(info[0]["LockDelay"], 15_000_000_000u64);
    server.put_true(&format!("/v1/kv/k?acquire={a}"), "");
    server.put_true(&format!("/v1/session/destroy/{a}"), "");
    let delayed = server.put_any(&format!("/v1/kv/k?acquire={b}"), "");
    assert_eq!((delayed.status, &*delayed.text()), (200, "false"));
    let in_txn = json!([{"KV": {"Verb": "lock", "Key": "k", "Session": b}}]);
    let in_txn = server.put_any("/v1/txn", in_txn.to_string());
    assert_eq!(in_txn.status, 409);
    let what = &in_txn.json()["Errors"][0]["What"];
    assert_eq!(what, "failed to lock key \"k\" due to lock delay");
    // Without a delay the next may have it at once.
    let c = session(server, r#"{"LockDelay":"0s"}"#);
    server.put_true(&format!("/v1/kv/free?acquire={c}"), "");
    server.put_true(&format!("/v1/session/destroy/{c}"), "");
    server.put_true(&format!("/v1/kv/free?acquire={b}"), "");
}

#[test]
fn an_archive_is_a_compressed_tar_of_three_files() {
    let group = Group::formed(1, &[]);
    let archive = group[0].get_ok("/v1/snapshot");
    assert_eq!(archive.header("content-type"), "application/x-gzip");
    let mut tar = tar::Archive::new(flate2::read::GzDecoder::new(&archive.body[..]));
    let files = tar.entries().unwrap().map(Result::unwrap);
    let mut names = Vec::from_iter(files.map(|file| file.path().unwrap().display().to_string()));
    names.sort();
    assert_eq!(names, ["SHA256SUMS", "meta.json", "state.bin"]);
}

#[test]
fn leadership_lost_while_committing_is_not_known_to_have_failed() {
    let mut group = Group::formed(2, &["-set=performance.raft_multiplier=1"]);
    let leader = group.wait_for_leader();
    group[1 - leader].pause();
    let lost = group[leader].put_any("/v1/kv/k", "v");
    let said = "raft apply failed: leadership lost while committing log";
    assert_eq!((lost.status, &*lost.text()), (500, said));
    group[1 - leader].resume();
    // It may have been written all the same.
    let is_decided = |row: &Answer| matches!(row.status, 200 | 404);
    repeat("the key", is_decided, || {
        group[leader].http().get("/v1/kv/k")
    });
}

#[test]
fn autopilots_health_is_429_while_a_server_is_unhealthy() {
    let mut group = Group::formed(3, &[]);
    let leader = group.wait_for_leader();
    let health = |group: &Group| group[leader].get_any("/v1/operator/autopilot/health");
    let all = until(200, "", || health(&group)).json();
    assert_eq!(all["Healthy"], true);
    assert_eq!(all["FailureTolerance"], 1);
    assert_eq!(all["Servers"].as_array().map(Vec::len), Some(3));
    group[(leader + 1) % 3].kill();
    let rest = until(429, "", || health(&group)).json();
    assert_eq!(rest["Healthy"], false);
    assert_eq!(rest["FailureTolerance"], 0);
    // With a longer threshold, no server is unhealthy.
    let config = json!({"LastContactThreshold": "1h"}).to_string();
    group[leader].put_true("/v1/operator/autopilot/configuration", config);
    assert_eq!(health(&group).status, 200);
}
