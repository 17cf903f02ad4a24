//! Fuzzes the state machine: the state is a function of the log and of nothing else.
//!
//! Three replicas apply a script of commands: one singly, one in batches, and one that is replaced from
//! a snapshot midway. All must return the same outcomes, hold the same digest, write the same snapshot
//! and answer every query alike, and every index must agree with its table. The index of a query never
//! decreases, and it increases when the result changes, so that blocking queries are woken.

use bytes::Bytes;
use curia_fsm::{Fsm, Outcome};
use curia_query::{AclQuery, RecordQuery};
use curia_snapshot::format::{SnapshotLoader, SnapshotWriter};
use wire::{Index, ShardId, Term, Uuid};

use crate::{commands, feed::Feed, questions};

/// Commands in one script.
const COMMANDS_MAX: usize = 48;

/// Applies a script.
pub fn run(data: &[u8]) {
    let mut feed = Feed::new(data);
    let questions = [(); 3].map(|()| questions::question(&mut feed));
    let (run_length, snapshot_at) = (1 + feed.below(9), feed.below(COMMANDS_MAX) as u64);
    let mut script = Vec::new();
    while !feed.is_empty() && script.len() < COMMANDS_MAX {
        let index = script.len() as u64 + 1;
        script.push((Index(index), Term(1), commands::command(&mut feed, index)));
    }
    check(&script, run_length, snapshot_at, &questions);
}

/// An entry of a log: a command.
pub(super) type Entry = (Index, Term, Bytes);

/// Applies these commands in all ways and compares.
pub(super) fn check(
    script: &[Entry],
    run_length: usize,
    snapshot_at: u64,
    questions: &[RecordQuery],
) {
    let (mut one_by_one, mut in_runs, mut replaced) = (Fsm::new(), Fsm::new(), Fsm::new());
    let mut outcomes = [const { Vec::<Outcome>::new() }; 3];
    let mut reported = vec![(Index(0), None); questions.len()];
    for entry in script {
        apply(
            &mut one_by_one,
            std::slice::from_ref(entry),
            &mut outcomes[0],
        );
        apply(&mut replaced, std::slice::from_ref(entry), &mut outcomes[2]);
        if entry.0.0 == snapshot_at {
            let loaded = load(&snapshot(&replaced), 7);
            replaced.replace(loaded);
        }
        for (question, (before, answer)) in questions.iter().zip(&mut reported) {
            let tables = one_by_one.store().tables();
            let now = question.index(tables);
            assert!(now >= *before, "{question:?}: {before:?}, then {now:?}");
            assert!(now <= entry.0, "{question:?}: {now:?} at {:?}", entry.0);
            let is = waits(question).then(|| question.answer(tables).expect("short"));
            let same = answer.is_none() || *answer == is;
            assert!(
                same || now > *before,
                "{question:?}: another answer of {now:?}"
            );
            (*before, *answer) = (now, is);
        }
    }
    for run in script.chunks(run_length) {
        apply(&mut in_runs, run, &mut outcomes[1]);
    }
    assert_eq!(outcomes[0], outcomes[1], "a run is not its commands");
    assert_eq!(
        outcomes[0], outcomes[2],
        "a snapshot differs from its state"
    );
    one_by_one.store().tables().check();
    replaced.store().tables().check();
    let bytes = snapshot(&one_by_one);
    assert_eq!(bytes, snapshot(&in_runs));
    assert_eq!(bytes, snapshot(&replaced));
    let loaded = load(&bytes, bytes.len());
    for fsm in [&in_runs, &replaced, &loaded] {
        assert_eq!(fsm.digest(), one_by_one.digest());
        for question in questions {
            let answers = [&one_by_one, fsm].map(|fsm| question.answer(fsm.store().tables()));
            assert_eq!(answers[0], answers[1], "{question:?}");
        }
    }
    // The rows of an archive are MessagePack, and `archives` looks at them.
    let of_json = |question: &&RecordQuery| **question != RecordQuery::Archive;
    for question in questions.iter().filter(of_json) {
        let answer = question.answer(one_by_one.store().tables()).expect("short");
        let json: Result<serde::de::IgnoredAny, _> = serde_json::from_slice(&answer);
        assert!(
            json.is_ok(),
            "{question:?}: {}",
            String::from_utf8_lossy(&answer)
        );
    }
}

/// Whether a client can block on this query. Lookups that authorize a command are made once, and their
/// index is not that of the rows they read, so they cannot miss a wake-up.
fn waits(question: &RecordQuery) -> bool {
    use AclQuery::{QueryName, ServiceOf, SessionNode};
    let looked_up = matches!(
        question,
        RecordQuery::Acl(ServiceOf { .. } | SessionNode { .. } | QueryName { .. })
    );
    !looked_up && !matches!(question, RecordQuery::Archive | RecordQuery::Txn(_))
}

fn apply(fsm: &mut Fsm, entries: &[Entry], outcomes: &mut Vec<Outcome>) {
    let applied = fsm.apply_run(entries, outcomes);
    applied.expect("every command here is one of this build's");
}

/// The snapshot of a state.
pub(super) fn snapshot(fsm: &Fsm) -> Vec<u8> {
    let configuration = Bytes::from_static(b"members");
    snapshot_of(fsm, Uuid([7; 16]), ShardId(0), configuration)
}

/// The snapshot of a state, for the given cluster, shard and configuration.
pub(super) fn snapshot_of(
    fsm: &Fsm,
    cluster: Uuid,
    shard: ShardId,
    configuration: Bytes,
) -> Vec<u8> {
    let mut writer =
        SnapshotWriter::with_staged(fsm.view(), fsm.staged(), cluster, shard, configuration);
    let mut bytes = Vec::new();
    while let Some(chunk) = writer.next_chunk(usize::MAX) {
        bytes.extend_from_slice(&chunk);
    }
    bytes
}

/// The state of a snapshot that arrives in pieces.
fn load(bytes: &[u8], piece: usize) -> Fsm {
    let mut loader = SnapshotLoader::new();
    for piece in bytes.chunks(piece.max(1)) {
        loader.push(piece).expect("it was just written");
    }
    let (fsm, _) = loader.finish().expect("it was just written");
    fsm
}
