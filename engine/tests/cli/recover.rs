//! Tests `curia operator raft recover` on a cluster that has lost its quorum.

use std::{
    io::{BufRead, BufReader, Write},
    net::TcpStream,
};

use crate::{
    cli_support::{curia, finish},
    cluster::{
        PATIENCE,
        group::{Group, STEADY},
    },
};

#[test]
fn the_last_of_three_servers_recovers_with_its_data() {
    let mut group = Group::formed(3, &[]);
    group[0].put_through_elections("/v1/kv/before", b"kept");
    group.wait_for_equal_states();
    let dir = group[0].data.clone();
    let (path, file) = (dir.to_str().unwrap(), dir.join("raft/peers.json"));
    let recover = |args: &[&str]| {
        let line = [&["operator", "raft", "recover"], args].concat();
        finish(curia(&line), "")
    };
    let running = recover(&[path]);
    assert_eq!(running.code, Some(1));
    assert!(running.err.contains("is in use"), "{running:?}");

    group[1].kill();
    group[2].kill();
    group[0].stop();
    let dry = recover(&["-dry-run", path]);
    assert_eq!(dry.code, Some(0), "{dry:?}");
    assert!(dry.out.contains("must stay down"), "{dry:?}");
    assert!(!file.exists());
    let done = recover(&["-data-dir", path, "s1"]);
    assert_eq!(done.code, Some(0), "{done:?}");
    assert!(file.exists());

    group[0].start();
    group.wait_for_leader();
    assert!(!file.exists());
    group[0].put_through_elections("/v1/kv/after", b"new");
    let get = |path: &str| group[0].http().get(path).unwrap();
    assert_eq!(get("/v1/kv/before?raw").text(), "kept");
    assert_eq!(get("/v1/kv/after?raw").text(), "new");
    assert_eq!(
        get("/v1/status/peers").json(),
        serde_json::json!([group[0].server_address().to_string()])
    );
}

#[test]
fn indexes_continue_above_the_lost_writes_of_every_shard_and_watches_start_over() {
    let mut group = Group::formed(3, &["-shards=2", STEADY]);
    let keys = ["a", "b", "c", "d"].map(|it| format!("/v1/kv/{it}/k"));
    // It waits until every shard has its feature level.
    group[0].get_any("/v1/kv/?keys");
    group[0].put_through_elections(&keys[0], b"kept");
    group.wait_for_equal_states();
    group[0].stop();
    for key in keys.iter().cycle().take(80) {
        group[1].put_through_elections(key, b"lost");
    }
    let lost = (keys.each_ref()).map(|it| group[1].put_ok(it, "last").index());
    group[1].kill();
    group[2].kill();
    let dir = group[0].data.to_str().unwrap();
    let done = finish(curia(&["operator", "raft", "recover", dir]), "");
    assert_eq!(done.code, Some(0), "{done:?}");
    group[0].start();
    group.wait_for_leader();
    for (key, lost) in keys.iter().zip(lost) {
        let index = group[0].put_ok(key, "new").index();
        assert!(index > lost, "{key}: index {index} follows {lost}");
    }

    let mut watch = TcpStream::connect(group[0].http_address()).unwrap();
    watch.set_read_timeout(Some(PATIENCE)).unwrap();
    let path = format!("/v1/kv/a/?watch&index={}", lost[0]);
    write!(watch, "GET {path} HTTP/1.1\r\nHost: curia\r\n\r\n").unwrap();
    let mut lines = BufReader::new(watch).lines().map(Result::unwrap);
    let first = lines.find(|line| line.starts_with("event:"));
    assert_eq!(first.unwrap(), "event: reset");
}
