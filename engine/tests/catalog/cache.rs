//! Tests of cached catalog results on real servers: each token sees its own rows, and a replaced state shows.

use std::thread;

use serde_json::json;

use crate::cluster::{
    PATIENCE,
    acl::{
        ROOT, accessor, bearer, delete, get, guarded, policy, put, register_as_root,
        status_and_text, token,
    },
    check,
    group::Group,
    http::Http,
    server::Server,
    wait_for,
};

const WEB: &str = "/v1/health/service/web";

fn register(server: &Server, node: &str, service: &str) {
    let check = json!({"Name": "c", "Status": "passing", "Output": "x".repeat(4096)});
    let service = json!({ "Service": service });
    let body = json!({"Node": node, "Address": "10.0.0.1", "Service": service, "Check": check});
    register_as_root(server, &body);
}

/// The nodes of the instances that a token sees.
fn nodes(server: &Server, path: &str, token: &str) -> Vec<String> {
    let rows = get(server, path, token).json();
    let rows = rows.as_array().expect("a list").iter();
    rows.map(|row| row["Node"]["Node"].as_str().unwrap().to_owned())
        .collect()
}

fn may_read(node: &str) -> String {
    format!(r#"service "web" {{ policy = "read" }} node "{node}" {{ policy = "read" }}"#)
}

#[test]
fn tokens_with_different_rights_never_see_each_others_results() {
    let group = guarded(1, json!({}));
    let server = &group.servers[0];
    for node in ["a", "b", "c"] {
        register(server, node, "web");
    }
    let policy_id = policy(server, "first", &may_read("a"));
    let first = token(server, json!({"Policies": [{"Name": "first"}]}));
    let first = first["SecretID"].as_str().unwrap();
    let second = &bearer(server, "second", &may_read("b"));
    for _ in 0..8 {
        assert_eq!(nodes(server, WEB, ROOT), ["a", "b", "c"]);
        assert_eq!(nodes(server, WEB, first), ["a"]);
        assert_eq!(nodes(server, WEB, second), ["b"]);
        assert!(nodes(server, WEB, "").is_empty());
    }
    for (token, reported) in [(first, "true"), (ROOT, "")] {
        let answer = get(server, WEB, token);
        assert_eq!(answer.header("x-consul-results-filtered-by-acls"), reported);
    }

    let changed = json!({"Name": "first", "Rules": may_read("c")}).to_string();
    let path = format!("/v1/acl/policy/{policy_id}");
    assert_eq!(put(server, &path, ROOT, changed).status, 200);
    assert_eq!(nodes(server, WEB, first), ["c"]);
    assert_eq!(nodes(server, WEB, second), ["b"]);

    let path = format!("/v1/acl/token/{}", accessor(server, second));
    assert_eq!(delete(server, &path, ROOT).status, 200);
    let refused = status_and_text(&get(server, WEB, second));
    assert_eq!(refused, (403, "ACL not found".into()));
}

#[test]
fn reads_are_counted_and_a_restore_changes_their_results() {
    let group = Group::formed(1, &[]);
    let server = &group.servers[0];
    register(server, "a", "web");
    let archive = get(server, "/v1/snapshot", "").body;
    assert_eq!(nodes(server, WEB, ""), ["a"]);
    assert!(put(server, "/v1/kv/k", "", "v").is_true());
    register(server, "a", "db");
    assert_eq!(nodes(server, WEB, ""), ["a"]);
    register(server, "b", "web");
    assert_eq!(nodes(server, WEB, ""), ["a", "b"]);
    wait_for("one read of each kind", || {
        let counts = ["misses", "hits", "updates"]
            .map(|name| server.metric(&format!("curia.catalog_cache.{name}")));
        check(counts == [1.0; 3], || format!("{counts:?}"))
    });
    assert!(get(server, "/v1/catalog/services", "").json()["db"].is_array());

    assert_eq!(put(server, "/v1/snapshot", "", archive).status, 200);
    assert_eq!(nodes(server, WEB, ""), ["a"]);
    assert!(get(server, "/v1/catalog/services", "").json()["db"].is_null());
}

#[test]
fn an_installed_snapshot_changes_the_results_of_a_follower_and_ends_its_blocking_queries() {
    let flags = [
        "-set=raft_snapshot_threshold=50",
        "-set=raft_snapshot_interval=50ms",
        "-set=raft_trailing_logs=0",
    ];
    let mut group = Group::formed(3, &flags);
    let (leader, follower) = (group.wait_for_leader(), group.followers()[0]);
    let stale = &format!("{WEB}?stale");
    let shows = |server: &Server, expected: &[&str]| {
        wait_for("the follower's result", || {
            let found = nodes(server, stale, "");
            check(found == expected, || format!("{found:?}"))
        });
    };
    register(&group[leader], "a", "web");
    shows(&group[follower], &["a"]);

    // As after a restore, this index may never come.
    let http = Http::new(group[follower].http_address(), 2 * PATIENCE);
    let blocked = thread::spawn(move || http.get("/v1/kv/k?stale&index=1000000&wait=10m"));
    wait_for("the query waits", || {
        let waiters = group[follower].metric("curia.waiters");
        check(waiters == 1.0, || format!("{waiters} wait"))
    });
    group[follower].pause();
    let write = || group[leader].put_through_elections("/v1/kv/k", b"v");
    // The leader sends no more than these to a follower that does not answer.
    (0..wire::limits::APPENDS_IN_FLIGHT_MAX).for_each(|_| write());
    register(&group[leader], "b", "web");
    register(&group[leader], "b", "db");
    // The log is compacted once the older snapshots are gone.
    let before = group[leader].snapshots();
    wait_for("newer snapshots", || {
        (0..50).for_each(|_| write());
        let snapshots = group[leader].snapshots();
        let are_new = snapshots.iter().all(|snapshot| !before.contains(snapshot));
        check(are_new, || format!("{snapshots:?}"))
    });
    group[follower].resume();
    group[follower].wait_for_log("installed the leader's snapshot");
    shows(&group[follower], &["a", "b"]);
    let names = get(&group[follower], "/v1/catalog/services?stale", "").json();
    assert!(names["db"].is_array(), "{names}");
    let answer = blocked.join().unwrap().expect("an answer");
    assert!(
        answer.status == 200 && answer.index() < 1_000_000,
        "{answer}"
    );
}
