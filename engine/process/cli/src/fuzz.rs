//! Entry points for the fuzzers of the configuration loader, the HCL parser and `import-agent`.

use std::collections::BTreeMap;

use crate::config;

/// Reads the text of a configuration file and checks it, as `curia validate` does; the warnings, or
/// all that is wrong.
///
/// # Errors
/// Every mistake, each a sentence.
pub fn configuration(text: &str, hcl: bool) -> Result<Vec<String>, Vec<String>> {
    config::of_text(text, hcl).map_err(|errors| errors.iter().map(ToString::to_string).collect())
}

/// The tree of a document in HCL.
///
/// # Errors
/// Place and reason.
pub fn hcl(text: &str) -> Result<serde_json::Value, String> {
    config::parse_hcl(text)
}

/// The files, by path, that `curia import-agent` makes of Consul's files of a service, a check and a status.
pub fn import_agent(stored: [&[u8]; 3]) -> BTreeMap<String, Vec<u8>> {
    curia_registry::consul_dir::convert(stored)
}
