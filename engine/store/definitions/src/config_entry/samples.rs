//! Config entries with all their fields, for the tests of this crate and of archives.

use curia_state::records::ConfigEntry;
use serde_json::{Map, Value, json};

use super::{
    kinds::{Field, Holds, KINDS, Kind},
    read,
};

fn example(holds: Holds, spelt: fn(&str) -> String) -> Value {
    match holds {
        Holds::Flag => json!(true),
        Holds::Number | Holds::Nanos => json!(5),
        Holds::Fraction => json!(0.5),
        Holds::Text => json!("a_b"),
        Holds::Span => json!("1m30s"),
        Holds::Anything => json!({"a_b": [{"c_d": 1}]}),
        Holds::Object(known) => Value::Object(examples(known, spelt)),
        Holds::List(each) => json!([example(*each, spelt)]),
        Holds::Named(each) => json!({"a_b": example(*each, spelt)}),
        Holds::Means(_) => Value::Null,
    }
}

fn examples(known: &[Field], spelt: fn(&str) -> String) -> Map<String, Value> {
    let fields = known.iter().map(|(name, holds)| match *name {
        // The only text that must be Base64.
        "InlineBytes" => (spelt(name), json!("YWJj")),
        _ => (spelt(name), example(*holds, spelt)),
    });
    fields.filter(|(_, value)| !value.is_null()).collect()
}

/// An entry of this kind with all its fields, as a user writes it.
pub(super) fn written(kind: &Kind, spelt: fn(&str) -> String) -> Map<String, Value> {
    let mut entry = examples(kind.fields, spelt);
    let name = kind.only.unwrap_or("web");
    entry.insert(spelt("Kind"), kind.name.into());
    entry.insert(spelt("Name"), name.into());
    entry
}

/// An entry of each kind, with all its fields.
pub fn one_of_each_kind() -> Vec<ConfigEntry> {
    let entries = KINDS.iter().map(|kind| {
        let given = written(kind, str::to_owned);
        read(given).expect("it is as it should be")
    });
    entries.collect()
}
