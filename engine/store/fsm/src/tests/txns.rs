//! Tests of KV transactions against the model, with every verb.
//!
//! The model applies a transaction to a copy, which is kept only if no operation failed.

use bytes::Bytes;
use proptest::prelude::*;
use wire::{Index, KvCommand, KvRow, KvVerb, TxnOp, TxnOps, TxnVerb};

use super::{HOLDER, agrees, described, hold, transactions::carry_out};
use crate::{
    Fsm,
    model::{Entry, Model},
    read_only,
};

/// How many verbs there are.
/// Consul's verbs have the numbers below this one.
const VERBS: u8 = TxnVerb::SetTtl.number();

#[derive(Clone, Debug)]
struct DrawnOp {
    verb: TxnVerb,
    key: Vec<u8>,
    value: Vec<u8>,
    flags: u64,
    /// The expected index: 0, or as far from that of the row.
    near: Option<i64>,
    session: &'static [u8],
}

fn step() -> impl Strategy<Value = DrawnOp> {
    (0..VERBS, described()).prop_map(|(verb, (_, key, value, flags, near, session))| {
        let verb = TxnVerb::from_number(verb).expect("there are so many");
        let of_prefix = matches!(verb, TxnVerb::GetTree | TxnVerb::Kv(KvVerb::DeleteTree));
        DrawnOp {
            verb,
            // An operation on the empty key has no encoding.
            key: match key.is_empty() && !of_prefix {
                true => b"c".to_vec(),
                false => key,
            },
            value: vec![value; usize::from(value)],
            flags,
            near,
            session: if session == 0 { b"" } else { &HOLDER },
        }
    })
}

impl DrawnOp {
    fn op(&self, model: &Model) -> TxnOp<'_> {
        let modify = model.kvs.get(&self.key).map_or(0, |entry| entry.modify);
        TxnOp {
            verb: self.verb,
            key: &self.key,
            value: &self.value,
            flags: self.flags,
            index: self
                .near
                .map_or(0, |near| modify.saturating_add_signed(near.clamp(-1, 0))),
            session: self.session,
            args: wire::TxnArgs::None,
        }
    }
}

/// A row of an answer: who only writes or checks a key is not told its value.
fn row(key: &[u8], entry: &Entry, with_value: bool) -> KvRow {
    let value = if with_value { &entry.value[..] } else { b"" };
    KvRow {
        key: Bytes::copy_from_slice(key),
        value: Bytes::copy_from_slice(value),
        flags: entry.flags,
        create_index: Index(entry.create),
        modify_index: Index(entry.modify),
        lock_index: entry.lock,
        session: Bytes::copy_from_slice(&entry.session),
        ttl_ms: 0,
    }
}

/// The rows that an operation answers with; `None` where it fails.
fn apply(model: &mut Model, index: u64, op: &TxnOp<'_>) -> Option<Vec<KvRow>> {
    let TxnVerb::Kv(verb) = op.verb else {
        return read(model, op);
    };
    let command = KvCommand {
        verb,
        key: op.key,
        value: op.value,
        flags: op.flags,
        index: op.index,
        session: op.session,
    };
    if model.apply(index, &command) != Some(true) {
        return None;
    }
    let mut rows = Vec::new();
    if let Some(entry) = model.kvs.get(op.key)
        && verb != KvVerb::DeleteTree
    {
        rows.push(row(op.key, entry, false));
    }
    Some(rows)
}

fn read(model: &Model, op: &TxnOp<'_>) -> Option<Vec<KvRow>> {
    let held = model.kvs.get(op.key);
    let none = Entry {
        value: Vec::new(),
        flags: 0,
        create: 0,
        modify: 0,
        lock: 0,
        session: Vec::new(),
    };
    match op.verb {
        TxnVerb::Get => held.map(|entry| vec![row(op.key, entry, true)]),
        TxnVerb::GetOrEmpty => Some(vec![row(op.key, held.unwrap_or(&none), true)]),
        TxnVerb::GetTree => {
            let below = model.kvs.iter().filter(|(key, _)| key.starts_with(op.key));
            Some(below.map(|(key, entry)| row(key, entry, true)).collect())
        }
        TxnVerb::CheckIndex => held
            .filter(|entry| entry.modify == op.index)
            .map(|entry| vec![row(op.key, entry, false)]),
        TxnVerb::CheckSession => held
            .filter(|entry| entry.session == op.session)
            .map(|entry| vec![row(op.key, entry, false)]),
        TxnVerb::CheckNotExists => held.is_none().then(Vec::new),
        _ => unreachable!("it writes, or is not drawn"),
    }
}

/// The operations of a transaction, where a key is held before it, and whether one is.
type Drawn = (Vec<DrawnOp>, prop::sample::Index, bool);

fn drawn() -> impl Strategy<Value = Drawn> {
    let steps = prop::collection::vec(step(), 1..6);
    (
        steps,
        any::<prop::sample::Index>(),
        prop::bool::weighted(0.2),
    )
}

proptest! {
    /// State, answers and failures; what only reads is answered alike without the log.
    #[test]
    fn all_or_nothing(txns in prop::collection::vec(drawn(), 1..30)) {
        let (mut fsm, mut model) = (Fsm::new(), Model::default());
        for (index, (steps, place, lock)) in (1u64..).zip(txns) {
            if lock && !model.kvs.is_empty() {
                let at = place.index(model.kvs.len());
                let (key, entry) = model.kvs.iter_mut().nth(at).expect("within");
                (entry.lock, entry.session) = (3, HOLDER.to_vec());
                hold(&mut fsm, key, 3);
            }
            let mut trial = model.clone();
            let (mut ops, mut rows, mut failed) = (Vec::new(), Vec::new(), Vec::new());
            for (at, step) in (0u32..).zip(&steps) {
                let op = step.op(&trial);
                match apply(&mut trial, index, &op) {
                    Some(answer) => rows.extend(answer),
                    None => failed.push(at),
                }
                ops.push(op);
            }
            let outcome = carry_out(&mut fsm, &ops);
            let named: Vec<u32> = outcome.errors.iter().map(|error| error.op).collect();
            prop_assert_eq!(&named, &failed);
            match failed.is_empty() {
                true => model = trial,
                false => rows.clear(),
            }
            prop_assert_eq!(outcome.to_wire().rows, rows);
            let ops = TxnOps::new(&ops);
            if ops.reads_only() {
                prop_assert_eq!(read_only(fsm.store().tables(), &ops), outcome);
            }
            agrees(&fsm, &model);
        }
    }
}
