//! Removes the fields that only Consul's internal form of a config entry has.
//!
//! An archive has that form. A write refuses unknown fields, so a restored entry with one could not be written back.

use serde_json::{Map, Value};

use super::{
    field,
    kinds::{self, Field, Holds},
};

/// Removes each field that the kind does not have, if it is derived, unset, or names the default namespace or
/// partition. Other unknown fields stay, because they may be settings of a later Consul.
pub fn remove_internal_fields(kind: &str, entry: &mut Map<String, Value>) {
    if kind == "proxy-defaults" {
        // Consul's copy of `Config.protocol`.
        entry.remove("Protocol");
    }
    if kind == "ingress-gateway" {
        remove_from_ingress_services(entry);
    }
    if let Ok(known) = kinds::kind(kind)
        && known.complete
    {
        remove_from_object(known.fields, entry);
    }
}

/// Removes the unset fields of the listeners' services, as Consul's API does. Go's client would show a limit of 0 as
/// one that was set, and Consul's command line refuses `Meta` there.
fn remove_from_ingress_services(gateway: &mut Map<String, Value>) {
    let listeners = gateway.get_mut("Listeners").and_then(Value::as_array_mut);
    for listener in listeners.into_iter().flatten() {
        let services = listener.get_mut("Services").and_then(Value::as_array_mut);
        for service in services.into_iter().flatten() {
            if let Value::Object(fields) = service {
                fields.retain(|_, value| !value.is_null() && *value != 0);
            }
        }
    }
}

fn remove_from_object(known: &'static [Field], fields: &mut Map<String, Value>) {
    fields.retain(|name, value| match field(known, name) {
        Some((_, holds)) => {
            remove_from_value(holds, value);
            true
        }
        None if matches!(&**name, "Namespace" | "Partition") && *value == "default" => false,
        None => !is_unset(value),
    });
}

fn remove_from_value(holds: Holds, value: &mut Value) {
    match (holds, value) {
        (Holds::Object(known), Value::Object(fields)) => remove_from_object(known, fields),
        (Holds::List(each), Value::Array(items)) => {
            for item in items {
                remove_from_value(*each, item);
            }
        }
        (Holds::Named(each), Value::Object(members)) => {
            for member in members.values_mut() {
                remove_from_value(*each, member);
            }
        }
        _ => {}
    }
}

/// Whether this is the zero value of a Go type, or a structure of such values.
pub fn is_unset(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(flag) => !flag,
        Value::Number(number) => number.as_f64() == Some(0.0),
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(fields) => fields.values().all(is_unset),
    }
}
