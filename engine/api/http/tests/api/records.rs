//! Tests of what the endpoints for sessions, the catalog and prepared queries accept and refuse.

use curia_testing::Server;
use serde_json::json;

#[test]
fn an_id_that_is_no_uuid_is_an_error() {
    let server = Server::start();
    let session = "failed session lookup";
    let read = "failed prepared query lookup";
    let write = "Prepared Query lookup failed: failed prepared query lookup";
    for (method, path, said) in [
        ("PUT", "session/destroy/not-a-uuid", session),
        ("PUT", "session/renew/not-a-uuid", session),
        ("GET", "query/not-a-uuid", read),
        ("PUT", "query/not-a-uuid", write),
        ("DELETE", "query/not-a-uuid", write),
    ] {
        let answer = server
            .client()
            .request(method, &format!("/v1/{path}"), &[], b"");
        let text = format!("{said}: index error: UUID must be 36 characters");
        assert_eq!(answer.outcome(), (500, &*text), "{method} {path}");
    }
    assert!(server.state().records.is_empty());
    let destroyed = server.put(
        "/v1/session/destroy/0191F3AB-00ff-4c2d-9e7a-0123456789ab",
        "",
    );
    assert_eq!(destroyed.outcome(), (200, "true"));
}

/// Ansible's tests probe an agent with this request.
#[test]
fn reading_a_session_by_an_id_that_is_no_uuid_finds_none() {
    let server = Server::start();
    assert_eq!(server.get("/v1/session/info/dummy").outcome(), (200, "[]"));
}

#[test]
fn reserved_service_meta_is_refused() {
    let server = Server::start();
    let service =
        |kind: &str, key: &str| json!({"Service": "web", "Kind": kind, "Meta": {key: "1"}});
    let register = |kind: &str, key: &str| {
        let body = json!({"Node": "n", "Address": "10.0.0.1", "NodeMeta": {"consul-version": "1"},
            "Service": service(kind, key)});
        server.put("/v1/catalog/register", body.to_string())
    };
    let why = "Invalid Service Meta for node n and serviceID web: Couldn't load metadata pair \
               ('consul-x', '1'): Key prefix 'consul-' is reserved for internal use";
    assert_eq!(register("", "consul-x").outcome(), (500, why));
    assert_eq!(register("", "consul-wan-federation").status, 500);
    let txn =
        json!([{"Service": {"Verb": "set", "Node": "n", "Service": service("", "consul-x")}}]);
    let answer = server.put("/v1/txn", txn.to_string());
    assert_eq!(answer.status, 409);
    assert!(answer.text().contains(why), "{}", answer.text());
    assert!(server.state().records.is_empty());
    assert_eq!(
        register("mesh-gateway", "consul-wan-federation").status,
        200
    );
}

#[test]
fn bodies_are_read_as_go_reads_them() {
    let server = Server::start();
    for (method, path, body) in [
        (
            "PUT",
            "session/create",
            &br#"{"NAME":"\ud83d","NodeChecks":[null],"LockDelay":5.0}"#[..],
        ),
        ("PUT", "session/create", b"null"),
        (
            "PUT",
            "catalog/register",
            b"{\"NODE\":\"B\xfcro\",\"Address\":\"a\",\"Service\":null}",
        ),
        (
            "PUT",
            "catalog/deregister",
            b"\xef\xbb\xbf{\"node\":\"n\",\"Other\":null}\r\n",
        ),
        (
            "PUT",
            "coordinate/update",
            br#"{"node":"n","COORD":{"Vec":[null,0,0,0,0,0,0,1]}}"#,
        ),
        (
            "PUT",
            "operator/autopilot/configuration",
            br#"{"LastContactThreshold":2e8}"#,
        ),
        (
            "POST",
            "query",
            br#"{"NAME":"q","Service":{"Service":"web","Tags":[null]}}"#,
        ),
    ] {
        let answer = server
            .client()
            .request(method, &format!("/v1/{path}"), &[], body);
        assert_eq!(answer.status, 200, "{path}: {}", answer.text());
    }
}

#[test]
fn a_byte_order_mark_does_not_hide_another_tenant() {
    let server = Server::start();
    let body = "\u{feff}{\"Node\":\"n\",\"Partition\":\"team1\"}";
    assert_eq!(server.put("/v1/catalog/deregister", body).status, 400);
    assert!(server.state().records.is_empty());
}

#[test]
fn every_read_names_its_backend() {
    let server = Server::start();
    let written = server.put("/v1/kv/k", "v");
    assert_eq!(written.header("X-Consul-Query-Backend"), None);
    for path in [
        "kv/k",
        "kv/none",
        "kv/?keys",
        "session/list",
        "catalog/nodes",
        "health/service/web",
    ] {
        let answer = server.get(&format!("/v1/{path}"));
        assert_eq!(
            answer.header("X-Consul-Query-Backend"),
            Some("blocking-query"),
            "{path}"
        );
    }
}

#[test]
fn unsupported_routes_are_501_and_name_the_feature() {
    let server = Server::start();
    for (method, path, feature) in [
        ("PUT", "acl/clone/id", "legacy ACL"),
        ("PUT", "acl/create", "legacy ACL"),
        ("PUT", "acl/destroy/id", "legacy ACL"),
        ("GET", "acl/info/id", "legacy ACL"),
        ("GET", "acl/list", "legacy ACL"),
        ("POST", "acl/rules/translate", "legacy ACL"),
        ("PUT", "acl/update", "legacy ACL"),
        ("POST", "agent/connect/authorize", "Service mesh"),
        ("GET", "agent/connect/ca/leaf/web", "Service mesh"),
        ("GET", "catalog/gateway-services/gate", "Service mesh"),
        ("GET", "connect/intentions", "Service mesh"),
        ("GET", "%63onnect/ca/roots", "Service mesh"),
        ("GET", "discovery-chain/web", "Service mesh"),
        ("GET", "exported-services", "peering"),
        ("GET", "health/ingress/web", "Service mesh"),
        ("GET", "internal/federation-states", "federation"),
        ("GET", "internal/ui/catalog-overview", "web UI"),
        ("GET", "operator/keyring", "keyring"),
        ("DELETE", "peering/other", "peering"),
        ("GET", "peerings", "peering"),
    ] {
        let answer = server
            .client()
            .request(method, &format!("/v1/{path}"), &[], b"");
        assert_eq!(answer.status, 501, "{path}");
        assert!(answer.text().contains(feature), "{path}: {}", answer.text());
    }
    for path in ["namespaces", "acl/listx", "peeringsx", "health/ingressx"] {
        assert_eq!(server.get(&format!("/v1/{path}")).status, 404, "{path}");
    }
}
