//! Tests what a DNS lookup at a client agent takes over its link.

use serde_json::json;

use super::{
    client_agents::{client, wait_for_serf_health, wait_until},
    deltas::register,
};
use crate::cluster::{
    acl::{self, ROOT},
    dns::{Transport, lookup},
    group::Group,
};

#[test]
fn after_a_change_a_lookup_fetches_only_the_changed_instance() {
    let group = Group::formed(1, &[]);
    let server = &group[0];
    let agent = client(&group, 4, "a", 0, &[]);
    wait_for_serf_health(server, "a", "passing");
    register(server, 0..200, 80);
    let addresses = || {
        lookup(&agent, "web.service.consul.", Transport::Tcp)
            .unwrap()
            .1
    };
    let sent = || -> u64 {
        let top = server.get_ok("/v1/operator/top").json();
        let rows = top["Clients"].as_array().unwrap().iter();
        let of_agent = rows.filter(|row| row["Address"] == agent.ip.to_string());
        of_agent.map(|row| row["SentBytes"].as_u64().unwrap()).sum()
    };
    assert_eq!(addresses(), ["10.0.0.1"]);
    let whole = server.get_ok("/v1/health/service/web").body.len() as u64;
    let before = sent();
    let moved = json!({"Node": "n7", "Address": "10.0.0.2"});
    server.put_true("/v1/catalog/register", moved.to_string());
    for _ in 0..2 {
        assert_eq!(addresses(), ["10.0.0.1", "10.0.0.2"]);
    }
    let change = sent() - before;
    assert!((1..whole / 500).contains(&change), "{change} of {whole}");
}

#[test]
fn a_service_of_several_chunks_resolves_with_acls() {
    let group = acl::guarded(1, json!({}));
    let agent = client(
        &group,
        4,
        "a",
        0,
        &[&format!("-set=acl.tokens.default={ROOT}")],
    );
    register(&group[0], 0..2000, 80);
    wait_until(&agent, "/v1/catalog/services", |it| it["web"].is_array());
    for _ in 0..2 {
        let (_, addresses) = lookup(&agent, "web.service.consul.", Transport::Tcp).unwrap();
        assert_eq!(addresses, ["10.0.0.1"]);
    }
}

#[test]
fn a_lookup_has_only_the_instances_that_its_token_may_read() {
    let group = acl::guarded(1, json!({}));
    let server = &group[0];
    let token = acl::bearer(
        server,
        "dns",
        r#"service "web" { policy = "read" } node "n0" { policy = "read" }"#,
    );
    let tokens = [
        format!("-set=acl.tokens.agent={ROOT}"),
        format!("-set=acl.tokens.default={token}"),
    ];
    let agent = client(&group, 4, "a", 0, &[&tokens[0], &tokens[1]]);
    register(server, 0..2, 80);
    acl::register_as_root(server, &json!({"Node": "n1", "Address": "10.0.0.2"}));
    wait_until(&agent, "/v1/catalog/services", |it| it["web"].is_array());
    let (_, addresses) = lookup(&agent, "web.service.consul.", Transport::Tcp).unwrap();
    assert_eq!(addresses, ["10.0.0.1"]);
}
