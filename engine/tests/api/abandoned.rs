//! Tests that an agent sends on no write whose client is gone, and drops no result of one that is committed.

use std::{
    io::{Read, Write},
    net::{Shutdown, TcpStream},
    thread::sleep,
    time::Duration,
};

use socket2::SockRef;
use wire::{
    Command, FrameKind, KvCommand, KvVerb, Reply, ReplyBody, Role, TxnOp, TxnOps, TxnVerb, limits,
};

use crate::{
    cluster::{
        PATIENCE,
        frames::{Raw, frame},
        group::{Group, STEADY},
        server::Server,
    },
    links::client_agents::{client, wait_until},
};

/// For an agent to read what was sent, or to apply a write that it should not. No condition shows either.
const SETTLE: Duration = Duration::from_millis(300);

/// A connection that has written once, so that its agent has found its client present.
enum Writer {
    Http(TcpStream),
    Native(Raw),
}

impl Writer {
    /// One for each protocol of an HTTP address.
    fn all(agent: &Server) -> Vec<Self> {
        agent.put_until_true("/v1/kv/first", "");
        let mut upgraded = Raw::upgraded(agent.http_address()).unwrap();
        upgraded.greet(Role::Client, "");
        vec![Self::http(agent), Self::Native(upgraded).used()]
    }

    fn http(agent: &Server) -> Self {
        let stream = TcpStream::connect(agent.http_address()).unwrap();
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        Self::Http(stream).used()
    }

    fn at_server_port(server: &Server) -> Self {
        Self::Native(Raw::introduced(server.server_address(), Role::Client)).used()
    }

    fn used(mut self) -> Self {
        self.put("first");
        self.expect_success();
        self
    }

    fn put(&mut self, key: &str) {
        match self {
            Self::Http(stream) => {
                let request =
                    format!("PUT /v1/kv/{key} HTTP/1.1\r\nHost: a\r\nContent-Length: 1\r\n\r\nv");
                stream.write_all(request.as_bytes()).unwrap();
            }
            Self::Native(raw) => {
                let put = Command::Kv(KvCommand {
                    verb: KvVerb::Set,
                    key: key.as_bytes(),
                    value: b"v",
                    flags: 0,
                    index: 0,
                    session: b"",
                });
                raw.send(&frame(FrameKind::Propose, 1, put.encode()));
            }
        }
    }

    fn expect_success(&mut self) {
        match self {
            Self::Http(stream) => {
                let mut response = Vec::new();
                while !response.trim_ascii_end().ends_with(b"\r\n\r\ntrue") {
                    let mut piece = [0; 1024];
                    let read = stream.read(&mut piece).unwrap();
                    response.extend(&piece[..read]);
                    let text = String::from_utf8_lossy(&response);
                    assert!(read > 0 && text.starts_with("HTTP/1.1 200"), "{text}");
                }
            }
            Self::Native(raw) => {
                let reply = Reply::decode(&raw.next().unwrap().unwrap().payload).unwrap();
                let is_written = matches!(reply.body, ReplyBody::Written { ok: true, .. });
                assert!(is_written, "{reply:?}");
            }
        }
    }
}

/// While `server` or an agent on the way cannot write: sends a write on each connection, and ends that. The write of a
/// client that has only closed its sending side is the only one that is applied after `recover`.
fn abandon(mut writers: Vec<Writer>, mut patient: Writer, recover: impl FnOnce()) {
    for (at, writer) in writers.iter_mut().enumerate() {
        writer.put(&format!("late/{at}"));
    }
    patient.put("late/patient");
    sleep(SETTLE);
    for writer in writers {
        if let Writer::Http(stream) = writer {
            (SockRef::from(&stream).set_linger(Some(Duration::ZERO))).unwrap();
        }
    }
    if let Writer::Http(stream) = &patient {
        stream.shutdown(Shutdown::Write).unwrap();
    }
    sleep(SETTLE);
    recover();
    patient.expect_success();
    sleep(SETTLE);
}

#[track_caller]
fn assert_only_the_patient_wrote(server: &Server) {
    let keys = server.get_until_ok("/v1/kv/late/?keys").json();
    assert_eq!(keys, serde_json::json!(["late/patient"]));
}

#[test]
fn a_frozen_agent_drops_the_writes_that_were_abandoned_meanwhile() {
    let mut group = Group::formed(1, &[]);
    let mut agent = client(&group, 1, "agent", 0, &[]);
    let server = &mut group[0];

    let writers = Writer::all(&agent);
    let patient = Writer::http(&agent);
    agent.pause();
    abandon(writers, patient, || agent.resume());
    assert_only_the_patient_wrote(server);

    let mut writers = Writer::all(server);
    writers.push(Writer::at_server_port(server));
    writers.extend(Writer::all(&agent));
    let patient = Writer::http(server);
    server.pause();
    abandon(writers, patient, || server.resume());
    assert_only_the_patient_wrote(server);
}

#[test]
fn a_write_that_waits_for_a_leader_is_dropped_when_it_is_abandoned() {
    let mut group = Group::formed(2, &[STEADY, "-set=performance.rpc_hold_timeout=60s"]);
    let agent = client(&group, 2, "agent", 0, &[]);
    let mut writers = Writer::all(&group[0]);
    writers.push(Writer::at_server_port(&group[0]));
    writers.extend(Writer::all(&agent));
    let patient = Writer::http(&group[0]);
    group[1].pause();
    wait_until(&group[0], "/v1/status/leader", |leader| leader == "");
    abandon(writers, patient, || group[1].resume());
    assert_only_the_patient_wrote(&group[0]);
}

#[test]
fn a_follower_keeps_the_long_results_of_committed_transactions() {
    const TRANSACTIONS: u64 = 300;
    let group = Group::formed(3, &[STEADY]);
    let follower = &group[group.followers()[0]];
    follower.put_through_elections("/v1/kv/large", &vec![7; limits::VALUE_BYTES_MAX]);
    let ops = [
        TxnOp::new(TxnVerb::Kv(KvVerb::Set), b"small"),
        TxnOp::new(TxnVerb::Get, b"large"),
    ];
    let txn = Command::Txn(TxnOps::new(&ops)).encode();
    let mut raw = Raw::introduced(follower.server_address(), Role::Client);
    for request in 1..=TRANSACTIONS {
        raw.send(&frame(FrameKind::Propose, request, txn.clone()));
    }
    // The results pile up.
    sleep(Duration::from_secs(2));
    for _ in 0..TRANSACTIONS {
        let reply = Reply::decode(&raw.next().unwrap().unwrap().payload).unwrap();
        match reply.body {
            ReplyBody::Txn(result) => {
                assert_eq!(result.rows[1].value.len(), limits::VALUE_BYTES_MAX);
            }
            other => panic!("{other:?}"),
        }
    }
}
