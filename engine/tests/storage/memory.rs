//! Tests of a server whose memory limit is reached.

use crate::{
    cluster::{check, group::Group, server::Server, wait_for},
    links::client_agents::client,
};

static VALUE: [u8; 100_000] = [b'v'; 100_000];

/// Writes until the server refuses, and returns the number of keys.
fn fill(server: &Server) -> usize {
    let is_refused = |number: &usize| {
        let answer = server
            .http()
            .put(&format!("/v1/kv/data{number}/key"), &VALUE)
            .unwrap();
        let refusal = format!("no memory left for new data on server {:?}", server.name);
        assert!(
            answer.status == 200 || answer.text().contains(&refusal),
            "{}",
            answer.text()
        );
        answer.status == 507
    };
    (0..100).find(is_refused).expect("a refusal")
}

#[test]
fn a_full_store_restarts_restores_its_archive_and_takes_deletions() {
    let mut group = Group::formed(
        1,
        &["-set=limits.memory_mb=48", "-shards=4", "-executors=2"],
    );
    let keys = fill(&group[0]);
    assert!((54..60).contains(&keys), "{keys}");
    group[0].wait_for_log("a limit of 48 MiB allows 6 MiB");
    wait_for("the refusal is counted", || {
        check(
            group[0].metric("curia.memory.writes_refused") == 1.0,
            String::new,
        )
    });
    wait_for("the refusal is an event", || {
        let events = group[0].document("/v1/operator/events")?.to_string();
        check(events.contains("refused for lack of memory"), || {
            events.clone()
        })
    });
    let archive = group[0].http().get("/v1/snapshot").unwrap().body;
    let restore = |server: &Server| server.http().put("/v1/snapshot", &archive).unwrap();
    let answer = restore(&group[0]);
    assert_eq!(answer.status, 200, "{}", answer.text());

    group[0].kill();
    group[0].flags.retain(|flag| !flag.contains("memory_mb"));
    group[0].flags.push("-set=limits.memory_mb=16".into());
    group[0].start();
    group.wait_for_leader();
    group[0].wait_for_log("a limit of 16 MiB allows 2 MiB");
    assert_eq!(fill(&group[0]), keys);
    assert!(
        group[0]
            .http()
            .delete("/v1/kv/data?recurse")
            .unwrap()
            .is_true()
    );
    group[0].wait_for_log("there is enough memory again");
    let answer = restore(&group[0]);
    // Each of the four shards may admit a piece before it knows of the others.
    let has_loaded = |mib| {
        answer
            .text()
            .contains(&format!("a restore has loaded {mib} MiB"))
    };
    assert!(has_loaded(2) || has_loaded(3), "{}", answer.text());
    assert_eq!(group[0].http().get("/v1/kv/data0/key").unwrap().status, 404);
    group[0].put_through_elections("/v1/kv/after", &VALUE);
}

#[test]
fn a_refused_registration_holds_back_no_status_and_no_maintenance() {
    let group = Group::formed(1, &["-set=limits.memory_mb=48"]);
    let agent = client(&group, 4, "a", 0, &[]);
    let put = |path: &str, body: &str| {
        let answer = agent
            .http()
            .put(&format!("/v1/agent/{path}"), body.as_bytes())
            .unwrap();
        assert_eq!(answer.status, 200, "{path}: {}", answer.text());
    };
    let register = |name: &str| {
        put(
            "service/register",
            &format!(r#"{{"Name":"{name}","Check":{{"TTL":"1h","Status":"passing"}}}}"#),
        )
    };
    let wait_for_passing = |name: &str, count: usize| {
        wait_for(name, || {
            let passing = group[0].document(&format!("/v1/health/service/{name}?passing"))?;
            check(passing.as_array().unwrap().len() == count, || {
                passing.to_string()
            })
        })
    };
    for name in ["drained", "failing"] {
        register(name);
        wait_for_passing(name, 1);
    }
    fill(&group[0]);
    register("added");
    agent.wait_for_log("the catalog has no space for a local registration");
    put("service/maintenance/drained?enable=true", "");
    put("check/fail/service:failing", "");
    for name in ["added", "drained", "failing"] {
        wait_for_passing(name, 0);
    }
    assert!(
        group[0]
            .http()
            .delete("/v1/kv/data?recurse")
            .unwrap()
            .is_true()
    );
    wait_for_passing("added", 1);
}

#[test]
fn an_agent_registers_its_node_in_a_full_store_and_the_budget_is_reported() {
    let group = Group::formed(1, &["-set=limits.memory_mb=48", "-executors=4"]);
    group[0].wait_for_log("use -executors=1");
    fill(&group[0]);
    let _agent = client(&group, 4, "late", 0, &[]);
    let session = wait_for("a session on the agent's node", || {
        let answer = group[0]
            .http()
            .put("/v1/session/create", br#"{"Node":"late"}"#)
            .unwrap();
        check(answer.status == 200, || answer.text()).map(|()| answer.json())
    });
    assert!(session["ID"].is_string());
    let report = group[0].document("/v1/operator/servers").unwrap();
    let report = &report["Servers"][0];
    assert!(report["BudgetBytes"].as_u64() >= Some(6 << 20), "{report}");
    assert!(
        report["BudgetUsedBytes"]["history"].as_u64() > Some(0),
        "{report}"
    );
}

#[test]
fn a_server_that_is_too_small_for_the_state_gets_no_vote() {
    let mut group = Group::formed(1, &["-set=autopilot.server_stabilization_time=100ms"]);
    for number in 0..100 {
        group[0].put_through_elections(&format!("/v1/kv/data{number}"), &VALUE);
    }
    group.add(1, &["-set=limits.memory_mb=48"]).start();
    wait_for("the reason", || {
        let state = group[0].document("/v1/operator/autopilot/state")?;
        let mut servers = state["Servers"].as_object().unwrap().values();
        let server = servers.find(|it| it["Name"] == group[1].name.as_str());
        let reason = server.and_then(|it| it["NoVoteReason"].as_str());
        check(reason.is_some_and(|it| it.contains("memory")), || {
            state.to_string()
        })
    });
    assert!(
        group[0]
            .http()
            .put("/v1/kv/more", &VALUE)
            .unwrap()
            .is_true()
    );
}
