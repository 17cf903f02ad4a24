//! Tests that a client agent's default token ends for the requests that already wait with it.

use curia_testing::{Client, get};
use serde_json::json;
use wire::{
    FailureKind, FrameKind, Index, Query, QueryBody, ReadMode, Reply, ReplyBody, Role, Wait,
};

use super::client_agents::client;
use crate::cluster::{
    PATIENCE,
    acl::{self, ROOT},
    check,
    frames::{Raw, frame},
    wait_for,
};

#[test]
fn waiting_requests_get_nothing_more_with_a_removed_default_token() {
    let group = acl::guarded_with(1, json!({}), &[&format!("-set=acl.tokens.default={ROOT}")]);
    let server = &group[0];
    let reader = acl::bearer(server, "reader", r#"key_prefix "" { policy = "read" }"#);
    let flags = [
        "-set=acl.enabled=true",
        &format!("-set=acl.tokens.agent={ROOT}"),
        &format!("-set=acl.tokens.default={reader}"),
    ];
    let agent = client(&group, 4, "a", 0, &flags);
    server.put_true("/v1/kv/a", "old");
    let index = agent.get_until_ok("/v1/kv/a").index();

    let send = |target: &str| {
        let mut connection = Client::try_connect(agent.http_address(), PATIENCE).unwrap();
        connection.send(&get(target));
        connection
    };
    let mut blocking = send(&format!("/v1/kv/a?index={index}"));
    let mut native = Raw::upgraded(agent.http_address()).unwrap();
    native.greet(Role::Client, "");
    let query = Query {
        mode: ReadMode::Default,
        min_index: Index(0),
        wait: Wait {
            index: Index(index),
            ms: 300_000,
        },
        body: QueryBody::KvGet { key: "a".into() },
    };
    native.send(&frame(FrameKind::Query, 1, query.encode()));
    wait_for("both queries", || {
        let waiting = server.metric("consul.rpc.queries_blocking");
        check(waiting >= 2.0, || waiting.to_string())
    });
    let mut watch = send("/v1/kv/a?watch");
    assert_eq!(watch.read_head().status, 200);
    while watch.event().unwrap().name != "synced" {}

    let removed = acl::put(&agent, "/v1/agent/token/default", ROOT, r#"{"Token":""}"#);
    assert_eq!(removed.status, 200);
    server.put_true("/v1/kv/a", "new");

    let status = blocking.read().status;
    let reply = Reply::decode(&native.next().unwrap().unwrap().payload).unwrap();
    let is_busy = matches!(&reply.body, ReplyBody::Failed(why) if why.kind == FailureKind::Busy);
    let mut events = std::iter::from_fn(|| watch.try_event().ok());
    let change = events.find(|event| event.name != "progress");
    assert_eq!(
        (status, is_busy, change.map(|event| event.name)),
        (403, true, None)
    );
}
