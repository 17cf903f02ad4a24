//! Tests of servers that join, leave, are replaced, move and recover from the loss of a quorum.

use std::{fs, process::Command};

use serde_json::json;

use super::cluster_events::{EVENTS, event};
use crate::{
    cli_support::{Outcome, curia, finish},
    cluster::{
        check,
        group::{Group, STEADY},
        load::{Fate, Load},
        membership::Written,
        server::Server,
        wait_for,
    },
};

/// Serf's statuses in the list of members.
const ALIVE: u64 = 1;
const LEFT: u64 = 3;

/// Keeps no log behind frequent snapshots, so that a new server needs a snapshot.
const SHORT_LOG: [&str; 3] = [
    "-set=raft_snapshot_threshold=20",
    "-set=raft_snapshot_interval=50ms",
    "-set=raft_trailing_logs=0",
];

/// Runs a command against `server`.
fn run(server: &Server, line: &str) -> Outcome {
    let mut command = curia(&line.split(' ').collect::<Vec<_>>());
    command.env("CONSUL_HTTP_ADDR", server.http_address().to_string());
    finish(command, "")
}

/// Runs a command until no election or timeout interrupts it. Returns its outcome, and whether it was repeated.
fn run_through_elections(server: &Server, line: &str) -> (Outcome, bool) {
    let mut repeated = false;
    wait_for(line, || {
        let outcome = run(server, line);
        let causes = [
            "leadership lost",
            "No cluster leader",
            "was elected instead",
            "it did not take over in time",
        ];
        if causes.iter().any(|cause| outcome.err.contains(cause)) {
            repeated = true;
            return Err(outcome.err);
        }
        Ok((outcome, repeated))
    })
}

#[track_caller]
fn succeeds(server: &Server, line: &str) {
    let (outcome, repeated) = run_through_elections(server, line);
    // An interrupted removal may have been committed.
    let was_done = repeated && outcome.err.contains("was not found");
    assert!(outcome.code == Some(0) || was_done, "{line}: {outcome:?}");
}

#[track_caller]
fn is_refused(server: &Server, line: &str, why: &str) {
    let (outcome, _) = run_through_elections(server, line);
    let refused = outcome.code == Some(1) && outcome.err.contains(why);
    assert!(refused, "{line}: {outcome:?}");
}

fn remove_peer(server: &Server) -> String {
    let address = server.server_address();
    format!("operator raft remove-peer -address={address}")
}

fn transfer_leader(to: &Server) -> String {
    format!("operator raft transfer-leader -id={}", to.node_id())
}

/// Transfers leadership to the server at `to`. A stray election may move it on, so it is tried three times.
fn make_leader(group: &Group, to: usize) {
    let leads = |_| {
        succeeds(&group[0], &transfer_leader(&group[to]));
        group.wait_for_leader() == to
    };
    assert!((0..3).any(leads), "{} does not lead", group[to].name);
}

fn leave(server: &mut Server) {
    succeeds(server, "leave");
    let status = server.wait_for_exit();
    assert!(status.success(), "{}: {status}", server.name);
}

/// Waits until `server` refuses reads for this reason, and asserts that it refuses a write too.
fn serves_nothing(server: &Server, why: &str) {
    wait_for(&format!("{} refuses", server.name), || {
        let read = server.http().get("/v1/kv/written/0000?stale");
        let read = read.map_err(|why| format!("{why:?}"))?;
        check(read.status == 500 && read.text().contains(why), || {
            format!("{} {}", read.status, read.text())
        })
    });
    let write = server.http().put("/v1/kv/refused", b"1").unwrap();
    let refused = write.status == 500 && write.text().contains(why);
    assert!(refused, "{} {}", write.status, write.text());
}

#[test]
fn a_cluster_grows_from_one_server_and_shrinks_to_one() {
    let (mut group, mut written) = (Group::empty(), Written::default());
    let first = [&["-bootstrap"], &SHORT_LOG[..]].concat();
    group.add_unjoined(&first).start();
    written.add(&group[0], 50);
    wait_for("a snapshot", || {
        let snapshots = group[0].snapshots();
        let is_complete = snapshots.iter().any(|name| !name.contains("tmp"));
        check(is_complete, || format!("{snapshots:?}"))
    });
    grow(&mut group, &mut written);
    remove_the_leader(&mut group, &mut written);

    leave(&mut group[4]);
    make_leader(&group, 3);
    leave(&mut group[3]);
    group.wait_for_peers(&[0, 2], &[]);
    written.add(&group[2], 2);
    leave(&mut group[2]);
    group.wait_for_peers(&[0], &[]);
    group.wait_for_catalog(&[0]);
    is_refused(&group[0], &remove_peer(&group[0]), "it is the only voter");

    // The only member keeps its data when it leaves.
    leave(&mut group[0]);
    group[0].start();
    written.add(&group[0], 2);
    group.wait_for_peers(&[0], &[]);
    written.check(&group);
}

/// Adds three voters, each in another way, and a read replica.
fn grow(group: &mut Group, written: &mut Written) {
    group.add_joining(0, &[]).start();
    group.add_unjoined(&[]).start();
    group.add_unjoined(&[]).start();
    group.wait_for_peers(&[0, 1], &[]);
    group[1].wait_for_log("installed the leader's snapshot");

    for (asked, named) in [(2, 1), (1, 3)] {
        group[asked.max(named)].wait_for_log("no cluster yet");
        succeeds(&group[asked], &format!("join {}", group[named].ip));
    }
    group.add_joining(0, &["-read-replica"]).start();
    group.wait_for_peers(&[0, 1, 2, 3], &[4]);
    for (observer, added) in [(0, 1), (0, 2), (0, 3), (1, 2), (1, 3)] {
        group[observer].wait_for_event("added", &group[added]);
        group[observer].wait_for_event("promoted", &group[added]);
    }
    group.wait_for_catalog(&[0, 1, 2, 3, 4]);
    group[2].wait_for_members(&["s1", "s2", "s3", "s4", "s5"].map(|name| (name, ALIVE)));

    written.add(&group[4], 2);
    written.check(group);
    let replicas = json!([group[4].node_id()]);
    group[0].wait_for_autopilot("a read replica", |state| state["ReadReplicas"] == replicas);
    is_refused(&group[0], &transfer_leader(&group[4]), "it is not a voter");
}

/// Removes `s2` while it leads. It keeps running, and stays out after a restart.
fn remove_the_leader(group: &mut Group, written: &mut Written) {
    const REMOVED: &str = "this server was removed from the cluster";
    make_leader(group, 1);
    succeeds(&group[2], &remove_peer(&group[1]));
    serves_nothing(&group[1], REMOVED);
    for observer in [0, 2, 3, 4] {
        group[observer].wait_for_event("removed", &group[1]);
    }
    group[1].stop();
    group[1].start();
    serves_nothing(&group[1], REMOVED);
    written.add(&group[0], 2);
    group.wait_for_peers(&[0, 2, 3], &[4]);
    group.wait_for_catalog(&[0, 2, 3, 4]);
    let status = |name| (name, if name == "s2" { LEFT } else { ALIVE });
    group[3].wait_for_members(&["s1", "s2", "s3", "s4", "s5"].map(status));
    group[1].stop();
    written.check(group);
}

#[test]
fn with_a_dead_voter_only_that_voter_can_be_removed() {
    let (mut group, mut written) = (Group::healthy(3, &[]), Written::default());
    written.add(&group[0], 5);
    let may_stop = |server: &Server, code| {
        wait_for("the verdict of may-stop", || {
            let verdict = run(server, "operator autopilot may-stop s2");
            check(verdict.code == Some(code), || format!("{verdict:?}"))?;
            Ok(verdict.out)
        })
    };
    may_stop(&group[0], 0);

    group[2].kill();
    group.wait_for_leader();
    for line in [&remove_peer(&group[1]), "leave"] {
        is_refused(&group[1], line, "the cluster would lose its quorum");
    }
    let verdict = may_stop(&group[0], 2);
    assert!(verdict.contains("s3"), "{verdict}");
    succeeds(&group[0], "force-leave s2");
    is_refused(&group[0], "force-leave s9", "No node found with name 's9'");
    written.add(&group[1], 2);
    group.wait_for_peers(&[0, 1, 2], &[]);

    succeeds(&group[0], "force-leave s3");
    group.wait_for_peers(&[0, 1], &[]);
    group.wait_for_catalog(&[0, 1]);
    group[1].wait_for_members(&[("s1", ALIVE), ("s2", ALIVE), ("s3", LEFT)]);
    succeeds(&group[0], "force-leave -prune s3");
    group[1].wait_for_members(&[("s1", ALIVE), ("s2", ALIVE)]);

    // It was down during its removal, and learns of it from the members.
    group[2].start();
    serves_nothing(&group[2], "this server was removed from the cluster");
    group[2].stop();
    written.add(&group[0], 2);
    written.check(&group);
}

/// Kills, wipes and starts the server at `at`, and waits until the server at `observer` has seen it replaced.
fn wipe_and_replace(group: &mut Group, at: usize, observer: usize) {
    group[at].kill();
    group[at].wipe();
    group[at].start();
    group[observer].wait_for_event("removed", &group[at]);
}

#[test]
fn a_wiped_server_returns_with_a_new_or_the_same_node_id() {
    let (mut group, mut written) = (Group::healthy(3, &[]), Written::default());
    written.add(&group[0], 5);
    for (at, keeps_id) in [(1, false), (2, true)] {
        let id = group[at].node_id();
        if keeps_id {
            group[at].set_flag("node-id", &id);
        }
        wipe_and_replace(&mut group, at, 0);
        group.wait_for_peers(&[0, 1, 2], &[]);
        assert_eq!(group[at].node_id() == id, keeps_id);
        if !keeps_id {
            let replaced = event(&group[0], "join", "has replaced its former instance");
            assert_eq!(replaced["Node"], *group[at].name);
            let all = group[0].get_ok(EVENTS).text();
            assert!(!all.contains("left or was removed"), "{all}");
        }
        group.wait_for_catalog(&[0, 1, 2]);
        group[0].wait_for_members(&["s1", "s2", "s3"].map(|name| (name, ALIVE)));
        written.add(&group[at], 2);
        // It has dialled its earlier incarnation, and reached itself.
        assert!(!group[at].log_text().contains("data directory copied"));
    }
    // The two replacements are a quorum, and have all the data.
    group[0].stop();
    written.add(&group[1], 2);
    written.check(&group);
}

#[test]
fn the_name_and_the_data_directory_of_a_running_member_are_refused() {
    let (mut group, mut written) = (Group::healthy(3, &[]), Written::default());
    written.add(&group[0], 5);

    group.add_joining(0, &["-node=s2"]).start();
    serves_nothing(&group[3], "has the same name or node id");
    group[3].stop();

    group.add_joining(0, &[]);
    group[2].stop();
    let mut copy = Command::new("cp");
    copy.arg("-a").args([&group[2].data, &group[4].data]);
    assert!(copy.status().unwrap().success());
    group[2].start();
    written.add(&group[2], 2);
    let (status, said) = group[4].run_to_its_end();
    let why = format!(
        "it belongs to server s3 at {}, which is running",
        group[2].server_address()
    );
    assert!(!status.success() && said.contains(&why), "{status}: {said}");

    written.add(&group[2], 2);
    group.wait_for_peers(&[0, 1, 2], &[]);
    group.wait_for_catalog(&[0, 1, 2]);
    written.check(&group);
}

#[test]
fn one_server_and_then_all_servers_return_at_new_addresses() {
    let (mut group, mut written) = (Group::healthy(3, &[]), Written::default());
    written.add(&group[0], 5);

    let ip = group.ip(3);
    group[2].stop();
    group[2].rename("renamed");
    group[2].move_to(ip);
    group[2].start();
    group.wait_for_peers(&[0, 1, 2], &[]);
    for observer in [0, 1] {
        group[observer].wait_for_event("updated", &group[2]);
    }
    group.wait_for_catalog(&[0, 1, 2]);
    written.add(&group[2], 2);

    // The first takes the address of the second, which is the only one that all of them are given.
    let ips = [1, 4, 5].map(|at| group.ip(at));
    for (server, ip) in group.servers.iter_mut().zip(ips) {
        server.kill();
        server.move_to(ip);
        server.set_flag("retry-join", ips[0]);
    }
    group.start_all();
    group.wait_for_peers(&[0, 1, 2], &[]);
    group.wait_for_catalog(&[0, 1, 2]);
    written.add(&group[1], 2);
    written.check(&group);
}

#[test]
fn bootstrap_expect_on_one_server_forms_a_cluster_that_others_leave_and_rejoin() {
    let (mut group, mut written) = (Group::empty(), Written::default());
    group.add_unjoined(&["-bootstrap-expect=3"]);
    group.add_joining(0, &[]);
    group.add_joining(0, &["-set=leave_on_terminate=true"]);
    group.start_all();
    group.wait_for_peers(&[0, 1, 2], &[]);
    group.wait_until_healthy();
    written.add(&group[2], 5);

    let id = group[2].node_id();
    group[2].stop();
    let said = group[2].log_text();
    assert!(said.contains("has left the cluster; its next start joins again"));
    assert!(!said.contains("to add it again"), "{said}");
    group.wait_for_peers(&[0, 1], &[]);
    group.wait_for_catalog(&[0, 1]);
    group[0].wait_for_members(&[("s1", ALIVE), ("s2", ALIVE), ("s3", LEFT)]);
    written.add(&group[1], 2);

    group[2].start();
    group.wait_for_peers(&[0, 1, 2], &[]);
    assert_eq!(group[2].node_id(), id);
    group.wait_for_catalog(&[0, 1, 2]);
    group[0].wait_for_members(&["s1", "s2", "s3"].map(|name| (name, ALIVE)));
    written.add(&group[2], 2);
    written.check(&group);
}

#[test]
fn sigterm_of_the_leader_fails_no_write_through_a_follower() {
    let mut group = Group::healthy(3, &[STEADY]);
    let leader = group.wait_for_leader();
    let followers = [1, 2].map(|step| group[(leader + step) % 3].http_address());
    let load = Load::start(&followers, 4, 100);
    load.wait_for_more(50);
    group[leader].stop();
    load.wait_for_more(50);
    let history = load.finish();
    let failed = [Fate::Unknown, Fate::Refused].map(|fate| history.count(fate));
    assert_eq!(
        failed,
        [0, 0],
        "writes with an unknown outcome, and refused"
    );
    group.wait_for_peers(&[0, 1, 2], &[]);
    history.check(&group.wait_for_equal_states());
}

#[test]
fn two_shards_follow_an_addition_a_replacement_and_removals() {
    const SHARDS: [&str; 2] = ["-shards=2", "-executors=2"];
    let mut group = Group::healthy(3, &SHARDS);
    let load = Load::start(&[group[2].http_address()], 4, 100);
    load.wait_for_more(20);

    group.add_joining(2, &SHARDS).start();
    group.wait_for_peers(&[0, 1, 2, 3], &[]);
    wipe_and_replace(&mut group, 1, 2);
    group.wait_for_peers(&[0, 1, 2, 3], &[]);
    load.wait_for_more(20);
    leave(&mut group[0]);
    load.wait_for_more(20);
    let history = load.finish();

    // Only servers that have joined remain, so each shard must have moved its data and its votes.
    succeeds(&group[3], &remove_peer(&group[2]));
    group.wait_for_peers(&[1, 3], &[]);
    leave(&mut group[1]);
    group[2].stop();
    group.wait_for_peers(&[3], &[]);
    group.wait_for_catalog(&[3]);
    group[3].kill();
    group[3].start();
    history.check_in_shards(&group.wait_for_equal_rows(&history.prefixes()));
}

#[test]
fn peers_json_recovers_two_survivors_of_five_with_the_longer_log() {
    let (mut group, mut written) = (Group::healthy(5, &[]), Written::default());
    let (short, long, left_out) = (0, 1, 2);
    let entry = |at: usize| {
        let address = group[at].server_address().to_string();
        json!({ "id": group[at].node_id(), "address": address, "non_voter": false })
    };
    let survivors = json!([entry(short), entry(long)]);
    written.add(&group[short], 5);
    group[short].stop();
    written.add(&group[long], 5);
    written.check(&group);
    for at in 1..5 {
        group[at].kill();
    }

    let mut mistaken = survivors.clone();
    mistaken[1]["id"] = json!("00000000-0000-4000-8000-000000000001");
    let file = write_peers_file(&group[short], &mistaken);
    let before = stored(&group[short]);
    let (status, said) = group[short].run_to_its_end();
    let why = "is not in this server's peer set";
    assert!(!status.success() && said.contains(why), "{status}: {said}");
    assert!(stored(&group[short]) == before, "the data was changed");
    assert!(file.exists());

    for at in [short, long] {
        write_peers_file(&group[at], &survivors);
    }
    group[short].start();
    group[short].wait_for_log("waiting for server s2");
    let text = "outage recovery: waiting for server s2";
    super::status::wait_for_command(&group[short], "", 2, text);
    assert!(!file.exists());
    group[long].start();
    group.wait_for_peers(&[short, long], &[]);
    group.wait_for_catalog(&[short, long]);
    written.check(&group);

    group[left_out].start();
    group[left_out].wait_for_log("recovery epoch");
    written.add(&group[short], 2);
    assert_eq!(group[left_out].document("/v1/status/leader"), Ok(json!("")));
    group.wait_for_peers(&[short, long], &[]);

    group[left_out].kill();
    group[left_out].wipe();
    group[left_out].start();
    group.wait_for_peers(&[short, long, left_out], &[]);
    written.check(&group);
}

fn write_peers_file(server: &Server, peers: &serde_json::Value) -> std::path::PathBuf {
    let file = server.data.join("raft/peers.json");
    fs::write(&file, peers.to_string()).unwrap();
    file
}

/// The contents of a stopped server's log and identity.
fn stored(server: &Server) -> Vec<Vec<u8>> {
    let files = server.segments().into_iter();
    let files = files.chain([server.data.join("identity.json")]);
    files.map(|file| fs::read(file).unwrap()).collect()
}
