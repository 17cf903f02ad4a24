//! Tests that a web page cannot use the API, over any transport of the HTTP port.

use std::{
    io::{BufRead, BufReader, Write},
    net::TcpStream,
};

use serde_json::json;

use crate::cluster::{
    acl::{ROOT, guarded_with},
    group::Group,
    server::Server,
};

const FOREIGN: &str = "Host: site.example:8500";
const CROSS_SITE: &str =
    "Host: localhost\r\nOrigin: http://site.example\r\nSec-Fetch-Site: cross-site";

/// The status of the response to a request as it is typed.
fn status(agent: &Server, request: &str) -> u16 {
    let mut socket = TcpStream::connect(agent.http_address()).unwrap();
    socket.write_all(request.as_bytes()).unwrap();
    let mut line = String::new();
    BufReader::new(socket).read_line(&mut line).unwrap();
    line.split(' ').nth(1).unwrap().parse().unwrap()
}

/// The statuses of a plain read, a plain write, a write that hyper parses, and an upgrade to the native protocol.
fn statuses(agent: &Server, headers: &str) -> [u16; 4] {
    let upgrade = format!(
        "Connection: Upgrade\r\nUpgrade: {}\r\n\r\n",
        wire::texts::NATIVE_UPGRADE
    );
    [
        ("GET /v1/status/leader", "\r\n"),
        ("PUT /v1/kv/a", "Content-Length: 1\r\n\r\n1"),
        (
            "PUT /v1/kv/a",
            "Transfer-Encoding: chunked\r\n\r\n0\r\n\r\n",
        ),
        ("GET /v1/native", &upgrade),
    ]
    .map(|(line, rest)| status(agent, &format!("{line} HTTP/1.1\r\n{headers}\r\n{rest}")))
}

const SERVED: [u16; 4] = [200, 200, 200, 101];
const REFUSED: [u16; 4] = [403; 4];

#[test]
fn a_server_and_a_client_agent_refuse_pages_unless_they_are_allowed() {
    let group = Group::formed(1, &["-ui"]);
    let join = format!("-retry-join={}", group.ip(0));
    let mut open = group.client(5, "open", "open", &[&join]);
    open.configure(&json!({"http_config": {
        "allowed_hosts": ["site.example"],
        "response_headers": {"Access-Control-Allow-Origin": "http://site.example"},
    }}));
    let mut client = group.client(4, "a", "a", &[&join, "-ui", "-alt-domain=corp.example"]);
    for agent in [&mut open, &mut client] {
        agent.start();
        agent.put_until_true("/v1/kv/ready", "");
    }
    for agent in [&group[0], &client] {
        // Without ACLs no token is valid.
        for headers in [
            FOREIGN,
            CROSS_SITE,
            &format!("{FOREIGN}\r\nX-Consul-Token: any"),
        ] {
            assert_eq!(statuses(agent, headers), REFUSED, "{headers}");
        }
        assert_eq!(
            status(agent, &format!("GET /ui/ HTTP/1.1\r\n{CROSS_SITE}\r\n\r\n")),
            200
        );
    }
    assert_eq!(group[0].get_any("/v1/kv/a").status, 404);
    assert_eq!(statuses(&client, "Host: localhost:8500"), SERVED);
    for name in ["a.node.corp.example", "host.containers.internal"] {
        assert_eq!(statuses(&client, &format!("Host: {name}:8500")), SERVED);
    }
    // Behind a proxy that has replaced the `Host`.
    for (name, expected) in [("192.0.2.1", SERVED), ("site.example", REFUSED)] {
        let headers = format!("Host: localhost\r\nOrigin: http://{name}\r\nX-Curia-Dashboard: 1");
        assert_eq!(statuses(&client, &headers), expected, "{name}");
    }
    assert_eq!(statuses(&open, FOREIGN), SERVED);
    assert_eq!(statuses(&open, CROSS_SITE), SERVED);

    // A browser sends these without asking, so an allowed origin is not enough.
    for media in ["application/x-www-form-urlencoded", "text/plain"] {
        for (agent, headers) in [
            (&group[0], CROSS_SITE),
            (&group[0], "Host: localhost\r\nOrigin: null"),
            (&group[0], FOREIGN),
            (&client, CROSS_SITE),
            (&open, CROSS_SITE),
        ] {
            let request = format!(
                "POST /v1/kv/form?ttl=1h HTTP/1.1\r\n{headers}\r\nContent-Type: {media}\r\nContent-Length: 3\r\n\r\na=b"
            );
            assert_eq!(status(agent, &request), 403, "{request}");
        }
    }
    assert_eq!(group[0].get_any("/v1/kv/form").status, 404);
}

#[test]
fn only_a_valid_token_excuses_a_foreign_host() {
    let group = guarded_with(1, json!({"default_policy": "allow"}), &["-ui"]);
    let with =
        |headers, token| statuses(&group[0], &format!("{headers}\r\nX-Consul-Token: {token}"));
    for token in ["", "anonymous", "made-up"] {
        assert_eq!(with(FOREIGN, token), REFUSED, "{token}");
    }
    assert_eq!(with(FOREIGN, ROOT), SERVED);
    assert_eq!(with(CROSS_SITE, ROOT), REFUSED);
    let dashboard = format!("GET /ui/ HTTP/1.1\r\n{FOREIGN}\r\n\r\n");
    assert_eq!(status(&group[0], &dashboard), 200);
}
