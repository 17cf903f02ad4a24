//! Tests of the catalog over HTTP on real servers: registration, reads and blocking queries.

use std::{thread, thread::JoinHandle};

use serde_json::{Value, json};

use crate::cluster::{
    PATIENCE, check,
    group::Group,
    http::{Answer, Http},
    server::Server,
    wait_for,
};

fn register(server: &Server, body: Value) {
    server.put_true("/v1/catalog/register", body.to_string());
}

/// Node, service and check of one name, the check in this state.
fn instance(name: &str, status: &str) -> Value {
    json!({
        "Node": format!("{name}-node"),
        "Address": "10.0.0.1",
        "NodeMeta": {"rack": "7"},
        "Service": {"ID": format!("{name}-1"), "Service": name, "Tags": ["v1"], "Port": 80},
        "Check": {"CheckID": format!("{name}-alive"), "ServiceID": format!("{name}-1"), "Status": status},
    })
}

fn nodes_of(answer: &Answer) -> Vec<String> {
    let rows = answer.json();
    let rows = rows.as_array().expect("a list").iter();
    rows.map(|row| {
        let node = row["Node"].as_str().or(row["Node"]["Node"].as_str());
        node.expect("a name").to_owned()
    })
    .collect()
}

/// A blocking query under way.
struct Waiter(JoinHandle<Answer>);

impl Waiter {
    fn start(server: &Server, path: &str) -> Self {
        let separator = if path.contains('?') { '&' } else { '?' };
        let path = format!("{path}{separator}index={}", server.get_ok(path).index());
        let http = Http::new(server.http_address(), PATIENCE);
        Self(thread::spawn(move || {
            http.get(&path)
                .unwrap_or_else(|why| panic!("{path}: {why:?}"))
        }))
    }

    fn answer(self) -> Answer {
        self.0.join().expect("the client ends with an answer")
    }
}

/// Waits until the leader and the agent have both written what they know of a sole server's node.
fn wait_for_own_node(server: &Server) {
    wait_for("the server is in its catalog", || {
        let found = server.get_ok("/v1/health/service/consul").json();
        let alive = found[0]["Checks"][0]["Status"] == "passing";
        let reported = found[0]["Node"]["TaggedAddresses"]["lan_ipv4"].is_string();
        check(alive && reported, || found.to_string())
    });
}

fn wait_for_waiters(server: &Server, count: usize) {
    wait_for(&format!("{count} waiters"), || {
        let found = server.metric("curia.waiters");
        check(found == count as f64, || format!("{found} wait"))
    });
}

/// Lists are never null, a node that is not there is.
#[test]
fn every_endpoint_shows_what_is_registered() {
    let group = Group::formed(1, &[]);
    let server = &group[0];
    register(server, instance("web", "passing"));
    register(server, instance("db", "critical"));
    for (path, nodes) in [
        (
            "/v1/catalog/nodes?filter=%22rack%22+in+Meta+and+Node+matches+%60%5Eweb%60",
            &["web-node"][..],
        ),
        (
            "/v1/catalog/nodes?node-meta=rack:7",
            &["db-node", "web-node"],
        ),
        ("/v1/catalog/nodes?node-meta=rack:8", &[]),
        ("/v1/catalog/service/web", &["web-node"]),
        ("/v1/catalog/service/WEB?tag=v1", &["web-node"]),
        ("/v1/catalog/service/web?tag=v1&tag=v2", &[]),
        ("/v1/catalog/service/nothing", &[]),
        ("/v1/catalog/connect/web", &[]),
        ("/v1/health/service/web", &["web-node"]),
        ("/v1/health/service/web?passing", &["web-node"]),
        ("/v1/health/service/db?passing=1", &[]),
        ("/v1/health/service/db?passing=false", &["db-node"]),
        ("/v1/health/connect/web", &[]),
        ("/v1/health/node/web-node", &["web-node"]),
        ("/v1/health/node/nobody", &[]),
        ("/v1/health/checks/db", &["db-node"]),
        ("/v1/health/state/critical", &["db-node"]),
        ("/v1/health/state/warning", &[]),
        (
            "/v1/health/state/any?node-meta=rack:7&near=_agent",
            &["db-node", "web-node"],
        ),
    ] {
        let answer = server.get_ok(path);
        assert_eq!(nodes_of(&answer), nodes, "{path}: {}", answer.text());
    }
    for (mode, level) in [
        ("", "leader"),
        ("consistent", "consistent"),
        ("stale", "stale"),
    ] {
        let answer = server.get_ok(&format!("/v1/catalog/services?{mode}"));
        assert_eq!(answer.header("x-consul-effective-consistency"), level);
        assert_eq!(answer.header("content-type"), "application/json");
        assert!(answer.index() > 1);
    }
    let answer = server.get_ok("/v1/catalog/datacenters");
    assert_eq!(answer.text(), "[\"dc1\"]");
    assert_eq!(answer.header("x-consul-index"), "");
    let pretty = server.get_ok("/v1/catalog/service/web?pretty").text();
    assert!(
        pretty.starts_with("[\n    {\n        \"ID\": \"\",\n"),
        "{pretty}"
    );
    let node = server.get_ok("/v1/catalog/node/web-node").json();
    assert_eq!(node["Node"]["Meta"], json!({"rack": "7"}));
    assert_eq!(node["Services"]["web-1"]["Port"], 80);
    let list = server.get_ok("/v1/catalog/node-services/web-node").json();
    assert_eq!(list["Services"][0]["ID"], "web-1");
    assert_eq!(server.get_ok("/v1/catalog/node/nobody").text(), "null");
    let gone = server.put_any(
        "/v1/catalog/deregister",
        json!({"Node": "web-node", "ServiceID": "web-1"}).to_string(),
    );
    assert!(gone.is_true());
    assert_eq!(server.get_ok("/v1/health/service/web").text(), "[]");
    assert_eq!(server.get_ok("/v1/health/checks/web").text(), "[]");
    let node = server.get_ok("/v1/catalog/node/web-node").json();
    assert_eq!(node["Services"], json!({}));
}

/// A change wakes those whose answer it changes, and nobody else.
#[test]
fn a_change_wakes_those_whose_result_it_changes() {
    let group = Group::formed(1, &[]);
    let server = &group[0];
    wait_for_own_node(server);
    register(server, instance("web", "passing"));
    register(server, instance("db", "passing"));
    let woken = || server.metric("curia.waiters_woken");
    let sleeping = [
        "/v1/catalog/service/db",
        "/v1/health/service/db",
        "/v1/health/service/missing",
        "/v1/catalog/node/db-node",
        "/v1/health/node/db-node",
        "/v1/health/checks/db",
        "/v1/catalog/nodes",
        "/v1/catalog/services",
        "/v1/catalog/node/web-node",
        // This endpoint shows no checks, so a change of a check must not wake it.
        "/v1/catalog/service/web",
    ]
    .map(|path| (path, Waiter::start(server, path)));
    let waking = [
        "/v1/health/service/web",
        "/v1/health/service/web?passing",
        "/v1/health/node/web-node",
        "/v1/health/checks/web",
        "/v1/health/state/passing",
        "/v1/health/state/critical",
        "/v1/health/state/any",
    ]
    .map(|path| (path, Waiter::start(server, path)));
    wait_for_waiters(server, sleeping.len() + waking.len());
    let before = server.get_ok("/v1/health/service/web").index();
    register(server, instance("web", "passing"));
    assert_eq!(
        server.get_ok("/v1/health/service/web").index(),
        before,
        "the same again"
    );
    assert_eq!(woken(), 0.0);
    register(server, instance("web", "critical"));
    for (path, waiter) in waking {
        let answer = waiter.answer();
        assert_eq!(answer.status, 200, "{path}");
        assert!(answer.index() > before, "{path}");
    }
    wait_for_waiters(server, sleeping.len());
    assert_eq!(woken(), 7.0);

    // What was missing comes, and a node goes.
    register(server, instance("missing", "passing"));
    let gone = json!({"Node": "db-node"});
    server.put_true("/v1/catalog/deregister", gone.to_string());
    for (path, waiter) in sleeping {
        if path != "/v1/catalog/node/web-node" {
            let answer = waiter.answer();
            assert_eq!(answer.status, 200, "{path}");
            let missing = path.ends_with("missing");
            if missing {
                assert_eq!(nodes_of(&answer), ["missing-node"]);
            }
        } else {
            register(server, json!({"Node": "web-node", "Address": "10.0.0.2"}));
            let answer = waiter.answer();
            assert_eq!(answer.json()["Node"]["Address"], "10.0.0.2");
        }
    }
    wait_for_waiters(server, 0);
    // A wait that ends without a change is answered as any read.
    let at = server.get_ok("/v1/health/service/missing").index();
    let path = format!("/v1/health/service/missing?index={at}&wait=50ms");
    assert_eq!(server.get_ok(&path).index(), at);
}

/// A session dies with its check and gives back its lock.
#[test]
fn a_critical_check_ends_the_sessions_that_are_bound_to_it() {
    let group = Group::formed(1, &[]);
    let server = &group[0];
    register(server, instance("web", "passing"));
    let wanted = json!({
        "Node": "web-node", "NodeChecks": [], "ServiceChecks": [{"ID": "web-alive"}], "LockDelay": "0s",
    });
    let answer = server.put_any("/v1/session/create", wanted.to_string());
    assert_eq!(answer.status, 200, "{}", answer.text());
    let id = answer.json()["ID"].as_str().expect("an id").to_owned();
    let lock = format!("/v1/kv/lock?acquire={id}");
    server.put_true(&lock, json!("mine").to_string());
    register(server, instance("web", "critical"));
    let session = format!("/v1/session/info/{id}?consistent");
    assert_eq!(server.get_ok(&session).text(), "[]");
    let row = server.get_ok("/v1/kv/lock?consistent").json();
    assert_eq!(row[0].get("Session"), None);
    let answer = server.put_any("/v1/session/create", wanted.to_string());
    assert_eq!(
        (answer.status, &*answer.text()),
        (500, "apply failed: Check 'web-alive' is in critical state")
    );
}

/// What was registered is there after a restart, with its indexes, and wakes those who wait.
#[test]
fn the_catalog_outlives_its_servers() {
    let mut group = Group::formed(1, &[]);
    wait_for_own_node(&group[0]);
    register(&group[0], instance("web", "passing"));
    register(&group[0], instance("gone", "passing"));
    let gone = json!({"Node": "gone-node"});
    group[0].put_true("/v1/catalog/deregister", gone.to_string());
    let paths = [
        "/v1/catalog/nodes",
        "/v1/catalog/services",
        "/v1/health/service/web",
        "/v1/health/service/gone",
        "/v1/catalog/node/gone-node",
        "/v1/health/state/any",
    ];
    let seen = |server: &Server| {
        paths
            .map(|path| server.get_ok(path))
            .map(|a| (a.index(), a.text()))
    };
    let before = seen(&group[0]);
    group[0].kill();
    group[0].start();
    group.wait_for_leader();
    assert_eq!(seen(&group[0]), before);
    let waiter = Waiter::start(&group[0], "/v1/health/service/gone");
    wait_for_waiters(&group[0], 1);
    register(&group[0], instance("gone", "passing"));
    assert_eq!(nodes_of(&waiter.answer()), ["gone-node"]);
}
