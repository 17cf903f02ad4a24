//! Applies the writes that only transactions have: those with a TTL, additions and appends.
//!
//! Each makes all its checks before its first change.

use curia_state::{KvRow, Tables, Txn, schema::Kvs, work};
use wire::{
    Addition, Index, KvCommand, KvVerb, Ttl, TxnErrorCode, TxnOp, TxnVerb,
    limits::SEQUENCE_SUFFIX_BYTES,
};

use crate::{
    kv,
    txn::{OpError, Quoted, TxnOutcome},
};

/// The last four digits of a suffix are the position of its operation.
const POSITIONS: u128 = 10_000;
const _: () = assert!(wire::limits::TXN_OPS_MAX as u128 <= POSITIONS);
/// Most keys of another form that an append passes in its search for the greatest suffix.
pub(crate) const PASSED_KEYS_MAX: usize = 256;
/// Most bytes of a value that an error shows.
const SHOWN_BYTES_MAX: usize = 32;

/// Applies the operation at `position` of a transaction.
#[inline(never)]
pub(crate) fn apply(
    txn: &mut Txn<'_>,
    index: Index,
    position: usize,
    op: &TxnOp<'_>,
    scratch: &mut Vec<u8>,
    outcome: &mut TxnOutcome,
) -> Result<(), OpError> {
    if op.key.is_empty() && op.verb != TxnVerb::Append {
        return Err("missing key name".to_owned().into());
    }
    let ttl = op.args.ttl();
    let mut write = KvCommand {
        verb: KvVerb::Set,
        key: op.key,
        value: op.value,
        flags: op.flags,
        index: 0,
        session: b"",
    };
    let (appended, mut digits);
    let held = if op.verb == TxnVerb::Append {
        appended = next_key(txn.tables(), op.key, index, position)?;
        write.key = &appended;
        None
    } else {
        txn.get::<Kvs>(op.key).cloned()
    };
    let key = Quoted(op.key);
    if op.verb == TxnVerb::CasTtl && !kv::cas_holds(held.as_ref(), op.index) {
        let what = format!("failed to set key {key}, index is stale");
        return Err(OpError::conflict(what));
    }
    if matches!(ttl, Ttl::Ms(_)) && held.as_ref().is_some_and(|row| !row.session().is_empty()) {
        let what = format!("key {key} is locked, so it cannot have a TTL; release the lock first");
        return Err(OpError::new(TxnErrorCode::TtlWithLock, what));
    }
    if op.verb == TxnVerb::Add {
        let sum = sum(op.key, held.as_ref(), op.args.addition())?;
        digits = itoa::Buffer::new();
        write.value = digits.format(sum).as_bytes();
        write.flags = held.as_ref().map_or(0, KvRow::flags);
    }
    let row = if op.verb == TxnVerb::Expire {
        held.ok_or_else(|| OpError::not_found(op.key))?
    } else {
        kv::set_value(txn, index, &write, held, scratch);
        txn.get::<Kvs>(write.key).expect("it was written").clone()
    };
    let ttl_ms = match ttl {
        Ttl::None => {
            txn.remove_ttl(row.key());
            0
        }
        Ttl::Keep => {
            txn.keep_ttl(&row);
            txn.tables().ttl_ms(row.key())
        }
        Ttl::Ms(ms) => {
            txn.set_ttl(row.clone(), index, ms);
            ms
        }
    };
    outcome.push(crate::TxnRow::Kv {
        row,
        with_value: op.verb == TxnVerb::Add,
        ttl_ms,
    })
}

fn sum(key: &[u8], held: Option<&KvRow>, addition: Addition) -> Result<i64, OpError> {
    let key = Quoted(key);
    let Addition {
        delta, min, max, ..
    } = addition;
    let value = held.map_or(&b"0"[..], KvRow::value);
    let Some(number) = integer(value) else {
        let what = format!("cannot add to key {key}: {}", why_no_integer(value));
        return Err(OpError::new(TxnErrorCode::NotANumber, what));
    };
    let cause = match number.checked_add(delta) {
        None => "overflow a 64-bit integer".to_owned(),
        Some(sum) if sum < min => format!("be below the minimum of {min}"),
        Some(sum) if sum > max => format!("be above the maximum of {max}"),
        Some(sum) => return Ok(sum),
    };
    let what = format!("cannot add {delta} to key {key}, which is {number}: the sum would {cause}");
    Err(OpError::new(TxnErrorCode::OutOfBounds, what))
}

fn integer(value: &[u8]) -> Option<i64> {
    str::from_utf8(value).ok()?.parse().ok()
}

/// It shows the value: a caller that may write a key may also read it.
#[cold]
fn why_no_integer(value: &[u8]) -> String {
    let shown = &value[..value.len().min(SHOWN_BYTES_MAX)];
    let is_whole = shown.len() == value.len();
    let quoted = Quoted(shown);
    match integer(shown.trim_ascii()) {
        Some(number) if is_whole => format!(
            "its value {quoted} has a line end or other white space; write {number} without it, as `printf %s {number}` does"
        ),
        _ => {
            let cut = if is_whole { "" } else { "…" };
            format!(
                "its value {quoted}{cut} is not a decimal 64-bit integer; write a number, or delete the key"
            )
        }
    }
}

/// The key that an append to `prefix` creates.
fn next_key(
    tables: &Tables,
    prefix: &[u8],
    index: Index,
    position: usize,
) -> Result<Vec<u8>, OpError> {
    let refuse = |code, why: &str| {
        let what = format!("cannot append to prefix {}: {why}", Quoted(prefix));
        Err(OpError::new(code, what))
    };
    let mut key = Vec::with_capacity(prefix.len() + SEQUENCE_SUFFIX_BYTES);
    key.extend_from_slice(prefix);
    key.push(b'9' + 1);
    let own_suffix = usual_suffix(index, position);
    let mut greatest = None;
    let mut passed = 0;
    tables.kvs.each_below(&key, &mut |row| {
        let rest = row.key().strip_prefix(prefix);
        let Some(rest) = rest.filter(|rest| **rest >= own_suffix[..]) else {
            return false;
        };
        greatest = number_of(rest);
        passed += usize::from(greatest.is_none());
        greatest.is_none() && passed <= PASSED_KEYS_MAX
    });
    work::visited(passed / 8);
    if passed > PASSED_KEYS_MAX {
        let why = format!(
            "more than {PASSED_KEYS_MAX} other keys continue it with a digit; use a prefix of its own"
        );
        return refuse(TxnErrorCode::Other, &why);
    }
    key.pop();
    match greatest.map(|greatest| greatest + 1) {
        None => key.extend_from_slice(&own_suffix),
        Some(next) if next < 10u128.pow(SEQUENCE_SUFFIX_BYTES as u32) => {
            key.extend_from_slice(&suffix(next));
        }
        Some(_) => {
            let why = "a key has the greatest possible suffix; delete that key";
            return refuse(TxnErrorCode::OutOfBounds, why);
        }
    }
    Ok(key)
}

/// The suffix of the append at this position of a transaction, unless a key has a greater one.
pub(crate) fn usual_suffix(index: Index, position: usize) -> [u8; SEQUENCE_SUFFIX_BYTES] {
    suffix(u128::from(index.0) * POSITIONS + position as u128)
}

fn suffix(number: u128) -> [u8; SEQUENCE_SUFFIX_BYTES] {
    let mut buffer = itoa::Buffer::new();
    let text = buffer.format(number).as_bytes();
    let mut digits = [b'0'; SEQUENCE_SUFFIX_BYTES];
    digits[SEQUENCE_SUFFIX_BYTES - text.len()..].copy_from_slice(text);
    digits
}

/// The inverse of [`suffix`].
fn number_of(suffix: &[u8]) -> Option<u128> {
    let is_suffix = suffix.len() == SEQUENCE_SUFFIX_BYTES && suffix.iter().all(u8::is_ascii_digit);
    let append = |number: u128, digit: &u8| number * 10 + u128::from(digit - b'0');
    is_suffix.then(|| suffix.iter().fold(0, append))
}
