//! Collects the `services` and `checks` definitions of configuration files.
//!
//! Each is parsed by the agent's own parser, so a mistake is reported at startup and by `curia validate`,
//! with its file and position.

use std::collections::HashMap;

use curia_definitions::{
    fields::{self, Fields, Source},
    registration::{CheckDefinition, Parsed, ServiceDefinition, parse_check, parse_service},
};
use curia_state::metadata::{META_PAIRS_MAX, PairError, ReservedKeys, check_pair};
use serde_json::Value;

use super::{
    ConfigError,
    layer::{Layer, Sourced},
    warnings::Warnings,
};

/// Services and checks to register.
#[derive(Debug, Default)]
pub(super) struct Definitions {
    pub(super) services: Vec<ServiceDefinition>,
    pub(super) checks: Vec<CheckDefinition>,
}

/// Reads all definitions. Of two with one id the later one counts, as in Consul.
pub(super) fn definitions(layer: &Layer, out: &mut Findings) -> Definitions {
    Definitions {
        services: collect(
            "service",
            &layer.services,
            parse_service,
            |one| &one.id,
            out,
        ),
        checks: collect("check", &layer.checks, parse_check, |one| &one.id, out),
    }
}

/// Whether a definition has named ports, of which the parser keeps only one and warns.
fn has_several_ports(block: &Value) -> bool {
    let mut fields = block.as_object().into_iter().flatten();
    fields.any(|(name, entries)| name.eq_ignore_ascii_case("ports") && entries.get(1).is_some())
}

fn collect<T>(
    what: &str,
    blocks: &[Sourced<Value>],
    parse: fn(&Value, &str) -> Parsed<T>,
    id_of: fn(&T) -> &String,
    out: &mut Findings,
) -> Vec<T> {
    let mut found: Vec<T> = Vec::new();
    let mut positions: HashMap<String, usize> = HashMap::new();
    for Sourced { value, origin } in blocks.iter().filter(|block| !block.value.is_null()) {
        let parsed = parse(value, origin);
        out.errors
            .extend(parsed.errors.into_iter().map(ConfigError));
        out.warnings.extend(parsed.warnings);
        if has_several_ports(value) {
            out.warnings.mark_ignored(&format!("{origin}.ports"));
        }
        let Some(definition) = parsed.definition else {
            continue;
        };
        let id = id_of(&definition);
        match positions.get(id) {
            Some(&at) => {
                out.warnings.push(format!(
                    "{origin}: replaces an earlier {what} with the id {id:?}"
                ));
                found[at] = definition;
            }
            None => {
                positions.insert(id.clone(), found.len());
                found.push(definition);
            }
        }
    }
    found
}

/// Mistakes and warnings so far.
#[derive(Debug, Default)]
pub(super) struct Findings {
    pub(super) errors: Vec<ConfigError>,
    pub(super) warnings: Warnings,
}

impl Findings {
    pub(super) fn error(&mut self, text: String) {
        self.errors.push(ConfigError(text));
    }

    /// Reads the watch or audit sink at the position `at`, and adds its mistakes and warnings.
    pub(super) fn read_object<T>(
        &mut self,
        value: &Value,
        at: &str,
        read: fn(&Fields<'_>) -> Option<T>,
    ) -> Option<T> {
        let (found, findings) = fields::read(value, Source::StrictFile, at, read);
        self.errors
            .extend(findings.errors.into_iter().map(ConfigError));
        self.warnings.extend(findings.warnings);
        found
    }
}

/// Consul's rules for a node's metadata.
pub(super) fn check_meta<'m>(
    meta: impl ExactSizeIterator<Item = (&'m String, &'m String)>,
) -> Result<(), String> {
    if meta.len() > META_PAIRS_MAX {
        return Err(format!(
            "cannot contain more than {META_PAIRS_MAX} key/value pairs"
        ));
    }
    for (key, value) in meta {
        check_pair(key, value, ReservedKeys::Refuse).map_err(|why| match why {
            PairError::BlankKey => why.to_string(),
            PairError::InvalidKey => format!(
                "Couldn't load metadata pair ('{key}', …): {why}: use letters, digits, '-' and '_'"
            ),
            _ => format!("{key}: {why}"),
        })?;
    }
    Ok(())
}

#[cfg(test)]
mod tests;
