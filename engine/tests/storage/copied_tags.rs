//! Tests of a server's memory while short commands write checks that copy long tags.

use serde_json::json;

use crate::cluster::group::Group;

const LIMIT_MIB: u64 = 150;

#[test]
fn a_restart_does_not_keep_each_check_that_transactions_have_replaced() {
    let mut group = Group::formed(1, &[&format!("-set=limits.memory_mb={LIMIT_MIB}")]);
    let service = json!({"Service": "web", "Tags": vec!["t"; 20_000]});
    let node = json!({"Node": "n", "Address": "10.0.0.1", "Service": service});
    group[0].put_through_elections("/v1/catalog/register", node.to_string().as_bytes());
    let http = group[0].http();
    for round in 0..400 {
        let check =
            json!({"Node": "n", "CheckID": "c", "ServiceID": "web", "Output": round.to_string()});
        let txn = json!([{"Check": {"Verb": "set", "Check": check}}]).to_string();
        let answer = http.put("/v1/txn", txn.as_bytes()).unwrap();
        assert_eq!(answer.status, 200, "{}", answer.text());
    }
    group[0].kill();
    group[0].start();
    group.wait_for_leader();
    let checks = group[0].http().get("/v1/health/node/n").unwrap().json();
    assert_eq!(checks[0]["Output"], "399");
    let peak = group[0].peak_mib();
    assert!(peak <= LIMIT_MIB, "{peak} MiB");
}
