//! The error of a command.

/// A command's error: what to print, one or more lines. Its exit code is 1.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct CliError(pub String);

impl From<String> for CliError {
    fn from(text: String) -> Self {
        Self(text)
    }
}
