//! Helpers for JSON: the end of a string, and whole numbers.

use serde_json::Number;

/// The length of the string at the start of `json`, with its quotes. An unterminated string takes all of `json`.
pub fn string_len(json: &[u8]) -> usize {
    let mut at = 1;
    while let Some(rest) = json.get(at..)
        && let Some(found) = memchr::memchr2(b'"', b'\\', rest)
    {
        if rest[found] == b'"' {
            return at + found + 1;
        }
        at += found + 2;
    }
    json.len()
}

/// `8080.0` as `8080`: generators that have only floating-point numbers write whole ones so.
pub fn whole(number: Number) -> Number {
    // From here on, not every whole number has a float of its own.
    let limit = (1_u64 << f64::MANTISSA_DIGITS) as f64;
    match number.as_f64() {
        Some(float) if float.fract() == 0.0 && float.abs() < limit => Number::from(float as i64),
        _ => number,
    }
}
