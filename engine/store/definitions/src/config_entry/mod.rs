//! Normalizes a config entry to Consul's JSON form.
//!
//! Fields may be written with the names of Consul's JSON or of its configuration files, and HCL turns a
//! block into a list. Readers, above all Go's client, know only the JSON names and one type for each.
//! Names and types are therefore normalized here, for entries from clients and from configuration
//! files. Keys within maps (`Config`, `Meta`, subset names) stay as written. As in Consul, a field that
//! the kind does not have is rejected: it is a mistake, and would have no effect.
//!
//! `kinds` lists all kinds and their fields. The leader task that creates the entries of
//! `config_entries.bootstrap` is in `engine/process/server/src/leader/config_entries.rs`.

mod intentions;
mod internal;
mod kinds;
pub mod samples;

use curia_collections::Collect;
use curia_state::records::{ConfigEntry, JsonText};
use curia_syntax::{
    durations::{parse_duration, print_duration},
    go_compat::{duration_error, parse_bool, parse_int, quote},
    suggest::nearest,
};
pub use intentions::complete_intentions;
pub use internal::{is_unset, remove_internal_fields};
pub use kinds::kind;
use kinds::{Field, Holds};
use serde_json::{Map, Number, Value};

use crate::service_fields::is_spelling;

/// Why something is no config entry, in Consul's words.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EntryError {
    /// It is not written as one.
    #[error("{0}")]
    Unreadable(String),
    /// It can be read, but there can be no such entry.
    #[error("{0}")]
    Invalid(String),
}

/// Most errors of one kind that a refusal lists.
const ERRORS_SHOWN_MAX: usize = 64;
/// How much of a map's key the path in an error shows.
const NAME_CHARS_SHOWN_MAX: usize = 128;

/// Reads an entry: an object with `Kind`, `Name` and the fields of its kind.
pub fn read(mut given: Map<String, Value>) -> Result<ConfigEntry, EntryError> {
    let unreadable = |why: &str| Err(EntryError::Unreadable(why.to_owned()));
    let kind = match take(&mut given, "Kind") {
        Some(Value::String(kind)) => kind,
        Some(_) => return unreadable("Kind value in payload is not a string"),
        None => return unreadable("Payload does not contain a kind/Kind key at the top level"),
    };
    let known = kinds::kind(&kind)?;
    // The cluster sets these fields. A client that writes back an entry that it has read includes them.
    for own in ["CreateIndex", "ModifyIndex", "Hash"] {
        given.retain(|name, _| !is_spelling(name, own));
    }
    let mut slips = Slips::default();
    let name = take(&mut given, "Name").unwrap_or_default();
    let name = slips.value(Holds::Text, name, "Name");
    let mut fields = slips.object(known.fields, given, "");
    if known.complete {
        slips.none()?;
    }
    let name = match (known.only, name.as_str().unwrap_or_default()) {
        // This name is a partition's, and gets no default.
        (Some(only), name) if known.name == "exported-services" && name != only => {
            let why = format!("exported-services Name must be {}", quote(only));
            return Err(EntryError::Invalid(why));
        }
        (Some(only), "") => only,
        (Some(only), name) if name != only => {
            return Err(EntryError::Invalid(format!(
                "invalid name ({}), only {} is supported",
                quote(name),
                quote(only)
            )));
        }
        (None, "") => return Err(EntryError::Invalid("Name is required".to_owned())),
        (_, name) => name,
    };
    fields.insert("Kind".to_owned(), kind.clone().into());
    fields.insert("Name".to_owned(), name.into());
    complete_intentions(&kind, &mut fields);
    let body = Value::Object(fields).to_string();
    // What became a list of itself lies a level deeper, and may be too deep to be read again.
    if let Err(error) = serde_json::from_str::<Value>(&body) {
        return Err(EntryError::Unreadable(error.to_string()));
    }
    Ok(ConfigEntry {
        kind,
        name: name.to_owned(),
        body: JsonText::parse(&body).expect("it was just read"),
        ..ConfigEntry::default()
    })
}

/// Describes the first unknown field of `entry` that resembles a field which it lacks. [`read`] keeps such a field in
/// the kinds that are not known in full, so the write would erase the field that was meant.
pub fn misspelt_field(entry: &Value) -> Option<String> {
    let mut given = entry.as_object()?.clone();
    let known = kinds::kind(take(&mut given, "Kind")?.as_str()?).ok()?;
    if known.complete {
        return None;
    }
    let mut slips = Slips {
        seeks_misspelt: true,
        ..Slips::default()
    };
    slips.object(known.fields, given, "");
    slips.misspelt
}

/// Takes a field out, in whatever case its name is.
fn take(given: &mut Map<String, Value>, field: &str) -> Option<Value> {
    let mut names = given.keys();
    let name = names.find(|name| name.eq_ignore_ascii_case(field))?.clone();
    given.remove(&name)
}

/// What does not fit the kind. It stays as it was written, for kinds that are not known in full.
#[derive(Debug, Default)]
struct Slips {
    /// Values of another type.
    unfit: Errors,
    /// Fields that are not there.
    unknown: Errors,
    /// Whether to look for `misspelt`.
    seeks_misspelt: bool,
    /// The first unknown field that resembles a field which its object lacks.
    misspelt: Option<String>,
}

/// A number of errors, with the texts of the first [`ERRORS_SHOWN_MAX`].
#[derive(Debug, Default)]
struct Errors {
    count: usize,
    texts: Vec<String>,
}

impl Errors {
    fn add(&mut self, text: impl FnOnce() -> String) {
        self.count += 1;
        if self.count <= ERRORS_SHOWN_MAX {
            self.texts.push(text());
        }
    }
}

impl Slips {
    fn none(self) -> Result<(), EntryError> {
        let unfit = self.unfit.count;
        let unknown = self.unknown.count;
        let plural = if unknown == 1 { "" } else { "s" };
        match (unfit, unknown) {
            (0, 0) => Ok(()),
            (0, _) => Err(EntryError::Unreadable(format!(
                "{unknown} error{plural} occurred:\n\t* {}",
                self.unknown.texts.join("\n\t* ")
            ))),
            _ => Err(EntryError::Unreadable(format!(
                "{unfit} error(s) decoding:\n\n* {}",
                self.unfit.texts.join("\n* ")
            ))),
        }
    }

    /// An object at `path` with its fields in Consul's spelling.
    fn object(
        &mut self,
        known: &'static [Field],
        given: Map<String, Value>,
        path: &str,
    ) -> Map<String, Value> {
        let at = |name: &str| match path {
            "" => name.to_owned(),
            path => format!("{path}.{name}"),
        };
        let mut fields = Map::new();
        let mut unknown_names = Vec::new();
        for (name, value) in given {
            match field(known, &name) {
                // Not one that is there already, in another spelling.
                Some((known, holds)) if !fields.contains_key(known) => {
                    let value = self.value(holds, value, &at(known));
                    fields.insert(known.to_owned(), value);
                }
                _ => {
                    self.unknown.add(|| unknown(known, &name, &at(&name)));
                    unknown_names.extend(self.seeks_misspelt.then(|| name.clone()));
                    fields.insert(name, value);
                }
            }
        }
        for name in unknown_names {
            if let Some(meant) = resembling_absent_field(known, &fields, &name) {
                let path = quote(&at(&name));
                let slip = format!("invalid config key {path} (did you mean {}?)", quote(meant));
                self.misspelt.get_or_insert(slip);
            }
        }
        fields
    }

    /// A value as a field holds it. Consul is lenient: `"5"` is a number, and one thing a list of itself.
    fn value(&mut self, holds: Holds, given: Value, path: &str) -> Value {
        let given = match given {
            // A block of HCL.
            Value::Array(mut blocks) if blocks.len() == 1 && !matches!(holds, Holds::List(_)) => {
                blocks.remove(0)
            }
            given => given,
        };
        match (holds, given) {
            // As good as not there.
            (_, Value::Null) => Value::Null,
            (Holds::Anything, given @ Value::Object(_)) => given,
            // PHP's empty map.
            (Holds::Anything | Holds::Named(_), Value::Array(none)) if none.is_empty() => {
                Value::Object(Map::new())
            }
            (Holds::Object(known), Value::Object(given)) => {
                Value::Object(self.object(known, given, path))
            }
            (Holds::Named(each), Value::Object(given)) => {
                let members = given.into_iter().map(|(name, member)| {
                    // Each value inside the member repeats its path.
                    let path = format!("{path}[{name:.NAME_CHARS_SHOWN_MAX$}]");
                    let member = self.value(*each, member, &path);
                    (name, member)
                });
                Value::Object(members.collect_by_extend())
            }
            (Holds::List(each), given) => {
                let items = match given {
                    Value::Array(items) => items,
                    one => vec![one],
                };
                let items = items.into_iter().enumerate();
                let items =
                    items.map(|(at, item)| self.value(*each, item, &format!("{path}[{at}]")));
                Value::Array(items.collect())
            }
            (holds, given) => scalar_value(holds, &given, path).unwrap_or_else(|why| {
                self.unfit.add(|| why.to_string());
                given
            }),
        }
    }
}

/// The field that is meant by a name.
fn field(known: &'static [Field], name: &str) -> Option<Field> {
    let named = |name: &str| {
        let mut known = known.iter();
        known.find(|(known, _)| is_spelling(name, known)).copied()
    };
    match named(name)? {
        (_, Holds::Means(other)) => named(other),
        found => Some(found),
    }
}

/// The field that `fields` lacks and that `name` resembles, in either spelling.
fn resembling_absent_field(
    known: &'static [Field],
    fields: &Map<String, Value>,
    name: &str,
) -> Option<&'static str> {
    let candidates = Vec::from_iter(known.iter().map(|(known, _)| known.to_lowercase()));
    let letters = name.replace('_', "").to_lowercase();
    let candidate = nearest(&letters, candidates.iter().map(String::as_str))?;
    let (meant, _) = field(known, candidate)?;
    (!fields.contains_key(meant)).then_some(meant)
}

fn unknown(known: &[Field], name: &str, path: &str) -> String {
    let path = quote(path);
    if name.to_lowercase().ends_with("namespace") {
        return format!("invalid config key {path}, namespaces are a consul enterprise feature");
    }
    match nearest(name, known.iter().map(|(known, _)| *known)) {
        Some(known) => format!("invalid config key {path} (did you mean {}?)", quote(known)),
        None => format!("invalid config key {path}"),
    }
}

/// A value that is neither list nor object, or why the field cannot hold it.
fn scalar_value(holds: Holds, given: &Value, path: &str) -> Result<Value, EntryError> {
    let unread = |wanted: &str, why: &str| {
        EntryError::Unreadable(format!("cannot parse '{path}' as {wanted}: {why}"))
    };
    let syntax = |text: &str| format!("parsing {}: invalid syntax", quote(text));
    let wanted = match (holds, given) {
        (Holds::Text, Value::String(_))
        | (Holds::Flag, Value::Bool(_))
        | (Holds::Fraction, Value::Number(_)) => return Ok(given.clone()),
        (Holds::Text, Value::Number(number)) => return Ok(number.to_string().into()),
        (Holds::Text, Value::Bool(flag)) => return Ok(u8::from(*flag).to_string().into()),
        (Holds::Flag, Value::Number(number)) => return Ok((number.as_f64() != Some(0.0)).into()),
        (Holds::Flag, Value::String(text)) => {
            let flag = parse_bool(text).or(text.is_empty().then_some(false));
            return flag
                .map(Value::Bool)
                .ok_or_else(|| unread("bool", &format!("strconv.ParseBool: {}", syntax(text))));
        }
        (Holds::Number | Holds::Nanos, Value::Number(number)) => return Ok(whole(number)),
        (Holds::Number | Holds::Fraction, Value::Bool(flag)) => return Ok(u8::from(*flag).into()),
        (Holds::Number, Value::String(text)) => {
            let number = parse_int(text).map(Value::from);
            return number.map_err(|why| unread("int", &why));
        }
        (Holds::Fraction, Value::String(text)) => {
            return text
                .parse::<f64>()
                .map(Value::from)
                .map_err(|_| unread("float", &format!("strconv.ParseFloat: {}", syntax(text))));
        }
        (Holds::Span, Value::Number(number)) => {
            let nanos = whole(number).as_i64().unwrap_or(i64::MAX);
            return Ok(print_duration(nanos).into());
        }
        (Holds::Span | Holds::Nanos, Value::String(text)) => {
            let why = || format!("error decoding '{path}': {}", duration_error(text));
            let nanos = parse_duration(text).ok_or_else(|| EntryError::Unreadable(why()))?;
            return Ok(match holds {
                Holds::Span => print_duration(nanos).into(),
                _ => nanos.into(),
            });
        }
        (Holds::Text, _) => "string",
        (Holds::Flag, _) => "bool",
        (Holds::Number, _) => "int",
        (Holds::Fraction, _) => "float32",
        (Holds::Span | Holds::Nanos, _) => "time.Duration",
        _ => {
            return Err(EntryError::Unreadable(format!(
                "'{path}' expected a map, got '{}'",
                type_of(given)
            )));
        }
    };
    let given = type_of(given);
    Err(EntryError::Unreadable(format!(
        "'{path}' expected type '{wanted}', got unconvertible type '{given}'"
    )))
}

/// What Go calls it.
fn type_of(value: &Value) -> &'static str {
    match value {
        Value::Null => "nil",
        Value::Bool(_) => "bool",
        Value::Number(_) => "float64",
        Value::String(_) => "string",
        Value::Array(_) => "[]interface {}",
        Value::Object(_) => "map[string]interface {}",
    }
}

/// A number without what is behind its point: some write 3 as `3.0`.
fn whole(number: &Number) -> Value {
    match number.as_f64() {
        Some(float) if number.is_f64() => (float as i64).into(),
        _ => number.clone().into(),
    }
}

#[cfg(test)]
mod tests;
