//! Tests that client agents ask little of servers that return from an outage, and avoid one with an old state.

use std::{thread::sleep, time::Duration};

use super::{
    client_agents::{client, server_of, wait_for_serf_health},
    server_trouble::{agents_of, expect_line, watch},
};
use crate::cluster::{
    check,
    group::{Group, STEADY},
    network::Network,
    wait_for,
};

#[test]
fn a_link_outlasts_a_late_heartbeat() {
    let mut group = Group::formed(1, &[]);
    let mut agent = client(&group, 3, "a", 0, &[]);
    wait_for_serf_health(&group[0], "a", "passing");
    let mut events = watch(&agent);
    group[0].pause();
    agent.wait_for_log("no answer to a heartbeat");
    // The agent dials again by now. It waits, so that the answer arrives before a new link is ready.
    agent.pause();
    group[0].resume();
    group[0].put_through_elections("/v1/kv/resumed", b"");
    agent.resume();
    agent.put_through_elections("/v1/kv/w/after", b"");
    assert_eq!(agent.log_text().matches("attached to server").count(), 1);
    expect_line(&mut events, "w/after");
    agent.get_until_ok("/v1/agent/ready");
}

#[test]
fn without_a_leader_an_agent_dials_each_server_once() {
    let Some(network) = Network::enter() else {
        return;
    };
    let mut group = Group::formed(3, &["-set=telemetry.prometheus_retention_time=1m"]);
    let agent = &agents_of(&network, &group, 0, 1)[0];
    wait_for_serf_health(&group[0], "a3", "passing");
    group[2].kill();
    for (from, to) in [(0, 1), (1, 0)] {
        network.cut(group.ip(from), group.ip(to));
    }
    let accepted = || {
        let metrics = group[1]
            .get_ok("/v1/agent/metrics?format=prometheus")
            .text();
        let (_, rest) = metrics.split_once("\nconsul_rpc_accept_conn ").unwrap();
        rest.lines().next().unwrap().parse::<f64>().unwrap()
    };
    let before = accepted();
    // The agent learns of the outage after 3 s, and then searches at least every 2 s.
    sleep(Duration::from_secs(9));
    let dials = accepted() - before;
    assert!(dials <= 1.0, "{dials} dials");

    for (from, to) in [(0, 2), (2, 0)] {
        network.cut(group.ip(from), group.ip(to));
    }
    network.cut(agent.ip, group.ip(2));
    group[2].start();
    agent.wait_for_log("the last one does not follow a leader");
    assert_eq!(server_of(&group, agent), 1);
}

#[test]
fn a_server_that_catches_up_has_agents_only_while_they_reach_no_other() {
    let Some(network) = Network::enter() else {
        return;
    };
    let slow_snapshots = [
        STEADY,
        "-set=log.transfer_mb_per_second=1",
        "-set=raft_snapshot_threshold=20",
        "-set=raft_snapshot_interval=100ms",
        "-set=raft_trailing_logs=0",
    ];
    let mut group = Group::formed(3, &slow_snapshots);
    let (leader, behind) = (group.wait_for_leader(), group.followers()[0]);
    group[behind].stop();
    for key in 0..80 {
        group[leader].put_through_elections(&format!("/v1/kv/{key}"), &vec![key; 500_000]);
    }
    group[behind].start();
    group.wait_for_leader();

    let forced = &agents_of(&network, &group, behind, 1)[0];
    let free =
        Vec::from_iter((4..8).map(|slot| client(&group, slot, &format!("a{slot}"), behind, &[])));
    for agent in &free {
        agent.get_until_ok("/v1/status/leader");
        agent.get_ok("/v1/kv/79?stale");
    }
    forced.wait_for_log("the last one is still catching up");
    forced.get_ok("/v1/kv/79?stale");
}

#[test]
fn an_agent_attaches_to_a_server_that_cannot_look_its_token_up() {
    let mut group = Group::formed(
        2,
        &["-set=acl.enabled=true", "-set=acl.default_policy=allow"],
    );
    let agent = client(&group, 3, "a", 0, &[]);
    agent.wait_for_log("Synced node info");
    let attachments = || agent.log_text().matches("attached to server").count();
    group[0].put_through_elections("/v1/kv/after", b"");
    group[1].kill();
    group[0].kill();
    agent.wait_for_log("Connection refused");
    let before = attachments();
    group[0].start();
    wait_for("a new link", || check(attachments() > before, String::new));
}
