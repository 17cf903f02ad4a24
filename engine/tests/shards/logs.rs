//! Tests of a server's number of logs: when it joins, and when its executors or its `-shards` change.

use std::fs;

use serde_json::Value;

use crate::cluster::{group::Group, membership::Written, server::Server};

/// The number of logs in `identity.json`. Asserts that the directory has exactly their folders.
fn logs_of(server: &Server) -> usize {
    let identity = fs::read(server.data.join("identity.json")).unwrap();
    let identity: Value = serde_json::from_slice(&identity).unwrap();
    let logs = identity["logs"].as_array().unwrap().len();
    let folders = (0..64).filter(|log| server.data.join(format!("log-{log}")).exists());
    assert_eq!(Vec::from_iter(folders), Vec::from_iter(0..logs));
    logs
}

/// Writes and reads a key in each of up to four shards.
fn use_all_shards(server: &Server, value: &str) {
    for prefix in 0..16 {
        let path = format!("/v1/kv/{prefix}/key");
        server.put_until_true(&path, value);
        assert_eq!(server.get_until_ok(&format!("{path}?raw")).text(), value);
    }
}

#[test]
fn a_joining_server_takes_its_logs_from_the_clusters_shards() {
    let mut group = Group::healthy(1, &["-shards=3", "-executors=3"]);
    let mut written = Written::default();
    written.add(&group[0], 20);
    group.add_joining(0, &["-executors=2"]).start();
    group.add_joining(0, &["-executors=4", "-shards=4"]).start();
    group.wait_for_peers(&[0, 1, 2], &[]);
    assert_eq!([1, 2].map(|at| logs_of(&group[at])), [2, 3]);
    group[2].wait_for_log(
        "-shards=4 has no effect, because the cluster was bootstrapped with -shards=3",
    );
    assert!(!group[1].log_text().contains("has no effect"));
    written.check(&group);

    // Without the first server, each shard needs the logs and the connections of both others.
    group[0].get_until_ok("/v1/operator/autopilot/may-stop?node=s1");
    group[0].stop();
    use_all_shards(&group[1], "joined");
    group[1].kill();
    group[1].start();
    use_all_shards(&group[2], "restarted");
}

#[test]
fn a_directory_without_a_cluster_keeps_nothing_of_an_interrupted_join() {
    let mut group = Group::healthy(1, &["-shards=2", "-executors=2"]);
    let server = group.add_unjoined(&["-shards=4", "-executors=4"]);
    server.start();
    server.wait_for_log("no cluster yet");
    server.kill();
    for log in [0, 1, 3] {
        let folder = server.data.join(format!("log-{log}"));
        fs::create_dir(&folder).unwrap();
        fs::write(folder.join("partial"), "x").unwrap();
    }
    let seed = group[0].server_address();
    group[1].set_flag("retry-join", seed);
    group[1].set_flag("executors", 3);
    group[1].start();
    group[1].wait_for_log("serving: ");
    assert_eq!(logs_of(&group[1]), 2);
    assert!(!group[1].data.join("log-1/partial").exists());
    use_all_shards(&group[1], "joined");
}

#[test]
fn a_server_that_has_left_gets_new_logs_when_it_joins_again() {
    let mut group = Group::healthy(1, &["-shards=3", "-executors=3"]);
    let flags = [
        "-executors=3",
        "-read-replica",
        "-set=leave_on_terminate=true",
    ];
    group.add_joining(0, &flags).start();
    for executors in [1, 2] {
        group.wait_for_peers(&[0], &[1]);
        group[1].stop();
        group[1].set_flag("executors", executors);
        group[1].start();
        use_all_shards(&group[1], "rejoined");
        assert_eq!(logs_of(&group[1]), executors);
    }
}

#[test]
fn a_server_starts_with_fewer_or_more_executors_and_says_what_has_no_effect() {
    let mut group = Group::formed(1, &["-shards=4", "-executors=2"]);
    let mut written = Written::default();
    written.add(&group[0], 20);
    for (flag, value, warning) in [
        ("executors", 1, "starting 2 executors although -executors=1"),
        ("executors", 3, "runs 4 shards on 2 of its 3 executors"),
        ("shards", 8, "-shards=8 has no effect"),
    ] {
        assert!(!group[0].log_text().contains(warning));
        group[0].stop();
        group[0].set_flag(flag, value);
        group[0].start();
        group[0].wait_for_log(warning);
        written.add(&group[0], 20);
        written.check(&group);
        assert_eq!(logs_of(&group[0]), 2);
    }
}
