//! Applies KV transactions and builds their results.
//!
//! The operations run in order at one index and see each other's effects. If any fails, all are rolled
//! back and every failure is reported, as in Consul (`/v1/txn`): later operations are tried on the
//! state that the earlier ones would have left. The same code answers read-only transactions from the
//! current state ([`read_only`]).

use bytes::Bytes;
use curia_fault::mutant;
use curia_state::{
    KvRow, RecordRow, Tables, Txn,
    records::{Check, Node, Service},
    row::Row as _,
    schema::Kvs,
    work,
};
use wire::{
    Index, InvalidOp, KeyOp, KeyRange, KeyRead, KvRowRef, KvVerb, RowCounts, TxnError,
    TxnErrorCode, TxnOp, TxnOps, TxnResult, TxnVerb, limits, texts,
    verb::{Effect, VerbSet},
};

use crate::{
    Feature, Outcome, Refusal,
    command::{Described, Properties, Sender, growth::Growth, need::Need},
    dry_run::DryRun,
    kv,
    lookahead::{GROUP_KEYS, prefetch},
    sessions, txn_args,
    txn_writes::Writer,
};

/// The result of a transaction. If there are errors, nothing was changed and there are no rows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TxnOutcome {
    rows: Vec<Row>,
    rows_bytes: usize,
    /// Whether the result is returned as JSON.
    as_json: bool,
    /// Every operation that failed.
    pub errors: Vec<TxnError>,
    /// The number of rows of each operation; empty if there are errors.
    pub row_counts: RowCounts,
    /// The rows that `row_counts` includes.
    counted_rows: usize,
}

/// Why an operation has failed.
#[derive(Debug)]
pub(crate) struct OpError {
    code: TxnErrorCode,
    what: String,
}

impl OpError {
    pub(crate) fn new(code: TxnErrorCode, what: String) -> Self {
        Self { code, what }
    }

    pub(crate) fn conflict(what: String) -> Self {
        Self::new(TxnErrorCode::Conflict, what)
    }

    #[cold]
    fn invalid(verb: TxnVerb, invalid: InvalidOp) -> Self {
        txn_args::error_text(verb, invalid).into()
    }

    pub(crate) fn not_found(key: &[u8]) -> Self {
        let what = format!("key {} doesn't exist", Quoted(key));
        Self::new(TxnErrorCode::NotFound, what)
    }
}

impl From<String> for OpError {
    fn from(what: String) -> Self {
        Self::new(TxnErrorCode::Other, what)
    }
}

impl From<Refusal> for OpError {
    fn from(refusal: Refusal) -> Self {
        let code = match refusal {
            Refusal::LockWithTtl(_) => TxnErrorCode::TtlWithLock,
            Refusal::InvalidSession(_) => TxnErrorCode::InvalidSession,
            _ => TxnErrorCode::Other,
        };
        Self::new(code, refusal.to_string())
    }
}

/// What a TTL adds to a row in a reply, bytes.
const TTL_WIRE_BYTES: usize = 16;

/// How many times longer than its bytes a text can be in JSON: `\u0000`.
const JSON_LONGER_MAX: usize = 6;

/// Number of a transaction's errors that may have the full message length. Later errors are truncated to
/// [`SHORT_ERROR_BYTES_MAX`], so that all of them fit in one frame as JSON.
const LONG_ERRORS_MAX: usize = 128;
/// Longest error after the first [`LONG_ERRORS_MAX`], bytes.
const SHORT_ERROR_BYTES_MAX: usize = 256;

/// A row of the result.
#[derive(Clone, Debug)]
pub enum Row {
    /// A key.
    Kv {
        /// The row.
        row: KvRow,
        /// False for written rows, which are returned without their values.
        with_value: bool,
        /// The time that the key has left, ms; 0 if it has no TTL.
        ttl_ms: u64,
    },
    /// A node.
    Node(RecordRow<Node>),
    /// A service.
    Service(RecordRow<Service>),
    /// A check.
    Check(RecordRow<Check>),
}

impl PartialEq for Row {
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (
                Self::Kv {
                    row,
                    with_value,
                    ttl_ms,
                },
                Self::Kv {
                    row: r,
                    with_value: w,
                    ttl_ms: t,
                },
            ) => row == r && with_value == w && ttl_ms == t,
            (Self::Node(ours), Self::Node(theirs)) => ours.is_same(theirs),
            (Self::Service(ours), Self::Service(theirs)) => ours.is_same(theirs),
            (Self::Check(ours), Self::Check(theirs)) => ours.is_same(theirs),
            _ => false,
        }
    }
}

impl Eq for Row {}

impl Row {
    /// Estimated size of the row in a reply, bytes.
    fn wire_bytes(&self) -> usize {
        match self {
            Self::Kv {
                row,
                with_value,
                ttl_ms,
            } => {
                let value_bytes = if *with_value { 0 } else { row.value().len() };
                row.as_ref().wire_bytes() - value_bytes + TTL_WIRE_BYTES * usize::from(*ttl_ms > 0)
            }
            Self::Node(row) => row.encoded_bytes(),
            Self::Service(row) => row.encoded_bytes(),
            Self::Check(row) => row.encoded_bytes(),
        }
    }
}

impl TxnOutcome {
    /// The rows read and written, in the order of the operations.
    pub fn rows(&self) -> &[Row] {
        &self.rows
    }

    /// The result in its wire form. Only for KV transactions.
    pub fn to_wire(&self) -> TxnResult {
        let rows = self.rows.iter().map(|row| {
            let Row::Kv {
                row,
                with_value,
                ttl_ms,
            } = row
            else {
                unreachable!("a transaction on keys answers with keys");
            };
            let row = row.as_ref();
            let value = if *with_value { row.value } else { b"" };
            wire::KvRow {
                key: Bytes::copy_from_slice(row.key),
                value: Bytes::copy_from_slice(value),
                flags: row.flags,
                create_index: row.create_index,
                modify_index: row.modify_index,
                lock_index: row.lock_index,
                session: Bytes::copy_from_slice(row.session),
                ttl_ms: *ttl_ms,
            }
        });
        TxnResult {
            rows: rows.collect(),
            errors: self.errors.clone(),
            row_counts: self.row_counts.clone(),
        }
    }

    /// Adds a key's row, with the TTL that it has in `tables`.
    fn push_kv(&mut self, tables: &Tables, row: &KvRow, with_value: bool) -> Result<(), OpError> {
        let ttl_ms = tables.ttl_ms(row.key()).map_or(0, u64::from);
        let row = row.clone();
        self.push(Row::Kv {
            row,
            with_value,
            ttl_ms,
        })
    }

    /// An empty result that will be returned as JSON, which must also fit in one frame.
    pub(crate) fn as_json() -> Self {
        Self {
            as_json: true,
            ..Self::default()
        }
    }

    /// The size of the result with further rows of so many bytes.
    #[inline]
    fn bytes_with(&self, wire_bytes: usize) -> usize {
        let longer = if self.as_json { JSON_LONGER_MAX } else { 1 };
        self.rows_bytes + wire_bytes * longer
    }

    /// Whether rows of so many bytes can still be added.
    pub(crate) fn has_room_for(&self, wire_bytes: usize) -> bool {
        self.bytes_with(wire_bytes) <= limits::TXN_ROWS_BYTES_MAX
    }

    /// Adds a row to the result; `Err` if the result becomes too large.
    pub(crate) fn push(&mut self, row: Row) -> Result<(), OpError> {
        self.rows_bytes = self.bytes_with(row.wire_bytes());
        if self.rows_bytes > limits::TXN_ROWS_BYTES_MAX {
            let what = format!(
                "the transaction's rows are over the limit of {} bytes; list a prefix with ?recurse instead",
                limits::TXN_ROWS_BYTES_MAX
            );
            return Err(OpError::new(TxnErrorCode::TooLarge, what));
        }
        self.rows.push(row);
        Ok(())
    }

    /// Ends an operation: counts its rows, or records its error.
    #[inline]
    pub(crate) fn note(&mut self, op: usize, done: Result<(), OpError>) {
        match done {
            Ok(()) => self.row_counts.push(self.rows.len() - self.counted_rows),
            Err(error) => self.note_error(op as u32, error),
        }
        self.counted_rows = self.rows.len();
    }

    /// Errors are truncated: they may quote long values from the state, every replica keeps those of an entire run, and a
    /// transaction's errors must fit in one frame.
    #[cold]
    fn note_error(&mut self, op: u32, OpError { code, mut what }: OpError) {
        // A JSON result has only the text.
        debug_assert!(
            code == TxnErrorCode::Other || code == TxnErrorCode::of_text(&what),
            "{code:?}: {what}"
        );
        let most = match self.errors.len() {
            0..LONG_ERRORS_MAX => limits::MESSAGE_BYTES_MAX,
            _ => SHORT_ERROR_BYTES_MAX,
        };
        if what.len() > most {
            what.truncate(what.floor_char_boundary(most));
            what.shrink_to_fit();
        }
        self.errors.push(TxnError { op, what, code });
    }

    pub(crate) fn finish(mut self) -> Self {
        if !self.errors.is_empty() {
            // The caller counts only the rows that it gets.
            work::visited(self.rows.len());
            self.rows.clear();
            self.row_counts = RowCounts::default();
            self.counted_rows = 0;
        }
        self
    }
}

impl Described for TxnOps<'_> {
    const PROPERTIES: Properties<Self> = Properties {
        feature: |ops| feature_of(ops.keys().map(|(verb, _)| verb.spec().set)),
        sender: |_| Sender::Client,
        growth: |ops, bytes| {
            let mut growth = Growth::Shrinks;
            for (verb, _) in ops.keys() {
                match verb.spec().effect {
                    Effect::Reads | Effect::Deletes => {}
                    // As the renewal of a session, it must go on while the disk is full.
                    Effect::Renews => growth = Growth::Keeps,
                    Effect::Writes => return Growth::Grows,
                }
            }
            growth.with_length(bytes)
        },
        need: |ops, classifier| {
            let needs = ops.iter().map(|op| classifier.operation(&op));
            needs.fold(Need::Nothing, Need::max)
        },
        expansion: |_, _| {},
    };
}

/// The feature that a command with verbs of these sets needs.
#[inline]
pub(crate) fn feature_of(sets: impl Iterator<Item = VerbSet>) -> Option<Feature> {
    match sets.max()? {
        VerbSet::Consul => None,
        VerbSet::KeyVerbs => Some(Feature::KeyVerbs),
    }
}

/// Applies a transaction atomically at `index`. `scratch` is a buffer that the caller reuses.
pub(crate) fn apply(
    txn: &mut Txn<'_>,
    index: Index,
    ops: &TxnOps<'_>,
    scratch: &mut Vec<u8>,
    mut dry_run: DryRun,
) -> TxnOutcome {
    let before = txn.savepoint();
    let mut outcome = TxnOutcome::default();
    let mut keys = ops.keys().map(|(_, key)| key);
    for (at, op) in ops.iter().enumerate() {
        if at.is_multiple_of(GROUP_KEYS) && ops.len() > 1 {
            prefetch(txn, &mut keys);
        }
        if matches!(op.verb, TxnVerb::Kv(KvVerb::DeleteTree))
            && let Some(failed) = dry_run.kv_failure(txn, index, ops, (at, &op), &outcome)
        {
            outcome = failed;
            break;
        }
        let done = carry_out(txn, index, at, &op, scratch, &mut outcome);
        outcome.note(at, done);
    }
    if !outcome.errors.is_empty() && !mutant!(TxnNotUndone) {
        txn.rollback_to(before);
    }
    outcome.finish()
}

/// Applies the KV operation at position `at` of a transaction.
pub(crate) fn carry_out(
    txn: &mut Txn<'_>,
    index: Index,
    at: usize,
    op: &TxnOp<'_>,
    scratch: &mut Vec<u8>,
    outcome: &mut TxnOutcome,
) -> Result<(), OpError> {
    match op.check().map_err(|why| OpError::invalid(op.verb, why))? {
        KeyOp::Put { .. }
        | KeyOp::Delete { .. }
        | KeyOp::DeleteTree { .. }
        | KeyOp::Lock { .. }
        | KeyOp::Unlock { .. } => write(txn, index, op, scratch, outcome),
        KeyOp::PutWithTtl {
            pair,
            expected,
            ttl,
        } => Writer::new(txn, index, scratch, outcome).put(pair, expected, ttl),
        KeyOp::Expire { key, ttl } => Writer::new(txn, index, scratch, outcome).expire(key, ttl),
        KeyOp::Add { key, addition } => {
            Writer::new(txn, index, scratch, outcome).add(key, addition)
        }
        KeyOp::Append { pair, ttl } => {
            Writer::new(txn, index, scratch, outcome).append(at, pair, ttl)
        }
        KeyOp::Read(op) => read(txn.tables(), op, outcome),
    }
}

/// Evaluates a read-only transaction on the current state.
pub fn read_only(tables: &Tables, ops: &TxnOps<'_>) -> TxnOutcome {
    let mut outcome = TxnOutcome::default();
    for (at, op) in ops.iter().enumerate() {
        let done = evaluate(tables, &op, &mut outcome);
        outcome.note(at, done);
    }
    outcome.finish()
}

/// Evaluates one KV operation of a read-only transaction.
pub(crate) fn evaluate(
    tables: &Tables,
    op: &TxnOp<'_>,
    outcome: &mut TxnOutcome,
) -> Result<(), OpError> {
    match op.check().map_err(|why| OpError::invalid(op.verb, why))? {
        KeyOp::Read(op) => read(tables, op, outcome),
        _ => unreachable!("a transaction that only reads was checked to do so"),
    }
}

/// Applies one of Consul's writes, as the KV command with the same fields.
fn write(
    txn: &mut Txn<'_>,
    index: Index,
    op: &TxnOp<'_>,
    scratch: &mut Vec<u8>,
    outcome: &mut TxnOutcome,
) -> Result<(), OpError> {
    let TxnVerb::Kv(verb) = op.verb else {
        unreachable!("Consul's writes have the verbs of KV commands");
    };
    let command = wire::KvCommand {
        verb,
        key: op.key,
        value: op.value,
        flags: op.flags,
        index: op.index,
        session: op.session,
    };
    let key = Quoted(op.key);
    match kv::apply(txn, index, &command, scratch) {
        Outcome::Done { ok: true } => {}
        Outcome::Refused(refusal) => return Err(refusal.into()),
        _ if verb == KvVerb::Lock && sessions::is_delayed(txn.tables(), op.key) => {
            let what = format!("failed to lock key {key}{}", texts::LOCK_DELAYED);
            return Err(OpError::new(TxnErrorCode::LockDelay, what));
        }
        _ => {
            return Err(OpError::conflict(match verb {
                KvVerb::DeleteCas => format!("failed to delete key {key}, index is stale"),
                KvVerb::Lock => format!("failed to lock key {key}, lock is already held"),
                KvVerb::Unlock => format!(
                    "failed to unlock key {key}, lock isn't held, or is held by another session"
                ),
                _ => format!("failed to set key {key}, index is stale"),
            }));
        }
    }
    match txn.get::<Kvs>(op.key) {
        Some(row) if !matches!(verb, KvVerb::DeleteTree) => {
            outcome.push_kv(txn.tables(), row, false)
        }
        _ => Ok(()),
    }
}

fn read(tables: &Tables, op: KeyRead<'_>, outcome: &mut TxnOutcome) -> Result<(), OpError> {
    let conflict = |what| Err(OpError::conflict(what));
    let missing = |checked: &str, key: &[u8]| {
        let key = Quoted(key);
        conflict(format!(
            "failed to check {checked}, key {key} doesn't exist"
        ))
    };
    match op {
        KeyRead::Get { key } => match tables.kvs.get(key) {
            Some(row) => outcome.push_kv(tables, row, true),
            None => Err(OpError::not_found(key)),
        },
        KeyRead::GetOrEmpty { key } => match tables.kvs.get(key) {
            Some(row) => outcome.push_kv(tables, row, true),
            None => outcome.push_kv(tables, &empty_row(key), true),
        },
        KeyRead::GetTree { prefix } => {
            let mut cursor = tables.kvs.view().prefix(prefix);
            let mut done = Ok(());
            while done.is_ok()
                && cursor.scan(|row| {
                    done = outcome.push_kv(tables, row, true);
                    done.is_ok()
                })
            {}
            done
        }
        KeyRead::GetRange { prefix, range } => read_range(tables, prefix, range, outcome),
        KeyRead::CheckIndex { key, expected } => match tables.kvs.get(key) {
            Some(row) if row.modify_index() == expected => outcome.push_kv(tables, row, false),
            Some(row) => conflict(format!(
                "failed index check for key {}, current modify index {} != {}",
                Quoted(key),
                row.modify_index(),
                expected.0
            )),
            None => missing("index", key),
        },
        KeyRead::CheckSession { key, session } => match tables.kvs.get(key) {
            Some(row) if sessions::is_same(row.session(), session) => {
                outcome.push_kv(tables, row, false)
            }
            Some(row) => conflict(format!(
                "failed session check for key {}, current session \"{}\" != \"{}\"",
                Quoted(key),
                kv::session_text(row.session()),
                kv::session_text(session)
            )),
            None => missing("session", key),
        },
        KeyRead::CheckNotExists { key } => match tables.kvs.get(key) {
            Some(_) => conflict(format!("key {} exists", Quoted(key))),
            None => Ok(()),
        },
    }
}

fn empty_row(key: &[u8]) -> KvRow {
    let row = KvRowRef {
        key,
        value: b"",
        flags: 0,
        create_index: Index(0),
        modify_index: Index(0),
        lock_index: 0,
        session: b"",
    };
    KvRow::new(row, &mut Vec::new())
}

#[inline(never)]
fn read_range(
    tables: &Tables,
    prefix: &[u8],
    range: KeyRange<'_>,
    outcome: &mut TxnOutcome,
) -> Result<(), OpError> {
    let mut done = Ok(());
    tables.each_key(prefix, range, |row| {
        done = outcome.push_kv(tables, row, true);
        done.is_ok()
    });
    done
}

/// A key as Consul's error messages quote it. It is formatted only for an error.
pub(crate) struct Quoted<'a>(pub &'a [u8]);

impl std::fmt::Display for Quoted<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:?}", String::from_utf8_lossy(self.0))
    }
}
