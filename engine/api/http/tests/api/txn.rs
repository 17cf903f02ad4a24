//! Tests of `/v1/txn`: the transactions that requests become, and the responses.

use bytes::Bytes;
use curia_config::http_limits::{HttpLimits, TXN_BODY_BYTES_MAX, TXN_OPS_DEFAULT};
use curia_testing::{Server, fake::failure};
use serde_json::json;
use wire::{FailureKind, Index, KvRow, QueryBody, ReadMode, TxnError, TxnResult};

fn row(key: &'static str, value: &'static str) -> KvRow {
    KvRow {
        key: Bytes::from_static(key.as_bytes()),
        value: Bytes::from_static(value.as_bytes()),
        flags: 7,
        create_index: Index(3),
        modify_index: Index(9),
        lock_index: 0,
        session: Bytes::new(),
        ttl_ms: 0,
    }
}

#[test]
fn every_verb_reaches_the_cluster_with_the_fields_that_it_takes() {
    let server = Server::start();
    let ops = [
        ("set", "Kv(Set) k=v1 flags 4 index 0 session "),
        ("cas", "Kv(Cas) k=v1 flags 4 index 5 session "),
        ("lock", "Kv(Lock) k=v1 flags 4 index 0 session s"),
        ("unlock", "Kv(Unlock) k=v1 flags 4 index 0 session s"),
        ("get", "Get k= flags 0 index 0 session "),
        ("get-or-empty", "GetOrEmpty k= flags 0 index 0 session "),
        ("get-tree", "GetTree k= flags 0 index 0 session "),
        ("check-index", "CheckIndex k= flags 0 index 5 session "),
        ("check-session", "CheckSession k= flags 0 index 0 session s"),
        (
            "check-not-exists",
            "CheckNotExists k= flags 0 index 0 session ",
        ),
        ("delete", "Kv(Delete) k= flags 0 index 0 session "),
        ("delete-tree", "Kv(DeleteTree) k= flags 0 index 0 session "),
        ("delete-cas", "Kv(DeleteCas) k= flags 0 index 5 session "),
    ];
    let body: Vec<_> = ops
        .iter()
        .map(|(verb, _)| {
            json!({"KV": {"Verb": verb, "Key": "k", "Value": "djE=", "Flags": 4, "Index": 5, "Session": "s"}})
        })
        .collect();
    server.state().txn.rows = vec![row("k", "")];
    let answer = server.put("/v1/txn", json!(body).to_string());
    assert_eq!(answer.status, 200);
    assert!(answer.header("X-Consul-Index").is_some(), "as every write");
    assert_eq!(
        answer.text(),
        r#"{"Results":[{"KV":{"LockIndex":0,"Key":"k","Flags":7,"Value":null,"CreateIndex":3,"ModifyIndex":9}}],"Errors":null}"#
    );
    assert_eq!(server.state().txns, ops.map(|(_, wanted)| wanted));
}

/// Go's JSON decoder matches field names in any case, and clients rely on it: py-consul writes its bodies in
/// lower case.
#[test]
fn fields_in_lower_case_are_the_same_fields() {
    let server = Server::start();
    let ops = ["cas", "lock"].map(|verb| {
        json!({"kv": {"verb": verb, "key": "k", "value": "djE=", "flags": 4, "index": 5, "session": "s"}})
    });
    let answer = server.put("/v1/txn", json!(ops).to_string());
    assert_eq!(answer.status, 200, "{}", answer.text());
    assert_eq!(
        server.state().txns,
        [
            "Kv(Cas) k=v1 flags 4 index 5 session ",
            "Kv(Lock) k=v1 flags 4 index 0 session s"
        ]
    );
    // A `PascalCase` serializer spells the field this way, and Consul 1.8.7 accepts it.
    let op = json!({"Kv": {"Verb": "set", "Key": "k"}});
    let answer = server.put("/v1/txn", json!([op]).to_string());
    assert_eq!(answer.status, 200, "{}", answer.text());
}

#[test]
fn what_go_reads_alike_is_the_same_operation() {
    let server = Server::start();
    for op in [
        r#"{"kV":{"VERB":"set","KEY":"k","vALUE":"djE=","FLAGS":4,"INDEX":null,"SESSION":null},"NODE":null}"#,
        r#"{"KV":{"Verb":"get","Key":"k","Value":"djE=","Flags":4,"verb":"set"}}"#,
        r#"{"KV":{"Verb":"set","Key":"k","Value":[118,49],"Flags":4}}"#,
        r#"{"KV":{"VERB":"set","Key":"k","Value":[118,49],"Flags":4}}"#,
        r#"{"KV":{"Verb":"set","Key":"k","Value":"djF=","Flags":4}}"#,
    ] {
        let answer = server.put("/v1/txn", format!("[{op}]"));
        assert_eq!(answer.status, 200, "{op}: {}", answer.text());
        let txns = std::mem::take(&mut server.state().txns);
        assert_eq!(txns, ["Kv(Set) k=v1 flags 4 index 0 session "], "{op}");
    }
    assert_eq!(server.put("/v1/txn", "null").json()["Results"], json!([]));
    let answer = server.put("/v1/txn", r#"[{"NODE":{"VERB":"lock"}}]"#);
    assert!(answer.text().contains("unknown Node operation: lock"));
    let answer = server.put("/v1/txn", r#"[{"KV":{"VERB":"set","Kee":"k"}}]"#);
    let text = r#"Failed to parse body: json: unknown field "Kee""#;
    assert_eq!(answer.outcome(), (400, text));
}

/// Java's and .NET's clients write `null` for what is not given.
#[test]
fn null_is_what_was_not_given() {
    let server = Server::start();
    let op = json!({"KV": {"Verb": "set", "Key": "k", "Value": "djE=", "Flags": null, "Index": null, "Session": null, "Namespace": null}});
    let answer = server.put("/v1/txn", json!([op]).to_string());
    assert_eq!(answer.status, 200, "{}", answer.text());
}

/// Ruby's `Base64.encode64` and the `base64` command break long lines, and Consul 1.8.7 accepts that.
#[test]
fn values_may_have_broken_lines() {
    let server = Server::start();
    let op = json!({"KV": {"Verb": "set", "Key": "k", "Value": "dj\r\nE=\n"}});
    let answer = server.put("/v1/txn", json!([op]).to_string());
    assert_eq!(answer.status, 200, "{}", answer.text());
    let state = server.state();
    assert!(state.txns[0].starts_with("Kv(Set) k=v1 "));
}

#[test]
fn failures_are_a_conflict_that_names_each() {
    let server = Server::start();
    server.state().txn = TxnResult {
        rows: Vec::new(),
        errors: vec![TxnError {
            op: 1,
            what: "key \"k\" doesn't exist".into(),
            code: wire::TxnErrorCode::Other,
        }],
        row_counts: wire::RowCounts::default(),
    };
    let body = r#"[{"KV":{"Verb":"set","Key":"a"}},{"KV":{"Verb":"get","Key":"k"}}]"#;
    let answer = server.put("/v1/txn", body);
    assert_eq!(answer.status, 409);
    assert_eq!(
        answer.text(),
        r#"{"Results":null,"Errors":[{"OpIndex":1,"What":"key \"k\" doesn't exist"}]}"#
    );
    // What is wrong whatever the state does not even enter the log.
    let body = r#"[{"KV":{"Verb":"sett","Key":"a"}},{"KV":{"Verb":"set"}}]"#;
    let answer = server.put("/v1/txn", body);
    assert_eq!(answer.status, 409);
    assert_eq!(
        answer.text(),
        r#"{"Results":null,"Errors":[{"OpIndex":0,"What":"unknown KV operation: sett"},{"OpIndex":1,"What":"Must provide key"}]}"#
    );
    // `get-tree` without a key is an error; it does not return all keys.
    let tree = r#"{"KV":{"Verb":"get-tree","Key":""}}"#;
    let node = r#"{"Node":{"Verb":"get","Node":{"Node":"n"}}}"#;
    for (body, at) in [(format!("[{tree}]"), 0), (format!("[{node},{tree}]"), 1)] {
        let answer = server.put("/v1/txn", body);
        let errors =
            format!(r#"{{"Results":null,"Errors":[{{"OpIndex":{at},"What":"Must provide key"}}],"#);
        assert_eq!(answer.status, 409);
        assert!(answer.text().starts_with(&errors), "{}", answer.text());
    }
    assert_eq!(server.state().txns.len(), 2, "of the first request");
}

#[test]
fn one_that_only_reads_says_how_fresh_it_is_when_it_fails() {
    let server = Server::start();
    server.state().txn.errors = vec![TxnError {
        op: 0,
        what: "key \"k\" doesn't exist".into(),
        code: wire::TxnErrorCode::Other,
    }];
    let index = server.state().index;
    for body in [
        r#"[{"KV":{"Verb":"get","Key":"k"}}]"#,
        // These are refused before they run.
        r#"[{"KV":{"Verb":"get"}}]"#,
        r#"[{"KV":{"Verb":"get"}},{"Node":{"Verb":"get"}}]"#,
    ] {
        let answer = server.put("/v1/txn", body);
        assert_eq!(answer.status, 409, "{body}");
        let document: serde_json::Value = serde_json::from_slice(&answer.body).unwrap();
        assert_eq!(document["Errors"][0]["OpIndex"], 0, "{body}");
        assert_eq!(document["Index"], index, "{body}");
        assert_eq!(document["KnownLeader"], true, "{body}");
        assert_eq!(answer.header("X-Consul-Index"), Some(&*index.to_string()));
        assert_eq!(answer.header("X-Consul-Knownleader"), Some("true"));
    }
}

#[test]
fn an_oversized_body_names_its_limit() {
    let limits = HttpLimits {
        txn_bytes_max: 4,
        ..HttpLimits::default()
    };
    let server = Server::with(limits, |_| {});
    for rest in [
        "Content-Length: 5\r\n\r\n[   ]",
        "Transfer-Encoding: chunked\r\n\r\n5\r\n[   ]\r\n0\r\n\r\n",
    ] {
        let mut client = server.client();
        client.send(format!("PUT /v1/txn HTTP/1.1\r\nHost: a\r\n{rest}").as_bytes());
        let text = "Request body(5 bytes) too large, max size: 4 bytes. See \
                    limits.txn_max_req_len in the agent's configuration.";
        assert_eq!(client.read().outcome(), (413, text));
    }
}

#[test]
fn one_that_only_reads_stays_out_of_the_log_and_says_how_fresh_it_is() {
    let server = Server::start();
    server.state().txn.rows = vec![row("k", "v")];
    server.state().last_contact_ms = 12;
    let body = r#"[{"KV":{"Verb":"get","Key":"k"}}]"#;
    for (query, mode, level, contact) in [
        ("", ReadMode::Default, "leader", 0),
        ("?consistent", ReadMode::Consistent, "consistent", 0),
        ("?stale", ReadMode::Stale, "stale", 12_000_000),
    ] {
        let answer = server.put(&format!("/v1/txn{query}"), body);
        assert_eq!(answer.status, 200);
        let document = answer.json();
        assert_eq!(document["Results"][0]["KV"]["Value"], "dg==");
        assert_eq!(document["ConsistencyLevel"], level);
        assert_eq!(document["LastContact"], contact);
        assert_eq!(document["KnownLeader"], true);
        assert_eq!(answer.header("X-Consul-Knownleader"), Some("true"));
        let state = server.state();
        let (asked, read) = state.reads.last().unwrap();
        assert!(*asked == mode && matches!(read, QueryBody::Txn(_)));
    }
    assert!(server.state().txns.is_empty());
    let pretty = server.put("/v1/txn?pretty", body);
    let row = "\n            \"KV\": {\n                \"LockIndex\": 0,\n";
    assert!(pretty.text().contains(row), "{}", pretty.text());
    server.state().txn = TxnResult::default();
    assert_eq!(server.put("/v1/txn", "[]").json()["Results"], json!([]));
}

#[test]
fn limits_txn_max_ops_allows_more_operations() {
    let limits = HttpLimits {
        txn_ops_max: TXN_OPS_DEFAULT + 1,
        ..HttpLimits::default()
    };
    let server = Server::with(limits, |_| {});
    let op = json!({"KV": {"Verb": "get", "Key": "k"}});
    let txn = |count: usize| json!(vec![op.clone(); count]).to_string();
    let status = |count: usize| server.put("/v1/txn", txn(count)).status;
    assert_eq!(
        (status(TXN_OPS_DEFAULT + 1), status(TXN_OPS_DEFAULT + 2)),
        (200, 413)
    );
}

#[test]
fn bad_requests_change_nothing_and_say_why() {
    let server = Server::start();
    let op = json!({"KV": {"Verb": "get", "Key": "k"}});
    let too_many = json!(vec![op; TXN_OPS_DEFAULT + 1]).to_string();
    let huge = vec![b' '; TXN_BODY_BYTES_MAX + 1];
    for (body, status, text) in [
        (
            r#"[{"Session":{}}]"#.as_bytes(),
            400,
            r#"Failed to parse body: json: unknown field "Session""#,
        ),
        (b"{", 400, "Failed to parse body: "),
        (
            b"[{}]",
            400,
            "Failed to parse body: an operation is one of KV, Node, Service and Check",
        ),
        (
            br#"[{"KV":{"Verb":"set","Key":"k","Value":"???"}}]"#,
            400,
            "Failed to parse body: value of key \"k\": ",
        ),
        (
            too_many.as_bytes(),
            413,
            "Transaction contains too many operations (129 > 128)",
        ),
        (&huge, 413, "Request body(524289 bytes) too large"),
    ] {
        let answer = server.put("/v1/txn", body);
        assert_eq!(answer.status, status, "{}", answer.text());
        assert!(answer.text().starts_with(text), "{}", answer.text());
    }
    assert!(server.state().txns.is_empty() && server.state().reads.is_empty());
    let answer = server.get("/v1/txn");
    assert_eq!(answer.status, 405);
    assert_eq!(answer.header("Allow"), Some("OPTIONS,PUT"));
    server.state().failure = Some(failure(FailureKind::NoLeader, ""));
    let answer = server.put("/v1/txn", r#"[{"KV":{"Verb":"set","Key":"k"}}]"#);
    assert_eq!((answer.status, answer.text()), (500, "No cluster leader"));
}
