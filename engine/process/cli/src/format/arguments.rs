//! Checks of the arguments of commands.

use crate::error::CliError;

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
pub(crate) fn reject_arguments(args: &[String]) -> Result<(), CliError> {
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
