//! Tests that a write with a TTL, an addition or an append ignores none of its parameters and fields.

use curia_testing::Server;
use serde_json::json;
use wire::limits::{KEY_BYTES_MAX, SEQUENCE_SUFFIX_BYTES};

#[test]
fn a_parameter_that_would_be_ignored_is_refused() {
    let server = Server::start();
    for (request, body, text) in [
        ("PUT k?ttl=1h", "v", "?ttl needs the method POST"),
        ("PUT k?add=1&dc=other", "", "?add needs the method POST"),
        ("PUT k?%61ppend", "v", "?append needs the method POST"),
        ("DELETE k?expire=1h", "", "?expire needs the method POST"),
        ("PUT k?TTL=1h", "v", "did you mean \"ttl\""),
        ("PUT k?keep_ttl", "v", "did you mean \"keep-ttl\""),
        ("PUT k?Add=1", "", "did you mean \"add\""),
        ("POST k?tll=1h", "v", "did you mean \"ttl\""),
        ("PUT k?max=5", "v", "bound a POST with ?add"),
        (
            "DELETE k?recurse&ends=b",
            "",
            "\"ends\", and ?end is for reading",
        ),
        ("DELETE k?recurse&Start=b", "", "?start is for reading"),
        ("DELETE k?recurse&start_after=b", "", "\"start_after\""),
        (
            "DELETE k?recurse&limt=1&dc=other",
            "",
            "?limit is for reading",
        ),
        ("DELETE k?recurse&exact", "", "?exact is for reading"),
        (
            "DELETE k?recurse&separator=/",
            "",
            "?separator is for reading",
        ),
        ("DELETE k?recurse&filter=a", "", "?filter is for reading"),
        ("DELETE k?recurse&end_before=b", "", "deletes all keys"),
        ("DELETE k?recurse&prefix=k/a", "", "deletes all keys"),
        ("DELETE k?recurse&dryRun=true", "", "has no dry run"),
        ("PUT k?ttl_seconds=60", "v", "a POST with ?ttl=30s"),
        ("POST k?expire=0.1ns", "", "Invalid expire \"0.1ns\""),
        ("POST k?add=1&ttl=0.1ns", "", "Invalid ttl \"0.1ns\""),
        (
            "POST k?add=1&max=9&max=5",
            "",
            "?max is given more than once",
        ),
        ("POST k?ttl=1w", "v", "with the unit s, m, h or d"),
        ("POST k?ttl=1h&cas=-1", "v", "without a minus"),
        ("POST k?ttl=0", "v", "Invalid ttl \"0\""),
        ("POST k?ttl=1h&keep-ttl", "v", "does not go with ?ttl"),
        ("POST k?ttl=1h&acquire=s", "v", "does not go with ?ttl"),
        ("POST k?keep-ttl=false", "v", "takes no value"),
        ("POST k?add=1&mx=5", "", "\"mx\" does not go with ?add"),
        ("POST k?add=1&cas=5", "", "does not go with ?add"),
        ("POST k?add=1&ttl=1h&keep-ttl", "", "Conflicting flags"),
        ("POST k?add=1.5", "", "Invalid add \"1.5\""),
        ("POST k?add=1&max=", "", "Invalid max \"\""),
        ("POST k?add=1", "5", "without a body"),
        ("POST k?expire", "", "Invalid expire \"\""),
        ("POST ?append", "v", "Missing key name"),
    ] {
        let (method, target) = request.split_once(' ').unwrap();
        let target = format!("/v1/kv/{target}");
        let answer = server
            .client()
            .request(method, &target, &[], body.as_bytes());
        assert_eq!(answer.status, 400, "{request}");
        assert!(answer.text().contains(text), "{request}: {}", answer.text());
    }
    let longest = "p".repeat(KEY_BYTES_MAX - SEQUENCE_SUFFIX_BYTES);
    let append = |prefix: &str| {
        let target = format!("/v1/kv/{prefix}?append");
        server.client().request("POST", &target, &[], b"").status
    };
    assert_eq!(append(&format!("{longest}p")), 414);
    assert_eq!(server.state().txns.len(), 0);
    assert_eq!(server.state().writes, 0);
    assert_eq!(append(&longest), 200);
}

#[test]
fn a_field_that_its_verb_would_ignore_is_refused() {
    let server = Server::start();
    for (mut op, text) in [
        (json!({"Verb": "set", "TTL": "1h"}), "use the verb set-ttl"),
        (json!({"Verb": "cas", "ttl": "1h"}), "use the verb cas-ttl"),
        (json!({"Verb": "lock", "TTL": "1h"}), "lock takes no TTL"),
        (json!({"Verb": "set", "delta": 1}), "use the verb add"),
        (json!({"Verb": "delete-tree", "Limit": 1}), "get-range"),
        (
            json!({"Verb": "add", "Delta": 1, "Index": 7}),
            "add takes no Index",
        ),
        (
            json!({"Verb": "expire", "TTL": "1h", "Session": "s"}),
            "expire takes no Session",
        ),
        (
            json!({"Verb": "expire", "TTL": "1h", "Value": "bmV3"}),
            "expire takes no Value",
        ),
        (
            json!({"Verb": "expire", "TTL": "1h", "Flags": 7}),
            "expire takes no Flags",
        ),
        (
            json!({"Verb": "add", "Delta": 1, "Value": [53]}),
            "add takes no Value",
        ),
        (
            json!({"Verb": "add", "Delta": 1, "Flags": 7}),
            "add takes no Flags",
        ),
        (
            json!({"Verb": "get-range", "Value": "bmV3"}),
            "get-range takes no Value",
        ),
        (json!({"Verb": "set-ttl"}), "needs a TTL"),
        (json!({"Verb": "expire", "TTL": "keep"}), "Invalid TTL"),
        (json!({"Verb": "add"}), "needs a Delta"),
    ] {
        op["Key"] = "k".into();
        let answer = server.put("/v1/txn", json!([{"KV": op}]).to_string());
        assert_eq!(answer.status, 409, "{op}");
        assert!(answer.text().contains(text), "{op}: {}", answer.text());
    }
    assert_eq!(server.state().txns.len(), 0);
}

#[test]
fn other_routes_refuse_the_parameters_of_keys_and_misspelt_ones_of_their_own() {
    let server = Server::start();
    for (target, text) in [
        ("/v1/txn?ttl=1h", "applies only to /v1/kv/"),
        ("/v1/session/create?TTL=30s", "applies only to /v1/kv/"),
        ("/v1/snapshot?accept_loss=keys", "mean \"accept-loss\""),
        ("/v1/snapshot?dry-run", "has no dry run"),
        ("/v1/snapshot?prefix=app/", "use `curia kv restore`"),
        ("/v1/snapshot?grace-period=1h", "mean \"grace\""),
    ] {
        let answer = server.put(target, "");
        assert_eq!(answer.status, 400, "{target}");
        assert!(answer.text().contains(text), "{target}: {}", answer.text());
    }
    assert_eq!(server.state().writes, 0);
}

#[test]
fn what_consuls_clients_send_beside_a_write_is_ignored() {
    let server = Server::start();
    let beside = "ns=&partition=default&peer=&near=&filter=&separator=&node-meta=a:b&relay-factor=1&wait=5s&_=1";
    for method in ["PUT", "DELETE"] {
        let target = format!("/v1/kv/k?recurse&{beside}");
        let answer = server.client().request(method, &target, &[], b"");
        assert_eq!(answer.status, 200, "{method}: {}", answer.text());
    }
    for op in [
        json!({"Verb": "delete", "Key": "k", "Value": "bmV3", "Flags": 7}),
        json!({"Verb": "add", "Key": "k", "Delta": 1, "Value": "", "Flags": 0, "Index": 0, "Session": ""}),
    ] {
        let answer = server.put("/v1/txn", json!([{"KV": op}]).to_string());
        assert_eq!(answer.status, 200, "{op}: {}", answer.text());
    }
}
