//! Tests of the steps of a restore, in any order.
//!
//! `engine/store/archive/src/tests.rs` checks that the restored state equals the archive's.

use curia_state::{
    KvRow, RecordRow,
    records::{AclPolicy, Node, Session},
    schema::{AclPolicies, Kvs, Nodes, RowChange, Sessions, TablesBuilder},
    table::TableDef,
};
use wire::{Command, KvCommand, KvRowRef, KvVerb, Term};

use super::*;
use crate::{
    Fsm, Outcome, Refusal,
    catalog::{RegisterRequest, nodes},
    records::RecordOp,
    sessions::{self, SessionRequest, SessionVerb, Tick},
};

/// Node id of this cluster's only server.
pub(super) const SERVER: &str = "aaaaaaaa-0000-4000-8000-000000000001";

pub(super) fn carry_out(fsm: &mut Fsm, command: &[u8]) -> Outcome {
    let index = Index(fsm.applied().0.0 + 1);
    let mut outcomes = Vec::new();
    fsm.apply_run(&[(index, Term(1), command)], &mut outcomes)
        .expect("a known command");
    outcomes.remove(0)
}

fn step(fsm: &mut Fsm, step: RestoreStep) -> Result<(), Refusal> {
    match carry_out(fsm, &RecordOp::Restore(step).encode()) {
        Outcome::Done { ok: true } => Ok(()),
        Outcome::Refused(why) => Err(why),
        other => panic!("{other:?}"),
    }
}

fn begin(id: &str) -> RestoreStep {
    RestoreStep::Begin { id: id.into() }
}

fn staged(id: &str, number: u64, bytes: &[u8]) -> RestoreStep {
    RestoreStep::Stage {
        id: id.into(),
        number,
        bytes: bytes.to_vec(),
    }
}

fn committed(id: &str, pieces: u64, bytes: &[u8]) -> RestoreStep {
    RestoreStep::Commit {
        id: id.into(),
        pieces,
        digest: xxh3_64(bytes),
        servers: vec![SERVER.into()],
        last_index: 0,
    }
}

pub(super) fn set(fsm: &mut Fsm, verb: KvVerb, key: &[u8], value: &[u8], session: &str) -> Outcome {
    let kv = KvCommand {
        verb,
        key,
        value,
        flags: 0,
        index: 0,
        session: session.as_bytes(),
    };
    carry_out(fsm, &Command::Kv(kv).encode())
}

pub(super) fn key(key: &[u8], value: &[u8], session: &[u8]) -> Vec<u8> {
    let row = KvRowRef {
        key,
        value,
        flags: 0,
        create_index: Index(900),
        modify_index: Index(1000),
        lock_index: 0,
        session,
    };
    let mut out = Vec::new();
    stage::<Kvs>(&KvRow::new(row, &mut Vec::new()), &mut out);
    out
}

fn restore(fsm: &mut Fsm, bytes: &[u8]) -> Result<(), Refusal> {
    step(fsm, begin("r"))?;
    step(fsm, staged("r", 1, bytes))?;
    let done = step(fsm, committed("r", 1, bytes));
    fsm.store().tables().check();
    done
}

#[test]
fn a_restore_without_all_of_its_pieces_changes_nothing() {
    let mut fsm = Fsm::new();
    set(&mut fsm, KvVerb::Set, b"k", b"old", "");
    let all = key(b"k", b"new", b"");
    let (first, rest) = all.split_at(9);
    step(&mut fsm, begin("a")).unwrap();
    step(&mut fsm, staged("a", 1, first)).unwrap();
    assert!(step(&mut fsm, committed("a", 2, &all)).is_err());
    assert!(step(&mut fsm, committed("a", 1, &all)).is_err());
    // Another one begins: the first is over.
    step(&mut fsm, begin("b")).unwrap();
    let late = step(&mut fsm, staged("a", 2, rest))
        .unwrap_err()
        .to_string();
    assert!(late.contains("not under way"), "{late}");
    assert!(step(&mut fsm, committed("a", 2, &all)).is_err());
    step(&mut fsm, RestoreStep::Abort { id: "a".into() }).unwrap();
    assert_eq!(fsm.store().tables().restore_pieces.len(), 1);
    // Pieces that come twice, or in another order, are the same.
    step(&mut fsm, staged("b", 2, rest)).unwrap();
    step(&mut fsm, staged("b", 1, first)).unwrap();
    step(&mut fsm, staged("b", 1, first)).unwrap();
    assert_eq!(fsm.store().kv_get(b"k").1.unwrap().value(), b"old");
    step(&mut fsm, committed("b", 2, &all)).unwrap();
    assert_eq!(fsm.store().kv_get(b"k").1.unwrap().value(), b"new");
    assert!(fsm.store().tables().restore_pieces.is_empty());
    step(&mut fsm, begin("c")).unwrap();
    step(&mut fsm, RestoreStep::Abort { id: "c".into() }).unwrap();
    assert!(fsm.store().tables().restore_pieces.is_empty());
}

#[test]
fn bytes_that_are_no_rows_change_nothing() {
    let mut fsm = Fsm::new();
    set(&mut fsm, KvVerb::Set, b"k", b"old", "");
    let good = key(b"k", b"new", b"");
    let two = [key(b"b", b"", b""), key(b"a", b"", b"")].concat();
    let mut of_usage = good.clone();
    of_usage[0] = 18;
    for bad in [&good[..good.len() - 1], &good[..3], &two, &of_usage] {
        let why = restore(&mut fsm, bad).unwrap_err().to_string();
        let row = fsm.store().kv_get(b"k").1.unwrap();
        assert_eq!(
            (fsm.store().kv_len(), row.value()),
            (1, &b"old"[..]),
            "{why}"
        );
    }
}

#[test]
fn only_what_differs_is_written_and_gets_the_index_of_now() {
    let mut fsm = Fsm::new();
    for name in [b"changed", b"deleted", b"thesame"] {
        set(&mut fsm, KvVerb::Set, name, b"1", "");
    }
    let rows = [
        key(b"changed", b"2", b""),
        key(b"new", b"2", b""),
        key(b"thesame", b"1", b""),
    ];
    restore(&mut fsm, &rows.concat()).unwrap();
    let now = fsm.applied().0.0;
    let indexes = |key: &[u8]| {
        let row = fsm.store().kv_get(key).1?;
        Some((row.create_index().0, row.modify_index().0))
    };
    assert_eq!(indexes(b"changed"), Some((1, now)));
    assert_eq!(indexes(b"new"), Some((now, now)));
    assert_eq!(indexes(b"thesame"), Some((3, 3)));
    // Who waits for what is gone has an index to be woken by.
    assert_eq!(
        (indexes(b"deleted"), fsm.store().kv_prefix_index(b"del")),
        (None, Index(now))
    );
}

/// What a watch is told is exactly what happened, and blocking queries look again once.
#[test]
fn a_restore_reports_its_changes_key_by_key() {
    let mut fsm = Fsm::new();
    set(&mut fsm, KvVerb::Set, b"a", b"1", "");
    let rows = key(b"b", b"2", b"");
    step(&mut fsm, begin("r")).unwrap();
    step(&mut fsm, staged("r", 1, &rows)).unwrap();
    let commit = RecordOp::Restore(committed("r", 1, &rows)).encode();
    let index = Index(fsm.applied().0.0 + 1);
    let (mut reported, mut done) = (Vec::new(), 0);
    let mut watch = |_: Index, changes: &[Change]| {
        for change in changes {
            done += usize::from(is_done(change));
            match change {
                Change::Kvs(RowChange::Put { old: None, new }) => {
                    reported.push((b'+', new.key()[0]))
                }
                Change::Kvs(RowChange::Removed { old }) => reported.push((b'-', old.key()[0])),
                _ => {}
            }
        }
    };
    let entry = (index, Term(1), commit);
    fsm.apply_run_watched(&[entry], &mut Vec::new(), Some(&mut watch))
        .unwrap();
    assert_eq!((reported, done), (vec![(b'-', b'a'), (b'+', b'b')], 1));
}

pub(super) fn register(id: &str, address: &str) -> Vec<u8> {
    let request = RegisterRequest {
        id: id.into(),
        node: "s1".into(),
        address: address.into(),
        ..RegisterRequest::default()
    };
    RecordOp::Register(request).encode().to_vec()
}

pub(super) fn create(fsm: &mut Fsm, session: Session) {
    let op = SessionVerb::Create;
    let request = SessionRequest { op, session };
    let made = carry_out(fsm, &RecordOp::Session(request).encode());
    assert_eq!(made, Outcome::Done { ok: true });
}

/// Of sessions that the archive does not have, the locks end as they always do; a lock of the archive whose
/// session it does not have would never end.
#[test]
fn locks_end_with_sessions_that_are_gone() {
    let mut fsm = Fsm::new();
    carry_out(&mut fsm, &register("", "10.0.0.1"));
    let id = "11111111-2222-3333-4444-555555555555";
    let session = Session {
        id: id.into(),
        node: "s1".into(),
        lock_delay: 15_000_000_000,
        ..Session::default()
    };
    create(&mut fsm, session);
    set(&mut fsm, KvVerb::Lock, b"lock", b"1", id);
    let rows = [key(b"lock", b"1", b""), key(b"other", b"1", id.as_bytes())].concat();
    restore(&mut fsm, &rows).unwrap();
    let tables = fsm.store().tables();
    assert!(tables.sessions.is_empty() && tables.session_checks.is_empty());
    assert!(sessions::is_delayed(tables, b"lock"));
    assert_eq!(fsm.store().kv_get(b"other").1.unwrap().session(), b"");
}

/// A restored key takes the session's own spelling of its id. With the id in another case, the lock
/// would never be released and its holder could not acquire it again.
#[test]
fn a_lock_is_its_sessions_however_the_id_is_spelled() {
    let mut fsm = Fsm::new();
    let id = "abcdefab-2222-3333-4444-555555555555";
    let mut rows = Vec::new();
    node("", "n1", &mut rows);
    let session = Session {
        id: id.into(),
        node: "n1".into(),
        ..Session::default()
    };
    stage::<Sessions>(&RecordRow::new(session.clone()).unwrap(), &mut rows);
    rows.extend(key(b"lock", b"1", id.to_uppercase().as_bytes()));
    restore(&mut fsm, &rows).unwrap();
    let done = Outcome::Done { ok: true };
    assert_eq!(set(&mut fsm, KvVerb::Lock, b"lock", b"2", id), done);
    let op = SessionVerb::Destroy;
    let request = SessionRequest { op, session };
    carry_out(&mut fsm, &RecordOp::Session(request).encode());
    assert_eq!(fsm.store().kv_get(b"lock").1.unwrap().session(), b"");
}

pub(super) fn node(id: &str, name: &str, rows: &mut Vec<u8>) {
    let node = Node {
        id: id.into(),
        node: name.into(),
        address: "10.9.9.9".into(),
        ..Node::default()
    };
    stage::<Nodes>(&RecordRow::new(node).unwrap(), rows);
}

/// When curia replaces Consul on the same machines, the servers keep their node names and ids. If the
/// archive also has a server's id under an earlier name, that node loses the id and the restore
/// succeeds.
#[test]
fn a_restore_keeps_the_nodes_of_the_servers() {
    let theirs = "bbbbbbbb-0000-4000-8000-000000000001";
    let mut fsm = Fsm::new();
    carry_out(&mut fsm, &register(SERVER, "10.0.0.1"));
    let mut rows = Vec::new();
    node(theirs, "S1", &mut rows);
    node(SERVER, "former", &mut rows);
    restore(&mut fsm, &rows).unwrap();
    let tables = fsm.store().tables();
    let server = nodes::get(tables, "s1").unwrap();
    assert_eq!((&*server.id, &*server.address), (SERVER, "10.0.0.1"));
    assert_eq!(nodes::get(tables, "former").unwrap().id, "");
}

/// A restored session without a TTL, on a machine that ran Consul's agent, is ended. Nothing here would
/// detect that machine's failure, so the session would hold its locks forever.
#[test]
fn locks_of_machines_that_nobody_watches_end() {
    let of = |node: &str, id: &str, rows: &mut Vec<u8>| {
        let session = Session {
            id: id.into(),
            node: node.into(),
            lock_delay: 15_000_000_000,
            node_checks: vec!["serfHealth".into()],
            ..Session::default()
        };
        stage::<Sessions>(&RecordRow::new(session).unwrap(), rows);
    };
    let mut fsm = Fsm::new();
    carry_out(&mut fsm, &register(SERVER, "10.0.0.1"));
    let mut rows = Vec::new();
    node(SERVER, "s1", &mut rows);
    node("", "client", &mut rows);
    of("client", "endless", &mut rows);
    of("s1", "watched", &mut rows);
    rows.extend(key(b"a", b"1", b"endless"));
    rows.extend(key(b"b", b"1", b"watched"));
    restore(&mut fsm, &rows).unwrap();
    let holder = |fsm: &Fsm, key: &[u8]| fsm.store().kv_get(key).1.unwrap().session().to_vec();
    assert_eq!(holder(&fsm, b"a"), b"");
    assert_eq!(holder(&fsm, b"b"), b"watched");
    // Its holder may be alive, and does not know yet.
    assert!(sessions::is_delayed(fsm.store().tables(), b"a"));
    for elapsed_ms in [0, 0, 15_000] {
        carry_out(
            &mut fsm,
            &RecordOp::LeaseClock(Tick { elapsed_ms }).encode(),
        );
    }
    let session = Session {
        id: "next".into(),
        node: "s1".into(),
        ..Session::default()
    };
    create(&mut fsm, session);
    let locked = set(&mut fsm, KvVerb::Lock, b"a", b"2", "next");
    assert_eq!(locked, Outcome::Done { ok: true });
}

/// A rejected restore keeps the updates to the index table that earlier commands of the same run made.
/// Each server splits the log into runs differently, so losing them would make replicas diverge.
#[test]
fn a_refused_restore_takes_nothing_of_its_run_with_it() {
    let mut rows = Vec::new();
    for first in 1..=2 {
        let policy = AclPolicy {
            id: format!("{first}1111111-2222-3333-4444-555555555555"),
            name: "twice".into(),
            ..AclPolicy::default()
        };
        stage::<AclPolicies>(&RecordRow::new(policy).unwrap(), &mut rows);
    }
    let digest_of_runs = |entries_max: usize| {
        let mut fsm = Fsm::new();
        step(&mut fsm, begin("r")).unwrap();
        step(&mut fsm, staged("r", 1, &rows)).unwrap();
        let commit = RecordOp::Restore(committed("r", 1, &rows)).encode();
        let (first, mut outcomes) = (fsm.applied().0.0 + 1, Vec::new());
        let entries = [
            (Index(first), Term(1), register("", "10.0.0.1")),
            (Index(first + 1), Term(1), commit.to_vec()),
        ];
        for run in entries.chunks(entries_max) {
            fsm.apply_run(run, &mut outcomes).unwrap();
        }
        assert!(
            matches!(&outcomes[1], Outcome::Refused(why) if why.to_string().contains("\"twice\"")),
            "{outcomes:?}"
        );
        fsm.digest()
    };
    assert_eq!(digest_of_runs(1), digest_of_runs(2));
}

/// A caller that missed the reply and commits the restore again gets a success.
#[test]
fn a_restore_that_is_committed_again_is_done_and_changes_nothing() {
    let mut fsm = Fsm::new();
    let rows = key(b"k", b"restored", b"");
    restore(&mut fsm, &rows).unwrap();
    set(&mut fsm, KvVerb::Set, b"k", b"later", "");
    let digest = fsm.digest();
    step(&mut fsm, committed("r", 1, &rows)).unwrap();
    assert_eq!(fsm.digest(), digest);
}

#[test]
fn the_greatest_index_of_any_archive_is_remembered() {
    let mut fsm = Fsm::new();
    for (id, last_index) in [("a", 900), ("b", 1000), ("c", 10)] {
        let commit = RestoreStep::Commit {
            id: id.into(),
            pieces: 0,
            digest: xxh3_64(b""),
            servers: Vec::new(),
            last_index,
        };
        step(&mut fsm, begin(id)).unwrap();
        step(&mut fsm, commit).unwrap();
    }
    assert_eq!(restored_index(fsm.store().tables()), Index(1000));
}

/// Snapshots carry what is staged, so that a server that gets one can go on with the restore.
#[test]
fn what_is_staged_is_part_of_the_state() {
    let mut fsm = Fsm::new();
    step(&mut fsm, begin("r")).unwrap();
    step(&mut fsm, staged("r", 1, &key(b"k", b"v", b""))).unwrap();
    let mut builder = TablesBuilder::default();
    let mut cursor = fsm.store().tables().restore_pieces.view().cursor();
    while cursor.scan(|piece| {
        builder.push(RestorePieces::ID, piece.bytes()).unwrap();
        true
    }) {}
    assert_eq!(builder.finish().digest(), fsm.digest());
}
