//! The error that keeps an agent from starting, or ends it.

use std::{
    error::Error,
    fmt::{self, Display},
};

/// Any error, or the text of a lower layer that has no type for its errors.
pub(crate) type Cause = Box<dyn Error + Send + Sync>;

/// Why an agent did not start, or stopped without being told to.
///
/// Its text is complete for the operator: object, cause and remedy. [`Error::source`] leads to the cause with its own
/// type, such as an `io::Error` or the log's report of corruption.
#[derive(Debug)]
pub struct StartError {
    message: String,
    source: Option<Cause>,
}

impl StartError {
    /// An error with the text `{what}: {source}`.
    pub fn new(what: impl Display, source: impl Into<Cause>) -> Self {
        let source = source.into();
        Self::explained(format!("{what}: {source}"), source)
    }

    /// An error whose source names the object itself.
    pub(crate) fn of(source: impl Error + Send + Sync + 'static) -> Self {
        Self::explained(source.to_string(), source)
    }

    /// An error whose `message` already describes its source.
    pub(crate) fn explained(message: String, source: impl Into<Cause>) -> Self {
        Self {
            message,
            source: Some(source.into()),
        }
    }

    /// Appends what the operator can do.
    pub(crate) fn remedy(mut self, remedy: &str) -> Self {
        self.message = format!("{}; {remedy}", self.message);
        self
    }
}

impl From<String> for StartError {
    fn from(message: String) -> Self {
        Self {
            message,
            source: None,
        }
    }
}

impl Display for StartError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl Error for StartError {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        Some(self.source.as_deref()?)
    }
}

/// Adds the flag, path or action to the error of a result.
pub(crate) trait Context<T> {
    /// Turns an error into the source of a [`StartError::new`].
    fn context(self, what: impl Display) -> Result<T, StartError>;
}

impl<T, E: Into<Cause>> Context<T> for Result<T, E> {
    fn context(self, what: impl Display) -> Result<T, StartError> {
        self.map_err(|source| StartError::new(what, source))
    }
}
