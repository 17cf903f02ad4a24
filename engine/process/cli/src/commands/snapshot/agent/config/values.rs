//! Merges the snapshot agent's files and flags into one value per key, each with its origin.
//!
//! Later values override earlier ones, and the blocks of `backup_destinations` are appended. As in Consul, an
//! empty string sets nothing. Errors quote no value of an unknown or refused key, which may be a secret.

use std::{collections::BTreeMap, time::Duration};

use curia_syntax::{go_compat::parse_bool, suggest::nearest};
use serde_json::Value;

use super::settings::{CommandLine, OTHER_KEYS, SETTINGS, UNSUPPORTED};
use crate::{config, format::durations};

/// A setting as text, and the flag, or the file and key, that gave it.
pub(super) struct Given {
    pub(super) text: String,
    pub(super) origin: String,
}

/// Settings by their keys below `snapshot_agent`.
#[derive(Default)]
pub(super) struct Values(pub(super) BTreeMap<&'static str, Given>);

impl Values {
    pub(super) fn get(&self, key: &str) -> Option<&Given> {
        debug_assert!(keys().any(|known| known == key), "{key}");
        self.0.get(key)
    }

    pub(super) fn text(&self, key: &str) -> Option<String> {
        self.get(key).map(|given| given.text.clone())
    }

    /// `expected` completes "must be" in the error.
    pub(super) fn parsed<T>(
        &self,
        key: &str,
        expected: &str,
        parse: fn(&str) -> Option<T>,
    ) -> Result<Option<T>, String> {
        let parse = |Given { text, origin }: &Given| {
            parse(text).ok_or_else(|| format!("{origin}: {text:?} must be {expected}"))
        };
        self.get(key).map(parse).transpose()
    }

    pub(super) fn is_on(&self, key: &str) -> Result<bool, String> {
        Ok(self.parsed(key, "true or false", parse_bool)? == Some(true))
    }

    pub(super) fn duration(&self, key: &str) -> Result<Option<Duration>, String> {
        self.parsed(key, "a duration such as 30m or 1h", durations::parse)
    }

    fn set(&mut self, key: &'static str, text: String, origin: String) {
        if !text.is_empty() {
            self.0.insert(key, Given { text, origin });
        }
    }
}

fn keys() -> impl Iterator<Item = &'static str> {
    SETTINGS.iter().map(|setting| setting.1).chain(OTHER_KEYS)
}

/// All that the files and flags say.
#[derive(Default)]
pub(super) struct Merged {
    pub(super) values: Values,
    /// The blocks of `backup_destinations`, with the keys of `local_storage` or `aws_storage`.
    pub(super) destinations: Vec<Values>,
    pub(super) warnings: Vec<String>,
    pub(super) errors: Vec<String>,
}

impl Merged {
    pub(super) fn new(given: &CommandLine) -> Self {
        let (mut merged, mut values) = (Self::default(), Values::default());
        merged.errors.clone_from(&given.refused);
        match config::documents(&given.sources, &mut merged.warnings) {
            Err(errors) => merged.errors.extend(errors.iter().map(ToString::to_string)),
            Ok(documents) => {
                // A directory may be shared with a server, whose keys are not checked here.
                let mut is_missing = !given.sources.named.is_empty();
                for (path, document) in &documents {
                    if let Some(block) = document.get("snapshot_agent") {
                        let origin = format!("{}: snapshot_agent", path.display());
                        merged.take(&mut values, "", block, &origin);
                        is_missing = false;
                    }
                }
                if is_missing {
                    let why =
                        "no configuration file has a snapshot_agent block: put the keys into one";
                    merged.errors.push(why.into());
                }
            }
        }
        for &(&(flag, key, ..), ref text) in &given.values {
            values.set(key, text.clone(), format!("-{flag}"));
        }
        Self { values, ..merged }
    }

    /// Takes the `value` of `key`, which is empty for `snapshot_agent` itself.
    fn take(&mut self, into: &mut Values, key: &str, value: &Value, origin: &str) {
        let is_block = key.is_empty()
            || keys().any(|known| known.split_once('.').is_some_and(|(block, _)| block == key));
        let unsupported = UNSUPPORTED
            .iter()
            .find(|feature| feature.keys.contains(&key));
        let why = match (keys().find(|known| *known == key), unsupported, value) {
            (_, _, Value::Null) => return,
            (_, Some(_), value) if is_unset(value) => return,
            (_, Some(feature), _) => feature.why.to_owned(),
            (Some(key), _, Value::String(text)) => {
                return into.set(key, text.clone(), origin.into());
            }
            (Some(key), _, Value::Bool(_) | Value::Number(_)) => {
                return into.set(key, value.to_string(), origin.into());
            }
            (Some(_), ..) => "must be a single value, not a list or a block".to_owned(),
            _ if key == "backup_destinations" => return self.take_destinations(value, origin),
            // Merging them would silently drop a destination.
            _ if is_block && key.ends_with("_storage") && blocks(value).len() > 1 => {
                "is given more than once: put several destinations into backup_destinations"
                    .to_owned()
            }
            _ if is_block => {
                for (name, member) in self.members(value, origin) {
                    let key = match key {
                        "" => name.clone(),
                        block => format!("{block}.{name}"),
                    };
                    self.take(into, &key, member, &format!("{origin}.{name}"));
                }
                return;
            }
            _ => match nearest(key, keys()) {
                Some(known) => format!("unknown key (did you mean {known}?)"),
                None => "unknown key".to_owned(),
            },
        };
        self.errors.push(format!("{origin}: {why}"));
    }

    fn take_destinations(&mut self, value: &Value, origin: &str) {
        for (kind, listed) in self.members(value, origin) {
            let origin = format!("{origin}.{kind}");
            if !kind.ends_with("_storage") {
                self.errors.push(format!(
                    "{origin}: unknown key: use local_storage or aws_storage"
                ));
                continue;
            }
            for block in blocks(listed) {
                let mut values = Values::default();
                self.take(&mut values, kind, block, &origin);
                if let Some(key) = required_key(kind).filter(|key| values.get(key).is_none()) {
                    // One with settings of its own is refused with the other destinations' errors.
                    self.warnings
                        .push(format!("{origin}: a block without {key} is skipped"));
                }
                self.destinations.push(values);
            }
        }
    }

    /// The members of a block, or of each of its repetitions.
    fn members<'v>(&mut self, value: &'v Value, origin: &str) -> Vec<(&'v String, &'v Value)> {
        let mut members = Vec::new();
        for block in blocks(value) {
            match block.as_object() {
                Some(block) => members.extend(block),
                None => self.errors.push(format!("{origin}: must be a block")),
            }
        }
        members
    }
}

/// The key without which a block of `backup_destinations` names no destination.
fn required_key(kind: &str) -> Option<&'static str> {
    match kind {
        "local_storage" => Some("local_storage.path"),
        "aws_storage" => Some("aws_storage.s3_bucket"),
        _ => None,
    }
}

/// A repeated block is a list.
fn blocks(value: &Value) -> &[Value] {
    value
        .as_array()
        .map_or(std::slice::from_ref(value), Vec::as_slice)
}

/// Whether a value has nothing but Go's zero values, as Consul's example configuration does.
fn is_unset(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(is_on) => !is_on,
        Value::Number(_) => false,
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.iter().all(is_unset),
        Value::Object(members) => members.values().all(is_unset),
    }
}
