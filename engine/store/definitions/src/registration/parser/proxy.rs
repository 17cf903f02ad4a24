//! Parses a service's `Proxy` and `Connect`, which are kept as JSON in the API's spelling.

use curia_collections::Collect;
use serde_json::Value;

use crate::{
    fields::{FieldError, Fields, Source, folded, undecodable},
    service_fields,
};

/// Fields of a proxy that are lists, of one block too; of any other a block is an object.
const LISTS: [&str; 4] = ["upstreams", "paths", "envoyextensions", "listeners"];
/// Fields of a proxy whose own fields are not Consul's.
const OPAQUE: [&str; 3] = ["config", "arguments", "meta"];

pub(super) fn proxy(fields: &Fields<'_>) -> Option<Value> {
    typed(fields, given(fields, "proxy")?, service_fields::proxy)
}

/// There are no sidecars here: a request for one is refused, and one in a file is left out.
pub(super) fn connect(fields: &Fields<'_>) -> Option<Value> {
    let mut connect = given(fields, "connect")?;
    let is_sidecar =
        |name: &str, value: &Value| folded(name) == "sidecarservice" && !value.is_null();
    match connect.as_object_mut() {
        Some(members) if members.iter().any(|(name, value)| is_sidecar(name, value)) => {
            members.retain(|name, value| !is_sidecar(name, value));
            match fields.in_file() {
                true => fields.no_effect("connect.sidecar_service"),
                false => fields.invalid(
                    "Connect.SidecarService is not supported: there is no service mesh here; \
                     register the proxy as a service of its own",
                ),
            }
        }
        None if fields.in_file() => return None,
        _ => {}
    }
    typed(fields, connect, service_fields::connect)
}

fn given(fields: &Fields<'_>, name: &'static str) -> Option<Value> {
    let part = fields.block(name)?.clone();
    Some(if fields.in_file() {
        as_in_the_api(part)
    } else {
        part
    })
}

/// Refuses a part that Go's client could not read, unless it is stored already. An empty one is `None`.
fn typed(
    fields: &Fields<'_>,
    part: Value,
    read: fn(&Value) -> Result<Value, FieldError>,
) -> Option<Value> {
    if part.as_object().is_some_and(|members| members.is_empty()) {
        return None;
    }
    if fields.source == Source::Stored {
        return Some(part);
    }
    let refuse = |why: FieldError| fields.refuse(&undecodable(&why), &why.to_string());
    read(&part).map_err(refuse).ok()
}

/// A file's block with the names and nesting of the API, for it is served as it is registered.
fn as_in_the_api(block: Value) -> Value {
    let Value::Object(fields) = block else {
        return block;
    };
    let respelt = |(name, value): (String, Value)| {
        let folded = folded(&name);
        let is_list = LISTS.contains(&&*folded);
        let value = match value {
            Value::Null => Value::Null,
            Value::Array(items) if is_list => items.into_iter().map(as_in_the_api).collect(),
            one if is_list => Value::Array(vec![as_in_the_api(one)]),
            value if OPAQUE.contains(&&*folded) => single(value),
            value => as_in_the_api(single(value)),
        };
        let spelt = match name.contains('_') || name.starts_with(char::is_lowercase) {
            false => name,
            true => name.split('_').map(capital).collect(),
        };
        (spelt, value)
    };
    Value::Object(fields.into_iter().map(respelt).collect_by_extend())
}

fn single(value: Value) -> Value {
    match value {
        Value::Array(mut items) if items.len() == 1 => items.remove(0),
        value => value,
    }
}

fn capital(word: &str) -> String {
    match word {
        "id" => "ID".to_owned(),
        _ => {
            let mut letters = word.chars();
            let first = letters.next().map(|first| first.to_ascii_uppercase());
            first.into_iter().chain(letters).collect()
        }
    }
}
