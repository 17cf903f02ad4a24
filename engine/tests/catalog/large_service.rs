//! Tests the summaries, the DNS answers and the list of client agents of a fleet, for a token that sees a part of it.

use curia_testing::{Tool, lacks};
use serde_json::{Value, json};
use wire::texts::AGENT_ALIVE;

use crate::cluster::{
    acl::{ROOT, get, guarded, policy, token, with},
    check,
    dig::dig,
    wait_for,
};

/// Enough for several chunks and slices, also without the nodes that are hidden.
const NODES: usize = 1300;

fn set_check(number: usize, status: &str) -> Value {
    let check = json!({"Node": format!("host{number:04}"), "CheckID": "c", "Name": "c", "ServiceID": "web", "Status": status});
    json!({"Check": {"Verb": "set", "Check": check}})
}

fn agent_with_instance(number: usize) -> [Value; 3] {
    let name = format!("host{number:04}");
    let id = format!("a0000000-0000-4000-8000-{number:012}");
    let address = format!("10.0.{}.{}", number / 100, number % 100);
    let alive = json!({"Node": name, "CheckID": "serfHealth", "Name": "Serf Health Status", "Status": "passing", "Output": AGENT_ALIVE});
    [
        json!({"Node": {"Verb": "set", "Node": {"ID": id, "Node": name, "Address": address}}}),
        json!({"Service": {"Verb": "set", "Node": name, "Service": {"ID": "web", "Service": "web"}}}),
        json!({"Check": {"Verb": "set", "Check": alive}}),
    ]
}

fn rules(hidden: &str) -> String {
    format!(
        r#"operator = "read" service "web" {{ policy = "read" }}
           node_prefix "host" {{ policy = "read" }} node_prefix "{hidden}" {{ policy = "deny" }}"#
    )
}

#[test]
fn results_follow_the_changes_of_checks_and_of_the_policy() {
    if lacks(Tool::Dig) {
        return;
    }
    let group = guarded(1, json!({}));
    let server = &group[0];
    let write = |path: &str, body: Value| server.put_ok(&with(path, ROOT), body.to_string());
    let transact = |ops: Vec<Value>| {
        ops.chunks(64)
            .for_each(|it| drop(write("/v1/txn", it.into())))
    };
    // Without their agents' checks, which the leader would fail.
    transact(
        (0..NODES)
            .flat_map(|it| agent_with_instance(it).into_iter().take(2))
            .collect(),
    );
    let id = policy(server, "some", &rules("host00"));
    let made = token(server, json!({"Policies": [{"Name": "some"}]}));
    let secret = made["SecretID"].as_str().unwrap();
    write("/v1/agent/token/dns", json!({"Token": secret}));
    let summary = |token| {
        let all = get(server, "/v1/internal/ui/services", token).json();
        all.as_array().unwrap().last().unwrap().clone()
    };
    let expect = |visible: usize, critical: usize| {
        for _ in 0..2 {
            let web = summary(secret);
            assert_eq!(web["Nodes"].as_array().unwrap().len(), visible);
            assert_eq!(web["InstancesCritical"], critical);
            assert_eq!(
                dig(server, "+tcp web.service.consul").data().len(),
                visible - critical
            );
        }
    };
    expect(NODES - 100, 0);
    assert_eq!(summary(ROOT)["InstancesPassing"], NODES);
    transact(vec![set_check(7, "critical"), set_check(700, "critical")]);
    expect(NODES - 100, 1);
    let hide = |prefix| {
        write(
            &format!("/v1/acl/policy/{id}"),
            json!({"Name": "some", "Rules": rules(prefix)}),
        )
    };
    hide("x");
    expect(NODES, 2);
    assert_eq!(summary(secret), summary(ROOT));
    hide("host070");
    expect(NODES - 10, 1);

    transact(
        (0..NODES)
            .flat_map(|it| agent_with_instance(it).into_iter().skip(2))
            .collect(),
    );
    wait_for("all visible clients", || {
        let all = get(server, "/v1/operator/clients", secret).json();
        let count = all["Clients"].as_array().unwrap().len();
        check(count == NODES - 10, || count.to_string())
    });
}
