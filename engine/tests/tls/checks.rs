//! Tests of `enable_agent_tls_for_checks`. The checked service is the agent's own HTTPS port, which verifies its clients.

use serde_json::json;

use crate::{
    cluster::{
        group::Group,
        pki::{Authority, merged},
    },
    links::client_agents::wait_until,
};

#[test]
fn checks_use_the_agents_current_ca_and_certificate_only_if_told_to() {
    let mut group = Group::new(1, &[]);
    let url = format!("https://{}:8501/v1/status/leader", group.ip(0));
    let check = |id: &str, name: &str, skips: bool| {
        json!({"id": id, "http": url, "interval": "1s", "status": "warning",
            "tls_server_name": name, "tls_skip_verify": skips})
    };
    for (round, is_on, expected) in [
        ("on", true, ["passing", "passing", "critical"]),
        ("renewed", true, ["passing", "passing", "critical"]),
        ("off", false, ["critical"; 3]),
    ] {
        let ca = Authority::new(group.home(), round);
        let ids = ["verified", "unverified", "misnamed"].map(|id| format!("{round}-{id}"));
        let checks = [
            check(&ids[0], "server.dc1.consul", false),
            check(&ids[1], "other", true),
            check(&ids[2], "other", false),
        ];
        let more = json!({"ports": {"https": 8501}, "enable_agent_tls_for_checks": is_on, "checks": checks});
        group[0].configure(&merged(&ca.config(&ca.issue("-server")), more));
        match group[0].is_running() {
            true => group[0].signal(libc::SIGHUP),
            false => group[0].start(),
        }
        wait_until(&group[0], "/v1/agent/checks", |all| {
            ids.each_ref().map(|id| all[id]["Status"].clone()) == expected
        });
    }
}
