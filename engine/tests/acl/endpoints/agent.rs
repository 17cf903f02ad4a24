//! Tests of authorization for the services, checks and lists of the agent.

use serde_json::{Value, json};

use super::all;
use crate::cluster::{
    self,
    acl::{ROOT, bearer, get, guarded, lacks, put, status_and_text},
    wait_for,
};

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
    // The header does not tell whether a hidden member matches.
    for name in ["s1", "other"] {
        let path = format!("/v1/agent/members?filter=Name=={name}");
        let members = get(server, &path, &web);
        assert_eq!(members.json(), json!([]));
        assert_eq!(members.header(FILTERED), "true");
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
        register(ROOT, json!({"Name": "db", "ID": "db-1"})).status,
        200
    );
    let ttl = json!({"Name": "web", "ID": "web-1", "Check": {"CheckID": "web-ttl", "TTL": "60s"}});
    assert_eq!(register(t, ttl).status, 200);
    assert_eq!(
        status_and_text(&register(t, json!({"Name": "web", "ID": "db-1"}))),
        of_db
    );
    let services = get(server, "/v1/agent/services", t).json();
    assert_eq!(
        Vec::from_iter(services.as_object().unwrap().keys()),
        ["web-1"]
    );

    // A check of a service needs the permission for that service.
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
    let own = json!({"Name": "of-node", "TTL": "60s"}).to_string();
    assert_eq!(
        put(server, "/v1/agent/check/register", ROOT, own).status,
        200
    );
    // A check of the node does not become one's own by being registered again.
    assert_eq!(
        status_and_text(&check(
            json!({"Name": "of-node", "ServiceID": "web-1", "TTL": "60s"})
        )),
        of_node
    );
    // The request's token is used to sync the change to the catalog.
    let maintain = "/v1/agent/maintenance?enable=true";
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
}
