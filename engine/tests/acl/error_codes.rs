//! Tests the codes of failures in HTTP headers, at the leader, at a follower and at a client agent.

use serde_json::{Value, json};
use wire::{TxnErrorCode, error_code::ErrorCode};

use crate::{
    cluster::{
        acl::{ROOT, bearer, get, guarded, post, put},
        server::Server,
    },
    kv::ttls::wait_for_level,
    links::client_agents::client,
};

const GONE: &str = "00000000-0000-0000-0000-000000000017";

fn check_requests(agent: &Server, narrow: &str) {
    let lock = format!("/v1/kv/lock?acquire={GONE}");
    for (answer, status, code) in [
        (get(agent, "/v1/kv/a", "unknown"), 403, "token-not-found"),
        (put(agent, "/v1/kv/a", narrow, ""), 403, "permission-denied"),
        (put(agent, &lock, ROOT, ""), 500, "invalid-session"),
        (
            post(agent, "/v1/kv/text?add=1", ROOT, ""),
            409,
            "not-a-number",
        ),
        (
            get(agent, "/v1/kv/a?dc=other", ROOT),
            500,
            "unknown-datacenter",
        ),
        (get(agent, "/v1/kv/text", ROOT), 200, ""),
    ] {
        let found = (answer.status, answer.header("x-curia-error"));
        assert_eq!(found, (status, code), "{}", answer.text());
    }
}

/// Each fails alike as a transaction on keys, and as one with a catalog operation.
fn check_transactions(agent: &Server, narrow: &str) {
    let marker = json!({"KV": {"Verb": "cas-ttl", "Key": "seen", "Index": 0, "TTL": "1h"}});
    let add = json!({"KV": {"Verb": "add", "Key": "count", "Delta": 3, "Max": 2}});
    let lock = json!({"KV": {"Verb": "lock", "Key": "lock", "Session": GONE}});
    let missing = json!({"KV": {"Verb": "get", "Key": "missing"}});
    let node = json!({"Node": {"Verb": "set", "Node": {"Node": "n", "Address": "127.0.0.9"}}});
    for (token, mut ops, codes) in [
        (ROOT, vec![&marker, &add], "0=conflict, 1=out-of-bounds"),
        (narrow, vec![&marker, &add], "0=permission-denied"),
        (
            ROOT,
            vec![&missing, &lock],
            "0=not-found, 1=invalid-session",
        ),
    ] {
        let check = |ops: &[&Value]| {
            let answer = put(agent, "/v1/txn", token, json!(ops).to_string());
            let found = (answer.status, answer.header("x-curia-txn-errors"));
            assert_eq!(found, (409, codes), "{}", answer.text());
        };
        check(&ops);
        ops.push(&node);
        check(&ops);
    }
    // The error is truncated after the key's `exists`.
    let long = json!({"KV": {"Verb": "get", "Key": "a".repeat(4082) + "\" existszz"}});
    let verb = json!({"KV": {"Verb": "x\" doesn't exist", "Key": "k"}});
    let orphan = json!({"Service": {"Verb": "set", "Node": "none", "Service": {"Service": "w"}}});
    for (ops, codes) in [
        (json!([long, node]), "0=other"),
        (json!([verb]), "0=other"),
        (json!([orphan]), "0=not-found"),
    ] {
        let answer = put(agent, "/v1/txn", ROOT, ops.to_string());
        let found = answer.header("x-curia-txn-errors");
        assert_eq!(found, codes, "{}", answer.text());
    }
}

#[test]
fn a_failure_has_its_code_at_every_agent() {
    let group = guarded(3, json!({}));
    let own_token = format!("-set=acl.tokens.agent={ROOT}");
    let agent = client(&group, 4, "a", 0, &["-set=acl.enabled=true", &own_token]);
    wait_for_level(&agent, &format!("token={ROOT}"));
    let rules = r#"key "count" { policy = "write" } node "n" { policy = "write" }"#;
    let narrow = bearer(&group[0], "narrow", rules);
    for key in ["/v1/kv/seen", "/v1/kv/text"] {
        assert!(put(&group[0], key, ROOT, "x").is_true());
    }
    for agent in [&group[0], &group[1], &group[2], &agent] {
        check_requests(agent, &narrow);
        check_transactions(agent, &narrow);
    }
}

#[test]
fn the_reference_lists_every_code() {
    let page = include_str!("../../../docs/reference/http-api.md");
    let of_requests = ErrorCode::all().map(ErrorCode::name);
    for name in of_requests.chain(TxnErrorCode::ALL.map(TxnErrorCode::name)) {
        assert!(page.contains(&format!("`{name}`")), "{name}");
    }
}
