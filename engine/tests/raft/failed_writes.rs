//! Tests that `curia status` counts each failed write once, whichever way it has come.

use wire::{Command, FailureKind, FrameKind, KvCommand, KvVerb, Reply, ReplyBody, Role};

use super::status::STATUS;
use crate::{
    cluster::{
        check,
        frames::{Raw, frame},
        group::{Group, STEADY},
        server::Server,
        wait_for,
    },
    links::client_agents::client,
};

fn upgraded(agent: &Server) -> Raw {
    let mut connection = Raw::upgraded(agent.http_address()).unwrap();
    connection.greet(Role::Client, "");
    connection
}

fn send_write(connection: &mut Raw) {
    let command = Command::Kv(KvCommand {
        verb: KvVerb::Set,
        key: b"k",
        value: b"v",
        flags: 0,
        index: 0,
        session: b"",
    });
    connection.send(&frame(FrameKind::Propose, 1, command.encode()));
}

fn assert_fails(connection: &mut Raw) {
    let reply = Reply::decode(&connection.next().unwrap().unwrap().payload).unwrap();
    let kinds = [FailureKind::OutcomeUnknown, FailureKind::NoLeader];
    assert!(
        matches!(&reply.body, ReplyBody::Failed(why) if kinds.contains(&why.kind)),
        "{reply:?}"
    );
}

fn wait_for_message(asked: &Server, message: &str) {
    wait_for(message, || {
        let status = asked.document(STATUS)?.to_string();
        check(status.contains(message), || status.clone())
    });
}

#[test]
fn a_leader_that_loses_its_quorum_counts_the_writes_of_both_protocols() {
    let mut group = Group::healthy(2, &[STEADY, "-set=performance.rpc_hold_timeout=1s"]);
    let (leader, follower) = (group.wait_for_leader(), group.followers()[0]);
    let mut connections = [
        Raw::introduced(group[leader].server_address(), Role::Client),
        upgraded(&group[leader]),
    ];
    group[follower].pause();
    connections.iter_mut().for_each(send_write);
    assert_eq!(group[leader].put_any("/v1/kv/k", "v").status, 500);
    connections.iter_mut().for_each(assert_fails);
    group[follower].signal(libc::SIGCONT);
    wait_for_message(&group[leader], "3 writes failed");
}

#[test]
fn a_client_agent_counts_the_writes_that_no_server_has_answered() {
    let mut group = Group::formed(1, &[]);
    let agent = client(&group, 4, "a", 0, &["-set=performance.rpc_hold_timeout=1s"]);
    agent.get_until_ok("/v1/agent/ready");
    let mut connection = upgraded(&agent);
    group[0].pause();
    send_write(&mut connection);
    wait_for("the write's permit", || {
        check(
            agent.metric("curia.http.requests_in_flight") > 1.0,
            String::new,
        )
    });
    group[0].kill();
    assert_fails(&mut connection);
    assert_eq!(agent.put_any("/v1/kv/k", "v").status, 500);
    group[0].start();
    wait_for_message(&agent, "2 writes failed");
}
