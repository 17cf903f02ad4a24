//! Tests the round trips of a renewal at a follower, and renewals that share a command.

use std::{collections::BTreeSet, thread::sleep, time::Duration};

use curia_fsm::{
    records::RecordOp,
    sessions::{RENEWED_AT_ONCE_MAX, SessionRequest, SessionVerb},
};
use curia_state::records::Session;
use serde_json::json;
use wire::{FrameKind, Reply, ReplyBody, Role};

use crate::{
    cluster::{
        acl::{self, ROOT},
        check,
        frames::{Raw, frame},
        group::STEADY,
        http::{self, Connection},
        server::Server,
        wait_for,
    },
    links::client_agents::{client, server_of},
};

const RENEWALS: u32 = 40;

/// The reads for which a follower has asked its leader.
fn leader_reads(follower: &Server) -> f64 {
    // Its counters are copied at most every 20 ms, in a turn.
    sleep(Duration::from_millis(25));
    assert!(acl::put(follower, "/v1/kv/turn", ROOT, "").is_true());
    assert_eq!(
        acl::get(follower, "/v1/session/list?stale", ROOT).status,
        200
    );
    let metrics = acl::get(follower, "/v1/agent/metrics", ROOT).json();
    let all = ["Gauges", "Counters"]
        .iter()
        .flat_map(|kind| metrics[kind].as_array().unwrap());
    let value = |name| {
        all.clone().find(|it| it["Name"] == name).unwrap()["Value"]
            .as_f64()
            .unwrap()
    };
    value("curia.follower_reads.answered") + value("curia.follower_reads.forwarded")
}

/// The two round trips that remain are those of any write: to the leader, and from there to a quorum.
#[test]
fn a_follower_asks_its_leader_only_for_the_write_of_a_renewal() {
    let group = acl::guarded_with(2, json!({}), &[STEADY]);
    let agent = client(&group, 4, "a", 0, &["-set=acl.enabled=true"]);
    agent.wait_for_log("attached to server");
    let at = server_of(&group, &agent);
    let follower = &group[at];
    wait_for("the agent's server to follow", || {
        check(group.leader()? != at, || {
            acl::post(follower, "/v1/operator/raft/transfer-leader", ROOT, "").text()
        })
    });
    acl::register_as_root(follower, &json!({"Node": "n", "Address": "10.0.0.1"}));
    let owner = acl::bearer(follower, "owner", r#"session "n" { policy = "write" }"#);
    let reader = acl::bearer(follower, "reader", r#"session "n" { policy = "read" }"#);
    let body = r#"{"Node": "n", "NodeChecks": [], "TTL": "1h"}"#;
    let created = acl::put(follower, "/v1/session/create", &owner, body).json();
    let id = created["ID"].as_str().unwrap();
    let shown = wait_for("the session at the follower", || {
        let shown = acl::get(follower, &format!("/v1/session/info/{id}?stale"), ROOT).text();
        check(shown.contains(id), || shown.clone()).map(|()| shown)
    });
    // A client library would move to the leader.
    let mut native = Raw::connect(follower.server_address());
    assert_eq!(native.greet(Role::Client, &owner).kind, FrameKind::Hello);
    let session = Session {
        id: id.to_owned(),
        ..Session::default()
    };
    let op = SessionVerb::Renew;
    let command = RecordOp::Session(SessionRequest { op, session }).encode();
    let renew = |entry, token| acl::put(entry, &format!("/v1/session/renew/{id}"), token, "");

    let reads_of = |renew: &mut dyn FnMut()| {
        let before = leader_reads(follower);
        (0..RENEWALS).for_each(|_| renew());
        ((leader_reads(follower) - before) / f64::from(RENEWALS)).round()
    };
    let reads = [
        reads_of(&mut || assert_eq!(renew(follower, ROOT).text(), shown)),
        reads_of(&mut || assert_eq!(renew(follower, &owner).text(), shown)),
        reads_of(&mut || assert_eq!(renew(&agent, &owner).text(), shown)),
        reads_of(&mut || {
            native.send(&frame(FrameKind::Propose, 1, command.clone()));
            let reply = Reply::decode(&native.next().unwrap().unwrap().payload).unwrap();
            assert!(matches!(reply.body, ReplyBody::Written { ok: true, .. }));
        }),
        reads_of(&mut || assert_eq!(renew(follower, &reader).status, 403)),
    ];
    assert_eq!(reads, [0.0, 0.0, 0.0, 0.0, 1.0]);

    // The follower may not have applied this yet.
    let destroy = format!("/v1/session/destroy/{id}");
    assert!(acl::put(&group[1 - at], &destroy, &owner, "").is_true());
    assert_eq!(renew(follower, &owner).status, 404);
}

#[test]
fn renewals_that_arrive_together_share_commands_and_keep_their_own_responses() {
    let mut group = acl::guarded(1, json!({}));
    let server = &mut group.servers[0];
    acl::register_as_root(server, &json!({"Node": "n", "Address": "10.0.0.1"}));
    let owner = acl::bearer(server, "owner", r#"session "n" { policy = "write" }"#);
    let reader = acl::bearer(server, "reader", r#"session "n" { policy = "read" }"#);
    let mut callers = Vec::new();
    for number in 0..RENEWED_AT_ONCE_MAX + 20 {
        let body =
            json!({"Node": "n", "NodeChecks": [], "TTL": "1h", "Name": format!("<{number}>")});
        let created = acl::put(server, "/v1/session/create", &owner, body.to_string()).json();
        let id = created["ID"].as_str().unwrap();
        let shown = acl::get(server, &format!("/v1/session/info/{id}"), ROOT).text();
        let (token, status, text) = match number % 20 {
            0 => (&reader, 403, "Permission denied".to_owned()),
            1 => {
                let destroy = format!("/v1/session/destroy/{id}");
                assert!(acl::put(server, &destroy, &owner, "").is_true());
                (&owner, 404, format!("Session id '{id}' not found"))
            }
            _ => (&owner, 200, shown),
        };
        let request = http::put(&acl::with(&format!("/v1/session/renew/{id}"), token), "");
        let connection = Connection::connect(server.http_address());
        callers.push((connection, request, status, text));
    }
    // After a long pause the server does not trust its own state, and each caller renews alone.
    wait_for("renewals that share commands", || {
        server.pause();
        for (connection, request, ..) in &mut callers {
            connection.send(request);
        }
        server.signal(libc::SIGCONT);
        let mut indexes = BTreeSet::new();
        for (connection, _, status, text) in &mut callers {
            let response = connection.read();
            assert_eq!(response.status, *status, "{}", response.text());
            if *status == 200 {
                assert_eq!(response.text(), *text);
                indexes.insert(response.index());
            } else {
                assert!(response.text().starts_with(&**text), "{}", response.text());
            }
        }
        check(indexes.len() <= callers.len() / 4, || {
            format!("{indexes:?}")
        })
    });
}
