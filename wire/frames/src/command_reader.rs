//! Verifies and reads a KV command, a transaction or a record command in one pass.
//!
//! Every server decodes every entry, and the general flatbuffers verifier takes longer than the lookup of
//! the key. Invariant: [`read`] accepts only what that verifier accepts, with the same result. Everything
//! else, including every error, is left to the verifier.

use crate::{
    Command, KvCommand, KvVerb, RecordCommand, RecordKind, TxnOps, codec,
    generated::wire as fb,
    limits,
    table::Table,
    txn::{OP_BYTES_MIN, OpFields},
};

/// The most that the verifier counts for a command, and for each operation, beside their vectors of bytes.
const APPARENT_TABLE_BYTES_MAX: usize = 208;

/// The command in `bytes`; `None` for any other content.
pub(crate) fn read(bytes: &[u8]) -> Option<Command<'_>> {
    let command = Table::behind(bytes, 0)?;
    let is_usual = command.scalar(fb::Command::VT_VERSION)? == [limits::COMMAND_VERSION]
        && command.scalar(fb::Command::VT_IGNORE_UNKNOWN)? == [0];
    let body = command.table(fb::Command::VT_BODY)?;
    // Only an operation of a transaction has `args`.
    let is_short = |table: &Table<'_>| table.ends_with(fb::KvCommand::VT_SESSION);
    if !(is_usual && is_short(&command) && is_short(&body)) {
        return None;
    }
    let [body_type] = command.scalar(fb::Command::VT_BODY_TYPE)?;
    match fb::CommandBody(body_type) {
        fb::CommandBody::KvCommand => read_kv(&body).map(Command::Kv),
        fb::CommandBody::RecordCommand => read_record(&body).map(Command::Record),
        fb::CommandBody::TxnCommand => read_txn(&body, bytes.len()).map(Command::Txn),
        _ => None,
    }
}

#[inline(never)]
fn read_txn<'a>(txn: &Table<'a>, command_bytes: usize) -> Option<TxnOps<'a>> {
    let ops = txn.tables(fb::TxnCommand::VT_OPS)?;
    if ops.len() > limits::TXN_OPS_MAX.min(command_bytes / OP_BYTES_MIN) {
        return None;
    }
    let mut apparent_bytes = APPARENT_TABLE_BYTES_MAX * (1 + ops.len());
    for at in 0..ops.len() {
        let op = OpFields::read(&ops.get(at)?)?;
        if !op.has_known_vtables {
            return None;
        }
        apparent_bytes += op.vector_bytes();
        op.check().ok()?;
    }
    (apparent_bytes <= codec::apparent_bytes_max(command_bytes)).then(|| TxnOps::checked(ops))
}

fn read_record<'a>(record: &Table<'a>) -> Option<RecordCommand<'a>> {
    let [kind] = record.scalar(fb::RecordCommand::VT_KIND)?;
    let kind = RecordKind::from_number(kind)?;
    let body = record.vector(fb::RecordCommand::VT_BODY)?;
    (body.len() <= limits::RECORD_BYTES_MAX).then_some(RecordCommand { kind, body })
}

fn read_kv<'a>(kv: &Table<'a>) -> Option<KvCommand<'a>> {
    let [verb] = kv.scalar(fb::KvCommand::VT_VERB)?;
    let read = KvCommand {
        verb: *KvVerb::ALL.get(usize::from(verb))?,
        key: kv.vector(fb::KvCommand::VT_KEY)?,
        value: kv.vector(fb::KvCommand::VT_VALUE)?,
        flags: u64::from_le_bytes(kv.scalar(fb::KvCommand::VT_FLAGS)?),
        index: u64::from_le_bytes(kv.scalar(fb::KvCommand::VT_INDEX)?),
        session: kv.vector(fb::KvCommand::VT_SESSION)?,
    };
    let fits = (1..=limits::KEY_BYTES_MAX).contains(&read.key.len())
        && read.session.len() <= limits::SESSION_BYTES_MAX;
    fits.then_some(read)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Addition, KeyRange, Ttl, TxnArgs, TxnOp, TxnVerb};

    #[test]
    fn any_changed_byte_or_cut_is_refused_or_read_as_by_the_verifier() {
        let agrees = |bytes: &[u8]| {
            if let Some(command) = read(bytes) {
                assert_eq!(Command::verify(bytes), Ok(command), "{bytes:?}");
            }
        };
        let kv = |verb, number, session| {
            Command::Kv(KvCommand {
                verb,
                key: b"key",
                value: b"value",
                flags: number,
                index: number,
                session,
            })
        };
        let record = |kind| {
            Command::Record(RecordCommand {
                kind,
                body: b"body",
            })
        };
        let op = |verb, args| TxnOp {
            args,
            ..TxnOp::new(verb, b"key")
        };
        let range = KeyRange {
            start: b"a",
            end: b"z",
            reverse: true,
            limit: 3,
        };
        let addition = Addition {
            min: -5,
            max: 5,
            ..Addition::new(2)
        };
        let ops = [
            TxnOp {
                value: b"value",
                flags: 7,
                index: 8,
                session: b"session",
                ..op(TxnVerb::Kv(KvVerb::Lock), TxnArgs::None)
            },
            op(TxnVerb::SetTtl, TxnArgs::Ttl(Ttl::Ms(2000))),
            op(TxnVerb::Add, TxnArgs::Add(addition)),
            op(TxnVerb::Add, TxnArgs::Add(Addition::new(1))),
            op(TxnVerb::GetRange, TxnArgs::Range(range)),
        ];
        for command in [
            Command::Txn(TxnOps::new(&ops)),
            Command::Txn(TxnOps::new(&[])),
            kv(KvVerb::Set, 0, &b""[..]),
            kv(KvVerb::Lock, 7, b"session"),
            record(RecordKind::Register),
            record(RecordKind::Session),
        ] {
            let bytes = command.encode();
            assert_eq!(read(&bytes), Some(command));
            for at in 0..bytes.len() {
                agrees(&bytes[..at]);
                let mut changed = bytes.to_vec();
                for byte in 0..=u8::MAX {
                    changed[at] = byte;
                    agrees(&changed);
                }
            }
        }
    }

    #[test]
    fn operations_that_share_one_value_are_refused_as_by_the_verifier() {
        let mut outcomes = Vec::new();
        for ops in 1..40 {
            let bytes = codec::encoded(|builder| {
                let args = fb::KvCommandArgs {
                    key: Some(codec::put(builder, b"key")),
                    value: Some(codec::put(builder, &[0; 600])),
                    ..fb::KvCommandArgs::default()
                };
                let op = fb::KvCommand::create(builder, &args);
                let ops = Some(builder.create_vector(&vec![op; ops]));
                let txn = fb::TxnCommand::create(builder, &fb::TxnCommandArgs { ops });
                let args = fb::CommandArgs {
                    version: limits::COMMAND_VERSION,
                    ignore_unknown: false,
                    body_type: fb::CommandBody::TxnCommand,
                    body: Some(txn.as_union_value()),
                };
                let command = fb::Command::create(builder, &args);
                builder.finish_minimal(command);
            });
            assert_eq!(Command::decode(&bytes), Command::verify(&bytes));
            outcomes.push(Command::decode(&bytes).is_ok());
        }
        outcomes.dedup();
        assert_eq!(outcomes, [true, false]);
    }
}
