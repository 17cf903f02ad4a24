//! Tests of every kind of DNS name with each permission missing, at a server and at a client agent.

use std::net::UdpSocket;

use serde_json::json;

use crate::cluster::{
    PATIENCE,
    acl::{ROOT, bearer, guarded, post, put},
    check,
    server::Server,
    wait_for,
};

const A: u8 = 1;
const NS: u8 = 2;
const SOA: u8 = 6;
const PTR: u8 = 12;
const TXT: u8 = 16;
const AAAA: u8 = 28;
const SRV: u8 = 33;
const ANY: u8 = 255;

const NOERROR: u8 = 0;
const NXDOMAIN: u8 = 3;

const NODE: &str = r#"node "host""#;
const WEB: &str = r#"service "web""#;
const PROXY: &str = r#"service "proxy""#;
const NATIVE: &str = r#"service "native""#;
const ALIAS: &str = r#"service "alias""#;
const SERVER: &str = r#"node "s1""#;
const CONSUL: &str = r#"service "consul""#;

const NODE_IP: &[u8] = &[10, 9, 8, 1];
const WEB_IP: &[u8] = &[10, 9, 8, 2];
const PROXY_IP: &[u8] = &[10, 9, 8, 3];

/// A name, a record type, bytes of the response, and what the token must be allowed to read to get those bytes.
type Row = (&'static str, u8, &'static [u8], &'static [&'static str]);

const ROWS: &[Row] = &[
    ("host.node.consul", A, NODE_IP, &[NODE]),
    ("host.node.dc1.consul", ANY, NODE_IP, &[NODE]),
    ("host.node.consul", AAAA, &[0xfd, 0, 0xab, 0xcd], &[NODE]),
    ("host.node.consul", TXT, b"rack=r1", &[NODE]),
    ("web.service.consul", A, WEB_IP, &[NODE, WEB]),
    ("WEB.service.dc1.consul", SRV, WEB_IP, &[NODE, WEB]),
    ("v1.web.service.consul", A, WEB_IP, &[NODE, WEB]),
    ("_web._tcp.consul", SRV, WEB_IP, &[NODE, WEB]),
    ("_web._v1.service.consul", SRV, WEB_IP, &[NODE, WEB]),
    ("proxy.service.consul", A, PROXY_IP, &[NODE, PROXY]),
    ("web.connect.consul", A, PROXY_IP, &[NODE, WEB, PROXY]),
    ("WEB.connect.dc1.consul", SRV, PROXY_IP, &[NODE, WEB, PROXY]),
    ("native.connect.consul", A, NODE_IP, &[NODE, NATIVE]),
    (
        "alias.service.consul",
        A,
        PROXY_IP,
        &[NODE, ALIAS, WEB, PROXY],
    ),
    ("plain.query.consul", A, WEB_IP, &[NODE, WEB]),
    ("_plain._tcp.query.consul", SRV, WEB_IP, &[NODE, WEB]),
    ("own-token.query.consul", A, WEB_IP, &[]),
    ("0a090802.addr.consul", A, WEB_IP, &[]),
    ("1.8.9.10.in-addr.arpa", PTR, b"\x04host", &[NODE]),
    ("2.8.9.10.in-addr.arpa", PTR, b"\x03web", &[NODE, WEB]),
    ("consul", NS, b"\x02s1\x04node", &[SERVER, CONSUL]),
    ("consul", SOA, b"\x02s1\x04node", &[SERVER, CONSUL]),
];

/// Whether the response to a row's question has the row's bytes.
fn shows(agent: &Server, &(name, kind, bytes, _): &Row) -> Result<bool, String> {
    let mut question = vec![0, 1, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0];
    for label in name.split('.') {
        question.push(label.len() as u8);
        question.extend(label.bytes());
    }
    question.extend([0, 0, kind, 0, 1]);
    let socket = UdpSocket::bind((agent.ip, 0)).unwrap();
    socket.set_read_timeout(Some(PATIENCE)).unwrap();
    socket.send_to(&question, (agent.ip, 8600)).unwrap();
    let mut response = [0; 512];
    let length = socket.recv(&mut response).unwrap();
    let mut records = response[question.len()..length].windows(bytes.len());
    match response[3] & 0xf {
        NOERROR | NXDOMAIN => Ok(records.any(|it| it == bytes)),
        code => Err(format!("response code {code}")),
    }
}

fn fill_catalog(server: &Server) {
    for service in [
        json!({"Service": "web", "Address": "10.9.8.2", "Port": 80, "Tags": ["v1"]}),
        json!({"Service": "proxy", "Address": "10.9.8.3", "Port": 81, "Kind": "connect-proxy",
               "Proxy": {"DestinationServiceName": "web"}}),
        json!({"Service": "native", "Port": 82, "Connect": {"Native": true}}),
        json!({"Service": "alias", "Address": "web.connect.consul"}),
    ] {
        let node = json!({
            "Node": "host", "Address": "10.9.8.1", "TaggedAddresses": {"lan_ipv6": "fd00:abcd::1"},
            "NodeMeta": {"rack": "r1"}, "Service": service,
        });
        let answer = put(server, "/v1/catalog/register", ROOT, node.to_string());
        assert!(answer.is_true(), "{}", answer.text());
    }
    for (name, token) in [("plain", ""), ("own-token", ROOT)] {
        let query = json!({"Name": name, "Token": token, "Service": {"Service": "web"}});
        let answer = post(server, "/v1/query", ROOT, query.to_string());
        assert_eq!(answer.status, 200, "{}", answer.text());
    }
}

fn set_token(agent: &Server, secret: &str) {
    let body = json!({"Token": secret}).to_string();
    wait_for("the agent takes its DNS token", || {
        let answer = put(agent, "/v1/agent/token/dns", ROOT, &body);
        check(answer.status == 200, || answer.text())
    });
}

#[test]
fn each_kind_of_name_needs_what_its_row_says() {
    let group = guarded(1, json!({}));
    let server = &group[0];
    fill_catalog(server);
    let file = group.home().join("client.json");
    let mut config = curia_harness::acl::config(json!({"agent": ROOT}));
    config["retry_join"] = json!([server.ip.to_string()]);
    std::fs::write(&file, config.to_string()).unwrap();
    let mut client = group.client(1, "c", "c", &[&format!("-config-file={}", file.display())]);
    client.start();
    client.wait_for_log("agent running");

    // Each token with what it may not read. The first is the anonymous one.
    let all = [NODE, WEB, PROXY, NATIVE, ALIAS, SERVER, CONSUL];
    let mut tokens = vec![(String::new(), all.to_vec())];
    for (number, denied) in all.into_iter().enumerate() {
        let reads =
            "node_prefix \"\" { policy = \"read\" }\nservice_prefix \"\" { policy = \"read\" }";
        let rules = format!("{reads}\n{denied} {{ policy = \"deny\" }}");
        tokens.push((bearer(server, &format!("p{number}"), &rules), vec![denied]));
    }
    let mut wrong = Vec::new();
    for agent in [server, &client] {
        set_token(agent, ROOT);
        for row in ROWS {
            wait_for(row.0, || check(shows(agent, row)?, || format!("{row:?}")));
        }
        for (secret, denied) in &tokens {
            set_token(agent, secret);
            for row @ (name, kind, _, needs) in ROWS {
                let shown = shows(agent, row);
                if shown != Ok(!needs.iter().any(|it| denied.contains(it))) {
                    wrong.push(format!(
                        "{}: {name} ({kind}) without {denied:?}: {shown:?}",
                        agent.name
                    ));
                }
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}
