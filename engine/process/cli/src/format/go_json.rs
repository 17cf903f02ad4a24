//! Helpers that read Go's JSON, where `null` stands for an empty value.

use serde::{Deserialize, Deserializer};
use serde_json::Number;

/// Reads `null` as what is empty.
pub(crate) fn null_is_empty<'de, D, T>(from: D) -> Result<T, D::Error>
where
    D: Deserializer<'de>,
    T: Deserialize<'de> + Default,
{
    Ok(Option::deserialize(from)?.unwrap_or_default())
}

/// `8080.0` as `8080`: generators that have only floating-point numbers write whole ones so.
pub(crate) fn whole(number: Number) -> Number {
    // From here on, not every whole number has a float of its own.
    let limit = (1_u64 << f64::MANTISSA_DIGITS) as f64;
    match number.as_f64() {
        Some(float) if float.fract() == 0.0 && float.abs() < limit => Number::from(float as i64),
        _ => number,
    }
}
