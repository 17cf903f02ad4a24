//! The arguments of the KV verbs that Consul lacks: a TTL, an addition or a range.
//!
//! A field that its verb would ignore is refused, because a `set` with a `TTL` would keep its key for ever. Only
//! Consul's own verbs ignore Consul's own fields, because its clients copy whole entries into operations.

use wire::{
    Addition, KeyRange, KvVerb, Ttl, TxnArgs, TxnVerb,
    limits::{BOUND_BYTES_MAX, KEY_BYTES_MAX, SEQUENCE_SUFFIX_BYTES},
};

use super::{KvItem, value::KvValue};
use crate::request::ttl;

/// The arguments of an operation with `verb`, or why they are invalid.
#[inline]
pub(super) fn of<'a>(item: &'a KvItem<'_>, verb: TxnVerb) -> Result<TxnArgs<'a>, String> {
    if verb.has_args() || has_ttl(item) || has_addition(item) || has_range(item) {
        return parse(item, verb);
    }
    Ok(TxnArgs::None)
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

fn has_value(item: &KvItem<'_>) -> bool {
    let mut decoded = item.value.iter().flat_map(KvValue::decode);
    decoded.any(|value| !value.is_empty())
}

#[cold]
fn parse<'a>(item: &'a KvItem<'_>, verb: TxnVerb) -> Result<TxnArgs<'a>, String> {
    check_fields(item, verb)?;
    let ttl = |default: Option<Ttl>| match &*item.ttl {
        "" => default.ok_or_else(|| format!("{} needs a TTL, such as \"30s\"", item.verb)),
        text => ttl::parse("TTL", text, verb),
    };
    Ok(match verb {
        TxnVerb::Add => TxnArgs::Add(Addition {
            delta: item.delta.ok_or("add needs a Delta, such as 1")?,
            min: item.min.unwrap_or(i64::MIN),
            max: item.max.unwrap_or(i64::MAX),
            ttl: ttl(Some(Ttl::Keep))?,
        }),
        TxnVerb::Append => {
            at_most("prefix", &item.key, KEY_BYTES_MAX - SEQUENCE_SUFFIX_BYTES)?;
            TxnArgs::Ttl(ttl(Some(Ttl::None))?)
        }
        TxnVerb::GetRange => TxnArgs::Range(KeyRange {
            start: at_most("Start", &item.start, BOUND_BYTES_MAX)?,
            end: at_most("End", &item.end, BOUND_BYTES_MAX)?,
            reverse: item.reverse == Some(true),
            limit: item.limit,
        }),
        _ => TxnArgs::Ttl(ttl(None)?),
    })
}

/// Refuses the fields of other verbs.
fn check_fields(item: &KvItem<'_>, verb: TxnVerb) -> Result<(), String> {
    let (fields, remedy) = match verb {
        TxnVerb::Kv(KvVerb::Set) if has_ttl(item) => ("TTL", "set-ttl"),
        TxnVerb::Kv(KvVerb::Cas) if has_ttl(item) => ("TTL", "cas-ttl"),
        _ if has_ttl(item) && (verb.reads() || !verb.has_args()) => {
            ("TTL", "set-ttl, cas-ttl, expire, add or append")
        }
        _ if has_addition(item) && verb != TxnVerb::Add => ("Delta, Min or Max", "add"),
        _ if has_range(item) && verb != TxnVerb::GetRange => {
            ("Start, End, Reverse or Limit", "get-range")
        }
        _ if item.index != 0 && !verb.takes_index() => ("Index", "check-index before it"),
        _ if !item.session.is_empty() => ("Session", "check-session before it"),
        _ if !verb.takes_value() && has_value(item) => ("Value", "set or set-ttl to write one"),
        _ if !verb.takes_value() && item.flags != 0 => ("Flags", "set or set-ttl to write them"),
        _ => return Ok(()),
    };
    Err(format!(
        "{} takes no {fields}; use the verb {remedy}",
        item.verb
    ))
}

fn at_most<'t>(what: &str, text: &'t str, bytes_max: usize) -> Result<&'t [u8], String> {
    if text.len() > bytes_max {
        return Err(format!(
            "{what} of {} bytes is over the limit of {bytes_max}",
            text.len()
        ));
    }
    Ok(text.as_bytes())
}
