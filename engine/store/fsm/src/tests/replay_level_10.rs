//! Tests that the commands on locks of feature level 10 keep their bytes and their outcomes.
//!
//! The golden files have the format of `golden_logs.rs`. Until the level is final, `CURIA_WRITE_GOLDEN=1` may add to them.

use curia_state::records::Session;
use wire::KvVerb;

use super::{
    golden_logs::{Logs, check_golden, kv, uuid},
    replay_level_2::check_recording,
};
use crate::{
    catalog::DeregisterRequest,
    index_gap,
    level::raise,
    records::RecordOp,
    restore::piecewise::{stage_foreign, stage_session},
    sessions::{
        self, Renewals, SessionVerb, Tick, delays,
        shards::{Cursor, Holder, OutboxStep, inbox},
    },
    watermark::IndexRaise,
};

const SECOND_NS: u64 = 1_000_000_000;

fn terms(ttl_s: u64, delay_s: u64) -> Session {
    Session {
        ttl_ms: ttl_s * 1000,
        lock_delay: delay_s * SECOND_NS,
        ..Session::default()
    }
}

/// Begins a log with the sessions 1 to 3, which have a TTL of 30 s and the default lock-delay.
fn begin(logs: &mut Logs, name: &str, level: u32) {
    logs.begin(name);
    logs.ok(raise(level));
    logs.register_node();
    for number in 1..=3 {
        logs.session(SessionVerb::Create, number, terms(30, 15));
    }
}

fn lock(logs: &mut Logs, key: &str, session: u8) {
    logs.ok(kv(KvVerb::Lock, key, Some(session)));
}

fn unlock(logs: &mut Logs, key: &str, session: u8) {
    logs.ok(kv(KvVerb::Unlock, key, Some(session)));
}

fn tick(logs: &mut Logs, elapsed_ms: u64) {
    logs.ok(RecordOp::LeaseClock(Tick { elapsed_ms }).encode());
}

fn remove_node(logs: &mut Logs) {
    let request = DeregisterRequest {
        node: "n".into(),
        ..DeregisterRequest::default()
    };
    logs.ok(RecordOp::Deregister(request).encode());
}

/// A key's holder, and the seconds that are left of its lock-delay.
fn state(logs: &Logs, key: &str) -> (Option<u8>, u64) {
    let tables = logs.tables();
    let row = tables.kvs.get(key.as_bytes());
    let holds = |number: &u8| row.is_some_and(|row| row.session() == uuid(*number).as_bytes());
    let delay = delays::running(tables, key.as_bytes());
    let left_ms = delay.map_or(0, |delay| delay.left_ms(sessions::lease_clock_ms(tables)));
    ((1..=9).find(holds), left_ms / 1000)
}

fn live(logs: &Logs) -> Vec<u8> {
    Vec::from_iter((1..=9).filter(|number| sessions::get(logs.tables(), &uuid(*number)).is_some()))
}

fn plain_writes(logs: &mut Logs) {
    for (level, lock_index) in [(9, 1), (10, 2)] {
        begin(
            logs,
            &format!("plain writes between two holders at level {level}"),
            level,
        );
        lock(logs, "k", 1);
        logs.ok(kv(KvVerb::Set, "k", None));
        unlock(logs, "k", 1);
        logs.ok(kv(KvVerb::Set, "k", None));
        lock(logs, "k", 2);
        assert_eq!(
            logs.tables().kvs.get(b"k").unwrap().lock_index(),
            lock_index
        );
    }
}

fn failures(logs: &mut Logs) {
    for (level, delays_s) in [
        (9, [15, 15, 14, 40, 15, 15]),
        (10, [26, 60, 14, 40, 15, 15]),
    ] {
        logs.begin(&format!(
            "a node is removed 4 s after the renewals at level {level}"
        ));
        logs.ok(raise(level));
        logs.register_node();
        let all = [(30, 15), (600, 15), (30, 14), (30, 40), (0, 15), (30, 15)];
        for (number, (ttl_s, delay_s)) in (1..).zip(all) {
            logs.session(SessionVerb::Create, number, terms(ttl_s, delay_s));
            lock(logs, &number.to_string(), number);
        }
        for elapsed_ms in [0, 0, 4000] {
            tick(logs, elapsed_ms);
        }
        logs.session(SessionVerb::Destroy, 6, Session::default());
        remove_node(logs);
        let left_s = [1, 2, 3, 4, 5, 6].map(|key| state(logs, &key.to_string()).1);
        assert_eq!(left_s, delays_s);
    }
}

/// Restores an archive after the sessions 1 and 2 have changed their locks, and the new session 4 has taken one.
fn restore_after_changes(logs: &mut Logs, is_foreign: bool) {
    for (key, session) in [("same", 3), ("released", 1), ("deleted", 1), ("passed", 1)] {
        lock(logs, key, session);
    }
    let mut archive = logs.archive();
    if is_foreign {
        stage_foreign(&mut archive);
    }
    for key in ["released", "deleted", "passed"] {
        unlock(logs, key, 1);
    }
    logs.ok(kv(KvVerb::Delete, "deleted", None));
    logs.session(SessionVerb::Create, 4, terms(30, 15));
    for (key, session) in [("passed", 2), ("taken", 2), ("later", 4)] {
        lock(logs, key, session);
    }
    logs.restore(archive);
    logs.tables().check();
}

fn restores(logs: &mut Logs) {
    let keys = ["same", "released", "deleted", "passed", "taken", "later"];
    begin(
        logs,
        "sessions that continue get the archive's locks at level 9",
        9,
    );
    restore_after_changes(logs, false);
    let archives = [
        (Some(3), 0),
        (Some(1), 0),
        (Some(1), 0),
        (None, 15),
        (None, 15),
        (None, 15),
    ];
    assert_eq!(keys.map(|key| state(logs, key)), archives);

    begin(logs, "sessions that continue keep the cluster's locks", 10);
    restore_after_changes(logs, false);
    let clusters = [
        (Some(3), 0),
        (None, 0),
        (None, 0),
        (Some(2), 0),
        (Some(2), 0),
        (None, 30),
    ];
    assert_eq!(keys.map(|key| state(logs, key)), clusters);
    assert_eq!(live(logs), [1, 2, 3]);

    begin(
        logs,
        "they end if the archive of another cluster has other locks",
        10,
    );
    restore_after_changes(logs, true);
    assert_eq!(state(logs, "same"), (Some(3), 0));
    assert!(keys[1..].iter().all(|key| state(logs, key) == (None, 30)));
    assert_eq!(live(logs), [3]);

    begin(
        logs,
        "such an archive brings a lock that the cluster knows nothing of",
        10,
    );
    lock(logs, "k", 1);
    let mut foreign = logs.archive();
    stage_foreign(&mut foreign);
    logs.ok(kv(KvVerb::Delete, "k", None));
    logs.restore(foreign);
    assert_eq!(state(logs, "k"), (Some(1), 0));

    begin(logs, "such an archive leaves a lock-delay its session", 10);
    lock(logs, "k", 1);
    let mut foreign = logs.archive();
    stage_foreign(&mut foreign);
    unlock(logs, "k", 1);
    lock(logs, "k", 3);
    logs.session(SessionVerb::Destroy, 3, Session::default());
    logs.restore(foreign);
    assert_eq!(state(logs, "k"), (None, 30));
    assert_eq!(
        delays::last_holder(logs.tables(), b"k"),
        Some(uuid(3).into_bytes())
    );

    begin(
        logs,
        "a session returns with all its locks, or not at all",
        10,
    );
    for (key, session) in [("first", 1), ("second", 2), ("passed", 3)] {
        lock(logs, key, session);
    }
    let archive = logs.archive();
    lock(logs, "later", 2);
    unlock(logs, "passed", 3);
    lock(logs, "passed", 2);
    remove_node(logs);
    logs.restore(archive);
    assert_eq!(live(logs), [1]);
    assert_eq!(state(logs, "first"), (Some(1), 30));
    assert!(
        ["second", "later", "passed"]
            .iter()
            .all(|key| state(logs, key) == (None, 30))
    );
}

fn session(number: u8) -> Session {
    Session {
        id: uuid(number),
        ..terms(30, 15)
    }
}

/// Sends a full set of these sessions, which closes a restore.
fn full_set(logs: &mut Logs, numbers: &[u8]) {
    let set = OutboxStep::Set {
        from: inbox::cursor(logs.tables()),
        to: Cursor {
            number: 1,
            ..Cursor::default()
        },
        after: None,
        sessions: Vec::from_iter(
            numbers
                .iter()
                .map(|number| Holder::of_live(&session(*number))),
        ),
    };
    logs.ok(set.encode());
}

fn several_shards(logs: &mut Logs) {
    logs.begin("another shard names its losers, and starts their lock-delays when they have ended");
    logs.ok(raise(10));
    full_set(logs, &[1, 9]);
    lock(logs, "returned", 9);
    let mut archive = logs.archive();
    for number in [1, 9] {
        stage_session(&session(number), &mut archive);
    }
    unlock(logs, "returned", 9);
    full_set(logs, &[1, 2, 3, 4]);
    for number in 1..=4 {
        lock(logs, &number.to_string(), number);
    }
    logs.restore(archive);
    assert_eq!(state(logs, "1"), (Some(1), 0));
    assert_eq!(state(logs, "returned"), (Some(9), 0));
    for losers in [&[2, 3][..], &[4]] {
        for elapsed_ms in [0, 0, 40_000] {
            tick(logs, elapsed_ms);
        }
        assert_eq!(state(logs, "2"), (None, 30));
        assert_eq!(
            inbox::cursor(logs.tables()).losers,
            Vec::from_iter(losers.iter().copied().map(uuid))
        );
        full_set(logs, &[1]);
    }
    assert_eq!(inbox::cursor(logs.tables()).restore, None);
    assert_eq!(state(logs, "returned"), (None, 30));
    for elapsed_ms in [0, 0, 29_000] {
        tick(logs, elapsed_ms);
    }
    assert_eq!(state(logs, "2"), (None, 1));

    for (level, result, left) in [(9, "refused", 3), (10, "true", 2)] {
        begin(
            logs,
            &format!("shard 0 ends those losers at level {level}"),
            level,
        );
        let sessions = vec![uuid(1), uuid(9)];
        logs.expect(result, OutboxStep::End { sessions }.encode());
        assert_eq!(live(logs).len(), left);
    }
}

fn gaps(logs: &mut Logs) {
    for (level, result, end) in [(9, "refused", 0), (10, "true", 77)] {
        logs.begin(&format!("a short gap at level {level}"));
        logs.ok(raise(level));
        logs.expect(result, IndexRaise::Gap(77).encode());
        assert_eq!(index_gap::end(logs.tables()).0, end);
    }
}

fn renewals(logs: &mut Logs) {
    begin(logs, "renewals of several sessions", 10);
    let renewal_of = |numbers: [u8; 2]| {
        let ids = Vec::from(numbers.map(uuid));
        RecordOp::Renewals(Renewals { ids }).encode()
    };
    for elapsed_ms in [0, 0, 60_000] {
        tick(logs, elapsed_ms);
    }
    logs.ok(renewal_of([1, 2]));
    for elapsed_ms in [0, 0, 60_000] {
        tick(logs, elapsed_ms);
    }
    assert_eq!(live(logs), [1, 2]);
    logs.expect("false", renewal_of([3, 2]));
    for elapsed_ms in [0, 0, 60_000] {
        tick(logs, elapsed_ms);
    }
    assert_eq!(live(logs), [2]);
}

#[test]
fn commands_on_locks_at_level_10_keep_their_bytes_and_outcomes() {
    let mut logs = Logs::default();
    plain_writes(&mut logs);
    failures(&mut logs);
    restores(&mut logs);
    several_shards(&mut logs);
    gaps(&mut logs);
    renewals(&mut logs);
    check_golden(&logs, "level-10-locks.txt");
}

curia_fault::pins!(commands_on_locks_at_level_10_keep_their_bytes_and_outcomes: SetResetsLockIndex, DelayIgnoresTtl);

/// The long recording of `replay.rs`, in shard 0 of several.
#[test]
fn the_recording_has_its_recorded_outcome_at_level_10() {
    let raising = [
        raise(10),
        OutboxStep::Open { epoch: 0 }.encode(),
        IndexRaise::Start(1000).encode(),
    ];
    check_recording("level-10-recording.txt", &raising);
}
