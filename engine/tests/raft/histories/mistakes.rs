//! Tests that a recovery by mistake takes no client from a working cluster, and that a real one takes all.

mod clients;

use std::{
    io::{Read, Write},
    process::Stdio,
    thread,
    time::{Duration, Instant},
};

use wire::FrameKind;

use super::recover;
use crate::{
    cli_support::curia,
    cluster::{frames::frame, group::Group, requests::until, server::Server},
    raft::status::wait_for_command,
};

const SHORT_HOLD: &str = "-set=performance.rpc_hold_timeout=100ms";
const KEY: &str = "/v1/kv/side";
const STALE_READ: &str = "/v1/kv/side?stale&raw";

/// A client agent that is given the servers in their order, and has attached.
fn client(group: &Group, slot: usize) -> Server {
    let join = format!(
        "-retry-join={},{},{}",
        group.ip(0),
        group.ip(1),
        group.ip(2)
    );
    let name = format!("c{slot}");
    let mut client = group.client(slot, &name, &name, &[&join, SHORT_HOLD]);
    client.start();
    client.put_until_true("/v1/kv/attached", "v");
    client
}

fn recover_first(group: &mut Group) {
    group[0].kill();
    let recovered = recover(&group[0], &["-force", "s1"]);
    assert_eq!(recovered.code, Some(0), "{recovered:?}");
    group[0].start();
    group[0].put_until_true(KEY, "recovered");
}

#[test]
fn client_agents_stay_with_the_majority_until_it_is_gone() {
    let mut group = Group::healthy(3, &[SHORT_HOLD]);
    let old = client(&group, 4);
    recover_first(&mut group);
    group[1].put_until_true(KEY, "majority");
    until(200, "majority", || old.get_any(STALE_READ));

    group[1].kill();
    group[2].kill();
    let stopped = Instant::now();
    while stopped.elapsed() < Duration::from_secs(3) {
        assert_ne!(old.get_any(STALE_READ).text(), "recovered");
    }
    (1..3).for_each(|at| group[at].start());
    until(200, "majority", || old.get_any("/v1/kv/side?raw"));
    let new = client(&group, 5);
    assert_eq!(new.get_until_ok(STALE_READ).text(), "majority");
    for (asked, other) in [(0, 1), (1, 0)] {
        let named = format!("{} at {}", group[other].name, group[other].server_address());
        let status = wait_for_command(&group[asked], "", 2, &format!("locks: {named}"));
        assert!(status.contains("critical other-cluster"), "{status}");
    }

    (1..3).for_each(|at| group[at].kill());
    for client in [old, new] {
        until(200, "recovered", || client.get_any(STALE_READ));
    }
}

#[test]
fn a_client_agent_leaves_a_running_server_that_a_real_recovery_has_left_behind() {
    let mut group = Group::healthy(3, &[SHORT_HOLD]);
    let agent = client(&group, 4);
    group[2].kill();
    recover_first(&mut group);
    until(200, "recovered", || agent.get_any(STALE_READ));
    until(500, "has met a newer cluster", || {
        group[1].get_any(STALE_READ)
    });
}

#[test]
fn a_server_whose_pause_has_outlasted_the_hold_refuses_without_another() {
    const HOLD: Duration = Duration::from_secs(10);
    let mut group = Group::healthy(3, &[SHORT_HOLD]);
    group[1].pause();
    group[2].kill();
    recover_first(&mut group);
    thread::sleep(HOLD);
    let resumed = Instant::now();
    group[1].resume();
    until(500, "has met a newer cluster", || {
        group[1].get_any(STALE_READ)
    });
    let took = resumed.elapsed();
    assert!(took < HOLD, "{took:?}");
}

#[test]
fn recover_hears_the_left_out_servers_although_it_is_stopped_and_continued() {
    let mut group = Group::healthy(3, &[]);
    (0..3).for_each(|at| group[at].kill());
    let listeners = [1, 2].map(|at| group[at].take_port(8300));
    let dir = format!("-data-dir={}", group[0].data.display());
    let mut command = curia(&["operator", "raft", "recover", &dir]);
    let command = command
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let streams = listeners.map(|listener| {
        let (mut stream, _) = listener.accept().unwrap();
        assert_ne!(stream.read(&mut [0; 4096]).unwrap(), 0);
        stream
    });
    for signal in [libc::SIGSTOP, libc::SIGCONT] {
        thread::sleep(Duration::from_millis(200));
        // SAFETY: the process is a child that has not been waited for.
        assert_eq!(unsafe { libc::kill(command.id().cast_signed(), signal) }, 0);
    }
    thread::sleep(Duration::from_millis(200));
    // A server that demands the cluster key answers with another frame than a Hello.
    let mut answer = bytes::BytesMut::new();
    frame(FrameKind::Query, 1, bytes::Bytes::new()).encode(&mut answer);
    for mut stream in &streams {
        // A command that has given up has closed the connection.
        let _ = stream.write_all(&answer);
    }
    let output = command.wait_with_output().unwrap();
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(said.contains("left-out servers are running"), "{output:?}");
    assert!(!group[0].data.join("raft/peers.json").exists());
}
