//! Tests of `/v1/operator/events` and `curia operator events` on real servers.

use serde_json::{Value, json};

use crate::{
    cli_support::{curia, finish},
    cluster::{
        acl::{self, ROOT},
        check,
        group::{Group, STEADY},
        server::Server,
        wait_for,
    },
};

pub(super) const EVENTS: &str = "/v1/operator/events";

/// Waits for an event of this kind whose message contains `text`, and returns it.
pub(super) fn event(asked: &Server, kind: &str, text: &str) -> Value {
    wait_for(text, || {
        let listing = asked.document(EVENTS)?;
        let mut events = listing["Events"].as_array().expect("a list").iter();
        let is_it =
            |it: &&Value| it["Kind"] == kind && it["Message"].as_str().unwrap().contains(text);
        events.find(is_it).cloned().ok_or(listing.to_string())
    })
}

fn wait_for_unreachable(asked: &Server, names: &[&str]) {
    wait_for("the servers that do not answer", || {
        let listing = asked.document(EVENTS)?;
        check(listing["Unreachable"] == json!(names), || {
            listing.to_string()
        })
    });
}

fn client(group: &Group, flags: &[&str]) -> Server {
    let join = format!("-retry-join={}", group.ip(0));
    let mut client = group.client(4, "a", "a", &[&[&*join], flags].concat());
    client.start();
    client
}

#[test]
fn every_server_lists_the_events_of_all_even_without_a_leader() {
    let mut group = Group::healthy(3, &[STEADY, "-executors=2"]);
    for server in &group.servers {
        event(server, "election", "it knew of no leader since its start");
        wait_for_unreachable(server, &[]);
    }
    wait_for("a transfer", || {
        let answer = group[0]
            .http()
            .post("/v1/operator/raft/transfer-leader", b"")
            .unwrap();
        check(answer.status == 200, || answer.text())
    });
    assert_eq!(event(&group[0], "election", "handed over")["Node"], "");

    group[1].kill();
    group[2].kill();
    for name in ["s2", "s3"] {
        let failed = event(&group[0], "node-failed", name);
        assert_eq!(
            (&failed["Node"], &failed["Server"]),
            (&json!(name), &json!("s1"))
        );
    }
    event(&group[0], "quorum", "Server s1 reaches no quorum");
    let mut command = curia(&["operator", "events"]);
    command.env("CONSUL_HTTP_ADDR", group[0].http_address().to_string());
    let listed = finish(command, "");
    assert_eq!(listed.code, Some(0), "{listed:?}");
    assert!(
        listed.out.contains("Server s2 does not respond"),
        "{listed:?}"
    );
    assert!(
        listed.err.contains("s2") && listed.err.contains("s3"),
        "{listed:?}"
    );

    group[1].start();
    event(&group[0], "node-recovered", "Server s2 responds again");
    event(&group[0], "quorum", "Server s1 reaches a quorum again");
}

#[test]
fn events_outlast_a_restart_and_are_not_recorded_again() {
    let mut group = Group::healthy(1, &["-set=client_failure_timeout=6s"]);
    event(&group[0], "feature-level", "rose from");
    let archive = group[0].http().get("/v1/snapshot").unwrap();
    let restored = group[0].http().put("/v1/snapshot", &archive.body).unwrap();
    assert_eq!(restored.status, 200, "{}", restored.text());
    let restore = event(&group[0], "restore", "was restored");
    let stored = group[0].data.join("events.json");
    wait_for("the file", || {
        let text = std::fs::read_to_string(&stored).unwrap_or_default();
        check(text.contains("was restored"), || text.clone())
    });
    group[0].kill();
    group[0].start();
    wait_for("a second election", || {
        let election = event(&group[0], "election", "Server s1 was elected");
        check(election["Count"] == 2, || election.to_string())?;
        assert_ne!(election["Time"], election["FirstTime"]);
        Ok(())
    });

    let mut a = client(&group, &[]);
    assert_eq!(
        event(&group[0], "join", "Client agent a joined")["Node"],
        "a"
    );
    event(&a, "join", "Client agent a joined");
    a.kill();
    event(&group[0], "node-failed", "Client agent a does not respond");
    a.start();
    event(&group[0], "node-recovered", "Client agent a responds again");
    wait_for("the client is admitted", || a.document("/v1/catalog/nodes"));
    a.kill();
    wait_for("force-leave", || {
        group[0].http().put("/v1/agent/force-leave/a", b"").unwrap();
        let node = group[0].document("/v1/catalog/node/a")?;
        check(node.is_null(), || node.to_string())
    });
    event(
        &group[0],
        "leave",
        "Client agent a was removed by force-leave",
    );

    group.add_joining(0, &["-set=read_replica=true"]).start();
    event(&group[0], "join", "Server s2 joined");
    // Until then it would ask to join again.
    group[1].wait_for_log("cluster joined");
    let removal = format!(
        "/v1/operator/raft/peer?address={}",
        group[1].server_address()
    );
    wait_for("the removal", || {
        let answer = group[0].http().delete(&removal).unwrap();
        check(answer.status == 200, || answer.text())
    });
    event(&group[0], "leave", "Server s2 left or was removed");
    assert_eq!(event(&group[0], "restore", "was restored"), restore);
    assert_eq!(event(&group[0], "feature-level", "rose")["Count"], 1);
}

#[test]
fn events_about_a_node_need_its_read_permission() {
    let group = acl::guarded(1, json!({}));
    let server = &group[0];
    let token = format!("-set=acl.tokens.agent={ROOT}");
    let flags = [
        &*token,
        "-set=acl.enabled=true",
        "-set=acl.default_policy=deny",
    ];
    let a = client(&group, &flags);
    let names = |token: &str| {
        let answer = acl::get(server, EVENTS, token);
        let (text, hidden) = (
            answer.text(),
            answer.header("x-consul-results-filtered-by-acls"),
        );
        assert!(answer.status == 200, "{text}");
        (text.contains("Client agent a"), hidden == "true")
    };
    wait_for("the join", || {
        check(names(ROOT) == (true, false), String::new)
    });
    let operator = acl::bearer(server, "operator", r#"operator = "read""#);
    assert_eq!(names(&operator), (false, true));
    assert!(
        acl::get(server, EVENTS, &operator)
            .text()
            .contains("was elected")
    );
    let rules = r#"operator = "read" node "a" { policy = "read" }"#;
    assert_eq!(names(&acl::bearer(server, "both", rules)), (true, false));

    wait_for("the client is admitted", || {
        let answer = acl::get(&a, "/v1/agent/self", ROOT);
        check(
            answer.status == 200 && a.log_text().contains("Synced node info"),
            || a.log_tail(5),
        )
    });
    assert_eq!(acl::put(&a, "/v1/agent/leave", ROOT, "").status, 200);
    wait_for("the departure", || {
        let text = acl::get(server, EVENTS, ROOT).text();
        check(text.contains("Client agent a left"), || text.clone())
    });
}
