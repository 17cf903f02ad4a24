//! Tests of a real agent whose secrets come from files and from the environment.

use std::{fs, os::unix::fs::PermissionsExt};

use serde_json::json;

use crate::cluster::{group::Group, server::Server, wait_for};

const KEY: &str = "c2VjcmV0LWNsdXN0ZXIta2V5LTAxMjM0NTY3ODlhYmM=";
const MANAGEMENT: &str = "5ec2e700-0000-4000-8000-000000000001";
const RECOVERY: [&str; 2] = ["first-recovery-secret", "second-recovery-secret"];

fn status_with(server: &Server, path: &str, token: &str) -> u16 {
    let answer = server.http().get_with(path, "X-Consul-Token", token);
    answer.expect("an answer").status
}

#[test]
fn secrets_are_read_again_and_reach_no_log_route_or_child() {
    let mut group = Group::empty();
    let home = group.home().to_owned();
    // `exec=` takes no path with a space, as the group's has.
    let programs = tempfile::tempdir().unwrap();
    let (recovery, report) = (home.join("recovery"), programs.path().join("report"));
    fs::write(
        &report,
        "#!/bin/sh\nenv >\"$0-$1.part\" && mv \"$0-$1.part\" \"$0-$1\"\n",
    )
    .unwrap();
    fs::set_permissions(&report, fs::Permissions::from_mode(0o755)).unwrap();
    let config = json!({
        "encrypt": {"env": "CLUSTER_KEY"},
        "acl": {"enabled": true, "default_policy": "deny", "tokens": {
            "initial_management": {"env": "MANAGEMENT"},
            "default": {"file": home.join("default")},
            "agent_recovery": {"file": recovery},
        }},
        "enable_local_script_checks": true,
        "check": {"name": "report", "args": [report, "check"], "interval": "1h"},
        "watches": [{"type": "services", "args": [report, "watch"]}],
        "retry_join_wan": [format!("exec={} join", report.display())],
    });
    fs::write(home.join("agent.json"), config.to_string()).unwrap();
    fs::write(home.join("default"), MANAGEMENT).unwrap();
    let flag = format!("-config-file={}", home.join("agent.json").display());
    let server = group.add(1, &[&flag]);

    let (status, said) = server.run_to_its_end();
    assert!(!status.success());
    assert!(said.contains("encrypt: the variable \"CLUSTER_KEY\" is not set"));
    assert!(said.contains("agent_recovery: the file"), "{said}");

    let variables = [
        ("CLUSTER_KEY", KEY),
        ("MANAGEMENT", MANAGEMENT),
        ("OTHER", "kept"),
    ];
    (server.env).extend(variables.map(|(name, value)| (name.into(), value.into())));
    fs::write(&recovery, format!("{}\n", RECOVERY[0])).unwrap();
    server.start();
    let mut seen = String::new();
    for child in ["check", "watch", "join"] {
        let environment = wait_for(child, || {
            fs::read_to_string(programs.path().join(format!("report-{child}")))
                .map_err(|why| why.to_string())
        });
        assert!(environment.contains("OTHER=kept"), "{child}");
        seen += &environment;
    }
    let works = |token: &str| status_with(server, "/v1/agent/self", token) == 200;
    assert!(works(MANAGEMENT) && works(RECOVERY[0]) && !works(RECOVERY[1]));

    fs::write(&recovery, "").unwrap();
    let refused = server.http().put("/v1/agent/reload", b"").unwrap().text();
    assert!(refused.contains("is empty"), "{refused}");
    assert!(works(RECOVERY[0]));

    fs::write(&recovery, RECOVERY[1]).unwrap();
    server.signal(libc::SIGHUP);
    wait_for("the new token", || {
        crate::cluster::check(works(RECOVERY[1]), || "it is refused".into())
    });
    assert!(!works(RECOVERY[0]));

    let own = server.document("/v1/agent/self").unwrap();
    seen += &(own.to_string() + &server.log_text() + &refused);
    for secret in [KEY, MANAGEMENT, RECOVERY[0], RECOVERY[1]] {
        assert!(!seen.contains(secret), "{secret}");
    }
}
