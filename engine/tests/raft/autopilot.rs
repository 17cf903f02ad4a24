//! Tests of autopilot's redundancy zones, upgrade migration and suspension of absent voters.

use serde_json::json;

use crate::cluster::{
    group::Group,
    membership::{FAST_PROMOTION, Written},
};

#[test]
fn the_standby_of_a_redundancy_zone_takes_the_vote_of_a_failed_server() {
    const TAG: &str = "-set=autopilot.redundancy_zone_tag=zone";
    let mut group = Group::new(3, &[&FAST_PROMOTION[..], &[TAG]].concat());
    for (server, zone) in group.servers.iter_mut().zip(["a", "b", "c"]) {
        server.set_flag("node-meta", format!("zone:{zone}"));
    }
    group.start_all();
    group.wait_until_healthy();
    let mut written = Written::default();
    written.add(&group[0], 5);

    let (voter, standby) = (2, 3);
    group.add_joining(0, &[TAG, "-node-meta=zone:c"]).start();
    group.wait_for_peers(&[0, 1, voter], &[standby]);
    let [voter_id, standby_id] = [voter, standby].map(|at| group[at].node_id());
    let state = group[0].wait_for_autopilot("a healthy standby", |state| {
        state["Healthy"] == true && state["Servers"][&standby_id]["NodeType"] == "zone-standby"
    });
    let zone =
        json!({ "Servers": [voter_id, standby_id], "Voters": [voter_id], "FailureTolerance": 1 });
    assert_eq!(state["RedundancyZones"]["c"], zone);
    assert_eq!(state["FailureTolerance"], 1);
    assert_eq!(state["OptimisticFailureTolerance"], 2);

    group[voter].kill();
    written.add(&group[standby], 2);
    group.wait_for_peers(&[0, 1, standby], &[voter]);
    for observer in [0, 1] {
        for (event, about) in [("failed", voter), ("promoted", standby), ("demoted", voter)] {
            group[observer].wait_for_event(event, &group[about]);
        }
    }
    // The leader promoted the standby because of the failure, not before it.
    let waited = |at: &usize| {
        let log = group[*at].log_text();
        log.find("server failed: name=s3") < log.find("server promoted: name=s4")
    };
    assert!([0, 1].iter().any(waited));
    group[0].wait_for_members(&[("s1", 1), ("s2", 1), ("s3", 4), ("s4", 1)]);

    // Each server counts the silence itself, and logs a return only after a failure.
    group[standby].wait_for_event("failed", &group[voter]);
    group[voter].start();
    for observer in [0, 1, standby] {
        group[observer].wait_for_event("returned", &group[voter]);
    }
    group.wait_for_catalog(&[0, 1, 2, 3]);
    written.add(&group[voter], 2);
    group.wait_for_peers(&[0, 1, standby], &[voter]);
    written.check(&group);
}

#[test]
fn servers_of_a_newer_version_take_the_votes_once_there_are_enough() {
    const TAG: &str = "-set=autopilot.upgrade_version_tag=release";
    const NEW: [&str; 2] = [TAG, "-node-meta=release:1.10.0"];
    let mut group = Group::healthy(3, &[TAG, "-node-meta=release:1.9.0"]);
    let mut written = Written::default();
    written.add(&group[0], 5);
    let wait_for_status = |group: &Group, status: &str| {
        group[3].wait_for_autopilot(status, |state| {
            let upgrade = &state["Upgrade"];
            state["Healthy"] == true
                && upgrade["Status"] == status
                && upgrade["TargetVersion"] == "1.10.0"
        });
    };

    group.add_joining(0, &NEW).start();
    group.add_joining(0, &NEW).start();
    group.wait_for_peers(&[0, 1, 2], &[3, 4]);
    wait_for_status(&group, "await-new-voters");
    // Several stabilization times, in which a wrong promotion would happen.
    std::thread::sleep(std::time::Duration::from_secs(1));
    group.wait_for_peers(&[0, 1, 2], &[3, 4]);

    group.add_joining(0, &NEW).start();
    written.add(&group[3], 2);
    group.wait_for_peers(&[3, 4, 5], &[0, 1, 2]);
    wait_for_status(&group, "await-server-removal");
    written.check(&group);

    for old in 0..3 {
        group[3].wait_for_event("demoted", &group[old]);
        let left = group[old].http().put("/v1/agent/leave", b"").unwrap();
        assert_eq!(left.status, 200, "{}", left.text());
        assert!(group[old].wait_for_exit().success());
    }
    group.wait_for_peers(&[3, 4, 5], &[]);
    wait_for_status(&group, "idle");
    written.add(&group[5], 2);
    written.check(&group);
}

#[test]
fn absent_voters_lose_their_votes_until_they_return_or_are_replaced() {
    const FLAGS: [&str; 3] = [
        "-set=autopilot.upgrade_version_tag=release",
        "-shards=2",
        "-executors=2",
    ];
    let mut group = Group::healthy(5, &[&FLAGS[..], &["-node-meta=release:1"]].concat());
    let mut written = Written::default();
    group[4].stop();
    group[3].stop();
    group[0].wait_for_event("failed", &group[3]);
    group.wait_for_peers(&[0, 1, 2], &[3, 4]);
    group[2].stop();
    written.add(&group[0], 5);
    group[2].start();

    // A new server of this version would wait for an upgrade migration.
    group[3].set_flag("node-meta", "release:2");
    group[3].start();
    group.wait_for_peers(&[0, 1, 2, 3], &[4]);
    group
        .add_joining(0, &[FLAGS[0], FLAGS[2], "-node-meta=release:2"])
        .start();
    group.wait_for_peers(&[0, 1, 2, 3, 5], &[]);
    written.add(&group[5], 2);
    written.check(&group);
}
