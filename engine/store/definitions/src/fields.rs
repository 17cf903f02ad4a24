//! Reads the fields of a service, check, watch or audit sink as leniently as Consul does.
//!
//! Names match in any case, with or without underscores (`EnableTagOverride`, `enable_tag_override`). `null`
//! counts as absent. A mistake is recorded and the field counts as absent, so that parsing continues.

use std::{
    cell::{LazyCell, RefCell},
    collections::BTreeMap,
    fmt::Display,
    ops::RangeInclusive,
    time::Duration,
};

use curia_syntax::{
    durations::parse_duration,
    go_compat::duration_error,
    suggest::{is_near_miss, nearest},
};
use serde_json::Value;

use crate::registration::ID_BYTES_MAX;

/// What a duration must be, for messages.
const DURATION: &str = "a duration such as \"10s\"";

/// Where a definition comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    /// The agent's API.
    Request,
    /// A configuration file, where a block may be a list of one and unknown keys are mistakes.
    File,
    /// A watch or an audit sink in a configuration file. As `File`, except that `null` and `[]` are not objects,
    /// an unknown key is a mistake even if it is `null`, and a message spells a known key as the manual does.
    StrictFile,
    /// The data directory. Rules that an earlier release lacked do not apply.
    Stored,
}

/// Why one field of a definition is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FieldError {
    /// The first name is unknown, and a near miss of the second.
    #[error("unknown field {0:?} (did you mean {1:?}?)")]
    Misspelt(String, String),
    /// The field at this path cannot hold this value.
    #[error("{0} cannot be {1}")]
    Unfit(String, Value),
    /// The field at this path has this text, which is no duration.
    #[error("{0}: {why}", why = duration_error(.1))]
    Duration(String, String),
    /// This id or name has so many bytes, which is over [`ID_BYTES_MAX`].
    #[error("{0} of {1} bytes is too long, at most {ID_BYTES_MAX} bytes")]
    LongName(String, usize),
}

/// What is wrong with a definition.
#[derive(Debug, Default)]
pub struct Findings {
    /// Mistakes that make it invalid.
    pub errors: Vec<String>,
    /// Only for files: keys without effect, and values that were replaced.
    pub warnings: Vec<String>,
}

/// Passes the fields of `value` to `read`, unless it is not an object. `at` is its position in a file.
pub fn read<T>(
    value: &Value,
    source: Source,
    at: &str,
    read: impl FnOnce(&Fields<'_>) -> Option<T>,
) -> (Option<T>, Findings) {
    let findings = RefCell::default();
    let found = Fields::open(value, source, at.to_owned(), &findings).and_then(|all| read(&all));
    (found, findings.into_inner())
}

/// The fields of one object.
pub struct Fields<'a> {
    /// By folded name: the name as written, and the value.
    members: BTreeMap<String, (&'a str, &'a Value)>,
    /// The names that were asked for. In a file, any other is a mistake.
    known: RefCell<Vec<&'static str>>,
    /// Position of the object, such as `service.checks[0]`.
    path: String,
    pub(crate) source: Source,
    findings: &'a RefCell<Findings>,
}

impl<'a> Fields<'a> {
    /// The fields of `value`, which must be an object.
    fn open(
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
            Value::Null if !fields.is_strict() => {}
            Value::Object(members) => {
                for (name, value) in members {
                    if fields.is_strict() || !value.is_null() {
                        fields.members.insert(folded(name), (name.as_str(), value));
                    }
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

    pub(crate) fn in_file(&self) -> bool {
        matches!(self.source, Source::File | Source::StrictFile)
    }

    fn is_strict(&self) -> bool {
        self.source == Source::StrictFile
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

    /// Position of a field, with its name as written unless the source is strict.
    fn path_of(&self, name: &str) -> String {
        let member = self
            .members
            .get(&folded(name))
            .filter(|_| !self.is_strict());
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
    pub(crate) fn refuse(&self, in_request: &str, in_file: &str) {
        self.record(&self.path, in_request, in_file);
    }

    /// Records a mistake of one field, likewise.
    pub(crate) fn refuse_field(&self, name: &str, in_request: &str, in_file: &str) {
        self.record(&self.path_of(name), in_request, in_file);
    }

    /// Records a mistake of one field that has the same words for every source.
    pub fn error(&self, name: &str, why: &str) {
        self.refuse_field(name, why, why);
    }

    /// Records a mistake of the object that has the same words for every source.
    pub(crate) fn invalid(&self, why: &str) {
        self.refuse(why, why);
    }

    /// Warns that a field means nothing here.
    pub(crate) fn no_effect(&self, name: &str) {
        self.warn(name, "has no effect on a curia agent");
    }

    /// Records a warning about one field.
    pub(crate) fn warn(&self, name: &str, why: &str) {
        let text = format!("{}: {why}", self.path_of(name));
        self.findings.borrow_mut().warnings.push(text);
    }

    /// Errors in the whole definition so far.
    pub(crate) fn error_count(&self) -> usize {
        self.findings.borrow().errors.len()
    }

    /// Whether further mistakes would go unreported, as all but the first do outside a file.
    pub(crate) fn is_refused(&self) -> bool {
        !self.in_file() && self.error_count() > 0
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
    pub fn raw(&self, name: &'static str) -> Option<&'a Value> {
        self.known.borrow_mut().push(name);
        let (_, value) = *self.members.get(&folded(name))?;
        (!value.is_null()).then_some(value)
    }

    /// The value of a field that holds one block.
    pub(crate) fn block(&self, name: &'static str) -> Option<&'a Value> {
        Some(self.unwrapped(self.raw(name)?)).filter(|value| !value.is_null())
    }

    /// A field as `read` converts it. If that fails, the mistake says that the field must be `wanted`.
    pub fn read<T>(
        &self,
        name: &'static str,
        wanted: &str,
        read: impl FnOnce(&Value) -> Option<T>,
    ) -> Option<T> {
        let value = self.raw(name)?;
        let converted = read(value);
        if converted.is_none() {
            self.wrong(name, wanted, value);
        }
        converted
    }

    /// A string, if it is given.
    pub fn optional_text(&self, name: &'static str) -> Option<String> {
        let wanted = if self.is_strict() { "text" } else { "a string" };
        self.read(name, wanted, text)
    }

    /// A string; empty when absent.
    pub fn text(&self, name: &'static str) -> String {
        self.optional_text(name).unwrap_or_default()
    }

    /// A boolean, if it is given.
    pub fn optional_flag(&self, name: &'static str) -> Option<bool> {
        self.read(name, "true or false", Value::as_bool)
    }

    /// A boolean; false when absent.
    pub fn flag(&self, name: &'static str) -> bool {
        self.optional_flag(name).unwrap_or_default()
    }

    /// A list of strings. In a file, one string is a list too.
    pub fn texts(&self, name: &'static str) -> Vec<String> {
        self.read(name, "a list of strings", |value| {
            texts(value).filter(|_| value.is_array() || self.in_file())
        })
        .unwrap_or_default()
    }

    pub(crate) fn pairs(&self, name: &'static str) -> BTreeMap<String, String> {
        self.map(name, "an object of strings", text)
    }

    /// The values of HTTP headers, by name.
    pub fn headers(&self, name: &'static str) -> BTreeMap<String, Vec<String>> {
        self.map(name, "an object of lists of strings", texts)
    }

    fn map<T>(
        &self,
        name: &'static str,
        wanted: &str,
        read: fn(&Value) -> Option<T>,
    ) -> BTreeMap<String, T> {
        self.read(name, wanted, |value| match self.unwrapped(value) {
            Value::Null if !self.is_strict() => Some(BTreeMap::new()),
            Value::Object(members) => {
                let mut all = BTreeMap::new();
                for (name, value) in members {
                    all.insert(name.clone(), read(value)?);
                }
                Some(all)
            }
            _ => None,
        })
        .unwrap_or_default()
    }

    /// A duration in Go's format that is not negative, if it is given.
    pub fn optional_duration(&self, name: &'static str) -> Option<Duration> {
        self.read(name, DURATION, |value| {
            let nanos = parse_duration(value.as_str()?)?;
            Some(Duration::from_nanos(u64::try_from(nanos).ok()?))
        })
    }

    /// A whole number within `range`. `outside` words the refusal of a request with another.
    pub(crate) fn number(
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
    pub(crate) fn duration_ns(&self, name: &'static str) -> u64 {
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
                self.refuse_field(name, &undecodable(why), &format!("must be {DURATION}"));
            }
            _ => self.wrong(name, DURATION, value),
        }
        0
    }

    fn child(&self, value: &'a Value, path: String) -> Option<Self> {
        Self::open(value, self.source, path, self.findings)
    }

    /// The fields of a member that is an object.
    pub fn object(&self, name: &'static str) -> Option<Self> {
        let value = if self.is_strict() {
            self.raw(name)
        } else {
            self.block(name)
        };
        self.child(value?, self.path_of(name))
    }

    /// The objects of a list, without `null`s. In a file, one object is a list too.
    pub(crate) fn objects(&self, name: &'static str) -> Vec<Self> {
        let path = self.path_of(name);
        match self.raw(name) {
            None => Vec::new(),
            Some(Value::Array(list)) => list
                .iter()
                .enumerate()
                .take_while(|_| !self.is_refused())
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
    pub(crate) fn named_objects(&self, name: &'static str) -> Vec<(&'a String, Self)> {
        let path = self.path_of(name);
        match self.block(name) {
            None => Vec::new(),
            Some(Value::Object(members)) => members
                .iter()
                .take_while(|_| !self.is_refused())
                .filter_map(|(key, value)| Some((key, self.child(value, format!("{path}.{key}"))?)))
                .collect(),
            Some(other) => {
                self.wrong(name, "an object", other);
                Vec::new()
            }
        }
    }

    /// Whether no field is set.
    pub(crate) fn is_unset(&self) -> bool {
        self.members.values().all(|(_, value)| is_unset(value))
    }

    /// In a file, reports the fields that were not asked for: a warning for `ignored`, else an error. In a request,
    /// reports only [near misses](check_spelling).
    pub fn close(&self, ignored: &[&str]) {
        self.close_with_hints(ignored, &self.known.borrow());
    }

    /// As [`close`](Self::close), with the keys to suggest for a misspelt one.
    pub fn close_with_hints(&self, ignored: &[&str], hints: &[&str]) {
        let known = self.known.borrow();
        if self.source == Source::Request {
            let asked = Vec::from_iter(known.iter().map(|name| (*name, folded(name))));
            let is_asked = |name: &str| asked.iter().any(|(_, other)| other == name);
            let unknown = self.members.iter().filter(|(name, _)| !is_asked(name));
            let absent = asked
                .iter()
                .filter(|(_, name)| !self.members.contains_key(name));
            let unknown = unknown.map(|(_, (written, _))| *written);
            if let Err(why) = check_spelling(unknown, absent.map(|(name, _)| *name)) {
                self.invalid(&undecodable(why));
            }
        }
        if !self.in_file() {
            return;
        }
        let is_absent = if self.is_strict() {
            Value::is_null
        } else {
            is_unset
        };
        for (name, (written, value)) in &self.members {
            let same = |other: &&str| folds_to(other, name);
            if ignored.iter().any(same) {
                if !is_absent(value) {
                    self.no_effect(written);
                }
            } else if !known.iter().any(same) {
                let hint = nearest(written, hints.iter().copied());
                let hint = hint.map(|known| format!(" (did you mean {known}?)"));
                self.error(written, &format!("unknown key{}", hint.unwrap_or_default()));
            }
        }
    }
}

/// Refuses the first `unknown` field of a request that is a near miss of an `absent` one. Other unknown fields pass,
/// because clients send those of other releases and editions of Consul.
///
/// # Errors
/// [`FieldError::Misspelt`].
pub fn check_spelling<'n>(
    unknown: impl Iterator<Item = &'n str>,
    absent: impl Iterator<Item = &'n str>,
) -> Result<(), FieldError> {
    // Finding them takes a lookup for each field, and a body may have 60,000 unknown names.
    let absent = LazyCell::new(|| Vec::from_iter(absent));
    for name in unknown {
        if let Some(meant) = absent.iter().find(|field| is_near_miss(name, field)) {
            return Err(FieldError::Misspelt(name.to_owned(), (*meant).to_owned()));
        }
    }
    Ok(())
}

/// Consul's refusal of a body that does not fit its types.
pub(crate) fn undecodable(why: impl Display) -> String {
    format!("Request decode failed: {why}")
}

/// Whether a value is what generators write for an unset field: empty, zero or false.
pub(crate) fn is_unset(value: &Value) -> bool {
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
pub(crate) fn folded(name: &str) -> String {
    // Each definition asks for dozens of names, and Unicode's mapping is many times slower.
    if name.is_ascii() {
        let mut folded = name.to_ascii_lowercase();
        folded.retain(|letter| letter != '_');
        return folded;
    }
    name.chars()
        .filter(|c| *c != '_')
        .flat_map(char::to_lowercase)
        .collect()
}

/// Whether `known`, which is ASCII, is [`folded`] to `name`.
fn folds_to(known: &str, name: &str) -> bool {
    let letters = known.bytes().filter(|byte| *byte != b'_');
    letters
        .map(|byte| byte.to_ascii_lowercase())
        .eq(name.bytes())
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
