//! Tests of the log lines about checks that change their status.

use serde_json::{Value, json};

use crate::cluster::group::Group;

#[test]
fn a_change_of_status_is_logged_once_and_at_a_bounded_rate() {
    let group = Group::formed(1, &[]);
    let server = &group[0];
    let register =
        |check: Value| server.put_until_ok("/v1/agent/check/register", check.to_string());
    let url = format!(
        "http://{}/v1/kv/missing?password=secret",
        server.http_address()
    );
    register(json!({"Name": "web", "HTTP": url, "Interval": "1s", "Timeout": "30s"}));
    server.wait_for_log(
        "[WARN]  agent: Check is now critical: check=web output=\"HTTP GET <url> 404 Not Found\"",
    );
    register(json!({"Name": "short", "TTL": "100ms", "Status": "passing"}));
    server.wait_for_log("Check missed TTL, is now critical: check=short");
    server.put_ok("/v1/agent/maintenance?enable=true&reason=repair", "");
    server.wait_for_log("Check is now critical: check=_node_maintenance output=\"repair\"");

    register(json!({"Name": "app", "TTL": "1h"}));
    for update in ["warn/app?note=slow", "warn/app?note=slower", "pass/app"] {
        server.put_ok(&format!("/v1/agent/check/{update}"), "");
    }
    server.wait_for_log("[INFO]  agent: Check is now passing: check=app");
    assert_eq!(
        server
            .log_text()
            .matches("Check is now warning: check=app")
            .count(),
        1
    );

    let checks = vec![json!({"TTL": "100ms", "Status": "passing"}); 60];
    server.put_ok(
        "/v1/agent/service/register",
        json!({"Name": "many", "Checks": checks}).to_string(),
    );
    server.wait_for_log("(more like it are not logged");
    assert!(server.log_text().matches("check=service:many").count() <= 40);
}
