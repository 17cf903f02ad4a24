//! Reads the fields of an auth method's `Config` with the conversions that Consul makes.
//!
//! Consul decodes it weakly (`mapstructure`), and stores it as it was given. Its archives therefore have numbers
//! as text, single values for lists, and lists of objects, as HCL makes them, for objects.

use std::collections::{BTreeMap, BTreeSet};

use curia_syntax::durations::parse_duration;
use serde_json::{Map, Value};

use crate::config::ConfigError;

/// The fields that have not been read yet.
pub(crate) struct Fields(pub Map<String, Value>);

impl Fields {
    fn take(&mut self, name: &str) -> Value {
        let key = self
            .0
            .keys()
            .find(|key| key.eq_ignore_ascii_case(name))
            .cloned();
        key.and_then(|key| self.0.remove(&key)).unwrap_or_default()
    }

    pub fn text(&mut self, name: &str) -> Result<String, ConfigError> {
        text(self.take(name)).ok_or_else(|| ConfigError(format!("{name} must be a string")))
    }

    pub fn texts(&mut self, name: &str) -> Result<Vec<String>, ConfigError> {
        let items = match self.take(name) {
            Value::Array(items) => items,
            Value::Object(map) if map.is_empty() => Vec::new(),
            none if none.is_null() || none == "" => Vec::new(),
            one => vec![one],
        };
        let texts: Option<_> = items.into_iter().map(text).collect();
        texts.ok_or_else(|| ConfigError(format!("{name} must be a list of strings")))
    }

    pub fn mappings(&mut self, name: &str) -> Result<BTreeMap<String, String>, ConfigError> {
        let (mut mappings, mut targets) = (BTreeMap::new(), BTreeSet::new());
        merge(self.take(name), &mut mappings)
            .ok_or_else(|| ConfigError(format!("{name} must be an object of strings")))?;
        match mappings.values().find(|target| !targets.insert(*target)) {
            Some(target) => Err(ConfigError(format!(
                "{name} maps several claims to {target:?}"
            ))),
            None => Ok(mappings),
        }
    }

    /// 0 selects the default, and a negative duration none. A number is in nanoseconds.
    pub fn leeway_s(&mut self, name: &str, default_s: f64) -> Result<f64, ConfigError> {
        let ns = match self.take(name) {
            none if none.is_null() || none == "" => Some(0),
            Value::Bool(flag) => Some(flag.into()),
            Value::String(text) => parse_duration(&text).or_else(|| integer(&text)),
            value => value.as_f64().map(|ns| ns as i64),
        };
        match ns {
            None => Err(ConfigError(format!(
                "{name} must be a duration such as \"30s\""
            ))),
            Some(0) => Ok(default_s),
            Some(ns) => Ok(ns.max(0) as f64 / 1e9),
        }
    }
}

fn text(value: Value) -> Option<String> {
    match value {
        Value::Null => Some(String::new()),
        Value::Bool(flag) => Some(u8::from(flag).to_string()),
        Value::Number(number) => Some(number.as_f64()?.to_string()),
        Value::String(text) => Some(text),
        Value::Array(_) | Value::Object(_) => None,
    }
}

fn merge(value: Value, into: &mut BTreeMap<String, String>) -> Option<()> {
    match value {
        Value::Null => Some(()),
        Value::Array(parts) => parts.into_iter().try_for_each(|part| merge(part, into)),
        Value::Object(map) => map.into_iter().try_for_each(|(claim, name)| {
            into.insert(claim, text(name)?);
            Some(())
        }),
        _ => None,
    }
}

/// An integer as in Go's source code: its prefix gives the base.
fn integer(text: &str) -> Option<i64> {
    let digits = text.strip_prefix(['-', '+']).unwrap_or(text);
    let digits = digits.to_ascii_lowercase().replace('_', "");
    let (base, digits) = match digits.split_at_checked(2) {
        Some(("0x", rest)) => (16, rest),
        Some(("0o", rest)) => (8, rest),
        Some(("0b", rest)) => (2, rest),
        _ if digits.starts_with('0') => (8, &*digits),
        _ => (10, &*digits),
    };
    let number = i64::try_from(u64::from_str_radix(digits, base).ok()?).ok()?;
    Some(if text.starts_with('-') {
        -number
    } else {
        number
    })
}
