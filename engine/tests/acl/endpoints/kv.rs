//! Tests of authorization for keys: reads, writes, transactions, listings and pages.

use serde_json::{Value, json};

use super::watches::Watch;
use crate::cluster::{
    self,
    acl::{ROOT, bearer, delete, get, guarded, lacks, put, status_and_text},
    http::Answer,
    wait_for,
};

#[test]
fn keys_are_read_written_and_listed_as_the_rules_say() {
    let group = guarded(1, json!({"enable_key_list_policy": false}));
    let server = &group.servers[0];
    for key in ["app/a", "app/b", "app/secret/x", "other"] {
        assert!(put(server, &format!("/v1/kv/{key}"), ROOT, key).is_true());
    }
    let rules = r#"key_prefix "app/" { policy = "write" } key_prefix "app/secret/" { policy = "deny" }
        key "other" { policy = "read" }"#;
    let secret = bearer(server, "app", rules);
    let t = secret.as_str();
    let denied = |what: &str, key: &str| lacks(server, t, &format!("'key:{what}' on \"{key}\""));
    // Single keys.
    assert_eq!(get(server, "/v1/kv/app/none", t).status, 404);
    assert_eq!(
        status_and_text(&get(server, "/v1/kv/app/secret/x", t)),
        denied("read", "app/secret/x")
    );
    // Listings leave out what is hidden, and say so to whom brought a token.
    let reported = "x-consul-results-filtered-by-acls";
    let keys =
        |answer: &Answer| -> Vec<String> { answer.rows().into_iter().map(|row| row.key).collect() };
    let list = get(server, "/v1/kv/?recurse", t);
    assert_eq!(keys(&list), ["app/a", "app/b", "other"]);
    assert_eq!(list.header(reported), "true");
    let list = get(server, "/v1/kv/app/a?recurse", t);
    assert_eq!((keys(&list).len(), list.header(reported)), (1, ""));
    let names = get(server, "/v1/kv/?keys", t);
    assert_eq!(
        (names.json(), names.header(reported)),
        (json!(["app/a", "app/b", "other"]), "true")
    );
    // As in Consul 1.8.7, a folder is listed if the token may read a key in it. Permission for the key
    // `app/` alone does not reveal that there are keys under it.
    let one = r#"key "app/secret/x" { policy = "read" }"#;
    let one = bearer(server, "one", one);
    let folder = bearer(server, "folder", r#"key "app/" { policy = "read" }"#);
    for (path, token, names) in [
        ("?keys&separator=/", &one, json!(["app/"])),
        ("app/?keys&separator=/", &one, json!(["app/secret/"])),
        ("?keys&separator=/&start-after=app/", &one, json!([])),
        ("?keys&separator=/&limit=1", &secret, json!(["app/"])),
        ("?keys&separator=/", &folder, json!([])),
    ] {
        let answer = get(server, &format!("/v1/kv/{path}"), token);
        assert_eq!(answer.json(), names, "{path}");
    }
    let hidden = get(server, "/v1/kv/app/secret/?recurse", t);
    assert_eq!((hidden.status, hidden.header(reported)), (404, "true"));
    assert_eq!(
        get(server, "/v1/kv/app/secret/x?raw&recurse", t).status,
        404
    );
    // A prefix may be deleted if nothing under it is refused.
    assert_eq!(
        status_and_text(&delete(server, "/v1/kv/app/?recurse", t)),
        denied("write", "app/")
    );
    assert!(delete(server, "/v1/kv/app/b?recurse", t).is_true());
    assert_eq!(
        status_and_text(&delete(server, "/v1/kv/?recurse", t)),
        lacks(server, t, "'key:write'")
    );
    // Transactions: each operation by itself.
    let ops = json!([
        {"KV": {"Verb": "set", "Key": "app/d", "Value": "MQ=="}},
        {"KV": {"Verb": "set", "Key": "other", "Value": "MQ=="}},
        {"KV": {"Verb": "check-index", "Key": "app/secret/x", "Index": 1}},
        {"KV": {"Verb": "delete-tree", "Key": "app/"}},
    ]);
    let refused = put(server, "/v1/txn", t, ops.to_string());
    assert_eq!(refused.status, 409, "{}", refused.text());
    let errors = refused.json()["Errors"].clone();
    let expected: Vec<Value> = [
        (1, denied("write", "other").1),
        (2, denied("read", "app/secret/x").1),
        (3, denied("write", "app/").1),
    ]
    .into_iter()
    .map(|(at, what)| json!({"OpIndex": at, "What": what}))
    .collect();
    assert_eq!(errors, json!(expected));
    assert_eq!(
        get(server, "/v1/kv/app/d", t).status,
        404,
        "nothing was done"
    );
    let reads = json!([
        {"KV": {"Verb": "get", "Key": "app/a"}},
        {"KV": {"Verb": "get", "Key": "app/secret/x"}},
        {"KV": {"Verb": "get-tree", "Key": "app/"}},
    ]);
    let read = put(server, "/v1/txn", t, reads.to_string());
    let rows = read.json()["Results"].as_array().unwrap().len();
    assert_eq!(
        (read.status, rows, read.header(reported)),
        (200, 2, "true"),
        "{}",
        read.text()
    );
    assert_eq!(read.header("x-consul-default-acl-policy"), "deny");
    // Who may read one key of a folder is shown the folder when that key comes, whatever else is in it.
    let late = bearer(server, "late", r#"key "app/late" { policy = "read" }"#);
    let folders = "/v1/kv/?keys&separator=/";
    let before = get(server, folders, &late);
    assert_eq!(before.json(), json!([]));
    let index = before.header("x-consul-index");
    let path = format!("{folders}&index={index}&wait=10m");
    std::thread::scope(|threads| {
        let waiter = threads.spawn(|| get(server, &path, &late));
        wait_for("a waiter", || {
            let metrics = get(server, "/v1/agent/metrics", ROOT).json();
            let mut gauges = metrics["Gauges"].as_array().into_iter().flatten();
            let found = gauges.find(|gauge| gauge["Name"] == "curia.http.requests_waiting");
            let waits = found.is_some_and(|gauge| gauge["Value"] == 1.0);
            cluster::check(waits, || metrics.to_string())
        });
        assert!(put(server, "/v1/kv/app/late", ROOT, "1").is_true());
        let answer = waiter.join().expect("the waiter is answered");
        assert_eq!(answer.json(), json!(["app/"]));
    });
}

#[test]
fn listing_needs_list_where_it_is_so_configured() {
    let group = guarded(1, json!({"enable_key_list_policy": true}));
    let server = &group.servers[0];
    assert!(put(server, "/v1/kv/a/1", ROOT, "1").is_true());
    let reader = bearer(server, "reader", "key_prefix \"a/\" { policy = \"read\" }");
    let lister = bearer(server, "lister", "key_prefix \"a/\" { policy = \"list\" }");
    for path in ["/v1/kv/a/?recurse", "/v1/kv/a/?keys"] {
        let refused = lacks(server, &reader, "'key:list' on \"a/\"");
        assert_eq!(status_and_text(&get(server, path, &reader)), refused);
        assert_eq!(get(server, path, &lister).status, 200);
    }
    assert_eq!(get(server, "/v1/kv/a/1", &reader).status, 200);
    // A running watch ends when its token loses the permission to list.
    let mut watch = Watch::open(server, &format!("/v1/kv/a/?watch&token={lister}"));
    assert_eq!(watch.key("row"), "a/1");
    assert_eq!(watch.next().0, "synced");
    let found = get(server, "/v1/acl/policy/name/lister", ROOT).json();
    let path = format!("/v1/acl/policy/{}", found["ID"].as_str().unwrap());
    let rules = "key_prefix \"a/\" { policy = \"read\" }";
    let body = json!({"Name": "lister", "Rules": rules}).to_string();
    assert_eq!(put(server, &path, ROOT, body).status, 200);
    assert!(put(server, "/v1/kv/a/2", ROOT, "1").is_true());
    let (name, data) = watch.next();
    assert_eq!(name, "reset");
    let reason = data["Reason"].as_str().expect("a reason");
    assert!(reason.ends_with("'key:list' on \"a/\""), "{reason}");
}

#[test]
fn pages_hold_as_many_as_were_asked_for_and_name_nothing_hidden() {
    let group = guarded(1, json!({}));
    let server = &group.servers[0];
    for key in ["a", "h/1", "h/2", "h/3", "k", "z"] {
        assert!(put(server, &format!("/v1/kv/{key}"), ROOT, "1").is_true());
    }
    let rules = "key_prefix \"\" { policy = \"read\" } key_prefix \"h/\" { policy = \"deny\" }";
    let t = bearer(server, "p", rules);
    for (what, next) in [("recurse", "k"), ("keys", "k")] {
        let names = |answer: &Answer| -> Vec<String> {
            let json = answer.json();
            let name = |item: &Value| match item {
                Value::String(name) => name.clone(),
                row => row["Key"].as_str().unwrap().to_owned(),
            };
            json.as_array().unwrap().iter().map(name).collect()
        };
        let first = get(server, &format!("/v1/kv/?{what}&limit=2"), &t);
        assert_eq!(
            (names(&first), first.header("x-curia-next")),
            (vec!["a".to_owned(), "k".to_owned()], next)
        );
        assert_eq!(first.header("x-consul-results-filtered-by-acls"), "true");
        let rest = get(
            server,
            &format!("/v1/kv/?{what}&limit=2&start-after={next}"),
            &t,
        );
        assert_eq!(
            (names(&rest), rest.header("x-curia-next")),
            (vec!["z".to_owned()], "")
        );
    }
}
