//! Tests of the blocking queries that Spring Cloud Consul and gateways use as signals, on every kind of agent.

use std::thread;

use serde_json::json;

use crate::{
    cluster::{
        PATIENCE, check,
        group::{Group, STEADY},
        http::{Answer, Http},
        server::Server,
        wait_for,
    },
    links::client_agents::client,
};

/// Blocks on `path` at each agent, calls `change` once all queries wait, and returns their results.
fn returns(group: &Group, agents: &[&Server], path: &str, change: impl FnOnce()) -> Vec<Answer> {
    let waiting = || -> f64 {
        let servers = group.servers.iter();
        servers.map(|server| server.metric("curia.waiters")).sum()
    };
    let index = group[0].get_any(path).index();
    let expected = agents.len() as f64;
    let path = format!("{path}&index={index}&wait=10m");
    thread::scope(|scope| {
        let queries = Vec::from_iter(agents.iter().map(|agent| {
            let (http, path) = (Http::new(agent.http_address(), PATIENCE), &path);
            scope.spawn(move || http.get(path).expect("the query returns"))
        }));
        wait_for("the queries to wait", || {
            check(waiting() >= expected, || waiting().to_string())
        });
        change();
        let answers = Vec::from_iter(queries.into_iter().map(|query| query.join().unwrap()));
        assert!(answers.iter().all(|answer| answer.index() > index));
        answers
    })
}

#[test]
fn an_unchanged_result_returns_through_followers_and_client_agents() {
    let group = Group::formed(3, &[STEADY]);
    let agent = client(&group, 3, "c", 0, &[]);
    wait_for("all nodes", || {
        let found = agent.document("/v1/catalog/service/consul")?;
        check(found[2].is_object(), || found.to_string())
    });
    let agents = [&group[0], &group[1], &group[2], &agent];
    let register = |port: u16| {
        let service = json!({"Service": "shop", "Port": port});
        let body = json!({"Node": "n", "Address": "127.0.0.2", "Service": service});
        group[0].put_true("/v1/catalog/register", body.to_string());
    };
    register(80);
    for (mode, port) in [("", 81), ("cached", 82)] {
        let path = format!("/v1/catalog/services?{mode}");
        let index = group[0].get_any("/v1/catalog/services").index();
        let names = group[0].get_any("/v1/catalog/services").text();
        for server in &group.servers {
            wait_for("the registration", || {
                let found = server.get_any("/v1/catalog/services?stale").index();
                check(found == index, || found.to_string())
            });
        }
        for answer in returns(&group, &agents, &path, || register(port)) {
            assert_eq!(answer.text(), names);
        }
    }

    let write = || drop(group[0].put_true("/v1/kv/config/shop/colour", "green"));
    let path = "/v1/kv/config/shop,default/?recurse";
    for answer in returns(&group, &agents, path, write) {
        assert_eq!(answer.status, 404);
    }
}
