//! Tests that `curia status` and `may-stop` see risks while writes still succeed, and that each warning ends.

use serde_json::json;

use super::status::{STATUS, problems, run, wait_for_command};
use crate::cluster::{
    acl::{self, ROOT},
    check,
    group::{Group, STEADY},
    mounts::SmallDisk,
    network::Network,
    pki::Authority,
    server::Server,
    wait_for,
};

fn wait_for_may_stop(asked: &Server, name: &str, code: i32, text: &str) {
    wait_for("the verdict of may-stop", || {
        let verdict = run(asked, "", &["operator", "autopilot", "may-stop", name]);
        check(
            verdict.code == Some(code) && verdict.out.contains(text),
            || format!("{verdict:?}"),
        )
    });
}

fn wait_for_problem(asked: &Server, problem: &str, is_present: bool) {
    wait_for(problem, || {
        let status = asked.document(&acl::with(STATUS, ROOT))?;
        check(
            problems(&status).iter().any(|it| it == problem) == is_present,
            || status.to_string(),
        )
    });
}

#[test]
fn the_leader_may_not_stop_while_the_followers_are_cut_from_each_other() {
    let Some(network) = Network::enter() else {
        return;
    };
    let group = Group::healthy(3, &[STEADY]);
    let leader = &group[group.wait_for_leader()];
    let [one, other] = [0, 1].map(|at| &group[group.followers()[at]]);
    wait_for_may_stop(one, &leader.name, 0, "Safe");
    network.cut(one.ip, other.ip);
    let at_once = run(
        leader,
        "",
        &["operator", "autopilot", "may-stop", &leader.name],
    );
    assert_eq!(at_once.code, Some(2), "{at_once:?}");
    wait_for_may_stop(one, &leader.name, 2, "do not reach each other");
    wait_for_may_stop(one, &one.name, 0, "Safe");
    let text = format!(
        "server-unreachable {}: it does not respond to {}",
        one.name, other.name
    );
    wait_for_command(leader, "", 1, &text);
}

#[test]
fn a_stop_does_not_rely_on_a_disk_that_hangs_in_an_idle_cluster() {
    let mut group = Group::empty();
    let Some(disk) = SmallDisk::ext4(group.home().join("disk"), 64) else {
        return;
    };
    group.add(
        3,
        &[STEADY, &format!("-data-dir={}", disk.data().display())],
    );
    group.add(3, &[STEADY]);
    group.add(3, &[STEADY]);
    group.start_all();
    wait_for_may_stop(&group[1], "s2", 0, "Safe");
    disk.freeze();
    let verdict = run(&group[1], "", &["operator", "autopilot", "may-stop", "s2"]);
    disk.thaw();
    assert!(verdict.code != Some(0), "{verdict:?}");
    wait_for_may_stop(&group[1], "s2", 0, "Safe");
    group[0].kill();
}

#[test]
fn a_server_with_an_expired_certificate_may_not_stop() {
    let mut group = Group::new(3, &[STEADY]);
    let ca = Authority::new(group.home(), "ca");
    let valid = ca.config(&ca.issue("-server"));
    group.start_with(&valid);
    wait_for_may_stop(&group[0], "s2", 0, "Safe");
    wait_for_may_stop(&group[0], "s3", 0, "Safe");
    for (config, code, text) in [
        (ca.config(&ca.expired()), 2, "has expired"),
        (valid, 0, "Safe"),
    ] {
        group[1].configure(&config);
        group[1].put_ok("/v1/agent/reload", "");
        wait_for_may_stop(&group[0], "s2", code, text);
    }
}

#[test]
fn lost_leaders_count_through_restarts_and_planned_transfers_do_not() {
    let mut group = Group::healthy(3, &[STEADY]);
    for _ in 0..4 {
        wait_for("a transfer", || {
            let outcome = run(&group[0], "", &["operator", "raft", "transfer-leader"]);
            check(outcome.code == Some(0), || format!("{outcome:?}"))
        });
    }
    wait_for_problem(&group[0], "frequent-elections@", false);
    for _ in 0..4 {
        let leader = group.wait_for_leader();
        wait_for_may_stop(&group[leader], &group[leader].name, 0, "Safe");
        group[leader].kill();
        let successor = group.wait_for_leader();
        wait_for_problem(&group[successor], "no-failure-tolerance@", true);
        group[leader].start();
        wait_for_may_stop(&group[successor], &group[successor].name, 0, "Safe");
        // A stop writes the events, of which a kill may lose the last second.
        group[successor].stop();
        group[successor].start();
    }
    wait_for_problem(&group[0], "frequent-elections@", true);
}

#[test]
fn a_backup_on_a_failed_node_does_not_hide_one_that_fails() {
    let group = Group::healthy(1, &[]);
    let register = |node: &str, alive: &str, saving: &str| {
        let service = wire::texts::SNAPSHOT_SERVICE;
        let checks = json!([
            {"CheckID": "serfHealth", "Name": "alive", "Status": alive},
            {"CheckID": "saving", "Name": wire::texts::SAVING_SNAPSHOTS, "ServiceID": service, "Status": saving},
        ]);
        let body = json!({"Node": node, "Address": "127.0.0.1", "Service": {"Service": service}, "Checks": checks});
        group[0].put_true("/v1/catalog/register", body.to_string());
    };
    for (node, alive, saving, is_failing) in [
        ("a", "passing", "critical", true),
        ("b", "passing", "passing", false),
        ("b", "critical", "passing", true),
    ] {
        register(node, alive, saving);
        wait_for_problem(&group[0], "backups-failing@", is_failing);
        assert_eq!(
            group[0].metric("curia.backup.failing"),
            f64::from(is_failing)
        );
    }
}

#[test]
fn a_client_agent_reports_its_refused_node_and_services() {
    let group = acl::guarded(1, json!({}));
    let server = &group[0];
    let token = acl::bearer(server, "node", r#"node "a" { policy = "write" }"#);
    let mut agent = group.client(4, "a", "a", &[&format!("-retry-join={}", server.ip)]);
    let mut config = curia_harness::acl::config(json!({"agent": token}));
    config["services"] = json!([{"name": "web"}]);
    agent.configure(&config);
    agent.start();
    wait_for_problem(&agent, "registrations-refused@a", true);
    agent.put_ok(&acl::with("/v1/agent/service/deregister/web", ROOT), "");
    wait_for_problem(&agent, "registrations-refused@a", false);

    let path = format!("/v1/acl/token/{}", acl::accessor(server, &token));
    assert_eq!(acl::delete(server, &path, ROOT).status, 200);
    wait_for_command(&agent, ROOT, 2, "critical agent-not-registered a: ");
    assert_eq!(
        run(&agent, ROOT, &["acl", "set-agent-token", "agent", ROOT]).code,
        Some(0)
    );
    wait_for_problem(&agent, "agent-not-registered@a", false);
}
