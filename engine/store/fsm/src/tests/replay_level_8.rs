//! Tests that the commands of feature level 8 keep their bytes and their outcomes.
//!
//! The golden files have the format of `golden_logs.rs`. Until the level is final, `CURIA_WRITE_GOLDEN=1` may add to them.

use curia_state::records::{Check, Session};

use super::{
    golden_logs::{Logs, check_golden},
    replay_level_2::check_recording,
};
use crate::{
    catalog::RegisterRequest,
    level::raise,
    records::RecordOp,
    sessions::{SessionVerb, shards::OutboxStep},
    watermark::IndexRaise,
};

fn any_check_status(logs: &mut Logs) {
    let register = |status: &str| {
        let check = Check {
            check_id: "c".into(),
            status: status.into(),
            ..Check::default()
        };
        let request = RegisterRequest {
            node: "n".into(),
            address: "192.0.2.1".into(),
            checks: vec![check],
            ..RegisterRequest::default()
        };
        RecordOp::Register(request).encode()
    };
    logs.ok(raise(7));
    logs.expect("refused", register("unknown"));
    logs.ok(raise(8));
    logs.ok(register("unknown"));
    let bound = Session {
        node_checks: vec!["c".into()],
        ..Session::default()
    };
    logs.session(SessionVerb::Create, 1, bound);
    logs.ok(register("maintenance"));
    logs.ok(register(&"s".repeat(64)));
    logs.expect("refused", register(&"s".repeat(65)));
    assert_eq!(logs.tables().sessions.len(), 1);
    logs.ok(register(""));
    assert!(logs.tables().sessions.is_empty());
}

#[test]
fn commands_at_level_8_keep_their_bytes_and_outcomes() {
    let mut logs = Logs::default();
    logs.begin("any status of a check");
    any_check_status(&mut logs);
    check_golden(&logs, "level-8.txt");
}

/// The long recording of `replay.rs`, in shard 0 of several.
#[test]
fn the_recording_has_its_recorded_outcome_at_level_8() {
    let raising = [
        raise(8),
        OutboxStep::Open { epoch: 0 }.encode(),
        IndexRaise::Start(1000).encode(),
    ];
    check_recording("level-8-recording.txt", &raising);
}
