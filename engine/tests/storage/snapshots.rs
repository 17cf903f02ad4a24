//! Tests of log compaction and snapshot transfer, including servers that are killed in between.

use std::{net::SocketAddr, thread::sleep, time::Duration};

use crate::{
    cluster,
    cluster::{check, group::Group, load::Load, server::Server, wait_for},
};

/// Takes a snapshot every few entries and keeps no log behind it, so a server that was down needs
/// one.
const SMALL: [&str; 3] = [
    "-set=raft_snapshot_threshold=50",
    "-set=raft_snapshot_interval=50ms",
    "-set=raft_trailing_logs=0",
];

fn addresses(group: &Group) -> Vec<SocketAddr> {
    group
        .servers
        .iter()
        .filter(|server| server.is_running())
        .map(Server::http_address)
        .collect()
}

fn wait_for_new_snapshot(server: &Server, before: &[String]) {
    wait_for(&format!("{} writes a snapshot", server.name), || {
        let snapshots = server.snapshots();
        let new = snapshots
            .iter()
            .any(|snapshot| !before.contains(snapshot) && !snapshot.contains("tmp"));
        check(new, || format!("{snapshots:?}"))
    });
}

#[test]
fn a_server_comes_back_from_snapshot_and_log() {
    let mut group = Group::formed(1, &SMALL);
    let load = Load::start(&addresses(&group), 4, 500);
    for _ in 0..6 {
        let snapshots = group[0].snapshots();
        load.wait_for_more(100);
        wait_for_new_snapshot(&group[0], &snapshots);
        group[0].kill();
        group[0].start();
        load.wait_for_more(1);
    }
    let history = load.finish();
    history.check(&group.wait_for_equal_states());
    assert!(
        group[0].snapshots().len() <= 3,
        "older snapshots are removed: {:?}",
        group[0].snapshots()
    );
    // The server did recover from the snapshot.
    group[0].stop();
    group[0].start();
    group.wait_for_leader();
    let replayed = group[0].log_text();
    let last = replayed
        .lines()
        .rev()
        .find(|line| line.contains("log recovered"))
        .expect("it says what it read");
    let entries: u64 = number_after(last, "entries=");
    assert!(
        entries < history.count(cluster::load::Fate::Acknowledged) as u64 + 1000,
        "{last}"
    );
    history.check(&group.wait_for_equal_states());
}

fn number_after(line: &str, name: &str) -> u64 {
    let digits = line
        .split(name)
        .nth(1)
        .expect(name)
        .chars()
        .take_while(char::is_ascii_digit);
    digits.collect::<String>().parse().expect(name)
}

/// A received snapshot is reported to Raft as applied only after its checkpoint is durable.
/// Otherwise the server stops itself.
#[test]
fn snapshots_under_load_and_kills_lose_nothing() {
    let mut group = Group::formed(3, &SMALL);
    let load = Load::start(&addresses(&group), 4, 500);
    for round in 0..8 {
        load.wait_for_more(80);
        let at = (group.wait_for_leader() + round) % 3;
        group[at].kill();
        // Long enough for the others to write a snapshot and compact the log behind it.
        let other = (at + 1) % 3;
        let snapshots = group[other].snapshots();
        load.wait_for_more(60);
        wait_for_new_snapshot(&group[other], &snapshots);
        group[at].start();
    }
    load.wait_for_more(50);
    let history = load.finish();
    group.wait_for_leader();
    history.check(&group.wait_for_equal_states());
    let fetched = group.servers.iter().filter(|server| {
        server
            .log_text()
            .contains("installed the leader's snapshot")
    });
    assert!(
        fetched.count() > 0,
        "nobody ever needed a snapshot: the test proves nothing"
    );
}

/// Values large enough for a snapshot of many chunks.
fn fill(group: &Group, at: usize, round: u8) {
    for key in 0..120 {
        group[at].put_through_elections(&format!("/v1/kv/fill/{key}"), &vec![round; 200_000]);
    }
}

/// A cluster with a large state, and a follower of it that is down and too far behind the log.
fn with_a_follower_far_behind() -> (Group, usize) {
    let mut group = Group::formed(3, &SMALL);
    let leader = group.wait_for_leader();
    fill(&group, leader, 1);
    let behind = group.followers()[0];
    group[behind].kill();
    let snapshots = group[leader].snapshots();
    fill(&group, leader, 2);
    wait_for_new_snapshot(&group[leader], &snapshots);
    (group, behind)
}

#[test]
fn a_follower_far_behind_is_killed_while_it_fetches_the_snapshot() {
    let (mut group, behind) = with_a_follower_far_behind();
    for pause_ms in [0, 5, 20, 50, 100, 200] {
        let said = group[behind]
            .log_text()
            .matches("fetching the snapshot")
            .count();
        group[behind].start();
        wait_for("a fetch begins", || {
            let now = group[behind]
                .log_text()
                .matches("fetching the snapshot")
                .count();
            check(now > said || installed(&group[behind]), || {
                "it does not".to_owned()
            })
        });
        sleep(Duration::from_millis(pause_ms));
        group[behind].kill();
    }
    group[behind].start();
    converges(&group, behind);
}

#[test]
fn the_leader_is_killed_while_a_follower_fetches_its_snapshot() {
    let (mut group, behind) = with_a_follower_far_behind();
    group[behind].start();
    for pause_ms in [0, 30, 100] {
        wait_for("a fetch begins", || {
            check(
                group[behind].log_text().contains("fetching the snapshot"),
                || "it does not".to_owned(),
            )
        });
        sleep(Duration::from_millis(pause_ms));
        let leader = group.wait_for_leader();
        group[leader].kill();
        group[leader].start();
    }
    converges(&group, behind);
}

/// A server that is killed between storing the snapshot and logging that uses it at its next start.
fn installed(server: &Server) -> bool {
    let log = server.log_text();
    let is_stored = |(_, rest): (&str, &str)| {
        let index: u64 = rest.split_whitespace().next()?.parse().ok()?;
        let files = std::fs::read_dir(server.data.join("images")).ok()?;
        let mut names = files.flatten().flat_map(|it| it.file_name().into_string());
        names.find(|name| name.contains(&format!("-{index:016x}-")) && name.ends_with(".image"))
    };
    let fetched = log.rsplit_once("fetching the snapshot at index ");
    log.contains("installed the leader's snapshot") || fetched.and_then(is_stored).is_some()
}

fn converges(group: &Group, behind: usize) {
    group.wait_for_leader();
    let rows = group.wait_for_equal_states();
    assert_eq!(rows.len(), 120);
    assert!(
        rows.iter().all(|row| row.value == [2; 200_000]),
        "the newest values are there"
    );
    assert!(
        installed(&group[behind]),
        "the follower installed no snapshot"
    );
}
