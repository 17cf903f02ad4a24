//! Tests that a revoked token fails on every front of a server that has applied the revocation.

use bytes::Bytes;
use serde_json::json;
use wire::{
    FailureKind, Frame, FrameKind, Index, Query, QueryBody, ReadMode, Reply, ReplyBody, Role, Wait,
};

use crate::cluster::{
    acl::{ROOT, accessor, bearer, delete, get, guarded_with, put},
    check,
    frames::{Raw, frame},
    group::STEADY,
    server::Server,
    wait_for,
};

/// Connections go to the fronts in turn, so this many in a row reach each of them.
const EXECUTORS: usize = 8;

/// A server, and a native connection to each of its fronts.
struct Fronts<'a>(&'a Server, Vec<Raw>);

impl<'a> Fronts<'a> {
    fn of(server: &'a Server) -> Self {
        let connect = |_| Raw::introduced(server.server_address(), Role::Client);
        Self(server, (0..EXECUTORS).map(connect).collect())
    }

    /// Whether each front lets `secret` read the server's own copy of a key: over HTTP, then natively.
    fn allow(&mut self, secret: &str) -> Vec<bool> {
        let http = (0..EXECUTORS).map(|_| match get(self.0, "/v1/kv/k?stale", secret) {
            answer if matches!(answer.status, 200 | 403) => answer.status == 200,
            answer => panic!("{} {}", answer.status, answer.text()),
        });
        let query = Query {
            mode: ReadMode::Stale,
            min_index: Index(0),
            wait: Wait::default(),
            body: QueryBody::KvGet { key: "k".into() },
        };
        let request = Frame {
            blob: Bytes::copy_from_slice(secret.as_bytes()),
            ..frame(FrameKind::Query, 1, query.encode())
        };
        let native = self.1.iter_mut().map(|raw| {
            raw.send(&request);
            let answer = raw.next().unwrap().expect("an answer");
            match Reply::decode(&answer.payload).unwrap().body {
                ReplyBody::Rows(_) => true,
                ReplyBody::Failed(failure) if failure.kind == FailureKind::Forbidden => false,
                other => panic!("{other:?}"),
            }
        });
        http.chain(native).collect()
    }

    /// Waits until the server has applied the write of `value`, and so everything before it.
    fn await_value(&self, value: &str) {
        wait_for("an applied write", || {
            let found = get(self.0, "/v1/kv/k?stale&raw", ROOT).text();
            check(found == value, || found)
        });
    }
}

#[test]
fn a_revoked_token_fails_on_every_front() {
    let executors = format!("-executors={EXECUTORS}");
    let group = guarded_with(3, json!({}), &[STEADY, &executors]);
    let at = group.wait_for_leader();
    let leader = &group.servers[at];
    let mut servers: Vec<_> = group.servers.iter().map(Fronts::of).collect();
    for round in ["a", "b", "c"] {
        let secret = bearer(leader, round, r#"key "k" { policy = "read" }"#);
        assert!(put(leader, "/v1/kv/k", ROOT, round).is_true());
        // Each front now has the token in its cache.
        for fronts in &mut servers {
            fronts.await_value(round);
            assert_eq!(fronts.allow(&secret), [true; 2 * EXECUTORS]);
        }

        let path = format!("/v1/acl/token/{}", accessor(leader, &secret));
        assert!(delete(leader, &path, ROOT).is_true());
        assert_eq!(servers[at].allow(&secret), [false; 2 * EXECUTORS]);
        assert!(put(leader, "/v1/kv/k", ROOT, "revoked").is_true());
        for fronts in &mut servers {
            fronts.await_value("revoked");
            let name = &fronts.0.name;
            assert_eq!(fronts.allow(&secret), [false; 2 * EXECUTORS], "{name}");
        }
    }
}
