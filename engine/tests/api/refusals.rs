//! Tests that a refusal names its true cause, in the response or in the log.

use std::net::TcpStream;

use serde_json::json;

use crate::cluster::{
    acl::put,
    check,
    group::Group,
    pki::{Authority, merged},
    wait_for,
};

#[test]
fn the_connection_limit_of_https_and_the_rate_limit_are_logged() {
    let mut group = Group::new(1, &[]);
    let ca = Authority::new(group.home(), "ca");
    let rates = json!({"mode": "enforcing", "write_rate": 0});
    let more = json!({"ports": {"https": 8501}, "limits": {"http_max_conns_per_client": 8, "request_limits": rates}});
    group[0].configure(&merged(&ca.config(&ca.issue("-server")), more));
    group.start_all();
    group.wait_for_leader();
    let server = &group[0];
    assert_ne!(put(server, "/v1/kv/a", "", "1").status, 200);
    server.wait_for_log("request refused at limits.request_limits");

    let held = [(); 9].map(|()| TcpStream::connect((server.ip, 8501)).unwrap());
    server.wait_for_log("connection refused at limits.http_max_conns_per_client");
    drop(held);
    wait_for("room for a connection", || {
        let answer = server.http().get("/v1/status/leader");
        check(answer.is_ok_and(|it| it.status == 200), String::new)
    });
    wait_for("the count", || {
        let refused = server.metric("curia.http.connections_refused");
        check(refused > 0.0, String::new)
    });
}
