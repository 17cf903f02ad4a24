//! Tests of authorization for the endpoints of the agent and the operator.

use serde_json::{Value, json};

use super::all;
use crate::cluster::{
    self,
    acl::{ROOT, anonymous_lacks, bearer, get, guarded, lacks, put, status_and_text},
    wait_for,
};

#[test]
fn the_agents_and_operators_endpoints_are_guarded() {
    let group = guarded(1, json!({}));
    let server = &group.servers[0];
    let agent = bearer(server, "agent", "agent \"s1\" { policy = \"read\" }");
    let operator = bearer(server, "operator", "operator = \"read\"");
    assert_eq!(get(server, "/v1/agent/version", "").status, 200);
    for path in ["/v1/agent/self", "/v1/agent/metrics"] {
        assert_eq!(get(server, path, &agent).status, 200, "{path}");
        assert_eq!(
            status_and_text(&get(server, path, "")),
            anonymous_lacks("'agent:read' on \"s1\""),
            "{path}"
        );
    }
    // The header does not tell whether a hidden member matches.
    for name in ["s1", "other"] {
        let path = format!("/v1/agent/members?filter=Name=={name}");
        let members = get(server, &path, &agent);
        assert_eq!(members.json(), json!([]));
        assert_eq!(members.header("x-consul-results-filtered-by-acls"), "true");
    }
    let reload = lacks(server, &agent, "'agent:write' on \"s1\"");
    assert_eq!(
        status_and_text(&put(server, "/v1/agent/reload", &agent, "")),
        reload
    );
    assert_eq!(put(server, "/v1/agent/reload", ROOT, "").status, 200);
    let path = "/v1/operator/raft/configuration";
    assert_eq!(get(server, path, &operator).status, 200);
    assert_eq!(
        status_and_text(&get(server, path, "")),
        anonymous_lacks("'operator:read'")
    );
    for path in ["/v1/status/leader", "/v1/status/peers"] {
        assert_eq!(get(server, path, "").status, 200, "{path}");
    }
}

#[test]
fn the_lists_of_the_agent_show_and_tell_nothing_hidden() {
    const FILTERED: &str = "x-consul-results-filtered-by-acls";
    let group = guarded(1, json!({}));
    let server = &group.servers[0];
    let rules = r#"service "web" { policy = "read" } event "web" { policy = "read" }"#;
    let web = bearer(server, "web", rules);
    for name in ["web", "db"] {
        let service = json!({"Name": name, "Check": {"TTL": "1h"}}).to_string();
        assert_eq!(
            put(server, "/v1/agent/service/register", ROOT, service).status,
            200
        );
        assert_eq!(
            put(server, &format!("/v1/event/fire/{name}"), ROOT, "").status,
            200
        );
    }
    for list in ["services?filter=Service", "checks?filter=ServiceName"] {
        for (name, shown) in [("web", 1), ("db", 0), ("none", 0)] {
            let path = format!("/v1/agent/{list}=={name}");
            let rows = get(server, &path, &web);
            assert_eq!(rows.json().as_object().unwrap().len(), shown, "{path}");
            assert_eq!(rows.header(FILTERED), "true", "{path}");
            assert_ne!(get(server, &path, ROOT).header(FILTERED), "true", "{path}");
        }
    }
    for (name, token, shown) in [
        ("", ROOT, &["web", "db"][..]),
        ("", &web, &["web"]),
        ("web", &web, &["web"]),
        ("db", &web, &[]),
    ] {
        let events = get(server, &format!("/v1/event/list?name={name}"), token);
        assert_eq!(all(&events, &["Name"]), shown, "{name}");
    }
}

#[test]
fn services_of_the_agent_are_guarded_by_their_names() {
    let group = guarded(1, json!({}));
    let server = &group.servers[0];
    let web = bearer(
        server,
        "web",
        "service \"web\" { policy = \"write\" } node \"s1\" { policy = \"read\" }",
    );
    let t = web.as_str();
    let denied = |what: &str| lacks(server, t, what);
    let of_db = denied("'service:write' on \"db\"");
    let of_node = denied("'node:write' on \"s1\"");
    let register = |token: &str, body: Value| {
        put(
            server,
            "/v1/agent/service/register",
            token,
            body.to_string(),
        )
    };
    assert_eq!(
        status_and_text(&register(t, json!({"Name": "db", "ID": "db-1"}))),
        of_db
    );
    assert_eq!(
        register(ROOT, json!({"Name": "db", "ID": "db-1"})).status,
        200
    );
    let ttl = json!({"Name": "web", "ID": "web-1", "Check": {"CheckID": "web-ttl", "TTL": "60s"}});
    assert_eq!(register(t, ttl).status, 200);
    assert_eq!(
        status_and_text(&register(t, json!({"Name": "web", "ID": "db-1"}))),
        of_db
    );
    // What it sees.
    let services = get(server, "/v1/agent/services", t);
    let ids: Vec<_> = services
        .json()
        .as_object()
        .unwrap()
        .keys()
        .cloned()
        .collect();
    assert_eq!(ids, ["web-1"], "{}", services.text());
    assert_eq!(services.header("x-consul-results-filtered-by-acls"), "true");
    assert_eq!(get(server, "/v1/agent/services", "").json(), json!({}));
    let checks = get(server, "/v1/agent/checks", t).json();
    assert!(
        checks.as_object().unwrap().contains_key("web-ttl"),
        "{checks}"
    );
    assert_eq!(get(server, "/v1/agent/service/web-1", t).status, 200);
    let read_db = denied("'service:read' on \"db\"");
    assert_eq!(
        status_and_text(&get(server, "/v1/agent/service/db-1", t)),
        read_db
    );
    assert_eq!(
        status_and_text(&get(server, "/v1/agent/health/service/name/db", t)),
        read_db
    );
    assert_eq!(
        status_and_text(&get(server, "/v1/agent/health/service/id/db-1", t)),
        read_db
    );
    assert_eq!(all(&get(server, "/v1/agent/members", t), &["Name"]), ["s1"]);
    assert_eq!(get(server, "/v1/agent/members", "").json(), json!([]));
    // What it may change.
    assert_eq!(
        put(server, "/v1/agent/check/pass/web-ttl", t, "").status,
        200
    );
    let check = |body: Value| put(server, "/v1/agent/check/register", t, body.to_string());
    assert_eq!(
        check(json!({"Name": "c", "ServiceID": "web-1", "TTL": "60s"})).status,
        200
    );
    assert_eq!(
        status_and_text(&check(
            json!({"Name": "d", "ServiceID": "db-1", "TTL": "60s"})
        )),
        of_db
    );
    assert_eq!(
        status_and_text(&check(json!({"Name": "e", "TTL": "60s"}))),
        of_node
    );
    let own = json!({"Name": "of-node", "TTL": "60s"}).to_string();
    assert_eq!(
        put(server, "/v1/agent/check/register", ROOT, own).status,
        200
    );
    for verb in ["pass", "warn", "fail", "deregister"] {
        let path = format!("/v1/agent/check/{verb}/of-node");
        assert_eq!(
            status_and_text(&put(server, &path, t, "")),
            of_node,
            "{verb}"
        );
    }
    // Nor does a check become one's own by being registered again.
    assert_eq!(
        status_and_text(&check(
            json!({"Name": "of-node", "ServiceID": "web-1", "TTL": "60s"})
        )),
        of_node
    );
    for path in [
        "/v1/agent/service/deregister/db-1",
        "/v1/agent/service/maintenance/db-1?enable=true",
    ] {
        assert_eq!(status_and_text(&put(server, path, t, "")), of_db);
    }
    let maintain = "/v1/agent/maintenance?enable=true";
    assert_eq!(status_and_text(&put(server, maintain, t, "")), of_node);
    // The request's token is used to sync the change to the catalog.
    assert_eq!(put(server, maintain, ROOT, "").status, 200);
    wait_for("the catalog shows maintenance", || {
        let checks = get(server, "/v1/health/node/s1", ROOT);
        cluster::check(checks.text().contains("_node_maintenance"), || {
            checks.text()
        })
    });
    assert_eq!(
        put(server, "/v1/agent/service/deregister/none", t, "").status,
        404
    );
    assert_eq!(
        put(server, "/v1/agent/service/deregister/web-1", t, "").status,
        200
    );
}
