//! Tests that what people ordinarily send works, and that no part of a write is ignored.

use curia_fsm::{
    records::RecordOp,
    txn_catalog::{KvOp, MixedOp, MixedTxn},
};
use engine::client::{ClientOptions, blocking::Client};
use serde_json::{Value, json};
use wire::{
    Addition, Command, KvVerb, ShardId, Ttl, TxnArgs, TxnOp, TxnOps, TxnVerb,
    limits::KEY_BYTES_MAX, texts::OUTLIVES_NODE,
};

use crate::{
    cli_support::{curia, finish},
    cluster::{
        acl::{self, ROOT},
        group::Group,
        http::Answer,
    },
    kv::ttls::wait_for_level,
    links::client_agents::client,
};

#[track_caller]
fn assert_refused(answer: &Answer, status: u16, text: &str) {
    assert!(
        answer.status == status && answer.text().contains(text),
        "{status} {text}: {answer}"
    );
}

#[test]
fn a_client_agent_refuses_a_write_that_would_ignore_a_parameter() {
    let group = Group::formed(1, &[]);
    let agent = client(&group, 4, "a", 0, &[]);
    wait_for_level(&agent, "");
    agent.post_ok("/v1/kv/p/a?ttl=1h", "");
    for query in ["ends=p/", "start_after=p/b", "separator=/"] {
        let answer = agent.delete_any(&format!("/v1/kv/p/?recurse&{query}"));
        assert_refused(&answer, 400, "for reading only");
    }
    for name in ["before", "dry-run"] {
        let answer = agent.delete_any(&format!("/v1/kv/p/?recurse&{name}=1"));
        assert_refused(&answer, 400, name);
    }
    let answer = agent.post_any("/v1/kv/p/a?expire=0.1ns", "");
    assert_refused(&answer, 400, "\"0.1ns\"");
    let answer = agent.put_any("/v1/session/create?ttl=30s", "");
    assert_refused(&answer, 400, "only to /v1/kv/");
    assert!(agent.get_ok("/v1/kv/p/a").json()[0]["TTL"].is_string());
}

#[test]
fn a_native_operation_with_a_field_of_another_verb_is_refused() {
    let group = Group::formed(1, &[]);
    wait_for_level(&group[0], "");
    let mut native = Client::connect(ClientOptions {
        seeds: vec![group[0].server_address()],
        ..ClientOptions::default()
    })
    .unwrap();
    let mut refuses = |command, field: &str| {
        let error = native.execute(ShardId(0), command).unwrap_err().to_string();
        assert!(error.contains(&format!("takes no {field}")), "{error}");
    };
    let encode = |op| Command::Txn(TxnOps::new(&[op])).encode();
    let add = TxnOp {
        args: TxnArgs::Add(Addition::new(1)),
        ..TxnOp::new(TxnVerb::Add, b"n")
    };
    let delete = TxnOp::new(TxnVerb::Kv(KvVerb::Delete), b"ready");
    for (op, field) in [
        (TxnOp { value: b"5", ..add }, "value"),
        (TxnOp { flags: 7, ..add }, "flags"),
        (TxnOp { index: 7, ..delete }, "index"),
        (
            TxnOp {
                session: b"s",
                ..delete
            },
            "session",
        ),
    ] {
        refuses(encode(op), field);
        let ops = vec![MixedOp::Kv(KvOp::from(&op))];
        refuses(RecordOp::Txn(MixedTxn { ops }).encode(), field);
    }

    // The encoder writes only the arguments of the verb, so the verb is changed afterwards.
    let with_ttl = TxnOp {
        args: TxnArgs::Ttl(Ttl::Ms(60_000)),
        ..TxnOp::new(TxnVerb::SetTtl, b"n")
    };
    for (op, meant, field) in [
        (with_ttl, TxnVerb::Kv(KvVerb::Set), "TTL"),
        (add, TxnVerb::SetTtl, "delta"),
    ] {
        let mut command = encode(op).to_vec();
        let other = encode(TxnOp {
            verb: TxnVerb::CasTtl,
            ..op
        });
        let verb_at = (0..other.len()).find(|at| command[*at] != other[*at]);
        command[verb_at.unwrap()] = meant.number();
        refuses(command.into(), field);
    }
    assert_eq!(group[0].get_any("/v1/kv/n").status, 404);
    group[0].get_ok("/v1/kv/ready");
}

#[test]
fn a_counter_that_is_no_number_is_shown_only_to_its_readers() {
    let group = acl::guarded(1, json!({}));
    let server = &group[0];
    wait_for_level(server, &format!("token={ROOT}"));
    let long = "9".repeat(1000);
    for (value, text) in [
        ("5\n", r#"value "5\n" has a line end"#),
        (" -5\r\n", "write -5 without it"),
        ("1.5", r#"value "1.5" is not a decimal"#),
        (&long, r#"99"… is not a decimal"#),
    ] {
        assert!(acl::put(server, "/v1/kv/n", ROOT, value).is_true());
        assert_refused(&acl::post(server, "/v1/kv/n?add=1", ROOT, ""), 409, text);
    }
    let add = json!([{"KV": {"Verb": "add", "Key": "n", "Delta": 1}}]);
    for denied in [
        server.post_any("/v1/kv/n?add=1", ""),
        server.put_any("/v1/txn", add.to_string()),
    ] {
        let text = denied.text();
        assert!(text.contains("Permission denied") && !text.contains("its value"));
    }
}

#[test]
fn days_work_and_are_stored_as_hours() {
    let group = acl::guarded(1, json!({}));
    let server = &group[0];
    wait_for_level(server, &format!("token={ROOT}"));
    let written = |answer: Answer| {
        assert_eq!(answer.status, 200, "{answer}");
        answer.json()
    };
    let put = |path: &str, body: Value| written(acl::put(server, path, ROOT, body.to_string()));
    let get = |path: &str| acl::get(server, path, ROOT).json();

    let mut command = curia(&["kv", "put", "-ttl=7d", "k", "v"]);
    command.env("CONSUL_HTTP_ADDR", server.http_address().to_string());
    command.env("CONSUL_HTTP_TOKEN", ROOT);
    finish(command, "").has(0, "Success");
    let row = get("/v1/kv/k");
    let left = row[0]["TTL"].as_str().unwrap();
    assert!(
        left.starts_with("168h") || left.starts_with("167h"),
        "{left}"
    );

    let token = put("/v1/acl/token", json!({"ExpirationTTL": "7d"}));
    assert!(token["ExpirationTime"].is_string());

    put("/v1/session/create", json!({"TTL": "1d"}));
    assert_eq!(get("/v1/session/list")[0]["TTL"], "24h0m0s");
    let answer = acl::put(server, "/v1/session/create", ROOT, r#"{"TTL": "7d"}"#);
    assert_refused(&answer, 400, "'7d': give a duration from");

    let query = json!({"Name": "q", "Service": {"Service": "web"}, "DNS": {"TTL": "1d"}});
    written(acl::post(server, "/v1/query", ROOT, query.to_string()));
    assert_eq!(get("/v1/query")[0]["DNS"]["TTL"], "24h0m0s");

    let key = "-----BEGIN PUBLIC KEY-----\nMCowBQYDK2VwAyEA+w/qa4/EtaFHmueqdQHed6bsefH7UWzsZnxkb8EAghc=\n-----END PUBLIC KEY-----\n";
    let config = json!({"JWTSupportedAlgs": ["EdDSA"], "JWTValidationPubKeys": [key], "ExpirationLeeway": "1d"});
    let method = json!({"Name": "m", "Type": "jwt", "MaxTokenTTL": "2d", "Config": config});
    let method = put("/v1/acl/auth-method", method);
    assert_eq!(method["MaxTokenTTL"], "48h0m0s");
    assert_eq!(method["Config"]["ExpirationLeeway"], "24h0m0s");
}

#[test]
fn the_page_after_the_longest_key_can_be_requested() {
    let group = Group::formed(1, &[]);
    let agent = client(&group, 4, "a", 0, &[]);
    let prefix = "é".repeat(KEY_BYTES_MAX / 2 - 1);
    let keys = ["à", "ü"].map(|end| format!("{prefix}{end}"));
    let ops = keys
        .each_ref()
        .map(|key| json!({"KV": {"Verb": "set", "Key": key}}));
    agent.put_until_ok("/v1/txn", json!(ops).to_string());
    let escaped = prefix.replace('é', "%C3%A9");
    for entry in [&group[0], &agent] {
        for path in ["", &escaped] {
            let listing = format!("/v1/kv/{path}?keys&limit=1");
            let first = entry.get_ok(&listing);
            let next = first.header("x-curia-next");
            let second = entry.get_ok(&format!("{listing}&start-after={next}"));
            assert_eq!(second.json(), json!([keys[1]]));
        }
        let after = format!("-start-after={}", keys[0]);
        let mut command = curia(&["kv", "get", "-keys", "-limit=1", &after, &prefix]);
        command.env("CONSUL_HTTP_ADDR", entry.http_address().to_string());
        finish(command, "").says(&format!("{}\n", keys[1]));
    }
}

#[test]
fn a_filter_may_repeat_a_thousand_times_and_gets_400_beyond_a_limit() {
    let group = Group::formed(1, &[]);
    let server = &group[0];
    for (route, field) in [
        ("catalog/nodes", "Node"),
        ("agent/services", "Service"),
        ("agent/members", "Name"),
        ("config/service-defaults", "Name"),
    ] {
        let path = |regex: &str| format!("/v1/{route}?filter={field}+matches+%60{regex}%60");
        server.get_ok(&path("%5E.%7B1,1000%7D$"));
        let answer = server.get_any(&path("(.%7B100%7D)%7B100%7D"));
        assert_refused(&answer, 400, "replace large counts");
    }
}

#[test]
fn a_session_that_outlives_its_node_needs_a_ttl_and_no_other_check_in_either_field() {
    let group = Group::formed(1, &[]);
    for session in [
        json!({"NodeChecks": [OUTLIVES_NODE]}),
        json!({"NodeChecks": [OUTLIVES_NODE], "TTL": "0s"}),
        json!({"Checks": [OUTLIVES_NODE, "serfHealth"], "TTL": "10s"}),
        json!({"NodeChecks": [OUTLIVES_NODE, "serfHealth"], "TTL": "10s"}),
    ] {
        let answer = group[0].put_any("/v1/session/create", session.to_string());
        assert_refused(&answer, 400, "set TTL");
    }
    let session = json!({"checks": [OUTLIVES_NODE], "ttl": "15s"});
    group[0].put_ok("/v1/session/create", session.to_string());
    let sessions = group[0].get_ok("/v1/session/list").json();
    assert_eq!(sessions[0]["NodeChecks"], json!([OUTLIVES_NODE]));
}

#[test]
fn a_refusal_that_consul_lacks_is_400_and_each_names_its_cause() {
    let group = acl::guarded(1, json!({}));
    let server = &group[0];
    let long = "n".repeat(3000);
    let node = |field: &str, value: Value| json!({"Node": "n", "Address": "a", field: value});
    let query = json!({"Name": long, "Service": {"Service": "web"}});
    let answer = acl::post(server, "/v1/query", ROOT, query.to_string());
    assert_refused(&answer, 400, "Name of 3000 bytes");
    for (route, body, status, text) in [
        (
            "catalog/register",
            node("Service", json!({"Service": long})),
            400,
            "Service name is too long",
        ),
        (
            "catalog/register",
            node("PeerName", json!("p")),
            400,
            "no peer \"p\"",
        ),
        (
            "acl/mode",
            json!({"mode": "Open"}),
            400,
            "Invalid Mode \"Open\"",
        ),
        ("acl/role", json!({"Name": long}), 500, "It has 3000 bytes"),
        (
            "acl/token",
            json!({"ExpirationTTL": "0.1ns"}),
            500,
            "less than 1m0s",
        ),
        (
            "acl/token",
            json!({"ExpirationTTL": 0.5}),
            500,
            "less than 1m0s",
        ),
        (
            "acl/auth-method",
            json!({"Name": "m", "Type": "jwt", "MaxTokenTTL": "1w"}),
            500,
            "is \"1w\"",
        ),
        (
            "txn",
            json!([{"KV": {"Verb": "set", "Key": "k", "Value": "a b"}}]),
            400,
            "in Base64",
        ),
    ] {
        let answer = acl::put(server, &format!("/v1/{route}"), ROOT, body.to_string());
        assert_refused(&answer, status, text);
    }
}
