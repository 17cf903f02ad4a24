//! Converts fields that curia stores as JSON to and from their form in a snapshot archive.
//!
//! An archive holds them as Go structures, with the same field names as Consul's JSON. There are three
//! differences: durations are numbers in the archive and some are strings in JSON, times are bytes in
//! the archive and strings in JSON, and Go writes every empty field.

use std::time::UNIX_EPOCH;

use base64::{Engine, engine::general_purpose::STANDARD};
use curia_definitions::config_entry::{complete_intentions, is_unset, remove_internal_fields};
use curia_state::records::JsonText;
use curia_syntax::durations::{parse_duration, print_duration};
use serde::{Serialize, Serializer, ser::SerializeMap};
use serde_json::{Map, Value, json};

use super::consul;

/// Fields of Go's type `time.Duration`, wherever they stand in checks and config entries.
const DURATIONS: [&str; 11] = [
    "BaseEjectionTime",
    "BaseInterval",
    "CacheDuration",
    "ConnectTimeout",
    "DeregisterCriticalServiceAfter",
    "IdleTimeout",
    "Interval",
    "MaxInterval",
    "RequestTimeout",
    "TTL",
    "Timeout",
];
/// Fields of Go's type `*time.Time` in config entries. Those that come are known by their bytes (`values`).
const TIMES: [&str; 3] = ["LastTransitionTime", "LegacyCreateTime", "LegacyUpdateTime"];
/// What is in these is the user's.
const FREE: [&str; 6] = ["Add", "Arguments", "Config", "LegacyMeta", "Meta", "Set"];
/// The one field of Go's type `[]byte`, below the `JSONWebKeySet` of a `jwt-provider`. JSON has it in Base64.
const INLINE_BYTES: &str = "/Remote/JWKSCluster/TLSCertificates/TrustedCA/InlineBytes";

fn each_duration(value: &mut Value, convert: fn(&Value) -> Option<Value>) {
    match value {
        Value::Array(items) => items
            .iter_mut()
            .for_each(|item| each_duration(item, convert)),
        Value::Object(fields) => {
            for (name, field) in fields {
                if DURATIONS.contains(&&**name) {
                    if let Some(converted) = convert(field) {
                        *field = converted;
                    }
                } else if !FREE.contains(&&**name) {
                    each_duration(field, convert);
                }
            }
        }
        _ => {}
    }
}

/// JSON as Go's structure of it; null for nothing.
pub(super) fn to_go(text: &JsonText) -> Value {
    let mut value = serde_json::from_str(text.as_str()).unwrap_or_default();
    each_duration(&mut value, |text| {
        text.as_str().and_then(parse_duration).map(Value::from)
    });
    value
}

/// A config entry as Go's structure of it.
pub(super) fn entry_to_go(kind: &str, body: &JsonText) -> Value {
    let mut entry = to_go(body);
    if let Value::Object(fields) = &mut entry {
        // Release 0.8 has stored intentions as they were written.
        complete_intentions(kind, fields);
        if let Some(text) = inline_bytes(fields)
            && let Ok(bytes) = STANDARD.decode(&*text)
            && let Ok(decoded) = String::from_utf8(bytes)
        {
            *text = decoded;
        }
    }
    entry
}

fn inline_bytes(entry: &mut Map<String, Value>) -> Option<&mut String> {
    match entry.get_mut("JSONWebKeySet")?.pointer_mut(INLINE_BYTES)? {
        Value::String(text) => Some(text),
        _ => None,
    }
}

/// A `bound-api-gateway` entry. The keys of its `Services` are names in JSON, and structures in Go.
pub(super) struct BoundGateway<'v>(pub(super) &'v Value);

impl Serialize for BoundGateway<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        struct Services<'v>(&'v Map<String, Value>);

        impl Serialize for Services<'_> {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                let services = self.0.iter();
                serializer
                    .collect_map(services.map(|(name, routes)| (json!({"Name": name}), routes)))
            }
        }

        let Value::Object(fields) = self.0 else {
            return self.0.serialize(serializer);
        };
        let mut map = serializer.serialize_map(Some(fields.len()))?;
        for (name, field) in fields {
            match field {
                Value::Object(services) if name == "Services" => {
                    map.serialize_entry(name, &Services(services))?;
                }
                _ => map.serialize_entry(name, field)?,
            }
        }
        map.end()
    }
}

/// Go's structure with its times as bytes, which JSON has not. What cannot be read as a time is none: Consul would
/// refuse the whole archive for it.
pub(super) struct Timed<'v>(pub(super) &'v Value);

impl Serialize for Timed<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.0 {
            Value::Array(items) => serializer.collect_seq(items.iter().map(Timed)),
            Value::Object(fields) => {
                let mut map = serializer.serialize_map(Some(fields.len()))?;
                for (name, field) in fields {
                    if TIMES.contains(&&**name) {
                        let time = field.as_str().and_then(parse_time).map(consul::go_time);
                        map.serialize_entry(name, &time)?;
                    } else if FREE.contains(&&**name) {
                        map.serialize_entry(name, field)?;
                    } else {
                        map.serialize_entry(name, &Timed(field))?;
                    }
                }
                map.end()
            }
            scalar => scalar.serialize(serializer),
        }
    }
}

/// A time of after 1970 in UTC, as ns since then.
fn parse_time(text: &str) -> Option<u64> {
    let time = humantime::parse_rfc3339(text).ok()?;
    let ns = time.duration_since(UNIX_EPOCH).ok()?.as_nanos();
    u64::try_from(ns).ok().filter(|ns| *ns > 0)
}

/// Go's structure as JSON, without its empty fields. `Err` for a value that the APIs would reject.
pub(super) fn from_go(mut value: Value) -> Result<JsonText, serde_json::Error> {
    each_duration(&mut value, printed);
    whole_numbers(&mut value);
    match value {
        Value::Object(mut fields) => {
            fields.retain(|_, field| !is_unset(field));
            text_of(fields)
        }
        _ => Ok(JsonText::NONE),
    }
}

/// A config entry of a kind likewise. What is nested in it may say something by being there. Consul's JSON has few of
/// its durations as text, and Go's client reads each in one way only.
pub(super) fn entry_from_go(
    kind: &str,
    mut fields: Map<String, Value>,
) -> Result<JsonText, serde_json::Error> {
    remove_internal_fields(kind, &mut fields);
    fields.retain(|_, field| !is_empty(field));
    complete_intentions(kind, &mut fields);
    if let Some(text) = inline_bytes(&mut fields) {
        *text = STANDARD.encode(&*text);
    }
    match kind {
        "service-resolver" => print(&mut fields, ["ConnectTimeout", "RequestTimeout"]),
        "service-router" => {
            let routes = fields.get_mut("Routes").and_then(Value::as_array_mut);
            for route in routes.into_iter().flatten() {
                if let Some(Value::Object(destination)) = route.get_mut("Destination") {
                    print(destination, ["RequestTimeout", "IdleTimeout"]);
                }
            }
        }
        _ => {}
    }
    fields.values_mut().for_each(whole_numbers);
    text_of(fields)
}

fn print(fields: &mut Map<String, Value>, durations: [&str; 2]) {
    for name in durations {
        if let Some(field) = fields.get_mut(name)
            && let Some(text) = printed(field)
        {
            *field = text;
        }
    }
}

/// A duration as text; null for none.
fn printed(number: &Value) -> Option<Value> {
    Some(match number.as_i64()? {
        0 => Value::Null,
        ns => print_duration(ns).into(),
    })
}

fn text_of(fields: Map<String, Value>) -> Result<JsonText, serde_json::Error> {
    if fields.is_empty() {
        return Ok(JsonText::NONE);
    }
    let text = Value::Object(fields).to_string();
    // MessagePack may be nested more deeply than JSON is read anywhere here.
    serde_json::from_str::<Value>(&text).and_then(|_| JsonText::parse(&text))
}

/// Makes whole numbers such: Go reads all numbers of JSON as floating-point ones.
fn whole_numbers(value: &mut Value) {
    /// Beyond, not every whole number is one of these.
    const EXACT: f64 = (1u64 << 53) as f64;
    match value {
        Value::Array(items) => items.iter_mut().for_each(whole_numbers),
        Value::Object(fields) => fields.values_mut().for_each(whole_numbers),
        Value::Number(number) if number.is_f64() => {
            let float = number.as_f64().unwrap_or_default();
            if float.fract() == 0.0 && float.abs() < EXACT {
                *value = (float as i64).into();
            }
        }
        _ => {}
    }
}

/// Like [`is_unset`], but an object with any field says something.
fn is_empty(value: &Value) -> bool {
    value
        .as_object()
        .map_or_else(|| is_unset(value), Map::is_empty)
}

#[cfg(test)]
mod tests {
    use curia_definitions::config_entry::samples::one_of_each_kind;

    use super::*;

    #[test]
    fn a_check_goes_there_and_back() {
        let text = JsonText::parse(r#"{"HTTP":"http://x","Interval":"1m30s"}"#).unwrap();
        let mut there = to_go(&text);
        assert_eq!(there["Interval"], json!(90_000_000_000u64));
        there["TTL"] = json!(0);
        there["Header"] = Value::Null;
        there["TLSSkipVerify"] = json!(false);
        assert_eq!(from_go(there).unwrap(), text);
        assert_eq!(to_go(&JsonText::NONE), Value::Null);
    }

    #[test]
    fn what_is_the_users_stays() {
        let proxy = json!({
            "Config": {"Timeout": 5.0, "x": 0.5, "empty": ""},
            "Expose": {"Checks": false, "Paths": null},
            "MeshGateway": {"Mode": ""},
        });
        let text = r#"{"Config":{"Timeout":5,"empty":"","x":0.5}}"#;
        assert_eq!(from_go(proxy).unwrap().as_str(), text);
        let resolver = json!({"Subsets": {"v2": {}}, "Failover": null, "ConnectTimeout": 5000000});
        let Value::Object(resolver) = resolver else {
            unreachable!("an object");
        };
        let text = r#"{"ConnectTimeout":"5ms","Subsets":{"v2":{}}}"#;
        assert_eq!(
            entry_from_go("service-resolver", resolver)
                .unwrap()
                .as_str(),
            text
        );
        // A header that is named like a duration field stays a string: Consul accepts no number there.
        let route = r#"{"Destination":{"RequestHeaders":{"Set":{"Timeout":"5s"}}}}"#;
        let there = to_go(&JsonText::parse(route).unwrap());
        assert_eq!(there.to_string(), route);
    }

    /// A restore keeps the type of each duration. Go's client needs numbers for most of them, and
    /// cannot read an entry that has strings there.
    #[test]
    fn entries_of_every_kind_go_there_and_back() {
        for entry in one_of_each_kind() {
            let there = entry_to_go(&entry.kind, &entry.body);
            let is_text = there.to_string().contains("1m30s");
            assert!(!is_text, "a duration that is no number: {there}");
            let Value::Object(fields) = there else {
                unreachable!("an object");
            };
            assert_eq!(entry_from_go(&entry.kind, fields).unwrap(), entry.body);
        }
    }

    #[test]
    fn what_is_nested_too_deeply_to_be_read_is_refused() {
        let nested = |levels| {
            let inner = (0..levels).fold(json!(1), |inner, _| json!([inner]));
            from_go(json!({ "Config": inner }))
        };
        assert!(nested(100).is_ok() && nested(200).is_err());
    }
}
