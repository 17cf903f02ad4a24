//! Tests of TTLs, additions and appends against a model, through rollbacks, ticks and Raft snapshots.

use std::collections::BTreeMap;

use curia_state::{KvRow, Store, Tables, records::Session, row::Row, schema::TablesBuilder};
use proptest::{prelude::*, sample::select};
use wire::{Addition, KvVerb, Ttl, TxnArgs, TxnErrorCode, TxnOp, TxnVerb};

use super::{
    golden_logs::{Logs, uuid},
    key_verbs::{apply, tick, transact},
};
use crate::{FEATURE_LEVEL, Fsm, TxnRow, level::raise, sessions::SessionVerb};

#[derive(Clone, Debug, Default, PartialEq)]
struct Entry {
    value: Vec<u8>,
    flags: u64,
    modified: u64,
    is_locked: bool,
    /// The time that is left, ms, and the ticks until it runs.
    ttl: Option<(u64, u8)>,
}

impl Entry {
    fn ttl_ms(&self) -> u64 {
        self.ttl.map_or(0, |(ms, _)| ms.max(1))
    }
}

type Model = BTreeMap<Vec<u8>, Entry>;
/// The key, the value and the TTL of a result's row.
type Shown = (Vec<u8>, Vec<u8>, u64);

fn next_key(model: &Model, prefix: &[u8], index: u64, at: usize) -> Vec<u8> {
    let suffixes = model.keys().filter_map(|key| {
        let suffix = key.strip_prefix(prefix).filter(|rest| rest.len() == 24)?;
        str::from_utf8(suffix).ok()?.parse::<u128>().ok()
    });
    let own = u128::from(index) * 10_000 + at as u128;
    let suffix = suffixes.map(|other| other + 1).fold(own, u128::max);
    [prefix, format!("{suffix:024}").as_bytes()].concat()
}

fn operate(
    model: &mut Model,
    index: u64,
    at: usize,
    op: &TxnOp<'_>,
) -> Result<Option<Shown>, TxnErrorCode> {
    use TxnVerb::{Add, Append, CasTtl, Expire, Get, Kv};
    let key = match op.verb {
        Append => next_key(model, op.key, index, at),
        _ => op.key.to_vec(),
    };
    let held = model.get(&key).cloned();
    let old = held.clone().unwrap_or_default();
    let mut new = Entry {
        value: op.value.to_vec(),
        flags: op.flags,
        ttl: match op.args.ttl() {
            Ttl::None => None,
            Ttl::Keep => old.ttl,
            Ttl::Ms(ms) => Some((ms, 2)),
        },
        ..old.clone()
    };
    match op.verb {
        Kv(verb @ (KvVerb::Delete | KvVerb::DeleteTree)) => {
            let is_tree = verb == KvVerb::DeleteTree;
            model.retain(|other, _| !(*other == key || is_tree && other.starts_with(&key)));
            return Ok(None);
        }
        Get | Expire if held.is_none() => return Err(TxnErrorCode::NotFound),
        Get => return Ok(Some((key, old.value.clone(), old.ttl_ms()))),
        CasTtl if op.index != old.modified => return Err(TxnErrorCode::Conflict),
        Kv(KvVerb::Lock) if old.ttl.is_some() => return Err(TxnErrorCode::TtlWithLock),
        Kv(KvVerb::Unlock) if !old.is_locked => return Err(TxnErrorCode::Conflict),
        Kv(KvVerb::Lock) => new.is_locked = true,
        Kv(KvVerb::Unlock) => new.is_locked = false,
        _ if new.ttl.is_some() && old.is_locked => return Err(TxnErrorCode::TtlWithLock),
        Expire => {
            new = Entry {
                ttl: new.ttl,
                ..old.clone()
            };
        }
        Add => {
            let text = held
                .as_ref()
                .map_or("0".into(), |held| String::from_utf8_lossy(&held.value));
            let number: i64 = text.parse().map_err(|_| TxnErrorCode::NotANumber)?;
            let addition = op.args.addition();
            let sum = i128::from(number) + i128::from(addition.delta);
            if !(i128::from(addition.min)..=addition.max.into()).contains(&sum) {
                return Err(TxnErrorCode::OutOfBounds);
            }
            new.value = sum.to_string().into();
            new.flags = old.flags;
        }
        _ => {}
    }
    if held.is_none()
        || (&new.value, new.flags, new.is_locked) != (&old.value, old.flags, old.is_locked)
    {
        new.modified = index;
    }
    let value = if op.verb == Add {
        new.value.clone()
    } else {
        Vec::new()
    };
    let shown = (key.clone(), value, new.ttl_ms());
    model.insert(key, new);
    Ok(Some(shown))
}

#[derive(Clone, Debug)]
enum Step {
    /// The operations, and whether they are encoded as a transaction with records.
    Txn(Vec<TxnOp<'static>>, bool),
    Tick(u64),
    /// The state is loaded from its Raft snapshot.
    Reload,
}

fn op() -> impl Strategy<Value = TxnOp<'static>> {
    use KvVerb::{Delete, DeleteTree, Lock, Set, Unlock};
    use TxnVerb::{Add, Append, CasTtl, Expire, Get, SetTtl};
    let plain = [Set, Delete, DeleteTree, Lock, Unlock].map(TxnVerb::Kv);
    let verbs = [
        &plain[..],
        &[Get, SetTtl, SetTtl, CasTtl, Expire, Add, Add, Append],
    ]
    .concat();
    let keys = select(vec!["a", "a/", "a/1", "a/000000000000000000200000", "b"]);
    let values = select(vec!["", "x", "1", "-3", "9223372036854775807"]);
    let ttls = select(vec![Ttl::None, Ttl::Keep, Ttl::Ms(1000), Ttl::Ms(1500)]);
    let drawn = (select(verbs), keys, values, ttls, 0..2u64, -2..3i64);
    drawn.prop_map(|(verb, key, value, ttl, flags, delta)| TxnOp {
        value: value.as_bytes(),
        flags,
        index: flags * 5,
        args: match verb {
            Add => TxnArgs::Add(Addition {
                min: -3,
                max: if flags == 0 { i64::MAX } else { 2 },
                delta,
                ttl,
            }),
            Expire if ttl == Ttl::Keep => TxnArgs::Ttl(Ttl::None),
            _ if verb.has_args() => TxnArgs::Ttl(ttl),
            _ => TxnArgs::None,
        },
        ..TxnOp::new(verb, key.as_bytes())
    })
}

fn step() -> impl Strategy<Value = Step> {
    let txn = (prop::collection::vec(op(), 1..4), any::<bool>());
    prop_oneof![
        6 => txn.prop_map(|(ops, is_mixed)| Step::Txn(ops, is_mixed)),
        5 => select(vec![0, 1, 500, 1000]).prop_map(Step::Tick),
        1 => Just(Step::Reload),
    ]
}

fn check_txn(fsm: &mut Fsm, model: &mut Model, ops: &[TxnOp<'_>], is_mixed: bool) {
    let session = uuid(1);
    let ops = Vec::from_iter(ops.iter().map(|op| TxnOp {
        session: session.as_bytes(),
        ..*op
    }));
    let outcome = transact(fsm, &ops, is_mixed);
    let index = fsm.applied().0.0;
    let mut changed = model.clone();
    let mut rows = Vec::new();
    let mut counts = Vec::new();
    let mut errors = Vec::new();
    for (at, op) in ops.iter().enumerate() {
        match operate(&mut changed, index, at, op) {
            Ok(row) => {
                counts.push(usize::from(row.is_some()));
                rows.extend(row);
            }
            Err(code) => errors.push((at as u32, code)),
        }
    }
    if errors.is_empty() {
        *model = changed;
    } else {
        rows.clear();
        counts.clear();
    }
    let codes = outcome.errors.iter().map(|error| (error.op, error.code));
    assert_eq!(Vec::from_iter(codes), errors);
    assert_eq!(Vec::from_iter(outcome.row_counts.iter()), counts);
    let shown = outcome.rows().iter().map(|row| {
        let TxnRow::Kv {
            row,
            with_value,
            ttl_ms,
        } = row
        else {
            panic!("no key: {row:?}");
        };
        let value = if *with_value { row.value() } else { b"" };
        (row.key().to_vec(), value.to_vec(), *ttl_ms)
    });
    assert_eq!(Vec::from_iter(shown), rows);
}

fn check_tick(fsm: &mut Fsm, model: &mut Model, elapsed_ms: u64) {
    let ended = model.extract_if(.., |_, entry| {
        match &mut entry.ttl {
            Some((left_ms, 0)) if *left_ms < elapsed_ms => return true,
            Some((left_ms, 0)) => *left_ms -= elapsed_ms,
            Some((_, ticks)) => *ticks -= 1,
            None => {}
        }
        false
    });
    let ended = Vec::from_iter(ended.map(|(key, _)| key));
    let mut expired = apply(fsm, &tick(elapsed_ms)).1;
    expired.sort();
    assert_eq!(expired, ended);
    for key in expired {
        assert_eq!(fsm.store().kv_prefix_index(&key), fsm.applied().0);
    }
}

fn reloaded(fsm: &Fsm) -> Fsm {
    let mut builder = TablesBuilder::default();
    for (table, _, mut source) in fsm.store().views().sources() {
        let mut push = |row: &[u8]| builder.push(table, row).unwrap();
        source.fill(usize::MAX, &mut push, &mut Vec::new());
    }
    let (index, term) = fsm.applied();
    let loaded = Fsm::from_parts(
        Store::with_tables(builder.finish()),
        index,
        term,
        FEATURE_LEVEL,
    );
    assert_eq!(loaded.digest(), fsm.digest());
    loaded
}

/// Asserts the invariant of `curia_state::ttl`.
pub(super) fn check_ttls(tables: &Tables) {
    let mut keys = tables.kvs.view().cursor();
    let mut found = 0;
    while let Some(row) = keys.take(1).first() {
        let running = tables.deadlines.get(row.key()).map(|ttl| ttl.row());
        let pending = tables.pending_ttls.get(row.key()).map(|ttl| ttl.row());
        if let Some(shared) = running.xor(pending) {
            assert!(
                KvRow::is(shared, row) && row.session().is_empty(),
                "{row:?}"
            );
            found += 1;
        }
    }
    assert_eq!(found, tables.deadlines.len() + tables.pending_ttls.len());
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(500))]
    #[test]
    fn ttls_counters_and_sequences_follow_their_model(steps in prop::collection::vec(step(), 1..60)) {
        let mut logs = Logs::default();
        let mut model = Model::new();
        logs.ok(raise(FEATURE_LEVEL));
        logs.register_node();
        logs.session(SessionVerb::Create, 1, Session::default());
        let mut fsm = logs.fsm;
        for step in steps {
            let view = fsm.store().tables().ttl_view(b"");
            let earlier = model.clone();
            match step {
                Step::Txn(ops, is_mixed) => check_txn(&mut fsm, &mut model, &ops, is_mixed),
                Step::Tick(elapsed_ms) => check_tick(&mut fsm, &mut model, elapsed_ms),
                Step::Reload => fsm = reloaded(&fsm),
            }
            let tables = fsm.store().tables();
            check_ttls(tables);
            prop_assert_eq!(tables.kvs.len(), model.len());
            for (key, entry) in &model {
                let row = tables.kvs.get(key).unwrap();
                prop_assert_eq!(
                    (row.value(), row.flags(), row.modify_index().0, tables.ttl_ms(key).map_or(0, u64::from)),
                    (&entry.value[..], entry.flags, entry.modified, entry.ttl_ms())
                );
            }
            for (key, entry) in &earlier {
                prop_assert_eq!(view.as_ref().and_then(|view| view.ttl_ms(key)).map_or(0, u64::from), entry.ttl_ms());
            }
        }
    }
}
