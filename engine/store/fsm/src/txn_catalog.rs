//! Applies transactions that operate on nodes, services or checks as well as keys.
//!
//! The semantics are those of KV transactions (`crate::txn`): the operations run in order at one
//! index and see each other's effects, and a failure rolls all of them back and reports every failure.
//! It is a separate command because its operations are records; its KV operations run the same code.

use curia_state::{
    Tables, Txn, locality,
    records::{Check, Node, Service},
};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error};
use wire::{Index, TxnArgs, TxnOp, TxnVerb, limits, verb::VerbSet};

pub use crate::txn_args::KvArgs;
use crate::{
    Feature, catalog,
    catalog::CatalogVerb,
    command::{Described, Properties, Sender, growth::Growth},
    dry_run::DryRun,
    observers::Flush,
    sessions::locks::release_ended,
    txn,
    txn::{OpError, Row, TxnOutcome},
    txn_args,
};

/// A transaction. Consul: `structs.TxnRequest`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
pub struct MixedTxn {
    /// The operations, at most [`limits::TXN_OPS_MAX`].
    #[serde(
        serialize_with = "curia_state::msgpack::list",
        deserialize_with = "at_most"
    )]
    pub ops: Vec<MixedOp>,
}

fn at_most<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<MixedOp>, D::Error> {
    let ops = Vec::<MixedOp>::deserialize(deserializer)?;
    match ops.len() {
        0..=limits::TXN_OPS_MAX => Ok(ops),
        more => Err(D::Error::custom(format!(
            "{more} operations are over the limit of {}",
            limits::TXN_OPS_MAX
        ))),
    }
}

/// One operation.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum MixedOp {
    /// On a key.
    #[serde(rename = "KV")]
    Kv(KvOp),
    /// On a node.
    Node {
        /// What to do.
        verb: CatalogVerb,
        /// The node; its modify index is what a cas expects.
        node: Box<Node>,
    },
    /// On a service.
    Service {
        /// What to do.
        verb: CatalogVerb,
        /// The service, with its node; its modify index is what a cas expects.
        service: Box<Service>,
    },
    /// On a check.
    Check {
        /// What to do.
        verb: CatalogVerb,
        /// The check, with its node; its modify index is what a cas expects.
        check: Box<Check>,
    },
}

/// An operation on a key; see [`TxnOp`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
pub struct KvOp {
    /// What to do.
    #[serde(serialize_with = "verb_number", deserialize_with = "verb_of_number")]
    pub verb: TxnVerb,
    /// The key, or the prefix.
    #[serde(with = "serde_bytes")]
    pub key: Vec<u8>,
    /// The value that is written.
    #[serde(with = "serde_bytes")]
    pub value: Vec<u8>,
    /// Opaque flags set by the client.
    pub flags: u64,
    /// The expected modify index of a cas or a check.
    pub index: u64,
    /// Session of a lock, an unlock or a check.
    #[serde(with = "serde_bytes")]
    pub session: Vec<u8>,
    /// The further arguments of a verb that [has some](TxnVerb::has_args).
    #[serde(
        default,
        skip_serializing_if = "Option::is_none",
        deserialize_with = "txn_args::present"
    )]
    pub args: Option<Box<KvArgs>>,
}

impl From<&TxnOp<'_>> for KvOp {
    fn from(op: &TxnOp<'_>) -> Self {
        Self {
            verb: op.verb,
            key: op.key.to_vec(),
            value: op.value.to_vec(),
            flags: op.flags,
            index: op.index,
            session: op.session.to_vec(),
            args: KvArgs::of(op.args),
        }
    }
}

fn verb_number<S: Serializer>(verb: &TxnVerb, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_u8(verb.number())
}

fn verb_of_number<'de, D: Deserializer<'de>>(deserializer: D) -> Result<TxnVerb, D::Error> {
    let number = u8::deserialize(deserializer)?;
    TxnVerb::from_number(number).ok_or_else(|| D::Error::custom(format!("unknown verb {number}")))
}

impl KvOp {
    /// The operation, borrowed.
    pub fn op(&self) -> TxnOp<'_> {
        TxnOp {
            verb: self.verb,
            key: &self.key,
            value: &self.value,
            flags: self.flags,
            index: self.index,
            session: &self.session,
            args: self.args.as_deref().map_or(TxnArgs::None, KvArgs::borrowed),
        }
    }

    /// The verbs that a build must know to decode the operation.
    fn verb_set(&self) -> VerbSet {
        let set = self.verb.spec().set;
        match self.args {
            Some(_) => set.max(VerbSet::KeyVerbs),
            None => set,
        }
    }
}

impl MixedOp {
    /// Whether the operation is read-only.
    pub fn reads(&self) -> bool {
        match self {
            Self::Kv(op) => op.verb.reads(),
            Self::Node { verb, .. } | Self::Service { verb, .. } | Self::Check { verb, .. } => {
                *verb == CatalogVerb::Get
            }
        }
    }
}

impl MixedTxn {
    /// Whether all operations are read-only.
    pub fn reads_only(&self) -> bool {
        self.ops.iter().all(MixedOp::reads)
    }
}

impl Described for MixedTxn {
    const PROPERTIES: Properties<Self> = Properties {
        feature: |txn| {
            let sets = txn.ops.iter().filter_map(|op| match op {
                MixedOp::Kv(op) => Some(op.verb_set()),
                _ => None,
            });
            if let Some(feature) = txn::feature_of(sets) {
                return Some(feature);
            }
            let is_located = txn.ops.iter().any(|op| match op {
                MixedOp::Node { node, .. } => locality::is_in(&node.meta),
                MixedOp::Service { service, .. } => locality::is_in(&service.meta),
                MixedOp::Kv(_) | MixedOp::Check { .. } => false,
            });
            is_located.then_some(Feature::Locality)
        },
        sender: |_| Sender::Client,
        growth: |_, _| Growth::Grows,
        need: |txn, classifier| classifier.transaction(&txn.ops),
        expansion: |txn, estimate| txn.ops.iter().for_each(|op| estimate.txn_op(op)),
    };
}

/// Applies a transaction atomically at `index`.
pub(crate) fn apply(
    txn: &mut Txn<'_>,
    index: Index,
    ops: &MixedTxn,
    flush: Flush<'_>,
    mut dry_run: DryRun,
) -> TxnOutcome {
    let (before, mut unreleased) = (txn.savepoint(), txn.changes().len());
    let mut outcome = TxnOutcome::as_json();
    let mut scratch = Vec::new();
    for (at, op) in ops.ops.iter().enumerate() {
        if let Some(failed) = dry_run.mixed_failure(txn, index, &ops.ops, at, unreleased, &outcome)
        {
            outcome = failed;
            break;
        }
        if let MixedOp::Kv(_) = op {
            // It must find the keys of the sessions that earlier operations have ended.
            release_ended(txn, index, unreleased, &mut |_| ());
            unreleased = txn.changes().len();
        }
        let done = attempt(txn, index, at, op, &mut scratch, &mut outcome);
        outcome.note(at, done);
    }
    match outcome.errors.is_empty() {
        true => release_ended(txn, index, unreleased, flush),
        false => txn.rollback_to(before),
    }
    outcome.finish()
}

/// Evaluates a read-only transaction on the current state.
pub fn read_only(tables: &Tables, ops: &MixedTxn) -> TxnOutcome {
    let mut outcome = TxnOutcome::as_json();
    for (at, op) in ops.ops.iter().enumerate() {
        let done = read(tables, op, &mut outcome);
        outcome.note(at, done);
    }
    outcome.finish()
}

fn read(tables: &Tables, op: &MixedOp, outcome: &mut TxnOutcome) -> Result<(), OpError> {
    let row = match op {
        MixedOp::Kv(op) => return txn::evaluate(tables, &op.op(), outcome),
        MixedOp::Node { node, .. } => Row::Node(catalog::find_node(tables, node)?),
        MixedOp::Service { service, .. } => Row::Service(catalog::find_service(tables, service)?),
        MixedOp::Check { check, .. } => Row::Check(catalog::find_check(tables, check)?),
    };
    outcome.push(row)
}

/// Applies one operation. One that fails may have made some changes, which are rolled back.
pub(crate) fn attempt(
    txn: &mut Txn<'_>,
    index: Index,
    at: usize,
    op: &MixedOp,
    scratch: &mut Vec<u8>,
    outcome: &mut TxnOutcome,
) -> Result<(), OpError> {
    let before = txn.savepoint();
    carry_out(txn, index, at, op, scratch, outcome).inspect_err(|_| txn.rollback_to(before))
}

fn carry_out(
    txn: &mut Txn<'_>,
    index: Index,
    at: usize,
    op: &MixedOp,
    scratch: &mut Vec<u8>,
    outcome: &mut TxnOutcome,
) -> Result<(), OpError> {
    let row = match op {
        MixedOp::Kv(op) => return txn::carry_out(txn, index, at, &op.op(), scratch, outcome),
        MixedOp::Node { verb, node } => catalog::node_op(txn, index, *verb, node)?.map(Row::Node),
        MixedOp::Service { verb, service } => {
            catalog::service_op(txn, index, *verb, service)?.map(Row::Service)
        }
        MixedOp::Check { verb, check } => {
            catalog::check_op(txn, index, *verb, check)?.map(Row::Check)
        }
    };
    row.map_or(Ok(()), |row| outcome.push(row))
}

#[cfg(test)]
mod tests {
    use curia_state::records::Weights;
    use wire::{KvVerb, Term};

    use super::*;
    use crate::{Fsm, Outcome, records::RecordOp};

    fn run(fsm: &mut Fsm, ops: Vec<MixedOp>) -> TxnOutcome {
        let index = Index(fsm.applied().0.0 + 1);
        let bytes = RecordOp::Txn(MixedTxn { ops }).encode();
        let mut outcomes = Vec::new();
        fsm.apply_run(&[(index, Term(1), bytes)], &mut outcomes)
            .expect("a known command");
        match outcomes.remove(0) {
            Outcome::Mixed(outcome) => *outcome,
            other => panic!("no transaction: {other:?}"),
        }
    }

    fn node(verb: CatalogVerb, name: &str, modify_index: u64) -> MixedOp {
        let node = Box::new(Node {
            node: name.into(),
            address: "10.0.0.1".into(),
            modify_index,
            ..Node::default()
        });
        MixedOp::Node { verb, node }
    }

    fn service(verb: CatalogVerb, on: &str, id: &str) -> MixedOp {
        let service = Box::new(Service {
            node: on.into(),
            id: id.into(),
            service: id.into(),
            weights: Weights::default(),
            ..Service::default()
        });
        MixedOp::Service { verb, service }
    }

    fn set(key: &str) -> MixedOp {
        MixedOp::Kv(KvOp {
            verb: TxnVerb::Kv(KvVerb::Set),
            key: key.into(),
            value: b"v".to_vec(),
            flags: 0,
            index: 0,
            session: Vec::new(),
            args: None,
        })
    }

    #[test]
    fn keys_and_the_catalog_change_together_or_not_at_all() {
        let mut fsm = Fsm::new();
        let done = run(
            &mut fsm,
            vec![
                node(CatalogVerb::Set, "n", 0),
                service(CatalogVerb::Set, "n", "web"),
                set("k"),
            ],
        );
        assert_eq!((done.errors.len(), done.rows().len()), (0, 3));
        let digest = fsm.digest();
        let failed = run(
            &mut fsm,
            vec![
                set("other"),
                node(CatalogVerb::Cas, "n", 9),
                service(CatalogVerb::Set, "missing", "web"),
                service(CatalogVerb::Delete, "n", "web"),
                service(CatalogVerb::Get, "n", "web"),
            ],
        );
        let errors: Vec<_> = failed.errors.iter().map(|e| (e.op, &*e.what)).collect();
        assert_eq!(
            errors,
            [
                (1, "failed to set node \"n\", index is stale"),
                (2, "Missing node registration"),
                (4, "service \"web\" on node \"n\" doesn't exist"),
            ]
        );
        assert!(failed.rows().is_empty());
        assert_eq!(fsm.digest(), digest, "nothing changed");
        // What only reads is answered alike with and without the log.
        let reads = vec![
            node(CatalogVerb::Get, "n", 0),
            service(CatalogVerb::Get, "n", "web"),
            service(CatalogVerb::Get, "n", "gone"),
        ];
        let ops = MixedTxn { ops: reads.clone() };
        assert!(ops.reads_only());
        let read = read_only(fsm.store().tables(), &ops);
        assert_eq!(read.errors, run(&mut fsm, reads).errors);
        assert_eq!(
            read.errors[0].what,
            "service \"gone\" on node \"n\" doesn't exist"
        );
    }

    /// The answer travels in one frame, and control characters take six times their room in JSON.
    #[test]
    fn an_answer_that_a_frame_might_not_hold_is_an_error() {
        let mut fsm = Fsm::new();
        let key = "\u{1}".repeat(limits::KEY_BYTES_MAX - 4);
        let sets: Vec<_> = (0..100).map(|n| set(&format!("{key}{n:04}"))).collect();
        for some in sets.chunks(20) {
            assert_eq!(run(&mut fsm, some.to_vec()).errors, []);
        }
        let tree = MixedOp::Kv(KvOp {
            verb: TxnVerb::GetTree,
            key: b"\x01".to_vec(),
            value: Vec::new(),
            flags: 0,
            index: 0,
            session: Vec::new(),
            args: None,
        });
        let all = run(&mut fsm, vec![tree]);
        assert!(all.errors[0].what.contains("over the limit"), "{all:?}");
        let most = limits::TXN_ROWS_BYTES_MAX + JSON_OF_ERRORS_AND_NAMES;
        assert!(most < limits::FRAME_BYTES_MAX);
    }

    /// Field names, quotes and brackets of `TXN_OPS_MAX` rows with empty fields, generously.
    const JSON_OF_ERRORS_AND_NAMES: usize = 1024 * 1024;

    #[test]
    fn more_than_txn_ops_max_and_longer_keys_than_key_bytes_max_are_refused() {
        let read = |count: usize| {
            let ops = vec![node(CatalogVerb::Get, "n", 0); count];
            let bytes = RecordOp::Txn(MixedTxn { ops }).encode();
            crate::records::check(&bytes)
        };
        assert_eq!(read(limits::TXN_OPS_MAX), Ok(()));
        let error = read(limits::TXN_OPS_MAX + 1).unwrap_err().to_string();
        assert!(
            error.contains("1025 operations are over the limit of 1024"),
            "{error}"
        );
        let mut fsm = Fsm::new();
        let longest = "k".repeat(limits::KEY_BYTES_MAX);
        assert_eq!(run(&mut fsm, vec![set(&longest)]).errors, []);
        let longer = run(&mut fsm, vec![set(&(longest + "k"))]);
        assert!(longer.errors[0].what.contains("is over the limit"));
    }
}
