//! Tests of authorization for the catalog, sessions and config entries.

use serde_json::{Value, json};

use super::all;
use crate::cluster::{
    acl::{ROOT, bearer, get, guarded, lacks, put, register_as_root, status_and_text},
    http::Answer,
    server::Server,
};

/// Registers with all rights.
fn register(server: &Server, node: &str, service: &str) {
    let body = json!({
        "Node": node,
        "Address": "10.0.0.1",
        "Service": {"Service": service, "ID": format!("{service}-1"), "Port": 80},
        "Checks": [
            {"Node": node, "CheckID": "alive", "Name": "alive", "Status": "passing"},
            {"Node": node, "CheckID": format!("{service}-up"), "Name": "up", "Status": "passing", "ServiceID": format!("{service}-1")},
        ],
    });
    register_as_root(server, &body);
}

#[test]
fn sessions_and_config_entries_are_guarded_by_their_names() {
    let group = guarded(1, json!({}));
    let server = &group.servers[0];
    let rules = r#"session "n1" { policy = "write" } service "web" { policy = "read" }"#;
    let t = &bearer(server, "p", rules);

    // The node counts, whether or not it is there.
    let create = |body: &str| status_and_text(&put(server, "/v1/session/create", t, body));
    assert_eq!(create(""), lacks(server, t, "'session:write' on \"s1\""));
    let missing = (500, "apply failed: Missing node registration".into());
    assert_eq!(create(r#"{"Node": "n1"}"#), missing);
    // As in Go, the last value is used, and that is the one that is authorized.
    let refused = lacks(server, t, "'session:write' on \"n2\"");
    assert_eq!(create(r#"{"Node": "n1", "node": "n2"}"#), refused);

    let [own, others] = ["n1", "n2"].map(|node| {
        register(server, node, "web");
        let body = json!({"Node": node, "Checks": []}).to_string();
        let created = put(server, "/v1/session/create", ROOT, body).json();
        created["ID"].as_str().expect("an id").to_owned()
    });
    let destroy = format!("/v1/session/destroy/{others}");
    assert_eq!(status_and_text(&put(server, &destroy, t, "")), refused);
    assert!(all(&get(server, "/v1/session/list", ROOT), &["ID"]).contains(&others));
    for name in ["web", "db"] {
        let entry = json!({"Kind": "service-defaults", "Name": name}).to_string();
        assert!(put(server, "/v1/config", ROOT, entry).is_true());
    }
    for (path, field, shown) in [
        ("/v1/session/list", "ID", &*own),
        ("/v1/config/service-defaults", "Name", "web"),
    ] {
        let list = get(server, path, t);
        assert_eq!(all(&list, &[field]), [shown]);
        assert_eq!(list.header("x-consul-results-filtered-by-acls"), "true");
    }
}

#[test]
fn of_the_catalog_only_what_may_be_seen_is_shown() {
    let group = guarded(1, json!({}));
    let server = &group.servers[0];
    register(server, "n1", "web");
    register(server, "n1", "db");
    register(server, "n2", "web");
    let secret = bearer(
        server,
        "p",
        r#"node "n1" { policy = "read" } service "web" { policy = "read" }"#,
    );
    let t = secret.as_str();
    let reported = |answer: &Answer| answer.header("x-consul-results-filtered-by-acls") == "true";
    let see = |path: &str| {
        let answer = get(server, path, t);
        assert_eq!(answer.status, 200, "{path}: {}", answer.text());
        answer
    };
    for (path, field, expected) in [
        ("/v1/catalog/nodes", &["Node"][..], vec!["n1"]),
        ("/v1/catalog/service/web", &["Node"], vec!["n1"]),
        ("/v1/health/node/n1", &["CheckID"], vec!["alive", "web-up"]),
        ("/v1/health/checks/web", &["Node"], vec!["n1"]),
        (
            "/v1/health/state/passing",
            &["CheckID"],
            vec!["alive", "web-up"],
        ),
        ("/v1/health/service/web", &["Node", "Node"], vec!["n1"]),
    ] {
        let answer = see(path);
        assert_eq!(all(&answer, field), expected, "{path}");
        assert!(reported(&answer), "{path}");
        let whole = get(server, path, ROOT);
        assert!(!reported(&whole), "{path}");
        assert!(all(&whole, field).len() > expected.len(), "{path}");
    }
    // The ACL filter runs before the request's filter. Otherwise the indication that results were
    // removed would leak information about hidden ones.
    for filter in ["Node==n2", "Node==n3"] {
        for path in [
            "/v1/catalog/nodes",
            "/v1/catalog/service/web",
            "/v1/health/checks/web",
        ] {
            let answer = see(&format!("{path}?filter={filter}"));
            let found = (answer.text(), reported(&answer));
            assert_eq!(found, ("[]".into(), true), "{path} {filter}");
        }
        let services = see(&format!("/v1/catalog/services?filter={filter}"));
        assert!(reported(&services), "{filter}");
    }
    for path in [
        "/v1/catalog/service/db",
        "/v1/health/service/db",
        "/v1/health/checks/db",
    ] {
        let answer = see(path);
        assert_eq!(
            (answer.text(), reported(&answer)),
            ("[]".into(), true),
            "{path}"
        );
    }
    let services = see("/v1/catalog/services");
    assert_eq!(
        (services.json(), reported(&services)),
        (json!({"web": []}), true)
    );
    let node = see("/v1/catalog/node/n1");
    let names: Vec<_> = node.json()["Services"]
        .as_object()
        .unwrap()
        .keys()
        .cloned()
        .collect();
    assert_eq!((names, reported(&node)), (vec!["web-1".to_owned()], true));
    let hidden = see("/v1/catalog/node/n2");
    assert_eq!((hidden.text(), reported(&hidden)), ("null".into(), true));
    let list = see("/v1/catalog/node-services/n1").json();
    assert_eq!(list["Services"].as_array().unwrap().len(), 1);
    // What is left keeps its bytes.
    let whole = get(server, "/v1/catalog/node/n1", ROOT).json();
    assert_eq!(node.json()["Services"]["web-1"], whole["Services"]["web-1"]);
}

#[test]
fn the_catalog_is_changed_by_those_who_own_what_they_change() {
    let group = guarded(1, json!({}));
    let server = &group.servers[0];
    register(server, "n1", "web");
    register(server, "n1", "db");
    let web = bearer(server, "web", "service \"web\" { policy = \"write\" }");
    let n1 = bearer(server, "n1", "node \"n1\" { policy = \"write\" }");
    let write = |path: &str, token: &str, body: Value| {
        status_and_text(&put(
            server,
            &format!("/v1/catalog/{path}"),
            token,
            body.to_string(),
        ))
    };
    let done = (200, "true".to_owned());
    let of_db = lacks(server, &web, "'service:write' on \"db\"");
    let of_n1 = lacks(server, &web, "'node:write' on \"n1\"");
    let n1_db = lacks(server, &n1, "'service:write' on \"db\"");
    let of_n9 = lacks(server, &web, "'node:write' on \"n9\"");
    let service = |name: &str, id: &str| json!({"Node": "n1", "SkipNodeUpdate": true, "Service": {"Service": name, "ID": id}});
    for (token, body, expected) in [
        (&web, service("web", "web-2"), &done),
        (&web, service("db", "db-2"), &of_db),
        // Another's place is not taken by giving it one's own name.
        (&web, service("web", "db-1"), &of_db),
        (&web, json!({"Node": "n1", "Address": "10.9.9.9"}), &of_n1),
        (&n1, json!({"Node": "n1", "Address": "10.0.0.1"}), &done),
        // What is known of the node may be repeated with a service.
        (
            &web,
            json!({"Node": "n1", "Address": "10.0.0.1", "Service": {"Service": "web", "ID": "web-2"}}),
            &done,
        ),
        (
            &web,
            json!({"Node": "n1", "Address": "10.9.9.9", "Service": {"Service": "web", "ID": "web-2"}}),
            &of_n1,
        ),
        (
            &web,
            json!({"Node": "n1", "Address": "10.0.0.1", "NodeMeta": {"a": "b"}, "Service": {"Service": "web", "ID": "web-2"}}),
            &of_n1,
        ),
        // With `SkipNodeUpdate`, creating a missing node still requires permission for the node.
        (
            &web,
            json!({"Node": "n9", "SkipNodeUpdate": true, "Service": {"Service": "web", "ID": "web-9"}}),
            &of_n9,
        ),
        (&n1, service("db", "db-1"), &n1_db),
        (
            &web,
            json!({"Node": "n1", "SkipNodeUpdate": true, "Check": {"Node": "n1", "CheckID": "x", "Name": "x", "ServiceID": "web-1"}}),
            &done,
        ),
        (
            &web,
            json!({"Node": "n1", "SkipNodeUpdate": true, "Check": {"Node": "n1", "CheckID": "y", "Name": "y"}}),
            &of_n1,
        ),
        (
            &web,
            json!({"Node": "n1", "SkipNodeUpdate": true, "Check": {"Node": "n1", "CheckID": "z", "Name": "z", "ServiceID": "db-1"}}),
            &of_db,
        ),
    ] {
        assert_eq!(write("register", token, body.clone()), *expected, "{body}");
    }
    for (token, body, expected) in [
        (&web, json!({"Node": "n1", "ServiceID": "db-1"}), &of_db),
        (&web, json!({"Node": "n1", "CheckID": "db-up"}), &of_db),
        (&web, json!({"Node": "n1", "CheckID": "alive"}), &of_n1),
        (&web, json!({"Node": "n1"}), &of_n1),
        (&web, json!({"Node": "n1", "CheckID": "web-up"}), &done),
        (&web, json!({"Node": "n1", "ServiceID": "web-1"}), &done),
        // Whoever may change the node may take out anything of it.
        (&n1, json!({"Node": "n1", "ServiceID": "db-1"}), &done),
        (&n1, json!({"Node": "n1"}), &done),
    ] {
        assert_eq!(
            write("deregister", token, body.clone()),
            *expected,
            "{body}"
        );
    }
}

#[test]
fn transactions_on_the_catalog_are_guarded_by_operation() {
    let group = guarded(1, json!({}));
    let server = &group.servers[0];
    register(server, "n1", "web");
    register(server, "n1", "db");
    let t = bearer(
        server,
        "p",
        r#"service "web" { policy = "write" } key "k" { policy = "write" }"#,
    );
    let node = json!({"Node": "n1", "Address": "10.0.0.1"});
    let service = |name: &str, id: &str| json!({"ID": id, "Service": name});
    let check = |id: &str, service: &str| json!({"Node": "n1", "CheckID": id, "Name": id, "ServiceID": service});
    let ops = json!([
        {"KV": {"Verb": "set", "Key": "k", "Value": "MQ=="}},
        {"Node": {"Verb": "set", "Node": node}},
        {"Service": {"Verb": "set", "Node": "n1", "Service": service("web", "web-2")}},
        {"Service": {"Verb": "set", "Node": "n1", "Service": service("web", "db-1")}},
        {"Service": {"Verb": "delete", "Node": "n1", "Service": {"ID": "db-1"}}},
        {"Check": {"Verb": "set", "Check": check("new", "web-2")}},
        {"Check": {"Verb": "set", "Check": check("new", "db-1")}},
        {"Check": {"Verb": "delete", "Check": {"Node": "n1", "CheckID": "alive"}}},
        {"Node": {"Verb": "get", "Node": {"Node": "n1"}}},
    ]);
    let refused = put(server, "/v1/txn", &t, ops.to_string());
    assert_eq!(refused.status, 409, "{}", refused.text());
    let of_db = lacks(server, &t, "'service:write' on \"db\"").1;
    let of_n1 = lacks(server, &t, "'node:write' on \"n1\"").1;
    let error = |at: u32, what: &String| json!({"OpIndex": at, "What": what});
    // The sixth would put a check on what the third made one's own.
    assert_eq!(
        refused.json()["Errors"],
        json!([
            error(1, &of_n1),
            error(3, &of_db),
            error(4, &of_db),
            error(7, &of_n1)
        ])
    );
    let ops = json!([
        {"KV": {"Verb": "set", "Key": "k", "Value": "MQ=="}},
        {"Service": {"Verb": "set", "Node": "n1", "Service": service("web", "web-2")}},
        {"Check": {"Verb": "set", "Check": check("new", "web-2")}},
        {"Service": {"Verb": "get", "Node": "n1", "Service": {"ID": "db-1"}}},
        {"Node": {"Verb": "get", "Node": {"Node": "n1"}}},
        {"Check": {"Verb": "delete", "Check": {"Node": "n1", "CheckID": "web-up"}}},
    ]);
    let done = put(server, "/v1/txn", &t, ops.to_string());
    assert_eq!(done.status, 200, "{}", done.text());
    let json = done.json();
    let kinds: Vec<_> = json["Results"]
        .as_array()
        .unwrap()
        .iter()
        .map(|r| r.as_object().unwrap().keys().next().unwrap().clone())
        .collect();
    assert_eq!(kinds, ["KV", "Service", "Check"], "{}", done.text());
    assert_eq!(done.header("x-consul-results-filtered-by-acls"), "true");
    let whole = put(
        server,
        "/v1/txn",
        ROOT,
        json!([{"Node": {"Verb": "get", "Node": {"Node": "n1"}}}]).to_string(),
    );
    assert_eq!(whole.json()["Results"].as_array().unwrap().len(), 1);
}
