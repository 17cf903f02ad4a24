//! Tests of the routes that ask every server: resources, the versions of clients, and the activity of all shards.

use serde_json::{Value, json};

use super::client_agents::{client, wait_until};
use crate::cluster::{
    acl::{ROOT, bearer, get, guarded},
    check,
    group::{Group, STEADY},
    wait_for,
};

const VERSION: &str = env!("CARGO_PKG_VERSION");

#[test]
fn any_server_reports_on_all_servers_and_their_clients() {
    let mut group = Group::formed(3, &[STEADY, "-shards=2"]);
    let agent = client(&group, 4, "app", 1, &[]);
    let all = wait_until(&agent, "/v1/operator/servers", |all| {
        all["Servers"].as_array().is_some_and(|it| it.len() == 3)
    });
    for (server, report) in group.servers.iter().zip(all["Servers"].as_array().unwrap()) {
        assert_eq!(report["Name"], server.name);
        assert_eq!(report["Version"], VERSION);
        assert!(report["MemoryBytes"].as_u64() > Some(1 << 20), "{report}");
        assert!(report["DiskFreeBytes"].as_u64() > Some(0), "{report}");
    }
    for server in &group.servers {
        wait_until(server, "/v1/operator/clients", |all| {
            let app = &all["Clients"][0];
            app["Name"] == "app" && app["Status"] == "alive" && app["Version"] == VERSION
        });
    }

    // Between them, the keys are in both shards.
    for number in 0..20 {
        group.servers[0].put_through_elections(&format!("/v1/kv/{number}/x"), b"");
    }
    let names = Vec::from_iter(group.servers.iter().map(|it| &*it.name)).join(", ");
    wait_until(&agent, "/v1/operator/raft/activity?cluster", |all| {
        let mut points = all["Points"].as_array().into_iter().flatten();
        all["MeasuredOn"] == names && points.any(|it| it["Commits"].as_u64() > Some(0))
    });

    group.servers[1].kill();
    group.servers[2].kill();
    let silent = json!([group.servers[1].name, group.servers[2].name]);
    wait_until(&group.servers[0], "/v1/operator/servers", |all| {
        all["Unreachable"] == silent && all["Servers"][0]["Name"] == group.servers[0].name
    });
}

#[test]
fn clients_are_filtered_by_their_nodes() {
    let group = guarded(1, json!({}));
    let server = &group.servers[0];
    let token = format!("-set=acl.tokens.agent={ROOT}");
    let flags = [
        "-set=acl.enabled=true",
        "-set=acl.default_policy=deny",
        &token,
    ];
    let _agents =
        [(4, "seen"), (5, "hidden")].map(|(at, name)| client(&group, at, name, 0, &flags));
    let list = |token: &str| {
        let answer = get(server, "/v1/operator/clients", token);
        let clients = answer.json()["Clients"]
            .as_array()
            .cloned()
            .unwrap_or_default();
        let names = Value::from_iter(clients.iter().map(|it| it["Name"].clone()));
        (
            names,
            answer
                .header("x-consul-results-filtered-by-acls")
                .to_owned(),
        )
    };
    wait_for("both clients", || {
        let (names, _) = list(ROOT);
        check(names.get(1).is_some(), || names.to_string())
    });
    let rules = r#"operator = "read" node "seen" { policy = "read" }"#;
    let seen = list(&bearer(server, "one", rules));
    assert_eq!(seen, (json!(["seen"]), "true".to_owned()));
}
