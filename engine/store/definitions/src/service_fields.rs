//! Validates and normalizes the parts of a registration that are stored as JSON.
//!
//! curia does not interpret a service's `Proxy` and `Connect` or a check's `Definition`; it stores them
//! for clients to read back. Most use Go's client, which accepts only one type for each field and fails
//! on an entire list if a single row has another. So a value that it could not decode is rejected, as
//! in Consul, and other spellings of a field get Consul's name. Unknown fields are kept unchanged.

use curia_syntax::durations::{parse_duration, print_duration};
use serde_json::{Map, Value};

use crate::fields::{FieldError, check_spelling};

/// The one port that curia keeps of a service. `named` is Consul 1.22's `Ports`: each port, and whether it is the default.
///
/// That is `port` unless it is 0, or else the default entry, or else the first.
pub fn single_port<P: Copy + Default + PartialEq>(
    port: P,
    named: impl IntoIterator<Item = (P, bool)>,
) -> P {
    let all = [(port, true)].into_iter().chain(named);
    let given = all.filter(|(port, _)| *port != P::default());
    given
        .min_by_key(|(_, is_default)| !is_default)
        .map_or(port, |(port, _)| port)
}

/// What a field holds.
#[derive(Clone, Copy, Debug)]
enum Holds {
    Flag,
    Number,
    Text,
    Texts,
    /// A duration, shown as text.
    Span,
    /// One that is shown in nanoseconds.
    Nanos,
    /// Lists of texts by name.
    Headers,
    /// An object of anything.
    Map,
    Object(&'static [Field]),
    Objects(&'static [Field]),
}

/// A field's name and type.
type Field = (&'static str, Holds);

/// Consul: `structs.HealthCheckDefinition`.
const DEFINITION: &[Field] = &[
    ("AliasNode", Holds::Text),
    ("AliasService", Holds::Text),
    ("Body", Holds::Text),
    ("DeregisterCriticalServiceAfter", Holds::Span),
    ("DisableRedirects", Holds::Flag),
    ("DockerContainerID", Holds::Text),
    ("GRPC", Holds::Text),
    ("GRPCUseTLS", Holds::Flag),
    ("H2PING", Holds::Text),
    ("H2PingUseTLS", Holds::Flag),
    ("HTTP", Holds::Text),
    ("Header", Holds::Headers),
    ("Interval", Holds::Span),
    ("Method", Holds::Text),
    ("OSService", Holds::Text),
    ("OutputMaxSize", Holds::Number),
    ("ScriptArgs", Holds::Texts),
    ("SessionName", Holds::Text),
    ("Shell", Holds::Text),
    ("TCP", Holds::Text),
    ("TCPUseTLS", Holds::Flag),
    ("TLSServerName", Holds::Text),
    ("TLSSkipVerify", Holds::Flag),
    ("TTL", Holds::Nanos),
    ("Timeout", Holds::Span),
    ("UDP", Holds::Text),
];

/// Consul: `structs.ServiceConnect`.
const CONNECT: &[Field] = &[
    ("Native", Holds::Flag),
    ("PeerMeta", Holds::Map),
    ("SidecarService", Holds::Map),
];

/// Consul: `structs.ConnectProxyConfig`.
const PROXY: &[Field] = &[
    ("Config", Holds::Map),
    ("DestinationServiceID", Holds::Text),
    ("DestinationServiceName", Holds::Text),
    ("Expose", Holds::Object(EXPOSE)),
    ("LocalServiceAddress", Holds::Text),
    ("LocalServicePort", Holds::Number),
    ("LocalServiceSocketPath", Holds::Text),
    ("MeshGateway", Holds::Object(MESH_GATEWAY)),
    ("Mode", Holds::Text),
    ("TransparentProxy", Holds::Map),
    ("Upstreams", Holds::Objects(UPSTREAM)),
];

const EXPOSE: &[Field] = &[
    ("Checks", Holds::Flag),
    ("Paths", Holds::Objects(EXPOSED_PATH)),
];

const EXPOSED_PATH: &[Field] = &[
    ("ListenerPort", Holds::Number),
    ("LocalPathPort", Holds::Number),
    ("ParsedFromCheck", Holds::Flag),
    ("Path", Holds::Text),
    ("Protocol", Holds::Text),
];

const MESH_GATEWAY: &[Field] = &[("Mode", Holds::Text)];

const UPSTREAM: &[Field] = &[
    ("Config", Holds::Map),
    ("Datacenter", Holds::Text),
    ("DestinationName", Holds::Text),
    ("DestinationNamespace", Holds::Text),
    ("DestinationPartition", Holds::Text),
    ("DestinationPeer", Holds::Text),
    ("DestinationType", Holds::Text),
    ("LocalBindAddress", Holds::Text),
    ("LocalBindPort", Holds::Number),
    ("LocalBindSocketMode", Holds::Text),
    ("LocalBindSocketPath", Holds::Text),
    ("MeshGateway", Holds::Object(MESH_GATEWAY)),
];

/// A service's `Connect`, or why it cannot be one.
pub fn connect(given: &Value) -> Result<Value, FieldError> {
    read(given, CONNECT, "Connect")
}

/// A service's `Proxy`, likewise.
pub fn proxy(given: &Value) -> Result<Value, FieldError> {
    read(given, PROXY, "Proxy")
}

/// A check's `Definition`, likewise. Empty fields are left out: Go's client always writes all fields.
pub fn definition(given: &Value) -> Result<Value, FieldError> {
    let mut definition = read(given, DEFINITION, "Definition")?;
    if let Value::Object(fields) = &mut definition {
        fields.retain(|_, value| match value {
            Value::Null => false,
            Value::Bool(flag) => *flag,
            Value::Number(number) => number.as_f64() != Some(0.0),
            Value::String(text) => !text.is_empty(),
            Value::Array(list) => !list.is_empty(),
            Value::Object(map) => !map.is_empty(),
        });
    }
    Ok(definition)
}

/// Refuses near misses among the fields of a check's definition in a request.
///
/// # Errors
/// As [`check_spelling`].
pub fn check_definition_spelling(given: &Value) -> Result<(), FieldError> {
    let members = given.as_object().into_iter().flatten();
    let names = members
        .filter(|(_, value)| !value.is_null())
        .map(|(name, _)| name.as_str());
    let known = DEFINITION.iter().map(|(field, _)| *field);
    let is_absent = |field: &&str| !names.clone().any(|name| is_spelling(name, field));
    let absent = Vec::from_iter(known.clone().filter(is_absent));
    let unknown = names
        .clone()
        .filter(|name| !known.clone().any(|field| is_spelling(name, field)));
    check_spelling(unknown, absent.iter().copied())
}

/// An object with its fields in Consul's spelling.
fn read(given: &Value, known: &[Field], path: &str) -> Result<Value, FieldError> {
    let Value::Object(given) = given else {
        return Err(unfit(given, path));
    };
    let mut fields = Map::new();
    for (name, value) in given {
        let field = known.iter().find(|(known, _)| is_spelling(name, known));
        match field {
            Some((name, holds)) => {
                let value = holds.read(value, &format!("{path}.{name}"))?;
                fields.insert((*name).to_owned(), value);
            }
            None => {
                fields.insert(name.clone(), value.clone());
            }
        }
    }
    Ok(Value::Object(fields))
}

fn unfit(value: &Value, path: &str) -> FieldError {
    FieldError::Unfit(path.to_owned(), value.clone())
}

/// Whether a name is Consul's, in any case and with or without underscores.
pub(crate) fn is_spelling(name: &str, known: &str) -> bool {
    let letters = name.bytes().filter(|byte| *byte != b'_');
    letters
        .map(|byte| byte.to_ascii_lowercase())
        .eq(known.bytes().map(|byte| byte.to_ascii_lowercase()))
}

fn are_texts(value: &Value) -> bool {
    let list = value.as_array();
    list.is_some_and(|list| list.iter().all(|item| item.is_string() || item.is_null()))
}

impl Holds {
    fn read(self, value: &Value, path: &str) -> Result<Value, FieldError> {
        let fits = match (self, value) {
            // As good as not there.
            (_, Value::Null) => true,
            (Self::Object(known), _) => return read(value, known, path),
            (Self::Objects(known), Value::Array(list)) => {
                let objects = list.iter().map(|object| match object {
                    Value::Null => Ok(Value::Null),
                    object => read(object, known, path),
                });
                return objects.collect::<Result<Vec<_>, _>>().map(Value::Array);
            }
            (Self::Span, _) => {
                return Ok(match nanos(value, path)? {
                    0 => Value::from(""),
                    span => print_duration(span).into(),
                });
            }
            (Self::Nanos, _) => return nanos(value, path).map(Value::from),
            // Generators write `8080.0`. Consul takes that in files, but Go's client cannot read it.
            (Self::Number, Value::Number(number)) if number.is_f64() => {
                let whole = number
                    .as_f64()
                    .filter(|float| float.fract() == 0.0 && float.abs() < i64::MAX as f64);
                return whole
                    .map(|float| (float as i64).into())
                    .ok_or_else(|| unfit(value, path));
            }
            (Self::Flag, _) => value.is_boolean(),
            (Self::Number, _) => value.is_number(),
            (Self::Text, _) => value.is_string(),
            (Self::Texts, _) => are_texts(value),
            (Self::Headers, Value::Object(map)) => {
                map.values().all(|list| list.is_null() || are_texts(list))
            }
            (Self::Map, _) => value.is_object(),
            (Self::Headers | Self::Objects(_), _) => false,
        };
        match fits {
            true => Ok(value.clone()),
            false => Err(unfit(value, path)),
        }
    }
}

/// A duration: a text such as `10s`, or nanoseconds.
fn nanos(value: &Value, path: &str) -> Result<i64, FieldError> {
    match value {
        Value::String(text) if text.is_empty() => Ok(0),
        Value::String(text) => {
            parse_duration(text).ok_or_else(|| FieldError::Duration(path.to_owned(), text.clone()))
        }
        _ => {
            let given = value.as_i64();
            let given = given.or_else(|| value.as_f64().map(|nanos| nanos as i64));
            given.ok_or_else(|| unfit(value, path))
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// As in Consul 1.8.7, a check's definition is served with `HTTP` and `Interval` even if it was
    /// written with `http` and `interval`, as in Consul's own documentation.
    #[test]
    fn fields_have_consuls_names_and_form_whoever_wrote_them() {
        let given = json!({"http": "http://x", "interval": "90s", "Timeout": 1_500_000_000,
            "tls_skip_verify": true, "Header": {"a": ["b"]}, "TTL": "1s", "New": {"b": 1}});
        let kept = json!({"HTTP": "http://x", "Interval": "1m30s", "Timeout": "1.5s",
            "TLSSkipVerify": true, "Header": {"a": ["b"]}, "TTL": 1_000_000_000, "New": {"b": 1}});
        assert_eq!(definition(&given), Ok(kept));
        let silent = json!({"HTTP": "", "Header": null, "TLSSkipVerify": false, "Interval": "0s",
            "Timeout": "", "OutputMaxSize": 0, "ScriptArgs": []});
        assert_eq!(definition(&silent), Ok(json!({})));
        let given = json!({"upstreams": [{"destination_name": "db", "local_bind_port": 5}],
            "Config": {"own_name": 1}});
        let kept = json!({"Upstreams": [{"DestinationName": "db", "LocalBindPort": 5}],
            "Config": {"own_name": 1}});
        assert_eq!(proxy(&given), Ok(kept));
        assert_eq!(
            connect(&json!({"native": true})),
            Ok(json!({"Native": true}))
        );
    }

    #[test]
    fn a_whole_number_may_have_a_point() {
        let port =
            |port: Value| proxy(&json!({"LocalServicePort": port})).map(|kept| kept.to_string());
        assert_eq!(port(json!(8080.0)).unwrap(), r#"{"LocalServicePort":8080}"#);
        assert!(port(json!(8080.5)).is_err() && port(json!(1e30)).is_err());
    }

    /// Go writes `null` for a nil list and accepts it anywhere. Its client sends a header without
    /// values that way.
    #[test]
    fn null_fits_everywhere() {
        let given = json!({"Header": {"a": null, "b": [null]}, "ScriptArgs": ["x", null]});
        assert_eq!(definition(&given), Ok(given));
        let given = json!({"Upstreams": [null], "Expose": {"Paths": [null, {"Path": "/"}]}});
        assert_eq!(proxy(&given), Ok(given));
    }

    /// If `"Definition": "x"` were stored, no Go client could read any list that contains the check.
    #[test]
    fn what_gos_client_could_not_read_is_refused() {
        for (given, why) in [
            (json!("x"), "Definition cannot be \"x\""),
            (json!({"TCP": 5}), "Definition.TCP cannot be 5"),
            (
                json!({"header": {"a": "b"}}),
                "Definition.Header cannot be {\"a\":\"b\"}",
            ),
            (
                json!({"Interval": "soon"}),
                "Definition.Interval: time: invalid duration \"soon\"",
            ),
        ] {
            assert_eq!(definition(&given).unwrap_err().to_string(), why);
        }
        for given in [
            json!([]),
            json!({"Config": "x"}),
            json!({"Upstreams": {}}),
            json!({"Upstreams": [{"LocalBindPort": "5"}]}),
            json!({"Expose": {"Checks": 1}}),
        ] {
            assert!(proxy(&given).is_err(), "{given}");
        }
        assert!(connect(&json!({"Native": "x"})).is_err());
    }
}
