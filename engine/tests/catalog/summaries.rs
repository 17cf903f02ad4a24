//! Tests of `/v1/internal/ui/services` and `nodes`: their counts, their ACL filter, and long lists.

use serde_json::{Value, json};

use crate::cluster::{
    acl::{ROOT, bearer, get, guarded, put, register_as_root, status_and_text},
    server::Server,
};

const FILTERED: &str = "x-consul-results-filtered-by-acls";

fn register(server: &Server, node: &str, mut body: Value) {
    (body["Node"], body["Address"]) = (node.into(), "10.0.0.1".into());
    register_as_root(server, &body);
}

fn instance(id: &str, name: &str, status: &str) -> Value {
    json!({
        "Service": {"ID": id, "Service": name, "Tags": [id, "v1"], "Meta": {"external-source": "nomad"}},
        "Check": {"CheckID": id, "Name": "probe", "ServiceID": id, "Status": status, "Output": format!("{id}\nmore")},
    })
}

/// The rows of a list whose `field` starts with `prefix`, and the header about hidden ones.
fn rows(
    server: &Server,
    path: &str,
    token: &str,
    field: &str,
    prefix: &str,
) -> (Vec<Value>, String) {
    let answer = get(server, &format!("/v1/internal/ui/{path}"), token);
    assert_eq!(answer.status, 200, "{}", answer.text());
    let mut rows = answer.json().as_array().expect("a list").clone();
    rows.retain(|row| row[field].as_str().unwrap().starts_with(prefix));
    (rows, answer.header(FILTERED).to_owned())
}

/// Passing, warning and critical.
fn counts(row: &Value, of: &str) -> [u64; 3] {
    ["Passing", "Warning", "Critical"].map(|it| row[format!("{of}{it}")].as_u64().unwrap())
}

#[test]
fn summaries_count_only_what_the_token_may_read() {
    let group = guarded(1, json!({}));
    let server = &group.servers[0];
    let alive = |status| json!({"Check": {"CheckID": "alive", "Name": "alive", "Status": status}});
    register(server, "host-a", alive("passing"));
    register(server, "host-a", instance("w1", "web", "passing"));
    register(server, "host-a", instance("w2", "web", "warning"));
    register(server, "host-a", instance("d1", "db", "critical"));
    register(server, "host-b", alive("critical"));
    register(server, "host-b", json!({"Service": {"Service": "web"}}));
    register(server, "host-c", json!({}));

    let (web, reported) = rows(server, "services", ROOT, "Name", "web");
    let expected = json!({
        "Name": "web", "Datacenter": "dc1", "Tags": ["v1", "w1", "w2"], "ExternalSources": ["nomad"],
        "Nodes": ["host-a", "host-a", "host-b"], "InstanceCount": 3,
        "ChecksPassing": 2, "ChecksWarning": 1, "ChecksCritical": 1,
        "InstancesPassing": 1, "InstancesWarning": 1, "InstancesCritical": 1,
        "FailingCheck": {"Node": "host-b", "Name": "alive", "Output": ""},
    });
    assert_eq!((web, &*reported), (vec![expected], ""));
    let (hosts, _) = rows(server, "nodes?brief", ROOT, "Node", "host");
    let checks = Vec::from_iter(hosts.iter().map(|it| counts(it, "Checks")));
    assert_eq!(checks, [[2, 1, 1], [0, 0, 1], [0, 0, 0]]);
    assert_eq!(hosts[0]["FailingCheck"]["Output"], "d1");
    for host in rows(server, "nodes", ROOT, "Node", "host").0 {
        let of = |route| format!("/v1/{route}/{}", host["Node"].as_str().unwrap());
        let services = get(server, &of("catalog/node-services"), ROOT).json();
        assert_eq!(host["Services"], services["Services"]);
        assert_eq!(host["Checks"], get(server, &of("health/node"), ROOT).json());
    }

    let rules = r#"node "host-a" { policy = "read" } service "web" { policy = "read" }"#;
    let token = bearer(server, "some", rules);
    let (services, reported) = rows(server, "services?brief", &token, "Name", "");
    assert_eq!((services.len(), &*reported), (1, "true"));
    assert_eq!(counts(&services[0], "Instances"), [1, 1, 0]);
    assert_eq!(services[0]["FailingCheck"]["Output"], "w2");
    assert_eq!(services[0].get("Nodes"), None);
    let (hosts, reported) = rows(server, "nodes?brief", &token, "Node", "");
    assert_eq!((hosts.len(), &*reported), (1, "true"));
    assert_eq!(counts(&hosts[0], "Checks"), [2, 1, 0]);
    for path in ["services", "nodes", "nodes?brief"] {
        let text = get(server, &format!("/v1/internal/ui/{path}"), &token).text();
        for hidden in ["\"d1\"", "\"db\"", "host-b", "host-c"] {
            assert!(!text.contains(hidden), "{path}: {text}");
        }
    }
}

#[test]
fn lists_of_many_slices_are_complete() {
    const NODES: usize = 40;
    const EACH: usize = 8;
    let group = guarded(1, json!({}));
    let server = &group.servers[0];
    for number in 0..NODES {
        let node = format!("host-{number:02}");
        let set = json!({"Node": {"Verb": "set", "Node": {"Node": node, "Address": "10.0.0.1"}}});
        let services = (0..EACH).map(|at| {
            let name = format!("svc-{number:02}-{at}");
            let service = json!({"ID": name, "Service": name, "Tags": ["x".repeat(4096)]});
            json!({"Service": {"Verb": "set", "Node": node, "Service": service}})
        });
        let ops = Value::from_iter([set].into_iter().chain(services));
        let (status, text) = status_and_text(&put(server, "/v1/txn", ROOT, ops.to_string()));
        assert_eq!(status, 200, "{text}");
    }
    let rules =
        r#"node_prefix "host" { policy = "read" } service_prefix "svc" { policy = "read" }"#;
    let token = bearer(server, "many", rules);
    for (token, hidden) in [(ROOT, ""), (&token, "true")] {
        let (services, _) = rows(server, "services", token, "Name", "svc");
        assert_eq!(services.len(), NODES * EACH);
        let (hosts, reported) = rows(server, "nodes", token, "Node", "host");
        let lengths = hosts
            .iter()
            .map(|it| it["Services"].as_array().unwrap().len());
        assert_eq!(
            (Vec::from_iter(lengths), &*reported),
            (vec![EACH; NODES], hidden)
        );
        let (hosts, _) = rows(server, "nodes?brief", token, "Node", "host");
        let counted = hosts.iter().filter(|it| it["InstanceCount"] == EACH);
        assert_eq!(counted.count(), NODES);
    }
}
