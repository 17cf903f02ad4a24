//! Tests of the commands that change membership and leadership, against the fake gateway.

use std::process::Command;

use curia_membership::operator::ServerState;
use curia_testing::{Server, fake::NODE_ID};

/// Runs a command line; returns its exit code, output and error output.
fn curia(server: &Server, line: &str) -> (i32, String, String) {
    let output = Command::new(env!("CARGO_BIN_EXE_curia"))
        .args(line.split(' '))
        .env_clear()
        .env("CONSUL_HTTP_ADDR", server.address.to_string())
        .output()
        .unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    (
        output.status.code().unwrap(),
        text(output.stdout),
        text(output.stderr),
    )
}

#[track_caller]
fn says(server: &Server, line: &str, out: &str) {
    assert_eq!(curia(server, line), (0, out.into(), String::new()));
}

#[track_caller]
fn fails(server: &Server, line: &str, end: &str) {
    let (code, out, err) = curia(server, line);
    assert_eq!((code, &*out), (1, ""), "{err}");
    assert!(err.trim_end().ends_with(end), "{err}");
}

#[test]
fn join_succeeds_if_any_address_does() {
    let server = Server::start();
    server.state().membership.reachable = ["127.0.0.9".to_owned()].into();
    let (code, out, err) = curia(&server, "join 127.0.0.8 127.0.0.9");
    assert_eq!(
        (code, &*out),
        (0, "Successfully joined cluster by contacting 1 nodes.\n")
    );
    assert!(
        err.starts_with("Error joining address '127.0.0.8': "),
        "{err}"
    );
    fails(&server, "join 127.0.0.8", "Failed to join any nodes.");
    fails(
        &server,
        "join",
        "At least one address to join must be specified.",
    );
}

#[test]
fn servers_leave_and_are_forced_out() {
    let server = Server::start();
    server.state().membership.silent = ["s2".to_owned(), "s3".to_owned()].into();
    says(&server, "force-leave s2", "");
    says(&server, "force-leave -prune s3", "");
    let (_, left, _) = curia(&server, "members -status=left");
    let names: Vec<_> = left
        .lines()
        .flat_map(|line| line.split(' ').next())
        .collect();
    assert_eq!(names, ["Node", "s2"]);
    fails(
        &server,
        "force-leave s9",
        "(agent: No node found with name 's9')",
    );
    fails(&server, "leave s2", "(expected 0, got 1, first \"s2\")");
    says(&server, "leave", "Graceful leave complete\n");
    assert!(server.state().status.members.is_empty());
}

#[test]
fn peers_are_removed_and_leadership_is_transferred() {
    let server = Server::start();
    let transfer = "operator raft transfer-leader";
    says(&server, transfer, "Success\n");
    assert_eq!(server.state().status.leader, "127.0.0.3:8300");
    says(&server, &format!("{transfer} -id={NODE_ID}"), "Success\n");
    assert_eq!(server.state().status.leader, "127.0.0.2:8300");
    let remove = "operator raft remove-peer";
    fails(
        &server,
        remove,
        "an address or id is required for the peer to remove",
    );
    fails(
        &server,
        &format!("{remove} -id=a -address=b"),
        "cannot give both an address and id",
    );
    fails(
        &server,
        &format!("{remove} -id=a"),
        "(id \"a\" was not found in the Raft configuration)",
    );
    says(
        &server,
        &format!("{remove} -address=127.0.0.4:8300"),
        "Removed peer with address \"127.0.0.4:8300\"\n",
    );
    assert_eq!(server.state().status.members.len(), 2);
}

#[test]
fn autopilot_state_is_printed_in_both_formats() {
    let server = Server::start();
    server.state().membership.cluster.servers = vec![ServerState {
        node_id: "n1".into(),
        name: "s1".into(),
        ..ServerState::default()
    }];
    let (code, out, _) = curia(&server, "operator autopilot state");
    assert_eq!(code, 0);
    assert!(
        out.contains("Servers:\n   n1\n      Name:            s1\n"),
        "{out}"
    );
    let (_, out, _) = curia(&server, "operator autopilot state -format=json");
    let state: serde_json::Value = serde_json::from_str(&out).unwrap();
    assert_eq!(state["Servers"]["n1"]["NodeType"], "voter");
}

#[test]
fn may_stop_has_three_exit_codes() {
    let server = Server::start();
    says(
        &server,
        "operator autopilot may-stop s3",
        "Safe to stop s3: 2 of 2 voters would remain\n",
    );
    let needed = "Not safe to stop s2: 1 of 2 voters would remain\n";
    assert_eq!(
        curia(&server, "operator autopilot may-stop s2"),
        (2, needed.into(), String::new())
    );
    fails(
        &server,
        "operator autopilot may-stop s9",
        "was not found in the Raft configuration)",
    );
}
