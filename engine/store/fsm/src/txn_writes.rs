//! Applies the writes that only transactions have: those with a TTL, additions and appends.
//!
//! Each makes all its checks before its first change.

use curia_state::{KvRow, Tables, Txn, schema::Kvs, work};
use wire::{
    Addition, Index, KvCommand, KvPair, KvVerb, Ttl, TxnErrorCode, limits::SEQUENCE_SUFFIX_BYTES,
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

/// Applies one write at `index`, and adds its row to the outcome. Each method is a variant of [`wire::KeyOp`].
pub(crate) struct Writer<'a, 't> {
    txn: &'a mut Txn<'t>,
    index: Index,
    scratch: &'a mut Vec<u8>,
    outcome: &'a mut TxnOutcome,
}

impl<'a, 't> Writer<'a, 't> {
    pub(crate) fn new(
        txn: &'a mut Txn<'t>,
        index: Index,
        scratch: &'a mut Vec<u8>,
        outcome: &'a mut TxnOutcome,
    ) -> Self {
        Self {
            txn,
            index,
            scratch,
            outcome,
        }
    }

    #[inline(never)]
    pub(crate) fn put(
        &mut self,
        pair: KvPair<'_>,
        expected: Option<Index>,
        ttl: Ttl,
    ) -> Result<(), OpError> {
        let held = self.held(pair.key)?;
        if expected.is_some_and(|expected| !kv::cas_holds(held.as_ref(), expected.0)) {
            let what = format!("failed to set key {}, index is stale", Quoted(pair.key));
            return Err(OpError::conflict(what));
        }
        refuse_ttl_with_lock(held.as_ref(), ttl)?;
        let row = self.write(pair, held);
        self.finish(row, ttl, false)
    }

    #[inline(never)]
    pub(crate) fn expire(&mut self, key: &[u8], ttl: Ttl) -> Result<(), OpError> {
        let row = self.held(key)?.ok_or_else(|| OpError::not_found(key))?;
        refuse_ttl_with_lock(Some(&row), ttl)?;
        self.finish(row, ttl, false)
    }

    #[inline(never)]
    pub(crate) fn add(&mut self, key: &[u8], addition: Addition) -> Result<(), OpError> {
        let held = self.held(key)?;
        refuse_ttl_with_lock(held.as_ref(), addition.ttl)?;
        let sum = sum(key, held.as_ref(), addition)?;
        let flags = held.as_ref().map_or(0, KvRow::flags);
        let mut digits = itoa::Buffer::new();
        let value = digits.format(sum).as_bytes();
        let row = self.write(KvPair { key, value, flags }, held);
        self.finish(row, addition.ttl, true)
    }

    /// `position` is that of the operation in its transaction.
    #[inline(never)]
    pub(crate) fn append(
        &mut self,
        position: usize,
        pair: KvPair<'_>,
        ttl: Ttl,
    ) -> Result<(), OpError> {
        let key = next_key(self.txn.tables(), pair.key, self.index, position)?;
        let row = self.write(KvPair { key: &key, ..pair }, None);
        self.finish(row, ttl, false)
    }

    #[inline(always)]
    fn held(&self, key: &[u8]) -> Result<Option<KvRow>, OpError> {
        if key.is_empty() {
            return Err("missing key name".to_owned().into());
        }
        Ok(self.txn.get::<Kvs>(key).cloned())
    }

    /// Returns the key's new row.
    #[inline(always)]
    fn write(&mut self, pair: KvPair<'_>, held: Option<KvRow>) -> KvRow {
        let KvPair { key, value, flags } = pair;
        let set = KvCommand {
            verb: KvVerb::Set,
            key,
            value,
            flags,
            index: 0,
            session: b"",
        };
        kv::set_value(self.txn, self.index, &set, held, self.scratch);
        self.txn.get::<Kvs>(key).expect("it was written").clone()
    }

    /// Applies `ttl` to the key of `row`, and adds that row to the outcome.
    #[inline(always)]
    fn finish(&mut self, row: KvRow, ttl: Ttl, with_value: bool) -> Result<(), OpError> {
        let ttl_ms = match ttl {
            Ttl::None => {
                self.txn.remove_ttl(row.key());
                0
            }
            Ttl::Keep => {
                self.txn.keep_ttl(&row);
                self.txn.tables().ttl_ms(row.key()).map_or(0, u64::from)
            }
            Ttl::Ms(ms) => {
                self.txn.set_ttl(row.clone(), self.index, ms);
                ms
            }
        };
        self.outcome.push(crate::TxnRow::Kv {
            row,
            with_value,
            ttl_ms,
        })
    }
}

#[inline]
fn refuse_ttl_with_lock(held: Option<&KvRow>, ttl: Ttl) -> Result<(), OpError> {
    if let (Some(row), Ttl::Ms(_)) = (held, ttl)
        && !row.session().is_empty()
    {
        let key = Quoted(row.key());
        let what = format!("key {key} is locked, so it cannot have a TTL; release the lock first");
        return Err(OpError::new(TxnErrorCode::TtlWithLock, what));
    }
    Ok(())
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
