//! Tests of `curia status` on real servers: outages, full servers and certificates.

use serde_json::{Value, json};

use crate::{
    cli_support::{Outcome, curia, finish},
    cluster::{
        acl::{self, ROOT},
        check,
        group::Group,
        mounts::SmallDisk,
        pki::{Authority, merged},
        server::Server,
        wait_for,
    },
};

pub(super) const STATUS: &str = "/v1/operator/status";

pub(super) fn run(asked: &Server, token: &str, args: &[&str]) -> Outcome {
    let mut command = curia(args);
    command.env("CONSUL_HTTP_ADDR", asked.http_address().to_string());
    command.env("CONSUL_HTTP_TOKEN", token);
    finish(command, "")
}

/// Waits until `curia status` has this exit code and prints `text`.
pub(super) fn wait_for_command(asked: &Server, token: &str, code: i32, text: &str) -> String {
    wait_for(text, || {
        let outcome = run(asked, token, &["status"]);
        check(
            outcome.code == Some(code) && outcome.out.contains(text),
            || format!("{outcome:?}"),
        )?;
        Ok(outcome.out)
    })
}

/// Each problem as `KIND@SERVER`.
pub(super) fn problems(status: &Value) -> Vec<String> {
    let named = |it: &Value| format!("{}@{}", it["Kind"], it["Server"]).replace('"', "");
    status["Problems"]
        .as_array()
        .unwrap()
        .iter()
        .map(named)
        .collect()
}

#[test]
fn a_client_agent_with_acls_and_tls_gets_the_status_through_an_outage() {
    let mut group = Group::new(3, &["-shards=2", "-executors=2"]);
    let ca = Authority::new(group.home(), "ca");
    let acls = curia_harness::acl::config(json!({"initial_management": ROOT, "agent": ROOT}));
    let config = merged(&ca.config(&ca.issue("-server")), acls);
    group.start_with(&config);
    let mut agent = group.client(4, "a", "a", &[&format!("-retry-join={}", group.ip(0))]);
    agent.configure(&config);
    agent.start();
    wait_for_command(&agent, ROOT, 0, "Status: healthy (no problems)\nLeader: s");
    let operator = acl::bearer(&group[0], "operator", r#"operator = "read""#);
    let refused = run(&agent, "", &["status"]);
    assert!(
        refused.code == Some(3) && refused.err.contains("operator:read"),
        "{refused:?}"
    );
    for node in ["s2", "a"] {
        wait_for("a warning of force-leave", || {
            let forced = run(&agent, ROOT, &["force-leave", node]);
            check(
                forced.code == Some(0) && forced.err.contains("stays a member"),
                || format!("{forced:?}"),
            )
        });
    }

    group[2].pause();
    wait_for_command(&group[0], &operator, 1, "warning server-unreachable s3: ");
    group[2].kill();
    group[1].kill();
    let shown = wait_for_command(&agent, &operator, 2, "\ns1      no-leader ");
    assert!(
        shown.contains("critical no-quorum: s1 reaches 1 of 3 voters"),
        "{shown}"
    );
    assert_eq!(
        shown.lines().last().unwrap().matches("unknown").count(),
        5,
        "{shown}"
    );
    let usage = run(&agent, ROOT, &["kv", "usage"]);
    assert!(usage.err.contains("-stale reads"), "{usage:?}");
    // From this age on, a request that needs a leader has its token confirmed.
    wait_for("an old state", || {
        let json = run(&agent, &operator, &["status", "-format=json"]).out;
        let status: Value = serde_json::from_str(&json).unwrap();
        assert_eq!(
            problems(&status),
            [
                "no-quorum@",
                "server-unreachable@s2",
                "server-unreachable@s3"
            ]
        );
        check(
            status["Servers"][0]["StateAgeMs"].as_u64() > Some(3500),
            || json.clone(),
        )
    });

    group[0].kill();
    assert_eq!(run(&group[0], &operator, &["status"]).code, Some(3));
    wait_for_command(
        &agent,
        &operator,
        2,
        "Leader: unknown\n\ncritical no-server: ",
    );
    group[0]
        .flags
        .push("-set=performance.rpc_hold_timeout=1s".into());
    group[0].start();
    wait_for_command(&group[0], &operator, 2, "Leader: none");
    group[1].start();
    group[2].start();
    wait_for_command(&agent, &operator, 0, "3 of 3 voters respond");
}

#[test]
fn a_server_whose_memory_is_full_is_critical() {
    let group = Group::healthy(1, &["-set=limits.memory_mb=128"]);
    let value = vec![b'x'; 500_000];
    assert!((0..300).any(|key| group[0].put_any(&format!("/v1/kv/{key}"), &value).status == 507));
    wait_for_command(
        &group[0],
        "",
        2,
        "critical memory-full s1: no memory is left",
    );
    assert_eq!(group[0].metric("curia.memory.full"), 1.0);
    group[0].delete_true("/v1/kv/?recurse");
    wait_for_command(
        &group[0],
        "",
        2,
        "has just refused 1 write for lack of memory",
    );
}

#[test]
fn a_small_disk_is_a_warning_and_a_full_one_critical() {
    let mut group = Group::empty();
    let Some(disk) = SmallDisk::tmpfs(group.home().join("disk"), 48) else {
        return;
    };
    group
        .add(1, &[&format!("-data-dir={}", disk.data().display())])
        .start();
    wait_for_command(&group[0], "", 1, "warning disk-low s1: ");
    let value = vec![b'x'; 500_000];
    assert!((0..100).any(|key| group[0].put_any(&format!("/v1/kv/{key}"), &value).status == 507));
    wait_for_command(&group[0], "", 2, "critical disk-full");
    group[0].kill();
}

#[test]
fn an_expired_certificate_is_critical_until_a_new_short_one_is_loaded() {
    let mut group = Group::new(1, &[]);
    let ca = Authority::new(group.home(), "ca");
    group.start_with(&ca.config(&ca.expired()));
    wait_for_command(
        &group[0],
        "",
        2,
        "critical certificate-expired s1: the certificate ",
    );
    assert_eq!(group[0].metric("curia.tls.certificates_due"), 1.0);
    group[0].configure(&ca.config(&ca.issue("-server -days=7")));
    group[0].put_ok("/v1/agent/reload", "");
    wait_for_command(&group[0], "", 0, "healthy");
    assert_eq!(group[0].metric("curia.tls.certificates_due"), 0.0);
}

#[test]
fn a_removed_server_says_so_also_if_it_cannot_look_up_the_token() {
    for (group, token) in [
        (Group::healthy(3, &[]), ""),
        (acl::guarded(3, json!({})), ROOT),
    ] {
        let address = format!("-address={}", group[2].server_address());
        wait_for("the removal", || {
            let outcome = run(
                &group[0],
                token,
                &["operator", "raft", "remove-peer", &address],
            );
            check(
                group[2].log_text().contains(wire::texts::SERVER_REMOVED),
                || format!("{outcome:?}"),
            )
        });
        for token in [token, "not-cached"] {
            let shown = wait_for_command(&group[2], token, 2, "critical server-removed");
            assert!(shown.contains("(1 problem)"), "{shown}");
        }
    }
}

#[test]
fn servers_that_have_bootstrapped_alone_are_critical_until_one_cluster_is_left() {
    let mut group = Group::empty();
    let join = format!(
        "-retry-join={},{},{}",
        group.ip(0),
        group.ip(1),
        group.ip(2)
    );
    for datacenter in ["dc1", "dc1", "dc2"] {
        let server = group.add_plain(&[format!("-datacenter={datacenter}"), "-bootstrap".into()]);
        server.start();
        server.put_until_true("/v1/kv/owner", &server.name);
    }
    for at in [0, 1] {
        group[at].stop();
        group[at].flags.retain(|it| it != "-bootstrap");
        group[at].flags.push(join.clone());
        group[at].start();
        let other = &group[1 - at];
        let named = format!("locks: {} at {}", other.name, other.server_address());
        let shown = wait_for_command(&group[at], "", 2, &format!("{named}\n"));
        assert!(shown.contains("critical other-cluster s"), "{shown}");
        group[at].wait_for_log(&named);
    }
    group[1].stop();
    group[1].wipe();
    group[1].start();
    wait_for("the end of the problem", || {
        let status = group[0].document(STATUS)?;
        check(status["Verdict"] != "critical", || status.to_string())
    });
    assert_eq!(group[1].get_until_ok("/v1/kv/owner?raw").text(), "s1");
}
