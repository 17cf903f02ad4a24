//! Backups to S3 under load survive the loss of the leading agent and of all servers.

use std::{collections::BTreeSet, path::Path};

use serde_json::{Value, json};

use super::{assert_no_secret, s3_agent, seaweedfs::Seaweedfs};
use crate::{
    cli_support::{Running, curia, finish},
    cluster::{
        acl::{ROOT, with},
        check,
        group::{Group, STEADY},
        load::Load,
        server::Server,
        wait_for,
    },
};

fn cluster(size: usize) -> Group {
    let acl = format!(
        r#"-hcl=acl {{ enabled = true default_policy = "allow" tokens {{ initial_management = "{ROOT}" }} }}"#
    );
    Group::formed(size, &[STEADY, &acl, "-set=session_ttl_min=1s"])
}

/// Writes a row of each kind that an archive has.
fn populate(server: &Server) {
    let put = |path: &str, body: Value| {
        wait_for(path, || {
            let (http, path, body) = (server.http(), with(path, ROOT), body.to_string());
            let answer = match path.starts_with("/v1/query") {
                true => http.post(&path, body.as_bytes()),
                false => http.put(&path, body.as_bytes()),
            };
            let answer = answer.map_err(|why| format!("{why:?}"))?;
            check(answer.status == 200, || answer.text()).map(|()| answer.json())
        })
    };
    let service = json!({"Service": "db", "Port": 5432, "Tags": ["main"], "Meta": {"Value": "v"}});
    let up = json!({"CheckID": "up", "Name": "up", "Status": "passing"});
    put(
        "/v1/catalog/register",
        json!({"Node": "db1", "Address": "192.0.2.1", "Service": service, "Check": up}),
    );
    let session = put(
        "/v1/session/create",
        json!({"Node": "db1", "NodeChecks": ["up"]}),
    );
    put(
        &format!(
            "/v1/kv/db/leader?flags=7&acquire={}",
            session["ID"].as_str().unwrap()
        ),
        json!("db1"),
    );
    put(
        "/v1/query",
        json!({"Name": "db", "Service": {"Service": "db"}}),
    );
    put(
        "/v1/config",
        json!({"Kind": "service-defaults", "Name": "db", "Protocol": "http"}),
    );
    put(
        "/v1/acl/policy",
        json!({"Name": "db", "Rules": r#"key "db" { policy = "read" }"#}),
    );
    put(
        "/v1/acl/role",
        json!({"Name": "db", "Policies": [{"Name": "db"}]}),
    );
    put("/v1/acl/token", json!({"Roles": [{"Name": "db"}]}));
}

fn decode(file: &Path) -> Vec<Value> {
    let decoded = finish(curia(&["snapshot", "decode", file.to_str().unwrap()]), "");
    assert_eq!((decoded.code, &*decoded.err), (Some(0), ""));
    decoded
        .out
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect()
}

/// The rows of an archive, except those of the servers' own nodes and those that depend on them: the agents'
/// services, sessions and lock. Tombstones and table indexes describe a cluster's history, not its state.
fn rows(file: &Path) -> BTreeSet<String> {
    let is_state = |row: &Value| {
        let kind = row["Type"].as_str().unwrap();
        !matches!(
            kind,
            "SnapshotHeader" | "Index" | "Tombstone" | "CoordinateBatchUpdate"
        ) && !matches!(row["Data"]["Node"].as_str(), Some("s1" | "s2" | "s3"))
            && row["Data"]["Key"] != "consul-snapshot/lock"
    };
    let rows = decode(file).into_iter().filter(is_state);
    rows.map(|row| row.to_string()).collect()
}

/// The keys of the load in an archive that were written up to `index`.
fn load_rows(rows: &[Value], index: u64) -> Vec<&Value> {
    let is_load = |row: &&Value| {
        row["Data"]["Key"]
            .as_str()
            .is_some_and(|key| key.starts_with("load-"))
            && row["Data"]["ModifyIndex"].as_u64().unwrap() <= index
    };
    rows.iter().filter(is_load).collect()
}

/// The ID and index of each archive that an agent has reported.
fn saved(agent: &Running) -> Vec<(String, u64)> {
    let log = agent.output();
    let reports = log.lines().filter_map(|line| {
        line.split_once("Saved snapshot ")?
            .1
            .split_once(" at index ")
    });
    reports
        .map(|(id, index)| (id.to_owned(), index.parse().unwrap()))
        .collect()
}

#[test]
fn a_cluster_is_rebuilt_from_s3_after_the_loss_of_the_leading_agent_and_all_servers() {
    let storage = Group::empty();
    let Some(s3) = Seaweedfs::start(storage.home(), storage.ip(0)) else {
        return;
    };
    let mut old = cluster(3);
    let file = |name: &str| storage.home().join(name);
    populate(&old[0]);
    let addresses: Vec<_> = old.servers.iter().map(Server::http_address).collect();
    let load = Load::start(&addresses, 2, 100);
    load.wait_for_more(50);

    let start = |at: usize| {
        let flags = [
            "-interval=500ms",
            "-retain=0",
            "-session-ttl=2s",
            "-token",
            ROOT,
        ];
        Running::start(
            s3_agent(&old[at], &s3, "admin", &flags),
            file(&format!("agent-{at}.out")),
        )
    };
    let mut first = start(0);
    first.wait_for_output("Saved snapshot");
    let mut second = start(1);
    second.wait_for_output("Waiting to obtain leadership");
    first.signal(libc::SIGKILL);
    assert_no_secret(&first.wait().1);
    second.wait_for_output("Saved snapshot");
    load.wait_for_more(50);
    let history = load.finish();
    let written = old.wait_for_equal_rows(&history.prefixes());
    history.check(&written);
    let last_index = written.iter().map(|row| row.modify_index).max().unwrap();
    let (last, _) = wait_for("a backup of all writes", || {
        let complete = saved(&second)
            .into_iter()
            .find(|(_, index)| *index >= last_index);
        complete.ok_or_else(|| second.output())
    });
    for server in &mut old.servers {
        server.kill();
        server.wipe();
    }
    second.signal(libc::SIGTERM);
    let (status, log) = second.wait();
    assert!(status.success(), "{log}");
    assert_no_secret(&log);

    // Every object is a whole archive, and one made under load is the state at one index.
    let archive = file("last.snap");
    s3.download(&format!("consul-snapshot/consul-{last}.snap"), &archive);
    let all = decode(&archive);
    for key in s3.keys("consul-snapshot/") {
        s3.download(&key, &file("earlier.snap"));
        let earlier = decode(&file("earlier.snap"));
        let index = earlier[0]["Data"]["Index"].as_u64().unwrap();
        assert!(
            load_rows(&earlier, u64::MAX) == load_rows(&all, index),
            "{key}"
        );
    }

    let expected = rows(&archive);
    for kind in [
        "Register",
        "Session",
        "KVS",
        "PreparedQuery",
        "ConfigEntry",
        "ACLPolicy",
        "ACLRole",
        "ACLToken",
    ] {
        assert!(
            expected
                .iter()
                .any(|row| row.contains(&format!(r#""Type":"{kind}""#))),
            "{kind}"
        );
    }
    for size in [1, 3] {
        let new = cluster(size);
        let address = format!("-http-addr={}", new[0].http_address());
        let again = file("again.snap");
        for (command, file) in [("restore", &archive), ("save", &again)] {
            wait_for(command, || {
                let args = [
                    "snapshot",
                    command,
                    &address,
                    "-token",
                    ROOT,
                    file.to_str().unwrap(),
                ];
                let done = finish(curia(&args), "");
                check(done.code == Some(0), || done.err)
            });
        }
        let restored = new.wait_for_equal_rows(&history.prefixes());
        assert!(restored == written, "{size} servers");
        let found = rows(&again);
        let differing: Vec<_> = found.symmetric_difference(&expected).take(10).collect();
        assert!(differing.is_empty(), "{size} servers: {differing:#?}");
    }
}
