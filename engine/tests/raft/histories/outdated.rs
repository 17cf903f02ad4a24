//! Tests of servers whose cluster has been recovered or rebuilt without them, or has grown since their disk was copied.

use std::{
    fs, thread,
    time::{Duration, Instant, SystemTime},
};

use curia_testing::Client;
use serde_json::json;
use wire::{
    FailureKind, Frame, FrameKind, Index, Query, QueryBody, ReadMode, Reply, ReplyBody, Role, Wait,
};

use super::{copy, recover};
use crate::cluster::{
    PATIENCE,
    acl::{self, ROOT},
    check,
    dns::{Transport, lookup},
    frames::{Raw, frame},
    group::Group,
    membership::Written,
    network::Network,
    requests::until,
    server::Server,
    wait_for,
};
use crate::raft::{
    old_state::synced_watch,
    status::{run, wait_for_command},
};

const SHARDS: [&str; 2] = ["-shards=2", "-executors=2"];
const SHORT_HOLD: &str = "-set=performance.rpc_hold_timeout=100ms";
const REFUSAL: &str = "this server has met a newer cluster";
const STALE_READ: &str = "/v1/kv/k?stale";
const SERVICE: &str = "db.service.consul.";
const FORKED: &str = "the log has forked";

/// The answer to a stale read of `k` over the native protocol.
fn native_read(server: &Server, token: &str) -> ReplyBody {
    let query = Query {
        mode: ReadMode::Stale,
        min_index: Index(0),
        wait: Wait::default(),
        body: QueryBody::KvGet { key: "k".into() },
    };
    let mut raw = Raw::introduced(server.server_address(), Role::Client);
    raw.send(&Frame {
        shard: wire::Placement::new(2).shard_of(b"k"),
        blob: token.to_owned().into(),
        ..frame(FrameKind::Query, 1, query.encode())
    });
    let answer = raw.next().unwrap().expect("an answer");
    Reply::decode(&answer.payload).unwrap().body
}

fn addresses(agent: &Server) -> Vec<String> {
    lookup(agent, SERVICE, Transport::Udp).unwrap().1
}

/// Skips the events of a watch, which must end.
fn wait_for_end(mut watch: Client) {
    let deadline = Instant::now() + PATIENCE;
    while watch.event().is_some() && Instant::now() < deadline {}
    assert!(Instant::now() < deadline, "the watch goes on");
}

#[test]
fn a_server_that_was_paused_during_a_recovery_serves_nothing_in_any_way() {
    let tokens = json!({"initial_management": ROOT, "agent": ROOT, "dns": ROOT});
    let config = curia_harness::acl::config(tokens);
    let mut group = Group::new(3, &[&SHARDS[..], &[SHORT_HOLD]].concat());
    group.start_with(&config);
    group[0].put_until_true(&acl::with("/v1/kv/k", ROOT), "old");
    let node = json!({"Node": "db", "Address": "127.0.0.9", "Service": {"Service": "db"}});
    group[0].put_until_true(&acl::with("/v1/catalog/register", ROOT), node.to_string());
    let management = json!({"Policies": [{"Name": "global-management"}]});
    let token = group[0].put_until_ok(&acl::with("/v1/acl/token", ROOT), management.to_string());
    let token = token.json();
    let revoked = token["SecretID"].as_str().unwrap();
    let cached = "/v1/catalog/service/db?cached";
    let routes = [STALE_READ, "/v1/snapshot?stale", "/v1/agent/self", cached];
    for path in routes {
        group[1].get_until_ok(&acl::with(path, revoked));
    }
    assert_eq!(addresses(&group[1]), ["127.0.0.9"]);
    assert!(matches!(
        native_read(&group[1], revoked),
        ReplyBody::Rows(_)
    ));
    let index = group[1].get_until_ok(&acl::with(STALE_READ, ROOT)).index();
    let parked = acl::with(&format!("{STALE_READ}&index={index}&wait=10m"), ROOT);
    let http = group[1].http();
    let parked = thread::spawn(move || http.get(&parked));
    wait_for("a parked query", || {
        let metrics = acl::get(&group[1], "/v1/agent/metrics", ROOT).json();
        let mut gauges = metrics["Gauges"].as_array().into_iter().flatten();
        let waiters = gauges.find(|gauge| gauge["Name"] == "curia.waiters");
        let count = waiters.and_then(|gauge| gauge["Value"].as_f64());
        check(count >= Some(1.0), || format!("{count:?}"))
    });
    let watch = synced_watch(&group[1], &acl::with("/v1/kv/dir/?watch&stale", ROOT));

    group[1].pause();
    group[2].kill();
    group[0].kill();
    let recovered = recover(&group[0], &["-force", "s1"]);
    assert_eq!(recovered.code, Some(0), "{recovered:?}");
    group[0].start();
    group[0].put_until_true(&acl::with("/v1/kv/k", ROOT), "new");
    group[1].resume();

    let lost = &group[1];
    until(500, REFUSAL, || acl::get(lost, STALE_READ, ROOT));
    for path in routes {
        let answer = acl::get(lost, path, revoked);
        assert!(
            answer.status == 500 && answer.text().contains(REFUSAL),
            "{path}: {answer}"
        );
    }
    assert_eq!(addresses(lost), [""; 0]);
    let native = native_read(lost, revoked);
    let is_refused =
        matches!(&native, ReplyBody::Failed(why) if why.kind == FailureKind::NotMember);
    assert!(is_refused, "{native:?}");
    let parked = parked
        .join()
        .unwrap()
        .expect("an answer before the timeout");
    assert_eq!(parked.status, 500, "{parked}");
    wait_for_end(watch);
    let status = wait_for_command(lost, ROOT, 2, REFUSAL);
    assert!(status.contains("critical server-outdated"), "{status}");

    let mut agent = group.client(5, "a", "a", &[&format!("-retry-join={}", lost.ip)]);
    agent.configure(&config);
    agent.start();
    agent.wait_for_log(REFUSAL);
}

/// The first agent keeps its link until its server is outdated, and the second is refused when it dials again.
#[test]
fn client_agents_of_an_outdated_server_drop_their_cached_tokens() {
    const OWN: &str = "/v1/agent/self";
    let Some(network) = Network::enter() else {
        return;
    };
    let config = curia_harness::acl::config(json!({"initial_management": ROOT, "agent": ROOT}));
    let mut group = Group::new(3, &[SHORT_HOLD]);
    group.start_with(&config);
    group[0].put_until_true(&acl::with("/v1/kv/k", ROOT), "old");
    let join = format!("-retry-join={}", group.ip(1));
    let agents = [(4, "a"), (5, "b")].map(|(slot, name)| {
        let mut agent = group.client(slot, name, name, &[&join, SHORT_HOLD]);
        network.cut(agent.ip, group.ip(0));
        network.cut(agent.ip, group.ip(2));
        agent.configure(&config);
        agent.start();
        agent.get_until_ok(&acl::with(OWN, ROOT));
        agent
    });
    network.cut(agents[1].ip, group.ip(1));
    until(500, "", || acl::get(&agents[1], STALE_READ, ROOT));
    agents[1].get_ok(&acl::with(OWN, ROOT));

    group[2].kill();
    group[0].kill();
    let recovered = recover(&group[0], &["-force", "s1"]);
    assert_eq!(recovered.code, Some(0), "{recovered:?}");
    group[0].start();
    group[1].wait_for_log(REFUSAL);
    until(500, "", || acl::get(&agents[0], OWN, ROOT));
    group[0].kill();
    network.heal();
    until(500, "", || acl::get(&agents[1], OWN, ROOT));
}

#[test]
fn a_server_that_boots_after_a_recovery_refuses_also_after_its_next_start() {
    let mut group = Group::healthy(3, &[SHORT_HOLD]);
    Written::default().add(&group[2], 3);
    (0..3).for_each(|at| group[at].kill());
    assert_eq!(recover(&group[0], &["s1"]).code, Some(0));
    group[0].start();
    group[0].put_until_true("/v1/kv/k", "new");

    group[2].start();
    group[2].wait_for_log(REFUSAL);
    until(500, REFUSAL, || group[2].get_any(STALE_READ));
    wait_for_command(&group[2], "", 2, "critical server-outdated");
    let record = group[2].data.join("last-served");
    wait_for("a record of the refusal", || {
        let time = fs::metadata(&record).and_then(|file| file.modified()).ok();
        check(time == Some(SystemTime::UNIX_EPOCH), || format!("{time:?}"))
    });
    group[2].kill();
    group[0].kill();
    group[2].start();
    group[2].wait_for_log("before this start");
    wait_for_command(&group[2], "", 2, "critical server-outdated");
    until(500, "before this start", || group[2].get_any(STALE_READ));

    group[2].kill();
    let file = fs::File::open(&record).unwrap();
    file.set_modified(SystemTime::now()).unwrap();
    group[2].start();
    group[2].get_until_ok("/v1/kv/written/0000?stale");
}

#[test]
fn another_cluster_in_a_members_place_stops_a_server_only_while_it_has_no_leader() {
    let mut group = Group::formed(3, &[SHORT_HOLD]);
    group[1].put_until_true("/v1/kv/k", "kept");
    until(200, "kept", || group[2].get_any("/v1/kv/k?stale&raw"));
    group[0].kill();
    group[0].wipe();
    group[0]
        .flags
        .retain(|flag| !flag.starts_with("-retry-join"));
    group[0].set_flag("bootstrap-expect", 1);
    // A member's dial would make it join instead.
    (1..3).for_each(|at| group[at].pause());
    group[0].start();
    group[0].put_until_true("/v1/kv/k", "other");
    (1..3).for_each(|at| group[at].resume());
    group[2].wait_for_log("belongs to another cluster");
    group[2].put_until_true("/v1/kv/written", "v");
    wait_for("the cause in the status", || {
        let out = run(&group[2], "", &["status"]).out;
        let has_cause =
            |line: &str| line.contains("server-refused s1") && line.contains("another cluster");
        check(out.lines().any(has_cause), || out.clone())
    });

    group[1].kill();
    let killed = Instant::now();
    while killed.elapsed() < Duration::from_secs(4) {
        group[2].get_ok(STALE_READ);
    }
    until(500, REFUSAL, || group[2].get_any(STALE_READ));
    group[1].start();
    until(200, "kept", || group[2].get_any("/v1/kv/k?stale&raw"));
    wait_for("the end of the record", || {
        let record = fs::metadata(group[2].data.join("last-served"));
        let time = record.and_then(|file| file.modified()).ok();
        check(time > Some(SystemTime::UNIX_EPOCH), || format!("{time:?}"))
    });
}

/// Three voters, of which the first is stopped, and has the data directory from when it was alone.
fn grown_beside_an_old_copy() -> (Group, Written) {
    let mut group = Group::empty();
    let mut written = Written::default();
    let seeds = format!("-retry-join={},{}", group.ip(1), group.ip(2));
    let first = [&["-bootstrap", &seeds], &SHARDS[..]].concat();
    group.add_unjoined(&first).start();
    written.add(&group[0], 1);
    group[0].kill();
    let old = group.home().join("old");
    copy(&group[0].data, &old);
    group[0].start();
    written.add(&group[0], 100);
    for _ in 0..2 {
        group.add_joining(0, &SHARDS).start();
    }
    group.wait_for_peers(&[0, 1, 2], &[]);
    // A further shard follows each change of the first before that makes the next.
    wait_for("the votes in all shards", || {
        let verdict = run(&group[0], "", &["operator", "autopilot", "may-stop", "s1"]);
        check(verdict.code == Some(0), || format!("{verdict:?}"))
    });
    group[0].kill();
    written.add(&group[1], 4);
    group[0].wipe();
    fs::rename(old, &group[0].data).unwrap();
    (group, written)
}

/// Starts the first server while the others are paused, and has it acknowledge a write.
fn lead_alone(group: &mut Group) {
    (1..3).for_each(|at| group[at].pause());
    group[0].start();
    group[0].put_until_true("/v1/kv/alone", "v");
}

#[test]
fn an_old_copy_of_a_sole_voter_asks_before_it_elects_itself_and_catches_up() {
    let (mut group, written) = grown_beside_an_old_copy();
    let logged = group[0].log_text().len();
    group[0].start();
    group.wait_for_leader();
    written.check(&group);
    let log = group[0].log_text();
    let elected = log[logged..].find("cluster leadership acquired");
    assert_eq!(elected, None, "{}", &log[logged..]);
}

#[test]
fn one_that_has_led_alone_stops_when_it_meets_its_cluster() {
    for restarts in [false, true] {
        let (mut group, mut written) = grown_beside_an_old_copy();
        lead_alone(&mut group);
        if restarts {
            group[0].kill();
        }
        (1..3).for_each(|at| group[at].resume());
        if restarts {
            written.add(&group[1], 2);
            group[0].start();
        }
        assert!(!group[0].wait_for_exit().success());
        assert!(
            fs::read_to_string(group[0].data.join("forked"))
                .unwrap()
                .contains(FORKED)
        );
        written.check(&group);
    }
}

#[test]
fn one_that_has_changed_its_peer_set_alone_stops_too_and_removes_no_server() {
    for (shard, restarts) in [(0, false), (0, true), (1, false)] {
        let (mut group, mut written) = grown_beside_an_old_copy();
        lead_alone(&mut group);
        // In this shard, its next change gets a higher index than the cluster's last.
        let mut keys = ('a'..='z').map(String::from);
        let key = keys.find(|key| wire::Placement::new(2).shard_of(key.as_bytes()).0 == shard);
        let path = format!("/v1/kv/{}", key.unwrap());
        for round in 0..200 {
            group[0].put_until_true(&path, round.to_string());
        }
        group[0].kill();
        group[0].rename("renamed");
        group[0].start();
        group[0].wait_for_log("server updated: name=renamed");
        group[0].put_until_true("/v1/kv/renamed", "v");
        if restarts {
            group[0].kill();
        }
        (1..3).for_each(|at| group[at].resume());
        if restarts {
            written.add(&group[1], 2);
            let (status, said) = group[0].run_to_its_end();
            assert!(
                !status.success() && said.contains("old copy"),
                "{status}: {said}"
            );
        } else {
            assert!(!group[0].wait_for_exit().success());
            assert!(group[0].data.join("forked").exists());
        }
        written.add(&group[2], 4);
        written.check(&group);
    }
}

#[test]
fn a_silent_non_voter_does_not_hold_up_a_sole_voter_without_retry_join() {
    let mut group = Group::empty();
    group.add_unjoined(&["-bootstrap"]).start();
    group[0].put_until_true("/v1/kv/k", "v");
    group.add_joining(0, &["-read-replica"]).start();
    group.wait_for_peers(&[0], &[1]);
    group[1].pause();
    // A loaded machine may need several attempts.
    wait_for("a start within the wait for retry_join", || {
        group[0].kill();
        let started = Instant::now();
        group[0].start();
        group[0].put_until_true("/v1/kv/k", "v");
        let took = started.elapsed();
        check(took < Duration::from_secs(1), || format!("{took:?}"))
    });
}

#[test]
fn a_sole_voter_does_not_start_beside_a_later_recovery() {
    let (mut group, _) = grown_beside_an_old_copy();
    (1..3).for_each(|at| group[at].kill());
    assert_eq!(recover(&group[1], &["s2"]).code, Some(0));
    group[1].start();
    group[1].put_until_true("/v1/kv/k", "new");
    let (status, said) = group[0].run_to_its_end();
    let is_refused = said.contains("would elect itself beside a newer cluster");
    assert!(!status.success() && is_refused, "{status}: {said}");
}

/// The first server answers the dials of the others, and its own do not arrive.
#[test]
fn the_first_election_waits_for_a_voter_that_has_greeted() {
    const GAVE_UP: &str = "no longer waiting for server s1 to report its log";
    let Some(_network) = Network::enter() else {
        return;
    };
    let mut group = Group::healthy(3, &[]);
    (1..3).for_each(|at| group[at].kill());
    let from = group.ip(0);
    let rule = format!("rule add pref 50 from {from} ipproto tcp dport 8300 blackhole");
    curia_harness::tool("ip", &Vec::from_iter(rule.split(' '))).unwrap();

    let logged = [1, 2].map(|at| (at, group[at].log_text().len()));
    (1..3).for_each(|at| group[at].start());
    group[1].put_until_true("/v1/kv/k", "v");
    let logs = logged.map(|(at, length)| group[at].log_text().split_off(length));
    assert!(logs.iter().any(|log| log.contains(GAVE_UP)), "{logs:?}");
}
