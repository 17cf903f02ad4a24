//! The error of a command.

use std::fmt::Display;

/// A command's error: what to print, one or more lines. Its exit code is 1.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct CliError(pub String);

impl From<String> for CliError {
    fn from(text: String) -> Self {
        Self(text)
    }
}

/// Adds what a command was doing to the error of a result.
pub(crate) trait Context<T> {
    /// Turns an error into `{what}: {error}`.
    fn context(self, what: impl Display) -> Result<T, CliError>;
}

impl<T, E: Display> Context<T> for Result<T, E> {
    fn context(self, what: impl Display) -> Result<T, CliError> {
        self.map_err(|error| CliError(format!("{what}: {error}")))
    }
}
