//! Tests of TTLs, additions and appends: their limits, restores, and their golden log.

use curia_state::{records::Session, schema::Change};
use wire::{
    Addition, Command, Index, KeyRange, KvVerb, Term, Ttl, TxnArgs, TxnErrorCode, TxnOp, TxnOps,
    TxnVerb, limits,
};

use super::golden_logs::{Logs, check_golden, kv};
use crate::{
    FEATURE_LEVEL, Feature, Fsm, Outcome, Refusal, TxnOutcome,
    command::{ClassifiedCommand, growth::Growth, need::Need},
    expiry::{self, BEGUN_KEYS_PER_TICK_MAX, EXPIRED_KEYS_PER_TICK_MAX},
    level::raise,
    records::RecordOp,
    sessions::{SessionVerb, Tick},
    txn_catalog::{KvOp, MixedOp, MixedTxn},
    txn_writes::PASSED_KEYS_MAX,
};

const SECOND: Ttl = Ttl::Ms(1000);
/// Most rows of a leaf, by which a tick may exceed its limits.
const LEAF_ROWS: usize = 64;

pub(super) fn encode(ops: &[TxnOp<'_>], is_mixed: bool) -> Vec<u8> {
    if is_mixed {
        let ops = ops.iter().map(|op| MixedOp::Kv(KvOp::from(op))).collect();
        return RecordOp::Txn(MixedTxn { ops }).encode().into();
    }
    Command::Txn(TxnOps::new(ops)).encode().into()
}

pub(super) fn tick(elapsed_ms: u64) -> Vec<u8> {
    RecordOp::LeaseClock(Tick { elapsed_ms }).encode().into()
}

/// Applies a command. Also returns the keys that it has removed behind the mark of an expiry.
pub(super) fn apply(fsm: &mut Fsm, command: &[u8]) -> (Outcome, Vec<Vec<u8>>) {
    let run = [(Index(fsm.applied().0.0 + 1), Term(1), command)];
    let mut outcomes = Vec::new();
    let mut expired = Vec::new();
    let mut is_marked = false;
    let mut watch = |_, changes: &[Change]| {
        for change in changes {
            is_marked |= expiry::is_expiry(change);
            if let Change::Kvs(curia_state::schema::RowChange::Removed { old }) = change
                && is_marked
            {
                expired.push(old.key().to_vec());
            }
        }
    };
    fsm.apply_run_while(&run, &mut outcomes, Some(&mut watch), |_| true)
        .unwrap();
    (outcomes.remove(0), expired)
}

pub(super) fn transact(fsm: &mut Fsm, ops: &[TxnOp<'_>], is_mixed: bool) -> TxnOutcome {
    match apply(fsm, &encode(ops, is_mixed)).0 {
        Outcome::Txn(outcome) | Outcome::Mixed(outcome) => *outcome,
        other => panic!("no transaction: {other:?}"),
    }
}

fn with_ttl(verb: TxnVerb, key: &str, ttl: Ttl) -> TxnOp<'_> {
    TxnOp {
        args: TxnArgs::Ttl(ttl),
        ..TxnOp::new(verb, key.as_bytes())
    }
}

fn add(key: &str, addition: Addition) -> TxnOp<'_> {
    TxnOp {
        args: TxnArgs::Add(addition),
        ..TxnOp::new(TxnVerb::Add, key.as_bytes())
    }
}

fn newest() -> Fsm {
    let mut fsm = Fsm::new();
    apply(&mut fsm, &raise(FEATURE_LEVEL));
    fsm
}

fn set_all(fsm: &mut Fsm, keys: impl Iterator<Item = String>, ttl: Ttl) {
    for keys in Vec::from_iter(keys).chunks(limits::TXN_OPS_MAX) {
        let ops = Vec::from_iter(keys.iter().map(|key| with_ttl(TxnVerb::SetTtl, key, ttl)));
        assert_eq!(transact(fsm, &ops, false).errors, []);
    }
}

#[test]
fn the_new_verbs_need_their_level() {
    let level = Feature::KeyVerbs.level();
    for &verb in TxnVerb::ALL.iter().filter(|verb| verb.has_args()) {
        let ops = [with_ttl(verb, "k", SECOND)];
        for is_mixed in [false, true] {
            let command = ClassifiedCommand::trusted(encode(&ops, is_mixed).into());
            assert_eq!(command.feature(), Some(Feature::KeyVerbs));
        }
        let mut fsm = Fsm::new();
        apply(&mut fsm, &raise(level - 1));
        let refused = Refusal::BelowLevel(Feature::KeyVerbs).into();
        assert_eq!(apply(&mut fsm, &encode(&ops, false)).0, refused);
    }
}

#[test]
fn a_transaction_with_records_checks_its_arguments() {
    let long = "k".repeat(limits::KEY_BYTES_MAX - limits::SEQUENCE_SUFFIX_BYTES + 1);
    for (op, why) in [
        (with_ttl(TxnVerb::SetTtl, "k", Ttl::Ms(999)), "out of range"),
        (
            with_ttl(TxnVerb::SetTtl, "k", Ttl::Ms(u64::MAX)),
            "out of range",
        ),
        (with_ttl(TxnVerb::SetTtl, "", SECOND), "missing key"),
        (with_ttl(TxnVerb::Append, &long, SECOND), "over the limit"),
        (
            with_ttl(TxnVerb::Expire, "k", Ttl::Keep),
            "invalid arguments",
        ),
        (
            with_ttl(TxnVerb::Kv(KvVerb::Set), "k", SECOND),
            "invalid arguments",
        ),
        (TxnOp::new(TxnVerb::Add, b"k"), "invalid arguments"),
    ] {
        let errors = transact(&mut newest(), &[op], true).errors;
        assert!(errors[0].what.contains(why), "{errors:?}");
    }
}

#[test]
fn a_full_store_takes_what_adds_no_data() {
    use TxnVerb::{Append, Expire, SetTtl};
    let mut fsm = newest();
    set_all(&mut fsm, ["ttl".to_owned()].into_iter(), SECOND);
    set_all(&mut fsm, ["plain".to_owned()].into_iter(), Ttl::None);
    for (op, need, growth) in [
        (
            with_ttl(Expire, "ttl", SECOND),
            Need::Nothing,
            Growth::Keeps,
        ),
        (
            with_ttl(Expire, "ttl", Ttl::None),
            Need::Nothing,
            Growth::Keeps,
        ),
        (with_ttl(Expire, "plain", SECOND), Need::Data, Growth::Keeps),
        (
            with_ttl(SetTtl, "ttl", SECOND),
            Need::Replacement,
            Growth::Grows,
        ),
        (
            with_ttl(SetTtl, "new", Ttl::Keep),
            Need::Data,
            Growth::Grows,
        ),
        (
            add("plain", Addition::new(1)),
            Need::Replacement,
            Growth::Grows,
        ),
        (add("new", Addition::new(1)), Need::Data, Growth::Grows),
        (with_ttl(Append, "ttl", SECOND), Need::Data, Growth::Grows),
    ] {
        let command = ClassifiedCommand::trusted(encode(&[op], false).into());
        let found = (Need::of(&command, fsm.store().tables()), command.growth());
        assert_eq!(found, (need, growth), "{op:?}");
    }
}

#[test]
fn a_tick_starts_and_ends_a_bounded_number_of_ttls_and_the_oldest_first() {
    let mut fsm = newest();
    let count = 2 * BEGUN_KEYS_PER_TICK_MAX;
    set_all(&mut fsm, ["z".to_owned()].into_iter(), SECOND);
    set_all(&mut fsm, (0..count).map(|no| no.to_string()), Ttl::Ms(1001));
    apply(&mut fsm, &tick(0));
    apply(&mut fsm, &tick(0));
    let begun = &fsm.store().tables().deadlines;
    assert_eq!(begun.len() / LEAF_ROWS, BEGUN_KEYS_PER_TICK_MAX / LEAF_ROWS);
    assert!(begun.get(b"z").is_some());
    let expired = apply(&mut fsm, &tick(2000)).1;
    assert_eq!(
        expired.len() / LEAF_ROWS,
        EXPIRED_KEYS_PER_TICK_MAX / LEAF_ROWS
    );
    assert!(expired.contains(&b"z".to_vec()));
    for _ in 0..4 {
        apply(&mut fsm, &tick(2000));
    }
    assert!(fsm.store().tables().kvs.is_empty() && !fsm.store().tables().has_ttls());
}

#[test]
fn large_values_shorten_the_expiry_of_a_tick() {
    let mut fsm = newest();
    let value = vec![0; 64 << 10];
    for key in (0..300).map(|no| no.to_string()) {
        let op = TxnOp {
            value: &value,
            ..with_ttl(TxnVerb::SetTtl, &key, SECOND)
        };
        transact(&mut fsm, &[op], false);
    }
    let expired = [0, 0, 2000].map(|ms| apply(&mut fsm, &tick(ms)).1.len());
    assert!(
        (60..60 + 2 * LEAF_ROWS).contains(&expired[2]),
        "{expired:?}"
    );
}

#[test]
fn an_append_fails_behind_the_last_suffix_and_among_too_many_other_keys() {
    let append = |fsm: &mut Fsm| {
        let outcome = transact(fsm, &[with_ttl(TxnVerb::Append, "q/", Ttl::None)], false);
        outcome.errors.first().map(|error| error.code)
    };
    let mut fsm = newest();
    let others = (1..=PASSED_KEYS_MAX).map(|no| format!("q/{no}"));
    set_all(&mut fsm, others, Ttl::None);
    assert_eq!(append(&mut fsm), None);
    set_all(&mut fsm, ["q/1x".to_owned()].into_iter(), Ttl::None);
    assert_eq!(append(&mut fsm), Some(TxnErrorCode::Other));
    let last = format!("q/{}", "9".repeat(limits::SEQUENCE_SUFFIX_BYTES));
    set_all(&mut fsm, [last].into_iter(), Ttl::None);
    assert_eq!(append(&mut fsm), Some(TxnErrorCode::OutOfBounds));
}

fn ttls<const N: usize>(logs: &Logs, keys: [&str; N]) -> [Option<u64>; N] {
    let tables = logs.tables();
    let ttl = |key: &[u8]| {
        tables
            .kvs
            .get(key)
            .map(|_| tables.ttl_ms(key).map_or(0, u64::from))
    };
    keys.map(|key| ttl(key.as_bytes()))
}

fn verbs(logs: &mut Logs, is_mixed: bool) {
    use TxnVerb::{Append, CasTtl, Expire, GetRange, SetTtl};
    logs.begin(if is_mixed {
        "the verbs, with records"
    } else {
        "the verbs"
    });
    logs.ok(raise(10));
    let quota = Addition {
        delta: 2,
        min: -1,
        max: 3,
        ttl: Ttl::Ms(3000),
    };
    let range = KeyRange {
        start: b"a",
        end: b"r",
        reverse: true,
        limit: 2,
    };
    let ops = [
        with_ttl(SetTtl, "a", SECOND),
        with_ttl(CasTtl, "b", Ttl::Ms(2000)),
        with_ttl(SetTtl, "b", Ttl::Keep),
        add("n", quota),
        with_ttl(Append, "q/", SECOND),
        with_ttl(Expire, "n", Ttl::None),
        TxnOp {
            args: TxnArgs::Range(range),
            ..TxnOp::new(GetRange, b"")
        },
    ];
    logs.ok(encode(&ops, is_mixed));
    logs.expect("false", encode(&[add("n", quota)], is_mixed));
    let keys = ["a", "b", "n", "q/000000000000000000020004"];
    for elapsed_ms in [5000, 5000, 1000] {
        logs.ok(tick(elapsed_ms));
    }
    assert_eq!(ttls(logs, keys), [Some(1), Some(1000), Some(0), Some(1)]);
    logs.ok(tick(1));
    assert_eq!(ttls(logs, keys), [None, Some(999), Some(0), None]);
}

fn restores(logs: &mut Logs) {
    logs.begin("a restore of TTLs");
    logs.ok(raise(10));
    logs.register_node();
    logs.session(SessionVerb::Create, 1, Session::default());
    let set = |key| with_ttl(TxnVerb::SetTtl, key, Ttl::Ms(5000));
    logs.ok(encode(
        &[set("kept"), set("locked"), set("released")],
        false,
    ));
    logs.expect("refused", kv(KvVerb::Lock, "locked", Some(1)));
    let archive = logs.archive();
    for key in ["locked", "released"] {
        logs.ok(kv(KvVerb::Set, key, None));
        logs.ok(kv(KvVerb::Lock, key, Some(1)));
    }
    logs.ok(kv(KvVerb::Unlock, "released", Some(1)));
    logs.ok(encode(&[set("later")], false));
    for elapsed_ms in [0, 0, 4000] {
        logs.ok(tick(elapsed_ms));
    }
    logs.restore(archive);
    let keys = ["kept", "locked", "released", "later"];
    for elapsed_ms in [60_000, 4999] {
        logs.ok(tick(elapsed_ms));
    }
    assert_eq!(ttls(logs, keys), [Some(1), Some(0), Some(1), None]);
    super::key_model::check_ttls(logs.tables());
    logs.ok(tick(2));
    assert_eq!(ttls(logs, keys), [None, Some(0), None, None]);
}

#[test]
fn commands_on_keys_at_level_10_keep_their_bytes_and_outcomes() {
    let mut logs = Logs::default();
    verbs(&mut logs, false);
    verbs(&mut logs, true);
    restores(&mut logs);
    check_golden(&logs, "level-10-keys.txt");
}

curia_fault::pins!(commands_on_keys_at_level_10_keep_their_bytes_and_outcomes: KeyExpiresEarly);
