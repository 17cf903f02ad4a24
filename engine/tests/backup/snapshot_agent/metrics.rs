//! Tests of the metrics behind the alerts for missing and failing backups.

use std::fs;

use serde_json::json;

use super::{SAVING, agent};
use crate::{
    cli_support::{Running, finish},
    cluster::{group::Group, requests::until},
};

#[test]
fn servers_count_archives_and_show_that_the_agents_fail() {
    let group = Group::formed(1, &["-set=telemetry.prometheus_retention_time=1m"]);
    let server = &group[0];
    let exports = |line: &str| {
        until(200, &format!("\ncuria_backup_{line}\n"), || {
            server.get_any("/v1/agent/metrics?format=prometheus")
        });
    };
    exports("archives 0");
    exports("failing 0");
    let folder = group.home().join("backups");
    fs::create_dir(&folder).unwrap();
    let path = format!("-local-path={}", folder.display());
    finish(agent(server, &["-interval=0", &path]), "");
    exports("archives 1");

    let scratch = format!("-local-scratch-path={}", group.home().display());
    let command = agent(
        server,
        &["-interval=200ms", "-max-failures=1000", &path, &scratch],
    );
    let mut running = Running::start(command, group.home().join("agent.out"));
    running.wait_for_output("Saved snapshot");
    fs::rename(&folder, group.home().join("unmounted")).unwrap();
    running.wait_for_output("Backup failed");
    exports("failing 1");
    fs::create_dir(&folder).unwrap();
    exports("failing 0");
    running.signal(libc::SIGTERM);
    running.wait();

    // Only the first 256 checks count.
    for (saving, line) in [(257, "failing 1"), (256, "failing 0")] {
        let checks = Vec::from_iter((1..=257).map(|at| {
            let name = if at == saving { SAVING } else { "other" };
            json!({"CheckID": format!("{at:03}"), "Name": name, "ServiceID": "s", "Status": "passing"})
        }));
        let service = json!({"ID": "s", "Service": "consul-snapshot"});
        let node =
            json!({"Node": "a", "Address": "192.0.2.1", "Service": service, "Checks": checks});
        server.put_true("/v1/catalog/register", node.to_string());
        exports(line);
    }
}
