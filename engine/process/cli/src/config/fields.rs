//! Extracts typed fields from the object of a watch or an audit sink, and reports the remaining ones.
//!
//! Fields are taken one at a time. An error is recorded with its position, and parsing continues. Any
//! field left at the end is unknown.

use std::{collections::BTreeMap, time::Duration};

use curia_syntax::{durations::parse_duration, suggest::nearest};
use serde_json::Value;

use super::{
    definitions::Findings,
    layer::{several, single},
};

/// A name without case and underscores: as files and the API spell it alike.
fn normalize(key: &str) -> String {
    key.bytes()
        .filter(|b| *b != b'_')
        .map(|b| char::from(b.to_ascii_lowercase()))
        .collect()
}

/// A string, which is empty for `null`.
fn text(value: &Value) -> Option<String> {
    match value {
        Value::Null => Some(String::new()),
        value => value.as_str().map(String::from),
    }
}

/// A list of strings. A single string is a list of one.
fn list(value: &Value) -> Option<Vec<String>> {
    match value {
        Value::Null => Some(Vec::new()),
        value => several(value.clone()).iter().map(text).collect(),
    }
}

/// Members of an object that are taken out one by one.
pub(super) struct Fields<'o> {
    pub(super) at: &'o str,
    /// By normalized name: the name as written, and the value.
    members: BTreeMap<String, (String, Value)>,
    pub(super) out: &'o mut Findings,
}

impl<'o> Fields<'o> {
    pub(super) fn open(value: &Value, at: &'o str, out: &'o mut Findings) -> Option<Self> {
        let Value::Object(members) = single(value.clone()) else {
            out.error(format!("{at}: must be an object"));
            return None;
        };
        let members = members
            .into_iter()
            .map(|(key, value)| (normalize(&key), (key, value)))
            .collect();
        Some(Self { at, members, out })
    }

    pub(super) fn error(&mut self, key: &str, why: &str) {
        self.out.error(format!("{}.{key}: {why}", self.at));
    }

    /// A member, unless it is absent or null.
    pub(super) fn take(&mut self, key: &str) -> Option<Value> {
        let (_, value) = self.members.remove(&normalize(key))?;
        Some(value).filter(|value| !value.is_null())
    }

    pub(super) fn read<T>(
        &mut self,
        key: &str,
        wanted: &str,
        read: impl FnOnce(&Value) -> Option<T>,
    ) -> Option<T> {
        let value = self.take(key)?;
        let read = read(&value);
        if read.is_none() {
            self.error(key, &format!("must be {wanted}"));
        }
        read
    }

    pub(super) fn text(&mut self, key: &str) -> Option<String> {
        self.read(key, "text", |value| value.as_str().map(String::from))
    }

    pub(super) fn flag(&mut self, key: &str) -> Option<bool> {
        self.read(key, "true or false", Value::as_bool)
    }

    pub(super) fn duration(&mut self, key: &str) -> Option<Duration> {
        self.read(key, "a duration such as \"10s\"", |value| {
            let nanos = parse_duration(value.as_str()?)?;
            Some(Duration::from_nanos(u64::try_from(nanos).ok()?))
        })
    }

    pub(super) fn texts(&mut self, key: &str) -> Vec<String> {
        self.read(key, "a list of strings", list)
            .unwrap_or_default()
    }

    pub(super) fn headers(&mut self) -> BTreeMap<String, Vec<String>> {
        self.read("header", "an object of lists of strings", |value| {
            let Value::Object(members) = single(value.clone()) else {
                return None;
            };
            members
                .into_iter()
                .map(|(name, value)| Some((name, list(&value)?)))
                .collect()
        })
        .unwrap_or_default()
    }

    /// What is left: a warning for `ignored`, an error for what is not known.
    pub(super) fn close(self, ignored: &[&str], known: &[&'static str]) {
        for (name, (written, value)) in self.members {
            let at = self.at;
            if ignored.iter().any(|key| normalize(key) == name) {
                if !value.is_null() {
                    self.out
                        .warnings
                        .push(format!("{at}.{written}: has no effect on a curia agent"));
                }
                continue;
            }
            let hint = match nearest(&written, known.iter().copied()) {
                Some(known) => format!(" (did you mean {known}?)"),
                None => String::new(),
            };
            self.out.error(format!("{at}.{written}: unknown key{hint}"));
        }
    }
}
