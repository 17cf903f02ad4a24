//! Tests of `discovery_max_stale` at servers and client agents.

use serde_json::json;

use crate::cluster::{group::Group, requests::until, server::Server};

const HEALTH: &str = "/v1/health/service/consul";

fn mode(agent: &Server, path: &str) -> String {
    agent
        .get_until_ok(path)
        .header("x-consul-effective-consistency")
        .to_owned()
}

fn set_limit(agent: &mut Server, limit: &str) {
    agent.configure(&json!({"discovery_max_stale": limit}));
    agent.put_ok("/v1/agent/reload", "");
}

#[test]
fn discovery_works_without_a_leader_up_to_the_limit() {
    let hold = "-set=performance.rpc_hold_timeout=300ms";
    let mut group = Group::new(2, &[hold]);
    group.start_with(&json!({"discovery_max_stale": "1h"}));
    let join = format!("-retry-join={}", group.ip(0));
    let mut client = group.client(2, "c", "c", &[&join, hold]);
    client.configure(&json!({}));
    client.start();
    assert_eq!(
        mode(&client, HEALTH),
        "leader",
        "the server's key is not the client's"
    );
    set_limit(&mut client, "1h");
    for agent in [&group[0], &client] {
        for (query, expected) in [
            ("", "stale"),
            ("?passing&max_stale=0s", "stale"),
            ("?leader", "leader"),
            ("?consistent", "consistent"),
        ] {
            assert_eq!(
                mode(agent, &format!("{HEALTH}{query}")),
                expected,
                "{query}"
            );
        }
    }

    group[1].kill();
    for agent in [&mut group[0], &mut client] {
        until(500, "", || agent.get_any("/v1/kv/a"));
        assert_eq!(mode(agent, HEALTH), "stale");
        assert_eq!(mode(agent, "/v1/catalog/nodes"), "stale");
        set_limit(agent, "1ms");
        until(500, "", || agent.get_any(HEALTH));
    }
}
