//! Tests of services with the list `Ports` of Consul 1.22.

use serde_json::json;

use crate::cluster::{check, group::Group, wait_for};

#[test]
fn a_service_gets_its_default_port_on_every_way_in() {
    let file = r#"-hcl=service {
        name = "file"
        ports { name = "a" port = 80 default = true }
        ports { name = "b" port = 90 }
    }"#;
    let group = Group::formed(1, &[file]);
    let server = &group[0];
    let expect = |name: &str, port: u16| {
        wait_for(name, || {
            let found = server.document(&format!("/v1/catalog/service/{name}"))?;
            check(found[0]["ServicePort"] == port, || found.to_string())
        });
    };
    expect("file", 80);
    server.wait_for_log("only port 80 is registered");
    for (port, has_default, expected) in [(0, true, 80), (0, false, 90), (70, true, 70)] {
        let ports =
            json!([{"Name": "a", "Port": 90}, {"Name": "b", "Port": 80, "Default": has_default}]);
        let service = |name| json!({"Service": name, "Port": port, "Ports": ports});
        let local = json!({"Name": "agent", "Port": port, "Ports": ports});
        let external = json!({"Node": "n", "Address": "127.0.0.2", "Service": service("catalog")});
        let txn = json!([{"Service": {"Verb": "set", "Node": "n", "Service": service("txn")}}]);
        server.put_ok("/v1/agent/service/register", local.to_string());
        server.put_ok("/v1/catalog/register", external.to_string());
        server.put_ok("/v1/txn", txn.to_string());
        for name in ["agent", "catalog", "txn"] {
            expect(name, expected);
            server.wait_for_log(&format!("service {name:?}: only port {expected} of Ports"));
        }
    }
}
