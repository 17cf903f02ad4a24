//! The one parser of service and check definitions, for requests, configuration files and stored files.
//!
//! Each rule is written once. A request is answered with its first mistake, in Consul's words where Consul
//! has some. A configuration file gets all its mistakes, each with its position.

mod check;
mod fields;
mod proxy;
mod service;

use std::cell::RefCell;

pub(crate) use check::check;
use fields::Fields;
use serde_json::Value;
pub(crate) use service::service;

use super::AgentError;

/// Why a body is not what it should be; Consul's `Request decode failed: …` stands before it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct DecodeError(pub String);

impl From<DecodeError> for AgentError {
    fn from(error: DecodeError) -> Self {
        Self::Invalid(format!("Request decode failed: {error}"))
    }
}

/// Where a definition comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    /// The agent's API.
    Request,
    /// A configuration file, where a block may be a list of one and unknown keys are mistakes.
    File,
    /// The data directory. Rules that an earlier release lacked do not apply.
    Stored,
}

/// What is wrong with a definition.
#[derive(Debug, Default)]
pub(crate) struct Findings {
    pub(crate) errors: Vec<String>,
    /// Only for files: mistakes that leave the definition out and let the server start.
    pub(crate) unusable: Vec<String>,
    /// Only for files.
    pub(crate) warnings: Vec<String>,
}

/// Parses `value` with `read`. `at` is its position in a file. The result is `None` after any mistake.
pub(crate) fn parse<T>(
    value: &Value,
    source: Source,
    at: &str,
    read: fn(&Fields<'_>) -> Option<T>,
) -> (Option<T>, Findings) {
    let findings = RefCell::default();
    let parsed = Fields::open(value, source, at.to_owned(), &findings).and_then(|all| read(&all));
    let findings: Findings = findings.into_inner();
    let valid = findings.errors.is_empty() && findings.unusable.is_empty();
    (parsed.filter(|_| valid), findings)
}

/// As [`parse`], with the first mistake as the error.
pub(crate) fn parse_or_refuse<T>(
    value: &Value,
    source: Source,
    read: fn(&Fields<'_>) -> Option<T>,
) -> Result<T, AgentError> {
    let (parsed, findings) = parse(value, source, "", read);
    let first = findings.errors.into_iter().next();
    parsed.ok_or_else(|| AgentError::Invalid(first.unwrap_or_default()))
}
