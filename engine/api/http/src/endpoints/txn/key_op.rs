//! Turns the fields of a `KV` item into an operation, by the table of verbs.
//!
//! A field that its verb would ignore is refused, because a `set` with a `TTL` would keep its key for ever. Only
//! Consul's own verbs ignore Consul's own fields, because its clients copy whole entries into operations.

use wire::{
    Addition, InvalidOp, KeyOp, KeyRange, KvVerb, Part, Ttl, TxnArgs, TxnOp, TxnVerb,
    limits::SEQUENCE_SUFFIX_BYTES,
    verb::{Field, VerbSet},
};

use super::KvItem;
use crate::request::{tenant, ttl};

/// The operation of an item with this decoded value, or why it is invalid in any state.
#[inline]
pub(super) fn of<'a>(item: &'a KvItem<'_>, value: &'a [u8]) -> Result<KeyOp<'a>, String> {
    let Some(verb) = TxnVerb::from_name(&item.verb) else {
        return Err(format!("unknown KV operation: {}", item.verb));
    };
    tenant::only("ns", &item.namespace)
        .and_then(|()| tenant::only("partition", &item.partition))
        .map_err(|refusal| refusal.text.into_owned())?;
    // Consul does not exempt `get-tree`.
    if item.key.is_empty() && !matches!(verb, TxnVerb::Kv(KvVerb::DeleteTree) | TxnVerb::GetRange) {
        return Err("Must provide key".to_owned());
    }
    let mut args = TxnArgs::None;
    if verb.spec().set != VerbSet::Consul || has_ttl(item) || has_addition(item) || has_range(item)
    {
        check_fields(item, value, verb)?;
        args = parse_args(item, verb)?;
    }
    let fields = TxnOp {
        verb,
        key: item.key.as_bytes(),
        value,
        flags: item.flags,
        index: item.index,
        session: item.session.as_bytes(),
        args,
    };
    fields.check().map_err(|invalid| error_text(item, invalid))
}

fn has_ttl(item: &KvItem<'_>) -> bool {
    !item.ttl.is_empty()
}

fn has_addition(item: &KvItem<'_>) -> bool {
    item.delta.is_some() || item.min.is_some() || item.max.is_some()
}

fn has_range(item: &KvItem<'_>) -> bool {
    !item.start.is_empty() || !item.end.is_empty() || item.reverse == Some(true) || item.limit > 0
}

#[cold]
fn parse_args<'a>(item: &'a KvItem<'_>, verb: TxnVerb) -> Result<TxnArgs<'a>, String> {
    let ttl = || match &*item.ttl {
        "" if verb == TxnVerb::Add => Ok(Ttl::Keep),
        "" if verb == TxnVerb::Append => Ok(Ttl::None),
        "" => Err(format!("{} needs a TTL, such as \"30s\"", item.verb)),
        text => ttl::parse("TTL", text, verb),
    };
    Ok(if verb.takes(Field::Range) {
        TxnArgs::Range(KeyRange {
            start: item.start.as_bytes(),
            end: item.end.as_bytes(),
            reverse: item.reverse == Some(true),
            limit: item.limit,
        })
    } else if verb.takes(Field::Addition) {
        TxnArgs::Add(Addition {
            delta: item.delta.ok_or("add needs a Delta, such as 1")?,
            min: item.min.unwrap_or(i64::MIN),
            max: item.max.unwrap_or(i64::MAX),
            ttl: ttl()?,
        })
    } else if verb.takes(Field::Ttl) {
        TxnArgs::Ttl(ttl()?)
    } else {
        TxnArgs::None
    })
}

/// Refuses the fields of other verbs.
#[cold]
fn check_fields(item: &KvItem<'_>, value: &[u8], verb: TxnVerb) -> Result<(), String> {
    let lacks = |field| !verb.takes(field);
    let (fields, remedy) = match verb {
        TxnVerb::Kv(KvVerb::Set) if has_ttl(item) => ("TTL", "set-ttl"),
        TxnVerb::Kv(KvVerb::Cas) if has_ttl(item) => ("TTL", "cas-ttl"),
        _ if has_ttl(item) && lacks(Field::Ttl) => {
            ("TTL", "set-ttl, cas-ttl, expire, add or append")
        }
        _ if has_addition(item) && lacks(Field::Addition) => ("Delta, Min or Max", "add"),
        _ if has_range(item) && lacks(Field::Range) => {
            ("Start, End, Reverse or Limit", "get-range")
        }
        _ if item.index != 0 && lacks(Field::Index) => ("Index", "check-index before it"),
        _ if !item.session.is_empty() && lacks(Field::Session) => {
            ("Session", "check-session before it")
        }
        _ if !value.is_empty() && lacks(Field::Value) => ("Value", "set or set-ttl to write one"),
        _ if item.flags != 0 && lacks(Field::Flags) => ("Flags", "set or set-ttl to write them"),
        _ => return Ok(()),
    };
    Err(format!(
        "{} takes no {fields}; use the verb {remedy}",
        item.verb
    ))
}

/// Words an error by the fields of the request.
#[cold]
fn error_text(item: &KvItem<'_>, invalid: InvalidOp) -> String {
    let InvalidOp::TooLong(part, bytes) = invalid else {
        return invalid.to_string();
    };
    let (name, added_bytes) = match part {
        Part::Session => return format!("{}{:?}", wire::texts::INVALID_SESSION, item.session),
        Part::Key => ("key", 0),
        Part::AppendedKey => ("prefix", SEQUENCE_SUFFIX_BYTES),
        Part::Start => ("Start", 0),
        Part::End => ("End", 0),
    };
    format!(
        "{name} of {} bytes is over the limit of {}",
        bytes - added_bytes,
        part.bytes_max() - added_bytes
    )
}
