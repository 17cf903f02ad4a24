//! Reads a definition in JSON or HCL from a file or standard input, and detects the format.

use std::{fs, io, io::Read};

use serde_json::Value;

use crate::{config, error::CliError, format::encoding::decode};

/// Reads a file, or standard input for `-`.
pub(crate) fn text(path: &str) -> Result<String, CliError> {
    let wrong = |why: &dyn std::fmt::Display| match path {
        "-" => CliError(format!("Failed to read stdin: {why}")),
        // `acl bootstrap` may be given its secret in place of the file.
        path => CliError(format!(
            "Failed to read file {}: {why}",
            wire::secret::hide(path)
        )),
    };
    let mut bytes = Vec::new();
    match path {
        "-" => io::stdin().lock().read_to_end(&mut bytes).map(drop),
        path => fs::read(path).map(|read| bytes = read),
    }
    .map_err(|error| wrong(&error))?;
    decode(&bytes).map_err(|why| wrong(&why))
}

/// As [`text`], for a file in the agent's format: errors in a `.json` file are those of JSON.
pub(crate) fn agent_text(path: &str) -> Result<String, CliError> {
    let text = text(path)?;
    config::check_json(path.as_ref(), &text).map_err(CliError)?;
    Ok(text)
}

/// Reads a document: JSON if it begins as an object of JSON does, otherwise HCL.
pub(crate) fn parse(text: &str) -> Result<Value, CliError> {
    config::parse_hcl(text).map_err(CliError)
}
