//! Helpers that read Go's JSON, where `null` stands for an empty value, and check command arguments.

use serde::{Deserialize, Deserializer};
use serde_json::Number;

use crate::error::CliError;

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

/// The only argument of a command, which is its `what`.
pub(crate) fn only<'a>(args: &'a [String], what: &str) -> Result<&'a str, CliError> {
    match args {
        [only] if !only.is_empty() => Ok(only),
        [] | [_] => Err(CliError(format!("Error! Missing {what} argument"))),
        args => Err(CliError(format!(
            "Error! Too many arguments (expected 1, got {}); flags come before {what}",
            args.len()
        ))),
    }
}

/// Refuses arguments of a command that takes none.
pub(crate) fn none(args: &[String]) -> Result<(), CliError> {
    match args {
        [] => Ok(()),
        [first, ..] => Err(CliError(format!(
            "Error! Too many arguments (expected 0, got {}, first {:?})",
            args.len(),
            wire::secret::hide(first)
        ))),
    }
}

/// `key=value` of a flag, as a pair.
pub(crate) fn key_value(flag: &str, text: &str) -> Result<(String, String), CliError> {
    match text.split_once('=') {
        Some((key, value)) if !key.is_empty() => Ok((key.into(), value.into())),
        _ => Err(CliError(format!("Error! {flag}={text}: give KEY=VALUE"))),
    }
}
