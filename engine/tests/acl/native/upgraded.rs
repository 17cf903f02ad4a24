//! Tests that the native protocol at an HTTP address gives nobody more than HTTP does.

use std::io::Write;

use serde_json::json;
use wire::{ClusterStatus, Command, KvCommand, KvVerb, RefusalCode};

use super::*;
use crate::{
    acl::audit::end_of,
    cluster::{acl::guarded_with, group::Group},
    links::client_agents::client,
};

const DENY: [&str; 2] = ["-set=acl.enabled=true", "-set=acl.default_policy=deny"];

fn client_agent(group: &Group, more: &[&str]) -> Server {
    let token = format!("-set=acl.tokens.agent={ROOT}");
    client(group, 4, "a", 0, &[&DENY, &[&*token][..], more].concat())
}

fn is_served(ask: &Ask) -> bool {
    let records = ["Register", "Deregister", "Session", "Txn"].map(|it| format!("Record/{it}"));
    let others = [
        "Kv/",
        "Txn",
        "read ",
        "question Catalog",
        "question Session",
        "question Txn",
    ];
    let kind = ask.kind();
    records.contains(&kind) || others.iter().any(|it| kind.starts_with(it))
}

fn set(key: &str) -> Ask {
    let command = KvCommand {
        verb: KvVerb::Set,
        key: key.as_bytes(),
        value: b"",
        flags: 0,
        index: 0,
        session: b"",
    };
    Ask::Command(Command::Kv(command).encode())
}

fn read(key: &'static str) -> Ask {
    Ask::Read(QueryBody::KvGet { key: key.into() })
}

/// The kind of a request's failure.
fn failure(raw: &mut Raw, request: &Ask, token: &str) -> Option<FailureKind> {
    match ask(raw, request, token).0 {
        ReplyBody::Failed(failure) => Some(failure.kind),
        _ => None,
    }
}

#[test]
fn a_refusal_has_its_code_on_every_way() {
    let group = guarded(1, json!({}));
    let agent = client_agent(&group, &[]);
    agent.wait_for_log("attached to server");
    let lock = KvCommand {
        verb: KvVerb::Lock,
        key: b"k",
        value: b"",
        flags: 0,
        index: 0,
        session: b"gone",
    };
    let lock = Ask::Command(Command::Kv(lock).encode());
    for mut raw in [
        connect(&group[0], ""),
        upgrade(&group[0], ""),
        upgrade(&agent, ""),
    ] {
        for (token, code, text) in [
            (
                ROOT,
                RefusalCode::InvalidSession,
                "invalid session \"gone\"",
            ),
            ("unknown", RefusalCode::TokenNotFound, "ACL not found"),
            ("", RefusalCode::PermissionDenied, "Permission denied: "),
        ] {
            let ReplyBody::Failed(failure) = ask(&mut raw, &lock, token).0 else {
                panic!("the lock was not refused with {text:?}");
            };
            assert_eq!(failure.refusal, code, "{failure:?}");
            assert!(failure.message.starts_with(text), "{failure:?}");
        }
    }
}

#[test]
fn a_server_authorizes_as_over_http() {
    let group = guarded(1, json!({}));
    authorize_alike(&group[0], upgrade(&group[0], ""), is_served);
}

#[test]
fn a_client_agent_authorizes_as_over_http() {
    let group = guarded(1, json!({}));
    let agent = client_agent(&group, &[]);
    agent.wait_for_log("attached to server");
    crate::links::client_agents::wait_until(
        &group[0],
        &cluster::acl::with("/v1/health/node/a", ROOT),
        |it| it[0]["Status"] == "passing",
    );
    authorize_alike(&group[0], upgrade(&agent, ""), is_served);
}

/// Whatever blocks a row's twin blocks the row.
#[test]
fn each_row_is_blocked_with_its_twin() {
    let mut group = Group::new(1, &[]);
    group.start_with(&json!({}));
    let mut raw = upgrade(&group[0], "");
    for row in rows().iter().filter(|row| is_served(&row.ask)) {
        if let Twin::Http { path, .. } = &row.twin {
            // The twin may name another session.
            let route = path.split(['?', '0']).next().unwrap();
            group[0].configure(&json!({"http_config": {"block_endpoints": [route]}}));
            assert_eq!(put(&group[0], "/v1/agent/reload", "", "").status, 200);
            wait_for(route, || {
                let refused = failure(&mut raw, &row.ask, "");
                check(refused == Some(FailureKind::Forbidden), || row.ask.kind())
            });
        }
    }
}

#[test]
fn the_caller_is_never_a_peer_and_learns_only_the_leader() {
    let group = guarded(1, json!({}));
    let agent = client_agent(&group, &[]);
    for (agent, name) in [(&group[0], "s1"), (&agent, "a")] {
        let mut raw = upgrade(agent, "");
        let leader = group[0].server_address().to_string();
        let only_leader = ClusterStatus {
            leader,
            ..ClusterStatus::default()
        };
        let status = ask(&mut raw, &Ask::Read(QueryBody::Status), "").0;
        assert_eq!(status, ReplyBody::Status(only_leader.into()));
        for kind in [FrameKind::Raft, FrameKind::Event, FrameKind::ImageFetch] {
            raw.send(&frame(kind, 1, Bytes::new(), ROOT));
            let refused = answer(&mut raw).0;
            assert!(matches!(refused, ReplyBody::Failed(it) if it.kind == FailureKind::Invalid));
        }
        for role in [Role::Peer, Role::Probe] {
            let mut raw = Raw::upgraded(agent.http_address()).unwrap();
            assert_eq!(raw.greet(role, ROOT).kind, FrameKind::Reply);
            raw.expect_close();
        }
        let mut raw = Raw::upgraded(agent.http_address()).unwrap();
        let hello = Hello::decode(&raw.greet(Role::Client, "").payload).unwrap();
        assert_eq!(
            (&*hello.name, &*hello.address, hello.members.len()),
            (name, "", 0)
        );
        // The agent closes the connection at the header of a frame that is too long.
        let (long, mut bytes) = (
            vec![0; 2 * limits::CLIENT_FRAME_BYTES_MAX],
            bytes::BytesMut::new(),
        );
        frame(FrameKind::Propose, 1, long.into(), "").encode(&mut bytes);
        raw.stream.write_all(&bytes[..64]).unwrap();
        raw.expect_close();
    }
}

#[test]
fn a_client_agent_supplies_its_default_token_and_keeps_its_recovery_token() {
    const RECOVERY: &str = "bbbbbbbb-0000-4000-8000-000000000001";
    let default_of_server = format!("-set=acl.tokens.default={ROOT}");
    let group = guarded_with(1, json!({}), &[&default_of_server]);
    let own = bearer(&group[0], "own", r#"key "own" { policy = "write" }"#);
    // The server would accept the same secret.
    token(
        &group[0],
        json!({"SecretID": RECOVERY, "Policies": [{"Name": "own"}]}),
    );
    let recovery = format!("-set=acl.tokens.agent_recovery={RECOVERY}");
    let agent = client_agent(&group, &[&recovery]);
    let (mut raw, denied) = (upgrade(&agent, ""), Some(FailureKind::Forbidden));
    for token in ["", RECOVERY] {
        assert_eq!(failure(&mut raw, &set("own"), token), denied);
    }
    assert_eq!(
        failure(&mut upgrade(&agent, RECOVERY), &set("own"), ""),
        denied
    );
    assert_eq!(
        failure(&mut upgrade(&group[0], ""), &set("other"), ""),
        None
    );

    let body = json!({ "Token": own }).to_string();
    assert_eq!(
        put(&agent, "/v1/agent/token/default", ROOT, body).status,
        200
    );
    let found = [set("own"), set("other")].map(|it| failure(&mut raw, &it, ""));
    assert_eq!(found, [None, denied]);
    assert_eq!(failure(&mut upgrade(&agent, ROOT), &set("other"), ""), None);
}

/// `api/admission.rs` has the rules themselves.
#[test]
fn both_agents_block_and_audit_a_key_by_its_own_bytes_and_a_refusal_is_counted() {
    let audit = "-set=audit.enabled=true";
    let rules = |blocked: &str| {
        format!(
            r#"-hcl=http_config {{ block_endpoints = ["/v1/kv/{blocked} %"] }}
            limits {{ request_limits {{ mode = "enforcing", write_rate = 1 }} }}"#
        )
    };
    let group = Group::formed(1, &[audit, &rules("server")]);
    let agent = client(&group, 4, "a", 0, &[audit, &rules("agent")]);
    let (mut direct, mut carried) = (upgrade(&group[0], ""), upgrade(&agent, ""));
    let denied = Some(FailureKind::Forbidden);
    assert_eq!(failure(&mut direct, &read("server %41"), ""), denied);
    assert_eq!(failure(&mut direct, &read("agent %41"), ""), None);
    assert_eq!(failure(&mut carried, &read("agent %41"), ""), denied);
    // Without TLS or a cluster key, a client agent is not exempt from its server's rules.
    assert_eq!(failure(&mut carried, &read("server %41"), ""), denied);

    assert_eq!(failure(&mut carried, &set("k"), ""), None);
    wait_for("the client agent's own rate limit", || {
        let refused = failure(&mut carried, &set("limited"), "");
        let count = agent.metric("curia.http.requests_refused");
        check(count > 0.0, || format!("{refused:?}"))
    });
    for agent in [&group[0], &agent] {
        assert_eq!(end_of(agent, "Set", "kv/k")["response"]["status"], "200");
    }
    assert_eq!(
        end_of(&agent, "Get", "kv/agent %41")["response"]["status"],
        "403"
    );
}

/// The limit is that of the agent's requests in flight, of which one connection may have a quarter.
#[test]
fn a_connection_that_has_used_its_share_leaves_the_agent_to_others() {
    const SENT: u64 = 3000;
    const SHARE: f64 = (curia_config::http_limits::REQUESTS_MAX / 4 + 1) as f64;
    let mut group = Group::formed(1, &[]);
    let agent = client(&group, 4, "a", 0, &["-executors=1"]);
    let (mut raw, mut bytes) = (upgrade(&agent, ""), bytes::BytesMut::new());
    let Ask::Command(command) = set("k") else {
        unreachable!("a write is a command")
    };
    (0..SENT).for_each(|id| frame(FrameKind::Propose, id, command.clone(), "").encode(&mut bytes));
    group[0].pause();
    let mut stream = raw.stream.try_clone().unwrap();
    let sending = std::thread::spawn(move || stream.write_all(&bytes).unwrap());
    let in_flight = || agent.metric("curia.http.requests_in_flight");
    // The agent gives its paused server up after some seconds, which on a busy machine may come first.
    let has_moved = || agent.log_text().contains("not attached to a server");
    wait_for("a full share", || {
        check(in_flight() >= SHARE || has_moved(), || {
            in_flight().to_string()
        })
    });
    // One more is the request for the metrics.
    assert!(in_flight() <= SHARE + 1.0);
    group[0].signal(libc::SIGCONT);
    let mut answered = BTreeSet::new();
    while answered.len() < SENT as usize {
        assert!(answered.insert(raw.next().unwrap().expect("an answer").request.0));
    }
    sending.join().unwrap();
}
