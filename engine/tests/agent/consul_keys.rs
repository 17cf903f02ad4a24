//! Tests the keys of Consul's configuration that change an agent's addresses and its HTTP interface.

use serde_json::json;

use crate::{
    cluster::{acl::configured, group::Group},
    links::client_agents::{client, wait_for_serf_health, wait_until},
};

#[test]
fn a_node_shows_an_address_of_each_ip_version() {
    let config = json!({
        "advertise_addr_ipv4": "192.0.2.1", "advertise_addr_ipv6": "fd00::1",
        "advertise_addr_wan_ipv4": "192.0.2.2", "advertise_addr_wan_ipv6": "fd00::2",
        "tagged_addresses": {"lan_ipv6": "fd00::9"},
    });
    let group = configured(1, &config);
    let _agent = client(&group, 4, "a", 0, &[&format!("-hcl={config}")]);
    for (node, ip) in [(&*group[0].name, group.ip(0)), ("a", group.ip(4))] {
        let expected = json!({
            "lan": ip, "lan_ipv4": "192.0.2.1", "lan_ipv6": "fd00::1",
            "wan": ip, "wan_ipv4": "192.0.2.2", "wan_ipv6": "fd00::2",
        });
        wait_until(&group[0], &format!("/v1/catalog/node/{node}"), |found| {
            found["Node"]["TaggedAddresses"] == expected
        });
    }
}

#[test]
fn http_settings_apply_at_the_agent_that_receives_the_request() {
    let group = Group::formed(1, &[]);
    let config = json!({
        "http_config": {"max_header_bytes": 100_000, "use_cache": false},
        "ui_config": {"enabled": true, "content_path": "/tools/consul"},
        "disable_coordinates": true,
    });
    let agent = client(&group, 4, "a", 0, &[&format!("-hcl={config}")]);
    wait_for_serf_health(&agent, "a", "passing");
    let server = &group[0];

    let nodes = "/v1/catalog/nodes";
    let with_header = |name: &str, bytes: usize| {
        agent
            .http()
            .get_with(nodes, name, &"a".repeat(bytes))
            .unwrap()
    };
    assert_eq!(with_header("Cookie", 100_000).status, 200);
    let refusal = with_header("Cookie", 105_000);
    assert!(refusal.status == 431 && refusal.text().contains("104096"));
    assert_eq!(with_header("Accept", 55 << 10).status, 200);
    let refusal = with_header("Accept", 56 << 10);
    assert!(refusal.status == 431 && refusal.text().contains("to forward"));

    let cached = "/v1/health/service/consul?cached&passing";
    assert_ne!(server.get_ok(cached).header("x-cache"), "");
    assert_eq!(agent.get_ok(cached).header("x-cache"), "");

    server.get_ok("/v1/coordinate/nodes");
    let refusal = agent.get_any("/v1/coordinate/nodes");
    assert_eq!(
        (refusal.status, &*refusal.text()),
        (401, "Coordinate support disabled")
    );

    assert!(agent.get_ok("/tools/consul/").text().contains("<title>"));
    assert!(
        agent
            .get_ok("/tools/consul/api.js")
            .text()
            .contains("`../../v1/")
    );
    assert_eq!(agent.get_any("/tools/consul").header("location"), "consul/");
    let root = agent.http().get_with("/", "Accept", "text/html").unwrap();
    assert_eq!(root.header("location"), "tools/consul/");
    for path in ["/ui/", "/tools/", "/tools/consuls/"] {
        assert_eq!(agent.get_any(path).status, 404, "{path}");
    }
}
