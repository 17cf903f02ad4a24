//! The operations of a KV transaction.
//!
//! A transaction applies up to [`limits::TXN_OPS_MAX`] operations on keys, all or none (Consul
//! `/v1/txn`). They are encoded as KV commands, with additional verbs numbered after those of [`KvVerb`](crate::KvVerb).
//! Decoding checks every operation and copies none: they are read in place when they are applied.

use flatbuffers::WIPOffset;

use crate::{
    TxnArgs, TxnVerb, WireError,
    codec::{self, Builder},
    generated::wire as fb,
    limits,
    table::{Table, Tables},
    txn_args::ArgsFields,
    verb::Field,
};

pub(crate) const WHAT: &str = "transaction";
/// An operation is a table with a key at least, and the offset to it.
pub(crate) const OP_BYTES_MIN: usize = 16;

/// The fields of one operation as they are encoded, borrowing from the bytes they were decoded from.
///
/// Build one from a [`KeyOp`](crate::KeyOp), which cannot have the fields of another verb.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TxnOp<'a> {
    /// What to do.
    pub verb: TxnVerb,
    /// The key or the prefix; only a prefix may be empty.
    pub key: &'a [u8],
    /// The value that is written.
    pub value: &'a [u8],
    /// Opaque flags set by the client.
    pub flags: u64,
    /// The expected modify index of a cas or a check.
    pub index: u64,
    /// Session id bytes of a lock, an unlock or a check.
    pub session: &'a [u8],
    /// The further arguments of a verb that [has some](TxnVerb::has_args).
    pub args: TxnArgs<'a>,
}

impl<'a> TxnOp<'a> {
    /// An operation with only a verb and a key.
    pub const fn new(verb: TxnVerb, key: &'a [u8]) -> Self {
        Self {
            verb,
            key,
            value: b"",
            flags: 0,
            index: 0,
            session: b"",
            args: TxnArgs::None,
        }
    }

    /// The name of a field that is set, and that the verb would ignore.
    ///
    /// An agent refuses such an operation from a client. Decoding accepts it, because old logs have some.
    #[inline]
    pub fn ignored_field(&self) -> Option<&'static str> {
        let verb = self.verb;
        if !self.value.is_empty() && !verb.takes(Field::Value) {
            Some("value")
        } else if self.flags != 0 && !verb.takes(Field::Flags) {
            Some("flags")
        } else if self.index != 0 && !verb.takes(Field::Index) {
            Some("index")
        } else if !self.session.is_empty() && !verb.takes(Field::Session) {
            Some("session")
        } else {
            None
        }
    }
}

/// The operations of a transaction, in their order.
#[derive(Clone, Copy)]
pub struct TxnOps<'a>(Source<'a>);

#[derive(Clone, Copy)]
enum Source<'a> {
    Decoded(Tables<'a>),
    Given(&'a [TxnOp<'a>]),
}

impl<'a> TxnOps<'a> {
    /// Operations to be encoded.
    pub fn new(ops: &'a [TxnOp<'a>]) -> Self {
        Self(Source::Given(ops))
    }

    /// Number of operations.
    pub fn len(&self) -> usize {
        match self.0 {
            Source::Decoded(ops) => ops.len(),
            Source::Given(ops) => ops.len(),
        }
    }

    /// Whether there are no operations.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Whether all operations are read-only.
    pub fn reads_only(&self) -> bool {
        self.keys().all(|(verb, _)| verb.reads())
    }

    /// The operations.
    pub fn iter(&self) -> impl Iterator<Item = TxnOp<'a>> + use<'a> {
        let source = self.0;
        (0..self.len()).map(move |at| match source {
            Source::Decoded(ops) => read_op(&ops, at).expect("checked when it was decoded"),
            Source::Given(ops) => ops[at],
        })
    }

    /// The operations, each with the name of an argument that it has, and that decoding drops for its verb.
    pub fn with_dropped_args(
        &self,
    ) -> impl Iterator<Item = (TxnOp<'a>, Option<&'static str>)> + use<'a> {
        let source = self.0;
        (0..self.len()).map(move |at| match source {
            Source::Decoded(ops) => {
                read_with_dropped_arg(&ops, at).expect("checked when it was decoded")
            }
            Source::Given(ops) => (ops[at], None),
        })
    }

    /// The verb and the key of each operation, which are read faster than all its fields.
    pub fn keys(&self) -> impl Iterator<Item = (TxnVerb, &'a [u8])> + use<'a> {
        let source = self.0;
        (0..self.len()).map(move |at| match source {
            Source::Decoded(ops) => read_key(&ops, at).expect("checked when it was decoded"),
            Source::Given(ops) => (ops[at].verb, ops[at].key),
        })
    }

    /// Checks every operation of a verified table.
    pub(crate) fn read(command: &'a [u8], txn: &fb::TxnCommand<'a>) -> Result<Self, WireError> {
        let count = codec::elements(WHAT, command, txn.ops(), OP_BYTES_MIN)?.len();
        codec::at_most("operations", count, limits::TXN_OPS_MAX)?;
        let txn = Table::behind(command, 0).and_then(|root| root.table(fb::Command::VT_BODY));
        let ops = txn.and_then(|txn| txn.tables(fb::TxnCommand::VT_OPS));
        let ops = ops.ok_or_else(out_of_bounds)?;
        for at in 0..count {
            read_fields(&ops, at).ok_or_else(out_of_bounds)?.check()?;
        }
        Ok(Self::checked(ops))
    }

    /// Operations of which each has passed [`OpFields::check`].
    pub(crate) fn checked(ops: Tables<'a>) -> Self {
        Self(Source::Decoded(ops))
    }

    pub(crate) fn build(&self, builder: &mut Builder) -> WIPOffset<fb::TxnCommand<'static>> {
        let ops: Vec<_> = self.iter().map(|op| build_op(builder, &op)).collect();
        let ops = Some(builder.create_vector(&ops));
        fb::TxnCommand::create(builder, &fb::TxnCommandArgs { ops })
    }
}

impl std::fmt::Debug for TxnOps<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}

impl PartialEq for TxnOps<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

impl Eq for TxnOps<'_> {}

#[inline(always)]
fn read_fields<'a>(ops: &Tables<'a>, at: usize) -> Option<OpFields<'a>> {
    OpFields::read(&ops.get(at)?)
}

fn read_op<'a>(ops: &Tables<'a>, at: usize) -> Option<TxnOp<'a>> {
    read_fields(ops, at)?.op().ok()
}

fn read_with_dropped_arg<'a>(
    ops: &Tables<'a>,
    at: usize,
) -> Option<(TxnOp<'a>, Option<&'static str>)> {
    let fields = read_fields(ops, at)?;
    let op = fields.op().ok()?;
    let args = fields.args.as_ref();
    Some((op, args.and_then(|args| args.dropped_for(op.verb))))
}

fn read_key<'a>(ops: &Tables<'a>, at: usize) -> Option<(TxnVerb, &'a [u8])> {
    let op = ops.get(at)?;
    let [verb] = op.scalar(fb::KvCommand::VT_VERB)?;
    Some((
        TxnVerb::from_number(verb)?,
        op.vector(fb::KvCommand::VT_KEY)?,
    ))
}

#[cold]
fn out_of_bounds() -> WireError {
    codec::malformed(WHAT, "an operation lies outside the command")
}

/// The fields of an operation's table.
pub(crate) struct OpFields<'a> {
    verb: u8,
    key: &'a [u8],
    value: &'a [u8],
    flags: u64,
    index: u64,
    session: &'a [u8],
    args: Option<ArgsFields<'a>>,
    /// Whether no vtable has a field of a later schema.
    pub(crate) has_known_vtables: bool,
}

impl<'a> OpFields<'a> {
    #[inline(always)]
    pub(crate) fn read(op: &Table<'a>) -> Option<Self> {
        let [verb] = op.scalar(fb::KvCommand::VT_VERB)?;
        let mut has_known_vtables = op.ends_with(fb::KvCommand::VT_ARGS);
        let mut args = None;
        if op.field(fb::KvCommand::VT_ARGS).is_some() {
            let table = op.table(fb::KvCommand::VT_ARGS)?;
            has_known_vtables &= table.ends_with(fb::TxnArgs::VT_LIMIT);
            args = Some(ArgsFields::read(&table)?);
        }
        Some(Self {
            verb,
            key: op.vector(fb::KvCommand::VT_KEY)?,
            value: op.vector(fb::KvCommand::VT_VALUE)?,
            flags: u64::from_le_bytes(op.scalar(fb::KvCommand::VT_FLAGS)?),
            index: u64::from_le_bytes(op.scalar(fb::KvCommand::VT_INDEX)?),
            session: op.vector(fb::KvCommand::VT_SESSION)?,
            args,
            has_known_vtables,
        })
    }

    /// The length of all its vectors, bytes.
    pub(crate) fn vector_bytes(&self) -> usize {
        let of_args = self.args.as_ref().map_or(0, ArgsFields::vector_bytes);
        self.key.len() + self.value.len() + self.session.len() + of_args
    }

    /// Refuses fields that are not valid for their verb.
    #[inline(always)]
    pub(crate) fn check(&self) -> Result<(), WireError> {
        let op = self.op()?;
        op.check().map_err(WireError::of_op)?;
        if op.key.is_empty() && !op.verb.takes_prefix() {
            return Err(codec::malformed(WHAT, "a key is empty"));
        }
        Ok(())
    }

    #[inline(always)]
    fn op(&self) -> Result<TxnOp<'a>, WireError> {
        let Some(verb) = TxnVerb::from_number(self.verb) else {
            let why = format_args!("unknown verb {}", self.verb);
            return Err(codec::malformed(WHAT, why));
        };
        let args = match &self.args {
            _ if !verb.has_args() => TxnArgs::None,
            Some(args) => args.of(verb)?,
            None => {
                let why = format_args!("{verb:?} lacks its arguments");
                return Err(codec::malformed(WHAT, why));
            }
        };
        Ok(TxnOp {
            verb,
            key: self.key,
            value: self.value,
            flags: self.flags,
            index: self.index,
            session: self.session,
            args,
        })
    }
}

fn build_op(builder: &mut Builder, op: &TxnOp<'_>) -> WIPOffset<fb::KvCommand<'static>> {
    let session = codec::put_some(builder, op.session);
    let value = codec::put_some(builder, op.value);
    let key = codec::put_some(builder, op.key);
    let args = fb::KvCommandArgs {
        verb: op.verb.number(),
        key,
        value,
        flags: op.flags,
        index: op.index,
        session,
        args: op.verb.has_args().then(|| op.args.build(builder)),
    };
    fb::KvCommand::create(builder, &args)
}
