//! Tests of sessions while the leaders of two shards do not reach each other.

use serde_json::json;

use crate::cluster::{check, group::Group, network::Network, requests::repeat, wait_for};

const TRANSFER: &str = "/v1/operator/raft/transfer-leader";

#[test]
fn sessions_and_locks_work_at_the_server_that_reaches_both_leaders() {
    let Some(network) = Network::enter() else {
        return;
    };
    let group = Group::healthy(3, &["-shards=4"]);
    group.wait_for_catalog(&[0, 1, 2]);
    // All shards move to the first server, and then shard 0 alone moves on.
    let path = format!("{TRANSFER}?id={}", group[0].node_id());
    repeat(
        &path,
        |it| it.status == 200,
        || group[0].http().post(&path, b""),
    );
    let leader = wait_for("another leader of shard 0", || {
        let leader = group.leader()?;
        check(leader != 0, || group[0].post_any(TRANSFER, "").to_string())?;
        Ok(leader)
    });
    let third = &group[3 - leader];
    let lock_all = || {
        let session = json!({"LockDelay": "1ms"}).to_string();
        let created = third.put_until_ok("/v1/session/create", session).json();
        let id = created["ID"].as_str().unwrap().to_owned();
        for number in 0..16 {
            third.put_until_true(&format!("/v1/kv/app{number}/lock?acquire={id}"), "");
        }
        id
    };
    let holder = lock_all();
    network.cut(group[0].ip, group[leader].ip);
    third.put_until_true(&format!("/v1/session/destroy/{holder}"), "");
    lock_all();
}
