//! Finds the errors of a transaction before it changes many rows.
//!
//! A transaction that fails can be repeated at will, so it must not cost what it would have changed. Before the
//! operation that takes it past [`UNDONE_WORK_MAX`], its remaining operations get a dry run. That runs the same code,
//! and leaves out the changes that no later operation can observe:
//!
//! | change | in a dry run |
//! |---|---|
//! | a recursive delete | cuts the keys out of a copy of their tree, which has no indexes |
//! | the end of a session | releases only the keys that later operations read |
//! | the deletion of a node, service or check | is skipped, unless a later operation depends on that node |
//! | a critical check | ends no sessions, with the same exception |
//! | a change of a node or of its check | does not raise the indexes of many services |
//!
//! Invariant: a dry run finds exactly the errors of the real one, so no outcome depends on whether there was one.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use curia_state::{
    RecordRow, Tables, Txn,
    index::{Arg, Key},
    records::Session,
    schema::{KVS_SESSION, Kvs, SESSIONS_NODE},
};
use wire::{Index, KvVerb, TxnOp, TxnOps, TxnVerb};

use crate::{
    catalog::{CatalogVerb, checks, delete_cas_holds, nodes, services},
    sessions::{self, delays, expect_valid_query, locks},
    txn::{self, OpError, Row, TxnOutcome},
    txn_catalog::{self, KvOp, MixedOp},
};

/// The [work](curia_state::work) on rows that it does not name which a transaction may do without a dry run.
const UNDONE_WORK_MAX: usize = 1024;
/// The work of releasing a lock, or of raising an instance's indexes. Deleting a key is one unit.
const LOCK_WORK: usize = 4;
/// The work of deleting an instance, a check or a session.
const RECORD_WORK: usize = 16;
/// Up to this many instances on a node, raising their indexes costs less than a dry run.
const FEW_INSTANCES_MAX: usize = 64;

const DELETE_TREE: TxnVerb = TxnVerb::Kv(KvVerb::DeleteTree);
const LOCK: TxnVerb = TxnVerb::Kv(KvVerb::Lock);

/// Decides when one transaction gets its dry run.
pub(crate) struct DryRun {
    /// The work that is left before it; `None` after it.
    work_left: Option<usize>,
}

impl Default for DryRun {
    fn default() -> Self {
        let work_left = Some(UNDONE_WORK_MAX);
        Self { work_left }
    }
}

impl DryRun {
    fn is_due(&mut self, work: impl FnOnce() -> usize) -> bool {
        let Some(left) = self.work_left else {
            return false;
        };
        self.work_left = left.checked_sub(work());
        self.work_left.is_none()
    }

    /// Before the recursive delete `op`, at position `at` of a KV transaction: its outcome, if it is found to fail.
    #[inline(never)]
    pub(crate) fn kv_failure(
        &mut self,
        txn: &mut Txn<'_>,
        index: Index,
        ops: &TxnOps<'_>,
        (at, op): (usize, &TxnOp<'_>),
        so_far: &TxnOutcome,
    ) -> Option<TxnOutcome> {
        if !self.is_due(|| txn.tables().kvs.view().count_prefix(op.key)) {
            return None;
        }
        let mut outcome = so_far.clone();
        let mut scratch = Vec::new();
        txn.dry_run(|txn| {
            for (at, op) in ops.iter().enumerate().skip(at) {
                let done = txn::carry_out(txn, index, at, &op, &mut scratch, &mut outcome);
                outcome.note(at, done);
            }
        });
        (!outcome.errors.is_empty()).then_some(outcome)
    }

    /// The same before any operation of a mixed transaction. The sessions that the changes from position `unreleased`
    /// on have ended still hold their keys.
    pub(crate) fn mixed_failure(
        &mut self,
        txn: &mut Txn<'_>,
        index: Index,
        ops: &[MixedOp],
        at: usize,
        unreleased: usize,
        so_far: &TxnOutcome,
    ) -> Option<TxnOutcome> {
        if !self.is_due(|| work_of(txn, &ops[at], unreleased)) {
            return None;
        }
        let mut releases = Releases::new(&ops[at..], index, unreleased)?;
        let observers = NodeObservers::of(txn.tables(), ops, at);
        let mut outcome = so_far.clone();
        let mut scratch = Vec::new();
        txn.dry_run(|txn| {
            for (at, op) in ops.iter().enumerate().skip(at) {
                if let MixedOp::Kv(op) = op {
                    releases.before(txn, op, &outcome)?;
                }
                // The end of a session would change the result of a check that follows it.
                if let MixedOp::Check {
                    verb: verb @ (CatalogVerb::Set | CatalogVerb::Cas),
                    check,
                } = op
                    && !check.is_session_check()
                    && !observers.follow(&check.node, at)
                {
                    let done = checks::operate(txn, index, *verb, check, false)
                        .map_err(OpError::from)
                        .and_then(|row| row.map_or(Ok(()), |row| outcome.push(Row::Check(row))));
                    outcome.note(at, done);
                } else if deletes_on(txn.tables(), op).is_none_or(|node| observers.follow(node, at))
                {
                    let done = txn_catalog::attempt(txn, index, at, op, &mut scratch, &mut outcome);
                    outcome.note(at, done);
                }
            }
            Some(())
        })?;
        (!outcome.errors.is_empty()).then_some(outcome)
    }
}

/// An upper bound of the work of an operation on rows that it does not name. Counting stops beyond [`UNDONE_WORK_MAX`].
fn work_of(txn: &Txn<'_>, op: &MixedOp, unreleased: usize) -> usize {
    let tables = txn.tables();
    let mut work = 0;
    let mut add = |units: usize| {
        work += units;
        work <= UNDONE_WORK_MAX
    };
    if let MixedOp::Kv(op) = op {
        for session in locks::ended(txn, unreleased) {
            let id = session.id.as_bytes();
            expect_valid_query(tables.kvs.find(&KVS_SESSION, id, |_| add(LOCK_WORK)));
        }
        if op.verb == DELETE_TREE {
            add(tables.kvs.view().count_prefix(&op.key));
        }
    } else if let Some(node) = deletes_on(tables, op) {
        let key = key_of(node);
        add(RECORD_WORK * tables.services.view().count_prefix(key.as_bytes()));
        add(RECORD_WORK * tables.checks.view().count_prefix(key.as_bytes()));
        let query = [Arg::Text(node)];
        expect_valid_query((tables.sessions).find(&SESSIONS_NODE, &query, |_| add(RECORD_WORK)));
    } else if let Some((node, may_end_sessions)) = writes_on(op) {
        let instances = tables.services.view().count_prefix(key_of(node).as_bytes());
        if instances > FEW_INSTANCES_MAX
            && !matches!(op, MixedOp::Check { check, .. } if !check.service_id.is_empty())
        {
            add(LOCK_WORK * instances);
        }
        if may_end_sessions {
            let query = [Arg::Text(node)];
            expect_valid_query(
                (tables.sessions).find(&SESSIONS_NODE, &query, |_| add(RECORD_WORK)),
            );
        }
    }
    work
}

/// The node of an operation that writes a node or a check, and whether that check may be critical.
fn writes_on(op: &MixedOp) -> Option<(&str, bool)> {
    use CatalogVerb::{Cas, Set};
    match op {
        MixedOp::Node {
            verb: Set | Cas,
            node,
        } => Some((&node.node, false)),
        MixedOp::Check {
            verb: Set | Cas,
            check,
        } => Some((&check.node, check.status != "passing")),
        _ => None,
    }
}

/// The node of an operation that is certain to delete a record. Such an operation has neither an error nor a result.
fn deletes_on<'a>(tables: &Tables, op: &'a MixedOp) -> Option<&'a str> {
    use CatalogVerb::{Delete, DeleteCas};
    let (verb, node, expected, held) = match op {
        MixedOp::Node {
            verb: verb @ (Delete | DeleteCas),
            node,
        } => {
            let held = nodes::get(tables, &node.node)?;
            (verb, &node.node, node.modify_index, held.modify_index)
        }
        MixedOp::Service {
            verb: verb @ (Delete | DeleteCas),
            service,
        } => {
            let held = services::get(tables, &service.node, &service.id)?;
            (verb, &service.node, service.modify_index, held.modify_index)
        }
        MixedOp::Check {
            verb: verb @ (Delete | DeleteCas),
            check,
        } => {
            let held = checks::get(tables, &check.node, &check.check_id)?;
            (verb, &check.node, check.modify_index, held.modify_index)
        }
        _ => return None,
    };
    (*verb == Delete || delete_cas_holds(expected, Some(held))).then_some(node.as_str())
}

fn key_of(node: &str) -> Key {
    let mut key = Key::default();
    key.lower(node);
    key
}

/// The last operation that may depend on the records and sessions of each node. A deletion affects only its own node.
#[derive(Default)]
struct NodeObservers {
    by_node: BTreeMap<Key, usize>,
    /// The last one that may depend on any node.
    of_all: usize,
}

impl NodeObservers {
    /// Those among the operations from position `first` on.
    fn of(tables: &Tables, ops: &[MixedOp], first: usize) -> Self {
        let mut this = Self::default();
        let mut note = |node: &str, at: usize| {
            let last = this.by_node.entry(key_of(node)).or_default();
            *last = at.max(*last);
        };
        let session = |id: &[u8]| sessions::get(tables, std::str::from_utf8(id).ok()?);
        for (at, op) in ops.iter().enumerate().skip(first) {
            match op {
                MixedOp::Kv(op) if op.verb.takes_prefix() && op.verb != DELETE_TREE => {
                    this.of_all = at
                }
                MixedOp::Kv(op) => {
                    if let Some(holder) =
                        tables.kvs.get(&op.key).and_then(|it| session(it.session()))
                    {
                        note(&holder.node, at);
                    }
                    // Any later operation may read the key that this one locks.
                    if let Some(named) = session(&op.session) {
                        note(&named.node, usize::MAX);
                    }
                }
                MixedOp::Node { node, verb } => {
                    if let Some(owner) = nodes::by_id(tables, &node.id) {
                        note(&owner.node, at);
                    }
                    // Any later operation may name the id that this one sets.
                    let writes = matches!(verb, CatalogVerb::Set | CatalogVerb::Cas);
                    note(&node.node, if writes { usize::MAX } else { at });
                }
                MixedOp::Service { service, .. } => note(&service.node, at),
                MixedOp::Check { check, .. } => note(&check.node, at),
            }
        }
        this
    }

    /// Whether any comes after position `at`.
    fn follow(&self, node: &str, at: usize) -> bool {
        self.of_all > at
            || self
                .by_node
                .get(&key_of(node))
                .is_some_and(|last| *last > at)
    }
}

/// Releases the keys of ended sessions just before they are read.
struct Releases<'a> {
    index: Index,
    /// The changes that were searched for ended sessions.
    searched: usize,
    /// By id.
    ended: BTreeMap<Vec<u8>, RecordRow<Session>>,
    /// The keys that operations lock, and that may have a holder.
    locked: Vec<&'a [u8]>,
}

impl<'a> Releases<'a> {
    /// `None` if an operation could observe the order of the releases.
    fn new(ops: &'a [MixedOp], index: Index, searched: usize) -> Option<Self> {
        let locked = Vec::from_iter(ops.iter().filter_map(|op| match op {
            MixedOp::Kv(op) if op.verb == LOCK => Some(&op.key[..]),
            _ => None,
        }));
        (!locked.iter().any(|key| delays::looks_shared(key))).then_some(Self {
            index,
            searched,
            ended: BTreeMap::new(),
            locked,
        })
    }

    /// Releases what `op` reads. `None` if that is not known, or if an ended session can still lock, which only a faulty
    /// peer brings about.
    fn before(&mut self, txn: &mut Txn<'_>, op: &'a KvOp, outcome: &TxnOutcome) -> Option<()> {
        for session in locks::ended(txn, self.searched) {
            if sessions::holder_id(txn.tables(), &session.id).is_some() {
                return None;
            }
            self.ended.insert(session.id.clone().into(), session);
        }
        self.searched = txn.changes().len();
        self.release(txn, &op.key);
        match op.verb {
            LOCK => self.locked.push(&op.key),
            // A lock-delay outlasts its key.
            DELETE_TREE => {
                let deleted = self.locked.extract_if(.., |key| key.starts_with(&op.key));
                for key in Vec::from_iter(deleted) {
                    self.release(txn, key);
                }
            }
            TxnVerb::GetTree => {
                let mut rows = txn.tables().kvs.view().prefix(&op.key);
                let mut bytes = 0;
                while outcome.has_room_for(bytes)
                    && let Some(row) = rows.take(1).first()
                {
                    self.release(txn, row.key());
                    bytes += txn
                        .get::<Kvs>(row.key())
                        .map_or(0, |it| it.as_ref().wire_bytes());
                }
            }
            // Each release may change which keys it reads.
            verb if verb.takes_prefix() && !self.ended.is_empty() => return None,
            _ => {}
        }
        Some(())
    }

    fn release(&self, txn: &mut Txn<'_>, key: &[u8]) {
        if let Some(row) = txn.get::<Kvs>(key).cloned()
            && let Some(session) = self.ended.get(row.session())
        {
            locks::release(txn, self.index, session, &row, &mut Vec::new());
            delays::Delayer::default().delay(txn, session, key);
        }
    }
}
