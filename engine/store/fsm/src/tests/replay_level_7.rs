//! Tests that the commands of feature level 7 keep their bytes and their outcomes.
//!
//! The golden files have the format of `golden_logs.rs`. Do not regenerate them: put the change behind a new level.

use curia_state::{Feature, records::Session};
use wire::{KvVerb, texts};

use super::{
    golden_logs::{Logs, check_golden, kv},
    replay_level_2::check_recording,
};
use crate::{
    catalog::DeregisterRequest,
    level::raise,
    records::RecordOp,
    restore::piecewise::{INDEXES_KEPT_FROM_RAISES, StagedStep},
    sessions::{SessionVerb, Tick, shards::OutboxStep},
    tombstones::Reap,
    watermark::IndexRaise,
};

const LOCK_DELAY_MS: u64 = 15_000;

fn pass(logs: &mut Logs, elapsed_ms: u64) {
    logs.ok(RecordOp::LeaseClock(Tick { elapsed_ms }).encode());
}

fn raises_in_a_restore(logs: &mut Logs) {
    logs.ok(raise(7));
    let open = StagedStep::Open {
        id: "other".to_owned(),
        last_index: 1,
        cluster_index: 0,
        reserve: INDEXES_KEPT_FROM_RAISES + 98,
    };
    logs.ok(open.encode());
    logs.expect("false", IndexRaise::To(101).encode());
    logs.ok(IndexRaise::To(100).encode());
    logs.expect("false", IndexRaise::Start(100).encode());
    logs.restore(logs.archive());
}

/// Session 1 loses a key before the raise, and session 2 loses three after it, of which one is then deleted.
fn shared_lock_delays(logs: &mut Logs) {
    logs.ok(raise(6));
    logs.register_node();
    for number in 1..=3 {
        let with_delay = Session {
            lock_delay: LOCK_DELAY_MS * 1_000_000,
            ..Session::default()
        };
        logs.session(SessionVerb::Create, number, with_delay);
    }
    let keys = [("old", 1), ("a", 2), ("b", 2), ("deleted", 2)];
    for (key, holder) in keys {
        logs.ok(kv(KvVerb::Lock, key, Some(holder)));
    }
    let archive = logs.archive();
    logs.session(SessionVerb::Destroy, 1, Session::default());
    logs.ok(raise(7));
    logs.session(SessionVerb::Destroy, 2, Session::default());
    logs.ok(kv(KvVerb::Delete, "deleted", None));
    for (elapsed_ms, result) in [(LOCK_DELAY_MS - 1, "false"), (1, "true")] {
        // A delay begins with the second tick after the end of its session.
        for elapsed_ms in [0, 0, elapsed_ms] {
            pass(logs, elapsed_ms);
        }
        for (key, _) in keys {
            logs.expect(result, kv(KvVerb::Lock, key, Some(3)));
        }
    }
    logs.restore(archive);
    logs.expect("false", kv(KvVerb::Lock, "a", Some(2)));
}

fn early_reap(logs: &mut Logs) {
    logs.ok(raise(6));
    for key in ["a", "b", "c"] {
        logs.ok(kv(KvVerb::Set, key, None));
        logs.ok(kv(KvVerb::Delete, key, None));
    }
    let reap = Reap {
        index: 5,
        start_after: Vec::new(),
        up_to: b"z".into(),
    };
    logs.expect("refused", reap.encode_early());
    logs.ok(raise(7));
    logs.ok(reap.encode_early());
    assert_eq!(logs.tables().tombstones.len(), 1);
}

fn a_session_outlives_its_node(logs: &mut Logs) {
    logs.ok(raise(7));
    logs.register_node();
    for (number, node_checks) in [(1, vec![texts::OUTLIVES_NODE.into()]), (2, Vec::new())] {
        let with_ttl = Session {
            ttl_ms: 1000,
            node_checks,
            ..Session::default()
        };
        logs.session(SessionVerb::Create, number, with_ttl);
    }
    logs.ok(kv(KvVerb::Lock, "held", Some(1)));
    let node = DeregisterRequest {
        node: "n".into(),
        ..DeregisterRequest::default()
    };
    logs.ok(RecordOp::Deregister(node).encode());
    assert_eq!(logs.tables().sessions.len(), 1);
    logs.ok(kv(KvVerb::Lock, "later", Some(1)));
    for elapsed_ms in [0, 0, 10_000] {
        pass(logs, elapsed_ms);
    }
    assert!(logs.tables().sessions.is_empty());
}

#[test]
fn commands_at_level_7_keep_their_bytes_and_outcomes() {
    let mut logs = Logs::default();
    logs.begin("raises in a restore");
    raises_in_a_restore(&mut logs);
    logs.begin("shared lock-delays");
    shared_lock_delays(&mut logs);
    logs.begin("early reap");
    early_reap(&mut logs);
    logs.begin("outliving session");
    a_session_outlives_its_node(&mut logs);
    check_golden(&logs, "level-7.txt");
}

/// The long recording of `replay.rs`, in shard 0 of several.
#[test]
fn the_recording_has_its_recorded_outcome_at_level_7() {
    let raising = [
        raise(7),
        OutboxStep::Open { epoch: 0 }.encode(),
        IndexRaise::Start(1000).encode(),
    ];
    check_recording("level-7-recording.txt", &raising);
}

#[test]
fn level_7_gains_no_feature() {
    use Feature::{
        EarlyReap, OutlivingSessions, RaisesInRestore, SharedLockDelays, SuspendedVoters,
    };
    let features = Feature::ALL.iter().copied().filter(|it| it.level() == 7);
    let released = [
        RaisesInRestore,
        SuspendedVoters,
        SharedLockDelays,
        EarlyReap,
        OutlivingSessions,
    ];
    assert_eq!(Vec::from_iter(features), released, "level 7 is final");
}
