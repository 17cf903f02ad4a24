//! Tests of what follows a restore into a running cluster: locks keep their protection, and agents sync.

use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::{
    cluster::{check, group::Group, server::Server, wait_for},
    links::client_agents::client,
};

/// Well below the minute between two periodic syncs, and enough for a busy machine.
const SYNCED_WITHIN: Duration = Duration::from_secs(20);

#[test]
fn locks_that_a_restore_takes_away_keep_their_lock_delay_across_a_restart() {
    let snapshots = [
        "-set=raft_snapshot_threshold=2",
        "-set=raft_snapshot_interval=20ms",
        "-set=raft_trailing_logs=0",
    ];
    let mut group = Group::formed(1, &snapshots);
    let server = &mut group.servers[0];
    let [a, b] = [(); 2].map(|()| {
        let session = server.put_until_ok("/v1/session/create", r#"{"LockDelay": "60s"}"#);
        session.json()["ID"].as_str().unwrap().to_owned()
    });
    let write = |server: &Server, query: String| {
        server
            .put_until_ok(&format!("/v1/kv/{query}"), "")
            .is_true()
    };
    assert!(write(server, format!("kept?acquire={a}")));
    assert!(write(server, format!("passed-on?acquire={b}")));
    let archive = server.get_ok("/v1/snapshot");
    assert!(write(server, format!("passed-on?release={b}")));
    assert!(write(server, format!("passed-on?acquire={a}")));
    assert!(write(server, format!("new?acquire={a}")));
    server.put_until_ok("/v1/snapshot", &archive.body);

    let before = server.snapshots();
    wait_for("a Raft snapshot of the restored state", || {
        write(server, "other".into());
        let is_new = |snapshot: &String| !before.contains(snapshot);
        check(
            server.snapshots().iter().filter(|it| is_new(it)).count() > 1,
            String::new,
        )
    });
    for is_restarted in [false, true] {
        if is_restarted {
            server.kill();
            server.start();
        }
        server.put_until_ok(&format!("/v1/session/renew/{a}"), "");
        for key in ["kept", "passed-on", "new"] {
            assert!(!write(server, format!("{key}?acquire={b}")), "{key}");
        }
        let row = |key: &str| server.document(&format!("/v1/kv/{key}")).unwrap()[0].clone();
        assert_eq!(row("kept")["Session"], a);
        assert_eq!(row("passed-on")["Session"], Value::Null);
        assert_eq!(row("passed-on")["LockIndex"], 2);
    }
}

#[test]
fn servers_and_clients_sync_within_seconds_of_a_restore() {
    let group = Group::formed(1, &[]);
    let (server, client) = (&group[0], client(&group, 4, "c", 0, &[]));
    let wait_for_passing = |expected: [usize; 2]| {
        wait_for("the agents' services", || {
            let mut found = Vec::new();
            for name in ["old", "new"] {
                let passing = server.document(&format!("/v1/health/service/{name}?passing"))?;
                found.push(passing.as_array().map_or(0, Vec::len));
            }
            check(found == expected, || format!("{found:?}"))
        });
    };
    let old = json!({"Name": "old", "Check": {"TTL": "1h", "Status": "passing"}});
    for agent in [server, &client] {
        agent.put_until_ok("/v1/agent/service/register", old.to_string());
    }
    wait_for_passing([2, 0]);
    let archive = server.get_ok("/v1/snapshot");
    for agent in [server, &client] {
        agent.put_until_ok("/v1/agent/check/fail/service:old", "");
        agent.put_until_ok("/v1/agent/service/register", r#"{"Name": "new"}"#);
    }
    wait_for_passing([0, 2]);

    server.put_until_ok("/v1/snapshot", &archive.body);
    let restored = Instant::now();
    wait_for_passing([0, 2]);
    assert!(restored.elapsed() < SYNCED_WITHIN);
}
