//! Rewrites the reads of a transaction so that they touch only keys that its token may read.
//!
//! Filtering the result is not enough: a hidden row would still fill a limit, make the result too large, or keep a
//! `get` from failing. The state machine knows no tokens, so the ranges that the rules allow go into the command.

use bytes::Bytes;
use curia_acl::{Access, Resource};
use curia_fsm::{
    records::RecordOp,
    txn_catalog::{KvOp, MixedOp, MixedTxn},
};
use curia_query::txn::{errors_of, failed, is_failure};
use curia_state::{Feature, tree::prefix_successor};
use wire::{
    Command, Failure, KeyRange, KeyRead, TxnError, TxnOp, TxnOps, TxnVerb,
    limits::{COMMAND_BYTES_MAX, TXN_OPS_MAX},
    verb::{Permission, Target},
};

use super::{
    denied_op,
    filter::{AclFilter, Filtered},
    principal::Principal,
};
use crate::{ClusterView, txn_answer::TxnAnswer};

/// Most key rules that are turned into ranges for one transaction, which bounds its time.
const RULES_MAX: usize = 16 * 1024;
/// More than an encoded read has beside its key and its bounds, bytes.
const READ_BYTES: usize = 192;

/// A transaction from which ACLs may hide keys, in the form that is run.
#[derive(Clone, Debug, PartialEq)]
pub struct Narrowed {
    txn: MixedTxn,
    /// For each operation that was given, the number of those that replace it.
    counts: Vec<usize>,
}

/// `None` if the transaction reads no hidden key. The error is that of an operation which cannot be narrowed.
type Outcome = Result<Option<Box<Narrowed>>, TxnError>;

impl Narrowed {
    /// Narrows a transaction on keys.
    #[inline]
    pub fn of_keys(cluster: &impl ClusterView, principal: &Principal, ops: &TxnOps<'_>) -> Outcome {
        if principal.is_anyone() || !ops.keys().any(|(verb, key)| hides(principal, verb, key)) {
            return Ok(None);
        }
        let bytes = Command::Txn(*ops).encode().len();
        let ops = ops.iter().map(|op| MixedOp::Kv(KvOp::from(&op))).collect();
        Narrower::new(cluster.feature_level(), principal, MixedTxn { ops }, bytes).run()
    }

    /// Narrows a transaction that may have catalog operations.
    pub fn of_mixed(cluster: &impl ClusterView, principal: &Principal, txn: &MixedTxn) -> Outcome {
        let is_affected =
            |op: &MixedOp| matches!(op, MixedOp::Kv(op) if hides(principal, op.verb, &op.key));
        if !txn.ops.iter().any(is_affected) {
            return Ok(None);
        }
        let bytes = RecordOp::Txn(txn.clone()).encode().len();
        Narrower::new(cluster.feature_level(), principal, txn.clone(), bytes).run()
    }

    /// Whether no operation is left, so that the transaction belongs to shard 0.
    pub fn is_empty(&self) -> bool {
        self.txn.ops.is_empty()
    }

    /// The command for [`Self::of_keys`].
    pub fn key_command(&self) -> Bytes {
        let ops = self.txn.ops.iter().filter_map(|op| match op {
            MixedOp::Kv(op) => Some(op.op()),
            _ => None,
        });
        Command::Txn(TxnOps::new(&Vec::from_iter(ops))).encode()
    }

    /// The transaction for [`Self::of_mixed`].
    pub fn mixed(&self) -> MixedTxn {
        self.txn.clone()
    }

    /// Makes a result that of the operations that were given. Returns whether the response says that it is filtered.
    pub fn finish(&self, principal: &Principal, result: &mut TxnAnswer) -> bool {
        result.retain(|key| principal.may(Resource::Key, key, Access::Read));
        self.renumber_errors(&mut result.errors);
        if result.errors.is_empty() {
            result.join_row_counts(&self.counts);
        }
        principal.reports_filtering()
    }

    fn renumber_document(&self, document: Bytes) -> Bytes {
        if !is_failure(&document) {
            return document;
        }
        let Some(mut errors) = errors_of(&document) else {
            return document;
        };
        self.renumber_errors(&mut errors);
        failed(&errors).into()
    }

    fn renumber_errors(&self, errors: &mut Vec<TxnError>) {
        let given = self.counts.iter().zip(0..);
        let given = Vec::from_iter(given.flat_map(|(count, op)| std::iter::repeat_n(op, *count)));
        for error in errors.iter_mut() {
            error.op = given.get(error.op as usize).copied().unwrap_or(error.op);
        }
        errors.dedup_by_key(|error| error.op);
    }
}

/// What the caller may see of the result of a transaction with catalog operations, and whether the response says that it
/// is filtered.
pub fn filter_results(
    principal: &Principal,
    narrowed: Option<&Narrowed>,
    document: Bytes,
) -> Result<Filtered, Failure> {
    let mut seen = AclFilter::Results.apply_acls(principal, document)?;
    if let Some(narrowed) = narrowed {
        seen.json = narrowed.renumber_document(seen.json);
        seen.filtered = true;
    }
    seen.filtered &= principal.reports_filtering();
    Ok(seen)
}

/// Whether the rules may hide a row from an operation.
fn hides(principal: &Principal, verb: TxnVerb, key: &[u8]) -> bool {
    let spec = verb.spec();
    spec.permission == Permission::Filtered
        && match spec.target {
            Target::Key => !principal.may(Resource::Key, key, Access::Read),
            Target::Prefix => !principal.may_read_prefix(key),
        }
}

/// A transaction while it is narrowed.
struct Narrower<'a> {
    principal: &'a Principal,
    given: MixedTxn,
    has_ranges: bool,
    reads_only: bool,
    /// The operations, bytes and rules that it has taken so far.
    ops: usize,
    bytes: usize,
    rules: usize,
}

impl<'a> Narrower<'a> {
    fn new(feature_level: u32, principal: &'a Principal, given: MixedTxn, bytes: usize) -> Self {
        Self {
            principal,
            has_ranges: Feature::KeyVerbs.is_on(feature_level),
            reads_only: given.reads_only(),
            ops: given.ops.len(),
            bytes,
            rules: 0,
            given,
        }
    }

    #[cold]
    fn run(mut self) -> Outcome {
        let mut ops = Vec::new();
        let mut counts = Vec::new();
        let mut is_filtered = false;
        for (op, at) in std::mem::take(&mut self.given.ops).into_iter().zip(0..) {
            let reads = match &op {
                MixedOp::Kv(op) => self.narrow(op.op()).map_err(|what| denied_op(at, what))?,
                _ => None,
            };
            counts.push(reads.as_ref().map_or(1, Vec::len));
            is_filtered |= reads.is_some();
            match reads {
                Some(reads) => ops.extend(reads.into_iter().map(MixedOp::Kv)),
                None => ops.push(op),
            }
        }
        let txn = MixedTxn { ops };
        Ok(is_filtered.then(|| Box::new(Narrowed { txn, counts })))
    }

    /// The reads that replace an operation; `None` if nothing is hidden from it.
    fn narrow(&mut self, op: TxnOp<'_>) -> Result<Option<Vec<KvOp>>, String> {
        if !hides(self.principal, op.verb, op.key) {
            return Ok(None);
        }
        match op.verb.spec().target {
            Target::Key if self.reads_only || op.verb == TxnVerb::GetOrEmpty => {
                Ok(Some(Vec::new()))
            }
            // The writes depend on the key's existence.
            Target::Key => Err(self.denial(op.key)),
            Target::Prefix if self.has_ranges => self.narrow_range(op),
            // A cluster that holds its feature level may lack ranges, so only the result is filtered.
            Target::Prefix => Ok(Some(vec![KvOp::from(&op)])),
        }
    }

    fn narrow_range(&mut self, op: TxnOp<'_>) -> Result<Option<Vec<KvOp>>, String> {
        self.rules += self.principal.key_rules_within(op.key).count();
        self.check_size(op.key)?;
        let asked = op.args.range();
        let successor = prefix_successor(op.key);
        let start = asked.start.max(op.key);
        let end = earlier_end(asked.end, successor.as_deref().unwrap_or_default());
        let readable = self.principal.readable_ranges(op.key);
        let parts = readable.iter().map(|range| KeyRange {
            start: start.max(&range.from),
            end: earlier_end(end, range.to.as_deref().unwrap_or_default()),
            ..asked
        });
        let mut parts = Vec::from_iter(parts.filter(|part| has_keys(part.start, part.end)));
        let is_whole = |part: &KeyRange<'_>| (part.start, part.end) == (start, end);
        if !has_keys(start, end) || parts.iter().any(is_whole) {
            return Ok(None);
        }
        if asked.limit > 0 {
            return Err(format!(
                "{}: a range with a limit needs it on all its keys; narrow the range, or list it outside a transaction",
                self.denial(op.key)
            ));
        }
        if parts.is_empty() {
            // A range without keys keeps the transaction in its shard.
            parts.push(KeyRange {
                end: b"\0",
                ..KeyRange::default()
            });
        }
        if asked.reverse {
            parts.reverse();
        }
        let bytes = |part: &KeyRange<'_>| op.key.len() + part.start.len() + part.end.len();
        self.bytes += parts.len() * READ_BYTES + parts.iter().map(bytes).sum::<usize>();
        self.ops += parts.len() - 1;
        self.check_size(op.key)?;
        let prefix = op.key;
        let read = |range| KvOp::from(&TxnOp::from(KeyRead::GetRange { prefix, range }));
        Ok(Some(parts.into_iter().map(read).collect()))
    }

    fn check_size(&self, prefix: &[u8]) -> Result<(), String> {
        if self.ops <= TXN_OPS_MAX && self.bytes <= COMMAND_BYTES_MAX && self.rules <= RULES_MAX {
            return Ok(());
        }
        Err(format!(
            "{}: its rules divide the prefix into more ranges than a transaction holds; list it outside a transaction",
            self.denial(prefix)
        ))
    }

    fn denial(&self, key: &[u8]) -> String {
        self.principal.lacks(Resource::Key, key, Access::Read)
    }
}

/// An empty end is none.
fn earlier_end<'a>(one: &'a [u8], other: &'a [u8]) -> &'a [u8] {
    if one.is_empty() || other.is_empty() {
        return one.max(other);
    }
    one.min(other)
}

fn has_keys(start: &[u8], end: &[u8]) -> bool {
    end.is_empty() || start < end
}
