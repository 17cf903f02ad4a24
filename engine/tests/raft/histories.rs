//! Tests of copied data directories, forked logs and partial recoveries, and of the members shown meanwhile.

mod mistakes;
mod outdated;

use std::{fs, path::Path, process::Command};

use crate::{
    cli_support::{Outcome, curia, finish},
    cluster::{check, group::Group, membership::Written, server::Server, wait_for},
};

/// Serf's statuses in the list of members.
const ALIVE: u64 = 1;
const FAILED: u64 = 4;

fn copy(from: &Path, to: &Path) {
    let status = Command::new("cp").arg("-a").args([from, to]).status();
    assert!(status.unwrap().success());
}

fn recover(server: &Server, args: &[&str]) -> Outcome {
    let dir = format!("-data-dir={}", server.data.display());
    finish(
        curia(&[&["operator", "raft", "recover", &dir], args].concat()),
        "",
    )
}

/// Has `server` join `other`, and returns the status and the text of the answer.
fn join(server: &Server, other: &Server) -> (u16, String) {
    let path = format!("/v1/agent/join/{}", other.server_address());
    let answer = server.http().put(&path, b"").unwrap();
    (answer.status, answer.text())
}

#[track_caller]
fn refuses_to_run(server: &mut Server, why: &str) {
    let (status, said) = server.run_to_its_end();
    assert!(!status.success() && said.contains(why), "{status}: {said}");
}

#[test]
fn a_copy_of_a_lone_server_is_refused_and_cannot_be_joined() {
    const RUNNING: &str = "it belongs to server s1";
    let (mut group, mut written) = (Group::empty(), Written::default());
    group.add_unjoined(&["-bootstrap"]).start();
    group.add_unjoined(&[]);
    written.add(&group[0], 1);
    group[0].stop();
    copy(&group[0].data, &group[1].data);
    group[0].start();
    written.add(&group[0], 1);
    refuses_to_run(&mut group[1], RUNNING);

    // While the original is down, the copy cannot be told from a server that has moved.
    group[0].stop();
    group[1].start();
    group[1].wait_for_event("updated", &group[1]);
    group[0].start();
    written.add(&group[0], 1);
    let (status, why) = join(&group[0], &group[1]);
    assert!(status == 500 && why.contains("is a copy"), "{status} {why}");
    assert_eq!(join(&group[0], &group[0]).0, 200);

    group[1].stop();
    let seed = group[0].server_address();
    group[1].set_flag("retry-join", seed);
    refuses_to_run(&mut group[1], RUNNING);
    written.check(&group);
}

#[test]
fn a_server_on_a_copy_waits_for_the_voter_that_has_its_forgotten_write() {
    let mut group = Group::healthy(3, &["-shards=2", "-executors=2"]);
    let (ahead, copied, absent, backup) = (0, 1, 2, group.home().join("backup"));
    group[absent].kill();
    group[copied].kill();
    copy(&group[copied].data, &backup);
    let origins =
        |data: &Path| ["origin-0", "origin-1"].map(|name| fs::read(data.join(name)).unwrap());
    let copied_origins = origins(&backup);
    group[copied].start();
    let mut written = Written::default();
    written.add(&group[ahead], 3);
    group[copied].kill();
    group[ahead].kill();

    group[copied].wipe();
    fs::rename(&backup, &group[copied].data).unwrap();
    group[absent].start();
    // A restart does not end the wait.
    group[copied].start();
    group[copied].wait_for_log("the data directory is a copy");
    group[copied].kill();
    group[copied].start();
    group[copied].wait_for_log("copy of its data directory, and waits for s1;");
    assert_eq!(group[absent].document("/v1/status/leader").unwrap(), "");

    group[ahead].start();
    group.wait_for_leader();
    written.check(&group);
    wait_for("new origins", || {
        let found = origins(&group[copied].data);
        check(
            (0..2).all(|log| found[log] != copied_origins[log]),
            String::new,
        )
    });
}

#[test]
fn a_backup_that_is_written_over_the_files_is_noticed() {
    const NOTICED: &str = "the data directory is a copy";
    let mut group = Group::healthy(3, &[]);
    let origin = |data: &Path| fs::read(data.join("origin-0")).unwrap();
    let backups = [0, 1, 2].map(|at| group.home().join(format!("backup-{at}")));
    let write_back = |at: usize, server: &Server| copy(&backups[at].join("."), &server.data);
    let back_up = |at: usize, server: &mut Server| {
        server.pause();
        copy(&server.data, &backups[at]);
        server.signal(libc::SIGCONT);
    };

    // After a clean stop.
    back_up(0, &mut group[0]);
    group[0].stop();
    write_back(0, &group[0]);

    // After a crash, and before a clean stop.
    for at in [1, 2] {
        back_up(at, &mut group[at]);
    }
    for at in [1, 2] {
        wait_for("a new origin", || {
            check(origin(&group[at].data) != origin(&backups[at]), String::new)
        });
    }
    group[1].kill();
    write_back(1, &group[1]);
    fs::write(group[2].data.join("origin-0"), origin(&backups[2])).unwrap();
    group[2].stop();

    for server in &mut group.servers {
        server.start();
        server.wait_for_log(NOTICED);
    }
}

#[test]
fn a_server_that_cannot_renew_its_origin_fails() {
    let mut group = Group::formed(1, &[]);
    let obstacle = group[0].data.join("origin-0.tmp");
    wait_for("an obstacle", || {
        fs::create_dir(&obstacle).map_err(|error| error.to_string())
    });
    group[0].signal(libc::SIGTERM);
    assert!(!group[0].wait_for_exit().success());
    refuses_to_run(&mut group[0], "needs that file to notice a copy");
}

#[test]
fn a_cluster_whose_directories_were_all_copied_elects_a_leader() {
    let (mut group, mut written) = (Group::healthy(3, &[]), Written::default());
    written.add(&group[0], 3);
    let moved = group.home().join("moved");
    for server in &mut group.servers {
        server.kill();
        copy(&server.data, &moved);
        server.wipe();
        fs::rename(&moved, &server.data).unwrap();
    }
    (0..2).for_each(|at| group[at].start());
    let text = "server-waiting s2: it runs on a copy of its data directory, and waits for an answer from s3";
    super::status::wait_for_command(&group[0], "", 2, text);
    group[2].start();
    written.add(&group[0], 1);
    written.check(&group);
    group[0].wait_for_log("the data directory is a copy");
}

#[test]
fn a_server_with_a_forked_log_stops_and_keeps_its_data() {
    const FORKED: &str = "the log has forked";
    let mut group = Group::healthy(3, &[]);
    let (ahead, copied, absent, backup) = (0, 1, 2, group.home().join("backup"));
    group[absent].kill();
    group[copied].kill();
    copy(&group[copied].data, &backup);
    // As on a snapshot of the whole disk, the server cannot notice the copy.
    fs::remove_file(backup.join("origin-0")).unwrap();
    group[copied].start();
    let mut forgotten = Written::default();
    forgotten.add(&group[ahead], 10);
    forgotten.check(&group);
    // The commit index reaches the disk with the next entry.
    forgotten.add(&group[ahead], 1);
    let forgotten_term = group[ahead].term();
    group[copied].kill();
    group[ahead].kill();

    group[copied].wipe();
    fs::rename(&backup, &group[copied].data).unwrap();
    group[copied].start();
    group[absent].start();
    Written::default().add(&group[absent], 3);
    // Otherwise `ahead` could win an election, and the other two would be the ones that stop.
    let mut restarts = 0;
    while group[absent].term() <= forgotten_term {
        restarts += 1;
        assert!(
            restarts <= forgotten_term,
            "a restart did not raise the term"
        );
        for server in [copied, absent] {
            group[server].kill();
            group[server].start();
        }
        Written::default().add(&group[absent], 3);
    }
    refuses_to_run(&mut group[ahead], FORKED);
    group[copied].wait_for_autopilot("no tolerance", |state| {
        state["Healthy"] == false && state["FailureTolerance"] == 0
    });

    let refused = recover(&group[ahead], &[]);
    assert!(
        refused.code == Some(1) && refused.err.contains("are running"),
        "{refused:?}"
    );
    assert_eq!(recover(&group[ahead], &["-dry-run"]).code, Some(0));
    group[copied].kill();
    group[absent].kill();
    // It needs no leader to remember the fork.
    refuses_to_run(&mut group[ahead], FORKED);
    assert_eq!(recover(&group[ahead], &[]).code, Some(0));
    group[ahead].start();
    let last = wait_for("the kept data", || {
        group[ahead].document("/v1/kv/written/0009")
    });
    assert_eq!(last[0]["Key"], "written/0009");
    assert!(!group[ahead].data.join("forked").exists());
}

#[test]
fn an_outage_shows_the_failed_servers_and_a_survivor_is_told_to_recover() {
    let key = "-set=encrypt=pUqJrVyVRj5jsiYEkM/tFQYfWyJIv4s3XkvDwy7Cu5s=";
    let (mut group, mut written) = (Group::healthy(3, &[key]), Written::default());
    written.add(&group[0], 2);
    let mut listed = wait_for("the servers", || {
        group[0].document("/v1/operator/raft/configuration")
    });
    group[1].kill();
    // Servers that demand the cluster key count as running.
    let refused = recover(&group[1], &[]);
    assert!(refused.err.contains("are running"), "{refused:?}");
    group[2].kill();
    group[0].wait_for_members(&[("s1", ALIVE), ("s2", FAILED), ("s3", FAILED)]);

    group[0].kill();
    let servers = listed["Servers"].as_array_mut().unwrap();
    servers.retain(|server| server["Node"] != "s3");
    let file = group[0].data.join("raft/peers.json");
    fs::write(file, format!("\u{feff}{listed:#}")).unwrap();
    group[0].start();
    group[1].start();
    for at in [0, 1] {
        group[at].wait_for_log("Keep the data of s2: stop it, run `curia operator raft recover");
    }
    group[1].stop();
    assert_eq!(recover(&group[1], &["s1", "s2"]).code, Some(0));
    group[1].start();
    group.wait_for_peers(&[0, 1], &[]);
    written.check(&group);
}

#[test]
fn both_sides_list_each_other_when_a_join_returns() {
    let mut group = Group::empty();
    group.add_unjoined(&["-bootstrap"]);
    group.add_unjoined(&[]);
    group.add_unjoined(&[]);
    group.add_unjoined(&["-bootstrap-expect=3"]);
    group.add_unjoined(&["-bootstrap-expect=3"]);
    group.add_unjoined(&[]).flags.retain(|it| it != "-server");
    group.start_all();
    group[0].wait_for_autopilot("a cluster", |state| {
        state["FeatureLevel"].as_u64() >= Some(3)
    });
    for (asked, named) in [(0, 1), (2, 0), (3, 4), (5, 0)] {
        group[asked].node_id();
        group[named].node_id();
        assert_eq!(join(&group[asked], &group[named]), (200, String::new()));
        for (at, other) in [(named, asked), (asked, named)] {
            let members = group[at].document("/v1/agent/members").unwrap();
            let mut rows = members.as_array().unwrap().iter();
            let is_listed = rows.any(|row| row["Name"] == *group[other].name);
            assert!(
                is_listed,
                "{asked} has joined {named}, and {at} shows {members}"
            );
        }
    }
    wait_for("the gauge of clients", || {
        let clients = group[0].metric("consul.members.clients");
        check(clients == 1.0, || clients.to_string())
    });
}
