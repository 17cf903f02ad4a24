//! Tests that links carry the changes of a list, with the server's bytes as the result, and the accounts that show it.

use serde_json::{Value, json};

use crate::{
    cluster::{
        acl::{self, ROOT},
        server::Server,
    },
    links::client_agents::{client, wait_until},
};

const WEB: &str = "/v1/health/service/web";

pub(super) fn register(server: &Server, numbers: impl Iterator<Item = usize>, port: usize) {
    let instance = |number| {
        let node = format!("n{number}");
        [
            json!({"Node": {"Verb": "set", "Node": {"Node": node, "Address": "10.0.0.1"}}}),
            json!({"Service": {"Verb": "set", "Node": node, "Service": {"ID": "web", "Service": "web", "Port": port}}}),
        ]
    };
    for some in Vec::from_iter(numbers.flat_map(instance)).chunks(64) {
        server.put_ok(&acl::with("/v1/txn", ROOT), json!(some).to_string());
    }
}

/// What the server has sent to a token, by `/v1/operator/top`.
fn sent_bytes(server: &Server, accessor: &str, address: &str) -> u64 {
    let top = acl::get(server, "/v1/operator/top", ROOT).json();
    let is_it = |row: &&Value| row["AccessorID"] == accessor && row["Address"] == address;
    let row = top["Clients"].as_array().unwrap().iter().find(is_it);
    let row = row.unwrap_or_else(|| panic!("{accessor} at {address} is not in {top}"));
    assert_eq!(row["Route"], "/v1/health/service/{service}");
    row["SentBytes"].as_u64().unwrap()
}

#[test]
fn an_agent_gets_only_the_changed_rows_whatever_happens_to_the_list_and_the_token() {
    let group = acl::guarded(1, json!({}));
    let server = &group[0];
    let rules = r#"service "web" { policy = "read" } node_prefix "n" { policy = "read" } node "n7" { policy = "deny" }"#;
    let token = acl::bearer(server, "web", rules);
    let agent = client(
        &group,
        4,
        "a",
        0,
        &[&format!("-set=acl.tokens.agent={ROOT}")],
    );
    register(server, 0..200, 80);
    wait_until(&agent, &acl::with(WEB, &token), |it| {
        it.as_array().is_some_and(|it| it.len() == 199)
    });
    let same = |query: &str| {
        let through_agent = acl::get(&agent, &format!("{WEB}{query}"), &token);
        let direct = acl::get(server, WEB, &token);
        assert_eq!(through_agent.text(), direct.text());
        assert_eq!(through_agent.header("x-curia-list"), "");
        direct
    };
    let accessor = acl::accessor(server, &token);
    let sent = || sent_bytes(server, &accessor, &agent.ip.to_string());
    let (mut last, archive) = (same(""), acl::get(server, "/v1/snapshot", ROOT).body);
    let before = sent();
    for number in [0, 7, 100, 199, 200] {
        register(server, number..=number, 81);
        last = same(&format!("?index={}", last.header("x-consul-index")));
    }
    let changes = sent() - before;
    assert!(
        changes < last.body.len() as u64 / 20,
        "{changes} of {}",
        last.body.len()
    );

    assert_eq!(acl::put(server, "/v1/snapshot", ROOT, archive).status, 200);
    assert_ne!(same("").body, last.body);
    assert_eq!(
        acl::put(server, &format!("/v1/acl/token/{accessor}"), ROOT, "{}").status,
        200
    );
    assert_eq!(same("").text(), "[]");
}

#[test]
fn top_counts_a_watcher_for_a_token_that_was_not_cached() {
    let group = acl::guarded(1, json!({}));
    let token = acl::bearer(&group[0], "keys", r#"key "k" { policy = "read" }"#);
    let (http, path) = (
        group[0].http(),
        acl::with("/v1/kv/k?index=1000000&wait=60s", &token),
    );
    let watcher = std::thread::spawn(move || http.get(&path));
    let is_watching = |row: &&Value| row["Watchers"] == 1;
    let top = wait_until(&group[0], &acl::with("/v1/operator/top", ROOT), |top| {
        let mut watching = top["Clients"]
            .as_array()
            .unwrap()
            .iter()
            .filter(is_watching);
        watching.any(|row| row["AccessorID"] != "")
    });
    let accessor = acl::accessor(&group[0], &token);
    assert_eq!(
        top["Clients"]
            .as_array()
            .unwrap()
            .iter()
            .find(is_watching)
            .unwrap()["AccessorID"],
        accessor
    );
    drop(group);
    assert!(watcher.join().unwrap().is_err());
}

#[test]
fn top_shows_accessors_only_with_acl_read() {
    let group = acl::guarded(1, json!({}));
    let operator = acl::bearer(&group[0], "operator", r#"operator = "read""#);
    for (token, sees_accessors) in [(&*operator, false), (ROOT, true)] {
        let top = acl::get(&group[0], "/v1/operator/top", token).json();
        let mut clients = top["Clients"].as_array().unwrap().iter();
        assert_eq!(
            clients.any(|it| it["AccessorID"] != ""),
            sees_accessors,
            "{top}"
        );
    }
}
