//! Tests of sessions while the leader of all shards does not reach another voter.

use serde_json::json;

use crate::cluster::{check, group::Group, network::Network, wait_for};

#[test]
fn all_shards_move_to_the_server_that_reaches_both_others() {
    let Some(network) = Network::enter() else {
        return;
    };
    let group = Group::healthy(3, &["-shards=4"]);
    group.wait_for_catalog(&[0, 1, 2]);
    let leader = group.wait_until_gathered(4);
    let cut_off = &group[(leader + 1) % 3];
    let third = &group[(leader + 2) % 3];
    let lock_all = || {
        let session = json!({"LockDelay": "1ms"}).to_string();
        let created = cut_off.put_until_ok("/v1/session/create", session).json();
        let id = created["ID"].as_str().unwrap().to_owned();
        for number in 0..16 {
            cut_off.put_until_true(&format!("/v1/kv/app{number}/lock?acquire={id}"), "");
        }
        id
    };
    let holder = lock_all();
    network.cut(cut_off.ip, group[leader].ip);
    wait_for("all shards at the third server", || {
        let led = third.metric("curia.raft.shards_led");
        check(led == 4.0, || format!("{led} shards"))
    });
    cut_off.put_until_true(&format!("/v1/session/destroy/{holder}"), "");
    lock_all();
}
