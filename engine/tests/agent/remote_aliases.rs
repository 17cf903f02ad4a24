//! Tests alias checks that follow another node, on a server and on a client agent.

use serde_json::{Value, json};

use super::checks::wait_for_result;
use crate::{
    cluster::{
        acl::{self, ROOT},
        check,
        group::Group,
        server::Server,
        wait_for,
    },
    links::client_agents::client,
};

const NODE_ID: &str = "11111111-2222-4333-8444-555555555555";

/// Registers the node `far` with the instance `id`, and with a check of that instance unless `status` is empty.
fn register_far(server: &Server, id: &str, status: &str) {
    let mut body =
        json!({"ID": NODE_ID, "Node": "far", "Address": "192.0.2.1", "Service": {"Service": id}});
    if !status.is_empty() {
        body["Check"] = json!({"Name": id, "ServiceID": id, "Status": status, "Output": "why"});
    }
    acl::register_as_root(server, &body);
}

fn alias(agent: &Server, name: &str, node: &str, service: &str) {
    let body = json!({"Name": name, "AliasNode": node, "AliasService": service});
    agent.put_ok("/v1/agent/check/register", body.to_string());
}

fn wait_for_blocking_queries(server: &Server, count: f64) {
    wait_for("blocking queries", || {
        let waiting = server.metric("curia.http.requests_waiting");
        check(waiting == count, || format!("{waiting} wait"))
    });
}

#[test]
fn an_alias_follows_the_catalog() {
    let group = Group::formed(1, &[]);
    let server = &group[0];
    let mut agent = client(&group, 4, "a", 0, &[]);
    register_far(server, "web", "passing");
    for agent in [server, &agent] {
        alias(agent, "web", "FAR", "web");
        alias(agent, "db", "far", "db");
        alias(agent, "by-id", NODE_ID, "web");
        alias(agent, "nowhere", "no/where", "");
    }
    alias(server, "node", "a", "");
    let expect = |name: &str, status: &str, output: &str| {
        wait_for_result(server, name, status, output);
        wait_for_result(&agent, name, status, output);
    };
    let missing = "Service db could not be found on node far";
    expect("web", "passing", "All checks passing.");
    expect("db", "critical", missing);
    expect("by-id", "critical", "Service web could not be found");
    expect("nowhere", "critical", "Node no/where could not be found");
    wait_for_result(server, "node", "critical", "Aliased check");

    register_far(server, "web", "warning");
    register_far(server, "db", "");
    expect("web", "warning", "Aliased check \"web\" failing: why");
    expect("db", "passing", "No checks found.");
    let removal = json!({"Node": "far", "ServiceID": "db"});
    server.put_ok("/v1/catalog/deregister", removal.to_string());
    expect("db", "critical", missing);

    agent.stop();
    register_far(server, "web", "passing");
    agent.start();
    wait_for_result(&agent, "web", "passing", "All checks passing.");
    for name in ["db", "by-id", "nowhere"] {
        agent.put_ok(&format!("/v1/agent/check/deregister/{name}"), "");
    }
    wait_for_result(server, "node", "passing", "All checks passing.");
}

#[test]
fn a_thousand_aliases_of_one_node_share_a_blocking_query() {
    let group = Group::formed(1, &[]);
    let server = &group[0];
    register_far(server, "web", "passing");
    let file = group.home().join("aliases.json");
    let configure = |count: usize| {
        let alias = |number: usize| json!({"name": format!("c{number}"), "alias_node": "far", "alias_service": "web"});
        let checks: Value = (0..count).map(alias).collect();
        std::fs::write(&file, json!({ "checks": checks }).to_string()).unwrap();
    };
    configure(1_000);
    let agent = client(
        &group,
        4,
        "a",
        0,
        &[&format!("-config-file={}", file.display())],
    );
    wait_for_result(&agent, "c999", "passing", "All checks passing.");
    wait_for_blocking_queries(server, 1.0);

    configure(0);
    agent.put_ok("/v1/agent/reload", "");
    wait_for_blocking_queries(server, 0.0);
}

#[test]
fn an_alias_sees_only_what_its_token_may_read() {
    let group = acl::guarded(1, json!({}));
    let server = &group[0];
    register_far(server, "web", "warning");
    let tokens =
        json!({"acl": {"enabled": true, "default_policy": "deny", "tokens": {"agent": ROOT}}});
    let agent = client(&group, 4, "a", 0, &[&format!("-hcl={tokens}")]);
    let register = r#"node_prefix "" { policy = "write" }"#;
    let blind = acl::bearer(server, "blind", register);
    let rules = format!(r#"{register} service "web" {{ policy = "read" }}"#);
    let seeing = acl::bearer(server, "seeing", &rules);
    for agent in [server, &agent] {
        for (name, token) in [("blind", &blind), ("seeing", &seeing)] {
            let body = json!({"Name": name, "AliasNode": "far", "AliasService": "web"}).to_string();
            agent.put_until_ok(&acl::with("/v1/agent/check/register", token), body);
        }
        wait_for("the results", || {
            let checks = agent.document(&acl::with("/v1/agent/checks", ROOT))?;
            let hidden = checks["blind"]["Output"].as_str().unwrap_or_default();
            let is_expected = checks["seeing"]["Status"] == "warning"
                && checks["blind"]["Status"] == "critical"
                && hidden.ends_with("needs node:read and service:read to see it");
            check(is_expected, || checks.to_string())
        });
    }
}
