//! Tests that the commands of feature level 6 keep their bytes and their outcomes.
//!
//! The golden files have the format of `golden_logs.rs`; `engine/raft/migration/golden` has the steps of a migration.
//! Do not regenerate them: put the change behind a new level.

use curia_state::{
    Feature,
    records::{AclAuthMethod, AclBindingRule, AclToken, Service, Session},
};
use wire::KvVerb;

use super::{
    golden_logs::{Logs, check_golden, kv, uuid},
    replay_level_2::check_recording,
};
use crate::{
    catalog::{
        RegisterRequest,
        agents::{SERVER_SERVICE, serf_health},
    },
    cluster_facts::ClusterFact,
    level::raise,
    login::{self, LoginCommand},
    records::RecordOp,
    restore::piecewise,
    sessions::{SessionVerb, Tick, shards::OutboxStep},
    watermark::IndexRaise,
};

/// A session that only the health of an archive's server can end survives the restore.
fn grace_for_a_former_server(logs: &mut Logs) {
    logs.ok(raise(6));
    let server = RegisterRequest {
        id: uuid(9),
        node: "n".into(),
        address: "192.0.2.1".into(),
        service: Some(Service {
            id: SERVER_SERVICE.into(),
            service: SERVER_SERVICE.into(),
            ..Service::default()
        }),
        check: Some(serf_health("n", true)),
        ..RegisterRequest::default()
    };
    logs.ok(RecordOp::Register(server).encode());
    let on_gossip = Session {
        node_checks: vec!["serfHealth".into()],
        ..Session::default()
    };
    logs.session(SessionVerb::Create, 1, on_gossip);
    logs.ok(kv(KvVerb::Lock, "held", Some(1)));
    let archive = logs.archive();
    logs.session(SessionVerb::Destroy, 1, Session::default());
    let (restore, until_s) = ("r".to_owned(), 1_800_000_000);
    logs.ok(ClusterFact::RestoreGrace { restore, until_s }.encode());
    logs.restore(archive);
    logs.ok(kv(KvVerb::Unlock, "held", Some(1)));
}

#[test]
fn logins_at_level_6_keep_their_outcomes() {
    let mut logs = Logs::default();
    logs.begin("logins");
    logs.ok(raise(6));
    for (number, name) in [(1, "a"), (2, "b")] {
        let method = AclAuthMethod {
            name: name.into(),
            ..AclAuthMethod::default()
        };
        let rule = AclBindingRule {
            id: uuid(number),
            auth_method: name.into(),
            ..AclBindingRule::default()
        };
        logs.ok(LoginCommand::SetMethod(method).encode());
        logs.ok(LoginCommand::SetRule { rule, create: true }.encode());
    }
    let index = login::tables_index(logs.tables()).0;
    let log_in = |name: &str| {
        let token = AclToken {
            auth_method: name.into(),
            ..AclToken::default()
        };
        LoginCommand::Login { token, index }.encode()
    };
    logs.ok(LoginCommand::DeleteRule(uuid(2)).encode());
    logs.expect("false", log_in("a"));
    logs.expect("refused", log_in("b"));
    logs.restore(logs.archive());
    logs.ok(LoginCommand::DeleteMethod("b".into()).encode());
    logs.expect("refused", log_in("a"));
    check_golden(&logs, "level-6-logins.txt");
}

#[test]
fn commands_at_level_6_keep_their_bytes_and_outcomes() {
    let mut logs = Logs::default();
    logs.begin("watermark");
    logs.ok(raise(5));
    logs.expect("refused", IndexRaise::To(10).encode());
    logs.ok(raise(6));
    for to in [10, 20, 15] {
        logs.ok(IndexRaise::Start(to).encode());
        logs.ok(IndexRaise::To(to + 5).encode());
        logs.ok(kv(KvVerb::Set, &format!("a/{to}"), None));
    }
    let open = piecewise::StagedStep::Open {
        id: "other".to_owned(),
        last_index: 1,
        cluster_index: 0,
        reserve: 100,
    };
    logs.ok(open.encode());
    logs.expect("false", IndexRaise::To(1000).encode());
    logs.restore(logs.archive());
    logs.ok(IndexRaise::To(1000).encode());

    logs.begin("grace");
    grace_for_a_former_server(&mut logs);
    check_golden(&logs, "level-6.txt");
}

/// The log has too many commands for a golden file, so only its last digests are pinned.
#[test]
fn sessions_with_many_locks_expire_in_their_recorded_order() {
    let mut logs = Logs::default();
    logs.ok(raise(6));
    logs.register_node();
    for (number, locks) in [(1, 1023), (2, 1), (3, 1)] {
        let with_ttl = Session {
            ttl_ms: 1000,
            ..Session::default()
        };
        logs.session(SessionVerb::Create, number, with_ttl);
        for lock in 0..locks {
            logs.ok(kv(KvVerb::Lock, &format!("{number}/{lock}"), Some(number)));
        }
    }
    let [_, _, first, second] = [0, 0, 10_000, 0].map(|elapsed_ms| {
        logs.ok(RecordOp::LeaseClock(Tick { elapsed_ms }).encode());
        (logs.tables().sessions.len(), logs.fsm.digest())
    });
    assert_eq!(first, (1, 0x34c9_6207_d58d_3c52));
    assert_eq!(second, (0, 0x2bf3_8615_4a3f_723f));
}

/// The long recording of `replay.rs`, in shard 0 of several.
#[test]
fn the_recording_has_its_recorded_outcome_at_level_6() {
    let raising = [
        raise(6),
        OutboxStep::Open { epoch: 0 }.encode(),
        IndexRaise::Start(1000).encode(),
    ];
    check_recording("level-6-recording.txt", &raising);
}

#[test]
fn level_6_gains_no_feature() {
    use Feature::{
        BoundedExpiry, GraceForServers, MemoryAdmission, MethodChanges, Migration, Watermark,
    };
    let features = Feature::ALL.iter().copied().filter(|it| it.level() == 6);
    let released = [
        Watermark,
        MemoryAdmission,
        BoundedExpiry,
        MethodChanges,
        GraceForServers,
        Migration,
    ];
    assert_eq!(Vec::from_iter(features), released, "level 6 is final");
}
