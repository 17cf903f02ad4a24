//! Tests `?cached` reads and DNS lookups on client agents that have lost all servers.

use std::time::{Duration, Instant};

use serde_json::json;

use crate::{
    cluster::{
        acl::{self, ROOT},
        check,
        dns::{Transport, lookup},
        group::Group,
        server::Server,
        wait_for,
    },
    links::{
        client_agents::{client, wait_until},
        client_costs,
    },
};

const WEB: &str = "/v1/health/service/web?cached";
const RULES: &str = r#"service "web" { policy = "read" } node_prefix "" { policy = "read" }"#;
const HOLD: &str = "-set=performance.rpc_hold_timeout=200ms";

fn register(server: &Server, node: &str) {
    let service = json!({"Node": node, "Address": "10.0.0.1", "Service": {"Service": "web"}});
    acl::register_as_root(server, &service);
}

fn wait_for_instances(agent: &Server, token: &str, count: usize) {
    wait_until(agent, &acl::with(WEB, token), |it| {
        it.as_array().is_some_and(|it| it.len() == count)
    });
}

#[test]
fn the_last_result_of_a_valid_token_outlasts_the_servers() {
    let mut group = acl::guarded(1, json!({}));
    let [kept, deleted, narrowed, unused] =
        ["a", "b", "c", "d"].map(|name| acl::bearer(&group[0], name, RULES));
    let agent_token = format!("-set=acl.tokens.agent={ROOT}");
    let flags = [
        HOLD,
        "-log-level=debug",
        "-set=acl.enabled=true",
        "-set=acl.default_policy=deny",
        &agent_token,
    ];
    let a = client(&group, 4, "a", 0, &flags);
    let strict = client(
        &group,
        5,
        "strict",
        0,
        &[&flags[..], &["-set=acl.down_policy=deny"]].concat(),
    );
    register(&group[0], "n1");
    wait_for_instances(&a, &kept, 1);
    wait_for_instances(&strict, &kept, 1);
    register(&group[0], "n2");
    for token in [&kept, &deleted, &narrowed] {
        wait_for_instances(&a, token, 2);
    }
    let last = acl::get(&a, WEB, &kept);
    assert_eq!(acl::get(&a, "/v1/catalog/nodes?cached", &kept).status, 200);

    // The client learns of both changes without a `?cached` read.
    let path = |token| format!("/v1/acl/token/{}", acl::accessor(&group[0], token));
    assert_eq!(
        acl::put(&group[0], &path(&narrowed), ROOT, "{}").status,
        200
    );
    assert!(acl::delete(&group[0], &path(&deleted), ROOT).is_true());
    a.wait_for_log("a cached token no longer exists");
    assert_eq!(acl::get(&a, "/v1/kv/k", &narrowed).status, 403);
    group[0].kill();

    let answer = wait_for("a result that is two seconds old", || {
        let answer = acl::get(&a, WEB, &kept);
        assert_eq!((answer.status, answer.text()), (200, last.text()));
        check(
            answer.header("age").parse::<u64>().unwrap() >= 2,
            String::new,
        )
        .map(|()| answer)
    });
    assert_eq!(answer.header("x-cache"), "HIT");
    assert_eq!(answer.header("x-consul-knownleader"), "false");
    for (control, status) in [
        ("max-age=600", 200),
        ("max-age=1", 500),
        ("must-revalidate", 500),
        ("max-age=1, stale-if-error=600", 200),
        ("max-age=0, stale-if-error=1", 500),
    ] {
        let answer = a
            .http()
            .get_with(&acl::with(WEB, &kept), "Cache-Control", control);
        assert_eq!(answer.unwrap().status, status, "{control}");
    }
    for (agent, path, token) in [
        (&a, WEB, &deleted),
        (&a, WEB, &narrowed),
        (&a, WEB, &unused),
        (&a, "/v1/health/service/web", &kept),
        (&a, "/v1/health/service/web?cached&passing", &kept),
        (&a, "/v1/catalog/nodes?cached", &kept),
        (&strict, WEB, &kept),
    ] {
        let (status, text) = acl::status_and_text(&acl::get(agent, path, token));
        assert!(
            status == 500 && text.contains("No known Consul servers"),
            "{path}: {text}"
        );
    }

    // A blocking query waits only if it has seen the result.
    assert_eq!(
        acl::get(&a, &format!("{WEB}&index=1&wait=10m"), &kept).text(),
        last.text()
    );
    let (index, begun) = (last.header("x-consul-index"), Instant::now());
    let waited = acl::get(&a, &format!("{WEB}&index={index}&wait=300ms"), &kept);
    assert!(waited.text() == last.text() && begun.elapsed() >= Duration::from_millis(300));

    group[0].start();
    wait_for("a server's result", || {
        let answer = acl::get(&a, WEB, &kept);
        check(answer.header("x-consul-knownleader") == "true", || {
            answer.text()
        })
    });
}

#[test]
fn a_client_without_acls_keeps_results_until_any_acl_change() {
    let mut group = acl::guarded(1, json!({}));
    let [kept, deleted] = ["a", "b"].map(|name| acl::bearer(&group[0], name, RULES));
    let path = format!("/v1/acl/token/{}", acl::accessor(&group[0], &deleted));
    register(&group[0], "n1");
    let a = client(&group, 4, "a", 0, &[HOLD]);
    wait_for_instances(&a, &deleted, 1);
    assert!(acl::delete(&a, &path, ROOT).is_true());
    // This client attaches after the last change.
    let b = client(&group, 5, "b", 0, &[HOLD]);
    b.wait_for_log("attached to server");
    wait_for_instances(&b, &kept, 1);
    group[0].kill();
    assert_eq!(acl::get(&a, WEB, &deleted).status, 500);
    assert_eq!(acl::get(&b, WEB, &kept).status, 200);
}

#[test]
fn results_beyond_the_limit_of_unused_lists_outlast_the_servers() {
    let mut group = Group::formed(1, &["-log-level=info"]);
    let a = client(&group, 4, "a", 0, &[HOLD, "-set=dns_config.use_cache=true"]);
    client_costs::register(&group[0]);
    let known = Vec::from_iter((0..client_costs::SERVICES).map(|at| {
        let list = a
            .get_until_ok(&format!("/v1/health/service/s{at}?cached"))
            .body;
        let name = format!("s{at}.service.consul.");
        (list, lookup(&a, &name, Transport::Tcp).unwrap().1)
    }));
    assert!(
        known
            .iter()
            .all(|(_, addresses)| addresses.len() == client_costs::NODES)
    );
    assert!(known.iter().map(|(list, _)| list.len()).sum::<usize>() > 32 << 20);
    group[0].kill();
    // Each read waits a moment for a server.
    std::thread::scope(|scope| {
        for (at, (list, addresses)) in known.iter().enumerate() {
            let a = &a;
            scope.spawn(move || {
                assert!(a.get_ok(&format!("/v1/health/service/s{at}?cached")).body == *list);
                let name = format!("s{at}.service.dc1.consul.");
                assert_eq!(lookup(a, &name, Transport::Tcp).unwrap().1, *addresses);
            });
        }
    });
}
