//! Reads the fields of a definition's objects as leniently as Consul does.
//!
//! Names match in any case, with or without underscores (`EnableTagOverride`, `enable_tag_override`). `null`
//! counts as absent. A mistake is recorded and the field counts as absent, so that parsing continues.

use std::{cell::RefCell, collections::BTreeMap, ops::RangeInclusive};

use curia_syntax::{durations::parse_duration, go_compat::duration_error, suggest::nearest};
use serde_json::Value;

use super::{DecodeError, Findings, Source};
use crate::local::AgentError;

/// The fields of one object.
pub(crate) struct Fields<'a> {
    /// By folded name: the name as written, and the value.
    members: BTreeMap<String, (&'a str, &'a Value)>,
    /// The names that were asked for. In a file, any other is a mistake.
    known: RefCell<Vec<&'static str>>,
    /// Position of the object, such as `service.checks[0]`.
    path: String,
    pub(super) source: Source,
    findings: &'a RefCell<Findings>,
}

impl<'a> Fields<'a> {
    /// The fields of `value`, which must be an object.
    pub(super) fn open(
        value: &'a Value,
        source: Source,
        path: String,
        findings: &'a RefCell<Findings>,
    ) -> Option<Self> {
        let mut fields = Self {
            members: BTreeMap::new(),
            known: RefCell::default(),
            path,
            source,
            findings,
        };
        match fields.unwrapped(value) {
            Value::Null => {}
            Value::Object(members) => {
                for (name, value) in members.iter().filter(|(_, value)| !value.is_null()) {
                    fields.members.insert(folded(name), (name.as_str(), value));
                }
            }
            other => {
                let at = if fields.path.is_empty() { "" } else { " at " };
                let why = format!(
                    "expected an object{at}{}, found {}",
                    fields.path,
                    kind(other)
                );
                fields.refuse(&undecodable(why), "must be an object");
                return None;
            }
        }
        Some(fields)
    }

    pub(super) fn in_file(&self) -> bool {
        self.source == Source::File
    }

    /// In a file, a block may be written as a list.
    fn unwrapped<'v>(&self, value: &'v Value) -> &'v Value {
        match value {
            Value::Array(items) if self.in_file() && items.len() <= 1 => {
                items.first().unwrap_or(&Value::Null)
            }
            value => value,
        }
    }

    /// Position of a field, with its name as written.
    fn path_of(&self, name: &str) -> String {
        let member = self.members.get(&folded(name));
        let name = member.map_or(name, |(written, _)| *written);
        match &*self.path {
            "" => name.to_owned(),
            path => format!("{path}.{name}"),
        }
    }

    fn record(&self, path: &str, in_request: &str, in_file: &str) {
        let text = match self.in_file() {
            true => format!("{path}: {in_file}"),
            false => in_request.to_owned(),
        };
        self.findings.borrow_mut().errors.push(text);
    }

    /// Records a mistake of the object, in the words for its source.
    pub(super) fn refuse(&self, in_request: &str, in_file: &str) {
        self.record(&self.path, in_request, in_file);
    }

    /// Records a mistake of one field, likewise.
    pub(super) fn refuse_field(&self, name: &str, in_request: &str, in_file: &str) {
        self.record(&self.path_of(name), in_request, in_file);
    }

    /// Records a mistake that must not keep a server from starting, because released versions start with it.
    pub(super) fn unusable(&self, why: &str) {
        let mut findings = self.findings.borrow_mut();
        match self.in_file() {
            true => findings.unusable.push(format!("{}: {why}", self.path)),
            false => findings.errors.push(why.to_owned()),
        }
    }

    /// Warns that a field means nothing here.
    pub(super) fn no_effect(&self, name: &str) {
        let text = format!("{}: has no effect on a curia agent", self.path_of(name));
        self.findings.borrow_mut().warnings.push(text);
    }

    /// Errors in the whole definition so far.
    pub(super) fn error_count(&self) -> usize {
        self.findings.borrow().errors.len()
    }

    fn wrong(&self, name: &str, wanted: &str, found: &Value) {
        self.wrong_as(name, wanted, wanted, found);
    }

    fn wrong_as(&self, name: &str, in_request: &str, in_file: &str, found: &Value) {
        let why = format!(
            "{}: expected {in_request}, found {}",
            self.path_of(name),
            kind(found)
        );
        self.refuse_field(name, &undecodable(why), &format!("must be {in_file}"));
    }

    /// The value of a field as it is.
    pub(super) fn raw(&self, name: &'static str) -> Option<&'a Value> {
        self.known.borrow_mut().push(name);
        self.members.get(&folded(name)).map(|(_, value)| *value)
    }

    /// The value of a field that holds one block.
    pub(super) fn block(&self, name: &'static str) -> Option<&'a Value> {
        Some(self.unwrapped(self.raw(name)?)).filter(|value| !value.is_null())
    }

    fn read<T: Default>(
        &self,
        name: &'static str,
        wanted: &str,
        read: impl FnOnce(&Value) -> Option<T>,
    ) -> T {
        let Some(value) = self.raw(name) else {
            return T::default();
        };
        read(value).unwrap_or_else(|| {
            self.wrong(name, wanted, value);
            T::default()
        })
    }

    pub(super) fn text(&self, name: &'static str) -> String {
        self.read(name, "a string", text)
    }

    pub(super) fn flag(&self, name: &'static str) -> bool {
        self.read(name, "true or false", Value::as_bool)
    }

    pub(super) fn texts(&self, name: &'static str) -> Vec<String> {
        self.read(name, "a list of strings", |value| {
            texts(value).filter(|_| value.is_array() || self.in_file())
        })
    }

    pub(super) fn pairs(&self, name: &'static str) -> BTreeMap<String, String> {
        self.read(name, "an object of strings", |value| {
            map(self.unwrapped(value), text)
        })
    }

    pub(super) fn headers(&self, name: &'static str) -> BTreeMap<String, Vec<String>> {
        let wanted = "an object of lists of strings";
        self.read(name, wanted, |value| map(self.unwrapped(value), texts))
    }

    /// A whole number within `range`. `outside` words the refusal of a request with another.
    pub(super) fn number(
        &self,
        name: &'static str,
        range: RangeInclusive<i64>,
        outside: impl FnOnce(i64) -> String,
    ) -> Option<i64> {
        let value = self.raw(name)?;
        let wanted = match (range.start(), range.end()) {
            (min, &i64::MAX) => format!("a whole number, {min} or greater"),
            (min, max) => format!("a whole number from {min} to {max}"),
        };
        match whole(value) {
            Some(number) if range.contains(&number) => return Some(number),
            Some(number) => self.refuse_field(name, &outside(number), &format!("must be {wanted}")),
            None => self.wrong_as(name, "a whole number", &wanted, value),
        }
        None
    }

    /// A duration in nanoseconds; 0 when absent or empty. Only the API takes a number or a negative one.
    pub(super) fn duration_ns(&self, name: &'static str) -> u64 {
        let wanted = "a duration such as \"10s\"";
        let Some(value) = self.raw(name) else {
            return 0;
        };
        let nanos = match value {
            Value::String(text) if text.is_empty() => Some(0),
            Value::String(text) => parse_duration(text),
            _ if self.in_file() => None,
            _ => {
                let float = value.as_f64().filter(|nanos| nanos.abs() < i64::MAX as f64);
                value.as_i64().or(float.map(|nanos| nanos as i64))
            }
        };
        match (nanos, value) {
            (Some(nanos @ 0..), _) => return nanos as u64,
            (Some(_), _) if !self.in_file() => {}
            (None, Value::String(text)) => {
                let why = format!("{}: {}", self.path_of(name), duration_error(text));
                self.refuse_field(name, &undecodable(why), &format!("must be {wanted}"));
            }
            _ => self.wrong(name, wanted, value),
        }
        0
    }

    fn child(&self, value: &'a Value, path: String) -> Option<Self> {
        Self::open(value, self.source, path, self.findings)
    }

    /// The fields of a member that is an object.
    pub(super) fn object(&self, name: &'static str) -> Option<Self> {
        self.child(self.block(name)?, self.path_of(name))
    }

    /// The objects of a list, without `null`s. In a file, one object is a list too.
    pub(super) fn objects(&self, name: &'static str) -> Vec<Self> {
        let path = self.path_of(name);
        match self.raw(name) {
            None => Vec::new(),
            Some(Value::Array(list)) => list
                .iter()
                .enumerate()
                .filter(|(_, value)| !value.is_null())
                .filter_map(|(at, value)| self.child(value, format!("{path}[{at}]")))
                .collect(),
            Some(one) if self.in_file() => self.child(one, path).into_iter().collect(),
            Some(other) => {
                self.wrong(name, "a list of objects", other);
                Vec::new()
            }
        }
    }

    /// The objects of a member that maps names to objects.
    pub(super) fn named_objects(&self, name: &'static str) -> Vec<(&'a String, Self)> {
        let path = self.path_of(name);
        match self.block(name) {
            None => Vec::new(),
            Some(Value::Object(members)) => members
                .iter()
                .filter_map(|(key, value)| Some((key, self.child(value, format!("{path}.{key}"))?)))
                .collect(),
            Some(other) => {
                self.wrong(name, "an object", other);
                Vec::new()
            }
        }
    }

    /// Whether no field is set.
    pub(super) fn is_unset(&self) -> bool {
        self.members.values().all(|(_, value)| is_unset(value))
    }

    /// In a file, reports the fields that were not asked for: a warning for `ignored`, else an error.
    pub(super) fn close(&self, ignored: &[&str]) {
        if !self.in_file() {
            return;
        }
        let known = self.known.borrow();
        for (name, (written, value)) in &self.members {
            let same = |other: &&str| folded(other) == *name;
            if ignored.iter().any(same) {
                if !is_unset(value) {
                    self.no_effect(name);
                }
            } else if !known.iter().any(same) {
                let hint = nearest(written, known.iter().copied());
                let hint = hint.map(|known| format!(" (did you mean {known}?)"));
                self.refuse_field(
                    name,
                    "",
                    &format!("unknown key{}", hint.unwrap_or_default()),
                );
            }
        }
    }
}

/// Consul's refusal of a body that does not fit its types.
pub(super) fn undecodable(why: String) -> String {
    AgentError::from(DecodeError(why)).to_string()
}

/// Whether a value is what generators write for an unset field: empty, zero or false.
pub(super) fn is_unset(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(flag) => !flag,
        Value::String(text) => text.is_empty(),
        Value::Number(number) => number.as_f64() == Some(0.0),
        Value::Array(list) => list.is_empty(),
        Value::Object(map) => map.is_empty(),
    }
}

/// A field's name without case and underscores.
pub(super) fn folded(name: &str) -> String {
    name.chars()
        .filter(|c| *c != '_')
        .flat_map(char::to_lowercase)
        .collect()
}

/// A string, which is empty for `null`.
fn text(value: &Value) -> Option<String> {
    match value {
        Value::Null => Some(String::new()),
        value => value.as_str().map(str::to_owned),
    }
}

/// A list of strings. A single string is a list of one.
fn texts(value: &Value) -> Option<Vec<String>> {
    match value {
        Value::Null => Some(Vec::new()),
        Value::Array(list) => list.iter().map(text).collect(),
        one => text(one).map(|text| vec![text]),
    }
}

fn map<T>(value: &Value, read: fn(&Value) -> Option<T>) -> Option<BTreeMap<String, T>> {
    if value.is_null() {
        return Some(BTreeMap::new());
    }
    let members = value.as_object()?.iter();
    members
        .map(|(name, value)| Some((name.clone(), read(value)?)))
        .collect()
}

/// A whole number, which generators may write as `8080.0`.
fn whole(value: &Value) -> Option<i64> {
    let float = value.as_f64().filter(|number| number.fract() == 0.0);
    value.as_i64().or(float.map(|number| number as i64))
}

fn kind(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "a boolean",
        Value::Number(_) => "a number",
        Value::String(_) => "a string",
        Value::Array(_) => "a list",
        Value::Object(_) => "an object",
    }
}
