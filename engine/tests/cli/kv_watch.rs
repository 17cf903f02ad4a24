//! Tests of `curia kv watch` against a real server.

use serde_json::Value;

use crate::{
    cli_support::{Running, curia},
    cluster::group::Group,
};

/// The lines of events, once one has `text`.
fn lines(watch: &Running, text: &str) -> Vec<Value> {
    watch.wait_for_output(text);
    let output = watch.output();
    let lines = output.lines().filter(|line| line.starts_with('{'));
    lines
        .map(|line| serde_json::from_str(line).unwrap())
        .collect()
}

/// Each event's key or name, and `.` if it has a cursor.
fn shown(lines: &[Value]) -> String {
    let word = |line: &Value| {
        let name = line["Key"].as_str().or(line["Event"].as_str()).unwrap();
        format!("{name}{}", line.get("Cursor").map_or("", |_| "."))
    };
    Vec::from_iter(lines.iter().map(word)).join(" ")
}

#[test]
fn it_prints_whole_transactions_and_resumes() {
    let mut group = Group::formed(1, &[]);
    let address = format!("-http-addr={}", group[0].http_address());
    let home = group.home().to_owned();
    let start = |name: &str, args: &[&str]| {
        let command = curia(&[&["kv", "watch", &address][..], args].concat());
        Running::start(command, home.join(name))
    };
    group[0].put_true("/v1/kv/a", "1");
    let prefix = start("prefix", &["-recurse", "a"]);
    let key = start("key", &["a"]);
    let synced = lines(&prefix, "synced");
    key.wait_for_output("synced");
    let txn = r#"[{"KV": {"Verb": "delete", "Key": "a"}}, {"KV": {"Verb": "set", "Key": "ab"}}]"#;
    group[0].put_ok("/v1/txn", txn);
    prefix.wait_for_output("\"ab\"");
    group[0].kill();
    prefix.wait_for_output("Warning: changes may be late");
    group[0].start();
    group.wait_for_leader();
    group[0].put_true("/v1/kv/a", "end");
    assert_eq!(shown(&lines(&prefix, "ZW5k")), "a synced. a ab. a.");
    assert_eq!(shown(&lines(&key, "ZW5k")), "a synced. a. a.");
    let cursor = format!("-cursor={}", synced[1]["Cursor"].as_str().unwrap());
    let resumed = start("resumed", &["-recurse", &cursor, "a"]);
    assert_eq!(shown(&lines(&resumed, "ZW5k")), "a ab. a.");
    let of_prefix = start("of-prefix", &[&cursor, "a"]);
    assert_eq!(shown(&lines(&of_prefix, "synced")), "reset a synced.");
    let foreign = start("foreign", &["-cursor=0000000000000001-1", "a"]);
    assert_eq!(shown(&lines(&foreign, "synced")), "reset a synced.");
}
