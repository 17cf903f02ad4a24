//! Tests that every executor of a server, and a client agent, drops the cached tokens that a change concerns, and only those.

use serde_json::json;

use crate::{
    cluster::{
        acl::{self, ROOT},
        check,
        group::{Group, STEADY},
        server::Server,
        wait_for,
    },
    links::client_agents::{client, wait_until},
};

/// How often a server has looked a token up.
fn lookups(server: &Server) -> String {
    let metrics = acl::get(server, "/v1/agent/metrics?format=prometheus", ROOT).text();
    let mut lines = metrics.lines();
    let count = lines.find(|line| line.starts_with("consul_acl_ResolveToken_count"));
    count.expect("tokens were looked up").to_owned()
}

#[test]
fn a_change_of_a_token_invalidates_only_that_token_on_every_front() {
    let root = format!("-set=acl.tokens.initial_management={ROOT}");
    let flags = [
        STEADY,
        "-executors=4",
        "-set=acl.enabled=true",
        "-set=acl.default_policy=deny",
        "-set=acl.token_ttl=1h",
        "-set=telemetry.prometheus_retention_time=1m",
        &root,
    ];
    let group = Group::formed(2, &flags);
    let policy = acl::policy(&group[0], "read", r#"key "k" { policy = "read" }"#);
    let tokens = [(); 3].map(|()| acl::token(&group[0], json!({"Policies": [{"ID": policy}]})));
    let [deleted, narrowed, kept] = tokens.each_ref().map(|it| it["SecretID"].as_str().unwrap());
    let path = |at: usize| {
        format!(
            "/v1/acl/token/{}",
            tokens[at]["AccessorID"].as_str().unwrap()
        )
    };
    // Connections go to the executors in turn. The key does not exist, so a permitted read gets 404.
    let everywhere = |secret: &str, status: u16| {
        for server in &group.servers {
            let status_now = || acl::get(server, "/v1/kv/k?stale", secret).status;
            (0..12).for_each(|_| assert_eq!(status_now(), status, "{}", server.name));
        }
    };
    // A server that shows a later write has applied the revocation.
    let applied = |key: &str| {
        let path = format!("/v1/kv/{key}?stale");
        assert!(acl::put(&group[0], &path, ROOT, "v").is_true());
        for server in &group.servers {
            wait_for(key, || {
                let answer = acl::get(server, &path, ROOT);
                check(answer.status == 200, || answer.text())
            });
        }
    };
    applied("created");
    [deleted, narrowed, kept]
        .into_iter()
        .for_each(|it| everywhere(it, 404));

    assert_eq!(acl::delete(&group[0], &path(0), ROOT).status, 200);
    assert_eq!(acl::put(&group[0], &path(1), ROOT, "{}").status, 200);
    applied("revoked");
    [deleted, narrowed]
        .into_iter()
        .for_each(|it| everywhere(it, 403));
    // A token shares its stamp with one of these two in one run of 8,192, so one of the servers may look it up.
    let lookups = || group.servers.iter().map(lookups).collect::<Vec<_>>();
    everywhere(ROOT, 404);
    let before = lookups();
    everywhere(kept, 404);
    let after = lookups();
    assert!(
        before[0] == after[0] || before[1] == after[1],
        "{before:?} {after:?}"
    );

    let path = format!("/v1/acl/policy/{policy}");
    assert_eq!(acl::delete(&group[0], &path, ROOT).status, 200);
    applied("without-policy");
    everywhere(kept, 403);
}

/// The client has more tokens than it looks up at once, so it would take minutes to look up all after each change.
#[test]
fn a_client_agent_looks_up_only_the_changed_tokens_and_so_knows_them_in_an_outage() {
    let mut group = acl::guarded(1, json!({}));
    let policy = acl::policy(&group[0], "read", r#"agent "a" { policy = "read" }"#);
    // The last digits differ, so that no two tokens share a tag.
    let accessor = |number: usize| format!("b0000000-0000-4000-8000-{:012x}", 0x100 + number);
    let create = |number| {
        let body = json!({"AccessorID": accessor(number), "Policies": [{"ID": policy}]});
        let token = acl::token(&group[0], body);
        token["SecretID"].as_str().unwrap().to_owned()
    };
    let secrets = Vec::from_iter((0..200).map(create));
    let flags = [
        "-log-level=debug",
        "-set=acl.enabled=true",
        "-set=acl.default_policy=deny",
        "-set=acl.token_ttl=1h",
        "-set=performance.rpc_hold_timeout=200ms",
    ];
    let a = client(&group, 4, "a", 0, &flags);
    wait_until(&a, "/v1/status/leader", |leader| leader != "");
    let status = |secret: &str| acl::get(&a, "/v1/agent/self", secret).status;
    secrets.iter().for_each(|it| assert_eq!(status(it), 200));

    for deleted in 0..8 {
        let path = format!("/v1/acl/token/{}", accessor(deleted));
        assert!(acl::delete(&group[0], &path, ROOT).is_true());
        wait_for("the lookup of the deleted token", || {
            let known = a.log_text().matches("a cached token no longer").count();
            check(known > deleted, || known.to_string())
        });
    }
    group[0].kill();
    a.wait_for_log("not attached to a server");
    for (number, secret) in secrets.iter().enumerate() {
        assert_eq!(status(secret), if number < 8 { 403 } else { 200 });
    }
}
