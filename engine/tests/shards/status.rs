//! Tests of what `curia status` and `list-peers` show of several shards.

use std::{thread, time::Duration};

use serde_json::{Value, json};

use crate::{
    cli_support::{Outcome, curia, finish},
    cluster::{
        acl::{self, ROOT},
        check,
        group::Group,
        server::Server,
        wait_for,
    },
};

fn run(asked: &Server, token: &str, line: &str) -> Outcome {
    let mut command = curia(&Vec::from_iter(line.split(' ')));
    command.env("CONSUL_HTTP_ADDR", asked.http_address().to_string());
    command.env("CONSUL_HTTP_TOKEN", token);
    finish(command, "")
}

/// Waits until a command succeeds and prints `text`, and returns its output.
fn wait_for_output(asked: &Server, token: &str, line: &str, text: &str) -> String {
    wait_for(text, || {
        let outcome = run(asked, token, line);
        let is_shown = outcome.code == Some(0) && outcome.out.contains(text);
        check(is_shown, || format!("{outcome:?}"))?;
        Ok(outcome.out)
    })
}

fn last_row(table: &str) -> Vec<&str> {
    table.lines().last().unwrap().split_whitespace().collect()
}

#[test]
fn a_client_agent_with_acls_shows_the_leaders_and_a_server_with_unused_executors() {
    let tokens = json!({"initial_management": ROOT, "agent": ROOT});
    let config = curia_harness::acl::config(tokens);
    let mut group = Group::new(1, &["-shards=4"]);
    group[0].set_flag("executors", 1);
    group.start_with(&config);
    let mut agent = group.client(4, "a", "a", &[&format!("-retry-join={}", group.ip(0))]);
    agent.configure(&config);
    agent.start();
    let status = wait_for_output(&agent, ROOT, "status", "healthy (no problems)");
    assert!(status.contains("State   Leads shards  Flush"), "{status}");
    assert_eq!(last_row(&status)[..3], ["s1", "leader", "0-3"]);
    let operator = acl::bearer(&group[0], "operator", r#"operator = "read""#);
    let peers = wait_for_output(&agent, &operator, "operator raft list-peers", "0-3\n");
    assert!(
        peers.contains("Trails Leader By  Leads Shards\n"),
        "{peers}"
    );
    assert_eq!(last_row(&peers)[3], "leader");

    group[0].stop();
    group[0].set_flag("executors", 2);
    group[0].start();
    let summary = "Status: healthy (no problems; 1 recommendation)";
    let status = wait_for_output(&agent, &operator, "status", summary);
    let found = "recommendation unused-executors s1: it runs 4 shards on 1 executor, and could use 2\n  Replace this server";
    assert!(status.contains(found), "{status}");
}

#[test]
fn one_shard_adds_no_column_and_no_field() {
    let group = Group::formed(1, &["-executors=2"]);
    for line in ["status", "status -format=json", "operator raft list-peers"] {
        let shown = wait_for_output(&group[0], "", line, "leader").to_lowercase();
        assert!(
            !shown.contains("shard") && !shown.contains("recommendation"),
            "{shown}"
        );
    }
}

#[test]
fn a_shard_that_takes_most_writes_to_keys_is_named() {
    let group = Group::formed(1, &["-shards=4", "-set=limits.txn_max_ops=1000"]);
    let mut round = 0;
    let hot = wait_for("a hot shard", || {
        round += 1;
        // The first segment `a` is in shard 3. A write must change its key to count.
        let set = |key| json!({"KV": {"Verb": "set", "Key": format!("a/{key}"), "Flags": round}});
        let txn = Value::from_iter((0..1000).map(set)).to_string();
        group[0].put_until_ok("/v1/txn", txn);
        // Shard 0's writes to the catalog must not lower the share.
        let node = |number| json!({"Node": {"Verb": "set", "Node": {"Node": format!("n{number}"), "Address": format!("{round}.example")}}});
        group[0].put_until_ok("/v1/txn", Value::from_iter((0..20).map(node)).to_string());
        thread::sleep(Duration::from_millis(20));
        let status = group[0].document("/v1/operator/status")?;
        let mut found = status["Recommendations"].as_array().into_iter().flatten();
        let hot = found.find(|found| found["Kind"] == "hot-shard");
        hot.cloned().ok_or_else(|| status.to_string())
    });
    let message = hot["Message"].as_str().unwrap();
    assert!(message.starts_with("shard 3 takes 100 % "), "{message}");
}
