//! Tests that a deleted initial management token stays deleted.

use std::{thread, time::Duration};

use serde_json::json;

use crate::cluster::{
    acl::{ROOT, accessor, delete, get, guarded, token, with},
    requests::until,
    server::Server,
};

const NEW_ROOT: &str = "bbbbbbbb-0000-4000-8000-000000000002";

/// Asserts that [`ROOT`] is unknown after the leader has looked for missing records twice.
fn assert_stays_deleted(server: &Server, other: &str) {
    server.get_until_ok(&with("/v1/acl/tokens", other));
    thread::sleep(Duration::from_millis(2200));
    let tokens = get(server, "/v1/acl/tokens", other).text();
    assert!(tokens.contains(other) && !tokens.contains(ROOT), "{tokens}");
    assert_eq!(get(server, "/v1/acl/token/self", ROOT).status, 403);
}

#[test]
fn a_deletion_lasts_through_an_election_a_restart_and_an_archive() {
    let mut group = guarded(3, json!({}));
    let follower = &group.servers[group.followers()[0]];
    let other = token(
        follower,
        json!({"Policies": [{"Name": "global-management"}]}),
    );
    let other = other["SecretID"].as_str().unwrap();
    let path = format!("/v1/acl/token/{}", accessor(follower, ROOT));
    assert!(delete(follower, &path, other).is_true());
    assert_stays_deleted(follower, other);
    let archive = follower.get_ok(&with("/v1/snapshot", other)).body;

    let (leader, follower) = (group.wait_for_leader(), group.followers()[0]);
    group.servers[leader].wait_for_log("initial_management was deleted");
    group.servers[leader].kill();
    assert_stays_deleted(&group.servers[follower], other);
    group.servers[leader].start();
    group.servers.iter_mut().for_each(Server::kill);
    group.start_all();
    assert_stays_deleted(&group.servers[0], other);
    drop(group);

    let rebuilt = guarded(1, json!({}));
    rebuilt.servers[0].put_ok(&with("/v1/snapshot", ROOT), &archive);
    assert_stays_deleted(&rebuilt.servers[0], other);

    let config = curia_harness::acl::config(json!({"initial_management": NEW_ROOT}));
    let with_new_secret = crate::cluster::acl::configured(1, &config);
    let server = &with_new_secret.servers[0];
    until(200, "", || get(server, "/v1/acl/tokens", NEW_ROOT));
    server.put_ok(&with("/v1/snapshot", NEW_ROOT), &archive);
    until(200, other, || get(server, "/v1/acl/tokens", NEW_ROOT));
}
