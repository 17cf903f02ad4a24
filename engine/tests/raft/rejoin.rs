//! Tests of servers that are started again after `leave`.

use std::{fs, thread, time::Duration};

use curia_membership::leave::RETURN_WAIT_MAX;

use crate::cluster::{
    group::Group, http::Answer, membership::Written, requests::repeat, server::Server,
};

fn leave(server: &mut Server) {
    server.put_until_ok("/v1/agent/leave", "");
    assert!(server.wait_for_exit().success());
}

fn join(server: &Server, other: &Server) -> Answer {
    server.put_any(&format!("/v1/agent/join/{}", other.server_address()), "")
}

fn wait_for_refusal(server: &Server, why: &str) {
    let refuses = |answer: &Answer| answer.status == 500 && answer.text().contains(why);
    repeat(why, refuses, || server.http().get("/v1/kv/k?stale"));
}

/// Three voters, of which the first has `-bootstrap-expect` and no `-retry-join`.
fn cluster() -> Group {
    let mut group = Group::empty();
    group.add_unjoined(&["-bootstrap-expect=3"]);
    group.add_joining(0, &[]);
    group.add_joining(0, &[]);
    group.start_all();
    group.wait_until_healthy();
    group
}

#[test]
fn a_rolling_upgrade_by_leave_never_has_fewer_than_two_voters() {
    let flags = [
        "-shards=2",
        "-set=autopilot.server_stabilization_time=1s",
        "-set=autopilot.last_contact_threshold=800ms",
        "-set=autopilot.upgrade_version_tag=build",
        "-set=raft_snapshot_threshold=10",
    ];
    let mut group = Group::formed(3, &flags);
    group.wait_until_healthy();
    let mut written = Written::default();
    written.add(&group[0], 30);
    for at in 0..3 {
        leave(&mut group[at]);
        let next = &group[(at + 1) % 3];
        let peers = next.get_until_ok("/v1/operator/raft/configuration").json();
        let servers = peers["Servers"].as_array().unwrap().iter();
        assert_eq!(
            servers.filter(|it| it["Voter"] == true).count(),
            2,
            "{peers}"
        );
        written.add(next, 2);
        group[at].set_flag("node-meta", "build:2");
        group[at].start();
    }
    group.wait_for_peers(&[0, 1, 2], &[]);
    group.wait_for_catalog(&[0, 1, 2]);
    written.check(&group);
}

#[test]
fn a_sharded_cluster_returns_after_all_its_servers_have_left_together() {
    let flags = [
        "-shards=4",
        "-set=leave_on_terminate=true",
        "-set=autopilot.server_stabilization_time=1s",
        "-set=performance.rpc_hold_timeout=2s",
    ];
    let mut group = Group::formed(3, &flags);
    group.wait_until_healthy();
    let keys = Vec::from_iter((0..16).map(|folder| format!("/v1/kv/k{folder}/x")));
    for key in &keys {
        group[0].put_through_elections(key, b"v");
    }
    for at in [group.followers(), vec![group.wait_for_leader()]].concat() {
        group[at].signal(libc::SIGTERM);
        thread::sleep(Duration::from_millis(15));
    }
    for server in &mut group.servers {
        assert!(server.wait_for_exit().success());
    }
    let have_left = group
        .servers
        .iter()
        .filter(|it| it.data.join("left.json").exists());
    assert!(have_left.count() < 3);
    group.start_all();
    group.wait_for_peers(&[0, 1, 2], &[]);
    for (server, key) in group.servers.iter().cycle().zip(&keys) {
        assert_eq!(server.get_until_ok(&format!("{key}?raw")).text(), "v");
    }
}

#[test]
fn a_server_joins_only_the_cluster_that_it_left() {
    let mut group = cluster();
    group[1].put_until_true("/v1/kv/k", "1");
    leave(&mut group[0]);
    let mut files = group[0].segments();
    files.push(group.home().join("s1/identity.json"));
    let read = || Vec::from_iter(files.iter().map(|it| fs::read(it).unwrap()));
    let kept = read();
    group[0].start();
    wait_for_refusal(&group[0], "has left its cluster");

    group.add_unjoined(&["-bootstrap"]).start();
    group[3].put_until_true("/v1/kv/k", "other");
    for (from, to) in [(0, 3), (3, 0)] {
        let answer = join(&group[from], &group[to]);
        assert!(answer.text().contains("rejoins only that one"), "{answer}");
    }
    wait_for_refusal(&group[0], "rejoins only that one");
    group.wait_for_peers(&[3], &[]);
    assert!(read() == kept, "its data has changed");

    group[0].put_until_ok(&format!("/v1/agent/join/{}", group[1].server_address()), "");
    group.wait_for_peers(&[0, 1, 2], &[]);
    assert_eq!(group[0].get_until_ok("/v1/kv/k?raw&stale").text(), "1");
}

#[test]
fn a_server_keeps_its_data_if_retry_join_names_a_rebuilt_cluster() {
    let mut group = cluster();
    group[0].put_until_true("/v1/kv/k", "1");
    group.wait_for_equal_states();
    leave(&mut group[1]);
    leave(&mut group[2]);
    group[2].wait_for_log(&format!("s2 has no vote again after {RETURN_WAIT_MAX:?}"));
    group[0].kill();
    group[0].wipe();
    group[0].set_flag("bootstrap-expect", 1);
    group[0].start();
    group[0].put_until_true("/v1/kv/k", "other");
    group[2].start();
    wait_for_refusal(&group[2], "rejoins only that one");
    group.wait_for_peers(&[0], &[]);

    let peers =
        serde_json::json!([{"id": group[2].node_id(), "address": group[2].server_address()}]);
    group[2].stop();
    fs::write(group.home().join("s3/raft/peers.json"), peers.to_string()).unwrap();
    // The second start has no `peers.json`, and must not take the server for one that has left.
    for _ in 0..2 {
        group[2].start();
        assert_eq!(group[2].get_until_ok("/v1/kv/k?raw").text(), "1");
        group[2].stop();
    }
}

#[test]
fn a_server_stays_out_if_it_must_not_rejoin_or_an_operator_removed_it() {
    let mut group = cluster();
    leave(&mut group[1]);
    group[1].set_flag("rejoin", false);
    let removal = format!(
        "/v1/operator/raft/peer?address={}",
        group[2].server_address()
    );
    let is_removed = |answer: &Answer| answer.status == 200 || answer.text().contains("not found");
    repeat("the removal", is_removed, || {
        group[0].http().delete(&removal)
    });
    wait_for_refusal(&group[2], "was removed");
    leave(&mut group[2]);
    group.start_all();
    group[1].wait_for_log("stays out because rejoin_after_leave is false");
    for at in [1, 2] {
        wait_for_refusal(&group[at], "was removed");
        let answer = join(&group[at], &group[0]);
        assert!(answer.text().contains("was removed"), "{answer}");
    }
    group.wait_for_peers(&[0], &[]);
}
