//! Tests that the commands of feature level 9 keep their bytes and their outcomes.
//!
//! The golden files have the format of `golden_logs.rs`. Until the level is final, `CURIA_WRITE_GOLDEN=1` may add to them.

use curia_state::{IndexRow, records::AclToken, schema::Indexes};
use wire::Index;

use super::{
    golden_logs::{Logs, check_golden, uuid},
    replay_level_2::check_recording,
};
use crate::{
    acl::{TokenDelete, TokenSet, initial},
    level::raise,
    records::RecordOp,
    restore::stage,
    sessions::shards::OutboxStep,
    watermark::IndexRaise,
};

fn create_and_delete(logs: &mut Logs, secret: &str, description: &str) {
    let token = AclToken {
        description: description.into(),
        accessor_id: uuid(1),
        secret_id: secret.into(),
        ..AclToken::default()
    };
    let set = TokenSet {
        tokens: vec![token],
        create: true,
        ..TokenSet::default()
    };
    logs.ok(RecordOp::AclTokenSet(set).encode());
    assert!(!initial::was_deleted(logs.tables(), secret));
    let ids = vec![uuid(1)];
    logs.ok(RecordOp::AclTokenDelete(TokenDelete { ids }).encode());
}

fn deleted(logs: &Logs) -> [bool; 3] {
    ["first", "second", "other"].map(|secret| initial::was_deleted(logs.tables(), secret))
}

#[test]
fn commands_at_level_9_keep_their_bytes_and_outcomes() {
    let mut logs = Logs::default();
    logs.begin("only the deletion of a configured secret is recorded");
    logs.ok(raise(9));
    logs.ok(initial::registration("first").encode());
    create_and_delete(&mut logs, "first", "");
    create_and_delete(&mut logs, "other", "");
    assert_eq!(deleted(&logs), [true, false, false]);
    let mut archive = Vec::new();
    for name in initial::records(logs.tables()) {
        stage::<Indexes>(&IndexRow::new(name.as_bytes(), Index(1)), &mut archive);
    }

    logs.begin("a restore adds the archive's records, and keeps the registrations");
    logs.ok(raise(9));
    for secret in ["second", "other"] {
        logs.ok(initial::registration(secret).encode());
    }
    create_and_delete(&mut logs, "second", "");
    logs.restore(archive.clone());
    assert_eq!(deleted(&logs), [true, true, false]);
    create_and_delete(&mut logs, "other", "");
    assert_eq!(deleted(&logs), [true; 3]);

    logs.begin("below the level nothing is recorded, and from it on the description suffices");
    logs.ok(raise(8));
    logs.restore(archive);
    create_and_delete(&mut logs, "first", initial::DESCRIPTION);
    assert_eq!(deleted(&logs), [false; 3]);
    logs.ok(raise(9));
    create_and_delete(&mut logs, "first", initial::DESCRIPTION);
    create_and_delete(&mut logs, "second", "Master Token");
    assert_eq!(deleted(&logs), [true, true, false]);
    check_golden(&logs, "level-9.txt");
}

/// The long recording of `replay.rs`, in shard 0 of several.
#[test]
fn the_recording_has_its_recorded_outcome_at_level_9() {
    let raising = [
        raise(9),
        OutboxStep::Open { epoch: 0 }.encode(),
        IndexRaise::Start(1000).encode(),
    ];
    check_recording("level-9-recording.txt", &raising);
}
