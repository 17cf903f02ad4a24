//! Tests that a client agent shields its applications from a server that is silent, refuses them or has too many agents.

use std::{
    io::{BufRead, BufReader, Read, Write},
    net::TcpStream,
};

use bytes::Bytes;
use wire::{
    Command, FailureKind, FrameKind, Index, KvCommand, KvVerb, Query, QueryBody, ReadMode, Reply,
    ReplyBody, Role, Wait,
};

use super::client_agents::{client, server_of, wait_for_serf_health};
use crate::cluster::{
    PATIENCE, check,
    dns::{ResponseCode, Transport, lookup},
    frames::{Raw, frame},
    group::{Group, STEADY},
    network::Network,
    requests::until,
    server::Server,
    wait_for,
};

const ENFORCING: &str = "-set=limits.request_limits.mode=enforcing";

/// Client agents that are all attached to one of three servers.
pub(super) fn agents_of(
    network: &Network,
    group: &Group,
    server: usize,
    count: usize,
) -> Vec<Server> {
    let start = |slot| {
        for other in (0..3).filter(|it| *it != server) {
            network.cut(group.ip(slot), group.ip(other));
        }
        client(group, slot, &format!("a{slot}"), server, &[])
    };
    let agents = Vec::from_iter((3..3 + count).map(start));
    for agent in &agents {
        agent.wait_for_log("attached to server");
    }
    network.heal();
    agents
}

/// A watch that has begun.
pub(super) fn watch(agent: &Server) -> BufReader<TcpStream> {
    let mut stream = TcpStream::connect(agent.http_address()).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    stream
        .write_all(b"GET /v1/kv/w/?watch HTTP/1.1\r\nHost: a\r\n\r\n")
        .unwrap();
    let mut events = BufReader::new(stream);
    expect_line(&mut events, "synced");
    events
}

pub(super) fn expect_line(events: &mut BufReader<TcpStream>, text: &str) {
    assert!(
        events.lines().any(|line| line.unwrap().contains(text)),
        "the watch has ended before {text}"
    );
}

fn native(agent: &Server) -> Raw {
    let mut raw = Raw::upgraded(agent.http_address()).unwrap();
    raw.greet(Role::Client, "");
    raw
}

fn failure_of(raw: &mut Raw, kind: FrameKind, payload: Bytes) -> Option<FailureKind> {
    raw.send(&frame(kind, 1, payload));
    match Reply::decode(&raw.next().unwrap().unwrap().payload)
        .unwrap()
        .body
    {
        ReplyBody::Failed(failure) => Some(failure.kind),
        _ => None,
    }
}

fn native_read(raw: &mut Raw) -> Option<FailureKind> {
    let query = Query {
        mode: ReadMode::Stale,
        min_index: Index(0),
        wait: Wait::default(),
        body: QueryBody::KvGet { key: "k".into() },
    };
    failure_of(raw, FrameKind::Query, query.encode())
}

fn native_write(raw: &mut Raw) -> Option<FailureKind> {
    let command = Command::Kv(KvCommand {
        verb: KvVerb::Set,
        key: b"k",
        value: b"native",
        flags: 0,
        index: 0,
        session: b"",
    });
    failure_of(raw, FrameKind::Propose, command.encode())
}

#[test]
fn a_silent_leader_is_left_before_a_heartbeat_times_out() {
    let Some(network) = Network::enter() else {
        return;
    };
    let mut group = Group::formed(3, &[]);
    let leader = group.wait_for_leader();
    let agents = agents_of(&network, &group, leader, 3);
    let mut events = watch(&agents[0]);
    let mut raw = native(&agents[1]);
    group[leader].pause();
    std::thread::sleep(std::time::Duration::from_millis(600));
    // The stream breaks off, with or without an error.
    let _ = events.read_to_end(&mut Vec::new());
    // These links have been quiet since, so neither write is sent to the silent server.
    assert_eq!(native_write(&mut raw), Some(FailureKind::NotMember));
    agents[2].put_through_elections("/v1/kv/k", b"");
    assert!(
        agents
            .iter()
            .all(|agent| server_of(&group, agent) != leader)
    );
    // On a busy machine, the heartbeat of one or two may time out first.
    assert!(
        agents
            .iter()
            .any(|agent| agent.log_text().contains("the last one is silent"))
    );
}

#[test]
fn refused_requests_go_to_other_servers_and_the_agent_stays() {
    let Some(network) = Network::enter() else {
        return;
    };
    let mut group = Group::formed(3, &[STEADY]);
    let limited = group.followers()[0];
    group[limited].stop();
    let limits = [
        ENFORCING,
        "-set=limits.request_limits.read_rate=0.1",
        "-set=limits.request_limits.write_rate=0.1",
    ];
    group[limited].flags.extend(limits.map(str::to_owned));
    group[limited].start();
    let leader = group.wait_for_leader();
    let agent = &agents_of(&network, &group, limited, 1)[0];
    wait_for_serf_health(&group[leader], "a3", "passing");
    let mut raw = native(agent);
    for round in 0..10 {
        agent.put_true(&format!("/v1/kv/{round}?cas=0"), "");
        agent.get_ok(&format!("/v1/kv/{round}?index=1"));
        let (code, _) = lookup(agent, "consul.service.consul.", Transport::Udp).unwrap();
        assert_eq!(code, ResponseCode::NoError);
        assert_eq!([native_write(&mut raw), native_read(&mut raw)], [None; 2]);
    }
    until(429, "different server", || {
        group[limited].get_any("/v1/kv/k")
    });
    assert_eq!(agent.log_text().matches("attached to server").count(), 1);
}

#[test]
fn when_every_server_refuses_only_a_cached_read_has_a_result() {
    let group = Group::formed(1, &[ENFORCING, "-set=limits.request_limits.read_rate=1"]);
    let agent = client(&group, 4, "a", 0, &[]);
    let cached = "/v1/catalog/services?cached";
    agent.get_until_ok(cached);
    until(429, "rate limit", || {
        agent.get_any("/v1/catalog/services?stale")
    });
    for _ in 0..10 {
        agent.get_ok(cached);
    }
    let mut raw = native(&agent);
    wait_for("a refusal", || {
        check(
            native_read(&mut raw) == Some(FailureKind::Busy),
            String::new,
        )
    });
}

#[test]
fn a_surplus_agent_moves_and_its_streams_stay_until_their_server_falls_silent() {
    let Some(network) = Network::enter() else {
        return;
    };
    let mut group = Group::formed(3, &[STEADY]);
    let crowded = group.followers()[0];
    let agents = agents_of(&network, &group, crowded, 5);
    let mut streams = Vec::from_iter(agents.iter().map(|agent| (watch(agent), native(agent))));
    let moved = wait_for("a move", || {
        let has_moved = |agent: &Server| agent.log_text().contains("has too many client agents");
        agents.iter().position(has_moved).ok_or_else(String::new)
    });
    let (events, raw) = &mut streams[moved];
    agents[moved].put_true("/v1/kv/w/after", "");
    expect_line(events, "w/after");
    assert_eq!(native_write(raw), None);

    group[crowded].pause();
    agents[moved].put_true("/v1/kv/k", "");
    assert_eq!(native_read(raw), Some(FailureKind::NotMember));
}

#[test]
fn no_request_fails_when_the_server_leaves() {
    let group = Group::formed(3, &[STEADY]);
    group.wait_until_healthy();
    let agent = client(&group, 3, "a", group.followers()[0], &[]);
    agent.put_until_true("/v1/kv/k", "v");
    // The agent may move to any server, and a stale read does not wait for the write.
    group.wait_for_equal_states();
    let leaving = &group[server_of(&group, &agent)];
    std::thread::scope(|scope| {
        let left = scope.spawn(|| leaving.put_until_ok("/v1/agent/leave", ""));
        while !left.is_finished() {
            agent.get_ok("/v1/kv/k?stale");
        }
    });
    agent.get_ok("/v1/kv/k");
}
